"""What the log needs of the place that keeps it: a directory, or Kafka. Calls block."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple, Protocol

import pyarrow as pa

from alder.contract import arrow_ipc
from alder_log.appending import Payload
from alder_log.block import COMPRESSION, Block
from alder_log.history import Bounds, History
from alder_log.records import joined
from alder_log.topics import TopicSpec


@dataclass(frozen=True)
class PlacedBlock:
    """A block to write, with its topic, partition, offsets and timestamps."""

    topic: TopicSpec
    partition: int
    first_offset: int
    records: int
    first_timestamp_us: int
    payloads: tuple[Payload, ...]
    generation: int

    @cached_property
    def table(self) -> pa.Table:
        """The records of all payloads."""
        return joined([payload.table for payload in self.payloads])

    def block(self) -> Block:
        """As it is stored."""
        payload = arrow_ipc.to_bytes(self.table, COMPRESSION)
        has_types = any(one.has_types for one in self.payloads)
        return Block(self.first_offset, self.records, self.first_timestamp_us, payload, has_types)


class StoredTopic(NamedTuple):
    """A topic, with the bounds and the history of each partition."""

    spec: TopicSpec
    bounds: Sequence[Bounds]
    histories: Sequence[History]


@dataclass(frozen=True, slots=True)
class Recovered:
    """What a log has. ``next_timestamp_us`` is the lowest that is still free.

    ``is_copy``: the files are not those of the last :meth:`Storage.confirm`.
    """

    topics: Sequence[StoredTopic]
    producers: Mapping[bytes, bytes]
    next_timestamp_us: int
    is_copy: bool


class Storage(Protocol):
    """An open store; :class:`alder_log.storage.LogStorage` says what each call does.

    Only one thread writes; any may read. A write is stored whole or not at all.
    """

    def recover(self) -> Recovered: ...
    def confirm(self) -> None: ...
    def checkpoint(self, target: Path) -> None: ...
    def put_topic(self, topic: TopicSpec) -> None: ...
    def delete_topic(self, topic: TopicSpec, next_timestamp_us: int) -> None: ...
    def close(self) -> None: ...

    def write(
        self,
        group: Sequence[PlacedBlock],
        histories: Mapping[bytes, History],
        producers: Mapping[bytes, bytes | None],
    ) -> None: ...

    def read(
        self,
        topic: TopicSpec,
        partition: int,
        offset: int,
        end: int,
        size_bytes_max: int,
        types: bool,
    ) -> memoryview: ...

    def first_after(
        self, topic: TopicSpec, partition: int, bounds: Bounds, moment_us: int
    ) -> int: ...

    def expired_until(
        self, topic: TopicSpec, partition: int, bounds: Bounds, horizon_us: int
    ) -> int: ...

    def truncate(
        self, topic: TopicSpec, partition: int, begin: int, next_timestamp_us: int
    ) -> None: ...


class Place(Protocol):
    """Where a log is."""

    readers: int
    """How many reads are worth running at a time."""
    is_shared: bool
    """True if others read records there without asking the log, and may remove old ones."""

    def open(self) -> Storage:
        """Raises AlderError(UNAVAILABLE, CORRUPT)."""
        ...

    def check_reopening(self, failed: Storage | None) -> None:
        """Raises AlderError(UNAVAILABLE) if it is wrong to open again after a failed write."""
        ...

    def shortage(self, free_bytes_min: int) -> str:
        """Why there is no room for records; empty if there is. Raises OSError."""
        ...

    def cure(self) -> str:
        """What to do about damage."""
        ...
