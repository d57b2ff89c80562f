// The statements that were run in this browser, and the states behind its Back button. They are
// kept until the user signs out, or another user signs in.

const ENTRIES_MAX = 100;
const CHARACTERS_MAX = 20_000;
const STATE_CHARACTERS_MAX = 1_000_000;

export const pastRuns = () => JSON.parse(localStorage.history ?? "[]");
const pastStates = () => JSON.parse(localStorage.states ?? "[]");

export function clearHistory() {
  localStorage.removeItem("history");
  localStorage.removeItem("states");
}

export const stateOfKey = (key) => pastStates().find((one) => one.key === key)?.state ?? "";

export function keyOfState(state) {
  const states = pastStates();
  const known = states.find((one) => one.state === state);
  if (known) return known.key;
  const key = crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
  let size = state.length;
  const kept = states.filter((one) => (size += one.state.length + 50) < STATE_CHARACTERS_MAX);
  localStorage.states = JSON.stringify([{ key, state }, ...kept]);
  return key;
}

export function addToHistory(sql) {
  if (sql.length > CHARACTERS_MAX) return;
  const others = pastRuns().filter((one) => one.sql !== sql);
  localStorage.history = JSON.stringify([{ sql, time: Date.now() }, ...others].slice(0, ENTRIES_MAX));
}

export function keepHistoryOf(user) {
  if (localStorage.historyUser !== user) clearHistory();
  localStorage.historyUser = user;
}
