// Times as they are shown in a time zone, which is UTC if it is empty. Nothing here touches the DOM.
import { timeOf, timeText } from "../shared/values.js";

export const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const DAY_MS = 86_400_000;
const formats = new Map();

// How many milliseconds the zone's clocks are ahead of UTC at a time. Throws if there is no such zone.
export function offsetAt(time, zone) {
  if (!zone) return 0;
  if (!formats.has(zone)) formats.set(zone, new Intl.DateTimeFormat("en-US", { timeZone: zone, timeZoneName: "longOffset" }));
  const [, sign = "+", hours = 0, minutes = 0, seconds = 0] = formats.get(zone).format(time).match(/GMT(?:(.)(\d+):(\d+)(?::(\d+))?)?/);
  return (sign === "+" ? 1000 : -1000) * (hours * 3600 + minutes * 60 + Number(seconds));
}

export const clockText = (time, zone) => timeText(time + offsetAt(time, zone));

// The time at which the zone's clocks show `clock`; the first, if they show it twice.
export function fromClock(clock, zone) {
  const [before, after] = [-DAY_MS, DAY_MS].map((shift) => clock - offsetAt(clock + shift, zone));
  return [before, after].find((time) => time + offsetAt(time, zone) === clock) ?? before;
}

// Links hold times in UTC. These convert one end of a range, unless it is relative or has an offset.
const isClock = (text) => Number.isFinite(timeOf(text)) && !/(Z|:\d\d[\d.]*[+-]\d\d:\d\d)$/.test(text);
export const boundShown = (text, zone) => (zone && isClock(text) ? clockText(timeOf(text), zone) : text);
export const boundStored = (text, zone) => (zone && isClock(text) ? timeText(fromClock(timeOf(text), zone)) : text);

// A stored time without an offset is in UTC, whereas one in a search is local.
export const withOffset = (text) => (isClock(text) && text.includes(":") && timeText(timeOf(text)).startsWith(text.slice(0, 10)) ? `${text}Z` : text);
