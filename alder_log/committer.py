"""Group commit: all appends that arrive during one fsync share the next fsync.

Payloads (batches of appended records) wait in one queue. The committer takes a group of payloads
from the head of the queue, assigns offsets and timestamps in queue order, and writes the group in
one batch with one fsync. Groups grow with load. Records become visible to readers, and are
acknowledged, only after the fsync, so a crash can't lose them.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from alder.common_errors import unavailable
from alder.conversion.documents import SMALL_BYTES_MAX
from alder.errors import AlderError, Reason
from alder_common.tasks.signal import Signal
from alder_log.appending import Submission
from alder_log.group import Group
from alder_log.place import Refusal
from alder_log.topics import Topic

logger = logging.getLogger(__name__)
GATHER_FACTOR: Final = 2.0
GATHER_S_MAX: Final = 0.005
"""A group waits for more appends for a multiple of the last commit's time, up to this limit."""
STALL_S: Final = 60.0
"""Appends fail if a group commit takes this long, and until it ends."""


class Timestamps:
    """Issues strictly increasing timestamps in µs, even if the clock stops or goes back."""

    def __init__(self, clock_us: Callable[[], int], next_us: int) -> None:
        self._clock_us = clock_us
        self.next_us = next_us

    def take(self, count: int) -> int:
        """Reserves ``count`` consecutive timestamps and returns the first."""
        first = max(self._clock_us(), self.next_us)
        self.next_us = first + count
        return first

    def advance_past(self, moment_us: int) -> int:
        """Tries to ensure that all timestamps issued from now on are later than ``moment_us``.

        Returns 0 on success. If ``moment_us`` is still in the future, changes nothing and returns
        how many microseconds the caller has to wait.
        """
        ahead_us = moment_us + 1 - max(self._clock_us(), self.next_us)
        if ahead_us <= 0:
            self.next_us = max(self.next_us, moment_us + 1)
        return max(ahead_us, 0)


