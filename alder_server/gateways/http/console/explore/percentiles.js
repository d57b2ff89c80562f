// The distribution of a numeric field.
import { h } from "../shared/dom.js";
import { grouped, numberOf, textOf } from "../shared/values.js";
import { PERCENTILES } from "./statements.js";

const NAMES = ["min", ...PERCENTILES.map((one) => `p${one}`), "max"];

// Integers keep all digits. The title of a cell has those of other numbers.
function numberText(value) {
  if (/^-?\d+$/.test(textOf(value))) return grouped(value);
  const number = numberOf(value);
  const isExtreme = number && (Math.abs(number) < 1e-4 || Math.abs(number) >= 1e15);
  const digits = { maximumSignificantDigits: 5, maximumFractionDigits: 0, roundingPriority: "morePrecision" };
  return number.toLocaleString("en-US", isExtreme ? { notation: "scientific" } : digits);
}

// Without a result yet, the table has its final height, so that the fields below don't jump.
export function percentileTable({ row, isEstimate, error } = {}) {
  if (error) return h("p", { class: "danger" }, error.message);
  if (row?.low === null) return null;
  const values = row && [row.low, ...row.percentiles, row.high];
  function entry(name, index) {
    const isRough = isEstimate && name.startsWith("p");
    const title = values && (isRough ? `Estimated: ${textOf(values[index])}` : textOf(values[index]));
    return h("div", {}, h("dt", {}, name), h("dd", { title }, values ? `${isRough ? "≈" : ""}${numberText(values[index])}` : "…"));
  }
  return h("dl", { class: "percentiles", "data-key": "percentiles" }, NAMES.map(entry));
}
