// Suggests fields and values for the term that is being typed in the search box.
import { query } from "../shared/api.js";
import { byId, h } from "../shared/dom.js";
import { clipped, textOf } from "../shared/values.js";
import { sampledValues } from "./documents.js";
import { completionSql, quoted, termOf } from "./statements.js";

const SHOWN = 8;
const PAUSE_MS = 150;
const VALUE_LENGTH_MAX = 200;
// The end of the text before the caret: a name, and perhaps a colon and the start of a value.
const TERM = /(?<=^|[\s(])([-+!]?)("[^"]*"|[^\s():"-][^\s():"]*)(?:(:=?)("[^"]*|[^\s()"<>[{]*))?$/;
const [box, list] = [byId("search"), byId("suggestions")];
// The search on the screen, whose fields and events are the first source of suggestions.
let search = {};
let options = [];
let active = -1;
let request;

export const completeFrom = (shown) => (search = shown);

async function suggest() {
  close();
  const found = box.value.slice(0, box.selectionStart).match(TERM);
  const isQuoted = found && box.value.slice(0, found.index).split('"').length % 2 === 0;
  if (!found || isQuoted || /[^\s)]/.test(box.value[box.selectionStart] ?? "") || !search.fields) return;
  const [, sign, written, colon, start] = found;
  const [name, begin] = [written.replaceAll('"', "").toLowerCase(), found.index + sign.length];
  const nameOf = ({ keys }) => keys.join(".");
  if (!colon) {
    const place = (field) => nameOf(field).toLowerCase().indexOf(name);
    const fields = search.fields.filter((one) => place(one) >= 0).sort((a, b) => Boolean(place(a)) - Boolean(place(b)) || b.present - a.present);
    return show(fields.slice(0, SHOWN).map((one) => ({ label: nameOf(one), text: `${quoted(nameOf(one))}:`, begin })));
  }
  const field = search.fields.find((one) => nameOf(one).toLowerCase() === name);
  if (!field) return;
  const prefix = start.replace(/^"/, "").toLowerCase();
  function offer(rows) {
    const fits = (text) => text.length <= VALUE_LENGTH_MAX && text.toLowerCase().startsWith(prefix);
    const values = [...new Set(rows.map(({ value }) => value))].filter((one) => fits(textOf(one))).slice(0, SHOWN);
    show(values.map((value) => ({ label: textOf(value) || '""', text: `${termOf(field.keys, value)} `, begin })));
  }
  const sampled = sampledValues(search.events, field.path);
  offer(sampled);
  if (options.length === SHOWN || !field.sql || field.type !== "VARCHAR") return;
  const { signal } = (request = new AbortController());
  await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  // Without the server's values, those of the events on the screen still help.
  const more = !signal.aborted && (await query(search.settings + completionSql(search.period, field, prefix, SHOWN), { signal }).catch(() => {}));
  if (more && !signal.aborted) offer([...sampled, ...more.rows]);
}

function show(wanted, chosen = active) {
  [options, active] = [wanted, chosen];
  const option = ({ label }, index) =>
    h("li", { id: `suggestion-${index}`, role: "option", "aria-selected": String(index === active), onclick: () => accept(index) }, clipped(label, 100));
  list.replaceChildren(...options.map(option));
  list.hidden = !options.length;
  if (active < 0) box.removeAttribute("aria-activedescendant");
  else box.setAttribute("aria-activedescendant", `suggestion-${active}`);
}

function close() {
  request?.abort();
  show([], -1);
}

function accept(index) {
  box.setRangeText(options[index].text, options[index].begin, box.selectionStart, "end");
  suggest();
}

box.oninput = suggest;
box.onblur = box.onclick = close;
// The box keeps the focus during a click on a suggestion.
list.onpointerdown = (event) => event.preventDefault();
box.onkeydown = (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.isComposing) return;
  if (step && options.length) show(options, (step > 0 ? active + 1 : Math.max(active, 0) - 1 + options.length) % options.length);
  else if (active >= 0 && (event.key === "Enter" || event.key === "Tab")) accept(active);
  else return void (/^(Enter|Escape|Arrow\w+|Home|End)$/.test(event.key) && close());
  event.preventDefault();
};
