"""A system for AS OF tests: a model log, real leaves that are fed in any order, an aggregator.

It also computes expected results: the rows that exist at a cut, by reading the log in plain Python.
"""

import asyncio
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from zlib import crc32

import pyarrow as pa
from aggregator_model import CatalogModel, DirectoryModel
from leaf_model import Document, push, rows_bytes
from shard_model import merge_now, seal_now
from waiting import WAIT_S_MAX

from aggregator.service import Aggregator, AggregatorSettings
from alder.catalog.model import LOG_SOURCE, Collection, CollectionSettings, Shard, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.conversion.arrow_ipc import join_chunks
from alder.v1 import log_pb2, query_pb2
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import split_evenly
from leaf.service import Leaf
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard as LeafShard

Rows = list[tuple[object, ...]]
MARGIN_S = 10.0
"""The part of a timeout that queries reserve for reporting why they failed."""
HASTE_S = 2 * MARGIN_S + 0.5
"""A query timeout that lets leaves wait for half a second."""


@dataclass(frozen=True, slots=True)
class Record:
    """A log record. If ``document`` is None, the record deletes its key."""

    partition: int
    offset: int
    time_us: int
    key: str
    document: Document | None

    @property
    def row_id(self) -> str:
        """The record's source, partition and offset, as DIFF prints them."""
        return f"log/{self.partition}/{self.offset}"


@dataclass
class LogModel:
    """A ``LogClient`` that can return each partition's offset for any time up to ``now_us``."""

    partitions: list[list[Record]]
    now_us: int = 0

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse:
        moment_us = request.at_timestamp_us
        ahead_us = max(0, moment_us + 1 - self.now_us)
        self.now_us += 1_000
        return log_pb2.OffsetsResponse(
            ahead_us=ahead_us,
            partitions=[
                log_pb2.PartitionOffsets(
                    partition=number,
                    end_offset=len(records),
                    at_offset=sum(record.time_us <= moment_us for record in records),
                )
                for number, records in enumerate(self.partitions)
            ],
        )


