// Sends a file to the server, which does all the parsing.
import { authorization, fail } from "../shared/api.js";

// The server's limit. A browser would send the whole file before it reads the refusal.
const FILE_BYTES_MAX = 100 << 20;

// A JSON response, or the last complete line of JSON Lines. Null for anything else, such as a proxy's error page.
function latest(request) {
  const hasLines = request.getResponseHeader("content-type")?.includes("ndjson");
  try {
    return JSON.parse(hasLines ? request.responseText.split("\n").at(-2) : request.responseText);
  } catch {
    return null;
  }
}

// Unlike fetch, XMLHttpRequest reports the progress of an upload.
async function post(path, body, { signal, headers, onSent, onLine }) {
  signal.throwIfAborted();
  const request = new XMLHttpRequest();
  request.open("POST", `v1/${path}`);
  for (const header of Object.entries({ ...headers, ...authorization() })) request.setRequestHeader(...header);
  request.upload.onprogress = ({ loaded, total }) => onSent?.(loaded / total);
  request.onprogress = () => onLine?.(latest(request) ?? {});
  signal.addEventListener("abort", () => request.abort());
  await new Promise((resolve) => {
    request.onloadend = resolve;
    request.send(body);
  });
  signal.throwIfAborted();
  const [status, response] = [request.status, latest(request)];
  if (response?.error) fail(response);
  if (status === 200 && response && !("stored" in response)) return response;
  throw new Error(status > 200 ? `The request failed with HTTP status ${status}.` : "The connection to the server broke.");
}

// Splits text such as "dates=day-first sheet=My data". All `types` become one list.
function optionsOf(text) {
  const options = text.trim().split(/\s+(?=\w+=)/).filter(Boolean);
  const { types, others = [] } = Object.groupBy(options, (one) => (one.startsWith("types=") ? "types" : "others"));
  const columns = types?.flatMap((one) => one.slice("types=".length).split(",")).map((one) => one.trim());
  return columns ? [...others, `types=${columns.join(",")}`] : others;
}

export async function send(route, { file, name, options, timePath, zone }, settings) {
  if (file.size > FILE_BYTES_MAX) {
    throw new Error(`The file exceeds ${FILE_BYTES_MAX >> 20} MiB. Compress it, or load it with \`alder ingest\`.`);
  }
  await file.slice(0, 1).arrayBuffer().catch(() => {
    throw new Error("This is a folder, or a file that has changed since you chose it. Choose a file again.");
  });
  const search = new URLSearchParams({ filename: file.name, modified_ms: file.lastModified });
  for (const option of optionsOf(options)) search.append("option", option);
  if (timePath) search.set("time_path", timePath);
  if (zone) search.set("time_zone", zone);
  return post(`collections/${name}/${route}?${search}`, file, settings);
}

// Waits until queries see the loaded rows. Returns false if the user may not query them.
export async function queryable(name, positions, signal) {
  const body = JSON.stringify({ sql: `SELECT 1 FROM "${name}" LIMIT 1`, min_positions: positions });
  for (;;) {
    try {
      await post("query", body, { signal, headers: { "content-type": "application/json" } });
      return true;
    } catch (error) {
      if (error.reason === "FORBIDDEN") return false;
      if (error.reason !== "DEADLINE") throw error;
    }
  }
}
