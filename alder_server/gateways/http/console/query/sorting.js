// Sorts the rows of a result by one column. NULL comes last in both directions, as in SQL.
import { isNumeric, textOf } from "../shared/values.js";

export function sorted(rows, column, isDescending) {
  const sign = isDescending ? -1 : 1;
  const entries = rows.map((row) => ({ row, ...keyOf(row[column.name], column) }));
  const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0);
  entries.sort((a, b) => compare(a.rank, b.rank) || sign * compare(a.key, b.key));
  return entries.map(({ row }) => row);
}

// In a column of mixed types, numbers come before strings.
function keyOf(value, column) {
  if (value === null) return { rank: 2, key: 0 };
  const text = textOf(value);
  // A double can't tell large integers apart. The decimals of a column all have the same scale.
  if (isNumeric(column) && !["FLOAT", "DOUBLE"].includes(column.type)) return { rank: 0, key: BigInt(text.replace(".", "")) };
  // An infinite float arrives as a string. So does NaN, which sorts after the numbers, as in SQL.
  const isInfinite = isNumeric(column) && text.endsWith("Infinity");
  if (typeof value === "number" || JSON.isRawJSON(value) || isInfinite) return { rank: 0, key: Number(text) };
  // With its Z, a whole second would follow its own fractions.
  return { rank: 1, key: column.type.startsWith("TIMESTAMP") ? text.replace("Z", "") : text };
}
