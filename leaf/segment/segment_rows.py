"""Some rows of many segments, and their values, which are read for all segments at once."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from itertools import chain, starmap
from operator import attrgetter
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.compiled import page_loops, page_source
from leaf.compiled.page_loops import Malformed, integers, run, zeros
from leaf.compiled.page_source import BLOCK_BITS, PAGE_BITS, ROW_BITS, ROW_MASK
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import ZONES
from leaf.format.zonemap import Zones
from leaf.remote.reading import CONTEXT
from leaf.rows.pushed_rows import column_type
from leaf.segment.raw_blocks import ZONE_FIELDS, RawColumn, fetch
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment

Positions = NDArray[np.int64]

_VALUES_MAX: Final = 1 << 19
_PAGES_MAX: Final = 1 << 11
_TEXT_BYTES_MAX: Final = 64 << 20
"""These bound the memory of one read. Beyond them, each segment is read by itself."""
_PICKED_MIN: Final = 64
"""With more rows in each segment, columns that are decoded already are not read again."""
_DECODED_PER_PICKED: Final = 2
"""Decoding so many pages of numbers costs as much as caching one page in its stored form."""
_STRING_BYTES: Final = 64
_STRING: Final = pa.string()
_BOOL: Final = pa.bool_()
_DATE: Final = pa.date32()


class SegmentRows:
    """Rows of some segments of one shard, in any order. Methods raise AlderError(CORRUPT).

    A position is an index into ``segments``, shifted by ROW_BITS, plus a row of that segment.
    """

    __slots__ = ("_known", "positions", "segments")

    def __init__(self, segments: Sequence[Segment], positions: Positions) -> None:
        self.segments: Final = segments
        self.positions: Final = positions
        self._known: dict[str, pa.Array] = {}

    @classmethod
    def of(cls, found: Sequence[tuple[Segment, Positions]]) -> "SegmentRows":
        """Joins the rows of single segments."""
        parts = [rows + (at << ROW_BITS) for at, (_, rows) in enumerate(found)]
        return cls([one for one, _ in found], np.concatenate([np.empty(0, np.int64), *parts]))

    def __len__(self) -> int:
        return len(self.positions)

    rows_count = property(__len__)

    def __add__(self, other: "SegmentRows") -> "SegmentRows":
        if not (len(self.positions) and len(other.positions)):
            return self if len(self.positions) else other
        moved = other.positions + (len(self.segments) << ROW_BITS)
        return SegmentRows(
            [*self.segments, *other.segments], np.concatenate([self.positions, moved])
        )

    def taken(self, which: Positions | NDArray[np.bool_] | slice) -> "SegmentRows":
        """Some of the rows, by their indexes or by a mask."""
        return SegmentRows(self.segments, np.ascontiguousarray(self.positions[which]))

    def by_segment(self) -> Iterator[tuple[Segment, Positions]]:
        """Yields each segment that has any of the rows, with those rows in ascending order."""
        positions = np.sort(self.positions)
        ends = positions.searchsorted(np.arange(len(self.segments) + 1) << ROW_BITS)
        for at in np.flatnonzero(np.diff(ends)).tolist():
            yield self.segments[at], positions[ends[at] : ends[at + 1]] & ROW_MASK

    def reading(self, names: Iterable[str]) -> AbstractContextManager[None]:
        """Announces that a ``with`` block reads these columns, for segments in object storage."""
        return reading_ahead(starmap(Step, self.by_segment()), names)

    def zones(self, name: str) -> Zones | None:
        """The zone of each row, in a column of numbers; None if some segment has no such zones."""
        columns = raw_columns(self.segments, [name])
        if not all(chain(*map(attrgetter("facts", "meta"), columns))):
            return None
        blocks = fetch(
            columns, range(ZONES << PAGE_BITS, len(columns) << BLOCK_BITS, 1 << BLOCK_BITS)
        )
        every = np.frombuffer(b"".join(blocks), np.int64).reshape(-1, ZONE_FIELDS)
        zones = (self.positions & ROW_MASK) // PAGE_ROWS
        if len(blocks) > 1:
            sizes = [0, *[len(one) // (8 * ZONE_FIELDS) for one in blocks]]
            zones += np.add.accumulate(sizes)[self.positions >> ROW_BITS]
        rows, nulls, known, lows, highs = every.take(zones, 0).T
        if name.startswith("float:"):
            lows, highs = lows.view(np.float64), highs.view(np.float64)
        return Zones(rows, nulls, known != 0, lows, highs)

    def prefers_decoded(self, name: str) -> bool:
        """True if decoding a column costs less than picking the rows from its stored pages."""
        if len(self.positions) <= _PICKED_MIN * len(self.segments):
            return False
        unread = [one for one in self.segments if not one.has_cached(name)]
        pages = 1 + np.count_nonzero(np.diff(self.positions // PAGE_ROWS))
        is_cheap = sum(one.rows for one in unread) <= _DECODED_PER_PICKED * PAGE_ROWS * pages
        return bool(is_cheap) and all(one.is_narrow(name) for one in unread)

    def values(self, names: Sequence[str]) -> list[pa.Array] | None:
        """The values of stored columns, by compiled loops; None if these can't read all of them."""
        if self._known and self._known.keys() >= {*names}:
            return [*map(self._known.__getitem__, names)]
        count, kinds = len(self.positions), [*map(column_type, names)]
        if not (page_loops.are_loaded() and 0 < count * len(names) <= _VALUES_MAX):
            return None
        if count > _PICKED_MIN * len(self.segments) and all(
            one.has_cached(name) for one in self.segments for name in names
        ):
            return None
        order = sorted(range(len(names)), key=[one == _STRING for one in kinds].__getitem__)
        columns = raw_columns(self.segments, [names[at] for at in order])
        try:
            found = _read(columns, [kinds[at] for at in order], self.positions)
        except Malformed:
            return None
        if found is None:
            return None
        self._known.update(zip(map(names.__getitem__, order), found, strict=True))
        return [*map(self._known.__getitem__, names)]


