// The SQL that Explore runs. Text from the user or from a link only ever becomes a string literal.
import { literal } from "../shared/sql.js";
import { textOf, timeText } from "../shared/values.js";
import { VALUES_SHOWN } from "./documents.js";

const lines = (...parts) => parts.filter(Boolean).join("\n");
const quoted = (text) => (/^(?!(and|or|not)$)[a-z_][\w.-]*$/i.test(text) ? text : `"${text.replace(/["\\]/g, "\\$&")}"`);

// A filter in the syntax of search(): the field has this value, or any value if none is given.
export function termOf(keys, value) {
  const test = value === undefined ? "*" : `=${typeof value === "string" ? quoted(value) : textOf(value)}`;
  return `${quoted(keys.join("."))}:${test}`;
}

export const negated = (term) => (term.startsWith("-") ? term.slice(1) : `-${term}`);

export function boundsSql({ sql }, time) {
  return `SELECT ${time ? `min(${time}) AS low, max(${time}) AS high` : "count(*) AS events"}, now() AS now FROM ${sql}`;
}

// The FROM and WHERE clauses that all statements of a search share.
export function scopeSql({ sql }, { q, filter = [] }, time, { from, to } = {}, ...more) {
  const conditions = [
    ...[q, ...filter].filter((text) => text?.trim()).map((text) => `search(${literal(text)})`),
    from !== undefined && `${time} >= TIMESTAMP '${timeText(from)}'`,
    to !== undefined && `${time} < TIMESTAMP '${timeText(to)}'`,
    ...more,
  ].filter(Boolean);
  return lines(`FROM ${sql}`, conditions.length && `WHERE ${conditions.join("\n  AND ")}`);
}

export function histogramSql(scope, time, width) {
  if (!width) return lines("SELECT count(*) AS events", scope);
  return lines(`SELECT time_bucket(INTERVAL '${width.text}', ${time}) AS time, count(*) AS events`, scope, "GROUP BY 1 ORDER BY 1");
}

// Ties are broken, so that a pinned link shows the same events.
export function eventsSql({ isView, tieBreakers }, scope, time, limit) {
  const columns = isView ? ["*", time && `${time} AS event_time`] : ["_id", "_doc", time];
  const order = [time && `${time} DESC`, ...tieBreakers].filter(Boolean).join(", ");
  return lines(`SELECT ${columns.filter(Boolean).join(", ")}`, scope, order && `ORDER BY ${order}`, `LIMIT ${limit}`);
}

// The events without a value come first, so that the same statement gives the field's coverage.
export function valuesSql(scope, { sql, type }) {
  const elements = `unnest(CASE WHEN len(list_distinct(${sql})) > 0 THEN list_distinct(${sql}) ELSE [NULL] END)`;
  const [value, from] = type.endsWith("[]") ? ["element", `FROM (SELECT ${elements} AS element ${scope})`] : [sql, scope];
  const order = `ORDER BY ${value} IS NULL DESC, 2 DESC, 1 LIMIT ${VALUES_SHOWN + 1}`;
  return lines(`SELECT ${value} AS value, count(*) AS events`, from, "GROUP BY 1", order);
}

// A starting point for an alert. A window on the arrival time includes late events.
export function alertSql(source, state, time) {
  const clock = source.isView ? time : "_log_time";
  const scope = scopeSql(source, state, time, {}, clock && `${clock} > now() - INTERVAL 5 MINUTES`);
  return lines("SELECT count(*) AS events", scope, "HAVING count(*) > 0");
}
