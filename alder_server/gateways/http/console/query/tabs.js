// The editor's tabs. Their text and settings survive a reload.
import { byId, h, patch, toast } from "../shared/dom.js";
import { addToHistory } from "../shared/history.js";
import { clipped } from "../shared/values.js";

// `view` is what a link holds: the SQL that was run last, and how its result is shown.
// `results` has one entry for each of its statements that succeeded.
const newTab = ({ text = "", view = {} } = {}) => ({ text, view, results: [], status: "" });
const stored = JSON.parse(sessionStorage.tabs ?? "null") ?? { all: [{ text: sessionStorage.draft }], index: 0 };
const tabs = stored.all.map(newTab);
export let tab = tabs[stored.index];
let onSwitch;

export function watchTabs(listener) {
  onSwitch = listener;
  saveTabs();
}

export const findTab = (test) => [tab, ...tabs].find(test);

export function switchTo(next) {
  tab = next;
  onSwitch();
  saveTabs();
}

export function addTab(text) {
  tabs.push(newTab({ text }));
  switchTo(tabs.at(-1));
}

function close(closed) {
  const index = tabs.indexOf(closed);
  closed.running?.abort();
  // A tab that was closed by mistake can be found again.
  if (closed.text.trim()) addToHistory(closed.text.trim());
  tabs.splice(index, 1);
  if (tabs.length) switchTo(closed === tab ? (tabs[index] ?? tabs.at(-1)) : tab);
  else addTab();
  byId("drafts").querySelector("[aria-current=true]").focus();
}

function titleOf({ text }) {
  const [, title] = text.match(/^\s*-- *(\S.*)/) ?? text.match(/\bfrom\s+"?(\w+)/i) ?? text.match(/(\S.*)/) ?? [];
  return clipped(title ?? "New query", 24);
}

export function saveTabs() {
  const entry = (one, index) =>
    h(
      "span",
      {},
      h("button", { "data-key": "tab", "aria-current": String(one === tab), onclick: () => switchTo(one) }, titleOf(one)),
      tabs.length > 1 && h("button", { class: "icon", "aria-label": `Close tab ${index + 1}`, onclick: () => close(one) }, "×"),
    );
  patch(byId("drafts"), tabs.map(entry));
  try {
    sessionStorage.tabs = JSON.stringify({ all: tabs.map(({ text, view }) => ({ text, view })), index: tabs.indexOf(tab) });
  } catch {
    toast("The tabs are too large to survive a reload. Close some of them.");
  }
}
