"""Fetches the stored values of some rows of a shard, for all their segments and columns at once."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import lru_cache, partial
from itertools import filterfalse, islice
from operator import call
from typing import Final

import pyarrow as pa

from alder_common.fragments.derived_columns import derived_column
from leaf.format.segment_meta import TEMPLATES
from leaf.remote.reading import CONTEXT
from leaf.rows.pushed_rows import column_type
from leaf.scan.row_values import ValueReader
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows, stored_column

type Values = pa.Array | pa.ChunkedArray
BRIEF_VALUES: Final = 1 << 12
"""To read more values may take long."""


def fetch_values(
    rows: SegmentRows | SelectedRows, names: Sequence[str], reader: ValueReader
) -> Mapping[str, Values]:
    """The values of stored columns in at least one row, by name. Raises AlderError(CORRUPT).

    The result lacks the column TEMPLATES unless the compiled loops have read it.
    """
    cancellation, cells = reader.cancellation, rows.rows_count * len(names)
    if isinstance(rows, SelectedRows):
        if isinstance(rows.part, Segment) or cells > BRIEF_VALUES or any(map(_is_derived, names)):
            cancellation.may_take_long()
        return {name: stored_column(rows, name) for name in names if name != TEMPLATES}
    reading, plan = CONTEXT.get()
    if reading and not plan:
        with rows.reading(names):
            return fetch_values(rows, names, reader)
    picked, unread = [*filterfalse(_is_derived, names)], 0
    if cells > BRIEF_VALUES:
        cancellation.will_process(cells)
        others = [name for name in picked if name != TEMPLATES]
        unread = sum(one.rows for one in rows.segments if not all(map(one.has_cached, others)))
        picked = [name for name in picked if name == TEMPLATES or not rows.prefers_decoded(name)]
    known = rows.values(picked, partial(announce_values, reader))
    if missing := [*dict.fromkeys(filterfalse({*known, TEMPLATES}.__contains__, names))]:
        return {**known, **dict(_by_segment(rows, missing, reader, unread))}
    return known


def reading_rows(
    rows: SegmentRows | SelectedRows, names: Sequence[str]
) -> AbstractContextManager[None]:
    """Announces that a ``with`` block reads these columns, for segments in object storage."""
    if isinstance(rows, SegmentRows):
        return rows.reading(names)
    steps = [Step(rows.part, rows.rows)] if isinstance(rows.part, Segment) else []
    return reading_ahead(steps, names)


def announce_values(reader: ValueReader, count: int) -> None:
    """Call this before reading some values of members. Raises NeedsThread."""
    if count > BRIEF_VALUES:
        reader.cancellation.may_take_long()


def selections(rows: SegmentRows) -> Iterator[SelectedRows]:
    """The rows of each segment, in the order of their positions."""
    return (SelectedRows(segment, own) for segment, own in rows.by_segment())


def _by_segment(
    rows: SegmentRows, names: Sequence[str], reader: ValueReader, unread: int
) -> Iterator[tuple[str, pa.ChunkedArray]]:
    """Reads each column in each segment by itself; on all cores if many rows are ``unread``."""
    reader.cancellation.may_take_long()
    parts, order = list(selections(rows)), rows.positions.argsort()
    places = None if (order[1:] > order[:-1]).all() else pa.array(order.argsort())
    reads = [partial(stored_column, part, name) for name in names for part in parts]
    pieces = iter(reader.map(call, reads, unread))
    for name in names:
        chunks = [chunk for piece in islice(pieces, len(parts)) for chunk in piece.chunks]
        column = pa.chunked_array(chunks, column_type(name))
        yield name, column if places is None else column.take(places)


@lru_cache(1 << 12)
def _is_derived(column: str) -> bool:
    return derived_column(column.partition(":")[2]) is not None
