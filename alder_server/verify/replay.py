"""Rebuilds shards from a collection's log, with a tailer and a leaf inside this process.

The tailer and the leaf use a static catalog, which assigns the shards under verification to this
leaf. All other shards are assigned to a stub leaf that discards its rows. The log and Kafka topics
are wrapped, so that the tailer can't read past the positions at which the shards are compared.
"""

import asyncio
import os
import shutil
import sys
import tempfile
import time
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import pyarrow as pa

from alder.catalog.model import LOG_SOURCE, Collection, Node, Snapshot
from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.common_errors import over_limit, unavailable, unsupported
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2, quarantine_pb2, tailer_pb2
from alder_common.interfaces.tiers import CatalogClient, LogReader, PushClient
from alder_common.messages.log_read import Read, ReadFields
from alder_common.messages.push import PushFields
from alder_common.store.sizes import file_bytes
from alder_server.verify.model import Coverage, Range
from leaf.calls.proof import VerifyCalls
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.rows.patched_documents import merged_documents
from tailer.service import Tailer
from tailer.settings import TailerSettings
from tailer.sources.driver import Drivers, Opening
from tailer.sources.model import PartitionSource, RawBatch, empty_batch

KEEPING_LEAF: Final = "scratch"
DISCARDING_LEAF: Final = "elsewhere"
"""The leaf of the shards that are not compared."""
POLL_S: Final = 0.1
STALL_S_MAX: Final = 120.0
"""The replay fails if no row has arrived for this long."""
ERROR_S_MAX: Final = 10.0
"""The replay fails if no row has arrived for this long and the tailer reports an error."""
TAILER_SETTINGS: Final = TailerSettings(audit_interval_s=5.0)
SETTINGS: Final = LeafSettings(
    merge_factor=0,
    tail_bytes_max=128 << 20,
    cache_bytes=64 << 20,
    codes_bytes=1 << 20,
    dictionary_bytes=1 << 20,
    partials_bytes=1 << 20,
    write_buffers_bytes=64 << 20,
    query_threads=2,
)
"""Settings for a short-lived leaf.

Segments are not merged, and caches are small because no query is repeated.
"""
Progress = Callable[[int], None]
"""Called with the number of offsets that have been built."""


@asynccontextmanager
async def scratch_directory(parent: Path | None) -> AsyncIterator[Path]:
    """Creates a temporary directory and removes it afterwards. Raises OSError."""
    path = Path(await asyncio.to_thread(tempfile.mkdtemp, "", "alder-verify-", parent))
    try:
        yield path
    finally:
        await asyncio.to_thread(shutil.rmtree, path, True)


@asynccontextmanager
async def replayed(
    collection: Collection,
    coverage: Coverage,
    catalog: CatalogClient,
    log: LogReader,
    settings: TailerSettings,
    directory: Path,
    size_bytes_max: int,
    progress: Progress,
) -> AsyncIterator[VerifyCalls]:
    """Rebuilds the shards in ``coverage`` from the log, for comparison with the serving shards.

    Yields the service that computes checksums and filter results on the rebuilt shards. Raises
    AlderError(LIMIT) if the shards need more than ``size_bytes_max`` on disk, and another
    AlderError if the tailer can't read the records.
    """
    placed = _placed(collection, coverage)
    follower = _UnchangingCatalog(_snapshot(placed))
    part = LogRanges(log, coverage)
    documents = merged_documents(settings.decode)
    leaf = Leaf(KEEPING_LEAF, directory, follower, SETTINGS, documents=documents)
    nodes = _Leaves(leaf, [s.shard for s in placed.shards if s.leaf == DISCARDING_LEAF])
    ends = {one.key: one.end for one in coverage.ranges}
    tailer = Tailer(
        KEEPING_LEAF,
        catalog,
        follower,
        nodes,
        part,
        settings,
        drivers=_DriversUpTo(settings, part, ends),
        is_replay=True,
    )
    await leaf.start()
    try:
        await tailer.start()
        try:
            await _Replay(
                leaf, tailer, part, placed, coverage, directory, size_bytes_max, progress
            ).wait()
        finally:
            await tailer.close()
        yield leaf.prover
    finally:
        await leaf.close()