def raw_columns(segments: Sequence[Segment], names: Sequence[str]) -> list[RawColumn]:
    """Each named column in each segment. Raises AlderError(CORRUPT)."""
    found = [one.raw_columns.get(name) for name in names for one in segments]
    if all(found):
        return cast("list[RawColumn]", found)
    # A column begins with the head of its dictionary, which a step without rows requests.
    steps = (Step(one, np.empty(0, np.int64)) for one in segments)
    with nullcontext() if CONTEXT.get().plan else reading_ahead(steps, names):
        return [
            one.raw_columns.get(name) or one.raw_column(name) for name in names for one in segments
        ]


def _read(
    columns: Sequence[RawColumn], kinds: Sequence[pa.DataType], positions: Positions
) -> list[pa.Array] | None:
    """Reads numbers and codes, and then strings. These must be the last of the columns."""
    facts = integers(b"".join([one.facts for one in columns]))
    if len(facts) < page_source.FACTS * len(columns):
        return None
    count, width, first = len(positions), len(kinds), len(kinds) - kinds.count(_STRING)
    cells, segments = count * width, len(columns) // width
    addresses, ends, places, values = zeros(cells), zeros(cells), zeros(cells), zeros(cells)
    valid = bytearray(cells)
    located = addresses, ends, places, facts, positions, values, valid, count, segments
    if first or page_source.CODES in facts[:: page_source.FACTS]:
        if (runs := run(page_source.locate, *located, 0, width, 0)) > _PAGES_MAX:
            return None
        pages = fetch(columns, addresses[:runs])
        arrays = values, values, valid, pages, addresses, ends, places, facts
        run(page_source.pick_numbers, *arrays, runs)
    if first < width:
        runs = run(page_source.locate, *located, first, width, 1)
        if runs > _PAGES_MAX and len(set(addresses[:runs])) > _PAGES_MAX:
            return None
        pages, strings = fetch(columns, addresses[:runs]), cells - first * count
        offsets, text, size = bytearray(4 * strings + 4), bytearray(), strings * _STRING_BYTES
        while size > len(text):
            if size > _TEXT_BYTES_MAX:
                return None
            text = bytearray(size)
            texts = text, offsets, valid, pages, addresses, ends, places
            size = run(page_source.pick_strings, *texts, first * count, runs, size)
        del text[size:]
        starts, data = pa.py_buffer(offsets), pa.py_buffer(text)
    numbers, found = pa.py_buffer(values), []
    for at, kind in enumerate(kinds):
        begin, end = at * count, (at + 1) * count
        bitmap = _packed(valid[begin:end]) if valid.find(0, begin, end) >= 0 else None
        if at >= first:
            buffers = [starts.slice(4 * (begin - first * count), 4 * count + 4), data]
        elif kind == _BOOL:
            buffers = [_packed(np.asarray(values[begin:end]))]
        elif kind == _DATE:
            buffers = [pa.py_buffer(np.asarray(values[begin:end]).astype(np.int32))]
        else:
            buffers = [numbers.slice(8 * begin, 8 * count)]
        found.append(pa.Array.from_buffers(kind, count, [bitmap, *buffers]))
    return found


def _packed(flags: bytearray | Positions) -> pa.Buffer:
    return pa.py_buffer(np.packbits(np.asarray(flags), bitorder="little"))
