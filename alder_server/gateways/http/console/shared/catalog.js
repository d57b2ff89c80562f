// Names of the live catalog, and how to write them in SQL.
import { get, query } from "./api.js";
import { identifier } from "./sql.js";

const KEEP_MS = 4000;
const kept = new Map();

function remembered(key, keepMs, load) {
  if (!(kept.get(key)?.until > Date.now())) {
    const answer = load();
    answer.catch(() => kept.delete(key));
    kept.set(key, { answer, until: Date.now() + keepMs });
  }
  return kept.get(key).answer;
}

export const forget = () => kept.keys().forEach((key) => key === "language" || kept.delete(key));
export const catalog = () => remembered("catalog", KEEP_MS, () => get("catalog"));
export const language = () => remembered("language", Infinity, () => get("functions"));

// A function that puts a name into quotes if SQL needs them.
export async function quoting() {
  const keywords = new Set((await language()).keywords);
  return (name) => {
    const isPlain = /^[a-z_]\w*$/i.test(name) && !keywords.has(name.toLowerCase());
    return isPlain ? name : identifier(name);
  };
}

// Columns of a collection or view: {name, type, keys, sql, isField, isMember}. A member is inside a list.
export function columnsOf(table) {
  return remembered(`columns ${table}`, KEEP_MS, async () => {
    const quote = await quoting();
    const { rows } = await query(`DESCRIBE ${quote(table)}`);
    const isView = (await catalog()).views.includes(table);
    return rows.map(({ column_name: name, column_type: type, physical_types: stored }) => {
      const keys = isView ? [name] : keysOf(name);
      const isField = isView || (stored.length > 0 && !/^\\|\\e/.test(name));
      return { name, type, keys, sql: keys.map(quote).join("."), isField, isMember: !isView && name.includes("[]") };
    });
  });
}

// In a path, a backslash escapes the dots and backslashes of a key.
function keysOf(path) {
  return path.match(/(\\.|[^.\\])+/gs).map((key) => key.replace(/\\([.\\])/g, "$1"));
}
