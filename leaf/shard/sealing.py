"""Seals a replica's live tail into segments.

The caller builds the segment between :meth:`Sealing.begin` and :meth:`Sealing.publish`, without the
replica's lock, so pushes go on in the meantime.

Several seals can run at the same time, on consecutive parts of the live tail. They are published in
the order in which they began, so the sealed blocks are always a prefix of all blocks. If a seal
ends unpublished, all later ones are abandoned, and their rows stay in the live tail too.

One commit adds the new segment to the manifest and deletes the live tail blocks that the segment
replaces. If the leaf crashes before that commit, the segment's blocks (:mod:`leaf.segment.files`)
are unreferenced, and are removed when the replica is next opened. After the commit, the disk space
of the live tail blocks can be freed.

If a segment can't be built twice, its rows are sealed in the plain encoding, and in pieces that are
halved with each further failure. Otherwise the live tail would fill up, and ingestion would stop.
After a failure, which may come from a lack of memory, seals run one at a time until those rows are
sealed.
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
from leaf.snapshot.view import ShardView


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
        self.collection = collection
        self._settings = settings
        self._plans: tuple[SealPlan, ...] = ()
        """The running seals, oldest first. It is replaced as a whole, so readers need no lock."""
        self._failures = self._failed_to_block = 0
        """How often building has failed, and the first block after those that it failed on."""
        self.freed_to_block = replica.manifest.sealed_to_block
        """The live tail blocks before this one no longer take disk space."""

    @property
    def planned_to_block(self) -> int:
        """The running seals take the live tail blocks before this one; 0 if no seal is running."""
        plans = self._plans
        return plans[-1].to_block if plans else 0

    @property
    def running(self) -> int:
        """The number of seals that have begun, and can still be published."""
        return len(self._plans)

    @property
    def is_near(self) -> bool:
        """True if a seal is expected to write the deferred rows soon."""
        if self._plans:
            return bool(self._deferred)
        few = self._replica.view.tail_rows < self._settings.seal_rows_min
        return self._deferred.large and not (few and self._deferred.due)

    @property
    def is_due(self) -> bool:
        """True if the live tail is large or old enough to seal.

        While seals are running, a further one must fill a whole segment. Otherwise more workers
        would make smaller segments, which would have to be merged.
        """
        if not self._plans:
            return self._tail.is_due(self._replica.view, self._deferred.due)
        can_grow = self._replica.view.tail_bytes < self._settings.tail_bytes_max
        return not self._failures and self._tail.fills_segment(self._unplanned(), can_grow)

    def _unplanned(self) -> ShardView:
        """The current snapshot without the live tail chunks that the running seals take."""
        view, begin = self._replica.view, self.planned_to_block
        return replace(view, tail=tuple(one for one in view.tail if one.first_block >= begin))

    def begin(self) -> SealPlan | None:
        """Plans how to seal the live tail into one segment. Returns None if there is nothing to do.

        A long live tail is sealed only in part. While seals are running, a further one begins only
        if it :attr:`is_due`.

        A plan must be followed by :meth:`end`, whether or not the segment was published.
        """
        with self._replica.lock:
            view = self._unplanned()
            if not view.tail_rows or (self._plans and not self.is_due):
                return None
            if view.tail[0].first_block >= self._failed_to_block:
                self._failures = 0
            halvings = max(0, self._failures - 1)
            tail, to_block = self._tail.begin_seal(view, halvings)
            number, collection = self._replica.segments.new_number(), self.collection
            plan = SealPlan(
                number,
                to_block,
                tail,
                collection.cluster_by_paths,
                collection.indexes,
                plain=halvings > 0,
            )
            self._plans += (plan,)
            return plan

    def publish(self, plan: SealPlan, sealed: SealedSegment) -> bool:
        """Stores a sealed segment, which replaces the live tail rows that it was built from.

        The segment's blocks are written to disk first, and a single commit then makes the segment
        visible. All earlier seals must have been published or ended. Returns False if the seal was
        abandoned. Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        if (position := self._position_of(plan)) is None:
            return False
        if position:
            raise AssertionError("seals must be published in the order in which they began")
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
            self._plans = self._plans[1:]
            if not view.tail and any(chunk.file for chunk in plan.tail):
                self._compaction.note_load_ended()
        return True

    def note_failure(self, plan: SealPlan) -> None:
        """Records that the segment of a seal could not be built, if it is the oldest one.

        The death of one worker fails all running seals, but must count as only one failure.
        """
        if self._position_of(plan) == 0:
            self._failures += 1
            self._failed_to_block = max(self._failed_to_block, plan.to_block)

    def end(self, plan: SealPlan) -> None:
        """Ends a seal. If its segment was not published, all later seals are abandoned."""
        with self._replica.lock:
            if (position := self._position_of(plan)) is not None:
                self._plans = self._plans[:position]
                self._replica.segments.discard(plan.segment)

    def _position_of(self, plan: SealPlan) -> int | None:
        """How many earlier seals are running; None if this one is no longer running."""
        return next((at for at, one in enumerate(self._plans) if one is plan), None)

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
