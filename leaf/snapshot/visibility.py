"""Decides which rows of a shard are visible at a cut (invariant I4).

A row is visible if the cut includes it, and it is neither deleted nor expired at that cut.

A cut that includes all archived tombstones, as the cut of a current query does, takes each
segment's bitmap as it is, and adds the rows of the recent tombstones. The writer has found these
for the newest cut (:mod:`leaf.snapshot.located_tombstones`). An earlier cut builds bitmaps of its
own, and may have to read the archive.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray
from pyroaring import FrozenBitMap

from alder_common.telemetry.metrics import Cache, count_lookup
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import DeletedRows, Mask, TombstoneBlock, before, is_member
from leaf.segment.dead_rows import NO_ROWS, DeadRows, bitmap_of, bitmap_of_ids, united
from leaf.segment.page_cache import ENTRY_BYTES
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.snapshot.located_tombstones import name_of
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.view import ShardView

_IDS_AT_ONCE: Final = 1 << 20
_LAST_KEY: Final = b"dead"
_EMPTY: Final = NO_ROWS.serialize()
_NO_ROWS: Final = np.empty(0, np.int64)


class _Last(NamedTuple):
    """The dead rows of a segment in the last query, and what they were made of."""

    archived: FrozenBitMap
    recent: Mapping[int, FrozenBitMap]
    dead: DeadRows


class Summary(NamedTuple):
    """The segments that may have visible rows, as a mask and as positions, and those of the tail.

    ``rows_max`` is an upper bound of all visible rows.
    """

    filled: Mask
    places: Sequence[int]
    tail: Sequence[SelectedRows]
    rows_max: int


class Visibility:
    """The rows of a snapshot at one cut. Methods may raise AlderError(CORRUPT).

    ``ends`` has, for each source partition, the first row id after the cut. ``oldest_us`` is the
    oldest event time that has not expired, or None if rows never expire. ``hidden`` are the sorted
    ids of further rows to leave out.
    """

    def __init__(
        self, view: ShardView, ends: RowIds, oldest_us: int | None, hidden: RowIds = _NO_ROWS
    ) -> None:
        # A snapshot keeps the visibility of its newest cut, so a reference to it would be a cycle.
        self.segments, self.streams, self.tombstones = view.segments, view.streams, view.tombstones
        self._chunks, self._erased = view.tail, view.erasures.hidden
        if len(hidden):
            self._erased = np.union1d(self._erased, hidden)
        self.tail_rows: Final = view.tail_rows
        self.ends: Final = ends
        self.oldest_us: Final = oldest_us
        self.needed: Mask | None = None
        """The segments that will be asked for, if known. An earlier cut reads only these."""
        self.derived: Final[dict[Hashable, Any]] = {}
        """What searches have computed for this cut."""
        self._archive = archive = view.tombstones.archive
        self.is_current = not archive.runs or bool(before(archive.last_deleters, ends).all())
        is_newest = all(before(one.last_deleters, ends).all() for one in view.tombstones.recent)
        self._located = view.tombstones.ready if is_newest and not len(self._erased) else {}

    @cached_property
    def _recent(self) -> Sequence[DeletedRows]:
        return [one for one in self._recent_rows() if len(one.row_ids)]

    @cached_property
    def rows_max(self) -> NDArray[np.int64]:
        """For each segment, an upper bound of its visible rows. Reads no block."""
        return self._rows_at_most()

    def _rows_at_most(self) -> NDArray[np.int64]:
        segments, dead = self.segments, self._archive.dead
        found = segments.rows
        if dead and self.is_current:
            counts = (len(dead.get(one.number, ())) for one in segments)
            found = found - segments.derived(
                self._archive.identity, lambda: np.fromiter(counts, np.int64)
            )
        if not segments:
            return found
        if self.oldest_us is not None:
            found = found * (segments.time_highs_us >= self.oldest_us)
        return found * segments.any_before(self.ends)

    def rows_count(self) -> int:
        """The number of visible rows. Reads only the segments that are partly visible."""
        unknown = self._unknown_counts()
        parts: list[Segment | MemtableChunk] = [*self.segments.chosen(unknown), *self._chunks]
        return int(self.rows_max[~unknown].sum()) + sum(self.of(one).rows_count for one in parts)

    @cached_property
    def summary(self) -> Summary:
        """What every query needs to know first."""
        tail, filled = [*map(self.of, self._chunks)], self.rows_max > 0
        rows = int(self.rows_max.sum()) + sum([one.rows_count for one in tail])
        return Summary(filled, np.flatnonzero(filled).tolist(), tail, rows)

    @cached_property
    def partly_visible(self) -> frozenset[int]:
        """The positions of the segments that may have visible and invisible rows."""
        partly = self._unknown_counts() | (self.rows_max < self.segments.rows)
        return frozenset(np.flatnonzero(partly).tolist())

    def _unknown_counts(self) -> Mask:
        """The segments that may have fewer visible rows than ``rows_max``."""
        segments, partly = self.segments, self.segments.any_after(self.ends)
        if self._located:
            located = (bool(self._located.get(one.number, True)) for one in segments)
            partly = partly | np.fromiter(located, np.bool_, len(segments))
        for one in () if self._located else self._recent:
            partly = partly | segments.may_have(one.row_ids)
        if self.oldest_us is not None:
            partly = partly | (segments.time_lows_us < self.oldest_us)
        return (partly | (not self.is_current)) & (self.rows_max > 0)

    def of(self, part: MemtableChunk | Segment) -> SelectedRows:
        """Selects the visible rows of a segment or of a chunk of the live tail."""
        oldest_us, mask = self.oldest_us, None
        if oldest_us is not None and part.time_high_us < oldest_us:
            return SelectedRows(part, _NO_ROWS)
        if not before(part.last_row_ids, self.ends).all():
            mask = before(part.row_ids(), self.ends)
        if oldest_us is not None and part.time_low_us < oldest_us:
            mask = (part.times() >= oldest_us) & (True if mask is None else mask)
        dead = None
        if isinstance(part, Segment):
            dead = self.dead_in(part)
        elif (located := self._located.get(part.identity)) is not None:
            dead = DeadRows(located) if located else None
        elif self._recent:
            mask = ~self._dead_in_tail(part.row_ids()) & (True if mask is None else mask)
        rows = None if mask is None or mask.all() else np.flatnonzero(mask)
        return SelectedRows(part, None, dead).narrowed(rows)

    def hidden_in(self, part: MemtableChunk | Segment) -> tuple[bytes, bytes]:
        """Two serialized bitmaps that together have the rows of a part that are not visible.

        The first has those of archived tombstones, which may be many and rarely change.
        """
        located, has_expired = self._located.get(name_of(part)), self._may_have_expired(part)
        is_inside = (
            self.is_current and not has_expired and before(part.last_row_ids, self.ends).all()
        )
        if is_inside and located is not None:
            archived = (
                self._archive.serialized(part.number) if isinstance(part, Segment) else _EMPTY
            )
            return archived, located.serialize()
        visible = self.of(part)
        if visible.dead is not None:
            return _EMPTY, visible.dead.bitmap.serialize()
        return _EMPTY, bitmap_of(visible.numbers()).flip(0, part.rows).serialize()

    @property
    def hidden_before_us(self) -> int | None:
        """No row is hidden for its age unless it is older than this; None if none is."""
        return self.oldest_us

    def _may_have_expired(self, part: MemtableChunk | Segment) -> bool:
        return self.oldest_us is not None and part.time_low_us < self.oldest_us

    def dead_in(self, segment: Segment) -> DeadRows | None:
        """The rows of a segment that are deleted at the cut; None if there are none."""
        archived = self._archive.dead.get(segment.number, NO_ROWS)
        if archived and not self.is_current:
            archived = self._archived_earlier(segment)
        located = self._located.get(segment.number)
        if not (archived or (self._recent if located is None else located)):
            return None
        last = cast("_Last | None", segment.blocks.peek_cached(_LAST_KEY))
        known = {} if last is None else last.recent
        if located is not None:
            recent = {id(located): located}
        else:
            recent = {
                one.digest: known[one.digest]
                if one.digest in known
                else bitmap_of_ids(segment, one.row_ids)
                for one in self._recent
            }
        is_current = (
            last is not None and last.archived is archived and known.keys() == recent.keys()
        )
        count_lookup(Cache.DEAD_ROWS, is_current)
        if last is None or not is_current:
            added = [one for one in recent.values() if one]
            bitmap = united([archived, *added]) if added else archived
            dead = last.dead if last and last.dead.bitmap == bitmap else DeadRows(bitmap)
            last = _Last(archived, recent, dead)
            size_bytes = sum(map(_size_bytes, [bitmap, *added]))
            segment.blocks.replace_cached(_LAST_KEY, last, size_bytes)
        return last.dead if last.dead.bitmap else None

    def _recent_rows(self) -> Iterator[DeletedRows]:
        """The rows that the tombstones in memory delete. Erased rows are deleted at every cut."""
        for block in self.tombstones.recent:
            if before(block.last_deleters, self.ends).all():
                yield block.deleted_rows
            else:
                yield DeletedRows.of(block.deleted[before(block.deleted_by, self.ends)])
        if len(erased := self._erased):
            yield DeletedRows.of(erased)

    def _dead_in_tail(self, row_ids: RowIds) -> Mask:
        low, high = row_ids.min(initial=1 << 62), row_ids.max(initial=0)
        near = [
            one.row_ids[slice(*one.row_ids.searchsorted([low, high + 1]))] for one in self._recent
        ]
        return is_member(row_ids, np.sort(np.concatenate(near), kind="stable"))

    def _archived_earlier(self, segment: Segment) -> FrozenBitMap:
        """The rows that the archived tombstones before the cut delete."""
        key = self._archive.identity + self.ends.tobytes()
        found = cast("FrozenBitMap | None", segment.blocks.peek_cached(key))
        if found is None:
            if segment.number not in self._earlier:
                self._read_archive(segment)
            found = self._earlier[segment.number]
            segment.blocks.keep(key, found, _size_bytes(found))
        return found

    @cached_property
    def _earlier(self) -> dict[int, FrozenBitMap]:
        return {}

    def _read_archive(self, segment: Segment) -> None:
        """Builds the bitmaps of all needed segments in one pass."""
        needed = self.rows_max > 0 if self.needed is None else self.needed
        others = self.segments.chosen(needed)
        wanted = {one.number: one for one in [segment, *others] if one.number in self._archive.dead}
        segments, pages = Segments(wanted.values()), self._archive.pages
        low = min(one.row_id_floors[0] for one in segments)
        high = max(one.last_row_ids[-1] for one in segments)
        is_near = (pages["last_deleted"] >= low) & (pages["first_deleted"] <= high)
        blocks = self._archive.read(is_near & before(pages["first_deleter"], self.ends))
        self._earlier.update(dict.fromkeys(wanted, NO_ROWS))
        for row_ids in _deleted_before(blocks, self.ends):
            self._earlier.update(with_dead(self._earlier, segments, row_ids))


def with_dead(
    dead: Mapping[int, FrozenBitMap], segments: Segments, row_ids: RowIds
) -> dict[int, FrozenBitMap]:
    """Those bitmaps of segments that change if these sorted, distinct rows are added to them."""
    changed = {}
    for segment in segments.chosen(segments.may_have(row_ids)):
        if added := bitmap_of_ids(segment, row_ids):
            changed[segment.number] = united([dead.get(segment.number, NO_ROWS), added])
    return changed


def _deleted_before(blocks: Iterable[TombstoneBlock], ends: RowIds) -> Iterator[RowIds]:
    """Yields the sorted ids of the deleted rows, a bounded number at a time."""
    parts, count = [], 0
    for block in blocks:
        parts.append(block.deleted[before(block.deleted_by, ends)])
        if (count := count + len(parts[-1])) >= _IDS_AT_ONCE:
            yield DeletedRows.of(np.sort(np.concatenate(parts))).row_ids
            parts, count = [], 0
    if count:
        yield DeletedRows.of(np.sort(np.concatenate(parts))).row_ids


def _size_bytes(bitmap: FrozenBitMap) -> int:
    return ENTRY_BYTES + bitmap.__sizeof__()
