// What the query view says about a run: progress, errors, warnings and the summary.
import { warningsOf } from "../shared/api.js";
import { byId, errorNotice, h, notice, patch } from "../shared/dom.js";
import { pinNotice, UNPINNED } from "../shared/links.js";
import { bytes, count, counted, duration } from "../shared/values.js";
import { resultOf } from "./runner.js";

const TICK_MS = 250;
let timer;

export function showStatus(tab, setView) {
  const result = resultOf(tab);
  const isCut = result && result.rows.length < result.info.rows;
  const warnings = [
    tab.warning,
    isCut && `The table, its sorting and the chart cover the first ${count(result.rows.length)} rows. Export has all rows.`,
    ...(result && !tab.error ? warningsOf(result.info) : []),
  ];
  patch(
    byId("failure"),
    pinNotice(tab.view, () => setView(UNPINNED)),
    tab.error && errorNotice(tab.error),
    warnings.map((text) => text && notice("warn", text)),
  );
  const choice = (one, index) =>
    h(
      "button",
      { class: "chip", "data-key": index, title: one.text, "aria-current": String(one === result), onclick: () => setView({ result: index + 1 }) },
      `${index + 1} · ${one.verb.toUpperCase()}`,
    );
  patch(byId("statements"), tab.results.length > 1 && tab.results.map(choice));
  // A screen reader should not announce each refresh.
  byId("summary").ariaLive = tab.view.refresh ? "off" : "polite";
  byId("summary").textContent = tab.status || (tab.view.show === "plan" ? "Plan" : result ? summaryOf(result) : "Ready");
  showProgress(tab.running);
}

function summaryOf({ info, time }) {
  return `${counted(info.rows, "row")} · ${info.isLive ? "live" : duration(info.elapsed_s)} · at ${time.toLocaleTimeString()}`;
}

function showProgress(running) {
  clearTimeout(timer);
  const elapsedMs = running ? performance.now() - running.begun : 0;
  const received = running?.bytes ? `, ${bytes(running.bytes)} received` : "";
  byId("stop").hidden = elapsedMs < TICK_MS;
  byId("progress").textContent = byId("stop").hidden ? "" : `Running for ${duration(elapsedMs / 1000)}${received}`;
  if (running) timer = setTimeout(showProgress, TICK_MS, running);
}
