// The editor's history, and saving a query under a name.
import { change } from "../shared/api.js";
import { empty, form, h, labelled, patch, showDialog, toast } from "../shared/dom.js";
import { clearHistory, pastRuns } from "../shared/history.js";
import { identifier, isQuery, parametersOf, statementsOf } from "../shared/sql.js";
import { clipped, since } from "../shared/values.js";

export function showHistory(open) {
  const filter = h("input", { type: "search", autofocus: "", placeholder: "Filter", "aria-label": "Filter history", oninput: show });
  const list = h("div", { class: "history" });

  function entry({ sql, time }) {
    function onclick() {
      dialog.close();
      open(sql);
    }
    return h("button", { onclick }, h("code", {}, clipped(sql, 300)), h("small", {}, `${since(time * 1000)} ago`));
  }

  function show() {
    const found = pastRuns().filter(({ sql }) => sql.toLowerCase().includes(filter.value.toLowerCase()));
    patch(list, found.length ? found.map(entry) : empty("No statements."));
  }

  function clear() {
    clearHistory();
    show();
  }

  show();
  const dialog = showDialog("History", filter, list, h("button", { class: "end danger", onclick: clear }, "Clear history"));
}

export function singleQuery(script) {
  const [first, ...more] = statementsOf(script);
  if (first && !more.length && isQuery(first)) return first;
  throw new Error("This needs exactly one query. Write it in the editor, or select it there.");
}

export function offerSave(script, onSaved) {
  const parameters = parametersOf(script);

  async function save({ name, kind, replace }) {
    const { settings, text } = singleQuery(script);
    if (settings) throw new Error("SET can't be saved with a query. Remove it, or select only the query.");
    const head = kind === "view" ? `VIEW ${identifier(name)}` : `QUERY ${identifier(name)}(${parameters.join(", ")})`;
    await change(`CREATE ${replace ? "OR REPLACE " : ""}${head} AS ${text}`);
    dialog.close();
    toast(`Saved the ${kind} ${name}.`);
    onSaved();
  }

  const kinds = [
    h("option", { value: "view" }, "View: read it like a collection"),
    h("option", { value: "query", selected: parameters.length > 0 }, "Saved query: run it with EXECUTE and $parameters"),
  ];
  const fields = [
    labelled("Name", h("input", { name: "name", required: "", autofocus: "" })),
    labelled("Save as", h("select", { name: "kind" }, kinds)),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "replace" }), "Replace it if the name exists"),
  ];
  const dialog = showDialog("Save the query", form(fields, "Save", save));
}
