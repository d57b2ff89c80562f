"""Seals a replica's live tail into segments, one at a time.

The caller builds the segment between :meth:`Sealing.begin` and :meth:`Sealing.publish`, without the
replica's lock, so pushes go on in the meantime.

One commit adds the new segment to the manifest and deletes the live tail blocks that the segment
replaces. If the leaf crashes before that commit, the segment's blocks (:mod:`leaf.segment.files`)
are unreferenced, and are removed when the replica is next opened. After the commit, the disk space
of the live tail blocks can be freed.

If a segment can't be built twice, its rows are sealed in the plain encoding, and in pieces that are
halved with each further failure. Otherwise the live tail would fill up, and ingestion would stop.
"""

from dataclasses import replace

from alder.catalog.model import CollectionSettings
from leaf.format import keyspace
from leaf.segment.builder import SealedSegment
from leaf.segment.segment_list import Segments
from leaf.settings import LeafSettings
from leaf.shard.compaction import Compaction
from leaf.shard.deferred_writes import DeferredWrites
from leaf.shard.seal_plan import SealPlan, published
from leaf.shard.state import ReplicaState
from leaf.shard.tail_growth import TailGrowth


class Sealing:
    """The seals of one replica."""

    def __init__(
        self,
        replica: ReplicaState,
        deferred: DeferredWrites,
        tail: TailGrowth,
        compaction: Compaction,
        collection: CollectionSettings,
        settings: LeafSettings,
    ) -> None:
        self._replica = replica
        self._deferred = deferred
        self._tail = tail
        self._compaction = compaction
        self._collection = collection
        self._settings = settings
        self._plan: SealPlan | None = None
        self._failures = self._failed_to_block = 0
        """How often building has failed, and the first block after those that it failed on."""
        self.freed_to_block = replica.manifest.sealed_to_block
        """The live tail blocks before this one no longer take disk space."""

    @property
    def planned_to_block(self) -> int:
        """The running seal takes the live tail blocks before this one; 0 if no seal is running."""
        return self._plan.to_block if self._plan else 0

    @property
    def is_near(self) -> bool:
        """True if a seal is expected to write the deferred rows soon."""
        if self._plan is not None:
            return bool(self._deferred)
        few = self._replica.view.tail_rows < self._settings.seal_rows_min
        return self._deferred.large and not (few and self._deferred.due)

    @property
    def is_due(self) -> bool:
        """True if the live tail is large or old enough to seal, and no seal is running."""
        return self._plan is None and self._tail.is_due(self._replica.view, self._deferred.due)

    def begin(self) -> SealPlan | None:
        """Plans how to seal the live tail into one segment. Returns None if there is nothing to do.

        A long live tail is sealed only in part.

        A plan must be followed by :meth:`end`, whether or not the segment was published.
        """
        with self._replica.lock:
            view = self._replica.view
            if self._plan is not None or not view.tail_rows:
                return None
            if view.tail[0].first_block >= self._failed_to_block:
                self._failures = 0
            halvings = max(0, self._failures - 1)
            tail, to_block = self._tail.begin_seal(view, halvings)
            number, collection = self._replica.segments.new_number(), self._collection
            self._plan = SealPlan(
                number,
                to_block,
                tail,
                collection.cluster_by_paths,
                collection.indexes,
                plain=halvings > 0,
            )
            return self._plan

    def publish(self, plan: SealPlan, sealed: SealedSegment) -> None:
        """Stores a sealed segment, which replaces the live tail rows that it was built from.

        The segment's blocks are written to disk first, and a single commit then makes the segment
        visible. Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        self._replica.segments.write(plan.segment, sealed.blocks)
        segment = self._replica.segments.open(plan.segment)
        with self._replica.lock:
            manifest = published(self._replica.manifest, plan, sealed)
            batch = self._replica.store.batch()
            batch.delete_range(
                keyspace.TAIL,
                keyspace.number_key(self._replica.manifest.sealed_to_block),
                keyspace.number_key(plan.to_block),
            )
            self._deferred.put_sealed(batch, plan.to_block)
            old = self._replica.view
            segments = Segments((*old.segments, segment), old.segments)
            view = replace(old, segments=segments, tail=old.tail[len(plan.tail) :])
            self._replica.publish(batch, manifest, view)
            self._deferred.drop_sealed(plan.to_block)
            self._plan = None
            if not view.tail and any(chunk.file for chunk in plan.tail):
                self._compaction.note_load_ended()

    def note_failure(self, plan: SealPlan) -> None:
        """Records that the segment of the running seal could not be built."""
        self._failures += 1
        self._failed_to_block = max(self._failed_to_block, plan.to_block)

    def end(self, plan: SealPlan) -> None:
        """Ends a seal. If its segment was not published, the rows stay in the live tail."""
        with self._replica.lock:
            if self._plan is plan:
                self._plan = None
                self._replica.segments.discard(plan.segment)

    def free_sealed_blocks(self) -> None:
        """Frees the disk space of the live tail blocks that seals have deleted. Raises UNAVAILABLE.

        Every column family is flushed, so that RocksDB can delete the write-ahead log, which
        contains another copy of the blocks.
        """
        begin, end = self.freed_to_block, self._replica.manifest.sealed_to_block
        if begin == end:
            return
        store = self._replica.store
        for family in keyspace.FAMILIES:
            store.flush(family)
        store.compact(keyspace.TAIL, keyspace.number_key(begin), keyspace.number_key(end))
        self.freed_to_block = end
