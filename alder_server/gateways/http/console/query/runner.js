// Runs the statements of a tab, once or whenever their result changes.
import { change, query } from "../shared/api.js";
import { byId } from "../shared/dom.js";
import { isQuery, onlyReads, statementsOf } from "../shared/sql.js";
import { counted } from "../shared/values.js";
import { follow } from "./live.js";

const TEMPORARY = ["UNAVAILABLE", "OVERLOADED", "UNAUTHENTICATED", "DEADLINE"];
const EARLIER = "Any rows shown are from an earlier run.";
let refreshed;

export const resultOf = ({ results, view }) => results.at(view.result - 1 < results.length ? view.result - 1 : -1);
export const isRepeatable = (statement) => onlyReads(statement) && statement.verb !== "explain";

// Runs the statements in order, until one fails. Calls `show` whenever the tab has changed.
// Without `mayWrite` the server refuses writes, whatever this page takes a statement for.
export async function runScript(tab, script, mayWrite, show) {
  tab.running?.abort();
  const mine = (tab.running = Object.assign(new AbortController(), { begun: performance.now(), bytes: 0 }));
  const options = { signal: mine.signal, pin: tab.view, onBytes: (size) => (mine.bytes = size) };
  const statements = statementsOf(script);
  const results = [];
  show();
  try {
    if (!statements.length) throw new Error("There is no statement to run. SET applies to the statements that follow it.");
    for (const statement of statements) {
      const result = { ...statement, ...(await (mayWrite ? change : query)(statement.sql, options)) };
      mine.signal.throwIfAborted();
      results.push(result);
    }
    Object.assign(tab, { error: null, status: "" });
  } catch (error) {
    if (tab.running !== mine) return;
    fail(tab, error);
    if (mayWrite && (error.offline || mine.signal.aborted)) tab.warning = "The interrupted statement may have taken effect.";
    if (statements.length > 1) {
      const done = results.length ? `${counted(results.length, "statement")} succeeded.` : EARLIER;
      tab.status = `Stopped at statement ${results.length + 1} of ${statements.length}. ${done}`;
    }
  }
  // A plan leaves the rows in place, so that the two can be compared.
  const plan = results.findLast(({ verb }) => verb === "explain");
  if (plan) tab.plan = plan;
  if (results.length > (plan ? 1 : 0)) tab.results = results;
  Object.assign(tab, { running: null, isComplete: !tab.status });
  show(results.at(-1));
}

function fail(tab, error) {
  const isStopped = error.name === "AbortError";
  Object.assign(tab, { error: !isStopped && error, status: `${isStopped ? "Stopped" : "Failed"}. ${EARLIER}` });
  if (isStopped || error.reason === "CANCELLED") tab.view.refresh = "";
}

// Starts or stops refreshing. A browser has only a few connections to a server, so only the visible
// result is kept current.
export function keepCurrent(tab, show) {
  const result = resultOf(tab);
  const isSeen = !(document.hidden || byId("query").hidden || byId("login").open);
  const canRepeat = isSeen && tab.isComplete && !tab.running && !tab.view.at && result && isRepeatable(result);
  const seconds = canRepeat && Number(byId("refresh").value);
  if (refreshed && refreshed.result === result && refreshed.seconds === seconds) return;
  refreshed?.abort();
  refreshed = Object.assign(new AbortController(), { result, seconds });
  if (seconds) refresh(tab, refreshed, show);
}

async function refresh(tab, { result, seconds, signal }, show) {
  let canSubscribe = isQuery(result) && result.rows.length === result.info.rows;

  function update(next) {
    signal.throwIfAborted();
    Object.assign(result, next);
    Object.assign(tab, { error: null, status: "" });
    show();
  }

  const onSnapshot = (next) => update({ ...next, info: { ...result.info, stale_s: 0, ...next.info } });
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    try {
      // The pause begins when the result has arrived, so that slow queries don't pile up.
      if (!(isFirst && canSubscribe)) await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
      if (canSubscribe) await follow(result.sql, seconds * 1000, signal, onSnapshot);
      else update(await query(result.sql, { signal }));
    } catch (error) {
      if (signal.aborted) return;
      fail(tab, error);
      // The next plain run shows the error, unless only subscriptions have it.
      if (error.offline || canSubscribe) tab.error = null;
      canSubscribe &&= error.offline || TEMPORARY.includes(error.reason);
      show();
    }
  }
}
