"""The in-memory state of topics: their readable offsets, and the readers waiting for records.

The begin and end offsets of a partition change only on the event loop. The end offset advances only
after the new records are on disk.
"""

import asyncio
import json
import time
import uuid
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Final

from alder.common_errors import corrupt, invalid
from alder.errors import AlderError
from alder.v1.storage_pb2 import LogObject
from alder_common.tasks.signal import Signal
from alder_log.block import partition_prefix
from alder_log.history import Bounds, History

TURN_BYTES: Final = 256 << 10
"""How many appended bytes go to one partition before round robin moves to the next partition."""


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """The definition of a topic. With ``retention_ms`` 0, records are kept for ever."""

    name: str
    topic_id: uuid.UUID
    partitions: int
    retention_ms: int = 0
    first_name: str = ""
    """The name under which Kafka has the topic, if the topic was renamed."""

    @property
    def key(self) -> bytes:
        """The topic id as the 16 bytes that are used in the keys of the store."""
        return self.topic_id.bytes

    def to_json(self) -> bytes:
        """Serializes the topic's definition as JSON, for the store."""
        return json.dumps(asdict(self), default=str).encode()

    @classmethod
    def from_json(cls, data: bytes) -> TopicSpec:
        """Parses the output of :meth:`to_json`. Raises AlderError(CORRUPT) for invalid data."""
        try:
            fields = json.loads(data)
            topic_id = uuid.UUID(fields["topic_id"])
            return cls(
                fields["name"],
                topic_id,
                fields["partitions"],
                fields["retention_ms"],
                fields.get("first_name", ""),
            )
        except (ValueError, KeyError) as error:
            message = f"the stored metadata of a log topic can't be read: {error}"
            raise corrupt(message) from error


class Partition:
    """The in-memory state of a partition: its begin and end offsets, and its history.

    It wakes waiting readers when the offsets or the topic change.
    """

    def __init__(self, topic: Topic, number: int) -> None:
        self.topic = topic
        self.number = number
        self.bounds = Bounds()
        self.history = History()
        self.expired = 0
        """The offset before which no shard needs a record in order to be built from nothing."""
        self.held_by = ""
        """Why the last round of trimming did not remove more."""
        self.sent_end = 0
        """The end offset of the last write sent to the store, even if its outcome is unknown."""
        self.objects: Sequence[LogObject] = ()
        """Its records in object storage, ascending. The sequence is replaced, never changed."""
        self.local_begin = 0
        """Earlier records are only in object storage."""
        self.read_until = 0
        """The highest offset that a reader has asked for."""
        self._changed = Signal()

    @property
    def key(self) -> bytes:
        """The prefix of the partition's keys in the store."""
        return partition_prefix(self.topic.spec.key, self.number)

    @property
    def saved_end(self) -> int:
        """The offset up to which no record is only on the disk."""
        return max(self.bounds.begin, self.local_begin, self.objects[-1].end if self.objects else 0)

    def move(self, bounds: Bounds) -> None:
        """Sets the begin and end offsets, and wakes the waiting readers."""
        self.bounds = bounds
        self.wake_readers()

    def wake_readers(self) -> None:
        """Wakes the waiting readers."""
        self._changed.notify()

    async def changed(self) -> None:
        """Waits until the partition's offsets change, its topic is deleted or the log closes."""
        await self._changed.wait()


class Topic:
    """A topic and its partitions. A topic that is deleted and created again is a new object."""

    def __init__(self, spec: TopicSpec) -> None:
        self.spec = spec
        self.deleted = False
        self.damage: AlderError | None = None
        """The corruption that a read has found, if any."""
        self.held_until_s = 0.0
        """The monotonic time until which a reader has asked that the topic is not trimmed."""
        self.warning = ""
        """Set if the topic keeps records that the operator probably expects to be gone."""
        self.commit_lock = asyncio.Lock()
        """Held while a commit is checked and written. Meanwhile no append is queued."""
        self.changed_us = 0
        """No commit that had read something has written to the topic after this log time."""
        self.truncated_until: dict[int, int] = {}
        """The offsets after the last commit that has deleted all rows, since the log's start."""
        self.unpublished_us = 0
        """The first log time of a commit whose records are not readable yet; 0 if there is none."""
        self.awaits_edits = False
        """A commit is stored, but the catalog may lack its changes."""
        self.edited_at = 0, 0
        """The end time and the catalog's revision of the last commit that had records and edits."""
        self.commits_revision = 0
        """An earlier revision of the catalog may lack ``has_commits`` for this topic."""
        self.open_commits = 0
        """The number of running commits of which readers have to know."""
        self.last_commit_s = time.monotonic()
        """No such commit has ended after this monotonic time."""
        self.partitions = [Partition(self, number) for number in range(spec.partitions)]
        self.in_rotation = spec.partitions
        """How many partitions get appends by turns. New ones count once tailers know of them."""
        self._turn = 0
        self._turn_bytes = 0

    def partition(self, number: int) -> Partition:
        """The partition with this number. Raises AlderError(INVALID_ARGUMENT) if there is none."""
        if not 0 <= number < len(self.partitions):
            raise invalid(
                f"topic {self.spec.name} has partitions 0 to {len(self.partitions) - 1}, "
                f"there is no {number}"
            )
        return self.partitions[number]

    def grow(self, spec: TopicSpec) -> None:
        """Adds partitions. The list is replaced, so that running work can keep the old one."""
        added = (Partition(self, number) for number in range(self.spec.partitions, spec.partitions))
        self.spec, self.partitions = spec, [*self.partitions, *added]

    def partition_for(self, size_bytes: int) -> Partition:
        """Chooses the partition for an append message that does not specify one.

        Partitions are chosen round-robin, but consecutive small messages go to the same partition.
        Tailers read, decode and push each partition separately, so spreading a few records over
        many partitions would be expensive.
        """
        if self._turn_bytes >= TURN_BYTES:
            self._turn = (self._turn + 1) % self.in_rotation
            self._turn_bytes = 0
        self._turn_bytes += size_bytes
        return self.partitions[self._turn]

    def wake_readers(self) -> None:
        """Wakes the waiting readers of all partitions."""
        for partition in self.partitions:
            partition.wake_readers()
