"""The tailer service: reads the partitions that it owns and feeds the collections' shards.

Ownership is computed from the catalog alone, by rendezvous hashing over the live tailers, so the
catalog stores no assignment per partition. Two tailers may briefly read the same partition when
their catalog snapshots differ. That is harmless, because leaves apply each row only once (invariant
I2). Also, once a leaf has seen a newer assignment number, it rejects pushes with an older number
(``tailer.partition.fence``). A tailer without a lease owns no partition. A tailer stores no state:
a new owner gets the positions from the leaves.
"""

import asyncio
import time
from collections.abc import Callable, Hashable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

import pyarrow as pa

from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.states.source_state import problems
from alder.v1 import catalog_pb2, erasure_pb2, quarantine_pb2, tailer_pb2
from alder_common.cluster.rendezvous import owner
from alder_common.cluster.source_history import topics_since
from alder_common.host.machine import machine_if
from alder_common.interfaces.tiers import (
    QUARANTINE_RECORDS_MAX,
    CatalogClient,
    LogClient,
    LogReader,
    PushDirectory,
)
from alder_common.records.erasures import RecordSet
from alder_common.tasks.supervisor import Supervisor
from tailer.connectors import Connectors
from tailer.discovery.discoveries import Discoveries, DiscoveryId
from tailer.discovery.end_offsets import EndOffsets
from tailer.discovery.reach import gaps_of, offsets_at
from tailer.partition.advances import Advances
from tailer.partition.audit import Audit
from tailer.partition.driver import Feed
from tailer.partition.fence import Fence
from tailer.partition.key_search import offsets_of_keys, with_earlier_copies
from tailer.partition.lanes import PartitionLanes
from tailer.partition.leaf_calls import PositionCalls
from tailer.partition.ownership import CatalogChanges, partitions_of
from tailer.partition.paused import PausedPartition
from tailer.partition.problem_log import ProblemLog
from tailer.partition.redrive import RedrivenPartition, Redriver, ask_all_replicas
from tailer.partition.verdicts import PartitionVerdicts, VerdictStore
from tailer.partition.workload import Workload
from tailer.rows.factory import builder_of
from tailer.rows.trial import Trials
from tailer.settings import TailerSettings
from tailer.sources.driver import Drivers, FollowedPartition, Opening
from tailer.sources.model import PartitionSource

PartitionId = tuple[int, str, int]
PARTITIONS_PER_CHECK: Final = 50
"""For each such number of partitions, problems are looked for one interval less often."""


class Follower(Protocol):
    """This node's view of the catalog; see ``alder_common.cluster.membership.CatalogFollower``."""

    @property
    def snapshot(self) -> Snapshot: ...

    async def changed(self) -> None: ...


