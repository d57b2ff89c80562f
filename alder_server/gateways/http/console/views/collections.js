// Collections with sizes and freshness, and one of them with its columns.
import { questionButtons } from "../query/questions.js";
import { ask } from "../query/workbench.js";
import { get } from "../shared/api.js";
import { columnsOf } from "../shared/catalog.js";
import { errorNotice, h } from "../shared/dom.js";
import { bytes, count, counted, duration, since } from "../shared/values.js";
import { badge, figures, heading, link, problemsOf, table, total } from "./parts.js";

export async function collections(options) {
  const status = await get("status");
  const all = status.collections;
  const chosen = all.find(({ name }) => name === options.get("name"));
  if (chosen) return detail(chosen, status);
  const columns = [
    ["Name", ({ name }) => link("collections", { name }, name)],
    ["Freshness", (one) => freshness(one, status)],
    ["Last record", ({ last_record_us: time }) => (time ? `${since(time)} ago` : "–")],
    ["Rows", ({ rows }) => count(rows), "number"],
    ["On disk", (one) => bytes(one.disk_bytes), "number"],
    ["In quarantine", quarantined, "number"],
  ];
  return [
    heading("Collections", "What is stored, and how far it has been read."),
    problemsOf(status),
    figures({
      Collections: count(all.length),
      Rows: count(total(all, "rows")),
      "On disk": bytes(total(all, "disk_bytes")),
      "Records behind": count(total(all, "lag_records")),
    }),
    table("Collections", all, columns, "No collections yet."),
  ];
}

async function detail(one, status) {
  const definition = (await get("catalog")).collections.find(({ name }) => name === one.name);
  const { shards, replicas, key_path: key, time_path: time } = definition;
  const facts = [counted(shards, "shard"), counted(replicas, "replica"), key && `key ${key}`, time && `event time ${time}`];
  const columns = [
    ["Column", ({ name }) => h("code", {}, name)],
    ["Type", ({ type }) => type.toLowerCase(), "muted"],
  ];
  return [
    heading(one.name, facts.filter(Boolean).join(" · ")),
    h("p", {}, link("explore", { table: one.name }, "Explore events")),
    figures({
      Rows: count(one.rows),
      "On disk": bytes(one.disk_bytes),
      "In quarantine": quarantined(one),
      Freshness: freshness(one, status),
    }),
    h("h2", {}, "Suggested queries"),
    await questionButtons(definition, ask).catch(errorNotice),
    h("h2", {}, "Columns"),
    await columnsOf(one.name).then((found) => table("Columns", found, columns), errorNotice),
  ];
}

const quarantined = ({ name, quarantined: records }) => records && link("quarantine", { name }, count(records));

function freshness(one, { problems, unreachable }) {
  if (one.source_error) return badge("bad", "stalled");
  if (problems.some(({ collection }) => collection === one.name)) return badge("bad", "has a problem");
  if (one.paused) return badge("warn", "paused");
  if (one.lag_records) {
    return badge("warn", `${counted(one.lag_records, "record")}${one.lag_s ? `, ${duration(one.lag_s)}` : ""} behind`);
  }
  if (unreachable.length) return badge("warn", "unknown");
  return one.end_known ? badge("good", "up to date") : badge("warn", "reading");
}
