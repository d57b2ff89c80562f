// Time ranges and histogram buckets, in milliseconds since 1970. Nothing here touches the DOM.
import { timeOf, timeText } from "../shared/values.js";
import { offsetAt } from "./zone.js";

const UNIT_MS = { millisecond: 1, second: 1000, minute: 60_000, hour: 3_600_000, day: 86_400_000, week: 604_800_000 };
const LETTERS = { s: "second", m: "minute", h: "hour", d: "day", w: "week" };
const WIDTHS = Object.entries({
  millisecond: [1, 2, 5, 10, 20, 50, 100, 200, 500],
  second: [1, 2, 5, 10, 15, 30],
  minute: [1, 2, 5, 10, 15, 30],
  hour: [1, 2, 3, 6, 12],
  day: [1, 2],
  week: [1, 2, 4, 13, 26, 52, 260, 1300, 5200],
}).flatMap(([unit, sizes]) => sizes.map((size) => ({ ms: size * UNIT_MS[unit], text: `${size} ${unit}${size > 1 ? "s" : ""}` })));
const BUCKETS_MAX = 120;
// time_bucket() counts from this Monday.
export const ORIGIN = Date.UTC(2000, 0, 3);

export const RANGES = new Map([
  ["", "All time"],
  ["now-5m", "Last 5 minutes"],
  ["now-15m", "Last 15 minutes"],
  ["now-1h", "Last hour"],
  ["now-6h", "Last 6 hours"],
  ["now-1d", "Last 24 hours"],
  ["now-7d", "Last 7 days"],
  ["now-30d", "Last 30 days"],
]);

// One end of a range; undefined if it is open.
function boundOf(text, now) {
  if (!text) return undefined;
  const [isRelative, size = 0, letter = "s"] = text.match(/^now(?:([+-]\d{1,4})([smhdw]))?$/) ?? [];
  const time = isRelative ? now + size * UNIT_MS[LETTERS[letter]] : timeOf(text);
  // JavaScript reads February 30 as a day in March.
  const day = text.slice(0, 10);
  if (Number.isNaN(time) || !(isRelative || timeText(timeOf(day)).startsWith(day))) {
    throw new Error(`${text} is not a time. Write it like 2026-03-01 08:00 or now-15m.`);
  }
  return time;
}

// The range includes `from` and excludes `to`.
export function rangeOf(state, now) {
  const [from, to] = [boundOf(state.from, now), boundOf(state.to, now)];
  if (from >= to) throw new Error("The time range must begin before it ends.");
  return { from, to };
}

// With the `shift`, buckets begin at round local times, as the clocks are set at the range's end.
export function widthFor(from, to, zone) {
  const width = WIDTHS.find(({ ms }) => ms * BUCKETS_MAX >= to - from) ?? WIDTHS.at(-1);
  return { ...width, shift: offsetAt(to, zone) % width.ms };
}

// All buckets of a range, also the empty ones. The outer two end where the range does.
// `parts` has the events of each series of the split.
export function bucketsOf(rows, from, to, { ms, shift }, { series, divide }) {
  const first = ORIGIN - shift + Math.floor((from - ORIGIN + shift) / ms) * ms;
  const buckets = Array.from({ length: Math.ceil((to - first) / ms) }, (_, index) => {
    const start = first + index * ms;
    return { start, from: Math.max(from, start), to: Math.min(to, start + ms), events: 0, parts: series.map(() => 0) };
  });
  for (const row of rows) {
    const bucket = buckets[(timeOf(row.time) - first) / ms];
    if (!bucket) continue;
    bucket.events += row.events;
    for (const [index, events] of divide(row)) bucket.parts[index] += events;
  }
  return buckets;
}
