"""Shows a shard with the uncommitted changes of one transaction. It writes and publishes nothing.

The changes are pushes, and go through the same code as those of a tailer. That code sees them as a
continuation of partition 0 of the log, at offsets that no log reaches. So they inherit versions and
documents just as they will after the commit. Their row ids are then moved to the partition
``UNCOMMITTED``, which is added to the shard's partitions and to the query's cut.

A query reads two snapshots in place of the shard's:

- The committed rows, with tombstones for those that the transaction has deleted or replaced. For
  the caches of the leaf, that is no different from a query at a later cut.
- The transaction's rows, as the live tail of a replica with a number of its own. They can't be
  added to the shard's live tail, because caches rely on a tail growing only at its end.

What was computed is kept, so a request applies only the pushes that are new. A rollback to a
savepoint undoes the last few small ones. Otherwise the pushes are applied from the start, as they
are if a written key has another row at a new cut.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import xxhash

from alder.catalog.model import LOG_SOURCE, CollectionSettings
from alder.catalog.positions import PositionVector
from alder.common_errors import over_limit, unsupported
from alder.errors import AlderError
from alder_common.catalog.schema import FirstSeen, Schema
from alder_common.fragments.own_changes import changes_missing, has_key_changed, key_changed
from alder_common.interfaces.tiers import DocumentColumns
from alder_common.records.row_deletions import UNCOMMITTED, RowDeletion
from leaf.format.keyspace import Counters, StreamRecord
from leaf.rows.merge_patches import Patched, Patches
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.pushed_rows import PushedRows, parse_quarantine, parse_rows, times_of
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds, cut_ends, streams_of
from leaf.rows.tombstones import BY_DELETION, TombstoneBlock, Tombstones, before
from leaf.rows.truncations import generations_of, split_truncations, until_new_generation
from leaf.rows.unsent_values import UnsentValues
from leaf.segment.segment_list import Segments
from leaf.shard.committed_keys import CommittedKeys, keys_of
from leaf.shard.row_deletions import split_push
from leaf.shard.shard import PUSH_ROWS_MAX, Shard
from leaf.shard.truncating import with_truncations
from leaf.shard.write_set import WriteSet, with_row_ids, write_set_of
from leaf.snapshot.memtable import MemtableChunk, appended
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView

_LOG_PARTITION: Final = (LOG_SOURCE, 0)
_RECORDS_MAX: Final = 1 << 24
"""So many offsets at the end of the log's range stand for the records of a transaction."""
_SMALL_BYTES: Final = 256 << 10
"""Smaller pushes are applied together, and smaller chunks are merged."""
_KEY_BYTES: Final = 200
"""About the memory of a key in Python's objects, without its text."""
_TOMBSTONE_BYTES: Final = 40
_PUSH_BYTES: Final = 4 << 10
"""About the memory of a push without its rows."""
_NO_SEGMENTS: Final = Segments()
_ATTEMPTS_MAX: Final = 5
_UNDOS_MAX: Final = 16


class OwnPush(NamedTuple):
    """What one shard gets from a range of staged records. ``rows`` is None if it gets none."""

    header: PushHeader
    rows: pa.Table | None
    overflow: bool

    @property
    def size_bytes(self) -> int:
        """The memory of its rows."""
        return 0 if self.rows is None else int(self.rows.get_total_buffer_size())


class OverlaidViews(NamedTuple):
    """The two snapshots that a query reads in place of a shard's."""

    committed: ShardView
    own: ShardView


@dataclass(frozen=True, slots=True)
class Basis:
    """The shard that changes are applied to, and the limits of one request.

    ``view`` is a snapshot of the shard. ``documents`` lends a decoder, if the collection's
    documents build on earlier ones. ``check_size`` raises an exception if the overlay may not have
    so many bytes, and ``check`` if the request was cancelled.
    """

    shard: Shard
    view: ShardView
    settings: CollectionSettings
    documents: Callable[[], AbstractContextManager[DocumentColumns]] | None
    check_size: Callable[[int], None]
    check: Callable[[], None]

    def keys_at(self, cut: PositionVector) -> CommittedKeys:
        """The committed keys at a cut."""
        return CommittedKeys(self.shard, cut, bool(self.settings.version_path))


def with_uncommitted(cut: PositionVector) -> PositionVector:
    """The cut that also includes all changes of the transaction."""
    return PositionVector({**cut.offsets, UNCOMMITTED: _RECORDS_MAX})


