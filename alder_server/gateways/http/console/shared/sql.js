// Splits and writes SQL text, by the same rules as alder/sql/tokens.py.

const QUERY_VERBS = ["select", "from", "with", "values", "table", "pivot", "unpivot", "summarize", "("];
const REPORT_VERBS = ["show", "desc", "describe", "check", "diff", "execute", "test", "explain"];
// An unterminated string or name extends to the end, so that the server reports it.
const TOKEN = new RegExp(
  [
    /\s+|--[^\n\r]*|\/\*/,
    /[eE]'(?:[^'\\]|\\[^]|'')*'?|'[^']*'?|"[^"]*"?/,
    /(\$(?:[\p{L}_][\p{L}\d_]*)?\$)[^]*?(?:\1|$)/u,
    /\.?\d[\p{L}\d_.]*|[\p{L}_][\p{L}\d_$]*|[^]/u,
  ].map(({ source }) => source).join("|"),
  "uy",
);

export const literal = (text) => `'${text.replaceAll("'", "''")}'`;
export const identifier = (name) => `"${name.replaceAll('"', '""')}"`;
export const isQuery = ({ verb }) => QUERY_VERBS.includes(verb);
// An unknown statement counts as one that writes.
export const onlyReads = (statement) => isQuery(statement) || REPORT_VERBS.includes(statement.verb);

function* tokens(sql) {
  for (let begin = 0, end; begin < sql.length; begin = end) {
    TOKEN.lastIndex = begin;
    const [text] = TOKEN.exec(sql);
    end = text === "/*" ? commentEnd(sql, begin) : begin + text.length;
    if (!/^(\s|--|\/\*)/.test(text)) yield { text, begin, end };
  }
}

function commentEnd(sql, begin) {
  let depth = 0;
  for (const edge of sql.slice(begin).matchAll(/\/\*|\*\//g)) {
    depth += edge[0] === "/*" ? 1 : -1;
    if (!depth) return begin + edge.index + 2;
  }
  return sql.length;
}

// The statements of a script as {verb, settings, text, sql}. HTTP keeps nothing between requests,
// so `sql` begins with the `settings`: all earlier SET and RESET statements.
export function statementsOf(script) {
  const groups = [[]];
  for (const token of tokens(script)) {
    if (token.text === ";") groups.push([]);
    else groups.at(-1).push(token);
  }
  const found = [];
  let settings = "";
  for (const group of groups.filter(({ length }) => length)) {
    const verb = group.find(({ text }) => text.toLowerCase() !== "postgres")?.text.toLowerCase() ?? "";
    const text = script.slice(group[0].begin, group.at(-1).end);
    if (verb === "set" || verb === "reset") settings += `${text};\n`;
    else found.push({ verb, settings, text, sql: settings + text });
  }
  return found;
}

// The names of the $parameters of a statement.
export function parametersOf(sql) {
  const names = [...tokens(sql)].filter(({ text }, index, all) => all[index - 1]?.text === "$" && /^[\p{L}_]/u.test(text));
  return [...new Set(names.map(({ text }) => text))];
}
