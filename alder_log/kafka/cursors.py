"""Cursors that read a partition of the log from Kafka, block by block.

Cursors are pooled. A request that continues where an earlier request stopped can reuse that cursor,
and does not have to search for the Kafka offset.
"""

import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition

from alder_common.kafka.brokers import Brokers
from alder_common.tasks.supervisor import keep_running_on_thread
from alder_log.block import corrupt
from alder_log.kafka.messages import Fetched, KafkaPartition
from alder_log.kafka.search import Search, fetched, next_message
from alder_log.records import read_blocks

_QUEUE_BYTES: Final = 2 << 20
_IDLE_S_MAX: Final = 30.0
_IDLE_PER_PARTITION_MAX: Final = 4


class Cursor:
    """A read position in one partition: a Kafka consumer and the blocks that it has fetched.

    The cursor also keeps the record before ``offset``, so that the caller can check that the log
    still has the last record that a reader received. Methods are blocking, and raise
    AlderError(UNAVAILABLE, CORRUPT).
    """

    def __init__(
        self, brokers: Brokers, search: Search, partition: KafkaPartition, offset: int
    ) -> None:
        self.offset = offset
        self.used_s = time.monotonic()
        self._brokers = brokers
        self._search = search
        self._partition = partition
        self._has_new_block = False
        """True if a block has been fetched since the last call of :meth:`move`."""
        self._searched = -1, 0
        """The cached result of the last search for the partition's end.

        It holds Kafka's last stable offset at that time, and the end offset that was found.
        """
        # A consumer would wait for a missing topic without any error.
        brokers.topic(partition.url)
        before = search.last(partition, lambda one: one.first_offset < offset) if offset else None
        self._kept = deque([before] if before else [])
        after = before.kafka_offset + 1 if before else OFFSET_BEGINNING
        self._place = TopicPartition(partition.url.topic, partition.number, after)
        self._consumer = brokers.consumer(partition.url, _QUEUE_BYTES)
        self._consumer.assign([self._place])

    @property
    def fetched_end(self) -> int:
        """The offset after the last fetched record."""
        return self._kept[-1].block.end_offset if self._kept else 0

    @property
    def has_commits(self) -> bool:
        """True if a fetched block from the cursor's offset on has records of a commit."""
        return any(one.block.commits for one in self._kept if one.block.end_offset > self.offset)

    def close(self) -> None:
        """Closes the connections."""
        self._consumer.close()

    def move(self, offset: int) -> None:
        """Moves forward to an offset, which must be at most :attr:`fetched_end`."""
        self.offset, self.used_s, self._has_new_block = offset, time.monotonic(), False
        while len(self._kept) > 1 and self._kept[0].block.end_offset < offset:
            self._kept.popleft()

    def generation_at(self, offset: int) -> int | None:
        """The generation of a record, or None if the cursor does not hold that record."""
        for one in self._kept:
            if one.block.first_offset <= offset < one.block.end_offset:
                return one.generation
        return None

    def wait(self, wait_s: float) -> bool:
        """Waits for a record at or after the cursor's offset. Returns False if none arrives."""
        if self._fetch_past(self.offset, wait_s):
            return True
        # A consumer also returns nothing while it connects, and while the brokers are down.
        if self.end_offset() <= self.offset:
            return False
        if self._fetch_past(self.offset, self._brokers.timeout_s):
            return True
        raise self._brokers.failure(self._partition.url, KafkaError(KafkaError._TIMED_OUT))

    def records(self, end: int, size_bytes_max: int) -> memoryview:
        """Returns the records from the cursor's offset up to ``end``, as an Arrow stream.

        Stops early where the log generation changes, or where the next block has not arrived yet.
        """
        place = self._partition.topic.name, self._partition.number
        return read_blocks(*place, self._blocks(end), self.offset, size_bytes_max)

    def end_offset(self) -> int:
        """The offset after the last record of the partition."""
        (position,) = self._consumer.position([self._place])
        _, high = self._consumer.get_watermark_offsets(self._place, cached=True)
        # Another block would take two Kafka offsets, including its commit marker.
        if self._has_new_block and high - position.offset < 2:
            return self.fetched_end
        stable = self._search.stable_offset(self._partition)
        if self._kept and stable - max(position.offset, self._place.offset) < 2:
            return self.fetched_end
        if self._searched[0] != stable:
            self._searched = stable, self._search.newest(self._partition).end_offset
        return max(self._searched[1], self.fetched_end)

    def _blocks(self, end: int) -> Iterator[tuple[bytes, bytes]]:
        generation, index = self.generation_at(self.offset), 0
        while index < len(self._kept) or self._fetch_past(self.fetched_end, 0):
            one, index = self._kept[index], index + 1
            if one.block.end_offset > self.offset:
                if one.generation != generation or one.block.first_offset >= end:
                    return
                yield one.stored

    def _fetch_past(self, offset: int, wait_s: float) -> bool:
        deadline_s = time.monotonic() + wait_s
        while self.fetched_end <= offset:
            left_s = max(deadline_s - time.monotonic(), 0)
            message = next_message(self._brokers, self._partition.url, self._consumer, left_s)
            if message is None:
                return False
            if message.error() is None and (found := fetched(self._partition, message)):
                self._keep(found)
        return True

    def _keep(self, found: Fetched) -> None:
        if found.block.first_offset < self.fetched_end:
            place = self._partition.topic.name, self._partition.number, found.block.first_offset
            raise corrupt(*place, "earlier records have the same offsets")
        self._kept.append(found)
        self._has_new_block = True


