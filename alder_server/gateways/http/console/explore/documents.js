// Finds the fields and values of events. Nothing here touches the DOM.
import { isNumeric, textOf, timeOf } from "../shared/values.js";

// How many top values a field shows at first, and after each request for more.
export const VALUES_SHOWN = [5, 25, 100];
const RESERVED = /^_(id|time|log_time|source|partition|offset|doc|key|headers)$/;
export const MESSAGE = /^(message|msg|body|text|log)$/i;

export const isScalar = (value) => typeof value !== "object" || JSON.isRawJSON(value);

// Identifies a field, also if its keys contain dots.
export const pathOf = (keys) => keys.map((key) => key.replace(/[.\\]/g, "\\$&") || "\\e").join(".");

// In SQL and in a search, \_id always means a document's own field, and never the system column.
function withColumnNames(document) {
  return Object.fromEntries(Object.entries(document).map(([key, value]) => [key.replace(RESERVED, "\\$&"), value]));
}

// Maps each path of a document to {keys, values, isListed}. Like search(), it looks through lists.
export function flattened(value, keys = [], isListed = false, found = new Map()) {
  if (value === null) return found;
  if (Array.isArray(value)) for (const one of value) flattened(one, keys, true, found);
  else if (!isScalar(value)) for (const [key, one] of Object.entries(value)) flattened(one, [...keys, key], isListed, found);
  else {
    const path = pathOf(keys);
    if (!found.has(path)) found.set(path, { keys, values: [], isListed });
    found.get(path).values.push(value);
  }
  return found;
}

// The events in a result of eventsSql().
export function eventsOf({ isView }, { columns, rows }, hasTime) {
  const timeColumn = hasTime && columns.at(-1).name;
  return rows.map(({ [timeColumn]: exactTime, ...row }, index) => {
    const [id, document] = isView ? [`${exactTime ?? ""}#${index}`, row] : [row._id, row._doc];
    return { id, exactTime, time: timeOf(exactTime), document, fields: flattened(isView ? document : withColumnNames(document)) };
  });
}

// Hints for terms such as host:web-1, if the events show that they also match longer names.
export function hintsFor(text = "", events = []) {
  return [...text.matchAll(/(?<=^|[\s(])([\w@][\w.@-]*)\s*:\s*("?)([\w/][\w./@-]*)\2(?=$|[\s)])/g)].flatMap(([, name, , wanted]) => {
    const values = new Set(events.flatMap(({ fields }) => fields.get(name)?.values ?? []).filter((one) => typeof one === "string"));
    const wordsOf = (value) => ` ${value.toLowerCase().match(/[\p{L}\d]+/gu)?.join(" ")} `;
    const longer = values.values().find((one) => !/\s/.test(one) && wordsOf(one) !== wordsOf(wanted) && wordsOf(one).includes(wordsOf(wanted)));
    return values.has(wanted) && longer ? [`${name}:${wanted} also matches ${longer}. For exactly this value, write ${name}:=${wanted}.`] : [];
  });
}

// The table's columns, and the fields inside them that only the events reveal.
// `present` counts the events that have the field. Fields without `sql` can't be grouped.
export function fieldsOf(source, events) {
  const fields = new Map(source.fields.map((one) => [one.path, { ...one, present: 0 }]));
  for (const event of events) {
    for (const [path, { keys, isListed }] of event.fields) {
      if (!fields.has(path)) {
        const isReachable = source.isView && keys.every((key) => /^[^.\\]+$/.test(key));
        fields.set(path, { path, keys, type: "JSON", sql: isReachable && keys.map(source.quote).join("."), present: 0 });
      }
      const field = fields.get(path);
      field.present++;
      if (isListed && !field.type.endsWith("[]")) field.sql = null;
    }
  }
  const parents = new Set(fields.values().flatMap(({ keys }) => keys.slice(1).map((_, end) => pathOf(keys.slice(0, end + 1)))));
  return [...fields.values()].filter(({ path, present }) => present || !parents.has(path));
}

// The values of a field with their numbers of events, the most frequent first.
export function sampledValues(events, path) {
  const distinct = (values) => [...new Map(values.map((value) => [textOf(value), value])).values()];
  const all = events.flatMap(({ fields }) => distinct(fields.get(path)?.values ?? []));
  const groups = [...Map.groupBy(all, (value) => textOf(value)).values()];
  return groups.map((same) => ({ value: same[0], events: same.length })).sort((a, b) => b.events - a.events);
}

// True for a numeric column, and for a field of mixed types whose values here are mostly numbers.
export function hasNumbers(field, events) {
  if (!field.sql || !["VARIANT", "JSON"].includes(field.type)) return isNumeric(field);
  const values = events.flatMap(({ fields }) => fields.get(field.path)?.values ?? []);
  return values.filter((one) => typeof one === "number" || JSON.isRawJSON(one)).length > values.length / 2;
}

// What to show first: a few fields that sort events into groups, and the message if there is one.
export function suggestedLayout(fields, events) {
  const common = fields.filter(({ present, sql }) => sql && present > events.length / 2);
  const message = common.find(({ path }) => MESSAGE.test(path));
  const groups = ({ path }) => sampledValues(events, path).length <= Math.min(25, events.length / 2);
  const open = common.filter((one) => one !== message && one.type === "VARCHAR" && groups(one)).slice(0, 3).map(({ path }) => path);
  return { open, column: message ? [...open.slice(0, 2), message.path] : [] };
}
