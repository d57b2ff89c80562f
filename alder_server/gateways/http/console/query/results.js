// The tabs below the editor, and the export of what they show.
import { exported } from "../shared/api.js";
import { byId, h, showDialog, toast } from "../shared/dom.js";
import { counted } from "../shared/values.js";
import { canvas, showChart } from "./chart.js";
import { Grid } from "./grid.js";
import { planTree } from "./plan.js";
import { isRepeatable, resultOf } from "./runner.js";

const FORMATS = { csv: "Raw CSV", jsonl: "JSON lines", json: "JSON", arrow: "Arrow" };
const tabs = [...byId("tabs").children];
const panelOf = (tab) => tab.getAttribute("aria-controls");
const grid = new Grid();
const [noRows, noPlan] = [byId("table").firstChild, byId("plan").firstChild];
byId("table").append(grid.element);
let result;
let plan;

export function showResults(tab, setView) {
  const { view } = tab;
  const chosen = tabs.find((one) => panelOf(one) === view.show) ?? tabs[0];
  for (const one of tabs) {
    one.ariaSelected = one === chosen;
    one.tabIndex = one === chosen ? 0 : -1;
    one.onclick = () => setView({ show: panelOf(one) });
    byId(panelOf(one)).hidden = one !== chosen;
  }
  const isRefresh = result === resultOf(tab);
  result = resultOf(tab);
  byId("export").disabled = !result || !isRepeatable(result);
  [noRows.hidden, grid.element.hidden] = [Boolean(result), !result];
  if (result) grid.show(result, view, isRefresh, setView);
  if (view.show === "chart") showChart(result, view, tab.replay?.periods, setView);
  if (plan !== tab.plan) byId("plan").replaceChildren(tab.plan ? planTree(tab.plan.rows.map((row) => row.plan)) : noPlan);
  plan = tab.plan;
}

// An apostrophe keeps a string from being run as a formula. The byte order mark declares UTF-8.
async function forSpreadsheets() {
  const text = await (await exported(result, "csv")).text();
  // Browsers return empty text for a file that exceeds the maximum string length.
  if (!text) throw new Error("The result is too large for a spreadsheet.");
  const isFormula = (field) => /^"?\s*[=+@-]/.test(field) && !/^-[\d.]+(e[+-]?\d+)?$/.test(field);
  // Some spreadsheets split a line at semicolons or tabs, and then also inside a field's quotes.
  const inner = (field) => field.replace(/[;\t\r\n](?=[ "]*[=+@-])/g, "$&'");
  const guarded = (field) => inner(isFormula(field) ? field.replace(/^"?/, "$&'") : field);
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
    button("CSV", "result.csv", forSpreadsheets),
    Object.entries(FORMATS).map(([format, label]) => button(label, `result.${format}`, () => exported(result, format))),
    canvas.checkVisibility() && button("Chart as PNG", "chart.png", picture),
  ];
  const dialog = showDialog(`Export ${counted(result.info.rows, "row")}`, h("div", { class: "row" }, buttons));
}

tabs.forEach((tab, index) => {
  tab.onkeydown = ({ key }) => {
    const to = { ArrowLeft: index - 1, ArrowRight: (index + 1) % tabs.length, Home: 0, End: -1 }[key];
    if (to === undefined) return;
    tabs.at(to).focus();
    tabs.at(to).click();
  };
});
byId("export").onclick = offerExport;
