// The newest events, each with a row that expands to all of its fields.
import { byId, empty, h, patch, showDialog } from "../shared/dom.js";
import { clipped, count, textOf, timeText } from "../shared/values.js";
import { MESSAGE } from "./documents.js";
import { filterButtons, valueText } from "./fields.js";
import { EVENTS_MAX, PAGE } from "./search.js";

const SUMMARY_FIELDS = 12;
const VALUES_MAX = 50;
const LEVEL = /(^|[._])(level|severity(_text)?)$/i;
const joined = (field, length) => clipped(field.values.slice(0, VALUES_MAX).map(valueText).join(", "), length);
let drawn = [];

export function showEvents(search, state, actions) {
  const { events, hasAll, time, source } = search;
  const inputs = [events, state.row, JSON.stringify(state.column)];
  if (events && inputs.every((one, index) => one === drawn[index])) return;
  drawn = inputs;
  if (!events?.length) return patch(byId("events"), events && nothing(search, state, actions));
  // The last column gets the remaining width.
  const paths = (state.column ?? []).toSorted((a, b) => MESSAGE.test(a) - MESSAGE.test(b));
  const timePath = search.timeField === "_time" ? source.time_path : search.timeField;
  const titleOf = (path) => search.fields.find((one) => one.path === path)?.keys.join(".") ?? path;
  const titles = [time ? "Time (UTC)" : "Row", ...(paths.length ? paths.map(titleOf) : ["Event"])];

  function rows(event, index) {
    const isOpen = event.id === state.row;
    // Selecting text also ends with a click.
    const onclick = ({ target }) => (target.closest("button") || getSelection().isCollapsed) && actions.set({ row: !isOpen && event.id });
    const label = !time ? count(index + 1) : Number.isNaN(event.time) ? "no time" : timeText(event.time).padEnd(23, ".000");
    const cells = paths.length ? paths.map((path) => cell(event, path)) : [summary(event, timePath)];
    return [
      h(
        "tr",
        { class: "event", "data-key": `event ${event.id}`, onclick },
        h("td", {}, h("button", { "data-key": "time", "aria-expanded": String(isOpen) }, label)),
        cells.map((content) => h("td", {}, h("div", {}, content))),
      ),
      isOpen && h("tr", { class: "detail", "data-key": "detail" }, h("td", { colspan: titles.length }, detail(event, actions))),
    ];
  }

  const head = h("thead", {}, h("tr", {}, titles.map((title) => h("th", { scope: "col" }, title))));
  const more = h("button", { onclick: () => actions.set({ limit: events.length + PAGE, live: "" }) }, "Show older events");
  patch(
    byId("events"),
    h("table", { "aria-label": "Events" }, head, h("tbody", {}, events.map(rows))),
    !hasAll && empty(events.length < EVENTS_MAX ? more : `These are the newest ${count(EVENTS_MAX)}. Narrow the search or the time range.`),
  );
}

function nothing({ newest, from }, state, actions) {
  return [
    empty("No events match.", newest < from && ` The newest event is from ${timeText(newest)}.`),
    (state.from || state.to) && h("button", { onclick: () => actions.set({ from: "", to: "" }) }, "Search all time"),
  ];
}

function cell({ fields }, path) {
  if (!fields.has(path)) return h("span", { class: "muted" }, "–");
  const text = joined(fields.get(path), 400);
  const tone = LEVEL.test(path) && (/^(err|fatal|crit)/i.test(text) ? "bad" : /^warn/i.test(text) && "warn");
  return tone ? h("span", { class: `level ${tone}` }, text) : text;
}

function summary({ fields }, timePath) {
  const first = fields.entries().filter(([path]) => path !== timePath).take(SUMMARY_FIELDS);
  return [...first].map(([, field]) => [h("span", { class: "key" }, field.keys.join(".")), `\u00a0${joined(field, 160)} `]);
}

function detail({ fields, document }, actions) {
  const entry = ({ keys, values }) => [
    h("dt", {}, keys.join(".")),
    h(
      "dd",
      {},
      values.slice(0, VALUES_MAX).map((value) => h("div", {}, filterButtons(keys, value, actions), h("code", {}, valueText(value)))),
      values.length > VALUES_MAX && `${count(values.length - VALUES_MAX)} more are in the JSON.`,
    ),
  ];
  const onclick = () => showDialog("Event", h("pre", { tabindex: 0 }, textOf(document, 2)));
  return [h("dl", { class: "record" }, [...fields.values()].map(entry)), h("button", { onclick }, "Show JSON")];
}
