"""Stores the log in Kafka: implements the interfaces of ``alder_log.place``."""

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from confluent_kafka import OFFSET_BEGINNING, TopicPartition

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.kafka.brokers import Brokers
from alder_log.block import Block, FoundTime, partition_prefix
from alder_log.history import Bounds, History
from alder_log.kafka import state
from alder_log.kafka.cursors import Cursors
from alder_log.kafka.messages import KafkaPartition, Outgoing
from alder_log.kafka.search import FETCH_WAIT_MS, settle, until_end
from alder_log.kafka.state import INT64, Changes, State
from alder_log.kafka.url import LogUrl
from alder_log.kafka.writer import IdExpired, Writer
from alder_log.place import (
    NO_ENTRIES,
    PlacedBlock,
    ReadRange,
    Recovered,
    Refusal,
    Storage,
    StoredTopic,
)
from alder_log.settings import LogSettings
from alder_log.topics import TopicSpec

_SLACK_BYTES: Final = 2 << 20
"""How much larger a Kafka message may be than the largest record or block.

The margin covers headers, the column of value types, and blocks that combine several small appends.
"""
_STATE_QUEUE_BYTES: Final = 8 << 20


class KafkaPlace:
    """The storage backend (:class:`Place`) for a log in Kafka.

    ``leads()`` returns whether this controller is still the leader.
    """

    readers = 8
    is_shared = True

    def __init__(self, url: LogUrl, settings: LogSettings, leads: Callable[[], bool]) -> None:
        self._url = url
        self._leads = leads
        self._largest_bytes = max(settings.record_bytes_max, settings.block_bytes_max)

    def open(self) -> KafkaStorage:
        """Creates the Kafka clients, with the current credentials."""
        return KafkaStorage(self._url, self._largest_bytes + _SLACK_BYTES, self._leads)

    def check_reopening(self, failed: Storage | None) -> None:
        """Raises AlderError(UNAVAILABLE) if this controller is no longer the leader.

        Reopening the log would fence the Kafka producer of the new leader. The check only avoids
        that interruption; correctness does not depend on it.
        """
        if not self._leads():
            raise unavailable("this controller does not lead any more, so it can't write the log")

    def shortage(self, free_bytes_min: int) -> str:
        """Never reports a lack of disk space, because a full Kafka broker rejects writes itself."""
        return ""

    def damage_advice(self) -> str:
        """Advice for the operator when the log is damaged."""
        return f"the log at {self._url} is damaged; see 'The log in Kafka' in the manual"


