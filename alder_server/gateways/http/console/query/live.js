// Keeps a result current with a subscription.
//
// Differences don't say where a row belongs, and only the server knows the query's order. So the page
// shows snapshots: when the subscription moves on, a new one replaces it. The two overlap, so that
// the server keeps its incremental evaluation, and has the snapshot of an aggregate ready.
import { parseExact, ROWS_MAX, subscribe, tooLarge } from "../shared/api.js";

// Calls `show` at most every `pauseMs`. Ends only by throwing, also when `signal` aborts.
export async function follow(sql, pauseMs, signal, show) {
  let previous;
  let current;
  try {
    for (;;) {
      [previous, current] = [current, new AbortController()];
      const events = subscribe(sql, AbortSignal.any([signal, current.signal]));
      const { columns, added: rows, position } = parseExact((await events.next()).value.data);
      previous?.abort();
      signal.throwIfAborted();
      if (rows.length > ROWS_MAX) throw tooLarge();
      // A position is the cut, two checksums, and the value of now() if the query uses it.
      const [positions, checks] = position.startsWith("opaque:") ? ["", ""] : position.split("#");
      show({ columns, rows, time: new Date(), info: { rows: rows.length, positions, now_us: checks.split(".")[2], isLive: true } });
      const pause = new Promise((resolve) => setTimeout(resolve, pauseMs));
      // A batch without rows counts too, because the same rows may now have another order.
      while ((await events.next()).value.id === position);
      await Promise.race([pause, discard(events)]);
    }
  } finally {
    previous?.abort();
    current.abort();
  }
}

// Reading on reveals errors, such as a cancellation.
async function discard(events) {
  while (!(await events.next()).done);
}