class LogRanges:
    """Wraps the log so that a reader sees only the offset ranges to verify. Implements LogReader.

    Offsets between the ranges are skipped. After the last range, :meth:`read` waits and returns no
    records, as it would at the end of a real log.
    """

    def __init__(self, log: LogReader, coverage: Coverage) -> None:
        self.failure: AlderError | None = None
        """The error after which the rest of the log can't be read."""
        self._log = log
        self._at = coverage.at
        self._ranges: dict[int, list[Range]] = {}
        for one in coverage.ranges:
            if one.key[0] == LOG_SOURCE:
                self._ranges[one.key[1]] = coverage.ranges_of(one.key)

    async def read(
        self, request: log_pb2.ReadRequest, timeout_s: float | None = None
    ) -> ReadFields:
        """Reads records from the first range that ends after the requested offset."""
        one = self._next(request.partition, request.offset)
        if one is None or self.failure is not None:
            await asyncio.sleep(request.wait_ms / 1_000)
            end = self._at[LOG_SOURCE, request.partition]
            return Read(request.offset, b"", end)
        inner = log_pb2.ReadRequest()
        inner.CopyFrom(request)
        # The request's log generation may belong to the end of the previous range.
        inner.ClearField("generation")
        inner.offset = max(one.begin, request.offset)
        try:
            response = await self._log.read(inner, timeout_s)
        except AlderError as error:
            if error.reason in {Reason.OUT_OF_RANGE, Reason.IDENTITY_CHANGED}:
                self.failure = error
                return Read(request.offset, b"", 0)
            raise
        return _up_to(response, one.end) if response.records else response

    def _next(self, partition: int, offset: int) -> Range | None:
        ranges = self._ranges.get(partition, [])
        place = bisect_right(ranges, offset, key=lambda one: one.end)
        return ranges[place] if place < len(ranges) else None


def _up_to(response: ReadFields, end: int) -> ReadFields:
    """Removes the records at or after the offset ``end`` from a response of the log."""
    table: pa.Table = from_bytes(response.records)
    if response.offset + table.num_rows <= end:
        return response
    records = to_bytes(table.slice(0, end - response.offset))
    return Read(response.offset, records, response.end_offset)


class _TopicUpTo:
    """Wraps the reader of a Kafka partition so that the partition appears to end at ``end``.

    Implements the tailer's PartitionSource.
    """

    finite = False

    def __init__(self, inner: PartitionSource, end: int) -> None:
        self._inner = inner
        self._end = end

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """Reads records starting at ``offset``, and stops before the end offset.

        If ``offset`` has reached the end offset, waits ``wait_ms`` and returns an empty batch.
        """
        if offset >= self._end:
            await asyncio.sleep(wait_ms / 1_000)
            return empty_batch(offset, source_end=self._end)
        batch = await self._inner.read(offset, wait_ms, leader_epoch)
        if batch.end <= self._end:
            return batch
        return batch.before(self._end)

    def close(self) -> None:
        """Closes the underlying Kafka reader."""
        self._inner.close()


class _DriversUpTo(Drivers):
    """Opens external streams so that the tailer can't read past the offsets in ``ends``."""

    def __init__(
        self, settings: TailerSettings, log: LogReader, ends: Mapping[PartitionKey, int]
    ) -> None:
        super().__init__(settings, log)
        self._ends = ends

    def open(self, what: Opening) -> PartitionSource:
        found = super().open(what)
        if not what.source.kind.is_external_stream:
            return found
        return _TopicUpTo(found, self._ends[what.source.name, what.partition.partition])


