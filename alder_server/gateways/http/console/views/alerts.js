// Alerts with their state, and one of them with its history.
import { change, query } from "../shared/api.js";
import { form, h, notice, showDialog, toast } from "../shared/dom.js";
import { hashOf } from "../shared/links.js";
import { identifier } from "../shared/sql.js";
import { count, since, timeOf, timeText } from "../shared/values.js";
import { badge, figures, heading, link, table } from "./parts.js";

const TONES = { ok: "good", resolved: "good", recovered: "good", firing: "bad", fired: "bad" };
const labelled = (state) => badge(TONES[state] ?? "warn", state ?? "hidden");
const ago = (time) => (time ? `${since(timeOf(time) * 1000)} ago` : "–");
const amount = (number) => (number === null ? "–" : count(number));

const ALERTS = [
  ["Name", ({ name }) => link("alerts", { name }, name)],
  ["State", ({ state }) => labelled(state)],
  ["Last change", ({ changed }) => ago(changed)],
  ["Firing", ({ firing }) => amount(firing), "number"],
  ["Undelivered", ({ pending }) => amount(pending), "number"],
];
const HISTORY = [
  ["Time (UTC)", ({ time }) => timeText(timeOf(time)).slice(0, 19)],
  ["Change", ({ type }) => labelled(type.replace("alert.", ""))],
  ["Delivered", ({ delivered }) => (delivered ? ago(delivered) : badge("warn", "pending"))],
  ["Fired", ({ fired }) => count(fired), "number"],
  ["Resolved", ({ resolved }) => count(resolved), "number"],
  ["Firing", ({ firing }) => count(firing), "number"],
];

export async function alerts(options) {
  const { rows } = await query("SHOW ALERTS");
  const chosen = rows.find(({ name }) => name === options.get("name"));
  if (chosen) return detail(chosen);
  const inState = (wanted) => count(rows.filter(({ state }) => state === wanted).length);
  return [
    heading("Alerts", "Queries that call a webhook when rows appear in their result, and when they go."),
    h("div", {}, options.has("name") && notice("warn", `There is no alert ${options.get("name")} that you may see.`), rows.map(errorsOf)),
    figures({ Alerts: count(rows.length), OK: inState("ok"), Firing: inState("firing"), Failed: inState("failed") }),
    table("Alerts", rows.sort((a, b) => (a.state === "ok") - (b.state === "ok")), ALERTS, "No alerts yet."),
    h("p", {}, link("query", { show: "alert" }, "Create an alert from a query")),
  ];
}

function errorsOf({ name, error, delivery_error: undelivered }) {
  return [error && notice("bad", `${name} fails: ${error}`), undelivered && notice("warn", `${name} can't deliver: ${undelivered}`)];
}

async function detail(one) {
  const { name, sql, key, publisher, webhook } = one;
  if (!sql) return heading(name, "You may not read what this alert reads, so its state and history are hidden.");
  const { rows } = await query(`SHOW ALERT HISTORY ${identifier(name)}`);
  const keyText = key && (key.join(", ") || "()");
  // The rest of a webhook's URL is often a secret.
  const facts = [webhook && `Calls ${URL.parse(webhook)?.host}`, publisher && `published by ${publisher}`, key?.length && `key ${keyText}`];
  return [
    heading(name, facts.filter(Boolean).join(" · ")),
    h("div", {}, errorsOf(one)),
    figures({ State: labelled(one.state), Firing: amount(one.firing), "Last change": ago(one.changed), Evaluated: ago(one.evaluated) }),
    h("pre", { class: "card" }, sql),
    h(
      "div",
      { class: "row" },
      h("a", { href: hashOf("query", { sql, show: "alert", key: keyText, replay: "1 hour" }) }, "Replay or edit"),
      h("button", { class: "end danger", onclick: () => offerDrop(name) }, "Drop alert"),
    ),
    h("h2", {}, "History"),
    table("History", rows.reverse(), HISTORY, "It has not fired yet."),
  ];
}

function offerDrop(name) {
  async function drop() {
    await change(`DROP ALERT ${identifier(name)}`);
    dialog.close();
    toast(`Dropped the alert ${name}.`);
    location.hash = "alerts";
  }
  const dialog = showDialog(`Drop ${name}?`, form(h("p", {}, "Its history and undelivered notifications are removed too."), "Drop", drop));
}
