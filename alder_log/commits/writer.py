"""Writes the blocks of a commit whose topics are locked, in as many steps as it needs."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1.storage_pb2 import LogCommit, UnfinishedCommit
from alder_log.commits import index
from alder_log.commits.keys import INTENT, UNFINISHED, timed_key
from alder_log.commits.staging import StagedRecords
from alder_log.disk import LogDisk
from alder_log.group import Group
from alder_log.place import PlacedBlock, Refusal
from alder_log.storage import LogStorage
from alder_log.topics import Partition, Topic
from alder_log.writing import Writes, count_written

Exclusively = Callable[[Callable[[], Awaitable[None]]], Awaitable[None]]
"""Runs a change under the log's write lock."""


class ConnectorState(NamedTuple):
    """The state that a commit stores for a connector, as its message number ``sequence``."""

    topic: Topic
    key: bytes
    sequence: int
    state: bytes


@dataclass(eq=False, repr=False)
class CommitWriter:
    """Use it once, on the log's event loop, in a task that is not cancelled.

    ``step_bytes`` bounds how long other topics wait for one write; None makes a single write.
    ``check`` runs before each write, and refuses it with AlderError.
    """

    records: StagedRecords
    writes: Writes
    disk: LogDisk
    exclusively: Exclusively
    step_bytes: int | None
    check: Callable[[], None]
    truncations: Mapping[Topic, Mapping[int, int]]
    """For each topic, the offsets before which the commit deletes all rows."""
    entries: dict[bytes, bytes | None]
    """What the deciding write stores beside the blocks."""
    is_recorded: bool
    connector: ConnectorState | None = None
    may_be_stored: bool = False
    first_us: int = 0
    end_us: int = 0
    _first_offsets: dict[Partition, int] = field(default_factory=dict)
    _marker: UnfinishedCommit | None = None

    async def write(self) -> None:
        """Makes the commit durable, but not readable yet. Raises AlderError."""
        try:
            if not self.records.is_spilled:
                await self.exclusively(self._write_at_once)
                return
            await self.exclusively(self._begin)
            steps = self._steps()
            blocks = await asyncio.to_thread(next, steps)
            while following := await asyncio.to_thread(next, steps, None):
                await self.exclusively(lambda: self._write_step(blocks))  # noqa: B023
                blocks = following
            await self.exclusively(lambda: self._decide(blocks))
        except BaseException:
            if self.may_be_stored:
                raise  # Readers learn the outcome when the store has been opened again.
            if self._marker:
                with suppress(AlderError):  # Then the store is opened again, which aborts it too.
                    await self.exclusively(self._abort)
            self._end()
            raise

    def publish(self) -> None:
        """Makes all records readable at once."""
        # A store that was opened again has published them itself.
        if self._group.generation == self.writes.generation:
            self._group.publish()
        self._end()

    @property
    def ends(self) -> Mapping[Partition, int]:
        """The offset after the commit's records in each partition."""
        return self._group.ends

    def _end(self) -> None:
        for topic in self.records.topic_counts:
            topic.unpublished_us = 0

    async def _write_at_once(self) -> None:
        await self._begin()
        await self._decide(next(self._steps()))

    async def _begin(self) -> None:
        self.check()
        self._group: Group = self.writes.new_group()
        self._first_offsets = {partition: partition.bounds.end for partition in self.records.counts}
        count = sum(self.records.counts.values())
        self.first_us = self.writes.reserve_times(max(count, 1))
        self.end_us = self.first_us + max(count, 1)
        for topic in self.records.topic_counts:
            topic.unpublished_us = self.first_us

    def _steps(self) -> Iterator[list[PlacedBlock]]:
        """Yields the blocks of each write, and at least once."""
        offsets, time_us, generation = (
            dict(self._first_offsets),
            self.first_us,
            self._group.generation,
        )
        blocks, size_bytes = list[PlacedBlock](), 0
        step_bytes = self.step_bytes if self.records.is_spilled else None
        commits = [(self.first_us, self.end_us)] if self.end_us - self.first_us > 1 else []
        for staged in self.records.blocks(self._first_offsets):
            if blocks and step_bytes and size_bytes + staged.size_bytes > step_bytes:
                yield blocks
                blocks, size_bytes = [], 0
            partition, count = staged.partition, staged.records
            location = partition.topic.spec, partition.number, offsets[partition]
            content = tuple(staged.payloads), generation, staged.encoded
            blocks.append(PlacedBlock(*location, count, time_us, *content, commits))
            offsets[partition] += count
            time_us += count
            size_bytes += staged.size_bytes
        yield blocks

    def _check_unchanged(self) -> None:
        self.check()
        if self._group.generation != self.writes.generation or any(
            partition.bounds.end != offset for partition, offset in self._first_offsets.items()
        ):
            raise unavailable("the log was opened again during the commit; try again")

    async def _write_step(self, blocks: list[PlacedBlock]) -> None:
        self._check_unchanged()
        entries = {}
        if self._marker is None:
            self._marker = UnfinishedCommit(
                first_us=self.first_us,
                end_us=self.end_us,
                partitions=[partition.key for partition in self._first_offsets],
                first_offsets=self._first_offsets.values(),
            )
            entries[timed_key(UNFINISHED, self.first_us)] = self._marker.SerializeToString()
        await self.disk.write(lambda store: store.write(blocks, {}, {}, entries))
        count_written(blocks)

    async def _decide(self, blocks: list[PlacedBlock]) -> None:
        self._check_unchanged()
        group = self._group
        for partition, count in self.records.counts.items():
            group.reserve(partition, count)
        for topic, read_to in self.truncations.items():
            deleted = {
                partition.number: min(read_to.get(partition.number, 0), partition.bounds.end)
                for partition in topic.partitions
            }
            group.add_truncation(topic.spec.key, deleted)
        if connector := self.connector:
            group.add_state(connector.topic, connector.key, connector.state)
        group.entries |= self.entries
        if self._marker:
            group.entries[timed_key(UNFINISHED, self.first_us)] = None
        for topic in self.records.topic_counts if self.is_recorded else ():
            group.entries |= index.entries_of(topic.spec.key, self._record(topic))
        self.may_be_stored = True
        try:
            await self.writes.write_group(group, blocks)
        except Refusal:
            self.may_be_stored = False
            raise

    def _record(self, topic: Topic) -> LogCommit:
        before = [partition.bounds.end for partition in topic.partitions]
        return LogCommit(
            first_us=self.first_us,
            end_us=self.end_us,
            before=before,
            after=map(self._group.ends.get, topic.partitions, before, strict=True),
            other_topics=[
                other.spec.key for other in self.records.topic_counts if other is not topic
            ],
            has_edits=INTENT in self.entries,
        )

    async def _abort(self) -> None:
        if self._group.generation == self.writes.generation:
            marker = cast(UnfinishedCommit, self._marker)
            await self.disk.write(lambda store: cast(LogStorage, store).abort(marker))


def unstored(error: AlderError) -> AlderError:
    """The same error, saying in its metadata that nothing of the commit was stored."""
    return AlderError(
        error.reason, error.message, error.retry_s, **error.metadata | {"stored": "no"}
    )


def topic_gone(name: str) -> AlderError:
    """The error for a commit whose topic was deleted or renamed during the call."""
    return AlderError(Reason.IDENTITY_CHANGED, f"{name} was dropped or renamed during the commit")
