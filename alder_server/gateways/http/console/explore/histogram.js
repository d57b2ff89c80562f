// Events over time. Dragging, a click, or the arrow keys and Enter choose a shorter range.
import { timeLabel } from "../query/drawing.js";
import { byId, h, patch } from "../shared/dom.js";
import { count, counted } from "../shared/values.js";
import { utcTicks } from "../vendor/charts.js";
import { TONES } from "./levels.js";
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

export function showHistogram({ buckets, width, zone }, zoom) {
  if (latest && buckets === latest.buckets) return;
  latest = { buckets, width, zone, zoom };
  draw();
}

function draw() {
  // Live updates must not move the bars under a selection.
  if (isDragging || anchor !== cursor) return;
  shown = latest;
  byId("histogram").hidden = !shown.buckets?.length;
  const tones = Object.keys(TONES).filter((tone) => shown.buckets?.some((one) => one[tone]));
  patch(byId("legend"), tones.some((tone) => tone !== "other") && tones.map((tone) => [h("em", { "data-tone": tone }), h("span", {}, TONES[tone])]));
  if (byId("histogram").hidden) return;
  const { buckets, width, zone } = shown;
  const most = Math.max(...buckets.map(({ events }) => events));
  const height = (events) => (events ? `max(2px, ${(100 * events) / most}%)` : "0");
  const parts = (bucket) => tones.map((tone) => bucket[tone] > 0 && h("em", { "data-tone": tone, style: { flex: bucket[tone] } }));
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

const selected = () => (cursor === null ? [] : shown.buckets.slice(Math.min(anchor, cursor), Math.max(anchor, cursor) + 1));

function select(index, isExtending) {
  cursor = index === null ? null : Math.max(0, Math.min(index, shown.buckets.length - 1));
  anchor = isExtending ? (anchor ?? cursor) : cursor;
  const chosen = selected();
  shown.buckets?.forEach((one, at) => bars.children[at].classList.toggle("chosen", chosen.includes(one)));
  const sum = (part) => chosen.reduce((total, one) => total + one[part], 0);
  const levels = ["bad", "warn"].filter(sum).map((tone) => `, ${counted(sum(tone), TONES[tone])}`);
  bars.ariaValueNow = cursor ?? 0;
  byId("readout").textContent = bars.ariaValueText = chosen.length
    ? `${counted(sum("events"), "event")} from ${clockText(chosen[0].from, shown.zone)} to ${clockText(chosen.at(-1).to, shown.zone)}${levels.join("")}`
    : `Each bar is ${shown.width?.text}. Drag to zoom in.`;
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
