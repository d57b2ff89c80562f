"""Dataclasses that describe collections, quarantined records, running queries and the cluster."""

from dataclasses import dataclass

from alder.catalog.model import Collection
from alder.conversion.messages import from_message
from alder.dbapi_errors import invalid_argument
from alder.states.lag import US_PER_S
from alder.v1 import common_pb2, quarantine_pb2, query_pb2


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a collection: its path, its DuckDB type, and the types of its stored values."""

    path: str
    sql_type: str
    types: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CollectionDescription:
    """A collection and its columns.

    ``overflow`` is true if the documents have more distinct fields than the maximum number of
    columns. Fields without a column can be read only from the whole document, ``_doc``.
    """

    collection: Collection
    columns: tuple[Column, ...]
    overflow: bool

    @classmethod
    def from_proto(cls, message: query_pb2.DescribeCollectionResponse) -> "CollectionDescription":
        """Converts the server's response."""
        return cls(
            collection=Collection.from_proto(message.collection),
            columns=tuple(
                Column(column.path, column.sql_type, tuple(column.types))
                for column in message.columns
            ),
            overflow=message.overflow,
        )


@dataclass(frozen=True, slots=True)
class QuarantinedRecord:
    """A record that could not be decoded, with the reason for the failure.

    For a long record, ``value`` may hold only the first bytes. ``size_bytes`` is the record's full
    length.
    """

    source: str
    partition: int
    offset: int
    reason: str
    value: bytes
    size_bytes: int

    @classmethod
    def from_proto(cls, message: common_pb2.QuarantinedRecord) -> "QuarantinedRecord":
        """Converts the protobuf message."""
        return from_message(cls, message)

    @property
    def position(self) -> "RecordPosition":
        """The position of the record in the log."""
        return RecordPosition(self.source, self.partition, self.offset)


@dataclass(frozen=True, slots=True)
class RecordPosition:
    """The location of one record in a source, written as ``source/partition/offset``."""

    source: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.source}/{self.partition}/{self.offset}"

    @classmethod
    def parse(cls, text: str) -> "RecordPosition":
        """Parses ``source/partition/offset``. Raises ProgrammingError if the text is invalid."""
        stream, _, offset = text.rpartition("/")
        source, _, partition = stream.rpartition("/")
        if not (source and partition.isdecimal() and offset.isdecimal()):
            raise invalid_argument(
                f"{text!r} is not a valid position; write source/partition/offset, as in log/0/17"
            )
        return cls(source, int(partition), int(offset))

    @classmethod
    def from_proto(cls, message: quarantine_pb2.RecordPosition) -> "RecordPosition":
        """Converts the protobuf message."""
        return cls(message.source, message.partition, message.offset)

    def to_proto(self) -> quarantine_pb2.RecordPosition:
        """Converts to protobuf. Raises ProgrammingError if partition or offset is out of range."""
        if not (0 <= self.partition < 1 << 31 and 0 <= self.offset < 1 << 63):
            raise invalid_argument(f"the partition or offset in {self} is negative or too large")
        return quarantine_pb2.RecordPosition(
            source=self.source, partition=self.partition, offset=self.offset
        )


@dataclass(frozen=True, slots=True)
class Redriven:
    """The outcome of an attempt to decode one quarantined record again (a redrive).

    ``reason`` says why the record stays in quarantine; it is empty if the record became a row.
    """

    position: RecordPosition
    reason: str


@dataclass(frozen=True, slots=True)
class RunningQuery:
    """A query that is running or queued on a server.

    ``client`` is the network address of the client. ``started_us`` is when the query arrived, in
    microseconds since 1970 UTC. ``stage`` is waiting, planning, gathering, finishing or sending.

    ``rows_gathered`` and ``size_bytes_gathered`` measure the data that leaves have sent so far.
    ``shards_done`` is the number of shards that have responded, out of ``shards_total``.
    ``rows_read`` is the number of rows that those shards have read. ``lag_s`` is the age of the
    oldest record that the result will not include; it is None unless the query was looked up by its
    id.
    """

    query_id: str
    sql: str
    client: str
    started_us: int
    stage: str
    rows_gathered: int
    size_bytes_gathered: int
    user: str = ""
    shards_done: int = 0
    shards_total: int = 0
    rows_read: int = 0
    lag_s: float | None = None

    @classmethod
    def from_proto(cls, message: query_pb2.RunningQuery) -> "RunningQuery":
        """Converts the protobuf message."""
        return from_message(
            cls,
            message,
            lag_s=message.lag_us / US_PER_S if message.HasField("lag_us") else None,
        )
