// The SQL that Explore runs. Text from the user or from a link only ever becomes a string literal.
import { literal } from "../shared/sql.js";
import { isNumeric, textOf, timeText } from "../shared/values.js";
import { VALUES_SHOWN } from "./documents.js";
import { ORIGIN } from "./time.js";
import { withOffset } from "./zone.js";

export const PERCENTILES = [50, 90, 95, 99];
const lines = (...parts) => parts.filter(Boolean).join("\n");
export const quoted = (text) => (/^(?!(and|or|not)$)[a-z_][\w.-]*$/i.test(text) ? text : `"${text.replace(/["\\]/g, "\\$&")}"`);

// A filter in the syntax of search(): the field has this value, or any value if none is given.
export function termOf(keys, value) {
  const test = value === undefined ? "*" : `=${typeof value === "string" ? quoted(withOffset(value)) : textOf(value)}`;
  return `${quoted(keys.join("."))}:${test}`;
}

export const negated = (term) => (term.startsWith("-") ? term.slice(1) : `-${term}`);

// Under a time zone, the dates in a search are local too.
export const settingsSql = ({ zone }) => (zone ? `SET TimeZone = ${literal(zone)};\n` : "");
const timeSql = (time, zone) => (zone ? `TIMESTAMPTZ '${timeText(time)}+00'` : `TIMESTAMP '${timeText(time)}'`);

export function boundsSql({ sql }, time) {
  return `SELECT ${time ? `min(${time}) AS low, max(${time}) AS high` : "count(*) AS events"}, now() AS now FROM ${sql}`;
}

// The FROM and WHERE clauses that all statements of a search share.
export function scopeSql({ sql }, { q, filter = [], zone }, time, { from, to } = {}, ...more) {
  const conditions = [
    ...[q, ...filter].filter((text) => text?.trim()).map((text) => `search(${literal(text)})`),
    from !== undefined && `${time} >= ${timeSql(from, zone)}`,
    to !== undefined && `${time} < ${timeSql(to, zone)}`,
    ...more,
  ].filter(Boolean);
  return lines(`FROM ${sql}`, conditions.length && `WHERE ${conditions.join("\n  AND ")}`);
}

const asText = ({ sql, type }) => (type === "VARCHAR" ? sql : `${sql}::VARCHAR`);

// Levels may be in several fields, and not all of their values are strings.
export function levelSql(fields) {
  const texts = fields.map(asText);
  return texts.length > 1 ? `coalesce(${texts.join(", ")})` : texts[0];
}

// The values by which to split the histogram. A list is one value, so that each event is counted once.
export function splitValuesSql(scope, field, limit) {
  return lines(`SELECT ${asText(field)} AS value, count(*) AS events`, scope, `GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT ${limit + 1}`);
}

// The split is by a `level`, by some `values` of a `field`, or neither.
export function histogramSql(scope, time, width, { level, field, values }, zone) {
  if (!width) return lines("SELECT count(*) AS events", scope);
  const bucket = `time_bucket(INTERVAL '${width.text}', ${time}${width.shift ? `, ${timeSql(ORIGIN - width.shift, zone)}` : ""})`;
  const text = field && asText(field);
  const value = field && (values.length ? `CASE WHEN ${text} IN (${values.map(literal).join(", ")}) THEN ${text} END` : "NULL::VARCHAR");
  const part = field ? `${value} AS value` : level && `${level} AS level`;
  const columns = [`${bucket} AS time`, part, "count(*) AS events", field && `count(${text}) AS with_value`];
  return lines(`SELECT ${columns.filter(Boolean).join(", ")}`, scope, `GROUP BY 1${part ? ", 2" : ""} ORDER BY 1`);
}

// Ties are broken, so that a pinned link shows the same events.
export function eventsSql({ isView, tieBreakers, systemSql }, scope, time, limit, isOldestFirst, skipped) {
  const columns = isView ? ["*", time && `${time} AS event_time`] : [systemSql("_id"), systemSql("_doc"), time];
  const newestFirst = [time && `${time} DESC`, ...tieBreakers].filter(Boolean);
  const order = newestFirst.map((key) => (!isOldestFirst ? key : key.endsWith(" DESC") ? key.slice(0, -5) : `${key} DESC NULLS FIRST`)).join(", ");
  return lines(`SELECT ${columns.filter(Boolean).join(", ")}`, scope, order && `ORDER BY ${order}`, `LIMIT ${limit}`, skipped && `OFFSET ${skipped}`);
}

