// The running queries, each with a button that cancels it.
import { call, get } from "../shared/api.js";
import { h } from "../shared/dom.js";
import { count, since } from "../shared/values.js";
import { action, badge, heading, table } from "./parts.js";

export async function running(options, update) {
  const { queries } = await get("queries");
  const columns = [
    ["Statement", ({ sql }) => h("code", {}, sql), "long"],
    ["Stage", ({ stage }) => badge(stage === "waiting" ? "warn" : "good", stage)],
    ["From", ({ user, client }) => user || client.replace(/^ipv\d:/, "")],
    ["Time", (one) => since(one.started_us), "number"],
    ["Shards", (one) => (one.shards_total ? `${one.shards_done} of ${one.shards_total}` : "–"), "number"],
    ["Rows read", (one) => count(one.rows_read), "number"],
    ["Action", ({ query_id: id }) => action("Cancel", `Cancel query ${id}`, () => cancel(id), update), "number"],
  ];
  return [
    heading("Running queries", "The queries that this server is running now, oldest first."),
    table("Running queries", queries, columns, "No query is running."),
  ];
}

async function cancel(id) {
  await call("DELETE", `queries/${encodeURIComponent(id)}`);
  return "The query was cancelled.";
}
