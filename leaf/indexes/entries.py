"""The entries of an index: pairs of a value and its row.

In a column of lists, each element is an entry, so a row may have several entries, as in
PostgreSQL's GIN indexes of arrays. An element that occurs several times in a list has only one
entry. NULL values and NULL elements have no entry.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import decode_dictionary
from alder_common.arrays.buffers import valid_rows, validity
from leaf.format.sorting import run_starts

_ROW_BITS: Final = 32


@dataclass(frozen=True, slots=True)
class Entries:
    """Pairs of a value and its row: ``values[i]`` is in row ``rows[i]``.

    Rows ascend, and no pair occurs twice. Values are never null; booleans are stored as integers.
    """

    values: pa.Array
    rows: NDArray[np.uint32]


@dataclass(frozen=True, slots=True)
class Checked:
    """The result of verifying an index: how many entries were compared, and any fault found.

    ``fault`` describes the fault, and is empty if the index is correct. The description may contain
    the placeholder ``{row}``. The attribute ``row`` is the row number to insert there.
    """

    entries: int
    fault: str = ""
    row: int | None = None


CONTRADICTING: Final = Checked(0, "its entries contradict each other")


def entries_of(values: pa.Array, first_row: int = 0) -> Entries:
    """Returns the (value, row) pairs of a column slice. The slice starts at ``first_row``."""
    if pa.types.is_list(values.type):
        encoded, rows = list_entries(values)
        found = decode_dictionary(encoded)
    else:
        found, rows = _as_indexed(values.drop_null()), valid_rows(values)
    return Entries(found, rows + np.uint32(first_row))


def list_entries(lists: pa.Array) -> tuple[pa.DictionaryArray, NDArray[np.uint32]]:
    """The values and the rows of a list column's entries."""
    elements = _as_indexed(lists.flatten())
    encoded = elements.drop_null().dictionary_encode()
    lengths = np.asarray(pc.list_value_length(lists).fill_null(0))
    rows = np.arange(len(lists)).repeat(lengths)[validity(elements)]
    pairs = np.sort(rows << _ROW_BITS | np.asarray(encoded.indices))
    pairs = pairs[run_starts(pairs)]
    found = pa.DictionaryArray.from_arrays(pairs.astype(np.int32), encoded.dictionary, safe=False)
    return found, (pairs >> _ROW_BITS).astype(np.uint32)


def _as_indexed(values: pa.Array) -> pa.Array:
    return values.cast(pa.int64()) if pa.types.is_boolean(values.type) else values


def compared(stored: Entries, expected: Entries) -> Checked:
    """Verifies an index by comparing its stored entries with the entries expected from the column.

    The stored entries may be in any order.
    """
    count = len(pc.unique(stored.values))
    if not np.isin(stored.rows, expected.rows).all():
        return Checked(count, "it refers to rows that do not exist or have no value")
    missing = np.setdiff1d(expected.rows, stored.rows)
    if len(missing):
        return Checked(count, "no entry leads to {row}", int(missing[0]))
    if len(stored.rows) != len(expected.rows):
        return Checked(
            count, "its number of entries differs from the number of values in the column"
        )
    one, other = _ordered(stored), _ordered(expected)
    equal = pc.equal(one.values, other.values.cast(one.values.type))
    different = np.flatnonzero((one.rows != other.rows) | ~np.asarray(equal))
    if len(different):
        row = int(one.rows[different[0]])
        return Checked(count, "{row} is indexed under the wrong value", row)
    return Checked(count)


def _ordered(entries: Entries) -> Entries:
    """Sorts entries by row, then by value."""
    table = pa.table({"rows": entries.rows, "values": entries.values})
    order = pc.sort_indices(table, [("rows", "ascending"), ("values", "ascending")])
    return Entries(entries.values.take(order), entries.rows[np.asarray(order)])
