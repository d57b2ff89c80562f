// The query view: runs what is in the editor, once or whenever its result changes.
import { query } from "../shared/api.js";
import { catalog, forget } from "../shared/catalog.js";
import { byId, empty, errorNotice, h, notice, patch } from "../shared/dom.js";
import { bytes, count, counted, duration } from "../shared/values.js";
import { createEditor } from "./editor.js";
import { follow } from "./live.js";
import { showNames } from "./names.js";
import { questionButtons } from "./questions.js";
import { showPlan, showRows } from "./results.js";

export { redraw } from "./results.js";

const CHANGES = /^(postgres\s+)?(create|alter|drop|cancel|release|insert|update|delete|erase|copy)\b/i;
const REPORTS = /^(show|desc|describe|check|diff|execute|test)\b/i;
const TEMPORARY = ["UNAVAILABLE", "OVERLOADED", "UNAUTHENTICATED", "DEADLINE"];
const START_COLLECTIONS = 4;
const editor = createEditor(byId("editor"), () => run(editor.statement()));
export const { focus } = editor;
let running;
let repeated;
// The result to keep current with a subscription; null if the statement must be run again instead.
let followed;
let canSubscribe;
let live;
let timer;
let turn = 0;

// `kind` is "Table", or the title of a kind of chart.
export async function ask(writeSql, kind) {
  const mine = ++turn;
  // This may need a query, and the user may start another one meanwhile.
  const sql = await writeSql();
  if (mine !== turn) return;
  location.hash = "query";
  editor.set(sql);
  run(sql, { kind });
}

export async function update() {
  const names = await catalog();
  await showNames(names, editor.insert);
  if (byId("start").hidden) return;
  const { collections } = names;
  // Some users may read views only.
  const tables = collections.length ? collections : names.views.map((name) => ({ name }));
  const sections = tables.slice(0, START_COLLECTIONS).map(async (one) => [
    h("h2", {}, one.name),
    await questionButtons(one, ask).catch((error) => h("p", { class: "muted" }, error.message)),
  ]);
  patch(
    byId("start"),
    await Promise.all(sections),
    collections.length > START_COLLECTIONS && h("a", { href: "#collections" }, `All ${count(collections.length)} collections`),
    !tables.length && empty("No collections yet. Load a file with ", h("code", {}, "alder ingest --create NAME FILE"), "."),
  );
}

async function run(sql, { kind, isRefresh = false } = {}) {
  if (!sql) return editor.focus();
  if (!isRefresh) turn++;
  running?.abort();
  live?.abort();
  clearTimeout(timer);
  const mine = (running = new AbortController());
  const [, statement] = split(sql);
  const isPlan = /^explain\b/i.test(statement);
  const isRepeatable = !isPlan && !CHANGES.test(statement);
  repeated = isRepeatable ? sql : null;
  followed = null;
  if (!isRefresh) canSubscribe = !REPORTS.test(statement);
  // A screen reader should not announce each refresh.
  byId("summary").ariaLive = isRefresh ? "off" : "polite";
  try {
    const result = await withProgress(sql, mine.signal);
    if (isPlan) showPlan(result);
    else showRows(result, { kind, isRefresh, isRepeatable });
    byId("summary").textContent = isPlan ? "Plan" : summaryOf(result);
    patch(byId("failure"), warningsOf(result).map((text) => notice("warn", text)));
    if (!isRepeatable) forget();
    if (canSubscribe && result.rows.length === result.info.rows) followed = result;
  } catch (error) {
    if (mine !== running) return;
    const isStopped = mine.signal.aborted;
    byId("summary").textContent = `${isStopped ? "Stopped" : "Failed"}. Any rows shown are from an earlier run.`;
    patch(byId("failure"), !isStopped && !(isRefresh && error.offline) && errorNotice(error));
    if (isStopped || error.reason === "CANCELLED") byId("refresh").value = 0;
  }
  running = null;
  schedule();
}

