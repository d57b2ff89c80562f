// The newest or oldest events, each with a row that expands to all of its fields.
import { byId, empty, h, patch, showDialog } from "../shared/dom.js";
import { clipped, count, textOf } from "../shared/values.js";
import { MESSAGE } from "./documents.js";
import { filterButtons, valueText } from "./fields.js";
import { LEVEL, toneOf } from "./levels.js";
import { EVENTS_MAX, PAGE } from "./search.js";
import { showSurroundings } from "./surroundings.js";
import { clockText } from "./zone.js";

const SUMMARY_FIELDS = 12;
const USUAL_TIME = /^(@timestamp|timestamp|time|ts)$/i;
const VALUES_MAX = 50;
const joined = (field, length) => clipped(field.values.slice(0, VALUES_MAX).map(valueText).join(", "), length);
let drawn = [];

export function showEvents(search, state, actions) {
  const { events, hasAll, time, source, zone, firstEvents } = search;
  const isOldestFirst = firstEvents === "oldest";
  const inputs = [events, state.row, JSON.stringify(state.column)];
  if (events && inputs.every((one, index) => one === drawn[index])) return;
  drawn = inputs;
  if (!events?.length) return patch(byId("events"), events && nothing(search, state, actions));
  // The last column gets the remaining width.
  const paths = (state.column ?? []).toSorted((a, b) => MESSAGE.test(a) - MESSAGE.test(b));
  const timePath = search.timeField === "_time" ? source.time_path : search.timeField;
  const titleOf = (path) => search.fields.find((one) => one.path === path)?.keys.join(".") ?? path;
  const titles = [time ? `Time (${zone || "UTC"})` : "Row", ...(paths.length ? paths.map(titleOf) : ["Event"])];
  const head = () => h("thead", {}, h("tr", {}, titles.map((title) => h("th", { scope: "col" }, title))));
  const timeLabel = (event) => (Number.isNaN(event.time) ? "no time" : clockText(event.time, zone).padEnd(23, ".000"));
  const contents = (event) => (paths.length ? paths.map((path) => cell(event, path)) : [summary(event, timePath)]);
  const cells = (event) => contents(event).map((content) => h("td", {}, h("div", {}, content)));

  function plainTable(listed, isCurrent) {
    const row = (event) => h("tr", { class: "event", "aria-current": isCurrent(event) && "true" }, h("td", {}, timeLabel(event)), cells(event));
    return h("table", { "aria-label": "Surrounding events" }, head(), h("tbody", {}, (isOldestFirst ? listed.toReversed() : listed).map(row)));
  }

  function rows(event, index) {
    const isOpen = event.id === state.row;
    // Selecting text also ends with a click.
    const onclick = ({ target }) => (target.closest("button") || getSelection().isCollapsed) && actions.set({ row: !isOpen && event.id });
    const label = time ? timeLabel(event) : count(index + 1);
    const around = isOpen && !Number.isNaN(event.time) && h("button", { onclick: () => showSurroundings(search, event, plainTable) }, "Show surrounding events");
    return [
      h(
        "tr",
        { class: "event", "data-key": `event ${event.id}`, onclick },
        h("td", {}, h("button", { "data-key": "time", "aria-expanded": String(isOpen) }, label)),
        cells(event),
      ),
      isOpen && h("tr", { class: "detail", "data-key": "detail" }, h("td", { colspan: titles.length }, detail(event, actions), around)),
    ];
  }

  const more = h("button", { onclick: () => actions.set({ limit: events.length + PAGE, live: "" }) }, `Show ${isOldestFirst ? "newer" : "older"} events`);
  patch(
    byId("events"),
    h("table", { "aria-label": "Events" }, head(), h("tbody", {}, events.map(rows))),
    !hasAll && empty(events.length < EVENTS_MAX ? more : `These are the ${firstEvents} ${count(EVENTS_MAX)}. Narrow the search or the time range.`),
  );
}

function nothing({ newest, from, zone }, state, actions) {
  return [
    empty("No events match.", newest < from && ` The newest event is from ${clockText(newest, zone)}.`),
    (state.from || state.to) && h("button", { onclick: () => actions.set({ from: "", to: "" }) }, "Search all time"),
  ];
}

function cell({ fields }, path) {
  if (!fields.has(path)) return h("span", { class: "muted" }, "–");
  const text = joined(fields.get(path), 400);
  const tone = LEVEL.test(path) && toneOf(text);
  return tone && tone !== "other" ? h("span", { class: `level ${tone}` }, text) : text;
}

function summary({ fields }, timePath) {
  const isTime = (path) => (timePath === "auto" ? USUAL_TIME.test(path) : path === timePath);
  const first = fields.entries().filter(([path]) => !isTime(path)).take(SUMMARY_FIELDS);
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