export function offsetSql({ sql, systemSql }, time, { id, exactTime }) {
  const isEvent = `${time} = ${literal(exactTime)} AND ${systemSql("_id")} = ${literal(id)}`;
  return `SELECT ${systemSql("_offset")} AS position FROM ${sql} WHERE ${isEvent} LIMIT 1`;
}

// An event's `place` among the `ties`: those with its time, and with its offset if it has one.
export function placeSql(source, time, { id, document, exactTime, offset }, filter) {
  const isEqual = ({ name, sql }) => `${sql} ${document[name] === null ? "IS NULL" : `= ${literal(textOf(document[name]))}`}`;
  const isEvent = source.isView ? source.scalars.map(isEqual).join(" AND ") || "true" : `${source.systemSql("_id")} = ${literal(id)}`;
  const scope = scopeSql(source, { q: filter }, time, {}, `${time} = ${literal(exactTime)}`, offset !== undefined && `${source.systemSql("_offset")} = ${textOf(offset)}`);
  const places = `row_number() OVER (ORDER BY ${[time, ...source.tieBreakers].join(", ")}) AS place, count(*) OVER () AS ties`;
  return `SELECT place, ties FROM (SELECT ${places}, ${isEvent} AS is_event ${scope}) WHERE is_event ORDER BY place LIMIT 1`;
}

// The nearest events on one side of an event. The older side begins with the event itself.
export function neighboursSql(source, time, { exactTime, offset, place, ties }, filter, isNewer, limit) {
  const [moment, sign] = [literal(exactTime), isNewer ? ">" : "<"];
  const byOffset = offset !== undefined && `(${time} ${sign} ${moment} OR ${source.systemSql("_offset")} ${sign}= ${textOf(offset)})`;
  const scope = scopeSql(source, { q: filter }, time, {}, `${time} ${sign}= ${moment}`, byOffset);
  return eventsSql(source, scope, time, limit, isNewer, isNewer ? ties - place + 1 : place - 1);
}

// Frequent values that begin with a prefix. A sample is enough, and bounds the work for ids.
export function completionSql(scope, { sql }, prefix, limit) {
  const sample = `SELECT value FROM (SELECT ${sql} AS value ${scope}) WHERE starts_with(lower(value), ${literal(prefix)}) LIMIT 5000`;
  return `SELECT value FROM (${sample}) GROUP BY 1 ORDER BY count(*) DESC, 1 LIMIT ${limit}`;
}

// The events without a value come first, so that the same statement gives the field's coverage.
// One more value than can be shown tells whether the list is complete.
export function valuesSql(scope, { sql, type }) {
  const elements = `unnest(CASE WHEN len(list_distinct(${sql})) > 0 THEN list_distinct(${sql}) ELSE [NULL] END)`;
  const [value, from] = type.endsWith("[]") ? ["element", `FROM (SELECT ${elements} AS element ${scope})`] : [sql, scope];
  const order = `ORDER BY ${value} IS NULL DESC, 2 DESC, 1 LIMIT ${VALUES_SHOWN.at(-1) + 2}`;
  return lines(`SELECT ${value} AS value, count(*) AS events`, from, "GROUP BY 1", order);
}

// NaN and the infinities are left out, because JSON can't show them.
export function percentilesSql(scope, field, isEstimate) {
  const number = isNumeric(field) ? field.sql : `TRY_CAST(${asText(field)} AS DOUBLE)`;
  const value = /INT|DECIMAL/.test(field.type) ? number : `CASE WHEN isfinite(${number}) THEN ${number} END`;
  const quantiles = `${isEstimate ? "approx_quantile" : "quantile_disc"}(${value}, [${PERCENTILES.map((one) => one / 100).join(", ")}])`;
  return lines(`SELECT min(${value}) AS low, ${quantiles} AS percentiles, max(${value}) AS high`, scope);
}

// A starting point for an alert. A window on the arrival time includes late events.
export function alertSql(source, state, time) {
  const clock = source.isView ? time : source.systemSql("_log_time");
  const scope = scopeSql(source, state, time, {}, clock && `${clock} > now() - INTERVAL 5 MINUTES`);
  return settingsSql(state) + lines("SELECT count(*) AS events", scope, "HAVING count(*) > 0");
}
