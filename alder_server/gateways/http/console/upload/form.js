// The steps of loading one file: preview, choice of the collection, progress, outcome.
import { LOCAL_ZONE } from "../explore/zone.js";
import { get } from "../shared/api.js";
import { forget } from "../shared/catalog.js";
import { errorNotice, h, notice, toast } from "../shared/dom.js";
import { bytes, count } from "../shared/values.js";
import { outcomeOf, previewOf } from "./report.js";
import { queryable, send } from "./requests.js";

const PARTLY = "Some rows may be stored. Load the same file again to add the rest, without duplicates.";
const TIME_LABELS = new Map([["", "Time of loading"], ["auto", "Found in each row"]]);
const NAME_RULE = "Use up to 63 of the letters a to z, digits and _, with no digit first.";
const fill = (parent, ...children) => parent.replaceChildren(...children.flat().filter(Boolean));

// Empty if a collection's name can't have the file's letters. What is left of them could be the same for unrelated files.
function nameOf(file) {
  const stem = file.name.toLowerCase().replace(/\.(gz|zstd?|zip)$/, "").replace(/(?<=.)\.[^.]*$/, "");
  const letters = stem.normalize("NFKD").replace(/\p{M}/gu, "");
  const words = /(?![a-z])\p{L}/u.test(letters) ? [] : (letters.match(/[a-z0-9]+/g) ?? []);
  return words.join("_").slice(0, 55).replace(/^\d/, "t_$&");
}

function field(title, control, hint) {
  control.setAttribute("aria-describedby", (hint.id = `${control.id}-hint`));
  return h("div", {}, h("label", { for: control.id }, title), control, hint);
}

