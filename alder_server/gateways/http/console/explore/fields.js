// The list of fields, with their coverage, top values and percentiles.
import { byId, empty, h, patch } from "../shared/dom.js";
import { clipped, count, counted, textOf } from "../shared/values.js";
import { isScalar, sampledValues, VALUES_SHOWN } from "./documents.js";
import { percentileTable } from "./percentiles.js";
import { negated, termOf } from "./statements.js";

const FIELDS_SHOWN = 100;
const LINE_PX = 25;
// The longest text that search() takes, less one character for the negation.
const TERM_MAX = 4095;

export const valueText = (value) => (value === "" ? '""' : textOf(value));

function percent(part, whole) {
  const rounded = Math.min(100, Math.round((100 * part) / (whole || 1)));
  return part && !rounded ? "<1%" : part < whole && rounded === 100 ? ">99%" : `${rounded}%`;
}

// Without a value, the buttons filter by whether an event has the field.
export function filterButtons(keys, value, actions) {
  const term = termOf(keys, value);
  if (term.length > TERM_MAX || !isScalar(value)) return null;
  const button = (sign, label, own) => h("button", { class: "icon", title: label, "aria-label": label, onclick: () => actions.filter(own) }, sign);
  const name = clipped(term, 100);
  return h("span", { class: "filters" }, button("+", `Filter for ${name}`, term), button("−", `Exclude ${name}`, negated(term)));
}

export function showFields(search, state, actions) {
  const typed = byId("fields-filter").value.trim().toLowerCase();
  const isOpen = ({ path }) => Boolean(state.open?.includes(path));
  const found = (search.fields ?? []).filter(({ keys }) => keys.join(".").toLowerCase().includes(typed));
  // In a long list, the fields that these events have must not be cut off.
  if (found.length > FIELDS_SHOWN) found.sort((a, b) => !a.present - !b.present);
  const listed = found.filter((one, index) => index < FIELDS_SHOWN || isOpen(one));

  function entry(field) {
    const { path, keys, type, present } = field;
    const name = keys.join(".");
    function toggleOpen() {
      if (shownValues(state, path) > VALUES_SHOWN[0]) actions.set({ top: withShownValues(state, path) });
      actions.toggle("open", path);
    }
    const toggle = { "data-key": "name", "aria-expanded": String(isOpen(field)), onclick: toggleOpen };
    const pressed = { "data-key": "column", "aria-pressed": String(Boolean(state.column?.includes(path))) };
    const label = `Show ${name} as a column`;
    const coverage = { title: `In ${count(present)} of the ${search.firstEvents} ${counted(search.events.length, "event")}` };
    const percentiles = () => search.total !== 0 && search.hasPercentiles(field) && percentileTable(search.percentiles.get(path));
    return h(
      "div",
      { class: "field", role: "group", "aria-label": name, "data-key": path },
      h("button", { ...toggle, "aria-label": name, title: `${name}: ${type.toLowerCase()}` }, h("span", {}, name)),
      h("small", coverage, !isOpen(field) && percent(present, search.events.length)),
      h("button", { ...pressed, class: "icon column", title: label, "aria-label": label, onclick: () => actions.toggle("column", path) }),
      isOpen(field) && h("div", { class: "values" }, percentiles(), topValues(search, field, state, actions)),
    );
  }

  patch(
    byId("fields-list"),
    listed.map(entry),
    listed.length < found.length && empty(`${count(found.length - listed.length)} more. Type a name to find them.`),
    typed && !found.length && empty("No such field."),
  );
}

// The state's list `top` has an entry such as 25:host for each field that shows more values than at first.
const shownValues = ({ top }, path) => VALUES_SHOWN.find((size) => top?.includes(`${size}:${path}`)) ?? VALUES_SHOWN[0];

function withShownValues({ top }, path, size) {
  const others = (top ?? []).filter((entry) => entry.replace(/^\d+:/, "") !== path);
  return size ? [...others, `${size}:${path}`] : others.length ? others : undefined;
}

function topValues(search, field, state, actions) {
  const { path, keys } = field;
  const shown = shownValues(state, path);
  const isCounted = search.counts(field);
  const { rows, error } = isCounted ? (search.values.get(path) ?? {}) : { rows: sampledValues(search.events, path) };
  const total = isCounted ? search.total : search.events.length;
  if (error) return h("p", { class: "danger" }, error.message);
  if (!rows || total === undefined) {
    // With the probable height, the fields below don't jump.
    const sampled = sampledValues(search.events, path).length;
    const lines = Math.min(shown, sampled) + 1 + (sampled > VALUES_SHOWN[0]);
    return h("p", { class: "muted", style: { height: `${lines * LINE_PX - 1}px` } }, "Counting…");
  }
  const present = isCounted ? rows.reduce((rest, one) => rest - (one.value === null ? one.events : 0), total) : field.present;
  const isSample = !isCounted && !search.hasAll;
  const line = ({ value, events }) =>
    h(
      "li",
      { "data-key": JSON.stringify(value) },
      h("span", { class: "share", style: { width: `${Math.min(100, (100 * events) / total)}%` } }),
      h("span", { class: "value", title: clipped(textOf(value), 500) }, clipped(valueText(value), 100)),
      h("small", { title: percent(events, total) }, count(events)),
      filterButtons(keys, value, actions),
    );
  const coverage = `In ${percent(Math.max(0, present), total)} of ${isSample ? `the ${search.firstEvents} ${count(total)}` : counted(total, "event")}`;
  const values = rows.filter(({ value }) => value !== null);
  const next = values.length > shown && VALUES_SHOWN.find((size) => size > shown);
  // One button for both directions keeps the focus.
  const resize = { class: "more", "data-key": "resize", onclick: () => actions.set({ top: withShownValues(state, path, next) }) };
  return [
    h("ul", {}, values.slice(0, shown).map(line)),
    values.length > shown && !next && h("p", {}, h("small", {}, `Only the top ${shown} are listed`)),
    values.length > VALUES_SHOWN[0] && h("button", resize, next ? "Show more values" : "Show fewer values"),
    h("p", {}, h("small", {}, coverage), filterButtons(keys, undefined, actions)),
    isSample && field.sql && h("button", { class: "more", onclick: () => actions.toggle("count", path) }, "Count all events"),
  ];
}
