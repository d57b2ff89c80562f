// The statements that were run in this browser. They are kept until another user signs in.

const ENTRIES_MAX = 100;
const CHARACTERS_MAX = 20_000;

export const pastRuns = () => JSON.parse(localStorage.history ?? "[]");
export const clearHistory = () => localStorage.removeItem("history");

export function addToHistory(sql) {
  if (sql.length > CHARACTERS_MAX) return;
  const others = pastRuns().filter((one) => one.sql !== sql);
  localStorage.history = JSON.stringify([{ sql, time: Date.now() }, ...others].slice(0, ENTRIES_MAX));
}

export function keepHistoryOf(user) {
  if (localStorage.historyUser !== user) clearHistory();
  localStorage.historyUser = user;
}
