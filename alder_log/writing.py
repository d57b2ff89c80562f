"""Applies changes to the log, both in the store and in memory.

The caller must run one change at a time, and must not cancel a change midway.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1.storage_pb2 import LogObject
from alder_common.telemetry.latency import LATENCIES, Timed
from alder_common.telemetry.metrics import APPENDED_BYTES, APPENDED_RECORDS
from alder_log.committer import Timestamps
from alder_log.disk import LogDisk
from alder_log.group import Group
from alder_log.history import Bounds, next_generation
from alder_log.newest_blocks import NewestBlocks
from alder_log.place import PlacedBlock, Recovered, Refusal
from alder_log.producers import Producer, Producers
from alder_log.registry import Topics
from alder_log.topics import Partition, Topic, TopicSpec

logger = logging.getLogger(__name__)
TOPICS_MAX: Final = 10_000


def count_written(blocks: Sequence[PlacedBlock]) -> None:
    """Adds blocks to the metrics of appends."""
    for block in blocks:
        APPENDED_RECORDS.add(block.records)
        if block.encoded:
            APPENDED_BYTES.add(block.encoded.size_bytes)
        else:
            APPENDED_BYTES.add(sum([payload.size_bytes for payload in block.payloads]))


class Writes:
    """The log's write path. Use it on one event loop.

    Disk failures raise AlderError(UNAVAILABLE, CORRUPT).
    """

    def __init__(
        self, topics: Topics, disk: LogDisk, newest: NewestBlocks, clock_us: Callable[[], int]
    ) -> None:
        self.producers = Producers()
        self._topics = topics
        self._disk = disk
        self._newest = newest
        self._clock_us = clock_us
        self._timestamps = Timestamps(clock_us, 0)
        self.generation = 0
        self._unsettled_us = 0
        """The first log time of a group commit that is running or in doubt; else 0."""
        self._reserved_until_us = 0

    def load(self, recovered: Recovered) -> None:
        """Loads the state of a store that was just opened, and begins a new log generation."""
        self._topics.load(recovered.topics)
        self.producers.load(recovered.producers)
        self._timestamps.next_us = max(self._timestamps.next_us, recovered.next_timestamp_us)
        written = [one.last_generation for topic in recovered.topics for one in topic.histories]
        self.generation = next_generation(max([self.generation, *written]), self._clock_us())
        self._unsettled_us = 0
        # What earlier commits have read is not stored.
        for topic in self._topics.by_name.values():
            topic.changed_us = self.now_us() - 1
            topic.unpublished_us = 0

    async def recover(self) -> Recovered | None:
        """Tries to reopen the store after a failed write, and reloads the log's state from it.

        The reload is needed because the records of the failed write may have reached the disk.
        """
        if recovered := await self._disk.reopen():
            self.load(recovered)
        return recovered

    def advance_past(self, moment_us: int) -> int:
        """Tries to make all future timestamps later than ``moment_us``.

        See :meth:`Timestamps.advance_past` for the result.
        """
        return self._timestamps.advance_past(moment_us)

    def now_us(self) -> int:
        """A time after that of all records so far, and not after that of any later one."""
        return self._timestamps.take(0)

    def settled_us(self, topic: Topic) -> int:
        """The latest time up to which all of a topic's records are readable."""
        firsts_us = self.now_us(), self._unsettled_us, topic.unpublished_us
        return min(filter(None, firsts_us), default=0) - 1

    def reserve_times(self, count: int) -> int:
        """Reserves consecutive log times for a commit, and returns the first."""
        first_us = self._timestamps.take(count)
        self._reserved_until_us = self._clock_us() + count
        return first_us

    def clock_problem(self) -> AlderError | None:
        """Returns an error if the log's timestamps are at least a minute ahead of the clock.

        That happens after the clock is set back, because the log's timestamps never decrease.
        """
        # Each record takes a microsecond, so a huge commit runs ahead of the clock by itself.
        expected_us = max(self._clock_us(), self._reserved_until_us)
        ahead_minutes = (self._timestamps.next_us - expected_us) // 60_000_000
        if ahead_minutes < 1:
            return None
        return AlderError(
            Reason.OUT_OF_RANGE,
            f"the time of the log is {ahead_minutes:,} minutes ahead of this machine's clock, so "
            "the clock is wrong now or was wrong earlier; see 'Wrong clock' in the manual",
            state=State.AHEAD_OF_CLOCK,
        )

    def new_group(self) -> Group:
        """Creates an empty group for the next group commit."""
        return Group(self.producers, self.generation, self._clock_us())

    async def write_group(self, group: Group, blocks: Sequence[PlacedBlock] | None = None) -> None:
        """Writes a group durably: its own payloads, or the last blocks of a commit."""
        first_us = 0
        if blocks is None:
            blocks = group.blocks(self._timestamps.take)
            first_us = blocks[0].first_timestamp_us if blocks else 0
        if not (blocks or group.producers or group.entries):
            return
        histories = {partition.key: history for partition, history in group.histories.items()}
        for partition, end in group.ends.items():
            partition.sent_end = max(partition.sent_end, end)
        changes = blocks, histories, group.producers, group.entries
        self._unsettled_us = self._unsettled_us or first_us
        try:
            with LATENCIES.timing(Timed.APPEND_WRITE):
                await self._disk.write(lambda store: store.write(*changes))
        except Refusal:
            self._unsettled_us = 0
            for partition in group.ends:
                partition.sent_end = partition.bounds.end
            raise
        self._unsettled_us = 0
        for block in blocks:
            if block.payloads:
                self._newest.add(block)
        count_written(blocks)

    async def create(self, spec: TopicSpec) -> Topic:
        """Returns the topic with this name, creating it if necessary. Raises AlderError(LIMIT)."""
        topics = self._topics.by_name
        if spec.name not in topics:
            if len(topics) >= TOPICS_MAX:
                raise over_limit(
                    f"the log has {len(topics)} topics, which is the limit; drop some collections "
                    "first"
                )
            await self._disk.write(lambda store: store.put_topic(spec))
            topics[spec.name] = Topic(spec)
        return topics[spec.name]

    async def delete(self, name: str) -> None:
        """Removes a topic, if there is one of this name."""
        if topic := self._topics.by_name.pop(name, None):
            topic.deleted = True
            topic.wake_readers()
            next_us = self._timestamps.next_us
            try:
                await self._disk.write(lambda store: store.delete_topic(topic.spec, next_us))
            except AlderError:
                topic.deleted = False
                self._topics.by_name[name] = topic
                raise
        self._topics.release(name)

    async def rename(self, topic: Topic, name: str) -> None:
        """Gives a topic a name that is free."""
        first_name = topic.spec.first_name or topic.spec.name.partition("#")[0]
        spec = replace(topic.spec, name=name, first_name="" if first_name == name else first_name)
        await self._disk.write(lambda store: store.put_topic(spec))
        self._topics.by_name[name] = self._topics.by_name.pop(topic.spec.name)
        topic.spec = spec

    async def grow(self, topic: Topic, partitions: int) -> None:
        """Gives a topic at least so many partitions."""
        if topic.spec.partitions < partitions and not topic.deleted:
            spec = replace(topic.spec, partitions=partitions)
            await self._disk.write(lambda store: store.put_topic(spec))
            topic.grow(spec)
            topic.changed_us = self._timestamps.take(1)

    async def skip_to(self, spec: TopicSpec, ends: Mapping[int, int]) -> None:
        """Advances partitions to the offsets in ``ends``, and marks the skipped offsets as lost.

        Recreates the topic if it is missing.
        """
        other = self._topics.by_name.get(spec.name)
        if other is not None and other.spec.topic_id != spec.topic_id:
            await self._set_aside(other)
        topic = await self.create(spec)
        skipping = {
            one: one.history.with_lost(Bounds(one.bounds.end, ends[one.number]))
            for one in topic.partitions
            if ends.get(one.number, 0) > one.bounds.end
        }
        histories = {partition.key: history for partition, history in skipping.items()}
        await self._disk.write(lambda store: store.write((), histories, {}))
        for partition, history in skipping.items():
            begin, end = history.lost[-1]
            place = f"{spec.name}/log/{partition.number}"
            logger.warning(
                "%s resumes at offset %d; the offsets from %d up to there are lost",
                place,
                end,
                begin,
            )
            partition.history = history
            partition.move(Bounds(partition.bounds.begin, end))

    async def checkpoint(self, target: Path) -> tuple[dict[str, list[Bounds]], list[LogObject]]:
        """Copies the log to a new directory.

        Returns each topic's offset ranges by partition, and all objects that the copy lists.
        """
        if self._disk.failure is not None:
            raise self._disk.failure.with_traceback(None)
        # Run it as a read, so that a failed copy does not stop appends.
        await self._disk.read(lambda store: store.checkpoint(target))
        topics = self._topics.by_name.items()
        bounds = {name: [one.bounds for one in topic.partitions] for name, topic in topics}
        return bounds, [at for _, topic in topics for one in topic.partitions for at in one.objects]

    async def forget(self, producers: Sequence[bytes]) -> None:
        """Deletes the stored progress of these producers."""
        removed = dict.fromkeys(producers)
        await self._disk.write(lambda store: store.write((), {}, removed))
        self.producers.update(removed)

    async def forget_own(self, key: bytes, ownerless_key: bytes) -> None:
        """Resets a user's producer to 0, and leaves the progress without a user to other users."""
        if key != ownerless_key and ownerless_key in self.producers:
            await self._put_producer(key, Producer())
        else:
            await self.forget([key])

    async def adopt(self, key: bytes, progress: Producer) -> None:
        """Gives a user's producer its initial progress, unless it has progress already."""
        if key not in self.producers:
            await self._put_producer(key, progress)

    async def forget_idle(self) -> None:
        """Deletes the stored progress of producers that have expired."""
        if expired := self.producers.expired(self._clock_us()):
            await self.forget(expired)

    async def expired_until(self, partition: Partition) -> int:
        """Returns an offset such that all earlier records are older than the topic's retention.

        This method only reads, so it may run concurrently with writes.
        """
        spec = partition.topic.spec
        horizon_us = self._clock_us() - spec.retention_ms * 1_000
        asked = spec, partition.number, partition.bounds, horizon_us
        return await self._disk.read(lambda store: store.expired_until(*asked))

    async def truncate(self, partition: Partition, until: int) -> None:
        """Removes the records before an offset."""
        if until > partition.bounds.begin and not partition.topic.deleted:
            asked = partition.topic.spec, partition.number, until, self._timestamps.next_us
            partition.move(Bounds(until, partition.bounds.end))
            await self._disk.write(lambda store: store.truncate(*asked))

    async def _put_producer(self, key: bytes, progress: Producer) -> None:
        entry = {key: progress._replace(used_us=self._clock_us()).encode()}
        await self._disk.write(lambda store: store.write((), {}, entry))
        self.producers.update(entry)

    async def _set_aside(self, topic: Topic) -> None:
        """Renames a topic to ``aside_<id>``, which frees its name and keeps its records.

        This is needed when a collection needs the name, but the existing topic belongs to a
        different collection that had the same name.
        """
        name = topic.spec.name
        await self.rename(topic, f"aside_{topic.spec.topic_id.hex}")
        logger.warning(
            "the log has records of another collection named %s; to see them, create one named %s",
            name,
            topic.spec.name,
        )
