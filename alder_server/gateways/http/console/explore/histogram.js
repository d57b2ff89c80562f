// Events over time. Dragging, a click, or the arrow keys and Enter choose a shorter range.
import { timeLabel } from "../query/drawing.js";
import { byId, h, patch } from "../shared/dom.js";
import { clipped, count, counted } from "../shared/values.js";
import { utcTicks } from "../vendor/charts.js";
import { clockText, fromClock, offsetAt } from "./zone.js";

const TICK_PX = 130;
const bars = byId("bars");
let shown;
let latest;
// The selection reaches from the anchor to the cursor. Both are numbers of buckets.
let anchor = null;
let cursor = null;
let isDragging = false;
let widthPx = 0;

export function showHistogram({ buckets, split, width, zone }, zoom) {
  if (latest && buckets === latest.buckets) return;
  latest = { buckets, split, width, zone, zoom };
  draw();
}

function draw() {
  // Live updates must not move the bars under a selection.
  if (isDragging || anchor !== cursor) return;
  shown = latest;
  byId("histogram").hidden = !shown.buckets?.length;
  if (byId("histogram").hidden) return;
  const { buckets, split, width, zone } = shown;
  const most = Math.max(...buckets.map(({ events }) => events));
  const height = (events) => (events ? `max(2px, ${(100 * events) / most}%)` : "0");
  const parts = (bucket) => bucket.parts.map((events, index) => events > 0 && swatch(split.series[index], { flex: events }));
  bars.replaceChildren(...buckets.map((one) => h("span", {}, h("span", { style: { height: height(one.events) } }, parts(one)))));
  bars.dataset.most = count(most);
  bars.ariaValueMax = buckets.length - 1;
  const [begin, span] = [buckets[0].start, buckets.length * width.ms];
  const margin = (span * 35) / (widthPx || Infinity);
  const ends = [begin + margin, begin + span - margin].map((time) => time + offsetAt(time, zone));
  const ticks = utcTicks(...ends, Math.max(2, widthPx / TICK_PX)).map((one) => ({ value: +one }));
  const label = ({ value }, index) =>
    h("span", { style: { left: `${(100 * (fromClock(value, zone) - begin)) / span}%` } }, [timeLabel(value, index, ticks)].flat().join("\n"));
  patch(byId("axis"), ticks.map(label));
  select(cursor);
}

const swatch = ({ tone, colour }, style) => h("em", { "data-tone": tone, style: { ...style, ...(colour && { background: colour }) } });

// The series that have events, each with its `total`, and with its `events` in the chosen buckets.
function seriesIn(chosen) {
  const sum = (buckets, index) => buckets.reduce((events, { parts }) => events + parts[index], 0);
  const series = shown.buckets?.length ? shown.split.series : [];
  return series.map((one, index) => ({ ...one, total: sum(shown.buckets, index), events: sum(chosen, index) })).filter(({ total }) => total);
}

function showLegend(series, hasSelection) {
  function entry(one) {
    const { label, isRest, total, events } = one;
    // With the width of the total, the entries stay in place while the pointer moves over the bars.
    const number = h("b", { style: { minWidth: `${count(total).length}ch` } }, count(hasSelection ? events : total));
    return h("li", { class: isRest && "rest" }, swatch(one), h("span", { title: clipped(label, 500) }, clipped(label, 100)), number);
  }
  patch(byId("legend"), (shown.split?.field || series.some(({ tone }) => tone !== "other")) && series.map(entry));
}

const selected = () => (cursor === null ? [] : shown.buckets.slice(Math.min(anchor, cursor), Math.max(anchor, cursor) + 1));

function select(index, isExtending) {
  cursor = index === null ? null : Math.max(0, Math.min(index, shown.buckets.length - 1));
  anchor = isExtending ? (anchor ?? cursor) : cursor;
  const chosen = selected();
  shown.buckets?.forEach((one, at) => bars.children[at].classList.toggle("chosen", chosen.includes(one)));
  const series = seriesIn(chosen);
  showLegend(series, chosen.length > 0);
  const events = chosen.reduce((sum, one) => sum + one.events, 0);
  const present = series.filter((one) => one.events);
  const levels = shown.split?.field ? [] : present.filter(({ tone }) => tone !== "other").map((one) => `, ${counted(one.events, one.label)}`);
  bars.ariaValueNow = cursor ?? 0;
  byId("readout").textContent = bars.ariaValueText = chosen.length
    ? `${counted(events, "event")} from ${clockText(chosen[0].from, shown.zone)} to ${clockText(chosen.at(-1).to, shown.zone)}${levels.join("")}`
    : `Each bar is ${shown.width?.text}. Drag to zoom in.`;
  // A screen reader would not notice that the legend's numbers have changed.
  if (shown.split?.field) bars.ariaValueText += present.map((one) => `, ${clipped(one.label, 100)}: ${count(one.events)}`).join("");
}

function clear() {
  isDragging = false;
  select(null);
  if (shown !== latest) draw();
}

function zoomIn() {
  const chosen = selected();
  clear();
  if (chosen.length) shown.zoom(chosen[0].from, chosen.at(-1).to);
}

function bucketAt({ clientX }) {
  const { left, width } = bars.getBoundingClientRect();
  return Math.floor(((clientX - left) / width) * shown.buckets.length);
}

bars.onpointerdown = (event) => {
  if (event.button) return;
  bars.setPointerCapture(event.pointerId);
  isDragging = true;
  select(bucketAt(event));
};
bars.onpointermove = (event) => select(bucketAt(event), isDragging);
bars.onpointerup = () => isDragging && zoomIn();
bars.onpointerleave = bars.onpointercancel = bars.onblur = clear;
bars.onkeydown = (event) => {
  const to = { ArrowLeft: (cursor ?? Infinity) - 1, ArrowRight: (cursor ?? -1) + 1, Home: 0, End: Infinity }[event.key];
  if (to !== undefined) select(to, event.shiftKey);
  else if (event.key === "Enter") zoomIn();
  else if (event.key === "Escape") clear();
  else return;
  event.preventDefault();
};
new ResizeObserver(([{ contentRect }]) => {
  widthPx = contentRect.width;
  if (latest) draw();
}).observe(bars);