// Fills the dialog. Returns a function that says whether the file is being loaded.
export function uploadForm(dialog, file) {
  const plain = { autocomplete: "off", spellcheck: "false", oninput: update };
  const name = h("input", { id: "upload-name", ...plain, value: nameOf(file), required: true, pattern: "[A-Za-z_]\\w{0,62}" });
  const time = h("select", { id: "upload-time", onchange: () => ((timePath = time.value), update()) });
  const zone = h("input", { id: "upload-zone", ...plain, list: "upload-zones" });
  const zones = h("datalist", { id: "upload-zones" }, Intl.supportedValuesOf("timeZone").map((value) => h("option", { value })));
  const options = h("input", { id: "upload-options", ...plain, placeholder: "Detected from the file" });
  const [nameHint, timeHint, zoneHint] = [h("small", { "aria-live": "polite" }), h("small", {}), h("small", {})];
  const fields = h(
    "fieldset",
    {},
    field("Collection", name, nameHint),
    field("Event time", time, timeHint),
    field("Time zone", zone, zoneHint),
    field("Read options", options, h("small", {}, "For example: dates=day-first types=zip:text,id:text")),
    zones,
  );
  const [report, failure] = [h("div", { class: "upload-report" }), h("div", { role: "alert" })];
  const [bar, status] = [h("progress", { "aria-label": "Progress" }), h("span", { class: "muted", role: "status" })];
  // Cancel appears where Load was, so it ignores the second click of a double click.
  const cancel = h("button", { type: "button", onclick: ({ detail }) => detail > 1 || running.abort() }, "Cancel");
  const submit = h("button", { class: "primary" });
  const actions = h("div", { class: "row end" });
  const form = h("form", {}, report, fields, failure, h("div", { class: "row upload-footer" }, bar, status, actions, cancel, submit));
  let collections = [];
  let preview, timePath, running, isSending, isStored;
  let copy = ""; // The server stores a file once for each value.

  const existing = () => collections.find((one) => one.name.toLowerCase() === name.value.toLowerCase());
  // A preview stores nothing, so it need not wait for a name.
  const request = () => ({ file, name: existing()?.name ?? (name.value || "new_collection"), options: options.value });
  const isPreviewed = () => preview?.options === options.value;

  function update() {
    const old = existing();
    const paths = preview?.columns.map((one) => one.name) ?? [];
    const likely = preview?.time_paths ?? [];
    const chosen = (old ? old.time_path : timePath) ?? "";
    fill(time, [...new Set([...likely, "", ...paths, chosen])].map((value) => h("option", { value }, TIME_LABELS.get(value) ?? value)));
    time.value = chosen;
    time.disabled = Boolean(old) || !preview;
    const isDoubtful = preview && chosen && !(chosen === "auto" ? likely.length : likely.includes(chosen));
    const usual = old ? "Set by the collection." : "Becomes the _time of each row.";
    timeHint.textContent = isDoubtful ? "The first rows seem to have no time there." : usual;
    timeHint.className = isDoubtful ? "upload-caution" : "";
    Object.assign(zone, { disabled: Boolean(old), placeholder: old ? "" : "UTC" }, old && { value: "" });
    zoneHint.textContent = old ? "Set by the collection." : `For times without an offset. Yours is ${LOCAL_ZONE}.`;
    const effect = old ? `${old.name} exists. The rows are appended.` : "Creates a new collection.";
    nameHint.textContent = name.validity.patternMismatch || !name.value ? NAME_RULE : effect;
    nameHint.className = old || !name.value || name.validity.patternMismatch ? "upload-caution" : "";
    submit.textContent = isPreviewed() ? (old ? "Append" : "Load") : "Preview";
    fields.disabled = Boolean(running);
    fields.hidden = isStored;
    bar.hidden = cancel.hidden = !running;
    submit.hidden = Boolean(running || isStored);
  }

  function progress(text, fraction = 1) {
    status.textContent = text;
    if (fraction < 1) bar.value = fraction;
    else bar.removeAttribute("value");
  }

  const onSent = (part) => progress(part < 1 ? `Sending ${bytes(file.size)}…` : "Reading the file…", part);

  function onLine({ stored, documents }) {
    if (stored >= 0) progress(`Stored ${count(stored)} of ${count(documents)}`, stored / documents);
  }

  async function read(signal) {
    preview = null;
    fill(report);
    ({ collections } = await get("catalog"));
    const found = await send("files/preview", request(), { signal, onSent });
    preview = { ...found, options: options.value };
    if (timePath !== "" && !found.columns.some((one) => one.name === timePath)) [timePath] = found.time_paths;
    fill(report, previewOf(found));
  }

  async function load(signal) {
    const wanted = { ...request(), timePath: !existing() && (timePath || "_log_time"), zone: zone.value.trim() };
    const headers = { accept: "application/x-ndjson", "idempotency-key": copy };
    isSending = true;
    const result = await send("files", wanted, { signal, headers, onSent, onLine }).finally(forget);
    [isSending, isStored] = [false, true];
    fill(report, h("div", { role: "alert" }, outcomeOf(wanted.name, result)));
    update();
    progress("Indexing…");
    const mayQuery = await queryable(wanted.name, result.positions, signal);
    if (!mayQuery) report.append(notice("warn", `You lack the privilege to query ${wanted.name}.`));
    fill(
      actions,
      result.repeated === result.documents && copyButton(),
      mayQuery && h("a", { class: "primary", href: `#explore?table=${wanted.name}`, onclick: () => dialog.close() }, `Explore ${wanted.name}`),
    );
  }

  const copyButton = () => h("button", { type: "button", onclick: loadCopy }, "Append a second copy");

  function loadCopy() {
    [copy, isStored] = [String(Date.now()), false];
    fill(report, previewOf(preview));
    run(load);
  }

  async function run(step) {
    const { signal } = (running = new AbortController());
    fill(failure);
    fill(actions);
    onSent(0);
    update();
    cancel.focus();
    try {
      await step(signal);
    } catch (error) {
      const isRepeat = Boolean(error.details?.repeated);
      if (isRepeat) fill(actions, copyButton());
      // The server checks the request and the whole file before it stores anything.
      const isRefused = ["INVALID_ARGUMENT", "LIMIT", "UNKNOWN_COLLECTION", "ALREADY_EXISTS"].includes(error.reason) || isRepeat;
      const cure = isStored ? "The rows are stored, but queries may not see them yet." : isSending && !isRefused && PARTLY;
      fill(failure, signal.aborted ? notice("warn", "Cancelled. ", cure) : errorNotice({ message: error.message, cure }));
      if (!dialog.open && cure) toast(cure);
    }
    running = isSending = status.textContent = null;
    update();
    (isStored ? (actions.querySelector("a") ?? dialog.querySelector("button")) : name.value ? submit : name).focus();
    if (failure.firstChild) dialog.scrollTop = dialog.scrollHeight;
  }

  form.onsubmit = (event) => {
    event.preventDefault();
    run(isPreviewed() ? load : read);
  };
  dialog.addEventListener("close", () => running?.abort());
  dialog.append(form);
  run(read);
  return () => isSending;
}
