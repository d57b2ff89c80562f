"""Compaction of a shard: merges segments, archives tombstones, and purges what no query can see.

Each of these takes effect with a single commit. Queries that are already running keep reading the
old segments. The blocks of an old segment are deleted when its last reader has finished.
"""

import threading
import time
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from math import inf
from typing import Final

import numpy as np
from pyroaring import FrozenBitMap

from alder.catalog.index_settings import settings_digest
from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PositionVector
from leaf.format.keyspace import SegmentEntry
from leaf.rows.row_ids import cut_ends
from leaf.segment.dead_rows import NO_ROWS, bitmap_of, bitmap_of_ids, rows_of, united
from leaf.segment.merge_columns import Compute
from leaf.segment.merge_job import MergePlan, merge_stored, merged_entries
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.settings import LeafSettings
from leaf.shard.expiry import ExpiryTracker
from leaf.shard.merge_choice import MergeState, next_merge, splits
from leaf.shard.merge_failures import MergeFailures
from leaf.shard.merge_policy import MergePolicy
from leaf.shard.state import ReplicaState
from leaf.shard.store_writer import StoreWriter
from leaf.shard.tombstone_changes import TombstoneChange, archived, without
from leaf.snapshot.view import ShardView

_ROWS_PER_RECENT: Final = 512
"""A large shard keeps up to one recent tombstone for this many rows."""
_SEGMENTS_FEW: Final = 100
_MERGES_BEHIND_MAX: Final = 4
_AT_REST_DIVISOR: Final = 64
"""An idle shard archives its tombstones at 1/N of the usual number."""
_DEFERRED_FACTOR: Final = 8
"""Archiving has to write the deferred pushes first, so a bulk load does it this much less often."""


