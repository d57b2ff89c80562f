// Suggested queries for a collection, chosen from a sample of its rows.
import { query } from "../shared/api.js";
import { columnsOf, quoting } from "../shared/catalog.js";
import { h, toast } from "../shared/dom.js";
import { isNumeric, timeOf } from "../shared/values.js";
import { distinct, rolesOf } from "./series.js";

const UNITS = { second: 1, minute: 60, hour: 3600, day: 86_400, week: 604_800, month: 2_630_000 };
const BUCKETS_MAX = 400;
const COLUMNS_MAX = 40;
const NO_MEASURE = /(^|[._ ])(id|zip|year|month|day|hour|minute)$/i;
const known = new Map();

// Buttons that call ask(writeSql, kind). The sample is read again only when columns change.
export async function questionButtons(collection, ask) {
  const columns = (await columnsOf(collection.name))
    .filter((one) => one.isField && (isNumeric(one) || /^(VARCHAR|BOOLEAN|DATE|TIMESTAMP[\w ]*)$/.test(one.type)))
    .slice(0, COLUMNS_MAX);
  const key = JSON.stringify([collection, columns]);
  if (!known.has(key)) known.set(key, await questions(collection, columns));
  const buttons = known.get(key).map(([kind, title, writeSql]) => {
    const onclick = () => ask(writeSql, kind).catch((error) => toast(error.message));
    return h("button", { onclick, "data-kind": kind }, h("small", {}, kind), " ", title);
  });
  return h("div", { class: "questions" }, buttons);
}

async function questions({ name, time_path: timePath }, columns) {
  const quote = await quoting();
  const from = `FROM ${quote(name)}`;
  const firstRows = ["Table", "First rows", () => `SELECT *\n${from}\nLIMIT 1000`];
  if (!columns.length) return [firstRows];
  const sample = await query(`SELECT ${columns.map((one) => `${one.sql} AS ${quote(one.name)}`)} ${from} LIMIT 500`);
  const { numbers, times, texts, latitude, longitude } = rolesOf(sample);
  const column = (path) => columns[sample.columns.findIndex((one) => one.name === path)];
  const sql = (path) => column(path).sql;
  const kinds = (path) => distinct(sample.rows, path);
  const groups = texts.filter((path) => kinds(path) > 1).sort((a, b) => kinds(a) - kinds(b));
  const group = texts.find((path) => kinds(path) > 2 && kinds(path) <= 40) ?? groups[0] ?? texts[0];
  const [a, b] = numbers.filter(
    (path) => ![latitude, longitude, timePath].includes(path) && !NO_MEASURE.test(path) && kinds(path) > 1,
  );
  const bars = (by, value) => () => `SELECT ${sql(by)}, ${value}\n${from}\nGROUP BY 1\nORDER BY 2 DESC\nLIMIT 20`;
  const colours = group && kinds(group) <= 8 ? [group] : [];
  const points = (x, y) => () => `SELECT ${[x, y, ...colours].map(sql).join(", ")}\n${from}\nLIMIT 10000`;
  const asTime = (path) => (column(path).type === "VARCHAR" ? `TRY_CAST(${sql(path)} AS TIMESTAMPTZ)` : sql(path));
  const time = timePath ? "_time" : times[0] && asTime(times[0]);
  const average = a && `avg(${sql(a)}) AS average`;
  const isView = timePath === undefined;
  const counted = group ?? a;
  return [
    time && ["Time series", "Rows over time", () => overTime(from, time, "count(*) AS count")],
    time && a && ["Time series", `Average ${a} over time`, () => overTime(from, time, average)],
    counted && ["Bars", `Rows by ${counted}`, bars(counted, "count(*) AS count")],
    group && a && ["Bars", `Average ${a} by ${group}`, bars(group, average)],
    b && ["Scatter", `${b} against ${a}`, points(a, b)],
    latitude && longitude && ["Map", "Rows on a map", points(latitude, longitude)],
    !time && !isView && ["Time series", "Rows as they arrived", () => overTime(from, "_time", "count(*) AS count")],
    firstRows,
  ].filter(Boolean);
}

async function overTime(from, time, value) {
  const [{ low, high }] = (await query(`SELECT min(${time}) AS low, max(${time}) AS high ${from}`)).rows;
  const seconds = (timeOf(high) - timeOf(low)) / 1000;
  const areDays = [low, high].every((one) => timeOf(one) % (UNITS.day * 1000) === 0);
  const finest = Math.max(seconds / BUCKETS_MAX, areDays ? UNITS.day : 0);
  const unit = Object.keys(UNITS).find((name) => UNITS[name] >= finest) ?? "year";
  return `SELECT date_trunc('${unit}', ${time}) AS ${unit}, ${value}\n${from}\nGROUP BY 1\nORDER BY 1`;
}
