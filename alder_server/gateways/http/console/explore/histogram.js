// Events over time. Dragging, a click, or the arrow keys and Enter choose a shorter range.
import { timeLabel } from "../query/drawing.js";
import { byId, h, patch } from "../shared/dom.js";
import { count, counted, timeText } from "../shared/values.js";
import { utcTicks } from "../vendor/charts.js";

const TICK_PX = 130;
const bars = byId("bars");
let shown;
let latest;
// The selection reaches from the anchor to the cursor. Both are numbers of buckets.
let anchor = null;
let cursor = null;
let isDragging = false;
let widthPx = 0;

export function showHistogram({ buckets, width }, zoom) {
  if (latest && buckets === latest.buckets) return;
  latest = { buckets, width, zoom };
  draw();
}

function draw() {
  // Live updates must not move the bars under a selection.
  if (isDragging || anchor !== cursor) return;
  shown = latest;
  byId("histogram").hidden = !shown.buckets?.length;
  if (byId("histogram").hidden) return;
  const { buckets, width } = shown;
  const most = Math.max(...buckets.map(({ events }) => events));
  const height = (events) => (events ? `max(2px, ${(100 * events) / most}%)` : "0");
  bars.replaceChildren(...buckets.map(({ events }) => h("span", {}, h("span", { style: { height: height(events) } }))));
  bars.dataset.most = count(most);
  bars.ariaValueMax = buckets.length - 1;
  const [begin, span] = [buckets[0].start, buckets.length * width.ms];
  const margin = (span * 35) / (widthPx || Infinity);
  const ticks = utcTicks(begin + margin, begin + span - margin, Math.max(2, widthPx / TICK_PX)).map((one) => ({ value: +one }));
  const label = ({ value }, index) =>
    h("span", { style: { left: `${(100 * (value - begin)) / span}%` } }, [timeLabel(value, index, ticks)].flat().join("\n"));
  patch(byId("axis"), ticks.map(label));
  select(cursor);
}

const selected = () => (cursor === null ? [] : shown.buckets.slice(Math.min(anchor, cursor), Math.max(anchor, cursor) + 1));

function select(index, isExtending) {
  cursor = index === null ? null : Math.max(0, Math.min(index, shown.buckets.length - 1));
  anchor = isExtending ? (anchor ?? cursor) : cursor;
  const chosen = selected();
  shown.buckets?.forEach((one, at) => bars.children[at].classList.toggle("chosen", chosen.includes(one)));
  const events = chosen.reduce((sum, one) => sum + one.events, 0);
  bars.ariaValueNow = cursor ?? 0;
  byId("readout").textContent = bars.ariaValueText = chosen.length
    ? `${counted(events, "event")} from ${timeText(chosen[0].from)} to ${timeText(chosen.at(-1).to)}`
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
