"""A server in a thread whose Query, Log and Catalog are small models in memory.

SQL runs in DuckDB over the documents of each collection, so that the client's and the command
line's tests check real results. The model records the requests for tests to inspect.
"""

import asyncio
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import duckdb
import orjson
import pyarrow as pa
from log_records import Record, records_of
from waiting import WAIT_S_MAX

from alder.catalog.model import Collection
from alder.conversion import arrow_ipc
from alder.conversion.log_records import as_arrow, decode
from alder.conversion.rejections import Rejections, to_proto
from alder.errors import AlderError, Reason
from alder.v1 import (
    catalog_pb2,
    common_pb2,
    leaf_pb2,
    log_pb2,
    quarantine_pb2,
    query_pb2,
    tailer_pb2,
)
from alder_common.rpc.server import Server
from alder_server.ingest.rejections import Predictor
from tailer.settings import TailerSettings

PAGE_RECORDS = 2


@dataclass
class Model:
    """The state of the fake server, and the errors that a test injects."""

    collections: dict[str, catalog_pb2.Collection] = field(default_factory=dict)
    records: dict[str, list[Record]] = field(default_factory=dict)
    appends: list[log_pb2.AppendRequest] = field(default_factory=list)
    queries: list[query_pb2.ExecuteRequest] = field(default_factory=list)
    timeouts_s: list[float | None] = field(default_factory=list)
    requests: list[object] = field(default_factory=list)
    answer: pa.Table | None = None
    batches: list[pa.RecordBatch] | None = None
    query_error: AlderError | Exception | None = None
    break_answer: bool = False
    append_error_after: int | None = None
    append_goes_on: threading.Event = field(default_factory=threading.Event)
    sequences: dict[tuple[str, str], int] = field(default_factory=dict)
    """The next sequence number of each topic and producer."""
    """If False, the log ignores producers, like a server of version 0.1.0."""
    producer_calls: int = 0
    after_message: Callable[[], object] = lambda: None
    """Runs when a message of an append is stored, or a query has arrived; may raise."""
    topic_id: str = field(default_factory=lambda: str(uuid.uuid4()))
    invisible_answers: int = 0
    quarantined: list[common_pb2.QuarantinedRecord] = field(default_factory=list)
    refuses: bytes | None = None
    good_to_offset: int = 0
    hang: bool = False
    shards_missing: list[query_pb2.MissingShard] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    cancelled: threading.Event = field(default_factory=threading.Event)
    running: list[query_pb2.RunningQuery] = field(default_factory=list)

    def documents(self, name: str) -> list[bytes]:
        return [record.value for record in self.records.get(name, [])]

    def append(self, name: str, appended: list[Record]) -> None:
        """Records with the text that the server ``refuses`` go to quarantine."""
        records = self.records.setdefault(name, [])
        self.quarantined += [
            common_pb2.QuarantinedRecord(source="log", offset=offset, value=record.value)
            for offset, record in enumerate(appended, len(records))
            if self.refuses is not None and self.refuses in record.value
        ]
        records.extend(appended)

    def create(self, name: str) -> None:
        shard = catalog_pb2.Shard(shard=0, slot_begin=0, slot_end=4096, leaf="leaf-1")
        source = catalog_pb2.Source(
            name="log", url="log", partitions=[catalog_pb2.SourcePartition(partition=0)]
        )
        self.collections[name] = catalog_pb2.Collection(
            name=name, collection_id=1, sources=[source], shards=[shard], epoch=1
        )


_PREDICTOR = Predictor(TailerSettings())
_PLAIN = Collection("plain", 1)


