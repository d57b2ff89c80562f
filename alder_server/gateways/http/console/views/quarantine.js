// Records that could not be decoded, and trying them again.
import { call, get } from "../shared/api.js";
import { h, showDialog, toast } from "../shared/dom.js";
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
  ];
  const columns = [
    ["Position", ({ position }) => position],
    ["Reason", ({ reason }) => reason, "long"],
    ["Record", ({ value }) => h("code", {}, value), "long"],
    ["Actions", actions, "number"],
  ];
  const all = action("Redrive all", `Redrive all of ${name}`, () => redrive(name, {}), update);
  return [
    top,
    h("div", { class: "row" }, choices, h("span", { class: "end" }, all)),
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

async function redrive(name, options) {
  let [tried, applied] = [0, 0];
  for (let page = options; page; ) {
    toast(`Redriving: ${counted(tried, "record")} so far…`);
    const { records } = await call("POST", pathOf(name, "/redrive", page));
    tried += records.length;
    applied += records.filter(({ reason }) => !reason).length;
    page = !options.only && records.length && { after: records.at(-1).position };
  }
  return `${counted(applied, "record")} applied, ${count(tried - applied)} still in quarantine.`;
}
