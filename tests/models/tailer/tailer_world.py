"""Real tailers, connected to in-memory fakes of the log, the catalog and the leaves."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pyarrow as pa
from log_records import Record, answered

from alder.catalog.conventions import Conventions
from alder.catalog.model import Collection, Node, Shard, Snapshot
from alder.catalog.sources import Source, SourcePartition
from alder.conversion.arrow_ipc import from_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2
from alder_common.catalog.slots import split_evenly
from alder_common.interfaces.tiers import LeafClient, TailerClient
from controller.collections.file_decisions import add_decisions
from controller.collections.partitions import registered
from controller.settings import ControllerSettings
from leaf.rows.push_acceptance import AcceptanceState, PushHeader, applied, decide
from tailer.service import Tailer
from tailer.settings import TailerSettings

FAST = TailerSettings(
    audit_interval_s=0.05,
    discovery_interval_s=0.05,
    discovery_settle_s=0.01,
    read_wait_ms=200,
    retry_delay_s=0.005,
    retry_delay_s_max=0.02,
)


class FakeLog:
    """Records in memory; reads wait for them."""

    def __init__(self, partitions: int = 1) -> None:
        self.records: list[list[Record]] = [[] for _ in range(partitions)]
        self.begin = 0
        self.loss: dict[str, str] = {}
        """More metadata for the error of a read before ``begin``."""
        self.reads = 0
        self.topic_id = "topic-1"
        self.gone = 0
        """The number of waiting reads that fail because the topic is not found."""
        self._grown = asyncio.Event()

    def add(self, *values: bytes | Record, partition: int = 0) -> None:
        for value in values:
            record = value if isinstance(value, Record) else Record(value)
            timestamp_us = 1_000_000 + len(self.records[partition])
            self.records[partition].append(replace(record, timestamp_us=timestamp_us))
        self._grown.set()
        self._grown = asyncio.Event()

    async def read(
        self, request: log_pb2.ReadRequest, timeout_s: float | None = None
    ) -> log_pb2.ReadResponse:
        self.reads += 1
        if self.gone and request.wait_ms:
            self.gone -= 1
            raise AlderError(Reason.UNKNOWN_COLLECTION, "there is no such topic")
        if request.topic_id != self.topic_id:
            raise AlderError(Reason.IDENTITY_CHANGED, "another topic")
        if request.offset < self.begin:
            begin = str(self.begin)
            raise AlderError(Reason.OUT_OF_RANGE, "truncated", begin_offset=begin, **self.loss)
        records = self.records[request.partition]
        if request.offset >= len(records):
            try:
                async with asyncio.timeout(request.wait_ms / 1_000):
                    await self._grown.wait()
            except TimeoutError:
                pass
        found: list[Record] = []
        size = 0
        for record in records[request.offset :]:
            size += len(record.value)
            if found and size > request.size_bytes_max:
                break
            found.append(record)
        return log_pb2.ReadResponse(
            offset=request.offset, records=answered(found), end_offset=len(records)
        )


@dataclass
class StoredShard:
    state: AcceptanceState
    pushes: list[tuple[AcceptanceState, list[pa.Table], list[pa.Table]]] = field(
        default_factory=list
    )
    rows: list[pa.Table] = field(default_factory=list)
    quarantine: list[pa.Table] = field(default_factory=list)


class FakeLeaf:
    """In-memory shards that accept pushes by the same rules as a real leaf."""

    def __init__(self, epoch: int, shards: list[int]) -> None:
        self.epoch = epoch
        self.shards = {n: StoredShard(AcceptanceState(7, epoch)) for n in shards}
        self.in_transit: set[int] = set()
        self.down = False
        self.incomplete = ""
        self.stopped: asyncio.Event | None = None
        self.lose_answers = 0
        self.calls = 0
        self.assignment = 0
        self.refused: list[int] = []

    async def apply(
        self, request: leaf_pb2.ApplyRequest, timeout_s: float | None = None
    ) -> leaf_pb2.ApplyResponse:
        await self._work(timeout_s)
        if self.down:
            raise AlderError(Reason.UNAVAILABLE, "down")
        self.calls += 1
        response = leaf_pb2.ApplyResponse()
        for entry in request.shards:
            shard = self.shards.get(entry.shard)
            if shard is None:
                status = leaf_pb2.APPLY_STATUS_NOT_OWNER
                response.shards.add(shard=entry.shard, status=status)
                continue
            header = PushHeader(
                request.collection_id,
                request.epoch,
                request.source,
                request.partition,
                request.source_identity,
                entry.from_offset,
                entry.to_offset,
                assignment=request.assignment,
            )
            shard.state = shard.state.informed(self.epoch, self.assignment, header)
            decision = decide(shard.state, header)
            if decision.status == leaf_pb2.APPLY_STATUS_STALE_ASSIGNMENT:
                self.refused.append(request.assignment)
            if decision.accepted:
                shard.pushes.append((shard.state, list(shard.rows), list(shard.quarantine)))
                shard.state = applied(shard.state, header)
                if entry.rows:
                    shard.rows.append(_tagged(from_bytes(entry.rows), request))
                if entry.quarantine:
                    shard.quarantine.append(from_bytes(entry.quarantine))
            response.shards.add(
                shard=entry.shard, status=decision.status, next_offset=decision.next_offset
            )
        if self.lose_answers:
            self.lose_answers -= 1
            raise AlderError(Reason.DEADLINE, "the answer was lost")
        return response

    async def advance(self, requests):
        async for request in requests:
            refused = set()
            for push in request.pushes:
                results = (await self.apply(push)).shards
                if any(result.status != leaf_pb2.APPLY_STATUS_APPLIED for result in results):
                    refused.add(push.collection_id)
            yield leaf_pb2.AdvanceResponse(requests=1, refused_collections=refused)

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse:
        await self._work(timeout_s)
        if self.down:
            raise AlderError(Reason.UNAVAILABLE, "down")
        if not self.shards.keys() >= set(request.shards):
            raise AlderError(Reason.NOT_OWNER, "not open")
        return leaf_pb2.PositionsResponse(
            shards=[
                leaf_pb2.ShardPositions(
                    shard=n, positions=shard.state.positions.to_proto(), incomplete=self.incomplete
                )
                for n, shard in self.shards.items()
                if n in (request.shards or self.shards.keys() - self.in_transit)
            ]
        )

    async def _work(self, timeout_s: float | None) -> None:
        """Yields to the event loop. While stopped, blocks until resumed or timed out."""
        await asyncio.sleep(0)
        if self.stopped is not None:
            try:
                async with asyncio.timeout(timeout_s):
                    await self.stopped.wait()
            except TimeoutError as error:
                raise AlderError(Reason.DEADLINE, "no answer in time") from error

    def lose_last_pushes(self, count: int) -> None:
        """Simulates a crash, which loses the last commits that were not synced."""
        for shard in self.shards.values():
            for _ in range(min(count, len(shard.pushes))):
                state, shard.rows, shard.quarantine = shard.pushes.pop()
                shard.state = state


def _tagged(table: pa.Table, request: leaf_pb2.ApplyRequest) -> pa.Table:
    born = pa.array([f"{request.source}/{request.partition}"] * table.num_rows)
    return table.append_column("born", born)


class FakeDirectory:
    def __init__(self, leaves: dict[str, FakeLeaf]) -> None:
        self.leaves = leaves

    def leaf(self, node_id: str) -> LeafClient:
        return self.leaves[node_id]

    def tailer(self, node_id: str) -> TailerClient:
        raise AlderError(Reason.UNAVAILABLE, node_id)


class FakeCatalog:
    """A fake that serves as both the catalog and its follower."""

    is_cut_off = False

    def __init__(self, collection: Collection, tailers: list[str]) -> None:
        role = catalog_pb2.NODE_ROLE_TAILER
        nodes = {name: Node(name, role, "") for name in tailers}
        self.snapshot = Snapshot(1, {collection.name: collection}, nodes)
        self._changed = asyncio.Event()

    async def changed(self) -> None:
        await self._changed.wait()

    def set(self, **changes: object) -> None:
        self.snapshot = replace(self.snapshot, revision=self.snapshot.revision + 1, **changes)
        self._changed.set()
        self._changed = asyncio.Event()

    async def add_conventions(
        self, request: catalog_pb2.AddConventionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.Conventions:
        collection = self.snapshot.collections[request.collection]
        for change in add_decisions(self.snapshot, collection, request.decisions):
            self.set(collections={collection.name: (collection := change.collection)})
        return Conventions.of(collection).to_proto()

    async def register_partitions(
        self,
        request: catalog_pb2.RegisterPartitionsRequest,
        timeout_s: float | None = None,
    ) -> catalog_pb2.RegisterPartitionsResponse:
        collection = self.snapshot.collections[request.collection]
        source = collection.source(request.source)
        source = registered(collection, source, request, ControllerSettings())
        others = tuple(s for s in collection.sources if s.name != source.name)
        changed = replace(collection, sources=(*others, source))
        self.set(collections={collection.name: changed})
        return catalog_pb2.RegisterPartitionsResponse(source=source.to_proto())


class World:
    def __init__(
        self, shards: int = 3, leaves: int = 2, partitions: int = 1, **options: str
    ) -> None:
        self.log = FakeLog(partitions)
        source = Source(
            "log", "log", "topic-1", tuple(SourcePartition(n) for n in range(partitions))
        )
        sources = [source]
        if url := options.pop("url", ""):
            sources.append(Source("file1", url))
        shard_map = tuple(
            Shard(n, begin, end, f"leaf{n % leaves}")
            for n, (begin, end) in enumerate(split_evenly(shards))
        )
        self.collection = Collection(
            "events", 7, sources=tuple(sources), shards=shard_map, **options
        )
        self.leaves = {
            name: FakeLeaf(1, numbers) for name, numbers in self.collection.shards_by_leaf().items()
        }
        self.catalog = FakeCatalog(self.collection, ["t1", "t2"])

    def tailer(
        self,
        name: str,
        settings: TailerSettings = FAST,
        holds_lease: Callable[[], bool] = lambda: True,
    ) -> Tailer:
        return Tailer(
            name,
            self.catalog,
            self.catalog,
            FakeDirectory(self.leaves),
            self.log,
            settings,
            holds_lease,
        )

    @asynccontextmanager
    async def running(self, settings: TailerSettings = FAST) -> AsyncIterator[list[Tailer]]:
        tailers = [self.tailer(name, settings) for name in ("t1", "t2")]
        for tailer in tailers:
            await tailer.start()
        try:
            yield tailers
        finally:
            for tailer in tailers:
                await tailer.close()

    @property
    def stored(self) -> dict[int, StoredShard]:
        return {n: s for leaf in self.leaves.values() for n, s in leaf.shards.items()}

    def rows(self) -> list[dict[str, object]]:
        tables = [table for shard in self.stored.values() for table in shard.rows]
        rows = [row for table in tables for row in table.to_pylist()]
        return sorted(rows, key=lambda row: (row["born"], row["_offset"]))

    def quarantine(self) -> list[dict[str, object]]:
        tables = [table for shard in self.stored.values() for table in shard.quarantine]
        rows = [row for table in tables for row in table.to_pylist()]
        return sorted(rows, key=lambda row: row["offset"])

    def reached(self, source: str, partition: int, offset: int) -> bool:
        return all(s.state.positions[source, partition] >= offset for s in self.stored.values())


async def contains(text: Awaitable[str], part: str) -> bool:
    return part in await text
