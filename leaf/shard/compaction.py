"""Compaction of a shard: merges its segments, and purges data that no query can see.

A segment with erased rows is rewritten alone, before any merge. So is one with an outdated index,
when no merge is needed.

A merge or a purge takes effect with a single commit of the new segment list. Queries that are
already running keep reading the old segments. The blocks of an old segment are deleted when its
last reader has finished.
"""

import time
from collections.abc import Callable
from dataclasses import replace
from math import inf

from alder.catalog.model import CollectionSettings
from leaf.format.keyspace import SegmentEntry
from leaf.segment.member_choice import MERGED_ELEMENTS_MAX
from leaf.segment.merge_columns import Compute
from leaf.segment.merge_job import MergePlan, merge_stored, merged_entries
from leaf.settings import LeafSettings
from leaf.shard.expiry import ExpiryTracker, put_tombstones, rows_dropped
from leaf.shard.merge_policy import MergePolicy, choose_merges
from leaf.shard.state import ReplicaState


class Compaction:
    """Compacts one shard, one merge at a time. Methods block; call them on worker threads."""

    def __init__(
        self,
        replica: ReplicaState,
        name: str,
        collection: CollectionSettings,
        settings: LeafSettings,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``name`` is the shard's name in errors.

        ``collection`` provides the collection's settings.

        ``clock`` returns the time in seconds. It affects only the timing of merges.
        """
        self._replica = replica
        self._name = name
        self._collection = collection
        self._policy = MergePolicy(
            settings.merge_factor, settings.segment_rows_max, settings.segment_bytes_max
        )
        self._expiry = ExpiryTracker()
        self._merge: MergePlan | None = None
        self._rest_s = settings.merge_rest_s
        self._clock = clock
        self._rows_born = replica.view.counters.rows_born
        self._last_row_s = clock()
        self.with_erased: frozenset[int] = frozenset()
        """The segments that have erased rows."""
        self._settled: tuple[object, ...] | None = None
        """The last state of the shard that needed no compaction even though the shard was idle."""

    @property
    def due(self) -> bool:
        """True if a purge or a segment merge is needed, and no merge is running."""
        view = self._replica.view
        state = view.positions, [one.number for one in view.segments], self._expiry.droppable
        if self._merge is not None or (state == self._settled and not self.with_erased):
            return False
        is_at_rest = self._is_at_rest()
        due = self._expiry.due(view) or bool(self._chosen())
        if is_at_rest and not due:
            self._settled = state
        return due

    def purge(self) -> None:
        """Drops the segments whose rows have all expired, and drops obsolete tombstones.

        It also counts the removable rows of the other segments, for planning merges.

        Raises AlderError: CORRUPT for a damaged block, UNAVAILABLE if the store can't be written.
        """
        replica = self._replica
        replaced, view = replica.tombstones_replaced, replica.view
        if not self._expiry.due(view):
            return
        gone, kept = self._expiry.scan(view)
        if not gone and kept is None:
            return
        with replica.lock:
            gone = gone.difference(self._merge.inputs if self._merge else ())
            entries = tuple(e for e in replica.manifest.segments if e.segment not in gone)
            manifest = replace(replica.manifest, segments=entries)
            batch = replica.store.batch()
            tombstones = replica.view.tombstones
            if kept is not None and replaced == replica.tombstones_replaced:
                numbers = manifest.tombstone_from, view.counters.tombstone_next
                number_next = replica.view.counters.tombstone_next
                first, tombstones = put_tombstones(
                    replica.store, batch, kept, *numbers, number_next
                )
                manifest = replace(manifest, tombstone_from=first)
            segments = tuple(s for s in replica.view.segments if s.number not in gone)
            after = replace(replica.view, segments=segments, tombstones=tombstones)
            replica.publish(batch, manifest, after)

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
        with replica.lock:
            old = replica.manifest.segments
            entries = merged_entries(old, plan.inputs, entry)
            number_next = max(replica.manifest.segment_next, plan.segment + 1)
            manifest = replace(replica.manifest, segment_next=number_next, segments=entries)
            opened = {
                entry.segment: segment
                for entry, segment in zip(old, replica.view.segments, strict=True)
            }
            if segment is not None:
                opened[plan.segment] = segment
            segments = tuple(opened[entry.segment] for entry in entries)
            view = replace(replica.view, segments=segments)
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
        segments, droppable = self._replica.manifest.segments, self._expiry.droppable
        if erased := [one for one in segments if one.segment in self.with_erased]:
            return [(one,) for one in erased]
        # Elements compress well, but a merge needs memory for each, so they count as bytes.
        least = {
            one.number: one.elements * self._policy.bytes_max // MERGED_ELEMENTS_MAX
            for one in self._replica.view.segments
        }
        weighed = [
            replace(one, size_bytes=max(one.size_bytes, least.get(one.segment, 0)))
            for one in segments
        ]
        chosen = choose_merges(weighed, self._policy, droppable, self._is_at_rest())
        outdated = {one.number for one in self._replica.view.segments if one.needs_rebuild}
        return chosen or [(entry,) for entry in segments if entry.segment in outdated]

    def _is_at_rest(self) -> bool:
        """True if the shard is idle, meaning that it has received no rows for a while.

        New rows are noticed only when this method is called, so the idle time starts at the call
        that notices the last new rows.
        """
        rows_born = self._replica.view.counters.rows_born
        if rows_born != self._rows_born:
            self._rows_born, self._last_row_s = rows_born, self._clock()
        return self._clock() - self._last_row_s >= self._rest_s
