// The Explore view. A control changes the state, the state goes into the URL, and a search follows it.
import { server } from "../shared/api.js";
import { catalog } from "../shared/catalog.js";
import { byId, empty, errorNotice, h, notice, patch } from "../shared/dom.js";
import { hashOf, pinNotice, remember, share, stateOf, UNPINNED } from "../shared/links.js";
import { counted, duration, timeText } from "../shared/values.js";
import { completeFrom } from "./completion.js";
import { showControls } from "./controls.js";
import { hintsFor, suggestedLayout } from "./documents.js";
import { showEvents } from "./events.js";
import { showFields } from "./fields.js";
import { showHistogram } from "./histogram.js";
import { Search } from "./search.js";
import { alertSql, negated } from "./statements.js";

const LISTS = ["filter", "column", "open", "count", "top"];
const LIVE_PAUSE_MS = 1000;
let state = {};
let tables = [];
// The search for the state. Until it has something to show, the one before stays on the screen.
let search;
let shown = {};
// In a live tail, the next search. It replaces the current one when it is complete.
let next;
let timer;

// States with the same key have the same matching events.
const keyOf = (one) => JSON.stringify(["table", "q", "filter", "from", "to", "time", "zone", "at", "now"].map((name) => one[name]?.length ? one[name] : ""));

const actions = {
  set(changes) {
    const isNew = keyOf({ ...state, ...changes }) !== keyOf(state);
    moveTo({ ...state, ...(isNew && { row: "", limit: "", count: "", q: byId("search").value.trim() }), ...changes }, isNew);
  },
  toggle(list, entry) {
    const now = state[list] || [];
    actions.set({ [list]: now.includes(entry) ? now.filter((one) => one !== entry) : [...now, entry] });
  },
  filter: (term) => actions.set({ filter: [...new Set([...(state.filter ?? []), term])].filter((one) => one !== negated(term)) }),
  // New events would be beyond the end of a list that begins with the oldest, so that ends a live tail.
  order(order) {
    byId("events").scrollTop = 0;
    actions.set({ order, row: "", limit: "", live: "" });
  },
  zoom: (from, to) => actions.set({ from: timeText(from), to: timeText(to), live: "" }),
};

export function open(options) {
  byId("search").value = options.get("q") ?? "";
  // The dates in the search of a link must mean what they meant to its author.
  const zone = !options.has("q") && !options.has("filter") && localStorage.zone;
  moveTo({ ...(zone && { zone }), ...stateOf(options, LISTS), ...(options.get("live") && { order: "" }) });
}

function moveTo(wanted, isStep) {
  const isNew = !search || keyOf(wanted) !== keyOf(state);
  if (wanted.table !== state.table) shown = {};
  state = wanted;
  remember("explore", state, isStep);
  stopTail();
  if (isNew) return restart(isStep && !search.error ? search.source : undefined);
  search.need(state);
  render();
}

function restart(source) {
  stopTail();
  search?.abort();
  byId("events").scrollTop = 0;
  search = new Search(state, onChange, source);
  render();
}

function onChange(changed) {
  if (changed === next && !next.isBusy) {
    if (!next.error?.offline) search = next;
    stopTail();
  } else if (changed !== search) return;
  // The link names what was chosen for the user, because later events may suggest something else.
  const layout = search.events?.length && !(state.open && state.column) && suggestedLayout(search.fields, search.events);
  state.table ||= search.source?.name;
  state = { table: state.table, ...layout, ...state };
  if (search.error?.reason === "CANCELLED") state.live = "";
  remember("explore", state);
  search.need(state);
  render();
}

function stopTail() {
  clearTimeout(timer);
  if (next !== search) next?.abort();
  next = timer = null;
}

const isReading = () => Boolean(shown.events?.some(({ id }) => id === state.row));

export function checkVisibility() {
  if (byId("explore").hidden) {
    search?.abort();
    search = null;
  }
  const isTailing = search && !search.isBusy && state.live && !state.at && !isReading() && !document.hidden && !byId("login").open;
  if (!isTailing) stopTail();
  // The pause grows with the cost, so that a tail leaves most of the server to others.
  else timer ??= setTimeout(() => (next = new Search(state, onChange)), Math.max(LIVE_PAUSE_MS, 3 * search.elapsedMs));
}

export async function update() {
  const { collections, views } = await catalog();
  tables = [...collections.map(({ name }) => name), ...views];
  if (search && !search.isBusy && !state.table && tables.length) restart();
  render();
}

export function render() {
  if (!search) return;
  const { error, isBusy } = search;
  if (error) shown = { source: search.source };
  else if (search.events || !isBusy) shown = search;
  const totals = error ? {} : search;
  byId("explore").ariaBusy = isBusy;
  byId("explore").classList.toggle("stale", isBusy && shown !== search);
  byId("histogram").classList.toggle("stale", isBusy && !search.buckets);
  showControls(tables, search.scope ? search : shown, state, actions);
  if (search.buckets || !isBusy || !shown.source) showHistogram(totals, actions.zoom);
  showFields(shown, state, actions);
  showEvents(shown, state, actions);
  if (shown.fields || !error) completeFrom(shown);
  patch(
    byId("explore-notices"),
    pinNotice(state, () => actions.set(UNPINNED)),
    error && errorNotice(error),
    !error && search.splitProblem && notice("warn", `The histogram can't be split by ${state.split}. ${search.splitProblem}`),
    [...search.warnings, ...hintsFor(state.q, search.events)].map((text) => notice("warn", text)),
  );
  if (!isBusy && !error && !search.source) patch(byId("events"), empty("No collections yet. Drop a file on this page to load it."));
  const tail = state.live && (isReading() ? "paused while an event is open" : "live");
  const remark = isBusy ? "Searching…" : totals.scope && (tail || `in ${duration(search.elapsedMs / 1000)}`);
  byId("matches").ariaLive = state.live ? "off" : "polite";
  patch(byId("matches"), totals.buckets && h("b", {}, counted(totals.total, "event")), h("span", { class: "muted" }, remark));
  for (const id of ["as-sql", "as-alert", "share-search"]) byId(id).disabled = !search.scope;
  checkVisibility();
}

byId("search-form").onsubmit = (event) => {
  event.preventDefault();
  const q = byId("search").value.trim();
  if (q === (state.q ?? "")) restart();
  else actions.set({ q });
};
byId("source").onchange = ({ target }) => (location.hash = hashOf("explore", { table: target.value }));
byId("skip-fields").onclick = () => document.querySelector("#explore .work button:enabled")?.focus();
byId("fields-filter").oninput = render;
byId("fields-toggle").onclick = ({ target }) => (target.ariaExpanded = target.ariaExpanded !== "true");
byId("share-search").onclick = () => share("explore", state, { ...state, time: search.timeField, live: "", ...search.pin });
byId("as-sql").onclick = () => {
  location.hash = hashOf("query", { sql: `${search.settings}${search.histogramSql};\n\n${search.eventsSql}`, at: state.at, now: state.now });
};
byId("as-alert").onclick = () => {
  location.hash = hashOf("query", { sql: alertSql(search.source, state, search.time), show: "alert" });
};
server.addEventListener("back", () => search?.error && restart());
