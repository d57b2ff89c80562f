// The chart of a result, with the controls to choose another kind of chart.
import { byId, empty, h, patch } from "../shared/dom.js";
import { counted, grouped } from "../shared/values.js";
import { figures } from "../views/parts.js";
import { draw } from "./drawing.js";
import { choicesFor, KINDS, rolesOf, seriesOf } from "./series.js";

const BAR_PX = 18;
export const canvas = h("canvas", { role: "img" });
const frame = h("div", { class: "frame" }, canvas);
const controls = h("div", { class: "toolbar" });
const instead = h("div", { class: "instead" });
byId("chart").append(controls, frame, instead);

// `view` has the user's settings. `periods` are those in which a replayed alert fired.
export function showChart(result, view, periods, setView) {
  const choices = result ? choicesFor(result) : [];
  controls.hidden = frame.hidden = !choices.length;
  if (!choices.length) {
    const lack = result?.rows.length ? "A chart needs a column of numbers, such as count(*)." : "No rows.";
    return patch(instead, empty(result ? lack : "Run a query to see a chart."));
  }
  const roles = rolesOf(result);
  const choice = chosen(choices, roles, view);
  const select = ([key, label, options], onchange = ({ target }) => setView({ ...choice, [key]: target.value })) => {
    const entries = options.map(([value, text]) => h("option", { value, selected: value === choice[key] }, text));
    return h("label", {}, label, h("select", { id: `chart-${key}`, onchange }, entries));
  };
  const kinds = ["kind", "Kind", choices.map(({ kind }) => [kind, KINDS[kind]])];
  const kind = select(kinds, ({ target }) => setView(choices.find((one) => one.kind === target.value)));
  frame.hidden = choice.kind === "numbers";
  patch(instead, frame.hidden && figures(Object.fromEntries(roles.all.map((name) => [name, grouped(result.rows[0][name])]))));
  if (frame.hidden) return patch(controls, kind);

  const drawn = seriesOf(result, choice);
  const note = drawn.notes.length > 0 && h("span", { class: "muted" }, `Shows ${drawn.notes.join("; ")}.`);
  patch(controls, kind, settingsOf(choice.kind, roles).map((one) => select(one)), note);
  const values = drawn.series.reduce((sum, { data }) => sum + data.filter((point) => !point?.isGap).length, 0);
  const names = drawn.series.map(({ label }) => label).join(", ");
  frame.style.minHeight = `${Math.max(220, (drawn.labels?.length ?? 0) * BAR_PX + 60)}px`;
  draw(canvas, { ...choice, periods, hidden: view.hide, onHide: (hide) => setView({ hide }) }, drawn);
  canvas.ariaLabel = `${KINDS[choice.kind]} of ${names} by ${choice.x}, ${counted(values, "value")}. The table has them all.`;
}

// The user's settings apply for as long as the result has the columns that they name.
function chosen(choices, roles, { kind, x, y = "", by = "" }) {
  const wanted = { kind, x, y, by };
  const ofKind = choices.find((one) => one.kind === kind);
  if (!ofKind || !x) return ofKind ?? choices[0];
  const fits = settingsOf(kind, roles).every(([key, , options]) => options.some(([value]) => value === wanted[key]));
  return fits ? wanted : choices[0];
}

// Each setting is [key, label, options].
function settingsOf(kind, { all, numbers, times }) {
  const named = (names) => names.map((name) => [name, name]);
  const [x, y] = { bars: ["Label", "Value"], map: ["Longitude", "Latitude"] }[kind] ?? ["X", "Y"];
  const hasAll = ["time", "bars"].includes(kind) && numbers.length > 1;
  return [
    ["x", x, named({ time: times, bars: all }[kind] ?? numbers)],
    ["y", y, [...(hasAll ? [["", "All numbers"]] : []), ...named(numbers)]],
    ["by", "Split by", [["", "Nothing"], ...named(all)]],
  ];
}