class Compaction:
    """Compacts one shard, one merge at a time. Methods block; call them on worker threads."""

    def __init__(
        self,
        replica: ReplicaState,
        writer: StoreWriter,
        name: str,
        collection: CollectionSettings,
        settings: LeafSettings,
        clock: Callable[[], float] = time.monotonic,
        since_load_s: Callable[[], float] = lambda: inf,
    ) -> None:
        """``name`` is the shard's name in errors.

        ``clock`` returns the time in seconds, and ``since_load_s`` the time since the last push of
        a bulk load. They affect only the timing of merges.
        """
        self._replica = replica
        self._writer = writer
        self._name = name
        self.collection = collection
        self._settings = settings
        self._clock = clock
        self._since_load_s = since_load_s
        self._expiry = ExpiryTracker(replica.view)
        self._merge: MergePlan | None = None
        self._rows_born = replica.view.counters.rows_born
        self._last_row_s = clock()
        self._archive_at: tuple[PositionVector, float] | None = None
        """The cut up to which tombstones will be archived, and when it was the newest."""
        self._archived: tuple[object, ...] | None = None
        """The last state of the shard in which all was archived that could be."""
        self.with_erased: frozenset[int] = frozenset()
        """The segments that have erased rows."""
        self.archiving: Final = threading.Lock()
        """While it is held, no segment gets a new number, or its new dead rows would be lost."""
        self._reserved: frozenset[int] = frozenset()
        self._failures = MergeFailures()
        self._choice: tuple[tuple[object, ...], Sequence[SegmentEntry]] = (), ()

    @property
    def due(self) -> bool:
        """True if a purge, an archiving or a segment merge is needed, and no merge is running."""
        if self._merge is not None:
            return False
        if not self._choice[0] and len(self._replica.view.segments) > _SEGMENTS_FEW:
            return True  # The first choice examines every segment, which is left to `begin`.
        return self._is_archiving_due() or self._is_purge_due() or bool(self._chosen())

    def _is_purge_due(self) -> bool:
        return self._expiry.due(self._replica.view) and not self._is_cut_off

    def purge(self) -> None:
        """Drops the segments whose rows have all expired, and drops obsolete tombstones.

        It also counts the removable rows of the other segments, for planning merges.

        Raises AlderError: CORRUPT for a damaged block, UNAVAILABLE if the store can't be written.
        """
        replaced, view = self._replica.tombstones_replaced, self._replica.view
        if not self._is_purge_due():
            return
        removal, change = self._expiry.removal(view), None
        gone, has_moved = self._expiry.scan(view, removal)
        if has_moved and len(view.tombstones):
            ends = removal.oldest.visible.ends
            change = without(view, self._replica.segments, removal.are_obsolete, 0.5, ends)
        if gone or change:
            self._commit(gone, change, replaced)

    def drop_lost(self, names: Container[str]) -> None:
        """Drops the segments with these objects, and their rows. Raises as :meth:`purge`."""
        segments = self._replica.view.segments
        gone = {one.number for one in segments if (at := one.blocks.location) and at.name in names}
        with self.archiving:
            self._commit(gone, None, self._replica.tombstones_replaced)

    def archive_if_due(self) -> None:
        """Moves recent tombstones to the archive, if there are enough. Raises as :meth:`purge`."""
        view = self._replica.view
        if self._is_archiving_due() and self._archive_at is not None:
            cut = self._archive_at[0]
            self.archive(cut, self._archived_min(view) // 2)
            self._archived = cut, view.segments.scopes.tobytes(), self._is_at_rest()
            self._archive_at = None

    def archive(self, cut: PositionVector, count_min: int = 1) -> None:
        """Archives the tombstones that a cut includes, unless there are fewer than this."""
        with self.archiving:
            replaced, view = self._replica.tombstones_replaced, self._replica.view
            ends = cut_ends(view.streams, cut)
            if change := archived(view, ends, self._replica.segments, count_min):
                self._commit(set(), change, replaced)

    def _is_archiving_due(self) -> bool:
        """Notes the shard's positions once there are enough recent tombstones, and then waits.

        Queries that are under way have slightly older cuts, and must not need the archive.
        """
        view = self._replica.view
        if view.tombstones.recent_count < self._archived_min(view):
            return False
        if (view.positions, view.segments.scopes.tobytes(), self._is_at_rest()) == self._archived:
            return False
        self._archive_at = self._archive_at or (view.positions, self._clock())
        return self._clock() >= self._archive_at[1] + self._settings.archive_wait_s

    def _archived_min(self, view: ShardView) -> int:
        """Archiving may rewrite the bitmap of every segment, so large shards do it less often."""
        rows = view.rows_stored - self._replica.manifest.dead_rows
        count = max(self._settings.archive_tombstones, rows // _ROWS_PER_RECENT)
        if self._writer.deferred:
            return count * _DEFERRED_FACTOR
        return max(1, count // _AT_REST_DIVISOR) if self._is_at_rest() else count

    def _commit(self, gone: set[int], change: TombstoneChange | None, replaced: int) -> None:
        """Drops segments, and changes the tombstones unless something else has changed them."""
        replica = self._replica
        with replica.lock:
            if change:  # An archived tombstone must not outlive the row that caused it.
                self._writer.write_all()
            view, batch = replica.view, replica.store.batch()
            manifest, tombstones = replica.manifest, view.tombstones
            is_unchanged = replaced == replica.tombstones_replaced
            if change and is_unchanged and change.view.tombstones.archive is tombstones.archive:
                manifest, tombstones = change.put(batch, replica)
            if gone := gone.difference(self._merge.inputs if self._merge else ()):
                entries = tuple(one for one in manifest.segments if one.segment not in gone)
                segments = (one for one in view.segments if one.number not in gone)
                manifest = replace(manifest, segments=entries)
                view = replace(view, segments=Segments(segments, view.segments))
                tombstones = tombstones.with_dead(dict.fromkeys(gone))
            replica.publish(batch, manifest, replace(view, tombstones=tombstones))

    def begin(self) -> MergePlan | None:
        """Plans the next merge; None if there is nothing to merge or a merge is running.

        A plan must be followed by :meth:`end`, whether or not the merge was published. Raises
        AlderError(CORRUPT) for a damaged block.
        """
        replica, collection = self._replica, self.collection
        view, chosen = replica.view, self._chosen()
        inputs = tuple(entry.segment for entry in chosen)
        if not inputs or not {one.number for one in view.segments}.issuperset(inputs):
            return None
        dropped = self._expiry.rows_dropped(view, inputs)
        plan = MergePlan(0, inputs, collection.cluster_by_paths, dropped, collection.indexes)
        plain = self._failures.recent(self._clock()).needs_plain(inputs[0])
        plan = self._with_history(replace(plan, plain=plain), chosen, view)
        with replica.lock:
            if self._merge is not None or not replica.manifest.numbers - self._reserved >= {
                *inputs
            }:
                return None
            self._merge = replace(plan, segment=replica.segments.new_number())
            return self._merge

    @contextmanager
    def reserved(self, number: int) -> Iterator[tuple[Segment, SegmentEntry] | None]:
        """Keeps merges away from a segment. Yields None if it is gone or is being merged."""
        with self._replica.lock:
            found = next((one for one in self.idle_segments() if one[0].number == number), None)
            self._reserved = frozenset({number})
        try:
            yield found
        finally:
            self._reserved = frozenset()

    @property
    def is_merging(self) -> bool:
        """True between :meth:`begin` and the commit or :meth:`end`."""
        return self._merge is not None

    @property
    def merging_bytes(self) -> int:
        """The size of the inputs of the running merge, and so about that of its output."""
        inputs = merge.inputs if (merge := self._merge) else ()
        return sum(
            one.size_bytes for one in self._replica.manifest.segments if one.segment in inputs
        )

    def idle_segments(self) -> Iterator[tuple[Segment, SegmentEntry]]:
        """The segments that no merge reads. The caller holds the replica's lock."""
        busy = self._merge.inputs if self._merge else ()
        pairs = zip(self._replica.view.segments, self._replica.manifest.segments, strict=True)
        return (pair for pair in pairs if pair[0].number not in busy)

    def _with_history(
        self, plan: MergePlan, inputs: Sequence[SegmentEntry], view: ShardView
    ) -> MergePlan:
        """Adds a second output for the dead rows, if many of the rows that stay are dead."""
        gone = list(map(bitmap_of, plan.dropped)) or [NO_ROWS] * len(inputs)
        archived_rows = (view.tombstones.archive.dead.get(one, NO_ROWS) for one in plan.inputs)
        dead = list(map(FrozenBitMap.__sub__, archived_rows, gone, strict=True))
        rows = sum(one.rows for one in inputs) - sum(map(len, gone))
        if not splits(rows, sum(map(len, dead)), self._settings, len(inputs) > 1):
            return plan
        not_dead = (rows_of(own.flip(0, one.rows)) for own, one in zip(dead, inputs, strict=True))
        number = self._replica.segments.new_number()
        history = replace(plan, segment=number, dropped=tuple(not_dead))
        not_current = map(rows_of, map(FrozenBitMap.__or__, dead, gone, strict=True))
        return replace(plan, dropped=tuple(not_current), history=history)

    def merge(self, plan: MergePlan, compute: Compute, workers: int = 1) -> None:
        """Merges the planned segments and replaces them with the result.

        If all their rows can be removed, the planned segments are dropped without a replacement.
        ``workers`` is the number of calls that ``compute`` can run at the same time.

        Raises AlderError, leaving the shard unchanged: CORRUPT for a damaged block, UNAVAILABLE if
        the store can't be written, and any error of ``compute``.
        """
        replica, files, written = self._replica, self._replica.segments, []
        for output in plan.outputs:
            writer = files.writer(output.segment)
            arguments = output, writer, compute, workers, files.storage
            if entry := merge_stored(replica.store, self._name, *arguments):
                written.append(entry)
        merged = [files.open(entry.segment) for entry in written]
        before = replica.view
        dead = _moved_dead_rows(before, plan, merged)
        with replica.lock:
            view = replica.view
            if view.tombstones.archive is not before.tombstones.archive:
                dead = _moved_dead_rows(view, plan, merged)
            entries = merged_entries(replica.manifest.segments, plan.inputs, written)
            number_next = max(replica.manifest.segment_next, plan.segment + 1)
            manifest = replace(replica.manifest, segment_next=number_next, segments=entries)
            opened = {one.number: one for one in (*view.segments, *merged)}
            segments = Segments((opened[entry.segment] for entry in entries), view.segments)
            view = replace(view, segments=segments, tombstones=view.tombstones.with_dead(dead))
            replica.publish(replica.store.batch(), manifest, view)
            self._merge = None

    def end(self, plan: MergePlan) -> None:
        """Ends a merge, and discards its output unless it was published."""
        with self._replica.lock:
            if self._merge is plan:
                self._merge = None
                for output in plan.outputs:
                    self._replica.segments.discard(output.segment)

    def is_urgent(self, plan: MergePlan, in_bulk_load: bool) -> bool:
        """True while new segments arrive, so that merges must keep up with them.

        A bulk load is faster without merges, so they may fall behind it a little. A merge that has
        failed may do so again, and must not take seals with it.
        """
        if self._is_at_rest() or not self._failures.limits.keys().isdisjoint(plan.inputs):
            return False
        policy = MergePolicy.on_disk(self._settings)
        waiting = sum(not policy.is_full(one) for one in self._replica.manifest.segments)
        return not in_bulk_load or waiting >= _MERGES_BEHIND_MAX * policy.factor

    def note_failure(self, plan: MergePlan) -> None:
        """Records that a merged segment could not be built, so that later plans are smaller."""
        now_s = self._clock()
        self._failures = self._failures.recent(now_s).with_failure(plan.inputs, now_s)

    def note_catalog_lost(self) -> None:
        """Keeps expired rows for now, because the settings of the collection may have changed."""
        self._expiry.note_catalog_lost()

    def note_load_ended(self) -> None:
        """Lets the shard count as idle at once, until it receives rows again."""
        self._rows_born, self._last_row_s = self._replica.view.counters.rows_born, -inf

    def _chosen(self) -> Sequence[SegmentEntry]:
        """The segments to merge. The choice is kept until something that it depends on changes."""
        entries, view = self._replica.manifest.segments, self._replica.view
        archive = view.tombstones.archive
        is_loading = self._since_load_s() < self._settings.merge_rest_s
        unavailable = self._reserved
        if self._is_cut_off:
            unavailable = unavailable.union(self._replica.segments.objects.copy())
        rest = self._expiry.droppable, self.with_erased, self._is_at_rest(), is_loading, unavailable
        failures = self._failures.recent(self._clock())
        indexes = (
            settings_digest(self.collection.indexes)
            if self.collection.has_changed_indexes
            else None
        )
        # The key holds no segment and no run, which would keep their blocks on disk.
        key = entries, view.segments.scope_set, archive.identity, rest, failures, indexes
        if key != self._choice[0]:
            if [one.segment for one in entries] != [one.number for one in view.segments]:
                return ()  # A commit has replaced the manifest, and is about to replace the view.
            state = MergeState(entries, view.segments, archive, *rest, failures, indexes)
            self._choice = key, next_merge(state, self._settings)
        return self._choice[1]

    @property
    def _is_cut_off(self) -> bool:
        """True if segments in object storage can't be read, which must not stop other merges."""
        files = self._replica.segments
        return bool(files.objects) and (not files.storage or files.storage.requests.seems_down)

    def _is_at_rest(self) -> bool:
        """True if the shard is idle, meaning that it has received no rows for a while.

        New rows are noticed only when this method is called, so the idle time starts at the call
        that notices the last new rows.
        """
        rows_born = self._replica.view.counters.rows_born
        if rows_born != self._rows_born:
            self._rows_born, self._last_row_s = rows_born, self._clock()
        return self._clock() - self._last_row_s >= self._settings.merge_rest_s


def _moved_dead_rows(
    view: ShardView, plan: MergePlan, merged: Sequence[Segment]
) -> dict[int, FrozenBitMap | None]:
    """The bitmaps that change when merged segments replace their inputs. Raises CORRUPT."""
    dead = view.tombstones.archive.dead
    changed = dict[int, FrozenBitMap | None].fromkeys(plan.inputs)
    if inputs := [one for one in view.segments if one.number in changed and one.number in dead]:
        own = [np.asarray(one.uncached("_birth"))[rows_of(dead[one.number])] for one in inputs]
        row_ids = np.sort(np.concatenate(own))
        changed |= {one.number: united([bitmap_of_ids(one, row_ids)]) for one in merged}
    return changed
