// The chart of a result, with the controls to choose another kind of chart.
import { byId, empty, h } from "../shared/dom.js";
import { counted } from "../shared/values.js";
import { draw } from "./drawing.js";
import { choicesFor, rolesOf, seriesOf } from "./series.js";

const KINDS = { time: "Time series", bars: "Bars", scatter: "Scatter", map: "Map" };
const BAR_PX = 18;
export const canvas = h("canvas", { role: "img" });
const frame = h("div", { class: "frame" }, canvas);
const controls = h("div", { class: "toolbar" });
const note = h("span", { class: "muted" });
let result;
let choice;
let shape;

// The user's chart settings are kept while results have the same columns,
// unless the caller requests a kind of chart by its title.
export function showChart(next, title) {
  result = next;
  if (title || shape !== JSON.stringify(result.columns) || !choice || !result.rows.length) {
    shape = JSON.stringify(result.columns);
    const choices = choicesFor(result);
    choice = choices.find(({ kind }) => KINDS[kind] === title) ?? choices[0];
    const lack = result.rows.length ? "A chart needs a column of numbers, such as count(*)." : "No rows.";
    byId("chart").replaceChildren(...(choice ? [controls, frame] : [empty(lack)]));
    if (choice) showControls();
  }
  if (choice) redraw();
}

function showControls() {
  const { all, numbers, times } = rolesOf(result);
  const choices = choicesFor(result);
  const named = (names) => names.map((name) => [name, name]);
  const isAlong = ["time", "bars"].includes(choice.kind);
  const [x, y] = { bars: ["Label", "Value"], map: ["Longitude", "Latitude"] }[choice.kind] ?? ["X", "Y"];

  function select(label, key, options) {
    function onchange({ target: { value } }) {
      choice = key === "kind" ? choices.find(({ kind }) => kind === value) : { ...choice, [key]: value };
      showControls();
      byId(`chart-${key}`).focus();
      redraw();
    }
    const entries = options.map(([value, text]) => h("option", { value, selected: value === choice[key] }, text));
    return h("label", {}, label, h("select", { id: `chart-${key}`, onchange }, entries));
  }

  controls.replaceChildren(
    select("Kind", "kind", choices.map(({ kind }) => [kind, KINDS[kind]])),
    select(x, "x", named({ time: times, bars: all }[choice.kind] ?? numbers)),
    select(y, "y", [...(isAlong && numbers.length > 1 ? [["", "All numbers"]] : []), ...named(numbers)]),
    select("Split by", "by", [["", "Nothing"], ...named(all)]),
    note,
  );
}

function redraw() {
  const drawn = seriesOf(result, choice);
  const values = drawn.series.reduce((sum, { data }) => sum + data.length, 0);
  const names = drawn.series.map(({ label }) => label).join(", ");
  note.textContent = drawn.notes.length ? `Shows ${drawn.notes.join("; ")}.` : "";
  frame.style.minHeight = `${Math.max(240, (drawn.labels?.length ?? 0) * BAR_PX + 60)}px`;
  draw(canvas, choice, drawn);
  canvas.ariaLabel = `${KINDS[choice.kind]} of ${names} by ${choice.x}, ${counted(values, "value")}. The table has them all.`;
}
