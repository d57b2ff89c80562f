"""Columns for a subset of a batch's rows, and functions that combine such subsets."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np
import pyarrow as pa

from tailer.decode.model import Mask, RowIndices, make_table


@dataclass(frozen=True, slots=True)
class Part:
    """A subset of a batch's rows: their ascending indices, and their columns by column name."""

    rows: RowIndices
    columns: dict[str, pa.Array]

    def filter(self, mask: Mask) -> Part:
        """Keeps the rows where the mask is set, and drops columns that become all null."""
        selection = pa.array(mask)
        columns = {name: column.filter(selection) for name, column in self.columns.items()}
        filled = {
            name: column for name, column in columns.items() if column.null_count < len(column)
        }
        return Part(self.rows[mask], filled)


def join_parts(parts: Sequence[Part]) -> tuple[RowIndices, pa.Table]:
    """Concatenates consecutive subsets of a batch's rows.

    Returns the row indices, and a table whose columns are sorted by name.
    """
    parts = [part for part in parts if len(part.rows)]
    if len(parts) == 1:
        rows, names = parts[0].rows, sorted(parts[0].columns)
        return rows, make_table(names, [parts[0].columns[name] for name in names], len(rows))
    types = _types(parts)
    # Missing columns share their nulls, so that rare fields of a long batch cost little memory.
    nulls = cache(pa.nulls)
    names = sorted(types)
    columns: list[pa.ChunkedArray] = []
    for name in names:
        chunks = [
            part.columns[name] if name in part.columns else nulls(len(part.rows), types[name])
            for part in parts
        ]
        columns.append(pa.chunked_array(chunks, types[name]))
    rows = np.concatenate([np.zeros(0, dtype=np.int64), *(part.rows for part in parts)])
    return rows, make_table(names, columns, len(rows))


def _types(parts: Sequence[Part]) -> dict[str, pa.DataType]:
    return {name: column.type for part in parts for name, column in part.columns.items()}
