"""Some rows of many segments, and their values, which are read for all segments at once."""

from array import array
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import AbstractContextManager, nullcontext
from itertools import chain, filterfalse, starmap
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.catalog.members import LIST, list_path
from leaf.compiled import page_loops, page_source
from leaf.compiled.page_loops import Malformed, integers, run, zeros
from leaf.compiled.page_source import BLOCK_BITS, PAGE_BITS, ROW_BITS, ROW_MASK
from leaf.format.pages import PAGE_ROWS, UNDECODABLE
from leaf.format.segment_meta import TEMPLATES, TERMS, ZONES, suffix
from leaf.format.shredding import member_type, table_of
from leaf.format.skeletons import restored_rows, restored_without_columns
from leaf.format.zonemap import Zones
from leaf.remote.reading import CONTEXT
from leaf.segment.columns import TOUCHED_SHARE
from leaf.segment.raw_blocks import ZONE_FIELDS, RawColumn, fetch
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment

Positions = NDArray[np.int64]
_Column = Sequence[RawColumn]
"""One column in each segment."""
_Located: TypeAlias = "tuple[list[bytes], array[int], array[int], array[int]]"
"""For each run of values its page, address and end, and the index of each value in its page."""
Announce = Callable[[int], None]
"""Is told how many values of members are going to be read. It may raise to prevent that."""

_VALUES_MAX: Final = 1 << 19
_PAGES_MAX: Final = 1 << 11
_TEXT_BYTES_MAX: Final = 64 << 20
"""These bound the memory of one read. Beyond them, each segment is read by itself."""
_JSON_ROWS_MAX: Final = 1 << 10
_PICKED_MIN: Final = 64
"""With more rows in each segment, columns that are decoded already are not read again."""
_DECODED_PER_PICKED: Final = 2
"""Decoding so many pages of numbers costs as much as caching one page in its stored form."""
_STRING_BYTES: Final = 64
_ELEMENTS: Final = 8
"""First guesses at the size of a string and of a list."""
_FACTS: Final = attrgetter("facts")
_FILLERS: Final = attrgetter("fillers")
_LIST_HEAD_BYTES: Final = 4
_PAGE_MASK: Final = (1 << PAGE_BITS) - 1
_NO_OFFSETS: Final = pa.py_buffer(bytes(4))
_STRING: Final = pa.string()
_BOOL: Final = pa.bool_()
_DATE: Final = pa.date32()


def _ignore(_: int) -> None:
    pass


class Lists(NamedTuple):
    """The lists of some rows: the buffers of an Arrow list array, and the rows of the elements."""

    buffers: list[pa.Buffer | None]
    elements: "SegmentRows"


