// The controls around the histogram: table, time range, live tail, filters, split and order.
import { byId, form, h, labelled, patch, showDialog } from "../shared/dom.js";
import { UNPINNED } from "../shared/links.js";
import { clipped, timeText } from "../shared/values.js";
import { negated } from "./statements.js";
import { rangeOf, RANGES } from "./time.js";
import { boundShown, boundStored, clockText, LOCAL_ZONE } from "./zone.js";

const CUSTOM = "custom";

function fill(id, options, chosen) {
  patch(byId(id), options.map(([value, text = value]) => h("option", { value }, text)));
  if (byId(id).value !== chosen) byId(id).value = chosen;
}

export function showControls(tables, search, state, actions) {
  const { from = "", to = "", filter = [], zone = "" } = state;
  const isPreset = RANGES.has(from) && to === (from && "now");
  const times = [...(search.source?.times.keys() ?? [])];
  fill("source", tables.map((name) => [name]), state.table);
  fill("range", [...RANGES, ...(isPreset ? [] : [[CUSTOM, "Custom range"]])], isPreset ? from : CUSTOM);
  fill("time-field", times.map((name) => [name, `by ${name}`]), search.timeField);
  fill("zone", [["", "UTC"], ...[...new Set([LOCAL_ZONE, zone])].filter((name) => name && name !== "UTC").map((name) => [name])], zone);
  byId("zone").onchange = ({ target }) => actions.set({ zone: (localStorage.zone = target.value) });
  byId("time-field").hidden = times.length < 2;
  byId("range").disabled = Boolean(search.source) && !times.length;
  byId("range").onchange = ({ target: { value } }) => actions.set({ from: value, to: value && "now" });
  byId("time-field").onchange = ({ target }) => actions.set({ time: target.value });
  byId("live").ariaPressed = Boolean(state.live);
  // New events would be outside a range with a fixed end.
  byId("live").onclick = () => actions.set(state.live ? { live: "" } : { live: "1", order: "", row: "", limit: "", to: to && "now", ...UNPINNED });

  const splits = new Map(search.width ? search.splitFields.map(({ path, keys }) => [path, keys.join(".")]) : []);
  if (state.split && !splits.has(state.split)) splits.set(state.split, state.split);
  const unsplit = search.source?.level ? "Split off errors" : "No split";
  fill("split", [["", unsplit], ...splits.entries().map(([path, name]) => [path, `Split by ${clipped(name, 60)}`])], state.split ?? "");
  byId("split").hidden = !search.width;
  byId("split").onchange = ({ target }) => actions.set({ split: target.value });
  byId("order").value = state.order === "oldest" ? "oldest" : "";
  byId("order").hidden = !search.time;
  byId("order").onchange = ({ target }) => actions.order(target.value);

  const span = search.to - search.from;
  const ends = search.width && [search.from, search.to].map((time) => clockText(time, search.zone).slice(0, span < 60_000 ? 23 : 19));
  byId("exact-range").hidden = !ends;
  byId("exact-range").textContent = ends ? `${ends[0]} to ${ends[1].replace(ends[0].slice(0, 11), "")} ${search.zone || "UTC"}` : "";
  byId("exact-range").onclick = () => offerRange(from || timeText(search.from), to || timeText(search.to), zone, actions);
  byId("zoom-out").hidden = !ends || !(from || to);
  byId("zoom-out").onclick = () => actions.zoom(search.from - Math.ceil(span / 2), search.to + Math.ceil(span / 2));

  function chip(term, index) {
    const name = clipped(term, 100);
    function remove() {
      actions.toggle("filter", term);
      byId("search").focus();
    }
    const invert = () => actions.set({ filter: filter.with(index, negated(term)) });
    return h(
      "span",
      { "data-key": index, class: term.startsWith("-") ? "bad" : "good" },
      h("button", { "data-key": "invert", title: "Invert this filter", "aria-label": `Invert ${name}`, onclick: invert }, name),
      h("button", { class: "icon", "aria-label": `Remove ${name}`, onclick: remove }, "×"),
    );
  }
  patch(byId("filters"), filter.map(chip));
}

function offerRange(from, to, zone, actions) {
  function apply(range) {
    rangeOf(range, Date.now());
    dialog.close();
    actions.set({ from: boundStored(range.from, zone), to: boundStored(range.to, zone) });
  }
  const fields = [
    labelled("From", h("input", { name: "from", value: boundShown(from, zone), autofocus: "" })),
    labelled("To", h("input", { name: "to", value: boundShown(to, zone) })),
    h("p", { class: "muted" }, `Write a time in ${zone || "UTC"} such as 2026-03-01 08:00, or one like now-15m. An empty end is open.`),
  ];
  const dialog = showDialog("Time range", form(fields, "Apply", apply));
}

const SYNTAX = {
  'timeout "connection reset"': "all these words and phrases, in any field",
  "level:error": "a word in one field",
  "level:=error": "exactly this value",
  "level:(warn OR error)": "either word",
  "-level:debug": "all other events",
  "ms:>100  ms:[100 TO 200]": "a range of numbers or times",
  "_time:>now-1d/d": "after yesterday",
  "time*  *meou*": "the start of a word, or any part of a string",
  "host:web-?  path:/api/*/orders": "a pattern",
  "message:/refus(ed|al)/": "a regular expression",
  "ip:10.0.0.0/8": "an address in a network",
  "user.id:*": "events that have the field",
};
byId("syntax").onclick = () => {
  const entries = Object.entries(SYNTAX).map(([example, meaning]) => [h("dt", {}, example), h("dd", {}, meaning)]);
  showDialog("Search syntax", h("dl", { class: "record" }, entries));
};
