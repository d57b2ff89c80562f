"""Runs a verification: chooses the data, rebuilds it from the log, and compares the two copies."""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc.aio

from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE, Collection, Shard, Snapshot
from alder.catalog.positions import PartitionKey, PositionVector
from alder.catalog.sources import Source
from alder.client import connect
from alder.client.credentials import credentials_for
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import catalog_pb2, cluster_pb2, log_pb2, proof_pb2
from alder_common.cluster.log_reach import expired_in, unaccepted_losses
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import catalog_client, cluster_client, log_client, verify_client
from alder_server.verify.compare import Limits, ShardComparison, with_retries
from alder_server.verify.coverage import Wanted, coverage_of
from alder_server.verify.log_hold import holding_start
from alder_server.verify.model import Coverage, Finding, Kind, Refusal, Report, ShardResult
from alder_server.verify.replay import TAILER_SETTINGS, replayed, scratch_directory
from tailer.settings import KafkaSettings
from tailer.sources.driver import Drivers, Gap

ASK_S_MAX: Final = 30.0
PROGRESS_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class VerifySettings:
    """The options of a verification.

    The field ``at`` contains the log positions at which to compare. None means the newest
    positions.
    """

    server: str
    collection: str
    wanted: Wanted
    at: PositionVector | None
    scratch: Path | None
    scratch_bytes_max: int
    conditions: int
    timeout_s: float
    kafka_config_file: str | None = None
    """The file with Kafka broker credentials, in the same format as for tailers."""


Tell = Callable[[str], None]
"""A callback that shows progress messages to the user."""


async def prove(settings: VerifySettings, tell: Tell) -> Report:
    """Rebuilds a collection from its log, and compares the copy with the collection on the server.

    Returns a report of the differences. Raises AlderError if the verification can't run.
    """
    async with open_channel(settings.server, security=credentials_for(settings.server)) as channel:
        return await _Verification(settings, tell, channel).run()