class KafkaStorage:
    """An open log in Kafka. :meth:`recover` makes this instance the log's only writer."""

    def __init__(self, url: LogUrl, message_bytes_max: int, leads: Callable[[], bool]) -> None:
        self._url = url
        self._message_bytes_max = message_bytes_max
        self._leads = leads
        self._brokers = Brokers(url.config_file, url.timeout_s)
        self._writer = Writer(self._brokers, url, message_bytes_max)
        self._cursors = Cursors(self._brokers)
        self._state = State()

    def recover(self) -> Recovered:
        """Fences earlier writers of the log, then loads the committed state."""
        names = self._writer.take_over()
        self._state.update(self._state_changes(OFFSET_BEGINNING))
        # Skip topics that were deleted in Kafka. A write to such a topic would fail the whole
        # transaction, including the writes to other topics.
        recovered = self._state.recovered(lambda topic: self._url.topic(topic).topic in names)
        self._check_is_writer()
        return recovered

    def confirm(self) -> None:
        """Does nothing. Only a log on disk has files to mark as validated."""

    def checkpoint(self, target: Path) -> None:
        """Copies nothing: the records stay in Kafka."""

    def write(
        self,
        group: Sequence[PlacedBlock],
        histories: Mapping[bytes, History],
        producers: Mapping[bytes, bytes | None],
        entries: Mapping[bytes, bytes | None] = NO_ENTRIES,
    ) -> None:
        """Commits blocks, partition histories and producer entries in one Kafka transaction.

        A value of None in ``producers`` or ``entries`` removes an entry.
        """
        changes: Changes = {state.PRODUCER + key: entry for key, entry in producers.items()}
        changes |= {state.HISTORY + key: history.encode() for key, history in histories.items()}
        changes |= {**entries, **self._state.surplus_commits(entries)}
        blocks = [
            (self._partition(one.topic, one.partition), one.block(), one.generation)
            for one in group
        ] or list(self._ends_of_losses(histories))
        for partition, block, _ in blocks:
            key = partition_prefix(partition.topic.key, partition.number)
            changes[state.END + key] = INT64.pack(block.end_offset)
            changes[state.TIMESTAMP] = INT64.pack(block.end_timestamp_us)
        self._commit(changes, [one.encode(block, generation) for one, block, generation in blocks])

    def entries(self, begin: bytes, end: bytes) -> Generator[tuple[bytes, bytes]]:
        """Yields the entries of commits with keys in ``[begin, end)``."""
        return self._state.commit_entries(begin, end)

    def entry_at(self, key: bytes, prefix: bytes) -> tuple[bytes, bytes] | None:
        """The entry of a commit with the largest key up to ``key`` that begins with ``prefix``."""
        entry = self._state.last_commit_entry(key)
        return entry if entry and entry[0].startswith(prefix) else None

    def read(self, wanted: ReadRange) -> memoryview:
        """Returns a range of records. Raises AlderError(OUT_OF_RANGE, CORRUPT, UNAVAILABLE)."""
        topic, partition, offset, end, size_bytes_max = wanted
        place = self._partition(topic, partition)
        settle(self._brokers, place.url, partition)
        if (begin := self._cursors.search.begin_offset(place, end)) > offset:
            message = f"the retention of the topic {place.url.topic} has removed offset {offset}"
            raise AlderError(Reason.OUT_OF_RANGE, message, begin_offset=str(begin))
        with self._cursors.at(place, offset) as cursor:
            cursor.wait(self._url.timeout_s / 10)
            return cursor.records(end, size_bytes_max)

    def find_time(
        self, topic: TopicSpec, partition: int, bounds: Bounds, moment_us: int
    ) -> FoundTime:
        """Finds the first record after ``moment_us``, or else ``bounds.end``."""
        if bounds.begin == bounds.end:
            return FoundTime(bounds.end)
        offset, before = self._cursors.search.find_time(
            self._partition(topic, partition), moment_us
        )
        return FoundTime(min(max(offset, bounds.begin), bounds.end), before)

    def expired_until(
        self, topic: TopicSpec, partition: int, bounds: Bounds, horizon_us: int
    ) -> int:
        """Returns the oldest log offset that Kafka still retains.

        ``horizon_us`` is ignored, because the brokers expire records by their own clocks.
        """
        return self._cursors.search.begin_offset(self._partition(topic, partition), bounds.end)

    def truncate(
        self, topic: TopicSpec, partition: int, begin: int, next_timestamp_us: int
    ) -> None:
        """Stores ``begin`` as a partition's first offset, after Kafka has expired older records."""
        self._commit({state.BEGIN + partition_prefix(topic.key, partition): INT64.pack(begin)})

    def put_topic(self, topic: TopicSpec) -> None:
        """Creates a topic, renames a topic, or adds partitions to a topic.

        The topic is registered in the state topic before it is created in Kafka, so a crash can't
        leave a Kafka topic that the log does not know about.
        """
        for known in self._state.topics():
            if known.key == topic.key and known.partitions < topic.partitions:
                self._writer.add_partitions(self._url.topic(topic), topic.partitions)
                self._commit({state.TOPIC + topic.key: topic.to_json()})
                return
            if known.key == topic.key and known.name != topic.name:
                self._commit({state.TOPIC + topic.key: topic.to_json()})
                return
        self._commit(self._state.without(topic) | {state.TOPIC + topic.key: topic.to_json()})
        config = {
            "cleanup.policy": "delete",
            "retention.ms": str(topic.retention_ms or -1),
            "retention.bytes": "-1",
        }
        try:
            self._writer.create(self._url.topic(topic), topic.partitions, config)
        except Refusal:
            self._commit(self._state.without(topic))
            raise

    def put_blocks(self, topic: TopicSpec, number: int, group: Sequence[tuple[Block, int]]) -> None:
        """Appends blocks of another log, each with its generation. Then call :meth:`put_state`."""
        partition = self._partition(topic, number)
        self._commit({}, [partition.encode(*one) for one in group])

    def put_state(self, topic: StoredTopic, producers: Mapping[bytes, bytes], next_us: int) -> None:
        """Stores the offsets, histories and producers of a topic of another log."""
        changes: Changes = {state.PRODUCER + key: entry for key, entry in producers.items()}
        changes[state.TIMESTAMP] = INT64.pack(next_us)
        for number, (begin, end) in enumerate(topic.bounds):
            key = partition_prefix(topic.spec.key, number)
            offsets = {state.BEGIN: begin, state.END: end, state.EXPIRED: topic.expired[number]}
            changes |= {kind + key: INT64.pack(one) for kind, one in offsets.items()}
            changes[state.HISTORY + key] = topic.histories[number].encode()
        self._commit(changes)

    def delete_topic(self, topic: TopicSpec, next_timestamp_us: int) -> None:
        """Removes a topic and its records."""
        self._check_is_writer()
        self._writer.delete(self._url.topic(topic))
        self._commit(self._state.without(topic))

    def close(self) -> None:
        """Closes the connections. Call it only when no other call is running."""
        self._cursors.close()
        self._writer.close()

    def _check_is_writer(self) -> None:
        self._commit({state.FORMAT: INT64.pack(state.STATE_FORMAT)})

    def _commit(self, changes: Changes, blocks: Sequence[Outgoing] = ()) -> None:
        name = self._url.state.topic
        messages = [*blocks, *(Outgoing(name, 0, *one) for one in changes.items())]
        try:
            try:
                self._writer.commit(messages)
            except IdExpired:
                self._replace_writer()
                self._writer.commit(messages)
        except Refusal as error:
            # Every write includes the state topic. If that is what Kafka refuses, the log is down.
            if not blocks:
                raise unavailable(error.message) from None
            self._writer.abort()
            self._replace_writer()
            self._check_is_writer()
            raise
        self._state.update(changes)

    def _replace_writer(self) -> None:
        """Continues with a new producer, unless another controller has written to the log.

        Kafka does not check that: a new producer fences all others.
        """
        if self._leads():
            failed = self._writer
            self._writer = Writer(self._brokers, self._url, self._message_bytes_max)
            self._writer.state_end = failed.state_end
            failed.close()
            self._writer.take_over()
            if not self._state_changes(failed.state_end):
                return
        raise unavailable(f"the log at {self._url} can't be written: another controller writes now")

    def _state_changes(self, offset: int) -> Changes:
        """Reads what was committed to the state topic from this offset on."""
        url = self._url.state
        settle(self._brokers, url, 0)
        with closing(self._brokers.consumer(url, _STATE_QUEUE_BYTES, FETCH_WAIT_MS)) as consumer:
            consumer.assign([TopicPartition(url.topic, 0, offset)])
            messages = until_end(self._brokers, url, consumer)
            return {one.key() or b"": one.value() for one in messages}

    def _partition(self, topic: TopicSpec, number: int) -> KafkaPartition:
        return KafkaPartition(self._url.topic(topic), topic, number)

    def _ends_of_losses(
        self, histories: Mapping[bytes, History]
    ) -> Iterator[tuple[KafkaPartition, Block, int]]:
        """Yields an empty marker block for the end of each new range of lost offsets.

        Clients that read directly from Kafka use the marker's offset to detect the gap.
        """
        for topic in self._state.topics() if histories else ():
            for number in range(topic.partitions):
                if history := histories.get(partition_prefix(topic.key, number)):
                    block = Block(history.lost[-1].end, 0, self._state.number(state.TIMESTAMP), b"")
                    yield self._partition(topic, number), block, history.last_generation
