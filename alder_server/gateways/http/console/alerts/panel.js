// The Alert tab of the query view: replays the editor's query as an alert, and creates that alert.
import { singleQuery } from "../query/dialogs.js";
import { draw } from "../query/drawing.js";
import { change } from "../shared/api.js";
import { byId, empty, errorNotice, form, h, labelled, patch, showDialog } from "../shared/dom.js";
import { identifier, literal } from "../shared/sql.js";
import { clipped, count, counted, duration, textOf, timeOf, timeText } from "../shared/values.js";
import { badge, link, table } from "../views/parts.js";
import { keyClause, PERIODS, replay, STEPS } from "./replay.js";

const CHANGES_SHOWN = 100;
const ABOUT = "An alert fires when rows appear in the query's result, and resolves when they go. Replay shows what it would have done.";
const canvas = byId("replay-chart");
const [key, period] = [byId("alert-key"), byId("replay-period")];
period.append(...PERIODS.keys().map((name) => h("option", {}, name)));

// The panel replays the tab's SQL whenever `view.replay` names a period, so a link repeats it.
export function showAlertPanel(tab, editorText, setView) {
  const { view } = tab;
  const wanted = PERIODS.has(view.replay) ? JSON.stringify([view.sql, view.key || "", view.replay]) : undefined;
  if (tab.replay?.wanted !== wanted) {
    tab.replay?.abort();
    tab.replay = wanted && start(wanted, view, () => setView({}));
  }
  if (byId("alert").hidden) return;
  if (document.activeElement !== key) key.value = view.key ?? "";
  key.onchange = () => setView({ key: key.value });
  period.value = wanted ? view.replay : "1 hour";
  period.onchange = byId("replay").onclick = () => {
    tab.replay?.abort();
    tab.replay = undefined;
    setView({ sql: editorText(), replay: period.value });
  };
  byId("create-alert").onclick = () => offerCreation(editorText(), view);
  show(tab.replay, view.replay);
}

function start(wanted, view, onEnd) {
  const state = Object.assign(new AbortController(), { wanted });
  const run = async () => Object.assign(state, await replay(singleQuery(view.sql ?? ""), view.key, view.replay, state.signal));
  run().catch((error) => (state.error = error)).then(onEnd);
  return state;
}

function show(state, over) {
  const { rows, points, periods, error } = state ?? {};
  canvas.parentElement.hidden = !rows;
  if (!rows) return patch(byId("replay-report"), error ? errorNotice(error) : empty(state ? "Replaying…" : ABOUT));
  const fired = counted(rows.filter((row) => row.change === "fired").length, "time");
  canvas.ariaLabel = `Replay over ${over}: fired ${fired}`;
  draw(canvas, { kind: "time", x: "arrival time", y: "firing", isStepped: true, periods }, { series: [{ label: "firing", data: points }] });
  const columns = [
    ["Time (UTC)", ({ time }) => timeText(timeOf(time)).slice(0, 19)],
    ["Change", (row) => badge(row.change === "fired" ? "bad" : "good", row.change)],
    ["Row", ({ row }) => h("code", {}, clipped(textOf(row), 300))],
  ];
  const cut = rows.length > CHANGES_SHOWN && ` These are the last ${CHANGES_SHOWN} of ${count(rows.length)} changes.`;
  patch(
    byId("replay-report"),
    h("p", {}, h("b", {}, `It would have fired ${fired}`), `, checked every ${duration(PERIODS.get(over) / STEPS)}. `, "Events count from when they arrived.", cut),
    rows.length > 0 && table("Replayed changes", rows.slice(-CHANGES_SHOWN).reverse(), columns),
  );
}

// The webhook is never part of a link: it is a secret, and a link must not choose where rows go.
function offerCreation(script, view) {
  async function create({ name, webhook, replace }) {
    const { settings, text } = singleQuery(script);
    const head = `CREATE ${replace ? "OR REPLACE " : ""}ALERT ${identifier(name)} WEBHOOK ${literal(webhook)}`;
    const { rows } = await change(`${settings}${head} ${keyClause(view.key)}AS ${text}`);
    dialog.close();
    const done = showDialog(
      `Created the alert ${name}`,
      h("p", {}, "Notifications are signed with this secret. Copy it now, because the console does not show it again."),
      h("input", { readonly: "", autofocus: "", "aria-label": "Secret", value: rows[0].secret, onfocus: ({ target }) => target.select() }),
      Object.assign(link("alerts", { name }, "Show the alert"), { onclick: () => done.close() }),
    );
  }
  const fields = [
    labelled("Name", h("input", { name: "name", required: "", autofocus: "" })),
    labelled("Webhook", h("input", { name: "webhook", type: "url", required: "", placeholder: "https://hooks.example.com/alder" })),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "replace" }), "Replace it if the name exists"),
    h("p", { class: "muted" }, "Rows that are already in the result fire at once."),
  ];
  const dialog = showDialog("Create an alert", form(fields, "Create", create));
}