async function withProgress(sql, signal) {
  const begun = performance.now();
  let received = "";
  const ticking = setInterval(() => {
    byId("stop").hidden = false;
    byId("progress").textContent = `Running for ${duration((performance.now() - begun) / 1000)}${received}`;
  }, 250);
  try {
    return await query(sql, { signal, onBytes: (size) => (received = `, ${bytes(size)} received`) });
  } finally {
    clearInterval(ticking);
    byId("stop").hidden = true;
    byId("progress").textContent = "";
  }
}

// The pause begins when the result has arrived, so that slow queries don't pile up.
function schedule() {
  clearTimeout(timer);
  live?.abort();
  live = null;
  const seconds = Number(byId("refresh").value);
  if (!seconds || !repeated || running) return;
  if (followed && !isUnseen()) keepCurrent(followed, seconds);
  else timer = setTimeout(() => (followed || isUnseen() ? schedule() : run(repeated, { isRefresh: true })), seconds * 1000);
}

const isUnseen = () => document.hidden || byId("query").hidden || byId("login").open;

// A browser has only a few connections to a server, so a hidden result gives up its own.
export function checkVisibility() {
  if (followed && Boolean(live) === isUnseen()) schedule();
}

async function keepCurrent({ sql, info }, seconds) {
  const { signal } = (live = new AbortController());
  try {
    await follow(sql, seconds * 1000, signal, ({ columns, rows, positions }) => {
      showRows({ sql, columns, rows, info: { rows: rows.length, positions } }, { isRefresh: true, isRepeatable: true });
      byId("summary").ariaLive = "off";
      byId("summary").textContent = `${counted(rows.length, "row")} · live · at ${new Date().toLocaleTimeString()}`;
      patch(byId("failure"), info.warnings.map((text) => notice("warn", text)));
    });
  } catch (error) {
    if (signal.aborted) return;
    byId("summary").textContent = "Stopped. Any rows shown are from an earlier run.";
    if (error.reason === "CANCELLED") byId("refresh").value = 0;
    else {
      // The next plain run shows the error, unless only subscriptions have it.
      canSubscribe = error.offline || TEMPORARY.includes(error.reason);
      followed = null;
    }
    schedule();
  }
}

function summaryOf({ info }) {
  const parts = [counted(info.rows, "row"), duration(info.elapsed_s), `at ${new Date().toLocaleTimeString()}`];
  return parts.join(" · ");
}

function warningsOf({ rows, info }) {
  return [
    rows.length < info.rows && `The table and chart show the first ${count(rows.length)} rows. Export has all rows.`,
    ...info.warnings,
    info.stale_s && `Rows of the last ${duration(info.stale_s)} may be missing.`,
    ...info.shards_missing.map((one) => `Shard ${one.shard} of ${one.collection} is missing: ${one.reason}`),
  ].filter(Boolean);
}

// Splits text into its leading comments and settings, and the statement. Comments nest.
function split(sql) {
  let [place, depth, isSetting] = [0, 0, false];
  while (place < sql.length) {
    const [token] = sql.slice(place).match(depth ? /\/\*|\*\/|[^]/ : /\/\*|--[^\n\r]*|'[^']*'|\w+|[^]/);
    if (token === "/*") depth++;
    else if (depth) depth -= token === "*/";
    else if (isSetting || /^(re)?set$/i.test(token)) isSetting = token !== ";";
    else if (/^[\w(]/.test(token)) break;
    place += token.length;
  }
  return [sql.slice(0, place), sql.slice(place)];
}

function explain(verb) {
  const sql = editor.statement();
  const [preamble, statement] = split(sql);
  run(sql && `${preamble}${verb} ${statement.replace(/^explain(\s+analy[sz]e)?\b/i, "")}`);
}

byId("run").onclick = () => run(editor.statement());
byId("explain").onclick = () => explain("EXPLAIN");
byId("analyze").onclick = () => explain("EXPLAIN ANALYZE");
byId("refresh").onchange = schedule;
byId("stop").onclick = () => {
  running?.abort();
  byId("run").focus();
};
