// The query view: connects the editor and its tabs with results, links and the catalog.
import { showAlertPanel } from "../alerts/panel.js";
import { catalog, forget } from "../shared/catalog.js";
import { byId, empty, h, patch } from "../shared/dom.js";
import { addToHistory } from "../shared/history.js";
import { currentView, hashOf, pinOf, remember, share, stateOf, UNPINNED } from "../shared/links.js";
import { onlyReads, statementsOf } from "../shared/sql.js";
import { count } from "../shared/values.js";
import { offerSave, showHistory } from "./dialogs.js";
import { createEditor } from "./editor.js";
import { showNames } from "./names.js";
import { questionButtons } from "./questions.js";
import { showResults } from "./results.js";
import { isRepeatable, keepCurrent, resultOf, runScript } from "./runner.js";
import { KINDS } from "./series.js";
import { showStatus } from "./status.js";
import { addTab, findTab, saveTabs, switchTo, tab, watchTabs } from "./tabs.js";

const START_COLLECTIONS = 4;
const NOT_RUN = "Nothing was run, because a statement here may change something. Read it before you press Run.";
const editor = createEditor(byId("editor"), tab, () => run(editor.statement()), saveTabs);
const writes = (sql = "") => !statementsOf(sql).every(onlyReads);
let turn = 0;

export function open(options) {
  const view = stateOf(options, ["hide"]);
  if (matchMedia("(pointer: fine)").matches) editor.focus();
  if (!view.sql) return setView({ show: view.show ?? tab.view.show });
  const known = findTab((one) => linked(one).sql === view.sql);
  if (known) switchTo(known);
  else edit(view.sql);
  const hasRun = known && (tab.running || tab.isComplete !== undefined);
  const isSame = hasRun && !writes(view.sql) && ["at", "now"].every((name) => (tab.view[name] || "") === (view[name] || ""));
  tab.view = isSame ? { ...view, sql: tab.view.sql } : view;
  if (isSame) render();
  else runReadOnly();
}

// Puts SQL into the editor, without overwriting what the user has written.
function edit(sql) {
  if (tab.text.trim() && tab.text !== tab.suggested) addTab(sql);
  else editor.set(sql);
}

// `title` is "Table", or the title of a kind of chart.
export async function ask(writeSql, title) {
  const mine = ++turn;
  // This may need a query, and the user may start another one meanwhile.
  const sql = await writeSql();
  if (mine !== turn) return;
  edit(sql);
  const kind = Object.keys(KINDS).find((name) => KINDS[name] === title);
  Object.assign(tab, { suggested: sql, results: [], view: { show: kind ? "chart" : "table", kind } });
  run(sql);
  if (currentView().name !== "query") location.hash = hashOf("query", tab.view);
}

function run(sql) {
  if (!sql) return editor.focus();
  addToHistory(sql);
  if (sql !== tab.view.sql || writes(sql)) {
    // A kind of chart without columns came with a suggested query, and is only for that query.
    const kind = (tab.view.x || sql === tab.suggested) && tab.view.kind;
    Object.assign(tab.view, UNPINNED, { sql, kind, result: "", sort: "", desc: "", replay: tab.view.show === "alert" && tab.view.replay });
  }
  start(sql, writes(sql));
}

function runReadOnly() {
  if (!writes(tab.view.sql)) return start(tab.view.sql, false);
  Object.assign(tab, { warning: NOT_RUN, results: [] });
  render();
}

function start(sql, mayWrite) {
  turn++;
  const own = Object.assign(tab, { warning: "" });
  runScript(own, sql, mayWrite, (last) => {
    if (last?.verb === "explain") own.view.show = "plan";
    else if (last && !["chart", "alert"].includes(own.view.show)) own.view.show = "table";
    if (last && mayWrite) reloadCatalog();
    render();
  });
}

function explain(verb) {
  const statements = statementsOf(editor.statement());
  if (!statements.length) return editor.focus();
  const { settings, text } = statements.at(-1);
  start(`${settings}${verb} ${text.replace(/^explain(\s+analy[sz]e)?\b/i, "")}`, false);
}

function setView(changes) {
  Object.assign(tab.view, changes);
  if ("at" in changes || "sql" in changes) runReadOnly();
  else render();
}

// The plan is not that of the last run if the editor has changed since, so its link has its own SQL.
const linked = ({ view, plan }) => (view.show === "plan" && plan ? { ...view, sql: plan.sql } : view);

export function render() {
  byId("refresh").value = ["1", "5", "30"].includes(tab.view.refresh) && !tab.view.at ? tab.view.refresh : "0";
  byId("refresh").disabled = Boolean(tab.view.at);
  showStatus(tab, setView);
  showResults(tab, setView);
  showAlertPanel(tab, editor.statement, setView);
  // Statements that write can hold secrets, which don't belong in the browser's list of addresses.
  remember("query", writes(tab.view.sql) ? {} : linked(tab));
  saveTabs();
  checkVisibility();
}

export const checkVisibility = () => keepCurrent(tab, render);

function offerLink() {
  const result = tab.isComplete && resultOf(tab);
  const view = linked(tab);
  const canPin = result && isRepeatable(result) && view === tab.view;
  const pinned = canPin ? { ...view, sql: result.sql, result: "", refresh: "", ...pinOf(result.info) } : null;
  share("query", { ...view, sql: view.sql ?? editor.statement() }, pinned);
}

function reloadCatalog() {
  forget();
  // The next regular update reports a failure.
  update().catch(() => {});
}

export async function update() {
  const names = await catalog();
  await showNames(names, editor.insert);
  if (byId("start").hidden && byId("start").hasChildNodes()) return;
  const { collections } = names;
  // Some users may read views only.
  const tables = collections.length ? collections : names.views.map((name) => ({ name }));
  const sections = tables.slice(0, START_COLLECTIONS).map(async (one) => [
    h("div", { class: "row" }, h("h2", {}, one.name), h("a", { class: "end", href: hashOf("explore", { table: one.name }) }, "Explore events")),
    await questionButtons(one, ask).catch((error) => h("p", { class: "muted" }, error.message)),
  ]);
  patch(
    byId("start"),
    await Promise.all(sections),
    collections.length > START_COLLECTIONS && h("a", { href: "#collections" }, `All ${count(collections.length)} collections`),
    !tables.length && empty("No collections yet. Drop a file on this page to load it."),
  );
}

watchTabs(() => {
  editor.show(tab);
  render();
});
byId("run").onclick = () => run(editor.statement());
byId("explain").onclick = () => explain("EXPLAIN");
byId("analyze").onclick = () => explain("EXPLAIN ANALYZE");
byId("refresh").onchange = ({ target: { value } }) => setView({ refresh: value !== "0" && value });
byId("save").onclick = () => offerSave(editor.statement(), reloadCatalog);
byId("share").onclick = offerLink;
byId("history").onclick = () =>
  showHistory((sql) => {
    edit(sql);
    editor.focus();
  });
byId("new-tab").onclick = () => {
  addTab();
  editor.focus();
};
byId("stop").onclick = () => {
  tab.running?.abort();
  byId("run").focus();
};
