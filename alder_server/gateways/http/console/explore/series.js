// The parts of the histogram's bars. Nothing here touches the DOM.
//
// A split has `series`, from the bottom of a bar up, each with a `label` and a `tone` or a `colour`.
// `divide(row)` returns how many events of a row of histogramSql() belong to which of them.
import { GREY, PALETTE } from "../shared/colours.js";
import { LEVEL, toneOf, TONES } from "./levels.js";

export const SERIES_MAX = 7;
// The values become literals in a statement, whose length is limited.
const VALUE_LENGTH_MAX = 1000;
// These would look like warnings and errors.
const WARM = PALETTE.slice(2, 4);

const tones = Object.keys(TONES);
export const BY_LEVEL = {
  series: tones.map((tone) => ({ label: TONES[tone], tone })),
  divide: ({ level, events }) => [[tones.indexOf(toneOf(level)), events]],
};

// `rows` has the field's most frequent values as text.
export function splitByValues(field, rows) {
  const values = rows.map(({ value }) => value).filter((value) => value !== null && value.length <= VALUE_LENGTH_MAX).slice(0, SERIES_MAX);
  const isLevel = LEVEL.test(field.path);
  const colours = PALETTE.filter((one) => one !== GREY && !(isLevel && WARM.includes(one)));
  // By name, so that two values keep their colours when a live update swaps their ranks.
  const sorted = values.toSorted();
  function lookOf(value) {
    const tone = isLevel ? toneOf(value) : "other";
    const isFirstOfTone = tone !== "other" && sorted.find((one) => toneOf(one) === tone) === value;
    return isFirstOfTone ? { tone } : { colour: colours[sorted.indexOf(value)] };
  }
  const rest = [{ label: "other", tone: "rest", isRest: true }, { label: "no value", tone: "missing", isRest: true }];
  return {
    field,
    values,
    series: [...values.map((value) => ({ label: value || '""', ...lookOf(value) })), ...rest],
    divide: ({ value, events, with_value: present }) => [
      [value === null ? values.length : values.indexOf(value), present],
      [values.length + 1, events - present],
    ],
  };
}
