// Chooses a chart for a result and computes its points. Nothing here touches the DOM.
import { count, counted, isNumeric, numberOf, textOf, timeOf } from "../shared/values.js";

export const KINDS = { time: "Time series", bars: "Bars", scatter: "Scatter", map: "Map", numbers: "Numbers" };
const SERIES_MAX = 10;
const BARS_MAX = 40;
const POINTS_MAX = 20_000;

// Column names, grouped by the role that they can have in a chart.
export function rolesOf({ columns, rows }) {
  const names = (test) => columns.filter(test).map(({ name }) => name);
  const first = (name) => rows.find((row) => row[name] !== null)?.[name];
  const numbers = names(isNumeric);
  const times = names(({ name }) => Number.isFinite(timeOf(first(name))));
  const degrees = (pattern, limit) =>
    numbers.find((name) => pattern.test(name) && Math.abs(numberOf(first(name) ?? NaN)) <= limit);
  return {
    all: names(() => true),
    numbers,
    times,
    texts: names(({ name }) => !numbers.includes(name) && !times.includes(name)),
    latitude: degrees(/(^|[^a-z])lat(itude)?$/i, 90),
    longitude: degrees(/(^|[^a-z])(lon|lng|long|longitude)$/i, 180),
  };
}

export const distinct = (rows, name) => new Set(rows.map((row) => textOf(row[name]))).size;

// {kind, x, y, by} for each kind that is possible, the best first. An empty y means all numbers.
export function choicesFor(result) {
  const { all, numbers, times, texts, latitude, longitude } = rolesOf(result);
  const { rows } = result;
  if (!numbers.length || !rows.length) return [];
  const repeats = (name) => distinct(rows, name) < rows.length;
  const groups = texts.filter((name) => distinct(rows, name) <= SERIES_MAX && repeats(name));
  const along = (kind, x) => {
    const by = (repeats(x) && [...groups, ...texts].find((name) => name !== x)) || "";
    const others = numbers.filter((name) => name !== x);
    return { kind, x, by, y: by || others.length < 2 ? (others[0] ?? x) : "" };
  };
  const points = (kind, x, y) => x && y && { kind, x, y, by: groups[0] ?? "" };
  const bars = along("bars", texts[0] ?? times[0] ?? all[0]);
  const scatter = points("scatter", numbers[0], numbers[1]);
  const isForBars = rows.length <= BARS_MAX || (texts.includes(all[0]) && !repeats(all[0]));
  return [
    points("map", longitude, latitude),
    rows.length === 1 && numbers.length === all.length && { kind: "numbers", x: "", y: "", by: "" },
    times.length && along("time", times[0]),
    ...(isForBars ? [bars, scatter] : [scatter, bars]),
  ].filter(Boolean);
}

// {series: [{label, data}], labels, notes}; the notes say what is left out.
export function seriesOf(result, { kind, x, y, by }) {
  const notes = [];
  let { rows } = result;
  if (["scatter", "map"].includes(kind) && rows.length > POINTS_MAX) {
    const step = rows.length / POINTS_MAX;
    notes.push(`a sample of ${count(POINTS_MAX)} of ${count(rows.length)} points`);
    // Pick at random within each step: a fixed step could miss a whole series if rows alternate.
    rows = Array.from({ length: POINTS_MAX }, (_, index) => rows[Math.floor((index + Math.random()) * step)]);
  }
  const values = y ? [y] : rolesOf(result).numbers.filter((name) => name !== x);
  const groups = [...Map.groupBy(rows, (row) => (by ? textOf(row[by]) : ""))];
  const all = groups.flatMap(([group, members]) => values.map((name) => ({ group, members, name })));
  if (all.length > SERIES_MAX) notes.push(`the first ${SERIES_MAX} of ${count(all.length)} series`);
  const xOf = { time: timeOf, bars: textOf }[kind] ?? numberOf;
  const drawable = (number) => (Number.isFinite(number) ? number : null);
  const series = all.slice(0, SERIES_MAX).map(({ group, members, name }) => ({
    label: by ? group + (values.length > 1 ? ` ${name}` : "") : name,
    data: members.map((row) => ({ x: xOf(row[x]), y: drawable(numberOf(row[name])) })),
  }));
  // Sorted, so that a series keeps its colour when a refresh brings the rows in another order.
  if (by) series.sort((a, b) => a.label.localeCompare(b.label));
  if (kind === "bars") return asBars(series, [...new Set(rows.map((row) => textOf(row[x])))], notes);
  let lost = 0;
  for (const one of series) {
    const kept = one.data.filter((point) => Number.isFinite(point.x) && (kind === "time" || point.y !== null));
    lost += one.data.length - kept.length;
    one.data = kept.sort((a, b) => a.x - b.x);
  }
  if (lost) notes.push(`all but ${counted(lost, "point")} without ${kind === "time" ? "a time" : "both numbers"}`);
  if (kind === "time" && breakAtGaps(series)) notes.push("gaps where there are no rows");
  return { series, notes };
}

// A line across missing rows would hide an outage. Zero would be wrong for an average, so the line
// just ends there. Returns true if there is such a gap.
function breakAtGaps(series) {
  const ascending = (a, b) => a - b;
  const times = [...new Set(series.flatMap(({ data }) => data.map(({ x }) => x)))].sort(ascending);
  const stepsOf = (list) => list.slice(1).map((time, index) => time - list[index]).filter(Boolean).sort(ascending);
  const steps = stepsOf(times);
  // Months, and days in a time zone, differ a little in length.
  const isBucketed = steps[steps.length >> 2] < 1.2 * steps[0] || times.every((time) => time % 60_000 === 0);
  for (const one of series) {
    const own = stepsOf(one.data.map(({ x }) => x));
    const longest = isBucketed ? 1.5 * steps[0] : 10 * own[own.length >> 1];
    const gapAfter = ({ x }, next) => (next?.x - x > longest ? [{ x: x + steps[0], y: null, isGap: true }] : []);
    one.data = one.data.flatMap((point, index) => [point, ...gapAfter(point, one.data[index + 1])]);
  }
  return series.some(({ data }) => data.some(({ isGap }) => isGap));
}

function asBars(series, names, notes) {
  if (names.length > BARS_MAX) notes.push(`the first ${BARS_MAX} of ${count(names.length)} bars`);
  const labels = names.slice(0, BARS_MAX);
  let isSummed = false;
  for (const one of series) {
    const points = Map.groupBy(one.data.filter(({ y }) => y !== null), ({ x }) => x);
    isSummed ||= labels.some((label) => points.get(label)?.length > 1);
    one.data = labels.map((label) => points.get(label)?.reduce((sum, { y }) => sum + y, 0) ?? null);
  }
  return { series, labels, notes: isSummed ? [...notes, "sums of the rows with the same label"] : notes };
}