class Overlay:
    """The changes of one transaction to one shard. Thread-safe; methods block."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pushes: list[OwnPush] = []
        self._counts: dict[str, int] = {"": 0}
        """For each version that has arrived, in order, the number of its pushes."""
        self._pushed_bytes = 0
        self._applied: _AppliedChanges | None = None

    @property
    def size_bytes(self) -> int:
        """About its memory. Never blocks."""
        applied = self._applied
        return self._pushed_bytes + (0 if applied is None else applied.size_bytes)

    def add(self, after_version: str, version: str, pushes: Sequence[OwnPush]) -> None:
        """Replaces all that follows a version. Raises :func:`changes_missing`."""
        with self._lock:
            if version in self._counts:
                return
            self._roll_back(after_version)
            self._pushes += pushes
            self._pushed_bytes += _size_bytes(pushes)
            self._counts[version] = len(self._pushes)

    def views(self, version: str, basis: Basis, cut: PositionVector) -> OverlaidViews:
        """The snapshots to read at a cut, which must then go through :func:`with_uncommitted`.

        Raises AlderError: :func:`changes_missing`, CONFLICT, LIMIT, UNSUPPORTED, CORRUPT.
        """
        with self._lock:
            self._roll_back(version)
            views = self._apply(basis, cut)
            if self._applied is not None and not basis.shard.keyed:
                self._applied.check_deletions(basis.view)
            return views

    def views_at_any_cut(self, version: str, basis: Basis) -> OverlaidViews:
        """Like :meth:`views`, to find the fields and types before the query has a cut."""
        with self._lock:
            self._roll_back(version)
            attempts = 0
            while True:
                view = basis.shard.view
                # The last cut needs no lookup of the keys that were written before.
                is_reusable = self._applied is not None and self._applied.fits(view)
                cut = self._applied.cut if self._applied and is_reusable else view.positions
                try:
                    return self._apply(replace(basis, view=view), cut)
                except AlderError as error:
                    attempts += 1
                    if not has_key_changed(error) or attempts == _ATTEMPTS_MAX:
                        raise

    def _roll_back(self, version: str) -> None:
        if (count := self._counts.get(version)) is None:
            raise changes_missing()
        while next(reversed(self._counts)) != version:
            self._counts.popitem()
        self._pushed_bytes -= _size_bytes(self._pushes[count:])
        del self._pushes[count:]
        if self._applied is not None and not self._applied.undo_until(count):
            self._applied = None

    def _apply(self, basis: Basis, cut: PositionVector) -> OverlaidViews:
        applied = self._applied
        if applied is None or not (applied.fits(basis.view) and applied.move_to(basis, cut)):
            applied = _AppliedChanges(basis, cut)
        self._applied = applied
        for count, push in _join_small(self._pushes[applied.push_count :]):
            basis.check()
            # A failure leaves it half changed, so a push is never cancelled once it has begun.
            self._applied = None
            applied.apply(basis, push, self._pushed_bytes)
            applied.push_count += count
            self._applied = applied
        return applied.views(basis.view)


class _Undo(NamedTuple):
    """The state of :class:`_AppliedChanges` before a push."""

    push_count: int
    size_bytes: int
    own: ShardView
    committed_tombstones: Tombstones
    newest_log_time_us: int
    looked_up: int
    entries_hash: xxhash.xxh3_128
    replaced: list[tuple[dict[bytes, bytes], bytes, bytes | None]]
    """For each key or document that the push has stored: where, its name and its earlier value."""


class _AppliedChanges:
    """The result of applying the first ``push_count`` pushes at a cut."""

    def __init__(self, basis: Basis, cut: PositionVector) -> None:
        view = basis.view
        self.cut = cut
        self._checked_cut: PositionVector | None = None
        self.push_count = self.size_bytes = 0
        self._origin = _origin_of(view)
        self._bits = view.streams.ordinal_bits
        streams = view.streams
        streams = streams if _LOG_PARTITION in streams else streams.with_key(_LOG_PARTITION)
        self._log_stream, self._own_stream = streams.index(_LOG_PARTITION), len(streams)
        self._first_place = (PLACE_MAX + 1) - (_RECORDS_MAX << self._bits)
        self._own = ShardView(
            streams.with_key(UNCOMMITTED),
            PositionVector(),
            _NO_SEGMENTS,
            (),
            Tombstones(),
            Schema(),
            Counters(),
        )
        self._block_next = self._merge_from_block = 0
        self._newest_log_time_us = self._rank_us = 0
        self._is_truncated = False
        self._committed_tombstones = Tombstones()
        """Those of committed rows. The others are in the own snapshot."""
        self._keys: dict[bytes, bytes] = {}
        self._documents: dict[bytes, bytes] = {}
        self._records = basis.keys_at(cut).records(self._bits)
        self._looked_up: list[bytes] = []
        """The keys whose committed entries the result depends on."""
        self._entries_hash = xxhash.xxh3_128()
        self._undos: deque[_Undo] = deque(maxlen=_UNDOS_MAX)

    def fits(self, view: ShardView) -> bool:
        """True if row ids still mean the same, and the rows at earlier cuts have not changed."""
        return self._origin == _origin_of(view)

    def move_to(self, basis: Basis, cut: PositionVector) -> bool:
        """Changes the cut. Returns False instead if the result would be different there."""
        if cut.offsets == self.cut.offsets:
            return True
        if basis.shard.keyed and not self._is_truncated:
            committed = basis.keys_at(cut)
            records = committed.records(self._bits)
            if _truncations_of(records) != _truncations_of(self._records):
                return False
            entries = _join_entries(committed.entries(self._looked_up, basis.check))
            if xxhash.xxh3_128_digest(entries) != self._entries_hash.digest():
                return False
            self._records = records
        self.cut = cut
        return True

    def check_deletions(self, view: ShardView) -> None:
        """Raises :func:`key_changed` if a commit up to the cut has deleted one of the same rows.

        Without a key, the two new versions of an updated row would both be visible.
        """
        if self._checked_cut is not self.cut and (own := self._committed_tombstones.recent):
            row_ids = np.unique(np.concatenate([block.deleted for block in own]))
            if view.tombstones.are_deleted(row_ids, cut_ends(view.streams, self.cut)).any():
                raise key_changed()
            self._checked_cut = self.cut

    def undo_until(self, push_count: int) -> bool:
        """Returns to at most so many pushes. False if it no longer can, and so is unusable."""
        while self.push_count > push_count:
            if not self._undos:
                return False
            undo = self._undos.pop()
            self.push_count, self.size_bytes = undo.push_count, undo.size_bytes
            self._own = undo.own.as_other_replica()
            self._committed_tombstones = undo.committed_tombstones
            self._newest_log_time_us = undo.newest_log_time_us
            self._entries_hash = undo.entries_hash
            del self._looked_up[undo.looked_up :]
            for values, name, earlier in reversed(undo.replaced):
                if earlier is None:
                    del values[name]
                else:
                    values[name] = earlier
        return True

    def apply(self, basis: Basis, push: OwnPush, pushed_bytes: int) -> None:
        """Applies the next push, as :meth:`leaf.shard.shard.Shard.apply` does."""
        header = push.header
        if header.to_offset >= _RECORDS_MAX:
            raise over_limit(
                f"a statement can read at most {_RECORDS_MAX:,} uncommitted records of a "
                "collection; commit first"
            )
        if push.size_bytes > _SMALL_BYTES:
            self._undos.clear()
        else:
            state = self._own, self._committed_tombstones, self._newest_log_time_us
            lookups = len(self._looked_up), self._entries_hash.copy()
            self._undos.append(_Undo(self.push_count, self.size_bytes, *state, *lookups, []))
        schema = self._own.schema.with_first_seen(header.first_seen)
        self._own = replace(self._own, schema=schema.with_columns((), push.overflow))
        table, deletions, *_ = split_push(b"" if push.rows is None else push.rows, header)
        left = parse_rows(table, header, basis.shard.keyed, PUSH_ROWS_MAX, self._bits)
        if left is not None:
            left = replace(left, places=left.places + self._first_place)
        while left is not None:
            rows, end = until_new_generation(left)
            rows, truncations = split_truncations(rows)
            if not all(truncation.generation for truncation in truncations):
                raise unsupported(
                    "a statement can't read an uncommitted truncate event of a database; commit "
                    "first"
                )
            early_end = None if rows is None else self._apply_rows(basis, header, rows)
            if early_end is not None:
                end = early_end
            elif truncations:
                self._truncate()
            basis.check_size(pushed_bytes + self.size_bytes)
            later = np.flatnonzero(left.offsets >= end) if end is not None else ()
            left = left.taken(np.asarray(later)) if len(later) else None
        if deletions:
            self._delete(basis.view, [*deletions.values()])
            basis.check_size(pushed_bytes + self.size_bytes)

    def views(self, view: ShardView) -> OverlaidViews:
        """Puts the changes on top of a snapshot of the shard."""
        streams, log_time = self._own.streams, view.log_time
        if log_time.retain_us and self._newest_log_time_us:
            step = log_time.rounded(np.asarray([self._newest_log_time_us], np.int64))
            log_time = log_time.passed(self._own_stream, np.zeros(1, np.int64), step)
        own = replace(self._own, positions=view.positions, log_time=log_time)
        tombstones = view.tombstones.with_blocks(self._committed_tombstones.recent)
        committed = replace(view, streams=streams, tombstones=tombstones, log_time=log_time)
        if self._is_truncated:
            committed = replace(committed, segments=_NO_SEGMENTS, tail=(), tombstones=Tombstones())
        return OverlaidViews(committed, own)

    def _apply_rows(self, basis: Basis, header: PushHeader, rows: PushedRows) -> int | None:
        """Returns the offset at which the patches have ended early, if they have."""
        committed = basis.keys_at(self.cut)
        records = [] if self._is_truncated else self._records
        generations = generations_of(record.truncations for record in records)
        before_push = replace(self._own, tombstones=Tombstones(), generations=generations)

        def look_up(keys: Sequence[bytes]) -> list[bytes | None]:
            new_keys = [key for key in keys if key not in self._keys]
            entries = dict(zip(new_keys, self._look_up(committed, new_keys), strict=True))
            return [self._keys.get(key) or entries[key] for key in keys]

        def read(names: Sequence[bytes]) -> list[bytes | None]:
            new_names = [name for name in names if name not in self._documents]
            documents = {}
            if new_names and not self._is_truncated:
                stored = committed.documents(new_names, generations)
                documents = dict(zip(new_names, stored, strict=True))
                self._look_up(committed, keys_of(new_names))
            return [self._documents.get(name) or documents.get(name) for name in names]

        made: Patched | None = None
        if basis.documents is not None:
            kind = Patches if basis.settings.merge else UnsentValues
            with basis.documents() as decoder:
                made = kind(decoder, read, committed.is_versioned).apply(self._log_stream, rows)
        write_set = write_set_of(
            before_push,
            self._record_to_rank(),
            header,
            rows,
            parse_quarantine(b"", header),
            False,
            look_up if basis.shard.keyed else None,
            made,
        )
        write_set = with_truncations(write_set, rows, (), records, before_push, basis.shard.store)
        self._keep(write_set, rows if made is None else None)
        return None if made is None else made.end

    def _look_up(self, committed: CommittedKeys, keys: Sequence[bytes]) -> list[bytes | None]:
        if self._is_truncated:
            return [None] * len(keys)
        entries = committed.entries(keys)
        self._looked_up += keys
        self._entries_hash.update(_join_entries(entries))
        return entries

    def _record_to_rank(self) -> StreamRecord:
        """A progress record whose time ranks new rows above all earlier ones of the log."""
        of_log = (record.log_time_us for record in self._records if record.source == LOG_SOURCE)
        time_us = max(time.time_ns() // 1_000, self._rank_us, max(of_log, default=0) + 1)
        return StreamRecord(*_LOG_PARTITION, "", log_time_us=time_us)

    def _keep(self, write_set: WriteSet, unpatched: PushedRows | None) -> None:
        self._own = replace(self._own, schema=write_set.view.schema)
        self._rank_us = write_set.record.log_time_us
        for values, new in ((self._keys, write_set.keys), (self._documents, write_set.living)):
            if self._undos:
                self._undos[-1].replaced.extend((values, name, values.get(name)) for name in new)
            values.update(new)
        self.size_bytes += sum(map(len, (*write_set.keys, *write_set.living.values())))
        self.size_bytes += _KEY_BYTES * (len(write_set.keys) + len(write_set.living))
        table = write_set.block.table
        if table.num_rows:
            is_shared = unpatched is not None and len(unpatched.places) == table.num_rows
            if unpatched is not None and is_shared:
                table = with_row_ids(self._log_stream, unpatched)  # The write set may have a copy.
            self._add_chunk(table, is_shared)
        if block := write_set.tombstones:
            moved = map(self._move_row_ids, (block.deleted, block.deleted_by))
            self._add_tombstones(TombstoneBlock(*moved, *block.columns[2:]))

    def _add_chunk(self, table: pa.Table, is_shared: bool) -> None:
        """``is_shared``: the columns are those of the push, so they need no more memory."""
        row_ids = self._move_row_ids(table.column("_birth").to_numpy())
        chunk = MemtableChunk(self._block_next, table.set_column(0, "_birth", pa.array(row_ids)))
        self._block_next += 1
        self._newest_log_time_us = max(self._newest_log_time_us, int(times_of(table)[1].max()))
        is_small = chunk.size_bytes < _SMALL_BYTES
        if not is_small:
            self._merge_from_block = self._block_next
        self.size_bytes += row_ids.nbytes if is_shared and not is_small else chunk.size_bytes
        self._own = replace(self._own, tail=appended(self._own.tail, chunk, self._merge_from_block))

    def _move_row_ids(self, row_ids: RowIds) -> RowIds:
        """Moves the ids of the transaction's rows from the log to ``UNCOMMITTED``."""
        places = row_ids - (self._log_stream << PLACE_BITS | self._first_place)
        is_own = (streams_of(row_ids) == self._log_stream) & (places >= 0)
        return np.where(is_own, self._own_stream << PLACE_BITS | places, row_ids)

    def _add_tombstones(self, block: TombstoneBlock) -> None:
        is_own = streams_of(block.deleted) == self._own_stream
        if is_own.any():
            self._own = replace(
                self._own, tombstones=self._own.tombstones.added(block.chosen(is_own))
            )
        if not is_own.all():
            self._committed_tombstones = self._committed_tombstones.added(block.chosen(~is_own))
        self.size_bytes += _TOMBSTONE_BYTES * len(block)

    def _delete(self, view: ShardView, deletions: Sequence[RowDeletion]) -> None:
        """Adds tombstones for the rows of this shard, which gets the deletions of all shards."""
        if self._bits:
            raise unsupported("rows that a transformation makes can't be deleted by their location")
        streams = self._own.streams
        parts = [
            streams.index(deletion.key) << PLACE_BITS | deletion.offsets
            for deletion in deletions
            if deletion.key in streams
        ]
        row_ids = np.concatenate([np.empty(0, np.int64), *parts])
        is_own = streams_of(row_ids) == self._own_stream
        own, committed = row_ids[is_own], row_ids[~is_own]
        # A replica that lags may still get the row.
        may_arrive = ~before(committed, cut_ends(streams, view.positions))
        committed = committed[may_arrive | are_stored(view, committed)]
        deleted = np.concatenate([committed, own[are_stored(self._own, own)]])
        others = (self._own_stream << PLACE_BITS, BY_DELETION, 0)
        self._add_tombstones(
            TombstoneBlock(deleted, *(np.full(len(deleted), value) for value in others))
        )

    def _truncate(self) -> None:
        """Forgets all rows and versions, as TRUNCATE does. It is refused for other sources."""
        own = self._own
        # The snapshot gets another replica number, because its live tail begins again.
        self._own = ShardView(
            own.streams, own.positions, _NO_SEGMENTS, (), Tombstones(), own.schema, Counters()
        )
        self._is_truncated, self._committed_tombstones = True, Tombstones()
        self._keys, self._documents, self._looked_up = {}, {}, []
        self._undos.clear()
        self.size_bytes = 0


