// Shows the view that the URL selects, and keeps it up to date.
import * as explore from "./explore/explore.js";
import * as query from "./query/workbench.js";
import { server } from "./shared/api.js";
import { language } from "./shared/catalog.js";
import { byId, errorNotice, h, patch } from "./shared/dom.js";
import { concealAddress, currentView } from "./shared/links.js";
import { signedIn } from "./shared/session.js";
import "./upload/dialog.js";
import { alerts } from "./views/alerts.js";
import { cluster } from "./views/cluster.js";
import { collections } from "./views/collections.js";
import { quarantine } from "./views/quarantine.js";
import { running } from "./views/running.js";

// A workspace has its own part of the page. A report is a function that returns its content.
const WORKSPACES = new Map(Object.entries({ query, explore }));
const REPORTS = new Map(Object.entries({ alerts, collections, cluster, running, quarantine }));
const REPORT_MS = 2000;
const CATALOG_MS = 5000;
let timer;
let turn = 0;

async function update() {
  clearTimeout(timer);
  for (const workspace of WORKSPACES.values()) workspace.checkVisibility();
  if (document.hidden || byId("login").open) return;
  const mine = ++turn;
  const { name, options } = currentView();
  let content;
  try {
    content = await (REPORTS.get(name) ?? WORKSPACES.get(name).update)(options, update);
  } catch (error) {
    if (!error.offline) content = errorNotice(error);
  }
  if (mine !== turn) return;
  if (content) patch(byId({ query: "start", explore: "explore-notices" }[name] ?? "view"), content);
  timer = setTimeout(update, REPORTS.has(name) ? REPORT_MS : CATALOG_MS);
}

function navigate() {
  concealAddress();
  const { name, options } = currentView();
  if (!REPORTS.has(name) && !WORKSPACES.has(name)) return location.replace("#query");
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.hash.split("?")[0] === `#${name}` ? "page" : null;
    if (!link.ariaCurrent) continue;
    document.title = `${link.textContent} · Alder`;
    link.parentElement.scrollLeft = link.offsetLeft - innerWidth / 2;
  }
  for (const id of WORKSPACES.keys()) byId(id).hidden = name !== id;
  byId("view").hidden = !REPORTS.has(name);
  byId("view").replaceChildren(h("p", { class: "empty" }, "Loading…"));
  WORKSPACES.get(name)?.open(options);
  update();
}

function applyTheme() {
  localStorage.theme = document.documentElement.style.colorScheme = byId("theme").value;
  if (!byId("query").hidden) query.render();
}

byId("theme").value = localStorage.theme ?? "light dark";
byId("theme").onchange = applyTheme;
matchMedia("(prefers-color-scheme: dark)").onchange = applyTheme;
applyTheme();

await signedIn();
// Most views need the keywords before their first query.
language();
addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", update);
server.addEventListener("back", update);
navigate();
