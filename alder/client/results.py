"""The rows of a result as they arrive, and the report on how the query was executed.

The server sends this report, the trailer, after the last row. A stream that ends without a trailer
is an error, so that a partial result is never mistaken for a complete one (invariant I5).
"""

import io
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.client.conversion.json_type import marked, with_schema
from alder.client.endpoint import ResponseStream
from alder.client.errors import Error, InternalError
from alder.client.token import Token
from alder.client.values import Row, rows
from alder.contract.plan_classes import label_of
from alder.errors import Reason
from alder.v1 import leaf_pb2, query_pb2

_SECONDS_PER_US: Final = 1e-6


@dataclass(frozen=True, slots=True)
class MissingShard:
    """A shard that is missing from the result, as the query's policy allows, and the reason."""

    shard: int
    leaf: str
    reason: str


@dataclass(frozen=True, slots=True)
class CollectionInfo:
    """Which data of one collection a query read, and how.

    ``positions``: the result includes the records of the log before these positions. ``as_of``: the
    ``AS OF`` of the statement for this collection, "" if it has none. ``lag_records``: records that
    some shard had already stored but that are too new for the result.

    ``access_paths``: the indexes that reduced the rows to read, such as `postings(kind)`.
    ``engines``: what computed the result on the leaves (`duckdb`, `kernels`, `direct`).
    ``partials_hits``: how many segments were served from cached partial results.

    ``coverage``: the part of the collection that the result includes. It is 1 unless shards are
    missing, which the query's policy must allow. ``lag_s``: the age of the oldest record of the log
    that is not in the result; None unless the policy limits this age.
    """

    collection: str
    positions: PositionVector
    shards_asked: tuple[int, ...]
    shards_answered: tuple[int, ...]
    rows_total: int
    rows_scanned: int
    segments_total: int
    segments_pruned: int
    access_paths: tuple[str, ...]
    engines: tuple[str, ...]
    partials_hits: int
    lag_records: int
    as_of: str = ""
    shards_missing: tuple[MissingShard, ...] = ()
    coverage: float = 1.0
    lag_s: float | None = None

    @classmethod
    def from_proto(cls, read: query_pb2.CollectionRead) -> "CollectionInfo":
        """Converts the protobuf message."""
        positions = PositionVector.from_proto(read.positions)
        return cls(
            collection=read.collection,
            positions=positions,
            shards_asked=tuple(read.shards_asked),
            shards_answered=tuple(read.shards_answered),
            rows_total=sum(scan.rows_total for scan in read.scans),
            rows_scanned=sum(scan.rows_scanned for scan in read.scans),
            segments_total=sum(scan.segments_total for scan in read.scans),
            segments_pruned=sum(scan.segments_pruned for scan in read.scans),
            access_paths=tuple(sorted({path for scan in read.scans for path in scan.access_paths})),
            engines=tuple(sorted({_engine_name(scan.engine) for scan in read.scans})),
            partials_hits=sum(scan.partials_hits for scan in read.scans),
            lag_records=_lag(positions, read.scans),
            shards_missing=tuple(
                MissingShard(one.shard, one.leaf, one.reason) for one in read.shards_missing
            ),
            coverage=read.coverage,
            lag_s=read.lag_us * _SECONDS_PER_US if read.HasField("lag_us") else None,
            as_of=read.as_of,
        )


@dataclass(frozen=True, slots=True)
class ReferenceInfo:
    """How the leaves executed one reference to a collection in the statement.

    A statement may name a collection several times; each reference has its own entry.

    ``read_class``: the one-letter code of the plan class; ``read_class_name`` is its name. ``rows``
    and ``size_bytes``: the amount of data that the leaves sent. ``input_bytes``: the size of the
    tables and keys that were sent to the leaves. ``slowest_leaf_s``: the time that the slowest leaf
    needed.
    """

    collection: str
    read_class: str
    rows: int
    size_bytes: int
    input_bytes: int = 0
    slowest_leaf_s: float = 0.0

    @property
    def read_class_name(self) -> str:
        """``partials``, ``rows`` or ``gather``."""
        return label_of(self.read_class)

    @classmethod
    def from_proto(cls, read: query_pb2.ReferenceRead) -> "ReferenceInfo":
        """Converts the protobuf message."""
        return cls(
            read.collection,
            read.read_class,
            read.rows,
            read.size_bytes,
            read.input_bytes,
            read.slowest_leaf_us * _SECONDS_PER_US,
        )