def _origin_of(view: ShardView) -> tuple[int, ...]:
    return view.replica, len(view.streams), view.rows_redriven, view.erasures.applied_until


def _truncations_of(records: Sequence[StreamRecord]) -> dict[int, object]:
    return {
        stream: record.truncations for stream, record in enumerate(records) if record.truncations
    }


def _join_entries(entries: Sequence[bytes | None]) -> bytes:
    """The same bytes for the same entries, also if they are joined a few at a time."""
    return b"|".join([*(entry or b"" for entry in entries), b""])


def _size_bytes(pushes: Sequence[OwnPush]) -> int:
    return sum(_PUSH_BYTES + push.size_bytes for push in pushes)


def _join_small(pushes: Sequence[OwnPush]) -> Iterator[tuple[int, OwnPush]]:
    """Joins consecutive small pushes. Yields each result with the number of its parts."""
    begin = size_bytes = 0
    for end, push in enumerate(pushes):
        size_bytes += push.size_bytes
        if size_bytes > _SMALL_BYTES and begin < end:
            yield end - begin, _join(pushes[begin:end])
            begin, size_bytes = end, push.size_bytes
    if pushes:
        yield len(pushes) - begin, _join(pushes[begin:])


def _join(pushes: Sequence[OwnPush]) -> OwnPush:
    if len(pushes) == 1:
        return pushes[0]
    first_seen: dict[str, FirstSeen] = {}
    for push in reversed(pushes):
        first_seen.update(push.header.first_seen)
    header = replace(pushes[0].header, to_offset=pushes[-1].header.to_offset, first_seen=first_seen)
    tables = [push.rows for push in pushes if push.rows is not None]
    rows = pa.concat_tables(tables, promote_options="default").combine_chunks() if tables else None
    return OwnPush(header, rows, any(push.overflow for push in pushes))