class Tailer:
    """A tailer node: follows the catalog, and runs a task for each partition that it owns."""

    def __init__(
        self,
        node_id: str,
        catalog: CatalogClient,
        follower: Follower,
        directory: PushDirectory,
        log: LogReader,
        settings: TailerSettings | None = None,
        holds_lease: Callable[[], bool] = lambda: True,
        drivers: Drivers | None = None,
        is_replay: bool = False,
        appends: LogClient | None = None,
        log_in_kafka: bool = False,
    ) -> None:
        """Creates the tailer.

        The function ``holds_lease`` returns whether this node's lease is valid; the default always
        returns True. With ``is_replay``, the tailer stores no verdicts and looks for no new
        partitions. Connectors run only if they have a log for their ``appends``.
        """
        self._node_id = node_id
        self._follower = follower
        self._directory = directory
        self._settings = settings or TailerSettings()
        self._holds_lease = holds_lease
        self._is_replay = is_replay
        self._drivers = drivers or Drivers(self._settings, log)
        self._trials = Trials(self._settings)
        self._ends = EndOffsets(self._drivers, self._settings)
        self._executor = ThreadPoolExecutor(self._settings.worker_threads, "tailer")
        self._workload = Workload(self._settings, log_in_kafka)
        self._audit = Audit(directory, self._settings.ask_timeout_s)
        self._positions = PositionCalls(directory, self._settings.ask_timeout_s)
        self._advances = Advances(directory, self._settings)
        has_indexed = self._positions.have_reached
        self._connectors = Connectors(
            node_id,
            self._drivers,
            appends,
            catalog,
            has_indexed,
            lambda: follower.snapshot.identity.is_held,
        )
        self._verdicts = VerdictStore(
            catalog, self._positions, self._settings.ask_timeout_s, read_only=is_replay
        )
        self._changes = CatalogChanges()
        self._followed: dict[PartitionId, Source] = {}
        self._partitions: dict[PartitionId, tuple[PartitionLanes, asyncio.Task[None]]] = {}
        self._paused: dict[PartitionId, tuple[PausedPartition, asyncio.Task[None]]] = {}
        self._unopened: dict[PartitionId, tailer_pb2.PartitionProgress] = {}
        self._discoveries = Discoveries(catalog, self._drivers)
        self._loops = Supervisor()

    async def start(self) -> None:
        """Begins to follow the catalog; returns at once."""
        self._loops.supervise("partition assignment", self._follow)
        self._loops.supervise("position audit", self._audit_forever)
        self._loops.supervise("source problems", self._log_problems_forever)
        self._loops.supervise("end offsets", self._ends.run_forever)

    async def close(self) -> None:
        """Stops all partitions. Nothing needs saving, because the leaves store the positions."""
        await self._loops.close()
        await self._advances.close()
        await self._positions.close()
        await self._audit.close()
        await self._ends.close()
        self._partitions.clear()
        await self._discoveries.close()
        await self._connectors.close()
        await asyncio.to_thread(self._executor.shutdown)

    async def describe(
        self, request: tailer_pb2.DescribeTailerRequest, timeout_s: float | None = None
    ) -> tailer_pb2.DescribeTailerResponse:
        """Reports the progress and errors of the partitions that this tailer reads."""
        asked = [
            key
            for key, (work, _) in self._partitions.items()
            if request.collection in ("", work.collection.name)
        ]
        # If polling times out, the end offsets already known are still valid, only older.
        with suppress(TimeoutError):
            async with asyncio.timeout(self._settings.look_interval_s):
                looks = [self._ends.look()] if request.look else []
                await asyncio.gather(self._ends.poll_waiting_reads(asked), *looks)
        partitions = [
            self._partitions[key][0].progress() for key in asked if key in self._partitions
        ]
        partitions += [work.progress() for work, _ in self._paused.values()]
        partitions = self._with_other_errors(partitions)
        if request.collection:
            partitions = [one for one in partitions if one.collection == request.collection]
        partitions.sort(key=lambda entry: (entry.collection, entry.source, entry.partition))
        return tailer_pb2.DescribeTailerResponse(
            node_id=self._node_id,
            partitions=partitions,
            warnings=[*self._discoveries.warnings(), *self._connectors.warnings()],
            machine=await machine_if(request.with_machine),
        )

    async def redrive(
        self, request: quarantine_pb2.TailerRedriveRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.RedriveResponse:
        """Reads quarantined records again, and applies those that can now be decoded.

        Raises AlderError: UNKNOWN_COLLECTION, LIMIT for too many records, STALE_ASSIGNMENT without
        a lease, and the errors of sources and leaves. Records applied before an error stay applied.
        """
        fence = Fence(self._holds_lease, self._follower.snapshot.assignment)
        fence.check()
        limit = QUARANTINE_RECORDS_MAX
        if len(request.records) > limit:
            raise over_limit(f"at most {limit} records can be redriven in one call; send fewer")
        collection = self._known(request.collection, request.collection_id)
        answers = await ask_all_replicas(self._positions, collection, request.records)
        offsets: dict[tuple[str, int], set[int]] = {}
        for record in request.records:
            offsets.setdefault((record.source, record.partition), set()).add(record.offset)
        response = quarantine_pb2.RedriveResponse()
        for (name, number), wanted in sorted(offsets.items()):
            with self._rereading(collection, name, number, answers.paths, is_redrive=True) as what:
                executor = self._workload.build_executor(collection, self._executor)
                redriver = Redriver(what, self._directory, executor, self._settings, fence)
                outcomes = await redriver.redrive(wanted)
            for offset, reason in sorted(outcomes.items()):
                position = quarantine_pb2.RecordPosition(
                    source=name, partition=number, offset=offset
                )
                response.records.add(position=position, reason=reason)
        return response

    async def find_records(
        self, request: erasure_pb2.FindRecordsRequest, timeout_s: float | None = None
    ) -> erasure_pb2.FindRecordsResponse:
        """Finds the records of keys in the sources. Raises the errors of the sources."""
        collection = self._known(request.collection, request.collection_id)
        executor = self._workload.build_executor(collection, self._executor)
        if collection.copy_begin:
            collection = with_earlier_copies(collection)
        keys, found = pa.array(request.keys, pa.string()), []
        for key, end in PositionVector.from_proto(request.at).offsets.items():
            with self._rereading(collection, *key, frozenset(), is_redrive=False) as what:
                found += [(key, one) async for one in offsets_of_keys(what, keys, end, executor)]
        return erasure_pb2.FindRecordsResponse(records=RecordSet.of(found).to_proto())

    async def check_records(
        self, request: tailer_pb2.CheckRecordsRequest, timeout_s: float | None = None
    ) -> tailer_pb2.CheckRecordsResponse:
        """Decodes records before a statement appends them. Raises AlderError."""
        collection = Collection.from_proto(request.collection)
        executor = self._workload.build_executor(collection, self._executor)
        return await asyncio.get_running_loop().run_in_executor(
            executor, self._trials.respond, collection, request
        )

    async def reach(
        self, request: tailer_pb2.ReachRequest, timeout_s: float | None = None
    ) -> tailer_pb2.ReachResponse:
        """Checks whether the topics and files still have all records that a collection read.

        Raises AlderError: UNKNOWN_COLLECTION, or UNAVAILABLE if the brokers don't respond.
        """
        collection = self._known(request.collection, request.collection_id)
        if request.sources:
            collection = replace(collection, sources=tuple(map(Source.from_proto, request.sources)))
        if request.HasField("at_us"):
            return await asyncio.to_thread(offsets_at, collection, self._drivers, request.at_us)
        if resumes := bool(request.since.positions):
            collection = topics_since(collection, PositionVector.from_proto(request.since))
        return await asyncio.to_thread(gaps_of, collection, self._drivers, resumes)

    async def find_commit(
        self, request: tailer_pb2.FindCommitRequest, timeout_s: float | None = None
    ) -> tailer_pb2.FindCommitResponse:
        """Waits briefly for a database's LSN. Raises AlderError(UNAVAILABLE) if it is not there."""
        return await self._connectors.find_commit(request, min((timeout_s or 2.0) / 2, 1.0))

    async def release_source(
        self, request: tailer_pb2.ReleaseSourceRequest, timeout_s: float | None = None
    ) -> tailer_pb2.ReleaseSourceResponse:
        """Drops the replication slot of a source that is being removed. Raises AlderError."""
        collection = Collection.from_proto(request.collection)
        for source in collection.with_found([request.source]):
            await self._connectors.release(collection, source)
        return tailer_pb2.ReleaseSourceResponse()

    async def list_tables(
        self, request: catalog_pb2.TableSelection, timeout_s: float | None = None
    ) -> catalog_pb2.MirrorResponse:
        """Lists tables of a database. Raises AlderError."""
        tables = await self._drivers.of(Source("", request.url)).tables(request)
        return catalog_pb2.MirrorResponse(tables=tables)

    def _with_other_errors(
        self, reports: Iterable[tailer_pb2.PartitionProgress]
    ) -> list[tailer_pb2.PartitionProgress]:
        """Adds connectors, and the errors of discovery and of partitions that can't be opened."""
        found: dict[Hashable, tailer_pb2.PartitionProgress] = {}
        for one in (*reports, *self._unopened.values(), *self._discoveries.reports()):
            known = found.setdefault((one.collection, one.source, one.partition), one)
            known.error = known.error or one.error
        return [*found.values(), *self._connectors.reports()]

    def _known(self, name: str, collection_id: int) -> Collection:
        collection = self._follower.snapshot.collection_of_id(collection_id, name)
        if collection is None:
            raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {name!r}")
        return collection

    @contextmanager
    def _rereading(
        self,
        collection: Collection,
        name: str,
        number: int,
        paths: frozenset[str],
        *,
        is_redrive: bool,
    ) -> Iterator[RedrivenPartition]:
        sources = (one for one in collection.sources if one.name == name)
        found = [(one, at) for one in sources for at in one.partitions if at.partition == number]
        if not found:
            raise invalid(f"collection {collection.name!r} has no partition {name}/{number}")
        verdicts = PartitionVerdicts(
            self._verdicts, lambda: collection, (name, number), is_redrive=is_redrive
        )
        builder = partial(builder_of, collection, name, number, self._settings, paths, verdicts)
        with closing(self._open(collection, *found[0])) as reads:
            try:
                yield RedrivenPartition(collection, *found[0], reads, builder)
            finally:
                verdicts.cancelled.set()

    def _open(
        self, collection: Collection, source: Source, partition: SourcePartition
    ) -> PartitionSource:
        key = collection.collection_id, source.name, partition.partition
        return self._drivers.open(
            Opening(
                collection,
                source,
                partition,
                self._executor,
                lambda: len(self._workload.busy),
                lambda: self._followed.get(key, source),
            )
        )

    async def _follow(self) -> None:
        while True:
            changed = asyncio.ensure_future(self._follower.changed())
            try:
                self._reconcile(self._follower.snapshot)
                # The timeout retries sources that could not be opened, and notices a lease that
                # is granted without a catalog change.
                limit_s = self._settings.audit_interval_s
                if not self._holds_lease():
                    limit_s = self._settings.retry_delay_s
                await asyncio.wait([changed], timeout=limit_s)
            finally:
                changed.cancel()

    def _reconcile(self, snapshot: Snapshot) -> None:
        """Starts and stops tasks for the collections that have changed in the catalog."""
        self._audit.follow_nodes(snapshot.nodes)
        leased = snapshot if self._holds_lease() else Snapshot()
        if not (changed := self._changes.take(leased)):
            return
        try:
            self._apply(changed, snapshot, leased)
        except Exception:
            for collection_id in changed:
                self._changes.repeat(collection_id)
            raise

    def _apply(
        self, changed: dict[int, Collection | None], snapshot: Snapshot, leased: Snapshot
    ) -> None:
        tailers = [n.node_id for n in snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)]
        self._connectors.follow(leased, tailers)
        own: dict[PartitionId, tuple[Collection, Source, SourcePartition]] = {}
        ends: dict[Hashable, FollowedPartition] = {}
        listed: dict[DiscoveryId, tuple[Collection, Source]] = {}
        for collection in filter(None, changed.values()):
            number = collection.collection_id
            for source in collection.sources:
                listing = f"{number}/{source.name}/discovery"
                if not self._is_replay and owner(listing, tailers) == self._node_id:
                    listed[number, source.name] = (collection, source)
                for entry in partitions_of(self._node_id, number, source, tailers):
                    key = (number, source.name, entry.partition)
                    ends[key] = FollowedPartition(source, entry.partition, collection.log_topic)
                    own[key] = collection, source, entry
        before = {key for key in self._followed if key[0] in changed}
        self._followed |= {key: source for key, (_, source, _) in own.items()}
        self._ends.follow(ends, before)
        feeds = {key: self._feed(*what, snapshot.assignment) for key, what in own.items()}
        wanted = {key: feed for key, feed in feeds.items() if not feed.source.paused}
        were_paused = {key: self._end_pause(key) for key in before & self._paused.keys()}
        paused = {
            key: PausedPartition(own[key][0], feeds[key], were_paused.get(key))
            for key in feeds.keys() - wanted.keys()
        }
        for key, one in paused.items():
            name = f"{one.collection.name}/{key[1]}/{key[2]}"
            self._paused[key] = one, self._loops.supervise("paused partition", one.run, of=name)
        self._reconcile_partitions(before, wanted, snapshot)
        self._discoveries.follow(changed, listed)
        running = {key: self._partitions[key][0] for key in wanted if key in self._partitions}
        self._audit.follow(changed, [*running.values(), *paused.values()])
        for key in before - own.keys():
            del self._followed[key]

    def _end_pause(self, key: PartitionId) -> PausedPartition:
        work, task = self._paused.pop(key)
        task.cancel()
        return work

    def _feed(
        self, collection: Collection, source: Source, partition: SourcePartition, assignment: int
    ) -> Feed:
        return Feed(
            source,
            partition,
            lambda: self._open(collection, source, partition),
            self._ends.seen((collection.collection_id, source.name, partition.partition)),
            Fence(self._holds_lease, assignment),
            self._directory,
            self._positions,
            self._settings,
            self._executor,
            self._workload,
            self._verdicts,
            self._advances,
        )

    def _reconcile_partitions(
        self,
        before: set[PartitionId],
        wanted: dict[PartitionId, Feed],
        snapshot: Snapshot,
    ) -> None:
        collections = {one.collection_id: one for one in snapshot.collections.values()}
        for key in before & self._partitions.keys():
            work, task = self._partitions[key]
            # After a rename, its requests and messages would have the old name.
            is_wanted = key in wanted and work.collection.name == collections[key[0]].name
            if not is_wanted or not work.matches_catalog(collections[key[0]]):
                task.cancel()
                del self._partitions[key]
        self._unopened = {key: one for key, one in self._unopened.items() if key not in before}
        for key, feed in wanted.items():
            if key in self._partitions:
                work = self._partitions[key][0]
                work.change_map(collections[key[0]])
                work.fence.follow(snapshot.assignment)
                continue
            try:
                work = PartitionLanes(collections[key[0]], feed)
            except AlderError as error:
                self._unopened[key] = tailer_pb2.PartitionProgress(
                    collection=collections[key[0]].name,
                    source=key[1],
                    partition=key[2],
                    end_offset=-1,
                    error=error.message,
                )
                self._changes.repeat(key[0])
                continue
            self._partitions[key] = work, self._loops.supervise("partition", work.run, of=work.name)

    async def _audit_forever(self) -> None:
        while True:
            await asyncio.sleep(self._settings.audit_interval_s)
            await self._audit.run_round()

    async def _log_problems_forever(self) -> None:
        log = ProblemLog(self._settings.slow_leaf_s, self._is_read)
        while True:
            rounds = 1 + len(self._partitions) // PARTITIONS_PER_CHECK
            await asyncio.sleep(rounds * self._settings.audit_interval_s)
            # Without a lease nothing is read, so the state of the sources is unknown.
            if self._holds_lease():
                stalled = [work.progress() for work, _ in self._partitions.values() if work.error]
                log.update(problems(self._with_other_errors(stalled)), time.monotonic())

    def _is_read(self, name: str, source: str) -> bool:
        collection = self._follower.snapshot.collections.get(name)
        sources = collection.sources if collection is not None else ()
        return any(one.name == source and not one.paused for one in sources)
