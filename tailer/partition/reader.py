"""Reads a partition and prepares its records for pushing, one range of offsets at a time.

Reading and preparing overlap with the push of the previous range. At the end of a file, the reader
frees its memory until the next read.
"""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import replace
from typing import Final

import numpy as np

from alder.catalog.shards import Replica
from alder.errors import AlderError
from alder.states.lag import EndsSeen
from alder_common.telemetry.latency import LATENCIES, Timed
from tailer.partition.encoded_range import PreparedRange, prepare
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import PartitionSource, RawBatch, TimesUs

TICK_FACTOR: Final = 2.0
TICK_S_MAX: Final = 0.025
"""The longest pause between two reads once the reader has caught up with the partition.

The pause is ``TICK_FACTOR`` times the time spent preparing the last batch, up to this limit. It
lets records accumulate, which pays because preparing a few records costs as much as preparing a
thousand. On a busy machine preparing takes longer, so batches grow. A longer pause would dominate
the latency until rows are visible.
"""
SMALL_APPENDS_TICK_FACTOR: Final = 16.0
SMALL_APPENDS_TICK_S_MAX: Final = 0.075
"""Likewise for a busy stream of single events, whose pushes would be nearly all fixed cost.

A push costs the whole server about three times as much as its preparation, so this factor leaves
four fifths of a core to appends and queries.
"""
_BUSY_RECORDS_MIN: Final = 8
_SMALL_COMMIT_RECORDS: Final = 32


def tick_s(log_times_us: TimesUs, prepared_in_s: float) -> float:
    """Returns the pause before the next read, after a read that reached the partition's end.

    If that read returned several appends, then appends are arriving faster than pushes complete.
    The pause is then longer, so that pushes grow larger rather than more frequent. Otherwise the
    pause is proportional to the time spent decoding and encoding. This short pause avoids slowing
    down a client that waits for each append to become visible.
    """
    # The records of one commit are at most a microsecond apart.
    commits = 1 + np.count_nonzero(np.diff(log_times_us) > 1)
    if commits == 1:
        return min(TICK_FACTOR * prepared_in_s, TICK_S_MAX)
    if _BUSY_RECORDS_MIN <= len(log_times_us) <= _SMALL_COMMIT_RECORDS * commits:
        wanted_s = SMALL_APPENDS_TICK_FACTOR * prepared_in_s
        return min(max(wanted_s, TICK_S_MAX), SMALL_APPENDS_TICK_S_MAX)
    return TICK_S_MAX


