"""Where the documents of a collection come from: sources and their partitions."""

from dataclasses import dataclass

from alder.catalog.kafka_url import KAFKA_SCHEME, is_pattern, without_login
from alder.v1 import catalog_pb2


@dataclass(frozen=True, slots=True)
class SkippedRange:
    """Offsets ``[begin, end)``."""

    begin: int
    end: int


@dataclass(frozen=True, slots=True)
class SourcePartition:
    """A partition of a log, or a file. Only files have a ``name`` and an ``identity``.

    Offsets before ``begin_offset`` and in ``skipped`` are not read. ``rules``: those by which the
    format of a file is chosen and its records are numbered; they never change for a file.
    """

    partition: int
    name: str = ""
    identity: str = ""
    begin_offset: int = 0
    skipped: tuple[SkippedRange, ...] = ()
    rules: int = 0

    @classmethod
    def from_proto(cls, message: catalog_pb2.SourcePartition) -> "SourcePartition":
        """The partition in a snapshot or a request."""
        skipped = tuple(SkippedRange(entry.begin, entry.end) for entry in message.skipped)
        return cls(
            message.partition,
            message.name,
            message.identity,
            message.begin_offset,
            skipped,
            message.rules,
        )


@dataclass(frozen=True, slots=True)
class Source:
    """Where documents come from: the embedded log (url ``log``), files (``file://glob``), or a
    Kafka topic (``kafka://host:port/topic``), whose ``topic_id`` is empty until it is registered.
    While it is ``paused``, nothing of it is read.

    A pattern of topics has no partitions: each topic becomes a source that is ``found_by`` it.
    ``added_us`` and ``listed`` tell where ``start=latest`` begins (``catalog.proto``).
    """

    name: str
    url: str
    topic_id: str = ""
    partitions: tuple[SourcePartition, ...] = ()
    paused: bool = False
    added_us: int = 0
    listed: bool = False
    found_by: str = ""

    @property
    def is_kafka(self) -> bool:
        """True for a Kafka topic, and for a pattern of topics."""
        return self.url.startswith(KAFKA_SCHEME)

    @property
    def is_topic(self) -> bool:
        """True for one Kafka topic."""
        return self.is_kafka and not is_pattern(self.url)

    @property
    def shown_url(self) -> str:
        """The URL for listings and messages. One that an earlier release took may have a login."""
        return without_login(self.url) if self.is_kafka else self.url

    @property
    def current_partitions(self) -> tuple[SourcePartition, ...]:
        """The partitions to read. A file that changed has several; only the newest is read."""
        newest = {entry.name: entry for entry in self.partitions if entry.name}
        return tuple(entry for entry in self.partitions if newest.get(entry.name, entry) is entry)

    @classmethod
    def from_proto(cls, message: catalog_pb2.Source) -> "Source":
        """The source in a snapshot."""
        partitions = tuple(map(SourcePartition.from_proto, message.partitions))
        return cls(
            message.name,
            message.url,
            message.topic_id,
            partitions,
            message.paused,
            message.added_us,
            message.listed,
            message.found_by,
        )

    def to_proto(self) -> catalog_pb2.Source:
        """The source as a protobuf message."""
        return catalog_pb2.Source(
            name=self.name,
            url=self.url,
            topic_id=self.topic_id,
            partitions=[
                catalog_pb2.SourcePartition(
                    partition=entry.partition,
                    name=entry.name,
                    identity=entry.identity,
                    begin_offset=entry.begin_offset,
                    skipped=[
                        catalog_pb2.SkippedRange(begin=one.begin, end=one.end)
                        for one in entry.skipped
                    ],
                    rules=entry.rules,
                )
                for entry in self.partitions
            ],
            paused=self.paused,
            added_us=self.added_us,
            listed=self.listed,
            found_by=self.found_by,
        )
