"""Feeds one partition to all leaves of a collection, so that a slow leaf does not stop the others.

A lane is one reader of the partition with the leaves that it feeds. Leaves that keep up share one:
each range of records is read once, pushed to all of them, and the next range waits for the last
answer. A leaf that has not answered for some time gets a lane of its own, which begins where its
shards stand. Once it has nearly caught up, it joins the shared lane again.

Memory stays bounded however long a leaf is slow: a lane holds at most two ranges, and sends the
next one only when the last was answered. Two lanes may send the same rows for a moment; leaves take
each row once (I2).
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from alder.catalog.model import Collection
from alder.v1 import tailer_pb2
from tailer.partition.driver import PartitionDriver
from tailer.partition.leaf_calls import LeafAnswers
from tailer.settings import TailerSettings

Leaves = frozenset[str]
MakeLane = Callable[[Collection, Leaves], PartitionDriver]


def falling_behind(leaves: Leaves, unanswered_s: Mapping[str, float], slow_leaf_s: float) -> Leaves:
    """The leaves that others of their lane should not wait for any longer.

    ``unanswered_s`` is for how long each leaf has answered no call. None if all are silent: then
    nobody waits for another one.
    """
    slow = frozenset(leaf for leaf in leaves if unanswered_s.get(leaf, 0.0) > slow_leaf_s)
    return slow if slow < leaves else frozenset()


@dataclass(slots=True)
class _Apart:
    """A leaf with a lane of its own, and where it stood when it fell behind."""

    lane: PartitionDriver
    task: asyncio.Task[None]
    next_offset: int
    applied_log_time_us: int


class PartitionLanes:
    """The shared lane of a partition, and those of slow leaves."""

    def __init__(
        self,
        collection: Collection,
        make: MakeLane,
        settings: TailerSettings,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._make = make
        self._settings = settings
        self._monotonic_s = monotonic_s
        self._main = make(collection, _leaves(collection))
        self._apart: dict[str, _Apart] = {}
        self.fence = self._main.fence

    @property
    def collection(self) -> Collection:
        """The collection as it is fed."""
        return self._main.collection

    @property
    def name(self) -> str:
        """The partition in messages."""
        return self._main.name

    @property
    def idle_at(self) -> int | None:
        """What to hand to :meth:`observe` with positions asked from now on.

        None while rows are on their way, or a leaf has a lane of its own.
        """
        return None if self._apart else self._main.idle_at

    @property
    def error(self) -> str:
        """What keeps a lane from going on; empty if nothing does."""
        errors = (one.lane.error for one in self._apart.values())
        return self._main.error or next(filter(None, errors), "")

    def note_defect(self, defect: str) -> None:
        """Why the task before this one ended."""
        self._main.note_defect(defect)

    async def run(self) -> None:
        """Works until cancelled. Raises only for a defect."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._main.run())
            while True:
                # Most partitions are idle; they should not wake up again and again.
                if not self._apart:
                    await self._main.owed.wait()
                await asyncio.sleep(self._settings.slow_leaf_s / 4)
                self._adjust(tasks)

    def change_map(self, collection: Collection) -> None:
        """Goes on with another shard map of the same collection, all leaves in one lane."""
        if not self._main.has_map_of(collection):
            for leaf in list(self._apart):
                self._apart.pop(leaf).task.cancel()
            self._main.change_map(collection, _leaves(collection))

    def is_of(self, collection: Collection) -> bool:
        """False if the collection says something else of the partition by now."""
        return self._main.is_of(collection)

    def observe(self, idle_at: int, answers: LeafAnswers) -> None:
        """Compares with the leaves; one that lost a suffix is sent it again."""
        self._main.observe(idle_at, answers)

    def progress(self) -> tailer_pb2.PartitionProgress:
        """How far the leaf is that is furthest behind, and what keeps it from going on."""
        told = self._main.progress()
        told.error = self.error
        for one in self._apart.values():
            lane = one.lane.progress()
            at = lane.next_offset if one.lane.knows_positions else one.next_offset
            if at <= told.next_offset:
                told.next_offset = at
                told.waiting_log_time_us = lane.waiting_log_time_us
                told.applied_log_time_us = lane.applied_log_time_us or one.applied_log_time_us
            told.held_bytes += lane.held_bytes
        return told

    def _adjust(self, tasks: asyncio.TaskGroup) -> None:
        slow_s, now_s = self._settings.slow_leaf_s, self._monotonic_s()
        main, leaves = self._main, self._main.leaves
        for leaf, one in list(self._apart.items()):
            silent_s = one.lane.unanswered_s(now_s).get(leaf, 0.0)
            if silent_s < slow_s / 2 and self._is_close(one.lane):
                one.task.cancel()
                del self._apart[leaf]
                leaves |= {leaf}
        slow = falling_behind(leaves, main.unanswered_s(now_s), slow_s)
        for leaf in slow:
            stood = main.progress()
            lane = self._make(main.collection, frozenset({leaf}))
            running = tasks.create_task(lane.run())
            at, applied_us = stood.next_offset, stood.applied_log_time_us
            self._apart[leaf] = _Apart(lane, running, at, applied_us)
        if leaves - slow != main.leaves:
            main.change_map(main.collection, leaves - slow)

    def _is_close(self, lane: PartitionDriver) -> bool:
        """True if the common lane would go back by no more than one push for it."""
        if not (lane.knows_positions and self._main.knows_positions):
            return False
        return lane.next_offset + self._settings.batch_rows_max >= self._main.next_offset


def _leaves(collection: Collection) -> Leaves:
    return frozenset(shard.leaf for shard in collection.shards)
