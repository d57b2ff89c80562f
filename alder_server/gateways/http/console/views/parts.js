// Building blocks that the views share.
import { empty, h, notice, toast } from "../shared/dom.js";
import { words } from "../shared/values.js";

export const badge = (tone, text) => h("span", { class: `badge ${tone}` }, words(text));
export const link = (view, options, text) => h("a", { href: `#${view}?${new URLSearchParams(options)}` }, text);
export const heading = (title, about) => [h("h1", {}, title), h("p", { class: "muted" }, about)];
export const total = (list, name) => list.reduce((sum, one) => sum + one[name], 0);

export function figures(values) {
  const figure = ([name, value]) => h("div", { class: "card" }, h("dt", {}, name), h("dd", {}, value));
  return h("dl", { class: "figures" }, Object.entries(values).map(figure));
}

// Each column is [title, content of a row, class].
export function table(label, rows, columns, ifNone = "None.") {
  if (!rows.length) return h("div", { class: "card" }, empty(ifNone));
  const head = columns.map(([title, , kind]) => h("th", { scope: "col", class: kind }, title));
  const cells = (row) =>
    columns.map(([title, content, kind]) => h("td", { class: kind, "data-title": title }, content(row)));
  const body = h("tbody", {}, rows.map((row) => h("tr", {}, cells(row))));
  const attributes = { "aria-label": label, class: columns.length > 3 && "wide" };
  return h("div", { class: "card listing" }, h("table", attributes, h("thead", {}, h("tr", {}, head)), body));
}

// A button whose handler returns a message that describes the outcome.
export function action(text, label, work, update) {
  async function onclick() {
    toast(await work().catch((error) => error.message));
    update();
  }
  return h("button", { "aria-label": label, onclick }, text);
}

// The banners and the count of problems both use this list, so that they agree.
export function problemMessages({ problems, unreachable, collections }) {
  const alike = [...Map.groupBy(problems, ({ message }) => message).values()];
  return [
    ...alike.map(
      ([{ collection, part, message }, ...more]) =>
        `${collection && `${collection}, `}${part}${more.length ? ` and ${more.length} more` : ""}: ${message}`,
    ),
    ...collections.map(({ name, source_error: error }) => error && `${name}: ${error}`),
    unreachable.length > 0 && `No response from ${unreachable.join(", ")}. Figures may be too low.`,
  ].filter(Boolean);
}

export function problemsOf(status) {
  const problems = problemMessages(status).map((text) => notice("bad", text));
  return h("div", {}, problems, status.warnings.map((text) => notice("warn", text)));
}