class FakeLog:
    def __init__(self, model: Model) -> None:
        self.model = model

    async def append(
        self, requests: AsyncIterator[log_pb2.AppendRequest], timeout_s: float | None = None
    ) -> log_pb2.AppendResponse:
        topic, count, rejections = "", 0, Rejections()
        async for request in requests:
            if count == 0 and not self.model.append_goes_on.is_set():
                await asyncio.to_thread(self.model.append_goes_on.wait, 20)
            topic = topic or request.topic
            if topic not in self.model.collections:
                raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {topic!r}")
            self.model.appends.append(request)
            limit = self.model.append_error_after
            if limit is not None and len(self.model.appends) > limit:
                raise AlderError(Reason.LIMIT, "the disk is full; make room")
            found = records_of(as_arrow(request))
            self.model.append(topic, self._new(request, found))
            records = decode(as_arrow(request).records)
            if rows := _PREDICTOR.screen(_PLAIN).doubtful(records):
                reasons = _PREDICTOR.trials.rejected(_PLAIN, records, rows)
                rejections.add(count, reasons, len(reasons))
            count += len(found)
            self.model.after_message()
        return log_pb2.AppendResponse(
            token=self._end(topic),
            records=count,
            quarantined=rejections.count,
            rejections=to_proto(rejections.listed),
        )

    def _new(self, request: log_pb2.AppendRequest, found: list[Record]) -> list[Record]:
        if not request.producer:
            return found
        key = request.topic, request.producer
        known = self.model.sequences.get(key, 0)
        if request.sequence > known:
            raise AlderError(Reason.CONFLICT, "records are missing", next_sequence=str(known))
        self.model.sequences[key] = max(known, request.sequence + len(found))
        return found[known - request.sequence :]

    def _end(self, topic: str) -> common_pb2.PositionVector:
        end = len(self.model.records.get(topic, []))
        position = common_pb2.Position(source="log", partition=0, next_offset=end)
        return common_pb2.PositionVector(positions=[position])

    async def producer(
        self, request: log_pb2.ProducerRequest, timeout_s: float | None = None
    ) -> log_pb2.ProducerResponse:
        model = self.model
        model.producer_calls += 1
        take = model.sequences.pop if request.forget else model.sequences.get
        known = take((request.topic, request.producer), 0)
        token = self._end(request.topic) if known else None
        return log_pb2.ProducerResponse(next_sequence=known, token=token, topic_id=model.topic_id)

    def __getattr__(self, name: str) -> None:
        """Stubs the methods that no test calls, because the server looks up all of them."""

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse:
        end = len(self.model.records.get(request.topic, []))
        return log_pb2.OffsetsResponse(partitions=[log_pb2.PartitionOffsets(end_offset=end)])


