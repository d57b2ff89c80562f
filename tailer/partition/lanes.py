"""Feeds one partition to all replicas of a collection, so that no replica delays the others.

A lane is one reader of the partition together with the replicas that it feeds. Replicas that keep
up share a lane: each range of records is read once and pushed to all of them, and the next range is
pushed when all have responded. Replicas that are new, have failed, have lost rows or don't respond
get separate lanes, which start at those replicas' positions. When one lane catches up with another,
the older lane takes over the replicas of the newer one.

Memory stays bounded however long a leaf is slow: a lane holds at most two ranges, and sends the
next range only after the response to the previous one. Two lanes may briefly send the same rows;
leaves apply each row only once (invariant I2).
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import replace

from alder.catalog.model import Collection
from alder.catalog.sources import SourcePartition
from alder.v1 import tailer_pb2
from tailer.partition import grouping
from tailer.partition.driver import Feed, Lane
from tailer.partition.events import (
    Advanced,
    AdvanceFailed,
    Effect,
    Offsets,
    Release,
    ReplicaId,
    Replicas,
)
from tailer.partition.leaf_calls import LeafPositions


class PartitionLanes:
    """Manages the lanes of one partition. A lane is a reader that feeds a group of replicas.

    Each replica is in exactly one lane. The lanes are ordered from oldest to newest.
    """

    def __init__(self, collection: Collection, feed: Feed) -> None:
        """Raises AlderError if the source can't be opened."""
        self.collection = collection
        self.fence = feed.fence
        self._feed = feed
        self._map = grouping.map_of(collection)
        self._applied_us = 0
        self._lanes_changed = asyncio.Event()
        self._is_regrouping = False
        self._has_failed = False
        self._lanes = self._new_lanes()
        self._note_files()

    @property
    def name(self) -> str:
        """The partition's name in messages, as ``collection/source/partition``."""
        return f"{self.collection.name}/{self._feed.source.name}/{self._feed.partition.partition}"

    @property
    def error(self) -> str:
        """The first error that blocks one of the partition's readers; empty if there is none."""
        return next(filter(None, (lane.error for lane in self._lanes)), "")

    @property
    def is_settled(self) -> bool:
        """True if every replica has applied all known records."""
        return all(lane.state.idle for lane in self._lanes)

    async def run(self) -> None:
        """Feeds the replicas until cancelled.

        An exception means a bug. The next call then starts again from the replicas' positions.
        """
        if self._has_failed:
            self._lanes = self._new_lanes()
            self._lanes[0].note_crash()
        try:
            await self._run_lanes()
        finally:
            self._has_failed = True
            self._lanes[0].note_crash()

    def _new_lanes(self) -> list[Lane]:
        joining = self._map.joining
        groups = self._map.replicas - joining, *grouping.apart(joining, joining)
        return [Lane(self._feed, self, replace(self._map, replicas=one), None) for one in groups]

    async def _run_lanes(self) -> None:
        running: dict[Lane, list[asyncio.Task[None]]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._lanes_changed.clear()
                for lane in running.keys() - self._lanes:
                    for task in running.pop(lane):
                        task.cancel()
                for lane in self._lanes - running.keys():
                    running[lane] = [*map(tasks.create_task, (lane.run(), self._watch(lane)))]
                await self._lanes_changed.wait()

    def change_map(self, collection: Collection) -> None:
        """Switches to the collection's new shard map, without restarting the running readers."""
        before, self._map, self.collection = self._map, grouping.map_of(collection), collection
        self._note_files()
        if self._map == before:
            return
        self._is_regrouping = True
        lanes = list(self._lanes)
        self._add_apart(self._map.replicas - before.replicas)
        for lane in lanes:
            if left := lane.replicas & self._map.replicas:
                lane.change_map(replace(self._map, replicas=left))
            else:
                self._remove(lane)
        self._is_regrouping = False

    def matches_catalog(self, collection: Collection) -> bool:
        """False if the partition's catalog entry has changed, for example by a seek.

        More files are no such change, because the readers continue with them.
        """
        own, entry = self._feed.partition, self._entry(collection)
        return entry is not None and replace(entry, blocks=own.blocks) == own

    def _entry(self, collection: Collection) -> SourcePartition | None:
        entries = collection.source(self._feed.source.name).partitions
        return next(
            (one for one in entries if one.partition == self._feed.partition.partition), None
        )

    def _note_files(self) -> None:
        """Takes the end of a sequence of files from the catalog, and wakes its readers."""
        if self._feed.partition.blocks and (entry := self._entry(self.collection)):
            self._feed.ends.ended(entry.blocks[-1].end)
            for lane in self._lanes:
                lane.wake()

    def audit(self) -> tuple[Replicas, Callable[[LeafPositions], None]]:
        """Prepares a poll of the leaves' positions, which detects lost rows.

        Returns the replicas to poll, and a callback that receives their positions. Only replicas
        without a pending push are polled.
        """
        idle = {lane: lane.state.sequence for lane in self._lanes if lane.state.idle}

        def observe(answers: LeafPositions) -> None:
            for lane, sequence in idle.items():
                lane.observe(sequence, answers)

        return frozenset().union(*(lane.replicas for lane in idle)), observe

    def stepped(self, effects: Iterable[Effect]) -> None:
        """Regroups the replicas after one lane (reader) has handled an event.

        Replicas that the lane released get new lanes. Lanes that have caught up with each other
        merge.
        """
        for effect in effects:
            if isinstance(effect, Release):
                self._add_apart(effect.replicas, effect)
        if len(self._lanes) == 1 or self._is_regrouping:
            return
        self._is_regrouping = True
        while places := grouping.next_merge([lane.status for lane in self._lanes]):
            lane, other = (self._lanes[at] for at in places)
            self._remove(other)
            both = replace(self._map, replicas=lane.replicas | other.replicas)
            lane.change_map(both, other)
        self._is_regrouping = False

    def advanced(self, event: Advanced | AdvanceFailed) -> None:
        """Passes the outcome of an advance to the lanes that now have its replicas."""
        for lane in list(self._lanes):
            lane.advanced(event)

    def positions(self) -> Offsets:
        """The last known position of each replica."""
        return {one: at for lane in self._lanes for one, at in lane.state.reported.items()}

    def progress(self) -> tailer_pb2.PartitionProgress:
        """Reports the partition's position and errors.

        The position is that of the slowest shard, measured at its most advanced serving replica.
        """
        first, positions = self._lanes[0], self.positions()
        slowest = grouping.slowest_needed(self.collection, positions)
        reports = {lane: lane.progress() for lane in self._lanes}
        told = reports[next((lane for lane in self._lanes if slowest in lane.replicas), first)]
        told.next_offset = positions.get(slowest, 0) if slowest else 0
        told.end_offset = max(one.end_offset for one in reports.values())
        told.held_bytes = sum(one.held_bytes for one in reports.values())
        told.records, told.quarantined = first.records, first.quarantined
        # A new lane has applied nothing yet.
        self._applied_us = told.applied_log_time_us = told.applied_log_time_us or self._applied_us
        # The lag of every serving replica is computed from this time, so use the oldest one.
        asked = (one for lane, one in reports.items() if lane.replicas - self._map.joining)
        times_us = filter(None, (one.waiting_log_time_us for one in asked))
        told.waiting_log_time_us = min(times_us, default=0)
        told.error, told.replica_error = self._errors(positions)
        return told

    def _errors(self, positions: Offsets) -> tuple[str, str]:
        """Returns the partition's error as a pair: (shard error, replica error).

        A shard error blocks all replicas of a shard, and takes precedence. A replica error blocks
        only some of them. At most one of the two strings is non-empty.
        """
        errors = {one: lane.error for lane in self._lanes if lane.error for one in lane.replicas}
        for shard in self.collection.shards if errors else ():
            if all((shard.shard, leaf) in errors for leaf in shard.leaves):
                return errors[ReplicaId(shard.shard, shard.leaf)], ""
        # It is not an error if a joining replica is not open yet.
        if stuck := errors.keys() - self._map.joining.difference(positions):
            one = min(stuck)
            return "", f"shard {one.shard} on {one.leaf} falls behind: {errors[one]}"
        return "", ""

    async def _watch(self, lane: Lane) -> None:
        """Moves the replicas of unresponsive leaves from this lane (reader) to separate lanes."""
        slow_s = self._feed.settings.slow_leaf_s
        while True:
            # Most partitions are idle; they should not wake up again and again.
            await lane.owed.wait()
            await asyncio.sleep(slow_s * grouping.UNNEEDED_LEAF_WAIT_FRACTION / 2)
            silent_s = lane.unanswered_s(time.monotonic())
            lane.release(grouping.falling_behind(lane.state.shard_map, silent_s, slow_s))

    def _add_apart(self, replicas: Replicas, released: Release | None = None) -> None:
        for group in grouping.apart(replicas, self._map.joining):
            self._add(group, released)

    def _add(self, replicas: Replicas, released: Release | None = None) -> None:
        self._lanes.append(Lane(self._feed, self, replace(self._map, replicas=replicas), released))
        self._lanes_changed.set()

    def _remove(self, lane: Lane) -> None:
        if lane is self._lanes[0]:
            # The oldest lane's counters are reported for the partition, so they must not go back.
            for heir in self._lanes[1:2]:
                heir.records, heir.quarantined = lane.records, lane.quarantined
        lane.close()
        self._lanes.remove(lane)
        self._lanes_changed.set()
