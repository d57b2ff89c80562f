"""The interfaces of the log's storage backends (a directory or Kafka). All methods are blocking."""

from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple, Protocol

import pyarrow as pa

from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError
from alder.v1.storage_pb2 import LogObject
from alder_log.appending import Payload, table_of
from alder_log.block import COMPRESSION, Block, FoundTime, payload_of
from alder_log.history import Bounds, History
from alder_log.topics import TopicSpec

NO_ENTRIES: Final[Mapping[bytes, bytes | None]] = MappingProxyType({})


class Refusal(AlderError):
    """The store refused one change, and a retry won't help.

    Unlike after any other error of a write, nothing was changed and the store remains usable.
    """


class EncodedRecords(NamedTuple):
    """The records of a block as they are stored, and their size before that."""

    data: bytes
    has_types: bool
    size_bytes: int


@dataclass(frozen=True)
class PlacedBlock:
    """A block to write, with its topic, partition, offsets and timestamps.

    Its records are in ``payloads``, or else in ``encoded``.
    """

    topic: TopicSpec
    partition: int
    first_offset: int
    records: int
    first_timestamp_us: int
    payloads: tuple[Payload, ...]
    generation: int
    encoded: EncodedRecords | None = None
    commits: list[tuple[int, int]] = field(default_factory=list)
    """As in :class:`Block`."""

    @cached_property
    def table(self) -> pa.Table:
        """The records of the block as one Arrow table."""
        return table_of(self.payloads)

    def block(self) -> Block:
        """Encodes the records as a block for the store."""
        header = self.first_offset, self.records, self.first_timestamp_us
        if self.encoded:
            return Block(*header, self.encoded.data, self.encoded.has_types, tuple(self.commits))
        # A table that was built from documents has no rest of another buffer to remove.
        is_built = all(isinstance(one.content, list) for one in self.payloads)
        payload = to_bytes(self.table, COMPRESSION) if is_built else payload_of(self.table)
        has_types = any(one.has_types for one in self.payloads)
        return Block(*header, payload, has_types, tuple(self.commits))


class ReadRange(NamedTuple):
    """A request to read the records ``[offset, end)`` of a partition, up to ``size_bytes_max``."""

    topic: TopicSpec
    partition: int
    offset: int
    end: int
    size_bytes_max: int


class Archived(NamedTuple):
    """The objects of a partition in object storage. The disk lacks all before ``local_begin``."""

    local_begin: int = 0
    objects: Sequence[LogObject] = ()

    @property
    def end(self) -> int:
        """The offset up to which the records need no disk."""
        return max(self.local_begin, self.objects[-1].end if self.objects else 0)


class StoredTopic(NamedTuple):
    """A topic as read from storage, with the offset range and the history of each partition."""

    spec: TopicSpec
    bounds: Sequence[Bounds]
    histories: Sequence[History]
    expired: Sequence[int] = ()
    """For each partition, the offset before which all rows have expired; empty if not tracked."""
    archived: Sequence[Archived] = ()
    """For each partition; empty if not tracked."""


@dataclass(frozen=True, slots=True)
class Recovered:
    """The state of a log that was just opened.

    ``next_timestamp_us`` is the lowest unused timestamp. ``is_copy`` is True if the log's files may
    be a copy, such as a restored backup. The files count as a copy if they are not the files that
    :meth:`Storage.confirm` last marked as validated. ``intent`` is the stored ``EditIntent``.
    """

    topics: Sequence[StoredTopic]
    producers: Mapping[bytes, bytes]
    next_timestamp_us: int
    is_copy: bool
    intent: bytes | None = None


class Storage(Protocol):
    """The interface of an open log store.

    :class:`alder_log.storage.LogStorage` documents the methods. Only one thread writes; any thread
    may read. Writes are atomic.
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
        entries: Mapping[bytes, bytes | None] = NO_ENTRIES,
    ) -> None: ...

    def entries(self, begin: bytes, end: bytes) -> Generator[tuple[bytes, bytes]]: ...
    def entry_at(self, key: bytes, prefix: bytes) -> tuple[bytes, bytes] | None: ...

    def read(self, wanted: ReadRange) -> memoryview: ...

    def find_time(
        self, topic: TopicSpec, partition: int, bounds: Bounds, moment_us: int
    ) -> FoundTime: ...

    def expired_until(
        self, topic: TopicSpec, partition: int, bounds: Bounds, horizon_us: int
    ) -> int: ...

    def truncate(
        self, topic: TopicSpec, partition: int, begin: int, next_timestamp_us: int
    ) -> None: ...


class Place(Protocol):
    """A storage backend of the log, from which a :class:`Storage` can be opened."""

    readers: int
    """The number of reader threads to use."""
    is_shared: bool
    """True if other nodes read records directly from the backend, as they do with Kafka.

    Such a backend may also expire old records by itself.
    """

    def open(self) -> Storage:
        """Opens the store. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        ...

    def check_reopening(self, failed: Storage | None) -> None:
        """Raises AlderError(UNAVAILABLE) if the store must not be reopened after a failed write."""
        ...

    def shortage(self, free_bytes_min: int) -> str:
        """Returns an error message if disk space is low, or else "". Raises OSError."""
        ...

    def damage_advice(self) -> str:
        """Advice for the operator when the log is damaged."""
        ...
