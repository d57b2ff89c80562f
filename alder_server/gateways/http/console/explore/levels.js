// Log levels. Nothing here touches the DOM.

export const LEVEL = /(^|[._])(level|levelname|severity(_text)?)$/i;
// The parts of a bar, from the bottom up.
export const TONES = { bad: "error", warn: "warning", other: "other" };

export const toneOf = (level) => (/^(err|fatal|crit|panic|emerg|alert|severe)/i.test(level) ? "bad" : /^warn/i.test(level) ? "warn" : "other");
