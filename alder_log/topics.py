"""The state of topics in memory: which records can be read, and which readers wait for more.

The bounds of a partition change on the event loop only; the end moves after records are on disk.
"""

import json
import uuid
from dataclasses import asdict, dataclass
from typing import Final

from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.runtime.signal import Signal
from alder_log.block import partition_prefix
from alder_log.history import Bounds, History

TURN_BYTES: Final = 256 << 10
"""How many bytes go to one partition before the round robin moves to the next."""


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """The definition of a topic. With ``retention_ms`` 0, records are kept for ever."""

    name: str
    topic_id: uuid.UUID
    partitions: int
    retention_ms: int = 0

    @property
    def key(self) -> bytes:
        """The id as it is in the keys of the store: 16 bytes."""
        return self.topic_id.bytes

    def to_json(self) -> bytes:
        """The definition as it is stored."""
        return json.dumps(asdict(self), default=str).encode()

    @classmethod
    def from_json(cls, data: bytes) -> "TopicSpec":
        """The inverse of :meth:`to_json`. Raises AlderError(CORRUPT) for anything else."""
        try:
            fields = json.loads(data)
            topic_id = uuid.UUID(fields["topic_id"])
            return cls(fields["name"], topic_id, fields["partitions"], fields["retention_ms"])
        except (ValueError, KeyError) as error:
            message = f"the stored metadata of a log topic can't be read: {error}"
            raise AlderError(Reason.CORRUPT, message) from error


class Partition:
    """A partition's bounds. It wakes waiting readers when the bounds or the topic change."""

    def __init__(self, topic: "Topic", number: int) -> None:
        self.topic = topic
        self.number = number
        self.bounds = Bounds()
        self.history = History()
        self.sent_end = 0
        """The end offset of the last write, even while it is unknown whether that was stored."""
        self._changed = Signal()

    @property
    def key(self) -> bytes:
        """The prefix of the partition's keys in the store."""
        return partition_prefix(self.topic.spec.key, self.number)

    def move(self, bounds: Bounds) -> None:
        """Sets the bounds and wakes the waiting readers."""
        self.bounds = bounds
        self.wake_readers()

    def wake_readers(self) -> None:
        """Wakes the waiting readers."""
        self._changed.notify()

    async def changed(self) -> None:
        """Waits for the next change."""
        await self._changed.wait()


class Topic:
    """A topic and its partitions. A topic that is deleted and created again is a new object."""

    def __init__(self, spec: TopicSpec) -> None:
        self.spec = spec
        self.deleted = False
        self.damage: AlderError | None = None
        """The corruption that a read has found, if any."""
        self.partitions = [Partition(self, number) for number in range(spec.partitions)]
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

    def partition_for(self, size_bytes: int) -> Partition:
        """Chooses the partition for a message that names none.

        Consecutive small messages go to the same partition. Each partition with new records is
        read, decoded and pushed separately, so spreading a few records over many partitions is
        expensive.
        """
        if self._turn_bytes >= TURN_BYTES:
            self._turn = (self._turn + 1) % len(self.partitions)
            self._turn_bytes = 0
        self._turn_bytes += size_bytes
        return self.partitions[self._turn]

    def wake_readers(self) -> None:
        """Wakes the waiting readers of all partitions."""
        for partition in self.partitions:
            partition.wake_readers()
