// Calls to the server. Paths are relative, so the page also works below a proxy's prefix.
import { counted, duration } from "./values.js";

// Events: "lost", "refused" (a login is needed) and "back" (after either).
export const server = new EventTarget();
export const ROWS_MAX = 200_000;
const RESULT_BYTES_MAX = 256 << 20;
const QUOTA_ATTEMPTS = 20;

function lost(cause) {
  if (cause?.name === "AbortError") throw cause;
  server.dispatchEvent(new Event("lost"));
  const error = new Error("The connection to the server broke before the response was complete.");
  throw Object.assign(error, { offline: true });
}

export const authorization = () => (sessionStorage.token ? { authorization: `Bearer ${sessionStorage.token}` } : {});

async function request(method, path, body, signal) {
  const headers = { "content-type": "application/json", ...authorization() };
  const options = { method, headers, signal, body: JSON.stringify(body) };
  const response = await fetch(`v1/${path}`, options).catch(lost);
  if (response.ok) return response;
  // An error that is not JSON comes from a proxy whose server is down.
  fail(await response.json().catch(lost));
}

export function fail({ error }) {
  if (error.reason === "UNAUTHENTICATED") server.dispatchEvent(new Event("refused"));
  throw Object.assign(new Error(), error);
}

export async function call(method, path) {
  const response = await request(method, path, undefined, AbortSignal.timeout(35_000));
  return response.json().catch(lost);
}

export const get = (path) => call("GET", path);

// Numbers that JavaScript would round or format differently keep their text.
function exact(key, value, context) {
  const differs = typeof value === "number" && context && context.source !== String(value);
  return differs ? JSON.rawJSON(context.source) : value;
}

export const parseExact = (text) => JSON.parse(text, exact);
export const tooLarge = () => new Error("The result is too large for this page. Select fewer rows or columns.");

const pinned = (at, now) => at && { as_of: at, now_us: Number(now) || undefined };

// Only what the user has asked for with a button or a key may go through `change`.
export const change = (sql, options) => execute({ sql }, options);

// A view sends several queries at once. Under a quota on concurrent queries, they take turns.
export async function query(sql, options) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await execute({ sql, read_only: true }, options);
    } catch (error) {
      if (error.details?.quota !== "concurrent_queries" || attempt === QUOTA_ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, attempt * (50 + 50 * Math.random())));
    }
  }
}

async function execute(body, { signal, onBytes, pin = {} } = {}) {
  const response = await request("POST", "query", { ...body, ...pinned(pin.at, pin.now), rows_max: ROWS_MAX }, signal);
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let text = "";
  for (let bytes = 0; ; ) {
    const { done, value } = await reader.read().catch(lost);
    if (done) break;
    text += decoder.decode(value, { stream: true });
    bytes += value.length;
    onBytes?.(bytes);
    if (bytes > RESULT_BYTES_MAX) {
      reader.cancel();
      throw tooLarge();
    }
  }
  const { columns, rows, info } = parseExact(text);
  return { columns, rows, info: JSON.parse(JSON.stringify(info)), time: new Date() };
}

export function warningsOf(info) {
  return [
    ...info.warnings,
    info.stale_s && `Rows of the last ${duration(info.stale_s)} may be missing.`,
    ...Object.entries(info.quarantined).map(
      ([name, records]) => `${name} has ${counted(records, "record")} in quarantine, so the result may lack rows.`,
    ),
    ...info.shards_missing.map((one) => `Shard ${one.shard} of ${one.collection} is missing: ${one.reason}`),
  ].filter(Boolean);
}

// Yields the `id` and `data` of each batch until `signal` aborts. EventSource can't send a token.
export async function* subscribe(sql, signal) {
  const response = await request("POST", "subscribe", { sql }, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let [fields, rest] = [{}, ""];
  for (;;) {
    const { done, value } = await reader.read().catch(lost);
    if (done) lost();
    const lines = value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    if (rest.length > RESULT_BYTES_MAX) throw tooLarge();
    for (const line of lines) {
      const colon = line.indexOf(": ");
      if (line) fields[line.slice(0, colon)] = line.slice(colon + 2);
      else if (fields.event === "error") fail(JSON.parse(fields.data));
      else {
        yield fields;
        fields = {};
      }
    }
  }
}

// Fetches all rows of a result, as of the same positions as the rows that are shown.
export async function exported({ sql, info }, format) {
  const response = await request("POST", `query?format=${format}`, { sql, read_only: true, ...pinned(info.positions, info.now_us) });
  return response.blob().catch(lost);
}