@dataclass(eq=False)
class GroupCommitter:
    """Writes queued appends to the log in groups, with one fsync per group.

    It holds the lock ``exclusive`` during a write, so that no other runs at the same time.
    """

    new_group: Callable[[], Group]
    write: Callable[[Group], Awaitable[None]]
    exclusive: asyncio.Lock
    group_bytes_max: int
    release: Callable[[int], None]
    fail_store: Callable[[AlderError], AlderError]
    check_name: Callable[[str], None] = lambda name: None
    settled: Signal = field(default_factory=Signal)
    """Notified when a producer has no more records in the queue, and for :meth:`drain`."""
    _newest: dict[bytes, Submission] = field(default_factory=dict)
    """The last submission of each producer, until it has an outcome."""
    _unsettled: dict[int, Submission] = field(default_factory=dict)
    """The submissions of the current group that have no outcome yet, by their ``id``."""
    _queue: deque[Submission] = field(default_factory=deque)
    _arrived: asyncio.Event = field(default_factory=asyncio.Event)
    _closing: bool = False
    _is_gathering: bool = False
    _is_draining: bool = False
    _expected: int = 0
    """How many appends were in progress at the end of the last commit."""
    _commit_s: float = 0.0
    stall: AlderError | None = None
    """The error for appends while a write has taken longer than ``STALL_S``."""

    def submit(self, submission: Submission) -> None:
        """Queues a batch of records for writing. The outcome is reported to its append call."""
        if self._closing:
            self._fail(submission, unavailable("the log is closing; try again later"))
            return
        if self.stall:
            self._fail(submission, self.stall)
            return
        self._queue.append(submission)
        if submission.producer:
            self._newest[submission.producer] = submission
        if not self._is_gathering or self._is_group_complete():
            self._arrived.set()

    def overlaps(self, submission: Submission) -> bool:
        """True if queued records of the same producer may have the same sequence numbers."""
        last = self._newest.get(submission.producer)
        return last is not None and submission.sequence < last.sequence + last.payload.records

    async def drain(self, topics: Sequence[Topic]) -> None:
        """Waits until no payload for these topics is queued or being written. Raises AlderError."""
        while any(
            entry.partition.topic in topics for entry in (*self._unsettled.values(), *self._queue)
        ):
            if self.stall:
                raise self.stall.with_traceback(None)
            self._is_draining = True
            self._arrived.set()
            await self.settled.wait()

    async def run(self) -> None:
        """Commits queued records in a loop. After :meth:`close`, drains the queue and returns."""
        while self._queue or not self._closing:
            if not self._queue:
                self._arrived.clear()
                await self._arrived.wait()
                continue
            await self._gather()
            begun_s = time.monotonic()
            alarm = asyncio.get_running_loop().call_later(STALL_S, self._note_stall)
            try:
                async with self.exclusive:
                    await self._commit_next()
            finally:
                alarm.cancel()
                self.stall = None
                if self._is_draining:
                    self._is_draining = False
                    self.settled.notify()
            self._commit_s = time.monotonic() - begun_s

    def close(self) -> None:
        """Rejects new records, and makes :meth:`run` return once the queue is empty."""
        self._closing = True
        self._arrived.set()

    async def _gather(self) -> None:
        """Waits briefly for the clients of the last group, who usually append again at once.

        Otherwise the first of them would get a commit of its own, which costs as much as ten
        appends. A single client never waits.
        """
        if not self._is_group_complete():
            self._arrived.clear()
            wait_s = min(GATHER_FACTOR * self._commit_s, GATHER_S_MAX)
            timer = asyncio.get_running_loop().call_later(wait_s, self._arrived.set)
            self._is_gathering = True
            try:
                await self._arrived.wait()
            finally:
                self._is_gathering = False
                timer.cancel()

    def _is_group_complete(self) -> bool:
        if self._closing or self._is_draining or len(self._queue) >= self._expected:
            return True
        return self._queue[-1].payload.size_bytes > SMALL_BYTES_MAX

    async def _commit_next(self) -> None:
        group = self._take_group() if self._queue else []
        self._unsettled = {id(entry): entry for entry in group}
        try:
            await self._commit(group)
        except Exception as error:
            # The store may have records that the state in memory lacks. Their offsets must not be
            # assigned again, so nothing is written until that state is reloaded.
            failure = self.fail_store(AlderError(Reason.INTERNAL, repr(error)))
            for entry in list(self._unsettled.values()):
                self._fail(entry, failure)
            raise
        self._expected = len({entry.call for entry in (*group, *self._queue)})

    def _note_stall(self) -> None:
        """Fails the waiting appends, so that their callers and their memory are set free."""
        self.stall = unavailable(
            f"the log has not been able to write for {STALL_S:g} s; check its disk, or its Kafka "
            "brokers. Records that were being written may still be stored"
        )
        logger.error("%s", self.stall)
        # The write may yet succeed, so its producers' retries must still wait for its outcome.
        for entry in self._unsettled.values():
            entry.call.abandon(self.stall)
        while self._queue:
            self._fail(self._queue.popleft(), self.stall)
        self.settled.notify()

    def _take_group(self) -> list[Submission]:
        group = [self._queue.popleft()]
        room = self.group_bytes_max - group[0].payload.size_bytes
        while self._queue and self._queue[0].payload.size_bytes <= room:
            group.append(self._queue.popleft())
            room -= group[-1].payload.size_bytes
        return group

    async def _commit(self, entries: list[Submission]) -> None:
        group, placed = self.new_group(), []
        for entry in entries:
            try:
                # After a failed payload, reject the rest of its call, so that the log has no gap.
                entry.call.check()
                if entry.check:
                    entry.check()
                if entry.partition.topic.deleted:
                    raise _deleted(entry)
                self.check_name(entry.partition.topic.spec.name)
                placed.append((entry, group.add(entry)))
            except AlderError as error:
                self._fail(entry, error)
        try:
            await self.write(group)
        except AlderError as error:
            unwritten = [entry for entry, _ in placed]
            if isinstance(error, Refusal) and (half := len(unwritten) // 2):
                # The store does not say which payload it refused. Halving finds it, and stores the
                # others in their order.
                await self._commit(unwritten[:half])
                await self._commit(unwritten[half:])
            else:
                for entry in unwritten:
                    self._fail(entry, error)
            return
        group.publish()
        for entry, ends in placed:
            entry.call.committed(ends, entry.payload.records, entry.repeated)
            self._settle(entry)

    def _fail(self, entry: Submission, error: AlderError) -> None:
        entry.call.failed(error)
        self._settle(entry)

    def _settle(self, entry: Submission) -> None:
        self._unsettled.pop(id(entry), None)
        if self._newest.get(entry.producer) is entry:
            del self._newest[entry.producer]
            self.settled.notify()
        size_bytes = entry.payload.size_bytes
        entry.call.budget.give_back(size_bytes)
        self.release(size_bytes)


def _deleted(entry: Submission) -> AlderError:
    name = entry.partition.topic.spec.name
    return AlderError(
        Reason.UNKNOWN_COLLECTION,
        f"topic {name} was deleted while records were being appended to it",
    )