@dataclass(frozen=True, slots=True)
class ResultInfo:
    """Which data a query read, and how it was executed.

    ``plan_class``: the one-letter code of the plan class; ``plan_class_name`` is its name.
    ``plan_s``, ``scatter_s`` and ``finish_s``: the seconds for parsing and planning, for waiting
    for the leaves, and for computing the result from their responses. ``stale_s``: rows appended in
    this many recent seconds may be missing; it is 0 unless the server's writer process is
    unresponsive.
    """

    query_id: str
    plan_class: str
    rows: int
    collections: tuple[CollectionInfo, ...]
    references: tuple[ReferenceInfo, ...]
    plan_s: float
    scatter_s: float
    finish_s: float
    stale_s: float = 0.0

    @property
    def plan_class_name(self) -> str:
        """``partials``, ``rows`` or ``gather``; "" if the statement needed no plan."""
        return label_of(self.plan_class)

    @property
    def complete(self) -> bool:
        """True if no shard is missing."""
        return not any(read.shards_missing for read in self.collections)

    @property
    def token(self) -> Token:
        """The log positions at which the query read, as a token for later queries.

        Passed as ``min_positions``, a later query sees at least the same data; passed as ``as_of``,
        exactly the same. Collections that the statement reads with an ``AS OF`` of its own are not
        included.
        """
        return Token(
            {read.collection: read.positions for read in self.collections if not read.as_of}
        )

    @classmethod
    def from_proto(cls, trailer: query_pb2.ExecuteTrailer) -> "ResultInfo":
        """Converts the protobuf message."""
        return cls(
            query_id=trailer.query_id,
            plan_class=trailer.plan_class,
            rows=trailer.rows,
            collections=tuple(CollectionInfo.from_proto(read) for read in trailer.collections),
            references=tuple(map(ReferenceInfo.from_proto, trailer.references)),
            plan_s=trailer.plan_us * _SECONDS_PER_US,
            scatter_s=trailer.scatter_us * _SECONDS_PER_US,
            finish_s=trailer.finish_us * _SECONDS_PER_US,
            stale_s=trailer.stale_us * _SECONDS_PER_US,
        )


class ResultStream:
    """The Arrow batches of one result, in the order in which they arrive.

    The constructor waits for the schema.
    """

    def __init__(self, responses: ResponseStream) -> None:
        self._responses = responses
        self._source = _ArrowSource(responses)
        self._trailer: query_pb2.ExecuteTrailer | None = None
        self._info: ResultInfo | None = None
        self._batches = self._read()
        try:
            self._reader = pa.ipc.open_stream(self._source.whole() or self._source)
        except (pa.ArrowException, OSError) as error:
            raise self._broken() from error

    @cached_property
    def schema(self) -> pa.Schema:
        """The columns; JSON has the extension type ``arrow.json``."""
        return pa.schema([marked(field) for field in self._reader.schema])

    @property
    def info(self) -> ResultInfo | None:
        """How the query was executed; None until the last batch was read."""
        if self._info is None and self._trailer is not None:
            self._info = ResultInfo.from_proto(self._trailer)
        return self._info

    def __iter__(self) -> Iterator[pa.RecordBatch]:
        return (with_schema(batch, self.schema) for batch in self._batches)

    def rows(self) -> Iterator[Row]:
        """The rows that were not read yet, as Python values."""
        return chain.from_iterable(map(rows, self))

    def close(self) -> None:
        """Cancels the query if its result has not arrived completely."""
        self._responses.close()

    def _read(self) -> Iterator[pa.RecordBatch]:
        try:
            yield from self._reader
        except (pa.ArrowException, OSError) as error:
            raise self._broken() from error
        self._trailer = self._source.drain()
        if self._trailer is None:
            raise self._broken()

    def _broken(self) -> Error:
        return InternalError(
            Reason.INTERNAL, "the result ended before it was complete; retry the query"
        )


class _ArrowSource(io.RawIOBase):
    """Presents the Arrow data of all messages as one file, and keeps the trailer after them."""

    def __init__(self, responses: ResponseStream) -> None:
        super().__init__()
        self._responses = responses
        self._piece = memoryview(b"")
        self._trailer: query_pb2.ExecuteTrailer | None = None

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1, /) -> bytes:
        """Exactly ``size`` bytes, or fewer at the end of the Arrow data."""
        parts: list[memoryview] = []
        missing = size
        while missing and self._fill():
            part = self._piece if size < 0 else self._piece[:missing]
            self._piece = self._piece[len(part) :]
            missing -= len(part)
            parts.append(part)
        return b"".join(parts)

    def whole(self) -> pa.Buffer | None:
        """All Arrow data, if the whole result is a single message; else None."""
        if not self._fill() or self._trailer is None:
            return None
        piece, self._piece = self._piece, memoryview(b"")
        return pa.py_buffer(piece)

    def drain(self) -> query_pb2.ExecuteTrailer | None:
        """Reads the rest of the messages. Returns the trailer; None if there was none."""
        while self._fill():
            self._piece = memoryview(b"")
        return self._trailer

    def _fill(self) -> bool:
        while not self._piece:
            response = next(self._responses, None)
            if response is None:
                return False
            if response.HasField("trailer"):
                self._trailer = response.trailer
            self._piece = memoryview(response.arrow)
        return True


def _engine_name(engine: leaf_pb2.FragmentEngine) -> str:
    return leaf_pb2.FragmentEngine.Name(engine).removeprefix("FRAGMENT_ENGINE_").lower()


def _lag(cut: PositionVector, scans: Iterable[leaf_pb2.ShardScan]) -> int:
    newest = PositionVector()
    for scan in scans:
        newest = newest.merged(PositionVector.from_proto(scan.positions))
    return sum(max(newest[key] - cut[key], 0) for key in newest)
