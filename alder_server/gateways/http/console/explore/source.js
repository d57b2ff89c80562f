// Describes a collection or view for Explore: its fields, and which of them can serve as its time.
import { query } from "../shared/api.js";
import { catalog, columnsOf, forget, quoting } from "../shared/catalog.js";
import { isNumeric, timeOf } from "../shared/values.js";
import { pathOf } from "./documents.js";
import { LEVEL } from "./levels.js";
import { levelSql } from "./statements.js";

const TIME = /^(DATE|TIMESTAMP[\w ]*)$/;
const PROBED_MAX = 60;
const TIE_BREAKERS_MAX = 8;
const LEVELS_MAX = 4;
const probed = new Map();

async function find(name) {
  const { collections, views } = await catalog();
  const tables = [...collections, ...views.map((view) => ({ name: view, isView: true }))];
  return name ? tables.find((one) => one.name === name) : tables[0];
}

// Without a name it is the first table, or undefined if there is none.
export async function sourceOf(name, signal) {
  if (!(await find(name))) forget();
  const table = await find(name);
  if (!table && name) throw new Error(`There is no collection or view ${name} that you may read.`);
  if (!table) return undefined;
  const [quote, columns] = await Promise.all([quoting(), columnsOf(table.name)]);
  const sql = quote(table.name);
  const fields = columns.filter(({ isField, isMember }) => isField && !isMember).map((one) => ({ ...one, path: pathOf(one.keys) }));
  const typed = fields.filter(({ type, path }) => TIME.test(type) && path !== table.time_path);
  const asTime = ({ path, type, sql: own }) => [path, type === "TIMESTAMP" ? own : `TRY_CAST(${own} AS TIMESTAMPTZ)`];
  const isTaken = (name) => fields.some(({ keys }) => keys[0].toLowerCase().replace(/^\\/, "") === name);
  const systemSql = (name) => (isTaken(name) ? `"\\system".${name}` : name);
  const system = table.isView ? [] : ["_time", table.time_path && "_log_time"].filter(Boolean).map((one) => [one, systemSql(one)]);
  const texts = table.time_path && table.time_path !== "auto" ? [] : await textTimes(sql, fields, signal);
  // The first is the default. Without a time path, _time is only the time of arrival.
  const times = table.time_path ? [...system, ...[...typed, ...texts].map(asTime)] : [...typed.map(asTime), ...system, ...texts.map(asTime)];
  const scalars = fields.filter((one) => isNumeric(one) || one.type === "VARCHAR").slice(0, TIE_BREAKERS_MAX);
  const tieBreakers = table.isView ? scalars.map((one) => one.sql) : [systemSql("_offset"), `length(${systemSql("_id")})`, systemSql("_id")].map((key) => `${key} DESC`);
  const levels = fields.filter(({ type, path }) => LEVEL.test(path) && ["VARCHAR", "VARIANT"].includes(type));
  const level = levelSql(levels.sort((a, b) => a.keys.length - b.keys.length).slice(0, LEVELS_MAX));
  return { ...table, sql, quote, fields, level, times: new Map(times), scalars, tieBreakers, systemSql };
}

// The string fields that hold times in a few sample rows.
async function textTimes(table, fields, signal) {
  const texts = fields.filter(({ type }) => type === "VARCHAR").slice(0, PROBED_MAX);
  const sql = `SELECT ${texts.map((one, index) => `left(${one.sql}, 40) AS c${index}`)} FROM ${table} LIMIT 20`;
  if (texts.length && !probed.get(sql)?.length) probed.set(sql, (await query(sql, { signal })).rows);
  return texts.filter((_, index) => probed.get(sql).some((row) => Number.isFinite(timeOf(row[`c${index}`]))));
}
