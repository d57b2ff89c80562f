// Parses result values, and formats numbers for display.

const NUMBER = /^(U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\([\d, ]+\))$/;
const TIME = /^\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)?)?$/;

export const isNumeric = ({ type }) => NUMBER.test(type);
export const numberOf = (value) => (value === null ? null : Number(value.rawJSON ?? value));

export function textOf(value, indent) {
  if (value === null) return "NULL";
  return typeof value === "string" ? value : JSON.stringify(value, null, indent);
}

// Milliseconds since 1970, or NaN. A time without a zone is in UTC.
export function timeOf(value) {
  const found = typeof value === "string" && TIME.exec(value);
  if (!found) return NaN;
  return Date.parse(value.replace(" ", "T") + (found[1] && !found[4] ? "Z" : ""));
}

export const timeText = (time) => new Date(time).toISOString().replace("T", " ").replace(/(\.000)?Z/, "");
export const grouped = (value) => textOf(value).replace(/\d+/, (digits) => count(BigInt(digits)));
export const count = (number) => number.toLocaleString("en-US");
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
export const words = (name) => name.replaceAll("_", " ");
export const clipped = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);
export const since = (microseconds) => duration(Math.max(0, Date.now() / 1e3 - microseconds / 1e6));

export function bytes(size) {
  const power = Math.min(4, Math.floor(Math.log10(size || 1) / 3));
  return `${(size / 1000 ** power).toFixed(power ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

export function duration(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`;
}
