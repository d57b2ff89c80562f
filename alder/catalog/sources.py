"""Where the documents of a collection come from: sources and their partitions."""

from collections.abc import Iterator
from dataclasses import dataclass

from alder.catalog.file_blocks import FileBlock, ListedFile, files_from
from alder.catalog.file_changes import UNCHANGED, FileChanges, range_at
from alder.catalog.file_url import FileUrl
from alder.catalog.kafka_url import KAFKA_SCHEME, is_pattern
from alder.catalog.positions import HISTORY
from alder.catalog.proto_fields import from_message, to_message
from alder.catalog.source_kinds import SourceKind, kind_of
from alder.v1 import catalog_pb2


@dataclass(frozen=True, slots=True)
class SkippedRange:
    """A range of offsets ``[begin, end)`` that is not read."""

    begin: int
    end: int


@dataclass(frozen=True, slots=True)
class SourcePartition:
    """A partition of a log, or a file. Only files have a ``name`` and an ``identity``.

    Offsets before ``begin_offset`` and in ``skipped`` are not read. A partition with ``blocks`` is
    a sequence of files; see :mod:`alder.catalog.file_blocks`. The other fields are those of
    :attr:`first_file`.
    """

    partition: int
    name: str = ""
    identity: str = ""
    begin_offset: int = 0
    skipped: tuple[SkippedRange, ...] = ()
    format: str = ""
    blocks: tuple[FileBlock, ...] = ()
    content: str = ""
    found_us: int = 0
    logged_us: int = 0
    rank: int = 0

    @classmethod
    def of_file(cls, number: int, file: ListedFile) -> "SourcePartition":
        """A partition that begins with a file."""
        return cls(
            number,
            file.name,
            file.identity,
            format=file.format,
            content=file.content,
            found_us=file.found_us,
            logged_us=file.logged_us,
            rank=file.stored_rank,
        )

    @property
    def first_file(self) -> ListedFile:
        """The first or only file, without its offsets."""
        return ListedFile(
            self.name,
            self.identity,
            self.format,
            content=self.content,
            found_us=self.found_us,
            logged_us=self.logged_us,
            stored_rank=self.rank,
        )

    def files(self, offset: int = 0) -> Iterator[ListedFile]:
        """The partition's files, beginning with the one that has this offset."""
        if self.blocks:
            yield from files_from(self.blocks, offset)
        elif self.name:
            yield self.first_file

    @classmethod
    def from_proto(cls, message: catalog_pb2.SourcePartition) -> "SourcePartition":
        """Converts a protobuf message to a source partition."""
        skipped = tuple(SkippedRange(entry.begin, entry.end) for entry in message.skipped)
        blocks = tuple(from_message(FileBlock, block) for block in message.blocks)
        return from_message(cls, message, skipped=skipped, blocks=blocks)

    def to_proto(self) -> catalog_pb2.SourcePartition:
        """Converts the partition to its message."""
        return to_message(
            catalog_pb2.SourcePartition,
            self,
            skipped=[catalog_pb2.SkippedRange(begin=s.begin, end=s.end) for s in self.skipped],
            blocks=[to_message(catalog_pb2.FileBlock, block) for block in self.blocks],
        )


@dataclass(frozen=True, slots=True)
class Source:
    """A source of documents: the embedded log, files, a Kafka topic or a database table.

    - ``url``: ``log``, or a URL that one of :data:`alder.catalog.source_kinds.KINDS` matches.
    - ``topic_id``: for a Kafka topic, empty until the topic is registered.
    - ``paused``: True if the source is not being read.
    - ``added_us``: when a Kafka source was added.
    - ``listed``: True once the source's topics have been listed by the brokers. Together with
      ``added_us``, this flag determines where ``start=latest`` begins.
    - ``first_partitions``: how many partitions a log or topic had when the collection began to read
      it; 0 if that is unknown.
    - ``copies_requested``: how often users have asked for a new copy of a table.
    - ``within``: the folders that its local files must stay in; empty for no such limit.
    - ``has_old_offsets``: an earlier release may have grouped its logs' lines into other records.
    - ``changes``: which of its files have gone, and what that means for their rows.

    A source whose URL is a topic pattern has no partitions. Instead, each matching topic becomes a
    separate source. Its ``found_by`` field is the name of the source with the pattern.
    """

    name: str
    url: str
    topic_id: str = ""
    partitions: tuple[SourcePartition, ...] = ()
    paused: bool = False
    added_us: int = 0
    listed: bool = False
    found_by: str = ""
    first_partitions: int = 0
    copies_requested: int = 0
    within: tuple[str, ...] = ()
    has_old_offsets: bool = False
    changes: FileChanges = UNCHANGED

    @property
    def kind(self) -> SourceKind:
        """What this source can do."""
        return kind_of(self.url)

    @property
    def is_kafka(self) -> bool:
        """True for a Kafka topic, and for a pattern of topics."""
        return self.url.startswith(KAFKA_SCHEME)

    @property
    def is_history(self) -> bool:
        """True if it has the option ``history=true``."""
        return self.name.startswith(HISTORY)

    @property
    def removed(self) -> str:
        """What happens to rows that leave its files: ``keep``, ``delete``, or empty."""
        return self.changes.removed or FileUrl.parse(self.url).options.get("removed", "").lower()

    @property
    def is_topic(self) -> bool:
        """True if the source is a single Kafka topic, and not a topic pattern."""
        return self.is_kafka and not is_pattern(self.url)

    @property
    def shown_url(self) -> str:
        """The URL for display, without the credentials that an earlier release may have stored."""
        return self.kind.shown_url(self.url)

    def is_sole(self, partition: int) -> bool:
        """True if this was the source's only partition when the collection began to read it.

        The result never changes, so a replica that is refilled after a topic grew stays the same.
        """
        return self.first_partitions == 1 and partition == 0

    @property
    def current_partitions(self) -> tuple[SourcePartition, ...]:
        """The partitions that tailers should read: all but the single files that are gone."""
        if not self.changes.gone:
            return self.partitions
        return tuple(one for one in self.partitions if not self.is_gone(one))

    def is_gone(self, entry: SourcePartition) -> bool:
        """True if a partition is a single file that has been removed or replaced."""
        return not entry.blocks and range_at(self.changes.gone, entry.partition, 0) is not None

    @property
    def file_count(self) -> int:
        """How many files a file source has registered."""
        return sum(sum(block.count for block in one.blocks) or 1 for one in self.partitions)

    @classmethod
    def from_proto(cls, message: catalog_pb2.Source) -> "Source":
        """Converts a protobuf message to a source."""
        partitions = tuple(map(SourcePartition.from_proto, message.partitions))
        has_changes = message.HasField("changes")
        changes = FileChanges.from_proto(message.changes) if has_changes else UNCHANGED
        return from_message(
            cls, message, partitions=partitions, within=tuple(message.within), changes=changes
        )

    def to_proto(self) -> catalog_pb2.Source:
        """The source as a protobuf message."""
        return to_message(
            catalog_pb2.Source,
            self,
            partitions=[one.to_proto() for one in self.partitions],
            changes=None if self.changes == UNCHANGED else self.changes.to_proto(),
        )
