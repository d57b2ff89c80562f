// The tabs below the editor, and the export of what they show.
import { exported } from "../shared/api.js";
import { byId, h, showDialog, toast } from "../shared/dom.js";
import { counted } from "../shared/values.js";
import { canvas, showChart } from "./chart.js";
import { Grid } from "./grid.js";
import { planTree } from "./plan.js";

const FORMATS = { csv: "CSV", jsonl: "JSON lines", json: "JSON", arrow: "Arrow" };
const tabs = [...byId("tabs").children];
const panelOf = (tab) => tab.getAttribute("aria-controls");
const grid = new Grid();
let result;

function showTab(name, kind) {
  for (const tab of tabs) {
    const isChosen = panelOf(tab) === name;
    tab.ariaSelected = isChosen;
    tab.tabIndex = isChosen ? 0 : -1;
    byId(panelOf(tab)).hidden = !isChosen;
  }
  redraw(kind);
}

export function redraw(kind) {
  if (result && !byId("chart").hidden) showChart(result, kind);
}

export function showPlan({ rows }) {
  byId("plan").replaceChildren(planTree(rows.map(({ plan }) => plan)));
  showTab("plan");
}

export function showRows(next, { kind, isRefresh, isRepeatable }) {
  result = next;
  byId("export").disabled = !isRepeatable;
  if (!grid.element.isConnected) byId("table").replaceChildren(grid.element);
  const isTable = kind ? kind === "Table" : byId("chart").hidden;
  if (isRefresh) redraw();
  else showTab(isTable ? "table" : "chart", kind);
  grid.show(result, isRefresh);
}

// An apostrophe keeps a string from being run as a formula. The byte order mark declares UTF-8.
async function forSpreadsheets() {
  const text = await (await exported(result, "csv")).text();
  // Browsers return empty text for a file that exceeds the maximum string length.
  if (!text) throw new Error("The result is too large for a spreadsheet.");
  const isFormula = (field) => /^"?\s*[=+@-]/.test(field) && !/^-[\d.]+(e[+-]?\d+)?$/.test(field);
  const guarded = (field) => (isFormula(field) ? field.replace(/^"?/, "$&'") : field);
  return new Blob(["\ufeff", text.replace(/(?:"[^"]*")+|[^,\n]+/g, guarded)], { type: "text/csv" });
}

function offerExport() {
  function button(label, file, make) {
    async function onclick() {
      dialog.close();
      toast(`Preparing ${file}…`);
      try {
        const href = URL.createObjectURL(await make());
        h("a", { href, download: file }).click();
        setTimeout(() => URL.revokeObjectURL(href), 60_000);
        toast(`Exported ${file}.`);
      } catch (error) {
        toast(`Nothing was exported: ${error.message}`);
      }
    }
    return h("button", { onclick }, label);
  }
  const picture = () => new Promise((resolve) => canvas.toBlob(resolve));
  const buttons = [
    button("CSV for spreadsheets", "result.csv", forSpreadsheets),
    Object.entries(FORMATS).map(([format, label]) => button(label, `result.${format}`, () => exported(result, format))),
    canvas.checkVisibility() && button("Chart as PNG", "chart.png", picture),
  ];
  const dialog = showDialog(`Export ${counted(result.info.rows, "row")}`, h("div", { class: "row" }, buttons));
}

tabs.forEach((tab, index) => {
  tab.onclick = () => showTab(panelOf(tab));
  tab.onkeydown = ({ key }) => {
    const to = { ArrowLeft: index - 1, ArrowRight: (index + 1) % tabs.length, Home: 0, End: -1 }[key];
    if (to === undefined) return;
    tabs.at(to).focus();
    tabs.at(to).click();
  };
});
byId("export").onclick = offerExport;
showTab("start");
