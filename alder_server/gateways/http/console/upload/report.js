// Shows what the server found in a file.
import { h, notice } from "../shared/dom.js";
import { count, counted, isNumeric } from "../shared/values.js";

const lines = (texts) => texts.map((text) => h("span", { class: "cure" }, text));
const notesOf = ({ notes }) => notes.length > 0 && notice("warn", "Check how the file was read:", lines(notes));

export function previewOf(preview) {
  const { columns, columns_omitted: omitted, rows, documents, quarantined, reasons } = preview;
  const align = (column) => isNumeric(column) && "number";
  const head = (one) => h("th", { scope: "col", class: align(one), title: one.name }, one.name, h("small", {}, one.type));
  const cell = (value, at) => h("td", { class: align(columns[at]), title: value }, value ?? h("i", { class: "muted" }, "NULL"));
  const body = h("tbody", {}, rows.map((row) => h("tr", {}, row.map(cell))));
  const table = h("table", {}, h("thead", {}, h("tr", {}, columns.map(head))), body);
  const more = omitted > 0 && ` and ${count(omitted)} more`;
  const refused = `${count(quarantined)} of the first ${counted(documents, "record")} will go to quarantine:`;
  return [
    h("p", { class: "muted" }, `First ${counted(rows.length, "row")} · ${counted(columns.length, "column")}`, more),
    h("div", { class: "card upload-rows", role: "region", "aria-label": "Preview", tabindex: 0 }, table),
    quarantined > 0 && notice("warn", refused, lines(reasons.slice(0, 3))),
    notesOf(preview),
  ];
}

export function outcomeOf(name, result) {
  const { documents, repeated, quarantined, reasons, damage } = result;
  const loaded = documents - quarantined;
  return [
    repeated === documents
      ? notice("good", `This file is already in ${name}, so nothing was added.`)
      : notice(loaded ? "good" : "bad", `Loaded ${counted(loaded, "row")} into ${name}.`),
    damage && notice("bad", "A part of the file could not be read:", lines([damage])),
    quarantined > 0 && notice("warn", `${counted(quarantined, "record")} went to quarantine:`, lines(reasons)),
    notesOf(result),
  ];
}