class SegmentRows:
    """Rows of some segments of one shard, in any order. Methods raise AlderError(CORRUPT).

    A position is an index into ``segments``, shifted by ROW_BITS, plus a row of that segment. For
    member columns, the rows are elements of lists.
    """

    __slots__ = ("_known", "_lists", "positions", "rows_count", "segments")

    def __init__(self, segments: Sequence[Segment], positions: Positions) -> None:
        self.segments: Final = segments
        self.positions: Final = positions
        self.rows_count: Final = len(positions)
        self._known: dict[str, pa.Array] = {}
        self._lists: dict[str, Lists] = {}

    @classmethod
    def of(cls, found: Sequence[tuple[Segment, Positions]]) -> "SegmentRows":
        """Joins the rows of single segments."""
        parts = [rows + (at << ROW_BITS) for at, (_, rows) in enumerate(found)]
        return cls([one for one, _ in found], np.concatenate([np.empty(0, np.int64), *parts]))

    def __len__(self) -> int:
        return len(self.positions)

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

    def values(self, names: Iterable[str], announce: Announce = _ignore) -> Mapping[str, pa.Array]:
        """The values of stored columns by name, of those that the compiled loops can read.

        The column TEMPLATES has the number of each row's template in its segment.
        """
        count, known = len(self.positions), self._known
        names = [*filterfalse(known.__contains__, dict.fromkeys(names))]
        if not (0 < count * len(names) <= _VALUES_MAX and page_loops.are_loaded()):
            return known
        is_dense = count > _PICKED_MIN * len(self.segments) and TEMPLATES not in names
        if is_dense and all(one.has_cached(name) for one in self.segments for name in names):
            return known
        try:
            return self._pick(names, announce)
        except Malformed:
            return known

    def _pick(self, names: Sequence[str], announce: Announce) -> Mapping[str, pa.Array]:
        """Raises Malformed."""
        every, width, known = raw_columns(self.segments, names), len(self.segments), self._known
        numbers, strings, skeletons = list[_Column](), list[_Column](), dict[str, list[str]]()
        for at, name in enumerate(names):
            own = every[at * width : (at + 1) * width]
            if not all(map(_FACTS, own)):
                continue
            if isinstance(kind := own[0].kind, pa.ListType):
                known[name] = _read_lists(own, kind, self.positions)
            elif kind != _STRING:
                numbers.append(own)
            elif not name.startswith("json:"):
                strings.append(own)
            elif self._picks_json(own):
                strings.append(own)
                if fillers := [*dict.fromkeys(chain(*map(_FILLERS, own)))]:
                    skeletons[name] = fillers
        if numbers or strings:
            found = _read(numbers, strings, self.positions)
            texts = [*map(found.pop, skeletons)]
            known.update(found)
            for (name, fillers), one in zip(skeletons.items(), texts, strict=True):
                known[name] = self._restored(one, fillers, announce)
        return known

    def _picks_json(self, column: _Column) -> bool:
        """False if the rows lie in many pages, which each segment then restores and caches."""
        if self.rows_count > _JSON_ROWS_MAX:
            return False
        if self.rows_count <= _PICKED_MIN * len(column):
            return True
        return self.rows_count * TOUCHED_SHARE < sum(one.meta.pages for one in column if one.meta)

    def _restored(self, texts: pa.Array, fillers: Sequence[str], announce: Announce) -> pa.Array:
        """Fills in skeletons. Raises Malformed."""
        if (found := restored_without_columns(texts)) is not None:
            return found
        try:
            return restored_rows(texts, self.member_values(fillers, announce))
        except UNDECODABLE:
            raise Malformed from None

    def lists(self, path: str) -> Lists:
        """The lists at a path, which are in the rows or in their elements at any depth.

        A segment that does not store their lengths has nulls. Raises Malformed, also for too many.
        """
        if path not in self._lists:
            rows = self.lists(above).elements if (above := list_path(path)) else self
            buffers, elements = [None, _NO_OFFSETS], zeros(0)
            if rows.rows_count:
                columns = raw_columns(self.segments, [f"{LIST}:{path}"])
                buffers, (_, _, _, elements) = _open_lists(columns, rows.positions, False)
            own = SegmentRows(self.segments, np.frombuffer(elements, np.int64))
            self._lists[path] = Lists(buffers, own)
        return self._lists[path]

    def member_values(self, names: Sequence[str], announce: Announce) -> dict[str, pa.Array]:
        """The values of member columns in the elements of the rows' lists.

        A segment that does not store a column has nulls. Raises Malformed, also for too many.
        """
        if CONTEXT.get().reading:
            _request_dictionaries(self.segments, names)
        tables: dict[str, list[str]] = {}
        for name in names:
            tables.setdefault(table_of(name), []).append(name)
        found: dict[str, pa.Array] = {}
        cells = 0
        for table, own in tables.items():
            rows = self.lists(table).elements
            announce(cells := cells + rows.rows_count * len(own))
            if cells > _VALUES_MAX:
                raise Malformed
            if rows.rows_count:
                found |= rows._pick(own, announce)
            else:
                found |= {name: pa.nulls(0, member_type(name)) for name in own}
        if not found.keys() >= {*names}:
            raise Malformed
        return {name: found[name] for name in names}


def _request_dictionaries(segments: Sequence[Segment], names: Sequence[str]) -> None:
    """Requests the heads of dictionaries, so that they arrive while list lengths are read."""
    for segment in (one for one in segments if one.blocks.location):
        columns = segment.stored_meta.columns
        unopened = (columns.get(name) for name in names if name not in segment.raw_columns)
        segment.blocks.request([suffix(one.number, TERMS) for one in unopened if one and one.coded])


def raw_columns(segments: Sequence[Segment], names: Sequence[str]) -> list[RawColumn]:
    """Each named column in each segment. Raises AlderError(CORRUPT)."""
    found = [one.raw_columns.get(name) for name in names for one in segments]
    if all(found):
        return found  # type: ignore[return-value]
    # A column begins with the head of its dictionary, which a step without rows requests.
    steps = (Step(one, np.empty(0, np.int64)) for one in segments)
    with nullcontext() if CONTEXT.get().plan else reading_ahead(steps, names):
        return [
            one.raw_columns.get(name) or one.raw_column(name) for name in names for one in segments
        ]


def _read(
    numbers: Sequence[_Column], strings: Sequence[_Column], positions: Positions
) -> dict[str, pa.Array]:
    """Reads numbers, and then strings. Raises Malformed, also for too many."""
    every, known = [*numbers, *strings], {}
    columns = [*chain(*every)]
    facts = integers(b"".join(map(_FACTS, columns)))
    count, width, first = len(positions), len(every), len(numbers)
    cells, segments = count * width, len(columns) // width
    addresses = zeros(cells)
    ends, places, values = addresses[:], addresses[:], addresses[:]
    valid = bytearray(cells)
    located = addresses, ends, places, facts, positions, values, valid, count, segments
    if first or page_source.CODES in facts[:: page_source.FACTS]:
        runs = run(page_source.locate, *located, 0, width, 0)
        arrays = _pages(columns, addresses[:runs]), addresses, ends, places
        run(page_source.pick_numbers, values, values, valid, *arrays, facts, runs)
    if strings:
        runs = run(page_source.locate, *located, first, width, 1)
        arrays = _pages(columns, addresses[:runs]), addresses, ends, places
        starts, text = _pick_strings(valid, arrays, first * count, cells)
    for at, column in enumerate(columns[::segments]):
        begin, end, kind = at * count, (at + 1) * count, column.kind
        bitmap = _packed(valid[begin:end]) if valid.find(0, begin, end) >= 0 else None
        if at < first:
            buffers = [_numbers(values[begin:end], kind)]
        else:
            buffers = [starts.slice(4 * (at - first) * count, 4 * count + 4), text]
        known[column.name] = pa.Array.from_buffers(kind, count, [bitmap, *buffers])
    return known