class FakeQuery:
    open_session = control_transaction = stage_records = None  # No test calls these.

    def __init__(self, model: Model) -> None:
        self.model = model

    async def execute(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.ExecuteResponse]:
        model = self.model
        model.queries.append(request)
        model.timeouts_s.append(timeout_s)
        model.after_message()
        if model.query_error is not None:
            raise model.query_error
        if request.min_positions and model.invisible_answers:
            model.invisible_answers -= 1
            raise AlderError(
                Reason.DEADLINE, "log/0 is 5 records behind; ask with a longer timeout"
            )
        table = self._answer(request.sql)
        try:
            for piece in arrow_ipc.chunks(self._bytes(table), 100_000):
                yield query_pb2.ExecuteResponse(arrow=piece)
            if model.hang:
                await asyncio.Event().wait()
        finally:
            if model.hang:
                model.cancelled.set()
        if model.break_answer:
            return
        yield query_pb2.ExecuteResponse(trailer=self._trailer(table.num_rows))

    def _bytes(self, table: pa.Table) -> bytes:
        data = b"".join([_stream(table, self.model.batches)])
        return data[: len(data) // 2] if self.model.break_answer else data

    def _answer(self, sql: str) -> pa.Table:
        if self.model.answer is not None:
            return self.model.answer
        with duckdb.connect() as engine:
            for name in self.model.collections:
                rows = [{"_doc": text.decode()} for text in self.model.documents(name)]
                schema = pa.schema([("_doc", pa.string())])
                engine.register(name, pa.Table.from_pylist(rows, schema=schema))
            try:
                return engine.sql(sql).to_arrow_table()
            except duckdb.Error as error:
                raise AlderError(Reason.SYNTAX, f"the statement is wrong: {error}") from error

    def _trailer(self, rows: int) -> query_pb2.ExecuteTrailer:
        def at(offset: int) -> common_pb2.PositionVector:
            position = common_pb2.Position(source="log", partition=0, next_offset=offset)
            return common_pb2.PositionVector(positions=[position])

        scans = [
            leaf_pb2.ShardScan(
                shard=number,
                positions=at(7 + 3 * number),
                rows_total=10,
                rows_scanned=4,
                segments_total=5,
                segments_pruned=2,
            )
            for number in (0, 1)
        ]
        read = query_pb2.CollectionRead(
            collection="gh",
            positions=at(7),
            shards_asked=[0, 1],
            shards_answered=[0, 1],
            scans=scans,
            shards_missing=self.model.shards_missing,
            coverage=1 - len(self.model.shards_missing) / 2,
        )
        return query_pb2.ExecuteTrailer(
            query_id="q-1",
            collections=[read],
            plan_class="a",
            rows=rows,
            plan_us=1000,
            scatter_us=2000,
            finish_us=500,
            warnings=self.model.warnings,
        )

    def subscribe(self, request: object, timeout_s: float | None = None) -> None:
        raise AlderError(Reason.UNSUPPORTED, "subscriptions are tested with a real server")

    async def describe_statement(self, request: object, timeout_s: float | None = None) -> None:
        raise AlderError(Reason.UNSUPPORTED, "the Python client does not describe statements")

    async def describe_collection(
        self, request: query_pb2.DescribeCollectionRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeCollectionResponse:
        if request.name not in self.model.collections:
            raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {request.name!r}")
        column = query_pb2.Column(path="actor.login", sql_type="VARCHAR", types=["string"])
        return query_pb2.DescribeCollectionResponse(
            collection=self.model.collections[request.name], columns=[column], overflow=True
        )

    async def list_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]:
        self.model.requests.append(request)
        for record in self._page(request):
            yield record

    async def redrive_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.RedriveResponse:
        self.model.requests.append(request)
        response = quarantine_pb2.RedriveResponse()
        for record in self._page(request):
            reason = "" if record.offset < self.model.good_to_offset else record.reason
            response.records.add(position=_position(record), reason=reason)
        return response

    async def drop_quarantined(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.DropQuarantinedResponse:
        self.model.requests.append(request)
        positions = map(_position, self._page(request))
        return quarantine_pb2.DropQuarantinedResponse(records=positions)

    def _page(
        self, request: quarantine_pb2.QuarantineRequest
    ) -> list[common_pb2.QuarantinedRecord]:
        def place(
            one: common_pb2.QuarantinedRecord | quarantine_pb2.RecordPosition,
        ) -> tuple[str, int, int]:
            return one.source, one.partition, one.offset

        found = [] if request.dropped else self.model.quarantined
        if request.HasField("only"):
            return [record for record in found if place(record) == place(request.only)]
        if request.HasField("after"):
            places, after = list(map(place, found)), place(request.after)
            known = after in places
            found = (
                found[places.index(after) + 1 :]
                if known
                else [record for record in found if place(record) > after]
            )
        return found[: min(request.records_max or PAGE_RECORDS, PAGE_RECORDS)]

    async def list_queries(
        self, request: query_pb2.ListQueriesRequest, timeout_s: float | None = None
    ) -> query_pb2.ListQueriesResponse:
        return query_pb2.ListQueriesResponse(queries=self.model.running)

    async def cancel_query(
        self, request: query_pb2.CancelQueryRequest, timeout_s: float | None = None
    ) -> query_pb2.CancelQueryResponse:
        if request.query_id not in {query.query_id for query in self.model.running}:
            raise AlderError(Reason.INVALID_ARGUMENT, f"no query {request.query_id!r} runs here")
        self.model.requests.append(request)
        return query_pb2.CancelQueryResponse()

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse:
        shards = [
            leaf_pb2.ShardDescription(
                collection=name,
                rows=len(self.model.records.get(name, [])),
                quarantined=len(self.model.quarantined),
                disk_bytes=2_000_000,
                digest="0" * 32,
                rows_stored=len(self.model.records.get(name, [])) + 9,
                rows_late=4,
                damage="a page is",
                epoch=collection.epoch,
            )
            for name, collection in self.model.collections.items()
        ]
        node = catalog_pb2.Node(node_id="leaf-1", role=catalog_pb2.NODE_ROLE_LEAF, live=True)
        lost = catalog_pb2.Node(node_id="tailer-1", role=catalog_pb2.NODE_ROLE_TAILER, live=False)
        cache = leaf_pb2.CacheDescription(
            name="pages",
            size_bytes=1_000_000,
            size_bytes_max=2_000_000,
            hits=3,
            misses=4,
            evictions=5,
        )
        progress = tailer_pb2.PartitionProgress(
            collection="gh", source="log", partition=0, next_offset=3, error="the topic changed"
        )
        return query_pb2.StatusResponse(
            catalog=catalog_pb2.CatalogSnapshot(
                revision=4, collections=self.model.collections.values(), nodes=[node, lost]
            ),
            leaves=[leaf_pb2.DescribeLeafResponse(node_id="leaf-1", shards=shards, caches=[cache])],
            tailers=[tailer_pb2.DescribeTailerResponse(node_id="t", partitions=[progress])],
            lags=[
                query_pb2.SourceLag(collection="gh", source="log", next_offset=3, end_offset=8),
                query_pb2.SourceLag(collection="gh", source="file1", next_offset=3, end_offset=-1),
            ],
            unreachable=["tailer-1"],
        )


class FakeCatalog:
    def __init__(self, model: Model) -> None:
        self.model = model

    async def rebuild(
        self, request: catalog_pb2.RebuildRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RebuildResponse:
        self.model.requests.append(request)
        serving = self.model.collections[request.name]
        return catalog_pb2.RebuildResponse(collection=serving)

    async def change_sources(
        self, request: catalog_pb2.ChangeSourcesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ChangeSourcesResponse:
        self.model.requests.append(request)
        collection = self.model.collections[request.collection]
        if request.HasField("paused"):
            for source in collection.sources:
                source.paused = request.paused
        return catalog_pb2.ChangeSourcesResponse(collection=collection)

    async def create_collection(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.CreateCollectionResponse:
        self.model.requests.append(request)
        if request.name in self.model.collections:
            raise AlderError(Reason.ALREADY_EXISTS, f"there is a collection {request.name!r}")
        self.model.create(request.name)
        return catalog_pb2.CreateCollectionResponse(
            collection=self.model.collections[request.name], revision=2
        )

    async def drop_collection(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DropCollectionResponse:
        if self.model.collections.pop(request.name, None) is None:
            raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {request.name!r}")
        return catalog_pb2.DropCollectionResponse(revision=3)

    async def add_conventions(
        self, request: catalog_pb2.AddConventionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.Conventions:
        stored = self.model.collections[request.collection].file_decisions
        stored.extend(request.decisions)
        return catalog_pb2.Conventions(decisions=stored)

    async def register_partitions(self, request: object, timeout_s: float | None = None) -> None:
        raise NotImplementedError

    new_generation = heartbeat = define = undefine = accelerate = register_partitions
    create_alert = drop_alert = list_alerts = claim_alerts = update_alert = register_partitions
    alter_collection = claim_index = settle_files = register_partitions
    record_backup = erase = allow_deletions = set_log_trimming = store_verdict = register_partitions
    add_columns = mirror = declare_table = edit_catalog = keep_private = register_partitions

    async def watch(
        self, request: catalog_pb2.WatchRequest, timeout_s: float | None = None
    ) -> AsyncIterator[catalog_pb2.CatalogSnapshot]:
        yield catalog_pb2.CatalogSnapshot(revision=1, collections=self.model.collections.values())
        await asyncio.Event().wait()


def _stream(table: pa.Table, batches: list[pa.RecordBatch] | None) -> bytes:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        for batch in table.to_batches() if batches is None else batches:
            writer.write_batch(batch)
    return bytes(sink.getvalue())


def documents_of(model: Model, name: str) -> list[object]:
    """The parsed documents that were appended to a collection."""
    return [orjson.loads(text) for text in model.documents(name)]


@contextmanager
def fake_server() -> Iterator[tuple[str, Model]]:
    """Starts a fake server, and yields its address and its model."""
    model = Model()
    model.append_goes_on.set()
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start() -> tuple[Server, int]:
        server = Server()
        server.add(query_pb2.DESCRIPTOR.services_by_name["Query"], FakeQuery(model))
        server.add(log_pb2.DESCRIPTOR.services_by_name["Log"], FakeLog(model))
        server.add(catalog_pb2.DESCRIPTOR.services_by_name["Catalog"], FakeCatalog(model))
        return server, await server.start("127.0.0.1:0")

    server, port = asyncio.run_coroutine_threadsafe(start(), loop).result(WAIT_S_MAX)
    try:
        yield f"127.0.0.1:{port}", model
    finally:
        asyncio.run_coroutine_threadsafe(server.stop(0), loop).result(WAIT_S_MAX)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def _position(record: common_pb2.QuarantinedRecord) -> quarantine_pb2.RecordPosition:
    return quarantine_pb2.RecordPosition(
        source=record.source, partition=record.partition, offset=record.offset
    )
