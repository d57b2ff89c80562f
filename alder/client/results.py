"""Reads the result of a query: the rows, and then a report on how the query was executed.

The server sends this report, the trailer, after the last row. A response that ends without a
trailer is an error, so that a partial result is never mistaken for a complete one (invariant I5 in
docs/internals/architecture.md).
"""

import io
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.client.query_streams import QueryResponses
from alder.client.token import Token
from alder.client.transactions import Responses
from alder.common_errors import incomplete_result
from alder.conversion.json_type import marked, with_schema
from alder.conversion.plain_rows import PlainRows
from alder.conversion.values import Row, rows
from alder.dbapi_errors import Error, as_client_error
from alder.rpc.plan_classes import label_of
from alder.v1 import leaf_pb2, query_pb2

_SECONDS_PER_US: Final = 1e-6


@dataclass(frozen=True, slots=True)
class MissingShard:
    """A shard that is missing from a result, and the reason why it is missing.

    Shards can be missing only if the query's policy allows it.
    """

    shard: int
    leaf: str
    reason: str


@dataclass(frozen=True, slots=True)
class CollectionInfo:
    """Describes how a query read one collection: up to which positions, and with which methods.

    The result includes the log's records before ``positions``. ``as_of`` is the statement's
    ``AS OF`` clause for this collection, or "". ``lag_records`` counts the records after
    ``positions`` that some shard had already stored.

    ``access_paths`` lists the indexes that were used to skip rows, such as `postings(kind)`.
    ``engines`` lists the execution engines that the leaves used: `duckdb`, `kernels` (aggregation
    in numpy) or `direct` (point lookups). ``partials_hits`` counts the segments whose partial
    result came from the cache.

    ``coverage`` is the fraction of the collection that the result includes. It is below 1 only if
    shards are missing, which the query's policy must allow. ``lag_s`` is the age of the oldest log
    record that is not in the result; it is None unless the policy limits staleness.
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
    """Describes how the leaves executed one table reference in a statement.

    A statement may refer to the same collection several times; each reference has its own report.

    ``read_class`` is a one-letter code for the plan class (:mod:`alder.rpc.plan_classes`).
    ``rows`` and ``size_bytes`` measure the data that the leaves sent. ``input_bytes`` is the size
    of the tables and keys that were sent to the leaves. ``slowest_leaf_s`` is the time that the
    slowest leaf needed.
    """

    collection: str
    read_class: str
    rows: int
    size_bytes: int
    input_bytes: int = 0
    slowest_leaf_s: float = 0.0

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
    """Describes the data that a query has read, and how the query was executed.

    ``plan_class`` is a one-letter code for the execution strategy (see :attr:`plan_class_name`).
    ``plan_s`` is the time for parsing and planning, ``scatter_s`` the time spent waiting for the
    leaves, and ``finish_s`` the time for computing the result from their responses.

    ``stale_s`` is normally 0. If the server's writer process is unresponsive, rows appended in the
    last ``stale_s`` seconds may be missing from the result.

    ``quarantined`` has, by collection, how many records are in quarantine and so in no result. It
    lists only the collections of the statement that have some, and that the user may query.

    ``warnings`` describe probable mistakes in the statement, such as a misspelt member.
    A reader who may query only a view gets ``opaque_cut`` in place of ``collections``.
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
    warnings: tuple[str, ...] = ()
    opaque_cut: str = ""
    quarantined: Mapping[str, int] = field(default_factory=dict, hash=False)

    @property
    def plan_class_name(self) -> str:
        """The name of the query's execution strategy; "" if the statement needed no plan.

        The name says what the leaves sent: partial aggregates (``partials``), candidate result rows
        (``rows``), or filtered rows over which the aggregator ran the statement (``gather``).
        """
        return label_of(self.plan_class)

    @property
    def complete(self) -> bool:
        """True if no shard is missing from the result."""
        return not any(read.shards_missing for read in self.collections)

    @property
    def token(self) -> Token:
        """A position token with the log positions up to which the query read.

        A later query sees at least the same data if you pass the token as ``min_positions``, and
        exactly the same data if you pass it as ``as_of``. The token omits a collection if the
        statement has an ``AS OF`` clause for that collection.
        """
        positions = {read.collection: read.positions for read in self.collections if not read.as_of}
        return _token(positions, self.opaque_cut)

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
            warnings=tuple(trailer.warnings),
            opaque_cut=trailer.opaque_cut,
            quarantined=dict(sorted(trailer.quarantined.items())),
        )


def token_of(trailer: query_pb2.ExecuteTrailer) -> Token:
    """The same as :attr:`ResultInfo.token`, without converting the rest of the trailer."""
    reads = (read for read in trailer.collections if not read.as_of)
    positions = {read.collection: PositionVector.from_proto(read.positions) for read in reads}
    return _token(positions, trailer.opaque_cut)


