// Nodes, jobs and shards.
import { get } from "../shared/api.js";
import { h } from "../shared/dom.js";
import { bytes, count, since, words } from "../shared/values.js";
import { badge, figures, heading, problemMessages, problemsOf, table } from "./parts.js";

const JOBS_MAX = 20;
const isWhole = (shard) => shard.serving >= shard.replicas_wanted;
const hasEnded = ({ state }) => ["done", "cancelled", "failed"].includes(state);

const NODES = [
  ["Node", (node) => node.node_id],
  ["State", ({ state }) => badge({ live: "good", drained: "warn" }[state] ?? "bad", state)],
  ["Role", (node) => node.role],
  ["Address", (node) => (node.address || "in process") + (node.zone && ` (${node.zone})`), "muted"],
  ["Replicas", (node) => (node.role === "leaf" ? count(node.replicas) : "–"), "number"],
  ["Disk free", (node) => (node.disk_free_bytes === null ? "–" : bytes(node.disk_free_bytes)), "number"],
];
const JOBS = [
  ["Job", (job) => `${job.job_id}: ${job.kind}${job.automatic ? " (automatic)" : ""}`],
  ["State", ({ state }) => badge({ done: "good", failed: "bad" }[state] ?? "warn", state)],
  ["Started", (job) => `${since(job.created_us)} ago`],
  ["Progress", progress],
];
const SHARDS = [
  ["Shard", (shard) => `${shard.collection}/${shard.shard}`],
  ["State", shardState],
  ["Leaves", (shard) => shard.replicas.map(replicaText).join(", ")],
  ["Rows stored", (shard) => count(shard.rows), "number"],
  ["On disk", (shard) => bytes(shard.disk_bytes), "number"],
];

export async function cluster() {
  const [{ nodes, shards }, { jobs }, status] = await Promise.all(["cluster", "jobs", "status"].map(get));
  for (const node of nodes) node.state = nodeState(node, status.unreachable);
  jobs.sort((a, b) => hasEnded(a) - hasEnded(b) || b.job_id - a.job_id);
  shards.sort((a, b) => isWhole(a) - isWhole(b));
  const share = (list, test) => `${count(list.filter(test).length)} of ${count(list.length)}`;
  return [
    heading("Cluster", "Which nodes run, and where the shards are."),
    problemsOf(status),
    figures({
      "Nodes live": share(nodes, ({ state }) => ["live", "drained"].includes(state)),
      "Shards fully served": share(shards.filter(({ state }) => state === "serving"), isWhole),
      "Jobs in progress": count(jobs.filter((job) => !hasEnded(job)).length),
      Problems: count(problemMessages(status).length),
    }),
    h("h2", {}, "Nodes"),
    table("Nodes", nodes, NODES),
    h("h2", {}, jobs.length > JOBS_MAX ? `Jobs (${JOBS_MAX} of ${count(jobs.length)})` : "Jobs"),
    table("Jobs", jobs.slice(0, JOBS_MAX), JOBS, "No shard has been moved, split or merged."),
    h("h2", {}, "Shards"),
    table("Shards", shards, SHARDS),
  ];
}

function nodeState(node, unreachable) {
  if (!node.live) return "gone";
  if (unreachable.includes(node.node_id)) return "no response";
  return node.drained ? "drained" : "live";
}

function shardState(shard) {
  if (shard.state !== "serving") return badge("warn", shard.state);
  const lacking = shard.serving ? "warn" : "bad";
  return badge(isWhole(shard) ? "good" : lacking, `${shard.serving} of ${shard.replicas_wanted} serving`);
}

function replicaText({ leaf, state, problem }) {
  const remark = state === "serving" ? problem : state;
  return remark ? `${leaf} (${remark})` : leaf;
}

function progress({ operations }) {
  const done = operations.filter(({ step }) => step === "done").length;
  const now = operations.find(({ step }) => !["done", "waiting"].includes(step));
  return [
    h("progress", { value: done, max: operations.length, "aria-label": "Operations done" }),
    ` ${done} of ${operations.length}`,
    now && ` · ${now.collection}: ${words(now.step)} ${now.detail}`,
  ];
}