class _Verification:
    def __init__(self, settings: VerifySettings, tell: Tell, channel: grpc.aio.Channel) -> None:
        self._settings = settings
        self._tell = tell
        self._catalog = catalog_client(channel)
        self._cluster = cluster_client(channel)
        self._log = log_client(channel)
        self._serving = verify_client(channel)
        self._tailer_settings = replace(
            TAILER_SETTINGS, kafka=KafkaSettings(settings.kafka_config_file)
        )
        self._drivers = Drivers(self._tailer_settings, self._log)
        self._begun_s = time.monotonic()
        self._down: set[str] = set()
        self._absent: list[Refusal] = []

    async def run(self) -> Report:
        collection = await self._collection()
        async with holding_start(self._log, collection.name) as bounds:
            coverage = await self._coverage(collection, bounds)
            shards = await self._compared(collection, coverage) if coverage.ranges else []
        damaged = any(shard.damaged for shard in shards)
        checks, faults = (0, []) if damaged else await self._check_index(coverage)
        await self._discard_wrong_replicas(collection, shards)
        return Report(
            collection=collection.name,
            seed=self._settings.wanted.seed,
            coverage=coverage,
            shards_total=len(collection.shards),
            shards=tuple(shards),
            index_checks=checks,
            findings=tuple(faults),
            absent=tuple(self._absent),
            elapsed_s=round(time.monotonic() - self._begun_s, 3),
        )

    async def _discard_wrong_replicas(
        self, collection: Collection, results: Sequence[ShardResult]
    ) -> None:
        """Has the replicas that differ from the log replaced, where another one matches it.

        A damaged replica needs no request, because its leaf has begun to repair it.
        """
        for shard in sorted({one.shard for one in results}):
            own = [one for one in results if one.shard == shard and not one.damaged]
            request = cluster_pb2.DiscardReplicasRequest(
                collection=collection.name,
                collection_id=collection.collection_id,
                shard=shard,
                wrong_leaves=[one.leaf for one in own if one.findings],
                right_leaves=[one.leaf for one in own if not one.findings],
            )
            if request.wrong_leaves and request.right_leaves:
                wrong = f"shard {shard} on {', '.join(request.wrong_leaves)}"
                try:
                    await self._cluster.discard_replicas(request, ASK_S_MAX)
                    self._tell(f"{wrong} is out of service, and is replaced by a copy")
                except AlderError as error:
                    self._tell(f"{wrong} could not be replaced: {error.message}")

    async def _collection(self) -> Collection:
        name = self._settings.collection
        watching = self._catalog.watch(catalog_pb2.WatchRequest(), ASK_S_MAX)
        async for message in watching:
            snapshot = Snapshot.from_proto(message)
            self._down = {node.node_id for node in snapshot.nodes.values() if not node.live}
            found = snapshot.collections.get(name)
            if found is not None:
                return found
            break
        raise AlderError(
            Reason.UNKNOWN_COLLECTION,
            f"there is no collection {name!r}; `alder collection list` lists the collections",
        )

    async def _coverage(self, collection: Collection, bounds: log_pb2.OffsetsResponse) -> Coverage:
        known = {shard.shard for shard in collection.shards}
        unknown = sorted(set(self._settings.wanted.shards) - known)
        if unknown:
            raise invalid(
                f"{collection.name} has no shard {unknown[0]}; `alder shards` lists its shards"
            )
        at = self._settings.at or await self._reached(collection)
        begins, unreadable = await self._sources(collection, bounds)
        wanted = self._settings.wanted
        return coverage_of(collection, at, begins, unreadable, wanted, expired_in(bounds))

    async def _reached(self, collection: Collection) -> PositionVector:
        """Returns, for each partition, the highest position that any shard has reached.

        By default, the comparison uses these positions. A shard that is behind will reach them
        soon, so it can be compared too.
        """
        reached = PositionVector()
        for shard in collection.shards:
            request = proof_pb2.DigestRequest(
                collection=collection.name,
                collection_id=collection.collection_id,
                shard=shard.shard,
            )
            answer = await with_retries(partial(self._serving.digest, request, ASK_S_MAX))
            reached = reached.merged(PositionVector.from_proto(answer.positions))
        return reached

    async def _sources(
        self, collection: Collection, bounds: log_pb2.OffsetsResponse
    ) -> tuple[dict[PartitionKey, int], dict[PartitionKey, str]]:
        """Finds out which records the collection's sources still have.

        Returns the first available offset of each partition, and an error message for each
        partition that can't be read.
        """
        begins: dict[PartitionKey, int] = {}
        unreadable: dict[PartitionKey, str] = {}
        if bounds.problem.state == State.WENT_BACK:
            raise AlderError(Reason.IDENTITY_CHANGED, bounds.problem.message)
        for bound in bounds.partitions:
            key = (LOG_SOURCE, bound.partition)
            lost = unaccepted_losses(collection, bound)
            begins[key] = max([bound.begin_offset, *(one.end for one in lost)])
            if bounds.topic_id != collection.source(LOG_SOURCE).topic_id:
                unreadable[key] = f"the log of {collection.name} has been replaced"
        for source in (one for one in collection.sources if one.kind.is_external):
            begins |= {(source.name, one.partition): 0 for one in source.partitions}
            for gap in await asyncio.to_thread(self._gaps, source):
                if gap.begin_offset is None:
                    unreadable[source.name, gap.partition] = gap.reason
                else:
                    begins[source.name, gap.partition] = gap.begin_offset
        return begins, unreadable

    def _gaps(self, source: Source) -> list[Gap]:
        """What a source has lost. All is unreadable if it can't be reached or replayed exactly."""
        driver = self._drivers.of(source)
        try:
            if not (why := driver.replay_problem(source)):
                return list(driver.gaps(source))
        except AlderError as error:
            why = error.message
        return [Gap(one.partition, why) for one in source.partitions]

    async def _compared(self, collection: Collection, coverage: Coverage) -> list[ShardResult]:
        settings = self._settings
        limits = Limits(settings.wanted.seed, settings.conditions, settings.timeout_s)
        progress = _Progress(self._tell, coverage.offsets)
        async with (
            scratch_directory(settings.scratch) as directory,
            replayed(
                collection,
                coverage,
                self._catalog,
                self._log,
                self._tailer_settings,
                directory,
                settings.scratch_bytes_max,
                progress.built,
            ) as log,
        ):
            results = []
            shards = {shard.shard: shard for shard in collection.shards}
            for place, shard in enumerate(coverage.shards):
                self._tell(f"comparing shard {shard} ({place + 1} of {len(coverage.shards)})")
                for leaf in self._leaves_to_ask(shards[shard]):
                    comparison = ShardComparison(
                        collection, shard, coverage, self._serving, log, limits, leaf
                    )
                    results.append(await self._result_of(comparison, shard, leaf))
            return results

    def _leaves_to_ask(self, shard: Shard) -> list[str]:
        """Returns the leaves that are up and store a replica of the shard.

        Replicas on leaves that are down are recorded as not verified. For a shard with only one
        replica, the result is [""], which means any leaf. The comparison then waits for that
        replica even if its leaf is down.
        """
        if len(shard.leaves) == 1:
            return [""]
        for leaf in sorted(self._down.intersection(shard.leaves)):
            self._absent.append(Refusal(f"shard {shard.shard} on {leaf}", "the leaf is down"))
        return sorted(set(shard.leaves) - self._down)

    async def _check_index(self, coverage: Coverage) -> tuple[int, list[Finding]]:
        """Runs CHECK INDEX on the serving shards. Returns the check count and the findings."""
        if not self._settings.conditions:
            return 0, []
        self._tell("checking the indexes of the serving shards")
        rows = await asyncio.to_thread(self._checked_indexes)
        mine = [row for row in rows if row[0] in coverage.shards]
        faults = [
            Finding(Kind.INDEX, shard, f"CHECK INDEX, {path}: {verdict}: {detail}")
            for shard, path, _, _, verdict, detail in mine
            if verdict in {"different", "damaged"}
        ]
        return len(mine), faults

    def _checked_indexes(self) -> list[tuple[Any, ...]]:
        statement = f"CHECK INDEX {quote(self._settings.collection)}"
        with connect(self._settings.server) as connection:
            return connection.execute(statement, timeout_s=self._settings.timeout_s).fetchall()

    async def _result_of(self, comparison: ShardComparison, shard: int, leaf: str) -> ShardResult:
        try:
            return await comparison.run()
        except AlderError as error:
            if error.reason is not Reason.CORRUPT:
                raise
            finding = Finding(Kind.DAMAGED, shard, error.message)
            return ShardResult(
                shard, 0, 0, 0, 0, 0, 0, taken_in=False, findings=(finding,), leaf=leaf
            )


class _Progress:
    """Reports from time to time how many offsets have been rebuilt from the log."""

    def __init__(self, tell: Tell, offsets: int) -> None:
        self._tell = tell
        self._offsets = offsets
        self._begun_s = self._reported_s = time.monotonic()

    def built(self, offsets: int) -> None:
        """Reports the number of offsets built so far, if a progress message is due."""
        now_s = time.monotonic()
        if now_s - self._reported_s >= PROGRESS_S or offsets == self._offsets:
            self._reported_s = now_s
            rate = offsets / max(1e-3, now_s - self._begun_s)
            self._tell(f"built {offsets:,} of {self._offsets:,} offsets ({rate:,.0f} a second)")