def _read_lists(columns: Sequence[RawColumn], kind: pa.ListType, positions: Positions) -> pa.Array:
    """Reads a column of lists. Raises Malformed, also if there are too many elements."""
    are_strings = kind.value_type == _STRING
    own, located = _open_lists(columns, positions, are_strings)
    runs, total = len(located[0]), len(located[3])
    present = bytearray(total + 1)
    if not total:
        child = pa.nulls(0, kind.value_type)
        return pa.Array.from_buffers(kind, len(positions), own, children=[child])
    if are_strings:
        buffers = [*_pick_strings(present, located, 0, total)]
    else:
        values, facts = zeros(total), integers(b"".join(map(_FACTS, columns)))
        run(page_source.pick_numbers, values, values, present, *located, facts, runs)
        buffers = [_numbers(values, kind.value_type)]
    child = pa.Array.from_buffers(kind.value_type, total, [_bitmap(present[:total]), *buffers])
    return pa.Array.from_buffers(kind, len(positions), own, children=[child])


def _open_lists(
    columns: Sequence[RawColumn], positions: Positions, are_strings: bool
) -> tuple[list[pa.Buffer | None], _Located]:
    """The buffers of some lists, and where their elements are. Raises Malformed.

    In a column of lists, these are in the same pages. A column of lengths gives their positions.
    """
    if not all(map(_FACTS, columns)):
        raise Malformed
    count, facts = len(positions), integers(b"".join(map(_FACTS, columns)))
    addresses, ends, places, valid = zeros(count), zeros(count), zeros(count), bytearray(count)
    located = addresses, ends, places, facts, positions, places, valid, count, len(columns)
    runs = run(page_source.locate, *located, 0, 1, int(are_strings))
    pages, offsets = _pages(columns, addresses[:runs]), bytearray(4 * count + 4)
    element_ends, elements, total = zeros(runs), zeros(0), _ELEMENTS * count
    head, firsts = _LIST_HEAD_BYTES * isinstance(columns[0].kind, pa.ListType), zeros(runs)
    for at, address in enumerate(() if head else addresses[:runs]):
        if before := columns[segment := address >> BLOCK_BITS].starts:
            firsts[at] = (segment << ROW_BITS) + before[address & _PAGE_MASK]
    while total > len(elements):
        if total > _VALUES_MAX:
            raise Malformed
        elements, starts = zeros(total), firsts[:]
        opened = offsets, valid, starts, element_ends, elements, pages, ends, places
        total = run(page_source.open_lists, *opened, runs, total, head)
    pages = [page[start:] for page, start in zip(pages, starts, strict=True)]
    buffers = [_bitmap(valid), pa.py_buffer(offsets)]
    return buffers, (pages, addresses, element_ends, elements[:total])


def _pages(columns: Sequence[RawColumn], addresses: Sequence[int]) -> list[bytes]:
    if len(addresses) > _PAGES_MAX and len(set(addresses)) > _PAGES_MAX:
        raise Malformed
    return fetch(columns, addresses)


def _pick_strings(
    valid: bytearray, located: Sequence[Sized], first: int, end: int
) -> tuple[pa.Buffer, pa.Buffer]:
    """The offsets and the text of the values from ``first`` to ``end``."""
    offsets, text = bytearray(4 * (end - first + 1)), bytearray()
    size, runs = (end - first + 1) * _STRING_BYTES, len(located[0])
    while size > len(text):
        if size > _TEXT_BYTES_MAX:
            raise Malformed
        text = bytearray(size)
        size = run(page_source.pick_strings, text, offsets, valid, *located, first, runs, size)
    del text[size:]
    return pa.py_buffer(offsets), pa.py_buffer(text)


def _numbers(values: "array[int]", kind: pa.DataType) -> pa.Buffer:
    if kind == _BOOL:
        return _packed(np.asarray(values))
    return pa.py_buffer(np.asarray(values).astype(np.int32) if kind == _DATE else values)


def _bitmap(valid: bytearray) -> pa.Buffer | None:
    return _packed(valid) if 0 in valid else None


def _packed(flags: bytearray | Positions) -> pa.Buffer:
    return pa.py_buffer(np.packbits(np.asarray(flags), bitorder="little"))
