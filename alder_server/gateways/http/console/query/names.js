// The list of collections, views and saved queries beside the editor.
import { columnsOf, quoting } from "../shared/catalog.js";
import { byId, h, patch } from "../shared/dom.js";

let shown;

export async function showNames({ collections, views, saved_queries: saved }, insert) {
  const quote = await quoting();
  const tables = collections.map(({ name }) => name);
  const entry = (name, sql, type) =>
    h("button", { title: name, onclick: () => insert(sql) }, h("span", {}, name), type && h("small", {}, type));

  async function fill(details) {
    if (!details.open) return;
    const entries = await columnsOf(details.firstChild.textContent).then(
      (columns) => columns.map(({ name, sql, type }) => entry(name, sql, type.toLowerCase())),
      (error) => h("p", { class: "muted" }, error.message),
    );
    patch(details.lastChild, entries);
  }

  const key = JSON.stringify([tables, views, saved]);
  if (key === shown) return byId("names").querySelectorAll("details").forEach(fill);
  shown = key;
  const table = (name) =>
    h("details", { open: name === tables[0], ontoggle: ({ target }) => fill(target) }, h("summary", {}, name), h("div", {}));
  const group = (title, entries) => (entries.length ? [h("h2", {}, title), ...entries] : []);
  byId("names").replaceChildren(
    ...group("Collections", tables.map(table)),
    ...group("Views", views.map(table)),
    ...group("Saved queries", saved.map((name) => entry(name, `EXECUTE ${quote(name)}()`))),
  );
}