class PartitionReader:
    """Reads one partition and prepares its records for pushing. Calls must not overlap."""

    def __init__(
        self,
        source: PartitionSource,
        make_builder: Callable[[], Builder],
        executor: Executor,
        wait_ms: Callable[[], int],
        gate: asyncio.Semaphore,
        ends: EndsSeen | None = None,
    ) -> None:
        """Creates the reader. It stores each end offset that the source returns in ``ends``."""
        self.source_end = -1
        self.reads_at_end = 0
        """How many consecutive reads were at or near the partition's end.

        A read counts if it was empty, or returned more records than it left unread.
        """
        self.error = ""
        """Why the last read failed; empty once the source has responded again."""
        self.has_grown = asyncio.Event()
        """Set this to make a reader that is at the end of its files read again."""
        self._ends = ends or EndsSeen()
        self._source = source
        self._make_builder = make_builder
        self._executor = executor
        self._wait_ms = wait_ms
        self._gate = gate
        self._holds_gate = False
        self._queued: asyncio.Timeout | None = None
        self._builder: Builder | None = None
        self._built_to = 0
        self._pending: deque[Rows] = deque()
        self._unbuilt: RawBatch | None = None
        """The rest of the last batch, if the builder stopped early."""
        self._preparing = threading.Lock()
        self._next_read_s = 0.0

    async def next(
        self,
        offset: int,
        replicas: Callable[[], Sequence[Replica]],
        leader_epoch: int = -1,
    ) -> PreparedRange:
        """Waits for records from ``offset`` on, and returns them as a non-empty range.

        The rows are split for the replicas that ``replicas()`` returns. That function is called
        after the wait, so that its result is current. ``leader_epoch`` is the Kafka leader epoch or
        log generation at ``offset``, or -1 if unknown. Raises AlderError if the source fails.
        """
        loop = asyncio.get_running_loop()
        if self._pending and self._pending[0].range.begin == offset:
            rows = self._pending.popleft()
            return await loop.run_in_executor(self._executor, prepare, rows, replicas())
        self._pending.clear()
        raw, self._unbuilt = self._unbuilt, None
        if raw is None or raw.begin != offset:
            raw = await self._read(offset, leader_epoch)
        begun_s = time.monotonic()
        try:
            building = loop.run_in_executor(self._executor, self._build, raw, replicas())
            prepared, rest, self._unbuilt = await building
        except AlderError:
            self._release()
            raise
        ended_s = time.monotonic()
        LATENCIES.observe(Timed.PUSH_DECODE, ended_s - begun_s)
        if raw.end == self.source_end:
            self._next_read_s = begun_s + tick_s(raw.log_times_us, ended_s - begun_s)
        self._pending.extend(rest)
        return prepared

    @property
    def pending_bytes(self) -> int:
        """Size of the rows that were read and are not prepared yet."""
        return sum(rows.table.nbytes for rows in self._pending)

    def change_gate(self, gate: asyncio.Semaphore) -> None:
        """Switches to another semaphore for limiting concurrent file reads.

        Releases the permit of the current semaphore. The next read acquires a permit from ``gate``.
        """
        if gate is not self._gate:
            self._leave_gate()
            self._gate = gate
            if self._queued is not None and not self._queued.expired():
                self._queued.reschedule(0)

    def close(self) -> None:
        """Closes the source, and releases the row builder and the permit for file reads."""
        self._release()
        self._source.close()

    async def _read(self, offset: int, leader_epoch: int) -> RawBatch:
        if not self._source.finite:
            await asyncio.sleep(self._next_read_s - time.monotonic())
        # After a failure, don't wait for records, so that recovery is noticed at once.
        wait_ms = 0 if self.error else self._wait_ms()
        while True:
            while self._source.finite and not self._holds_gate:
                await self._enter_gate()
            self.has_grown.clear()
            asked_s = time.monotonic()
            self._ends.reads += 1
            try:
                raw = await self._source.read(offset, wait_ms, leader_epoch)
            except AlderError:
                # A file that can't be read now must not keep others from being read.
                if self._source.finite:
                    self._release()
                raise
            finally:
                self._ends.reads -= 1
            self.source_end = max(self.source_end, raw.source_end)
            left = raw.source_end - raw.end
            is_at_end = raw.end == raw.begin or (raw.source_end >= 0 and left < raw.end - raw.begin)
            self.reads_at_end = self.reads_at_end + 1 if is_at_end else 0
            self._note_end(raw, asked_s)
            if raw.end > raw.begin:
                return raw
            if self._source.finite or raw.source_end >= 0:
                self.error = ""
            wait_ms = self._wait_ms()
            if self._source.finite:
                self._release()
                await self.has_grown.wait()

    def _note_end(self, raw: RawBatch, asked_s: float) -> None:
        if raw.waited_s:
            # Otherwise a shard that lacks these records would seem behind by the whole wait.
            self._ends.saw(raw.begin, asked_s + raw.waited_s)
        if not self._source.finite:
            self._ends.saw(raw.source_end, time.monotonic())
        elif raw.end == raw.begin and not self.has_grown.is_set():
            self._ends.ended(raw.end)

    def _build(
        self, raw: RawBatch, replicas: Sequence[Replica]
    ) -> tuple[PreparedRange, list[Rows], RawBatch | None]:
        # A cancelled read may still be running in its thread.
        with self._preparing:
            # A builder reports each new field only once. A replica that lost rows also lost those
            # reports, so rereading needs a new builder.
            if self._builder is None or raw.begin < self._built_to:
                self._builder = self._make_builder()
            self._built_to = raw.end
            first, *rest = self._builder.build(raw)
            self._built_to = end = (rest[-1] if rest else first).range.end
        unbuilt = raw.since(end) if end < raw.end else None
        prepared = prepare(first, replicas)
        if raw.is_loss:
            prepared = replace(prepared, is_loss=True, empty_shards=frozenset())
        return prepared, rest, unbuilt

    def _release(self) -> None:
        self._builder = None
        self._leave_gate()

    async def _enter_gate(self) -> None:
        """Acquires a permit to read a file. Stops waiting if the semaphore is replaced."""
        gate = self._gate
        try:
            async with asyncio.timeout(None) as self._queued:
                await gate.acquire()
        except TimeoutError:
            return
        finally:
            self._queued = None
        self._holds_gate = gate is self._gate
        if not self._holds_gate:
            gate.release()

    def _leave_gate(self) -> None:
        if self._holds_gate:
            self._holds_gate = False
            self._gate.release()