def _token(positions: Mapping[str, PositionVector], opaque_cut: str) -> Token:
    return Token(positions, (opaque_cut,) if opaque_cut else ())


def describe_quarantined(counts: Mapping[str, int]) -> list[str]:
    """A sentence for each collection in the ``quarantined`` of a result."""
    return [
        f"{name} has {count:,} {'record' if count == 1 else 'records'} in quarantine, so the "
        f"result may lack rows; see `alder quarantine {name} list`"
        for name, count in sorted(counts.items())
    ]


class ResultStream:
    """The Arrow batches of one result, in the order in which they arrive.

    The constructor waits for the schema.
    """

    def __init__(self, responses: QueryResponses | Responses) -> None:
        self._responses = responses
        self._trailer: query_pb2.ExecuteTrailer | None = None
        self._info: ResultInfo | None = None
        if (first := next(responses, None)) is None:
            raise self._broken()
        self._plain: Iterator[PlainRows] | None = None
        self._batches: Iterator[pa.RecordBatch]
        if first.plain_columns:
            plain = PlainRows.from_response(first)
            self._sent_schema = plain.schema.arrow
            self._plain = self._read_plain(plain, first.trailer)
            self._batches = map(PlainRows.to_batch, self._plain)
            return
        source = _ArrowSource(chain([first], responses))
        try:
            reader = pa.ipc.open_stream(source.whole() or source)
        except (pa.ArrowException, OSError) as error:
            raise self._broken() from error
        self._sent_schema = reader.schema
        self._batches = self._read(reader, source)

    @cached_property
    def schema(self) -> pa.Schema:
        """The Arrow schema of the result. JSON columns have the extension type ``arrow.json``."""
        return pa.schema([marked(field) for field in self._sent_schema])

    @property
    def info(self) -> ResultInfo | None:
        """How the query was executed; None until the last batch was read."""
        if self._info is None and self._trailer is not None:
            self._info = ResultInfo.from_proto(self._trailer)
        return self._info

    def planned_parts(self) -> tuple[query_pb2.PlannedParts, tuple[str, ...]]:
        """Reads the response to a request that plans parts. Returns these and the warnings."""
        if sum(map(len, self._batches)) or self._trailer is None or not self._trailer.parts.parts:
            raise self._broken()
        trailer = self._trailer
        return trailer.parts, (*trailer.warnings, *describe_quarantined(trailer.quarantined))

    def __iter__(self) -> Iterator[pa.RecordBatch]:
        return (with_schema(batch, self.schema) for batch in self._batches)

    def rows(self) -> Iterator[Row]:
        """The rows that were not read yet, as Python values."""
        if self._plain is not None:
            return chain.from_iterable(map(PlainRows.rows, self._plain))
        return chain.from_iterable(map(rows, self))

    def close(self) -> None:
        """Cancels the query if its result has not arrived completely."""
        self._responses.close()

    def _read_plain(
        self, plain: PlainRows, trailer: query_pb2.ExecuteTrailer
    ) -> Iterator[PlainRows]:
        if plain.num_rows:
            yield plain
        self._trailer = trailer

    def _read(
        self, reader: pa.RecordBatchReader, source: "_ArrowSource"
    ) -> Iterator[pa.RecordBatch]:
        try:
            yield from reader
        except (pa.ArrowException, OSError) as error:
            raise self._broken() from error
        self._trailer = source.drain()
        if self._trailer is None:
            raise self._broken()

    def _broken(self) -> Error:
        return as_client_error(incomplete_result())


class _ArrowSource(io.RawIOBase):
    """A file-like reader over the Arrow data in a query's response messages.

    The reader also saves the trailer, which follows the data.
    """

    def __init__(self, responses: Iterator[query_pb2.ExecuteResponse]) -> None:
        super().__init__()
        self._responses = responses
        self._piece = memoryview(b"")
        self._trailer: query_pb2.ExecuteTrailer | None = None

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1, /) -> bytes:
        """Reads exactly ``size`` bytes, or fewer at the end of the Arrow data."""
        parts: list[memoryview] = []
        missing = size
        while missing and self._fill():
            part = self._piece if size < 0 else self._piece[:missing]
            self._piece = self._piece[len(part) :]
            missing -= len(part)
            parts.append(part)
        return b"".join(parts)

    def whole(self) -> pa.Buffer | None:
        """Returns all Arrow data if the whole result arrived in one message; otherwise None."""
        if not self._fill() or self._trailer is None:
            return None
        piece, self._piece = self._piece, memoryview(b"")
        return pa.py_buffer(piece)

    def drain(self) -> query_pb2.ExecuteTrailer | None:
        """Discards the remaining data, and returns the trailer; None if no trailer arrived."""
        while self._fill():
            self._piece = memoryview(b"")
        return self._trailer

    def _fill(self) -> bool:
        while not self._piece:
            if (response := next(self._responses, None)) is None:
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