class _DiscardingLeaf:
    """A stub leaf that accepts rows and discards them. Implements PushClient."""

    def __init__(self, shards: list[int]) -> None:
        self._shards = shards
        self._positions: dict[PartitionKey, int] = {}

    async def apply(
        self, request: PushFields, timeout_s: float | None = None
    ) -> leaf_pb2.ApplyResponse:
        """Acknowledges the pushed rows without storing them, and remembers their end offset."""
        response = leaf_pb2.ApplyResponse()
        for part in request.shards:
            self._positions[request.source, request.partition] = part.to_offset
            response.shards.add(
                shard=part.shard,
                status=leaf_pb2.APPLY_STATUS_APPLIED,
                next_offset=part.to_offset,
            )
        return response

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse:
        """Reports that every shard of this stub leaf has reached the last pushed offsets."""
        vector = PositionVector(self._positions).to_proto()
        shards = [leaf_pb2.ShardPositions(shard=n, positions=vector) for n in self._shards]
        return leaf_pb2.PositionsResponse(shards=shards)

    def advance(
        self, requests: AsyncIterator[leaf_pb2.AdvanceRequest], timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.AdvanceResponse]:
        """Never called, because the responses to pushes don't offer it."""
        raise unsupported("this leaf takes only pushes")

    async def openings(
        self, request: leaf_pb2.OpeningsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.OpeningsResponse:
        """Reports none, because the positions of this leaf never go back."""
        return leaf_pb2.OpeningsResponse()

    async def redrive(
        self, request: quarantine_pb2.LeafRedriveRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.LeafRedriveResponse:
        """Does nothing, because this leaf has no quarantine."""
        return quarantine_pb2.LeafRedriveResponse()


class _Leaves:
    """The directory of leaves for the tailer that rebuilds the shards. Implements PushDirectory."""

    def __init__(self, here: Leaf, elsewhere: list[int]) -> None:
        self._here = here
        self._elsewhere = _DiscardingLeaf(elsewhere)

    def leaf(self, node_id: str) -> PushClient:
        """Returns the leaf that stores the rebuilt shards, or the stub leaf that discards rows."""
        return self._here if node_id == KEEPING_LEAF else self._elsewhere


class _UnchangingCatalog:
    """A catalog that never changes."""

    is_cut_off = False

    def __init__(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot

    async def changed(self) -> None:
        """Never returns, because this catalog never changes."""
        await asyncio.Event().wait()


def _snapshot(collection: Collection) -> Snapshot:
    tailer = Node(KEEPING_LEAF, catalog_pb2.NODE_ROLE_TAILER, "")
    # No change will follow, so no push may wait for a later revision.
    return Snapshot(sys.maxsize, {collection.name: collection}, {KEEPING_LEAF: tailer})


def _placed(collection: Collection, coverage: Coverage) -> Collection:
    """Returns a copy of the collection's catalog entry, adapted for rebuilding it locally.

    The shards to compare are assigned to the local leaf, and all other shards to the stub leaf that
    discards rows. The sources keep only the partitions that must be read.
    """
    read = {one.key for one in coverage.ranges}
    shards = tuple(
        replace(
            shard,
            leaf=KEEPING_LEAF if shard.shard in coverage.shards else DISCARDING_LEAF,
            other_leaves=(),
        )
        for shard in collection.shards
    )
    begins = {one.key: one.begin for one in coverage.ranges if one.key[0] != LOG_SOURCE}
    sources = [
        replace(
            source,
            paused=False,
            partitions=tuple(
                replace(p, begin_offset=max(p.begin_offset, begins.get(key, 0)))
                for p in source.partitions
                for key in [(source.name, p.partition)]
                if key in read
            ),
        )
        for source in collection.sources
    ]
    return replace(collection, shards=shards, sources=tuple(sources), replicas=1, in_transit=())


@dataclass(slots=True)
class _Replay:
    """Monitors the rebuild of the shards until the local leaf has all the rows to compare."""

    leaf: Leaf
    tailer: Tailer
    part: LogRanges
    collection: Collection
    coverage: Coverage
    directory: Path
    size_bytes_max: int
    progress: Progress

    async def wait(self) -> None:
        """Waits until all offset ranges have been rebuilt.

        Raises AlderError if the rebuild fails or stalls, or if the shards exceed their disk limit.
        """
        best, moved_s = -1, time.monotonic()
        while True:
            missing, built_offsets = await self._missing()
            self.progress(built_offsets)
            if not missing:
                return
            if built_offsets > best:
                best, moved_s = built_offsets, time.monotonic()
            await self._check(missing, time.monotonic() - moved_s)
            await asyncio.sleep(POLL_S)

    async def _missing(self) -> tuple[list[Range], int]:
        """Returns the ranges that are not fully rebuilt yet, and the number of rebuilt offsets."""
        request = leaf_pb2.PositionsRequest(
            collection=self.collection.name, collection_id=self.collection.collection_id
        )
        answer = await self.leaf.positions(request)
        reached = cut(PositionVector.from_proto(shard.positions) for shard in answer.shards)
        ranges = self.coverage.ranges
        count = sum(max(0, min(one.end, reached[one.key]) - one.begin) for one in ranges)
        return [one for one in ranges if reached[one.key] < one.end], count

    async def _check(self, missing: list[Range], still_s: float) -> None:
        if self.part.failure is not None:
            raise self.part.failure
        size_bytes = await asyncio.to_thread(_bytes_below, self.directory)
        if size_bytes > self.size_bytes_max:
            raise over_limit(
                f"the rebuilt shards take more than {self.size_bytes_max >> 20} MiB in "
                f"{self.directory.parent}; raise --scratch-mb, or use --sample"
            )
        described = await self.tailer.describe(tailer_pb2.DescribeTailerRequest())
        errors = [entry.error for entry in described.partitions if entry.error]
        if still_s > STALL_S_MAX or (errors and still_s > ERROR_S_MAX):
            why = errors[0] if errors else "no more records arrived from the log"
            raise unavailable(f"{missing[0]} could not be built from the log: {why}")


def _bytes_below(directory: Path) -> int:
    return sum(
        file_bytes(Path(root) / name) for root, _, names in os.walk(directory) for name in names
    )
