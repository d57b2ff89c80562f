// Calls to the server. Paths are relative, so the page also works below a proxy's prefix.

// Events: "lost", "refused" (a login is needed) and "back" (after either).
export const server = new EventTarget();
export const ROWS_MAX = 200_000;
const RESULT_BYTES_MAX = 256 << 20;

function lost(cause) {
  if (cause?.name === "AbortError") throw cause;
  server.dispatchEvent(new Event("lost"));
  const error = new Error("The connection to the server broke before the response was complete.");
  throw Object.assign(error, { offline: true });
}

async function request(method, path, body, signal) {
  const headers = { "content-type": "application/json" };
  if (sessionStorage.token) headers.authorization = `Bearer ${sessionStorage.token}`;
  const options = { method, headers, signal, body: JSON.stringify(body) };
  const response = await fetch(`v1/${path}`, options).catch(lost);
  if (response.ok) return response;
  // An error that is not JSON comes from a proxy whose server is down.
  fail(await response.json().catch(lost));
}

function fail({ error }) {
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

export async function query(sql, { signal, onBytes } = {}) {
  const response = await request("POST", "query", { sql, rows_max: ROWS_MAX }, signal);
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
  return { sql, columns, rows, info: JSON.parse(JSON.stringify(info)) };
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
  const response = await request("POST", `query?format=${format}`, { sql, as_of: info.positions });
  return response.blob().catch(lost);
}