class Cursors:
    """A pool of cursors for reuse by later requests. Idle cursors are closed. Thread-safe."""

    def __init__(self, brokers: Brokers) -> None:
        self.search = Search(brokers)
        self._brokers = brokers
        self._idle: dict[KafkaPartition, list[Cursor]] = {}
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._sweeper = threading.Thread(
            target=lambda: keep_running_on_thread("Kafka log cursors", self._sweep, self._closed),
            name="log-cursors",
            daemon=True,
        )
        self._sweeper.start()

    def close(self) -> None:
        """Closes all cursors. Call it only when no cursor is in use."""
        self._closed.set()
        self._sweeper.join()
        self._close_unused_since(time.monotonic())
        self.search.close()

    @contextmanager
    def at(self, partition: KafkaPartition, offset: int) -> Iterator[Cursor]:
        """Yields a cursor at this offset for the caller's exclusive use."""
        cursor = self._take(partition, offset)
        cursor = cursor or Cursor(self._brokers, self.search, partition, offset)
        surplus: Cursor | None = cursor
        try:
            yield cursor
            with self._lock:
                idle = self._idle.setdefault(partition, [])
                idle.append(cursor)
                surplus = idle.pop(0) if len(idle) > _IDLE_PER_PARTITION_MAX else None
        finally:
            if surplus is not None:
                surplus.close()

    def _take(self, partition: KafkaPartition, offset: int) -> Cursor | None:
        with self._lock:
            idle = self._idle.get(partition, [])
            for cursor in reversed(idle):
                if cursor.offset <= offset <= max(cursor.fetched_end, cursor.offset):
                    idle.remove(cursor)
                    cursor.move(offset)
                    return cursor
        return None

    def _sweep(self) -> None:
        while not self._closed.wait(_IDLE_S_MAX):
            self._close_unused_since(time.monotonic() - _IDLE_S_MAX)

    def _close_unused_since(self, since_s: float) -> None:
        with self._lock:
            unused = [one for idle in self._idle.values() for one in idle if one.used_s <= since_s]
            self._idle = {
                partition: used
                for partition, idle in self._idle.items()
                if (used := [one for one in idle if one.used_s > since_s])
            }
        for cursor in unused:
            cursor.close()
