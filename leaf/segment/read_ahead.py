"""Requests the columns that an operator is going to read from object storage, ahead of need.

An operator describes its reads as steps, one for each segment. The plan costs nothing until a read
misses the disk cache. From then on, a window of the following steps is requested in parallel. A
plan is only a hint: what it lacks is fetched when it is read.
"""

import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from leaf.format import keyspace
from leaf.format.segment_meta import META_SUFFIX, PAGE, TEMPLATES, TERMS, ColumnMeta, sparse_names
from leaf.format.segment_object import Layout, Places
from leaf.remote.reading import (
    CONTEXT,
    HELD_BYTES_MAX,
    REQUEST_BYTES_MAX,
    Reading,
    Wanted,
    reading_for,
    request_blocks,
)
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.reader import Segment

WINDOW_BYTES: Final = HELD_BYTES_MAX // 2
STEP_BYTES_MAX: Final = WINDOW_BYTES // 2
"""Of a larger step, only the first pages of each column are requested ahead."""
_MANY_ROWS: Final = 32
"""For fewer rows, or fewer than a dictionary has pages, single pages cost less than all."""
_DOCUMENT_COLUMNS_MAX: Final = 200
"""If a segment has more columns, a few documents use only some of them."""
_ELEMENTS_SHARE: Final = 16
"""Columns of elements or entries are requested whole, if at least 1/N of the rows are needed."""
_LEARNED_SHARE: Final = 16
"""A read of 1/N of a column that the plan lacks adds the column to the later steps."""
_FIRST_PAGE: Final = np.zeros(1, np.int64)
Rows = NDArray[np.int64]


class Step(NamedTuple):
    """Ascending rows of a segment, or None for all its rows."""

    segment: Segment
    rows: Rows | None


class ReadAhead:
    """The plan to read the same columns in some steps. Implements Plan. Thread-safe."""

    def __init__(self, steps: Iterable[Step], names: Iterable[str], may_stop: bool = False) -> None:
        """``steps`` is read when needed. If the reader ``may_stop`` early, the window grows."""
        self._unread: Iterable[Step] | None = steps
        self._steps: list[Step] = []
        self._positions: dict[int, int] = {}
        self._names = dict.fromkeys(names)
        self._steps_max = 1 if may_stop else None
        self._costs: dict[int, int] = {}
        """The bytes that were requested for each step so far."""
        self._position = -1
        self._lock = threading.Lock()

    def reached(self, reading: Reading, wanted: Wanted, lacking: Sequence[int]) -> None:
        """Requests the window that begins with the segment of ``wanted``."""
        with self._lock:
            if self._unread is not None:
                self._steps = [one for one in self._unread if one.segment.blocks.location]
                self._positions = {one.segment.scope: at for at, one in enumerate(self._steps)}
                self._unread = None
            if (position := self._positions.get(wanted.scope)) is None:
                return
            if self._learns(self._steps[position], wanted.layout, lacking):
                self._costs.clear()
            elif position in self._costs and position <= self._position:
                return
            self._position = max(position, self._position)
            self._request_from(position, reading)

    def _request_from(self, first: int, reading: Reading) -> None:
        size_bytes, end = 0, len(self._steps)
        if self._steps_max is not None:
            end, self._steps_max = min(end, first + self._steps_max), 2 * self._steps_max
        for at in range(first, end):
            if size_bytes + STEP_BYTES_MAX // 2 > WINDOW_BYTES:
                break
            if at not in self._costs:
                blocks = self._steps[at].segment.blocks
                layout = blocks.layout()
                places, whole_bytes = _places(self._steps[at], self._names, layout)
                if at == first and self._steps_max is None:
                    expected = whole_bytes * _rows(self._steps) // max(1, _rows([self._steps[at]]))
                    reading.expected_bytes = max(reading.expected_bytes, expected)
                self._costs[at] = reading.request(blocks.wanted(layout, places.tolist()))
            size_bytes += self._costs[at]

    def _learns(self, step: Step, layout: Layout, lacking: Sequence[int]) -> bool:
        number, part = layout.extent_of(lacking[0])
        if part not in (PAGE, TERMS) or _rows([step]) < _MANY_ROWS:
            return False
        columns = step.segment.stored_meta.columns
        known = {meta.number for _, meta in _stored_columns(step, self._names)}
        if number in known or len(lacking) * _LEARNED_SHARE < len(layout.extent(number, part)):
            return False
        name = next(name for name, meta in columns.items() if meta.number == number)
        is_new = name not in self._names
        self._names[name] = None
        return is_new


