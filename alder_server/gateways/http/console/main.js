// Shows the view that the URL selects, and keeps it up to date.
import * as workbench from "./query/workbench.js";
import { server } from "./shared/api.js";
import { byId, errorNotice, h, patch } from "./shared/dom.js";
import { signedIn } from "./shared/session.js";
import { cluster } from "./views/cluster.js";
import { collections } from "./views/collections.js";
import { quarantine } from "./views/quarantine.js";
import { running } from "./views/running.js";

const VIEWS = new Map(Object.entries({ collections, cluster, running, quarantine }));
const VIEW_MS = 2000;
const CATALOG_MS = 5000;
let timer;
let turn = 0;

function place() {
  const [name, search] = location.hash.slice(1).split("?");
  return { name: VIEWS.has(name) ? name : "query", options: new URLSearchParams(search) };
}

async function update() {
  clearTimeout(timer);
  workbench.checkVisibility();
  if (document.hidden || byId("login").open) return;
  const mine = ++turn;
  const { name, options } = place();
  let content;
  try {
    if (name === "query") await workbench.update();
    else content = await VIEWS.get(name)(options, update);
  } catch (error) {
    if (!error.offline) content = errorNotice(error);
  }
  if (mine !== turn) return;
  if (content) patch(byId(name === "query" ? "start" : "view"), content);
  timer = setTimeout(update, name === "query" ? CATALOG_MS : VIEW_MS);
}

function navigate() {
  const { name } = place();
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
    if (link.ariaCurrent) document.title = `${link.textContent} · Alder`;
  }
  byId("query").hidden = name !== "query";
  byId("view").hidden = name === "query";
  byId("view").replaceChildren(h("p", { class: "empty" }, "Loading…"));
  if (name === "query" && matchMedia("(pointer: fine)").matches) workbench.focus();
  update();
}

function applyTheme() {
  localStorage.theme = document.documentElement.style.colorScheme = byId("theme").value;
  workbench.redraw();
}

byId("theme").value = localStorage.theme ?? "light dark";
byId("theme").onchange = applyTheme;
matchMedia("(prefers-color-scheme: dark)").onchange = applyTheme;
applyTheme();

await signedIn();
addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", update);
server.addEventListener("back", update);
navigate();
