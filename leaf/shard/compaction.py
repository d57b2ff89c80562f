"""Compaction of a shard: merges its segments, and purges data that no query can see.

A segment with erased rows is rewritten alone, before any merge. So is one with an outdated index,
when no merge is needed.

A merge or a purge takes effect with a single commit of the new segment list. Queries that are
already running keep reading the old segments. The blocks of an old segment are deleted when its
last reader has finished.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

import numpy as np
from pyroaring import FrozenBitMap

from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PositionVector
from leaf.format.keyspace import SegmentEntry
from leaf.rows.row_ids import cut_ends
from leaf.segment.dead_rows import bitmap_of_ids, rows_of, united
from leaf.segment.member_choice import MERGED_ELEMENTS_MAX
from leaf.segment.merge_columns import Compute
from leaf.segment.merge_job import MergePlan, merge_stored, merged_entries
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.settings import LeafSettings
from leaf.shard.expiry import ExpiryTracker, are_obsolete, oldest_cut, rows_dropped
from leaf.shard.merge_policy import MergePolicy, choose_merges, choose_old_merge
from leaf.shard.state import ReplicaState
from leaf.shard.tombstone_changes import TombstoneChange, archived, without
from leaf.snapshot.view import ShardView

_ROWS_PER_RECENT: Final = 512
"""A large shard keeps up to one recent tombstone for this many rows."""
_AT_REST_DIVISOR: Final = 64
"""An idle shard archives its tombstones at 1/N of the usual number."""


class Compaction:
    """Compacts one shard, one merge at a time. Methods block; call them on worker threads."""

    def __init__(
        self,
        replica: ReplicaState,
        name: str,
        collection: CollectionSettings,
        settings: LeafSettings,
        clock: Callable[[], float] = time.monotonic,
        since_load_s: Callable[[], float] = lambda: inf,
    ) -> None:
        """``name`` is the shard's name in errors.

        ``collection`` provides the collection's settings.

        ``clock`` returns the time in seconds, and ``since_load_s`` the time since the last push of
        a bulk load. They affect only the timing of merges.
        """
        self._replica = replica
        self._name = name
        self._collection = collection
        self._policy = MergePolicy(
            settings.merge_factor, settings.segment_rows_max, settings.segment_bytes_max
        )
        self._expiry = ExpiryTracker()
        self._merge: MergePlan | None = None
        self._settings = settings
        self._archive_at: tuple[PositionVector, float] | None = None
        """The cut up to which tombstones will be archived, and when it was the newest."""
        self._archived: tuple[object, ...] | None = None
        """The last state of the shard in which all was archived that could be."""
        self._clock = clock
        self._since_load_s = since_load_s
        self._rows_born = replica.view.counters.rows_born
        self._last_row_s = clock()
        self.with_erased: frozenset[int] = frozenset()
        """The segments that have erased rows."""
        self._choice: tuple[tuple[object, ...], list[tuple[SegmentEntry, ...]]] | None = None

    @property
    def due(self) -> bool:
        """True if a purge, an archiving or a segment merge is needed, and no merge is running."""
        if self._merge is not None:
            return False
        has_merges = bool(self._chosen())
        return self._is_archiving_due() or self._expiry.due(self._replica.view) or has_merges

    def purge(self) -> None:
        """Drops the segments whose rows have all expired, and drops obsolete tombstones.

        It also counts the removable rows of the other segments, for planning merges.

        Raises AlderError: CORRUPT for a damaged block, UNAVAILABLE if the store can't be written.
        """
        replaced, view = self._replica.tombstones_replaced, self._replica.view
        if not self._expiry.due(view):
            return
        oldest, change = oldest_cut(view), None
        gone, has_moved = self._expiry.scan(oldest)
        if has_moved and len(view.tombstones):
            is_obsolete = partial(are_obsolete, view, oldest.ends)
            change = without(view, self._replica.segments, is_obsolete, 0.5, oldest.ends)
        if gone or change:
            self._commit(gone, change, replaced)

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
        replaced, view = self._replica.tombstones_replaced, self._replica.view
        if change := archived(view, cut_ends(view.streams, cut), self._replica.segments, count_min):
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
        return max(1, count // _AT_REST_DIVISOR) if self._is_at_rest() else count

    def _commit(self, gone: set[int], change: TombstoneChange | None, replaced: int) -> None:
        """Drops segments, and changes the tombstones unless something else has changed them."""
        replica = self._replica
        with replica.lock:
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
        replica = self._replica
        view, chosen = replica.view, self._chosen()
        if not chosen:
            return None
        inputs = tuple(entry.segment for entry in chosen[0])
        dropped = rows_dropped(view, inputs)
        with replica.lock:
            here = {entry.segment for entry in replica.manifest.segments}
            if self._merge is not None or not here.issuperset(inputs):
                return None
            number, cluster_by = replica.segments.new_number(), self._collection.cluster_by_paths
            self._merge = MergePlan(number, inputs, cluster_by, dropped, self._collection.indexes)
            return self._merge

    def merge(self, plan: MergePlan, compute: Compute, workers: int = 1) -> None:
        """Merges the planned segments and replaces them with the merged segment.

        If all their rows can be removed, the planned segments are dropped without a replacement.
        ``workers`` is the number of calls that ``compute`` can run at the same time.

        Raises AlderError, leaving the shard unchanged: CORRUPT for a damaged block, UNAVAILABLE if
        the store can't be written, and any error of ``compute``.
        """
        replica = self._replica
        writer = replica.segments.writer(plan.segment)
        entry = merge_stored(replica.store, self._name, plan, writer, compute, workers)
        segment = None if entry is None else replica.segments.open(plan.segment)
        archive = replica.view.tombstones.archive
        dead = _moved_dead_rows(replica.view, plan, segment)
        with replica.lock:
            view = replica.view
            if view.tombstones.archive is not archive:
                dead = _moved_dead_rows(view, plan, segment)
            entries = merged_entries(replica.manifest.segments, plan.inputs, entry)
            number_next = max(replica.manifest.segment_next, plan.segment + 1)
            manifest = replace(replica.manifest, segment_next=number_next, segments=entries)
            opened = {one.number: one for one in (*view.segments, *filter(None, [segment]))}
            segments = Segments((opened[entry.segment] for entry in entries), view.segments)
            view = replace(view, segments=segments, tombstones=view.tombstones.with_dead(dead))
            replica.publish(replica.store.batch(), manifest, view)
            self._merge = None

    def end(self, plan: MergePlan) -> None:
        """Ends a merge, and discards its output unless it was published."""
        with self._replica.lock:
            if self._merge is plan:
                self._merge = None
                self._replica.segments.discard(plan.segment)

    def note_load_ended(self) -> None:
        """Lets the shard count as idle at once, until it receives rows again."""
        self._rows_born, self._last_row_s = self._replica.view.counters.rows_born, -inf

    def _chosen(self) -> list[tuple[SegmentEntry, ...]]:
        """The groups to merge. The choice is kept until something that it depends on changes."""
        manifest, view = self._replica.manifest, self._replica.view
        scopes = view.segments.scope_set  # The two are replaced one after the other.
        state = manifest, scopes, self._expiry.droppable, self.with_erased, self._pace()
        if self._choice is None or self._choice[0] != state:
            self._choice = state, self._choose(manifest.segments, view.segments)
        return self._choice[1]

    def _choose(
        self, entries: Sequence[SegmentEntry], segments: Segments
    ) -> list[tuple[SegmentEntry, ...]]:
        if erased := [one for one in entries if one.segment in self.with_erased]:
            return [(one,) for one in erased]
        settings, policy, (is_at_rest, is_loading) = self._settings, self._policy, self._pace()
        weighed = _weighed(entries, segments, policy)
        if chosen := choose_merges(weighed, policy, self._expiry.droppable, is_at_rest):
            return chosen
        if outdated := {one.number for one in segments if one.needs_rebuild}:
            return [(entry,) for entry in entries if entry.segment in outdated]
        if is_loading or policy.factor < 2:
            return []
        factor, times = settings.old_segment_factor, {s.number: s.time_low_us for s in segments}
        larger = MergePolicy(factor, policy.rows_max * factor, policy.bytes_max * factor)
        full = [one for one in weighed if policy.is_full(one) and one.segment in times]
        by_time = sorted(_weighed(full, segments, larger), key=lambda one: times[one.segment])
        group = choose_old_merge(by_time, larger, settings.young_segments)
        return [group] if group else []

    def _pace(self) -> tuple[bool, bool]:
        """Whether the shard is idle, and whether it is in a bulk load."""
        return self._is_at_rest(), self._since_load_s() < self._settings.merge_rest_s

    def _is_at_rest(self) -> bool:
        """True if the shard is idle, meaning that it has received no rows for a while.

        New rows are noticed only when this method is called, so the idle time starts at the call
        that notices the last new rows.
        """
        rows_born = self._replica.view.counters.rows_born
        if rows_born != self._rows_born:
            self._rows_born, self._last_row_s = rows_born, self._clock()
        return self._clock() - self._last_row_s >= self._settings.merge_rest_s


def _weighed(
    entries: Sequence[SegmentEntry], segments: Segments, policy: MergePolicy
) -> list[SegmentEntry]:
    """Elements compress well, but a merge needs memory for each, so they count as bytes."""
    least = {
        one.number: one.elements * policy.bytes_max // MERGED_ELEMENTS_MAX
        for one in segments
        if one.elements
    }
    return [
        replace(one, size_bytes=size)
        if (size := least.get(one.segment, 0)) > one.size_bytes
        else one
        for one in entries
    ]


def _moved_dead_rows(
    view: ShardView, plan: MergePlan, merged: Segment | None
) -> dict[int, FrozenBitMap | None]:
    """The bitmaps that change when a merged segment replaces its inputs. Raises CORRUPT."""
    dead = view.tombstones.archive.dead
    changed = dict[int, FrozenBitMap | None].fromkeys(plan.inputs)
    inputs = [one for one in view.segments if one.number in changed and one.number in dead]
    if inputs and merged is not None:
        row_ids = [np.asarray(one.uncached("_birth"))[rows_of(dead[one.number])] for one in inputs]
        changed[merged.number] = united([bitmap_of_ids(merged, np.sort(np.concatenate(row_ids)))])
    return changed
