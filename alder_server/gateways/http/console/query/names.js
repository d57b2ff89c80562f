// The list of collections, views and saved queries beside the editor, with a filter over all names.
import { columnsOf, quoting } from "../shared/catalog.js";
import { byId, h, patch } from "../shared/dom.js";
import { count } from "../shared/values.js";

const COLUMNS_SHOWN = 15;
const filter = byId("names-filter");
const columns = new Map();
const opened = new Map();
const unabridged = new Set();
let shown;
let isSearching = false;

const isOpen = (table) => opened.get(table) ?? table === shown.tables[0];

export async function showNames(catalog, insert) {
  const collections = catalog.collections.map(({ name }) => name);
  shown = { ...catalog, collections, tables: [...collections, ...catalog.views], insert, quote: await quoting() };
  draw();
  await Promise.all(shown.tables.filter(isOpen).map(load));
}

async function load(table) {
  columns.set(table, await columnsOf(table).catch((error) => error));
  draw();
}

// One table at a time, because a server may have thousands.
async function search() {
  if (!shown) return;
  if (isSearching) return draw();
  isSearching = true;
  for (const table of shown.tables) if (filter.value) await load(table);
  isSearching = false;
  draw();
}

function draw() {
  const { collections, views, saved_queries: saved, insert, quote } = shown;
  const typed = filter.value.trim().toLowerCase();
  const matches = (name) => name.toLowerCase().includes(typed);
  const entry = ({ name, sql, type }) =>
    h("button", { title: name, onclick: () => insert(sql) }, h("span", {}, name), type && h("small", {}, type.toLowerCase()));

  function table(name) {
    const known = columns.get(name) ?? [];
    const all = known instanceof Error ? [] : known;
    const hits = typed ? all.filter((one) => matches(one.name)) : [];
    if (!hits.length && !matches(name)) return null;
    const isExpanded = hits.length > 0 || isOpen(name);
    const found = hits.length ? hits : all;
    const listed = unabridged.has(name) ? found : found.slice(0, COLUMNS_SHOWN);
    const toggle = () => opened.set(name, !isExpanded) && load(name);
    const showAll = () => unabridged.add(name) && draw();
    return h(
      "div",
      { "data-key": name },
      h("button", { "data-key": "name", "aria-expanded": String(isExpanded), onclick: toggle }, h("span", {}, name)),
      isExpanded && [
        known.message && h("p", { class: "muted" }, known.message),
        listed.map(entry),
        listed.length < found.length && h("button", { class: "more", onclick: showAll }, `${count(found.length - listed.length)} more`),
      ],
    );
  }

  const group = (title, entries) => entries.some(Boolean) && h("div", { "data-key": title }, h("h2", {}, title), entries);
  const groups = [
    group("Collections", collections.map(table)),
    group("Views", views.map(table)),
    group("Saved queries", saved.filter(matches).map((name) => entry({ name, sql: `EXECUTE ${quote(name)}()` }))),
  ];
  const remark = isSearching ? "Searching…" : !groups.some(Boolean) && "No such name.";
  patch(byId("names-list"), groups, typed && remark && h("p", { class: "empty" }, remark));
}

filter.oninput = search;
