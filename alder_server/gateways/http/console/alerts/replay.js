// Replays an alert over past events, and computes when it would have fired.
import { query } from "../shared/api.js";
import { identifier, literal } from "../shared/sql.js";
import { timeOf, timeText } from "../shared/values.js";

export const PERIODS = new Map([["15 minutes", 900], ["1 hour", 3600], ["6 hours", 21_600], ["1 day", 86_400], ["7 days", 604_800]]);
export const STEPS = 60;

// `key` is what the user typed: column names with commas, "()" for no columns, or nothing.
export function keyClause(key = "") {
  const names = key.trim() === "()" ? [] : key.split(",").map((name) => identifier(name.trim()));
  return key.trim() && `KEY (${names.join(", ")}) `;
}

export async function replay({ settings, text }, key, period, signal) {
  // The browser's clock may differ from the server's.
  const end = timeOf((await query("SELECT now() AS now", { signal })).rows[0].now);
  const begin = end - PERIODS.get(period) * 1000;
  const range = `OVER ${literal(period)} UNTIL ${literal(timeText(end))} EVERY '${PERIODS.get(period) / STEPS} seconds'`;
  const { rows } = await query(`${settings}TEST ALERT ${range} ${keyClause(key)}AS ${text}`, { signal });
  const firing = new Map([[begin, 0], ...rows.map((row) => [timeOf(row.time), row.firing]), [end, rows.at(-1)?.firing ?? 0]]);
  const points = [...firing].map(([x, y]) => ({ x, y }));
  const periods = points.flatMap(({ x, y }, index) => (y ? [[x, points[index + 1]?.x ?? x]] : []));
  return { rows, points, periods };
}
