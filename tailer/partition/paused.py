"""Handles a partition of a paused source: no shard advances, but the lag is still reported.

A lagging replica still receives rows, until it has caught up with the other replicas of the same
slots. Otherwise a new replica could not serve queries until the source is resumed.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from alder.catalog.model import Collection
from alder.v1 import tailer_pb2
from tailer.partition import grouping
from tailer.partition.driver import Feed, Lane
from tailer.partition.events import Advanced, AdvanceFailed, Effect, Offsets, Replicas, ShardMap
from tailer.partition.leaf_calls import LeafPositions
from tailer.sources.model import PartitionSource, RawBatch


class PausedPartition:
    """One partition of a paused source.

    The tailer creates a new instance whenever the collection changes in the catalog.
    """

    is_settled = False
    """Always false, so that the leaves' positions are polled in every round.

    Those polls are the only way in which a paused partition learns the positions.
    """

    def __init__(self, collection: Collection, feed: Feed, before: PausedPartition | None) -> None:
        self.collection = collection
        self._feed = feed
        self._map = grouping.map_of(collection)
        self._positions: Offsets = before._positions if before else {}
        self._behind: Offsets = {}
        self._observed = asyncio.Event()
        self._lanes: dict[tuple[Replicas, int], tuple[Lane, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        """Lets lagging replicas catch up, with one reader for each. Runs until cancelled."""
        self._lanes.clear()  # A failure of this loop has ended their tasks.
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._observed.wait()
                self._observed.clear()
                wanted = {(frozenset({one}), end) for one, end in self._behind.items()}
                for key in self._lanes.keys() - wanted:
                    self._lanes.pop(key)[1].cancel()
                for key in wanted - self._lanes.keys():
                    lane = self._lane(*key)
                    self._lanes[key] = lane, tasks.create_task(lane.run())

    def audit(self) -> tuple[Replicas, Callable[[LeafPositions], None]]:
        """Returns the replicas to poll (all of them), and the callback for their positions."""
        return self._map.replicas, self._observe

    def stepped(self, effects: Iterable[Effect]) -> None:
        """Does nothing: each reader here feeds one replica, so replicas are never regrouped."""

    def advanced(self, event: Advanced | AdvanceFailed) -> None:
        """Passes the outcome of an advance to the reader of its replica."""
        for lane, _ in self._lanes.values():
            lane.advanced(event)

    def positions(self) -> Offsets:
        """The last known position of each replica."""
        return self._positions

    def progress(self) -> tailer_pb2.PartitionProgress:
        """The position, end offset and errors of the partition, for status reports."""
        ends = self._feed.ends.ages_us(time.monotonic())
        slowest = grouping.slowest_needed(self.collection, self._positions)
        return tailer_pb2.PartitionProgress(
            collection=self.collection.name,
            source=self._feed.source.name,
            partition=self._feed.partition.partition,
            next_offset=self._positions.get(slowest, 0) if slowest else 0,
            end_offset=max((end for end, _ in ends), default=-1),
            ends=[tailer_pb2.EndSeen(end_offset=end, age_us=age_us) for end, age_us in ends],
            paused=True,
            begin_offset=self._feed.ends.begin_offset,
            replica_error=max((lane.error for lane, _ in self._lanes.values()), default=""),
        )

    def _observe(self, answers: LeafPositions) -> None:
        key = self._feed.source.name, self._feed.partition.partition
        told = answers.of_partition(key, self._map.replicas)
        self._positions = {**self._positions, **told}
        self._behind = grouping.behind_peers(self.collection, told)
        for lane, _ in self._lanes.values():
            lane.observe(lane.state.sequence, answers)
        self._observed.set()

    def _lane(self, replicas: Replicas, end: int) -> Lane:
        feed = replace(self._feed, open=lambda: _UpTo(self._feed.open(), end))
        return Lane(feed, self, ShardMap(self._map.epoch, replicas))


@dataclass(frozen=True, slots=True)
class _UpTo:
    """Wraps a partition so that it returns no records at or after offset ``end``."""

    reads: PartitionSource
    end: int

    @property
    def finite(self) -> bool:
        return self.reads.finite

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        if offset >= self.end:
            await asyncio.Future()
        batch = await self.reads.read(offset, wait_ms, leader_epoch)
        return batch.before(self.end) if batch.end > self.end else batch

    def close(self) -> None:
        self.reads.close()
