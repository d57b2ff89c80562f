"""Divides the records of a collection into ranges with about equal numbers of rows.

The first and the last range are open, so the ranges cover all rows even if the counts are wrong.
"""

from itertools import pairwise
from typing import Annotated, Final, NamedTuple

import numpy as np
import pyarrow as pa
from msgspec import Meta

from aggregator.reads.plan import State
from alder.catalog.field_types import quote
from alder.catalog.positions import PositionVector
from alder.v1 import common_pb2, leaf_pb2

PART_ROWS: Final = 500_000
PARTS_MAX: Final = 10_000
_LENT_PART_ROWS_MIN: Final = 1_000
_SPANS_PER_PART: Final = 8
_SPANS_MAX: Final = 100_000
_DENSE_SHARE: Final = 0.9
_SYSTEM: Final = '"\\system"'


class Record(NamedTuple):
    """The location of a record."""

    source: str
    partition: Annotated[int, Meta(ge=0, lt=1 << 31)]
    offset: Annotated[int, Meta(ge=0, lt=1 << 62)]


class Part(NamedTuple):
    """The rows of ``table`` from the record ``begin`` up to ``end``; None is no bound.

    A part without a table is the whole result.
    """

    table: str = ""
    begin: Record | None = None
    end: Record | None = None

    def record_range(self) -> leaf_pb2.RecordRange:
        """The bounds, for leaves."""
        begin, end = (
            one and common_pb2.Position(source=one[0], partition=one[1], next_offset=one[2])
            for one in (self.begin, self.end)
        )
        return leaf_pb2.RecordRange(begin=begin, end=end)


def count_parts(wanted: int, rows: int, is_lent: bool) -> int:
    """The number of parts for a table. ``wanted`` is an upper bound, or 0 for none."""
    count = min(wanted or -(-rows // PART_ROWS), rows, PARTS_MAX)
    if is_lent:
        # Small parts, or their exact number, would reveal how many rows a view hides, and where.
        coarse_rows = 1 << max(rows.bit_length() - 1, 0)
        count = min(wanted or -(-coarse_rows // PART_ROWS), coarse_rows // _LENT_PART_ROWS_MIN)
    return max(1, min(count, PARTS_MAX))


def dense_spans(state: State, cut: PositionVector) -> pa.Table | None:
    """One span for each partition if nearly all records are rows; otherwise None.

    A span is a range of offsets with its number of rows, as in the result of :func:`spans_sql`.
    """
    newest = max((sum(one.offsets.values()) for one in state.positions.values()), default=0)
    if not (state.only_appended and _DENSE_SHARE * newest <= state.rows_stored <= newest):
        return None
    keys = sorted(key for key in cut if cut[key])
    ends = [cut[key] for key in keys]
    columns = [[key[0] for key in keys], [key[1] for key in keys], [0] * len(keys), ends, ends]
    return pa.table(columns, ["source", "part", "first", "after", "n"])


def spans_sql(collection: str, state: State, cut: PositionVector, count: int) -> str:
    """A SELECT that counts the rows in spans of offsets. It reads only the row ids."""
    width = max(
        state.rows_stored // (count * _SPANS_PER_PART), sum(cut.offsets.values()) // _SPANS_MAX, 1
    )
    offset = f"{_SYSTEM}._offset"
    return (
        f"SELECT {_SYSTEM}._source AS source, {_SYSTEM}._partition AS part, "
        f"min({offset}) AS first, max({offset}) + 1 AS after, count(*) AS n "
        f"FROM {quote(collection)} GROUP BY 1, 2, {offset} // {width} ORDER BY 1, 2, 3"
    )


def divide_spans(table: str, spans: pa.Table, count: int) -> list[Part]:
    """Up to ``count`` parts, assuming that rows are evenly spread within each span."""
    if not spans.num_rows:
        return [Part(table)]
    ends = np.cumsum(spans["n"].to_numpy())
    targets = [int(ends[-1]) * number // count for number in range(1, count)]
    chosen = ends.searchsorted(targets, "right")
    bounds = set()
    for target, at, span in zip(targets, chosen, spans.take(chosen).to_pylist(), strict=True):
        rows_before = target - (int(ends[at]) - span["n"])
        offset = span["first"] + rows_before * (span["after"] - span["first"]) // span["n"]
        bounds.add(Record(span["source"], span["part"], offset))
    # The bounds must ascend in the order that leaves use, whatever that of the spans is.
    return [Part(table, begin, end) for begin, end in pairwise([None, *sorted(bounds), None])]
