"""One group commit of the log: assigns offsets to the records in the group. Does no I/O."""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from alder.common_errors import conflict, unavailable
from alder.v1.storage_pb2 import LogCommit
from alder_log.appending import Payload, Submission
from alder_log.commits.index import entries_of
from alder_log.history import Bounds, History
from alder_log.place import PlacedBlock
from alder_log.producers import Producer, Producers, truncation_key
from alder_log.runs import close_run
from alder_log.topics import Partition, Topic

_JOINED_BYTES_MAX: Final = 1 << 20


class Group:
    """The payloads (batches of records) that one group commit writes, in arrival order.

    Shared state, such as the end offsets of partitions, does not change until :meth:`publish` is
    called.
    """

    def __init__(self, producers: Producers, generation: int, now_us: int) -> None:
        self.histories: dict[Partition, History] = {}
        """The new history of each partition that the current log generation first writes to."""
        self.producers: dict[bytes, bytes] = {}
        self._known = producers
        self.entries: dict[bytes, bytes | None] = {}
        """The entries of commits to store; see :mod:`alder_log.commits.keys`."""
        self.generation = generation
        self._commits: list[tuple[Partition, int, int]] = []
        """The partition, first offset and end offset of each payload that is a commit."""
        self._now_us = now_us
        self._payloads: dict[Partition, list[Payload]] = {}
        self.ends: dict[Partition, int] = {}

    def add(self, entry: Submission) -> Mapping[int, int]:
        """Adds a payload's records to the group. Skips records that are already in the log.

        Returns an end offset for each partition, from which the position token is built. All
        records of the payload are before these offsets, including the duplicates. Raises
        AlderError(CONFLICT) if the log lacks earlier records of the same producer.
        """
        partition, payload, key = entry.partition, entry.payload, entry.producer
        if not key:
            end = self._place(partition, payload)
            if entry.is_commit:
                self._commits.append((partition, end - payload.records, end))
            return {partition.number: end}
        producer = self._producer(key)
        if entry.connector_state is not None:
            return self._add_with_state(entry, producer)
        stored = producer.stored(entry.sequence, payload.records)
        if stored != entry.repeated:
            # The store was reopened, or the producer was reset, since the records were compared.
            raise unavailable("the producer's progress changed during the append; try again")
        if stored < payload.records:
            new = Payload(payload.table.slice(stored), payload.size_bytes) if stored else payload
            end = self._place(partition, new)
            before = producer
            producer = before.advanced(new.records, partition.number, end, self._now_us)
            if producer.last_sequence != before.last_sequence:
                self.producers |= close_run(key, before, self._producer)
            self.producers[key] = producer.encode()
        return producer.ends_since(entry.sequence)

    def reserve(self, partition: Partition, records: int) -> None:
        """Assigns offsets to the first records of a partition in this group."""
        begin = partition.bounds.end
        self.ends[partition] = begin + records
        if partition.history.last_generation != self.generation:
            self.histories[partition] = partition.history.written(begin, self.generation)

    def add_truncation(self, topic_id: bytes, ends: Mapping[int, int]) -> None:
        """Records that the group's commit deletes all rows before these offsets."""
        self.producers[truncation_key(topic_id)] = Producer(self._now_us, ends=ends).encode()

    def add_state(self, topic: Topic, key: bytes, state: bytes) -> None:
        """Records that the group's commit is the next message of a connector."""
        before = self._producer(key)
        ends = {one.number: end for one, end in self.ends.items() if one.topic is topic}
        after = before.advanced(1, 0, 0, self._now_us)._replace(
            ends=ends or before.ends, state=state
        )
        self.producers[key] = after.encode()

    def blocks(self, timestamps: Callable[[int], int]) -> list[PlacedBlock]:
        """Returns the blocks to write for this group.

        ``timestamps(n)`` must reserve n consecutive timestamps and return the first.
        """
        blocks = []
        for partition, payloads in self._payloads.items():
            spec, offset = partition.topic.spec, partition.bounds.end
            for parts in _joined(payloads):
                records = sum(part.records for part in parts)
                first_us = timestamps(records)
                place = spec, partition.number, offset
                blocks.append(PlacedBlock(*place, records, first_us, parts, self.generation))
                offset += records
        for commit in self._commits:
            self._record(blocks, *commit)
        return blocks

    def publish(self) -> None:
        """Makes the records visible to readers. Call it once they are durable."""
        self._known.update(self.producers)
        for partition, end in self.ends.items():
            partition.history = self.histories.get(partition, partition.history)
            partition.move(Bounds(partition.bounds.begin, end))

    def _record(
        self, blocks: list[PlacedBlock], partition: Partition, begin: int, end: int
    ) -> None:
        """Adds the record of a commit, which is a part of one block."""
        spec = partition.topic.spec
        before = [sibling.bounds.end for sibling in partition.topic.partitions]
        for block in (block for block in blocks if block.topic is spec):
            block_end = before[block.partition] = block.first_offset + block.records
            if block.partition == partition.number and end <= block_end:
                first_us = block.first_timestamp_us + begin - block.first_offset
                block.commits.append((first_us, first_us + end - begin))
                break
        before[partition.number] = begin
        commit = LogCommit(
            first_us=first_us, end_us=first_us + end - begin, before=before, after=before
        )
        commit.after[partition.number] = end
        self.entries |= entries_of(spec.key, commit)

    def _producer(self, key: bytes) -> Producer:
        changed = self.producers.get(key)
        return self._known.get(key) if changed is None else Producer.decode(changed)

    def _add_with_state(self, entry: Submission, before: Producer) -> Mapping[int, int]:
        # Two tailers may briefly run one connector. Only one of them can continue from a state.
        if entry.sequence != before.next_sequence:
            raise conflict("another tailer has appended for this source; resuming from its state")
        partition = entry.partition
        if entry.payload.records:
            self._place(partition, entry.payload)
        end = self.ends.get(partition, partition.bounds.end)
        after = before.advanced(1, partition.number, end, self._now_us)
        after = after._replace(ends={partition.number: end}, state=entry.connector_state)
        self.producers[entry.producer] = after.encode()
        return after.ends

    def _place(self, partition: Partition, payload: Payload) -> int:
        if partition not in self.ends:
            self.reserve(partition, 0)
        self._payloads.setdefault(partition, []).append(payload)
        self.ends[partition] += payload.records
        return self.ends[partition]


def _joined(payloads: list[Payload]) -> Iterator[tuple[Payload, ...]]:
    """Groups batches of records into blocks, so that small batches share a block."""
    parts: list[Payload] = []
    size_bytes = 0
    for payload in payloads:
        if parts and size_bytes + payload.size_bytes > _JOINED_BYTES_MAX:
            yield tuple(parts)
            parts, size_bytes = [], 0
        parts.append(payload)
        size_bytes += payload.size_bytes
    yield tuple(parts)
