"""Some rows of many segments, and their values, which are read for all segments at once."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from itertools import chain, filterfalse, starmap
from operator import attrgetter
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.catalog.members import LIST, list_path
from leaf.compiled.page_loops import Malformed, zeros
from leaf.compiled.page_source import ROW_BITS, ROW_MASK
from leaf.format.pages import PAGE_ROWS, UNDECODABLE
from leaf.format.segment_meta import TEMPLATES, TERMS, suffix
from leaf.format.shredding import member_type, table_of
from leaf.format.skeletons import restored_rows, restored_without_columns
from leaf.remote.reading import CONTEXT
from leaf.segment.columns import TOUCHED_SHARE
from leaf.segment.page_reader import VALUES_MAX, Column, Positions, open_lists, read_values
from leaf.segment.raw_blocks import RawColumn
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment

Announce = Callable[[int], None]
"""A callback that gets the number of member values before they are read. It may raise."""

_JSON_ROWS_MAX: Final = 1 << 10
_PICKED_MIN: Final = 128
"""With more rows in each segment, columns that are decoded already are not read again."""
_DECODED_PER_PICKED: Final = 2
"""Decoding so many pages of numbers costs as much as caching one page in its stored form."""
_FILLERS: Final = attrgetter("fillers")
_NO_OFFSETS: Final = pa.py_buffer(bytes(4))


def _ignore(_: int) -> None:
    pass


class Lists(NamedTuple):
    """The lists of some rows: the buffers of an Arrow list array, and the rows of the elements."""

    buffers: list[pa.Buffer | None]
    elements: SegmentRows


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
    def of(cls, found: Sequence[tuple[Segment, Positions]]) -> SegmentRows:
        """Joins the rows of single segments."""
        parts = [rows + (at << ROW_BITS) for at, (_, rows) in enumerate(found)]
        return cls([one for one, _ in found], np.concatenate([np.empty(0, np.int64), *parts]))

    @classmethod
    def among(cls, segments: Sequence[Segment], positions: Positions) -> SegmentRows:
        """The rows at some positions, with only those segments that have any."""
        used, places = np.unique(positions >> ROW_BITS, return_inverse=True)
        own = places << ROW_BITS | positions & ROW_MASK
        return cls([*map(segments.__getitem__, used.tolist())], own)

    def __len__(self) -> int:
        return len(self.positions)

    def taken(self, which: Positions | NDArray[np.bool_] | slice) -> SegmentRows:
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
        if not 0 < count * len(names) <= VALUES_MAX:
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
        columns, skeletons = list[Column](), dict[str, list[str]]()
        for at, name in enumerate(names):
            own = every[at * width : (at + 1) * width]
            if not name.startswith("json:"):
                columns.append(own)
            elif self._picks_json(own):
                columns.append(own)
                if fillers := [*dict.fromkeys(chain(*map(_FILLERS, own)))]:
                    skeletons[name] = fillers
        found = read_values(columns, self.positions)
        texts = {name: found.pop(name) for name in skeletons if name in found}
        known.update(found)
        for name, one in texts.items():
            known[name] = self._restored(one, skeletons[name], announce)
        return known

    def _picks_json(self, column: Column) -> bool:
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
                buffers, (_, _, _, elements) = open_lists(columns, rows.positions, False)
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
            if cells > VALUES_MAX:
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
