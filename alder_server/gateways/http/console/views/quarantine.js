// Records that could not be decoded, and redriving or dropping them.
import { call, get } from "../shared/api.js";
import { form, h, showDialog, toast } from "../shared/dom.js";
import { count, counted } from "../shared/values.js";
import { action, heading, link, table } from "./parts.js";

const PAGE = 100;
const pathOf = (name, rest, options) =>
  `collections/${encodeURIComponent(name)}/quarantine${rest}?${new URLSearchParams(options)}`;

export async function quarantine(options, update) {
  const affected = (await get("status")).collections.filter((one) => one.quarantined);
  const top = heading("Quarantine", "Records that could not be decoded wait here. Fix the cause, then redrive them.");
  if (!affected.length) return [top, table("Records", [], [], "No record is in quarantine.")];
  const { name } = affected.find((one) => one.name === options.get("name")) ?? affected[0];
  const after = name === options.get("name") && options.get("after");
  const { records } = await get(pathOf(name, "", after ? { after } : {}));
  const choices = affected.map((one) => {
    const choice = link("quarantine", { name: one.name }, `${one.name} · ${count(one.quarantined)}`);
    return Object.assign(choice, { className: "chip", ariaCurrent: one.name === name });
  });
  const actions = ({ position: only }) => [
    action("Show", `Show ${only}`, () => show(name, only), update),
    " ",
    action("Redrive", `Redrive ${only}`, () => redrive(name, { only }), update),
    " ",
    action("Drop", `Drop ${only}`, async () => offerDrop(name, `the record ${only}`, { only }, update), update),
  ];
  const columns = [
    ["Position", ({ position }) => position],
    ["Reason", ({ reason }) => reason, "long"],
    ["Record", ({ value }) => h("code", {}, value), "long"],
    ["Actions", actions, "number"],
  ];
  const all = action("Redrive all", `Redrive all of ${name}`, () => redrive(name, {}), update);
  const dropAll = action("Drop all", `Drop all of ${name}`, async () => offerDrop(name, "all records", {}, update), update);
  return [
    top,
    h("div", { class: "row" }, choices, h("span", { class: "end" }, all, " ", dropAll)),
    table("Records", records, columns, "No further records."),
    h(
      "div",
      { class: "row" },
      after && link("quarantine", { name }, "First page"),
      records.length === PAGE && link("quarantine", { name, after: records.at(-1).position }, "Next page"),
    ),
  ];
}

async function show(name, only) {
  const [record] = (await get(pathOf(name, "", { only }))).records;
  if (!record) return "The record has left the quarantine.";
  showDialog(only, h("pre", { tabindex: 0 }, record.value));
  return "";
}

// Repeats a request for each page of records. Returns how many it changed, and how many stay in quarantine.
async function changePages(name, route, verb, options) {
  let [changed, left] = [0, 0];
  for (let page = options; page; ) {
    toast(`${verb}: ${counted(changed + left, "record")} so far…`);
    const { records } = await call("POST", pathOf(name, route, page));
    const failed = records.filter(({ reason }) => reason).length;
    [changed, left] = [changed + records.length - failed, left + failed];
    page = !options.only && records.length && { after: records.at(-1).position };
  }
  return [changed, left];
}

async function redrive(name, options) {
  const [applied, left] = await changePages(name, "/redrive", "Redriving", options);
  return `${counted(applied, "record")} applied, ${count(left)} still in quarantine.`;
}

function offerDrop(name, what, options, update) {
  async function drop() {
    const [dropped] = await changePages(name, "/drop", "Dropping", options);
    dialog.close();
    toast(`Dropped ${counted(dropped, "record")}.`);
    update();
  }
  const effect = h("p", {}, "A dropped record leaves the quarantine, and can't be redriven.");
  const dialog = showDialog(`Drop ${what} of ${name}?`, form(effect, "Drop", drop));
  return "";
}