class ColumnStream:
    """Reads the column blocks of a segment for a merge, which takes them about in their order."""

    def __init__(self, blocks: SegmentBlocks) -> None:
        self._blocks = blocks
        self._requested = range(0)
        """The offsets in the object at which a read needs no further request."""

    def __call__(self, key: bytes) -> bytes:
        """Reads a block that must exist. Raises AlderError."""
        blocks = self._blocks
        if blocks.location and key != META_SUFFIX:
            layout = blocks.layout()
            (place,) = layout.directory.places([key])
            if place >= 0 and (offset := layout.offsets.item(place)) not in self._requested:
                self._requested = range(offset, offset + REQUEST_BYTES_MAX // 2)
                places = layout.columns_after(place, REQUEST_BYTES_MAX)
                request_blocks(blocks.wanted(layout, places.tolist()))
        return blocks.block(keyspace.COLUMNS, key)


def reading_ahead(steps: Iterable[Step], names: Iterable[str]) -> AbstractContextManager[None]:
    """Gives the reads in a ``with`` block a plan."""
    return reading_for(CONTEXT.get().reading, ReadAhead(steps, names))


def _rows(steps: Iterable[Step]) -> int:
    return sum(one.segment.rows if one.rows is None else len(one.rows) for one in steps)


def _stored_columns(step: Step, names: Iterable[str]) -> Iterator[tuple[str, ColumnMeta]]:
    """The stored columns from which the named ones are read."""
    segment, found = step.segment, dict[str, None]()
    columns = segment.stored_meta.columns
    for name in names:
        if name == DOCUMENTS:
            is_wide = len(segment.ordinary) > _DOCUMENT_COLUMNS_MAX and _rows([step]) < _MANY_ROWS
            fields = (one for one in segment.ordinary if not one.startswith("_") and not is_wide)
            found |= dict.fromkeys([TEMPLATES, DOCUMENTS, *fields])
        elif name in columns:
            found[name] = None
        elif segment.has(name):
            found |= dict.fromkeys(sparse_names(name.partition(":")[0]))
    return ((name, columns[name]) for name in found if name in columns)


def _places(step: Step, names: Iterable[str], layout: Layout) -> tuple[Places, int]:
    """The blocks of a step to request, and the size of all its blocks."""
    segment, count, extents = step.segment, _rows([step]), [np.empty(0, np.intp)]
    ordinary = {*segment.ordinary}
    for name, meta in _stored_columns(step, names):
        if name not in ordinary and count * _ELEMENTS_SHARE < segment.rows:
            continue
        if meta.coded:
            terms = layout.extent(meta.number, TERMS)
            pages = None if count >= max(_MANY_ROWS, len(terms)) else _FIRST_PAGE
            extents.append(layout.extent(meta.number, TERMS, pages))
        if not segment.has_cached(name):
            rows = step.rows if name in ordinary else None
            extents.append(
                layout.extent(meta.number, PAGE, None if rows is None else rows // meta.page_rows)
            )
    size_bytes = int(layout.directory.sizes[np.concatenate(extents)].sum())
    share = STEP_BYTES_MAX / max(size_bytes, STEP_BYTES_MAX)
    places = np.sort(np.concatenate([one[: int(np.ceil(share * len(one)))] for one in extents]))
    return places[~layout.resident[places]], size_bytes