@dataclass
class Travel:
    """The collection ``c``. ``append`` writes to its log, and ``catch_up`` feeds its leaves."""

    directory: Path
    keyed: bool = False
    partitions: int = 2
    shards: int = 3
    leaves: int = 2
    settings: CollectionSettings = field(default_factory=CollectionSettings)
    step_us: int = 1_000

    def __post_init__(self) -> None:
        self._runner = asyncio.Runner()
        self.log = LogModel([[] for _ in range(self.partitions)])
        self.pushed = {n: [0] * self.partitions for n in range(self.shards)}
        placed = [f"leaf-{number % self.leaves}" for number in range(self.shards)]
        shards = tuple(
            Shard(number, begin, end, placed[number])
            for number, (begin, end) in enumerate(split_evenly(self.shards))
        )
        parts = tuple(map(SourcePartition, range(self.partitions)))
        sources = (Source(LOG_SOURCE, "log", "t", parts),)
        self.collection = Collection(
            "c",
            1,
            key_path="k" if self.keyed else "",
            sources=sources,
            shards=shards,
            settings=self.settings,
        )
        catalog = CatalogModel()
        self.follower = catalog.follower
        self.follower.snapshot = Snapshot(1, {"c": self.collection}, {})
        quick = LeafSettings(
            follow_wait_s=0.05,
            catch_up_wait_s=0.05,
            seal_rows_min=1 << 30,
            merge_factor=2,
            merge_rest_s=0.0,
        )
        self.leaf_of = {
            name: Leaf(name, self.directory / name, self.follower, quick, ThreadPoolExecutor(1))
            for name in sorted(set(placed))
        }
        self.aggregator = Aggregator(
            self.follower,
            DirectoryModel(self.leaf_of),
            self.log,
            AggregatorSettings(catalog_wait_s=0.0, margin_s=MARGIN_S),
            catalog=catalog,
        )
        for leaf in self.leaf_of.values():
            self.run(leaf.start())

    def __enter__(self) -> Travel:
        return self

    def __exit__(self, *error: object) -> None:
        self.run(self.aggregator.close())
        for leaf in self.leaf_of.values():
            self.run(leaf.close())
        self._runner.close()

    def run[T](self, call: Coroutine[object, object, T]) -> T:
        """Runs a coroutine in this system's event loop."""
        return self._runner.run(call)

    def append(self, document: Document | None, *, partition: int = 0, key: str = "") -> Record:
        """Appends a record whose timestamp is ``step_us`` after the previous one."""
        self.log.now_us += self.step_us
        records = self.log.partitions[partition]
        time_us = self.log.now_us - 1
        record = Record(partition, len(records), time_us, key, document)
        records.append(record)
        return record

    def ends(self) -> PositionVector:
        """The end of the log."""
        offsets = {(LOG_SOURCE, n): len(part) for n, part in enumerate(self.log.partitions)}
        return PositionVector(offsets)

    def shard_of(self, record: Record) -> int:
        """The shard that keeps a record."""
        if not self.keyed:
            return crc32(record.row_id.encode()) % self.shards
        slot = Sharding.of(self.collection).slot_of_text(record.key)
        return next(one.shard for one in self.collection.shards if slot < one.slot_end)

    def push(self, shard: int, partition: int, to_offset: int) -> None:
        """Feeds a shard with a partition's records up to an offset."""
        self.run(self.pushing(shard, partition, to_offset))

    async def pushing(self, shard: int, partition: int, to_offset: int) -> None:
        """Like :meth:`push`, as a coroutine that can run concurrently with queries."""
        begin = self.pushed[shard][partition]
        own = [
            record
            for record in self.log.partitions[partition][begin:to_offset]
            if self.shard_of(record) == shard
        ]
        keys = {record.offset: record.key for record in own} if self.keyed else None
        times = {record.offset: record.time_us for record in own}
        data = rows_bytes({record.offset: record.document for record in own}, keys, times)
        self.pushed[shard][partition] = to_offset
        leaf = self.leaf_of[self.collection.shards[shard].leaf]
        message = push({shard: data}, begin, to_offset, partition=partition)
        answer = await leaf.apply(message)
        assert answer.shards[0].next_offset == to_offset

    def catch_up(self) -> None:
        """Feeds every shard up to the end of the log."""
        for shard in range(self.shards):
            for partition, records in enumerate(self.log.partitions):
                if self.pushed[shard][partition] < len(records):
                    self.push(shard, partition, len(records))

    def stores(self) -> list[LeafShard]:
        """The leaves' shard objects."""
        leaves = self.leaf_of.values()
        return [shard for leaf in leaves for shard in leaf._shards.all().values()]

    def seal(self) -> None:
        """Seals the live tails of all shards into segments."""
        for shard in self.stores():
            seal_now(shard)

    def merge(self) -> None:
        """Purges deleted rows and runs the segment merges that are due."""
        for shard in self.stores():
            shard.compaction.purge()
            while merge_now(shard):
                pass

    def ask(
        self, sql: str, timeout_s: float = WAIT_S_MAX, **request: object
    ) -> tuple[pa.Table, query_pb2.ExecuteTrailer]:
        """The result of a query and its trailer."""
        return self.run(self.asking(sql, timeout_s, **request))

    async def asking(
        self, sql: str, timeout_s: float = WAIT_S_MAX, **request: object
    ) -> tuple[pa.Table, query_pb2.ExecuteTrailer]:
        """Like :meth:`ask`, as a coroutine that can run concurrently with others."""
        message = query_pb2.ExecuteRequest(sql=sql, **request)
        parts = []
        trailer = query_pb2.ExecuteTrailer()
        async for response in self.aggregator.execute(message, timeout_s=timeout_s):
            parts.append(response.arrow)
            if response.HasField("trailer"):
                trailer = response.trailer
        return join_chunks(parts), trailer

    def rows(self, sql: str, **request: object) -> Rows:
        """The rows of a query, sorted."""
        table, _ = self.ask(sql, **request)
        return sorted_rows(table)

    def alive(self, at: PositionVector) -> list[Record]:
        """The records that are live rows at a cut, computed from the log alone."""
        inside = [
            r
            for part in self.log.partitions
            for r in part
            if r.offset < at[LOG_SOURCE, r.partition]
        ]
        if not self.keyed:
            return inside
        last: dict[str, Record] = {}
        for record in sorted(inside, key=lambda r: (r.time_us, r.partition, r.offset)):
            last[record.key] = record
        return [record for record in last.values() if record.document is not None]


def sorted_rows(table: pa.Table) -> Rows:
    """Sorts rows into a deterministic order."""
    columns = [column.to_pylist() for column in table.columns]
    return sorted(zip(*columns, strict=True), key=repr)


def cut_of(trailer: query_pb2.ExecuteTrailer, place: int = 0) -> PositionVector:
    """The cut of a collection in a trailer."""
    return PositionVector.from_proto(trailer.collections[place].positions)
