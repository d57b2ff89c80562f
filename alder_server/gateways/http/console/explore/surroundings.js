// The events just before and after one event, whatever the search and its filters are.
import { query } from "../shared/api.js";
import { errorNotice, h, labelled, patch, showDialog } from "../shared/dom.js";
import { clipped, textOf } from "../shared/values.js";
import { eventsOf } from "./documents.js";
import { neighboursSql, offsetSql, placeSql, termOf } from "./statements.js";

const STEP = 10;
const SIDE_MAX = 500;

// `tableOf(events, isCurrent)` draws events, which it gets newest first, like the main list.
export function showSurroundings(search, event, tableOf) {
  const { source, time, settings, pin } = search;
  const shared = [...event.fields.values()].filter(({ values }) => values.length === 1 && textOf(values[0]).length < 200);
  const terms = shared.map(({ keys, values }) => termOf(keys, values[0]));
  const choices = [h("option", { value: "" }, "all events"), terms.map((value) => h("option", { value }, clipped(value, 60)))];
  const only = h("select", { onchange: () => load(STEP) }, choices);
  const content = h("div", { class: "surroundings" }, "Searching…");
  let request;

  async function load(size) {
    request?.abort();
    const { signal } = (request = new AbortController());
    const run = (sql) => query(settings + sql, { signal, pin });
    try {
      const offset = source.isView ? undefined : (await run(offsetSql(source, time, event))).rows[0]?.position;
      const [place] = (await run(placeSql(source, time, { ...event, offset }, only.value))).rows;
      if (!place) throw new Error("This event can't be found again. Choose another value, or repeat the search.");
      const side = (isNewer) => run(neighboursSql(source, time, { ...event, offset, ...place }, only.value, isNewer, size + !isNewer));
      const [newer, older] = (await Promise.all([true, false].map(side))).map((result) => eventsOf(source, result, true));
      const isSame = (one) => (source.isView ? textOf(one.document) === textOf(event.document) : one.id === event.id);
      const hasMore = size < SIDE_MAX && (newer.length === size || older.length > size);
      const more = h("button", { onclick: () => load(Math.min(SIDE_MAX, size * 3)) }, "Show more");
      patch(content, tableOf([...newer.reverse(), ...older], isSame), hasMore && more);
      content.querySelector("[aria-current]")?.scrollIntoView({ block: "center" });
    } catch (error) {
      if (!signal.aborted) patch(content, errorNotice(error));
    }
  }

  showDialog("Surrounding events", labelled("Among", only), content).addEventListener("close", () => request.abort());
  load(STEP);
}
