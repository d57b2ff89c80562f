"""The leaf as a service: the interface that tailers and aggregators call.

`Leaf` creates the components of a leaf, starts and stops them, and dispatches each request to its
module in `leaf/calls/`. The event loop only coordinates; all RocksDB, Arrow and DuckDB work runs on
worker threads. Pushes, queries and maintenance have separate thread pools, so that a slow query
does not delay pushes.
"""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable, Hashable, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from alder.common_errors import invalid, unavailable
from alder.errors import AlderError
from alder.v1 import common_pb2, erasure_pb2, leaf_pb2, quarantine_pb2
from alder_common.backup.checkpoints import Checkpoints
from alder_common.backup.ownership import forgotten_option
from alder_common.backup.shard_checkpoints import ShardCheckpoints
from alder_common.cluster.source_history import History, WholeHistory
from alder_common.fragments.fragment_answer import FragmentAnswer, Take
from alder_common.fragments.lookup_call import LookupCall
from alder_common.host.machine import machine_if
from alder_common.interfaces.health import problem_of
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.messages.push import PushFields
from alder_common.tasks.lanes import Workers
from alder_common.tasks.supervisor import Supervisor
from alder_common.telemetry.metrics import Sample
from leaf.calls.activity import Activity
from leaf.calls.advance import AdvanceCalls
from leaf.calls.checkpoint import CheckpointCalls
from leaf.calls.fragment import FragmentCalls, fragment_tools
from leaf.calls.index_check import IndexCheckCalls
from leaf.calls.kept_partials import keep_partials
from leaf.calls.log_needs import LogNeedsCalls
from leaf.calls.own_changes import OwnChangesCalls
from leaf.calls.proof import VerifyCalls
from leaf.calls.push import PushCalls
from leaf.calls.quarantine import QuarantineCalls
from leaf.calls.readiness import Readiness
from leaf.calls.record_search import find_records
from leaf.calls.replicas import ReplicaCalls
from leaf.calls.responses import describe_caches, describe_shard, each_response, fragment_responses
from leaf.calls.samples import cache_samples, shard_samples, storage_samples
from leaf.calls.uploads import Uploads
from leaf.node.copying.build import BuildTools
from leaf.node.copying.copier import Copier
from leaf.node.copying.peers import Peers
from leaf.node.copying.source_scrub import SourceScrub
from leaf.node.copying.staging import Staging
from leaf.node.maintenance import Maintenance
from leaf.node.open_shards import Follower, ShardKey, Shards
from leaf.node.purger import Purger, release_snapshots_forever
from leaf.node.refill import Refills
from leaf.node.repair import Repair
from leaf.node.replica_stores import Migrate
from leaf.node.scrubber import Scrubber
from leaf.node.threads import uninterrupted
from leaf.node.tier.disk_limit import within_limit
from leaf.node.tier.owner import has_used_storage
from leaf.node.tier.service import Tier
from leaf.node.view_partials import ViewPartialsBuilder
from leaf.node.warmup import warm_up
from leaf.node.worker_processes import WorkerProcesses
from leaf.remote.reading import ObjectStorage
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard
from leaf.snapshot.mapped_rows import remove_leftovers


class Leaf:
    """A leaf node. Implements :class:`alder_common.interfaces.tiers.LeafClient`."""

    shares_memory = True

    def __init__(
        self,
        node_id: str,
        directory: Path,
        follower: Follower,
        settings: LeafSettings | None = None,
        seal_executor: Executor | None = None,
        history: History | None = None,
        disk_free_bytes: Callable[[], int] | None = None,
        documents: MakeDocumentColumns | None = None,
        peers: Peers | None = None,
        checkpoints: str = "",
        storage: str = "",
        fail: Callable[[Exception], None] = lambda _: None,
        migrate: Migrate | None = None,
    ) -> None:
        """Creates the components of a leaf, without starting them.

        - ``history`` reports whether the sources still have the records that are needed to rebuild
          a damaged shard. By default, the sources are assumed to have all records.
        - ``disk_free_bytes`` returns the free disk space. By default, the operating system is
          queried.
        - ``documents`` decodes patched documents into columns. If it is None, collections that use
          merge patches are rejected.
        - ``peers`` finds the leaves from which replicas are copied.
        - ``checkpoints`` is the directory or bucket for regular checkpoints.
        - ``storage`` is the same, and also takes the old segments.
        - ``fail`` ends the process with an error: if another copy of the directory has taken the
          store, or if a stop can't save everything.
        - ``migrate`` takes a replica of an earlier release to today's rules.
        """
        settings, self._objects = settings or LeafSettings(), None
        if storage:
            if checkpoints.rstrip("/") not in ("", storage.rstrip("/")):
                raise invalid("`storage` also keeps the checkpoints; remove `checkpoints`")
            settings, checkpoints = within_limit(settings), storage
            self._objects = ObjectStorage.at(storage, directory, settings.fetch_timeout_s)
        elif has_used_storage(directory):
            raise forgotten_option(directory)
        else:
            settings = replace(settings, disk_bytes=0)
        history = history or WholeHistory()
        self._store = ShardCheckpoints(checkpoints, node_id) if checkpoints else None
        self._node_id, self._fail = node_id, fail
        self._directory = directory
        self._follower = follower
        self._settings = settings
        self._apply_threads = ThreadPoolExecutor(settings.apply_threads, "leaf-apply")
        self._query_workers = Workers(settings.query_threads, "leaf-query")
        self._query_threads = self._query_workers.threads
        self._maintenance_threads = ThreadPoolExecutor(2, "leaf-maintenance")
        self._copy_threads = ThreadPoolExecutor(4, "leaf-copy")
        self._tools = fragment_tools(settings, directory)
        self._shards = Shards(
            node_id,
            directory,
            settings,
            self._maintenance_threads,
            history,
            documents,
            self._objects,
            migrate,
        )
        self._readiness = Readiness(node_id, self._shards, follower, settings)
        self._workers = WorkerProcesses(settings.seal_workers, directory, seal_executor)
        self._disk_free_bytes = disk_free_bytes or (lambda: shutil.disk_usage(directory).free)
        self._tier = (
            None
            if self._objects is None
            else Tier(
                self._shards,
                self._objects,
                storage,
                directory,
                settings,
                self._readiness.changed,
                self._suspect,
                fail,
            )
        )
        self._create_copier(history, documents, peers)
        self._create_background_work(history)
        self.own_changes = OwnChangesCalls(
            self._shards, self._query_workers, documents, settings.scan_bytes_max
        )
        self._create_calls()
        self._loops = Supervisor()

    def _suspect(self, key: ShardKey) -> None:
        self._repair.suspect(key)

    def _create_copier(
        self, history: History, documents: MakeDocumentColumns | None, peers: Peers | None
    ) -> None:
        def installed(key: ShardKey) -> None:
            self._repair.forget(key)
            self._refills.wake()
            self._readiness.changed()

        settings, threads = self._settings, self._copy_threads
        self._staging = Staging(
            self._directory, lambda: self._disk_free_bytes() - settings.disk_free_bytes_min, threads
        )
        tools = BuildTools(
            self._node_id,
            self._shards,
            peers,
            history,
            self._staging,
            self._workers,
            threads,
            settings,
            documents,
            self._store,
            self._tier,
        )
        self._copier = Copier(tools, self._tools, installed, self._readiness.changed)

    def _create_background_work(self, history: History) -> None:
        shards, threads, settings = self._shards, self._maintenance_threads, self._settings
        changed = self._readiness.changed
        self._repair = Repair(
            shards, self._copier, history, threads, settings.repair_retry_s, changed
        )
        self._scrubber = Scrubber(
            shards, self._repair, self._copier, history, self._copy_threads, settings
        )
        suspect = self._repair.suspect
        self._refills = Refills(
            shards, self._copier, history, threads, settings.sync_interval_s, changed
        )
        self._maintenance = Maintenance(
            shards,
            self._follower,
            self._workers,
            threads,
            settings,
            self._disk_free_bytes,
            changed,
            suspect,
        )
        self._purger = Purger(
            shards, self._maintenance, self._copy_threads, settings, changed, suspect
        )
        self._view_partials = ViewPartialsBuilder(
            shards, self._follower, self._tools, settings, suspect
        )

    def _create_calls(self) -> None:
        shards, readiness, repair = self._shards, self._readiness, self._repair
        queries, tools, settings = self._query_threads, self._tools, self._settings
        activity = Activity()
        self._pushes = PushCalls(
            self._node_id,
            shards,
            readiness,
            self._maintenance,
            repair,
            self._apply_threads,
            activity,
            settings,
        )
        self.advances = AdvanceCalls(shards, readiness, self._maintenance, self._apply_threads)
        self._quarantine = QuarantineCalls(shards, readiness, self._apply_threads)
        self._fragments = FragmentCalls(
            shards,
            readiness,
            repair.on_error,
            self._query_workers,
            tools,
            activity,
            settings,
            own_changes=self.own_changes,
        )
        self._index_checks = IndexCheckCalls(shards, readiness, repair, queries, tools, settings)
        self.prover = VerifyCalls(shards, readiness, repair, queries, tools)
        tier, read = self._tier, self._objects.requests.read if self._objects else None
        url = tier.store.url if tier else ""
        self._copies = CheckpointCalls(shards, readiness, self._maintenance_threads, url)
        scrub = SourceScrub(self._copy_threads).sound_in
        self.checkpoints = Checkpoints(self._directory, self._copies.take, scrub, read)
        self._uploads = (
            None
            if self._store is None
            else Uploads(
                self._node_id,
                self._copies,
                self.checkpoints,
                self._store,
                settings,
                tier.check_store if tier else None,
            )
        )
        self._replicas = ReplicaCalls(
            shards,
            readiness,
            self._copier,
            activity,
            LogNeedsCalls(shards, self._store, self._copy_threads),
            self._directory,
            self._disk_free_bytes,
            settings,
            self._uploads,
            tier,
        )

    async def start(self, warms_up: bool = True) -> None:
        """Opens the shards that the catalog assigns to this leaf, and starts background tasks.

        A leaf whose queries run in other processes needs no warm-up.
        """
        self._directory.mkdir(parents=True, exist_ok=True)
        if self._tier:
            await self._tier.claim(self._follower.snapshot)
        remove_leftovers(self._directory)
        self._tools.engine.remove_leftovers()
        await self._staging.remove_leftovers()
        await self.checkpoints.start()
        warming = self._query_threads.submit(warm_up, self._tools) if warms_up else None
        await self._shards.follow(self._follower.snapshot)
        if warming:
            await asyncio.wrap_future(warming)
        self._workers.start()
        self._loops.supervise("shard placement", self._follow_forever)
        self._loops.supervise("leaf maintenance", self._maintenance.run_forever)
        self._loops.supervise("refills", self._refills.run_forever)
        self._loops.supervise("purge", self._purger.run_forever)
        self._loops.supervise(
            "snapshot release", partial(release_snapshots_forever, self._shards.active)
        )
        self._loops.supervise("own changes", self.own_changes.expire_forever)
        self._loops.supervise("view partials", self._view_partials.run_forever)
        self._loops.supervise("scrubber", self._scrubber.scrub_forever)
        self._loops.supervise("scrubber of copies", self._scrubber.scrub_copies_forever)
        self._loops.supervise("replica replacement", self._scrubber.replace_forever)
        if self._uploads:
            self._loops.supervise("checkpoint uploads", self._uploads.run_forever)
        if self._tier:
            await self._tier.start(self._loops)

    async def _follow_forever(self) -> None:
        """Opens and removes shards as the catalog changes, until cancelled."""
        followed = None
        while True:
            snapshot = self._follower.snapshot
            if snapshot is followed:
                await self._follower.changed()
                continue
            await self._shards.follow(snapshot)
            self._copier.follow()
            followed = snapshot
            self._readiness.changed()

    def open_shards(self) -> Mapping[ShardKey, Shard]:
        """Returns the open shards that queries may read."""
        joins = self._shards.placement.joins
        return {key: shard for key, shard in self._shards.all().items() if not joins(key)}

    @property
    def shards(self) -> Shards:
        """The leaf's shards, for publishing them to query processes."""
        return self._shards

    @property
    def fragments(self) -> FragmentCalls:
        """The calls that run fragments in this process."""
        return self._fragments

    def watch(self, changed: Callable[[], object]) -> None:
        """Sets a callback for changes to shards.

        The callback runs after each push, seal and segment merge, and when a shard is added or
        removed.
        """
        self._readiness.on_change = changed

    @property
    def generation(self) -> int:
        """The number of times that this leaf has started, as reported to the catalog.

        It is 0 until the leaf has started.
        """
        return self._shards.generation

    async def close(self) -> None:
        """Saves to object storage, waits for running requests, and syncs and closes every shard."""
        await self._loops.close()
        if self._tier and self._uploads:
            try:
                await self._uploads.upload_last()
            except AlderError as error:
                self._fail(error)
        self._readiness.close()
        self.advances.end_streams()
        await self._fragments.close()
        await self._copier.close()
        if self._store:
            self._store.close()
        await self._view_partials.drain()
        await self._maintenance.drain()
        await self._repair.drain()
        await self.checkpoints.close()
        await self._shards.close()
        if self._tier:
            self._tier.close()
        self._workers.close()
        for pool in (self._apply_threads, self._query_threads, self._maintenance_threads):
            pool.shutdown()
        self._copy_threads.shutdown()
        self._tools.close()

    async def apply(
        self, request: PushFields, timeout_s: float | None = None
    ) -> leaf_pb2.ApplyResponse:
        """Applies a push of rows. Each shard accepts or rejects its own rows independently."""
        return await self._pushes.apply(request)

    def advance(
        self, requests: AsyncIterator[leaf_pb2.AdvanceRequest], timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.AdvanceResponse]:
        """Applies a stream of pushes without rows."""
        return self.advances.serve(requests)

    def stamp(self, collection_id: int, shards: Sequence[int]) -> Hashable | None:
        """Implements :meth:`alder_common.interfaces.tiers.LeafClient.stamp`."""
        return self._fragments.stamp(collection_id, shards)

    def look_up(self, call: LookupCall) -> FragmentAnswer | None:
        """Implements :meth:`alder_common.interfaces.tiers.LeafClient.look_up`."""
        return self._fragments.look_up(call)

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse:
        """Waits until shards reach ``min_positions``, then returns their positions and schema.

        Raises AlderError if a requested shard is not open. The reason is NOT_OWNER if the shard is
        not assigned to this leaf; otherwise the error is the one that occurred when opening the
        shard.
        """
        return await self._fragments.positions(request, timeout_s)

    async def openings(
        self, request: leaf_pb2.OpeningsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.OpeningsResponse:
        """Reports the collections whose replicas were opened since an earlier response."""
        last, collection_ids = self._shards.opened_after(request.after)
        return leaf_pb2.OpeningsResponse(last=last, collection_ids=collection_ids)

    async def execute(
        self, request: leaf_pb2.FragmentRequest, timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.FragmentResponse]:
        """Runs a fragment at a cut, and streams its result.

        Raises AlderError: NOT_OWNER if a shard is not on this leaf, UNAVAILABLE if a shard does not
        reach the cut in time, DEADLINE if the query times out or is cancelled, and the errors of
        :func:`leaf.query.executor.run_fragment`.
        """
        responses = await self._fragments.run(request, timeout_s, False, fragment_responses)
        async for response in each_response(responses):
            yield response

    async def answer(
        self,
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        """Runs a fragment for a caller in the same process, without serializing the result table.

        The callback ``take`` is first called with the table's size, so that the caller can account
        for the memory. If the flag ``unfinished`` is set, the leaf may return the fragment's input
        rows instead of its result; the caller must then run the fragment over those rows. Raises
        the same errors as :meth:`execute`.
        """
        return await self._fragments.answer(request, take, timeout_s, unfinished)

    async def list_quarantine(
        self, request: quarantine_pb2.ShardQuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]:
        """Yields each shard's quarantined records, ordered by source, partition and offset."""
        async for record in self._quarantine.list(request):
            yield record

    async def redrive(
        self, request: quarantine_pb2.LeafRedriveRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.LeafRedriveResponse:
        """Applies redriven records to their shards, and reports the rows that were refused."""
        self._readiness.check_open()
        self._maintenance.check_disk_space()
        with self._copies.redriving():
            return await self._quarantine.redrive(request)

    async def drop_quarantined(
        self, request: quarantine_pb2.LeafDropRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.LeafDropResponse:
        """Drops records from quarantine."""
        self._readiness.check_open()
        with self._copies.redriving():  # Like a redrive, it is not in the log.
            return await self._quarantine.drop(request)

    async def find_records(
        self, request: erasure_pb2.FindRecordsRequest, timeout_s: float | None = None
    ) -> erasure_pb2.FindRecordsResponse:
        """Finds the versions of keys, and quarantined records, for ERASE."""
        return await find_records(
            request, self._shards, self._readiness, self._query_threads, timeout_s
        )

    async def describe(
        self, request: leaf_pb2.DescribeLeafRequest, timeout_s: float | None = None
    ) -> leaf_pb2.DescribeLeafResponse:
        """Reports the state of the leaf's caches and of the shards that serve queries.

        If a shard turns out to be damaged, a repair is requested as a side effect.
        """
        collections = self._follower.snapshot.collections.values()
        names = {collection.collection_id: collection.name for collection in collections}
        epochs = {
            one.collection_id: self._pushes.oldest_epoch_in_use(one.collection_id, one.epoch)
            for one in collections
        }
        ids = {name: number for number, name in names.items()}
        serving = list(filter(self._shards.placement.serves, self._shards.all()))
        with self._shards.using(serving, activates=False) as shards:
            descriptions = await uninterrupted(
                self._query_threads,
                lambda: [
                    describe_shard(names[owner], number, shard, epochs[owner])
                    for (owner, number), shard in sorted(shards.items())
                    if owner in names
                ],
            )
        for entry in descriptions:
            if entry.damage:
                self._repair.suspect((ids[entry.collection], entry.shard))
        return leaf_pb2.DescribeLeafResponse(
            node_id=self._node_id,
            shards=descriptions,
            caches=self._caches(),
            problems=self.problems(),
            storage=self._tier.describe() if self._tier else None,
            machine=await machine_if(request.with_machine),
        )

    async def samples(self) -> list[Sample]:
        """The replica and cache metrics, as Prometheus samples."""
        shards, catalog = self.open_shards(), self._follower.snapshot
        of_shards = await asyncio.to_thread(shard_samples, shards, catalog)
        of_storage = storage_samples(self._tier.describe()) if self._tier else ()
        return [*of_shards, *cache_samples(self._caches()), *of_storage]

    def _caches(self) -> list[leaf_pb2.CacheDescription]:
        caches = {
            "pages": self._shards.cache_usage(),
            **self._tools.kernels.cache_usage(),
            "partials": self._tools.partials.usage(),
            "stored partials": self._view_partials.usage(),
        }
        return describe_caches(caches)

    async def replicas(
        self, request: leaf_pb2.ReplicasRequest, timeout_s: float | None = None
    ) -> leaf_pb2.ReplicasResponse:
        """Reports the state and size of all replicas on this leaf.

        Raises AlderError(UNAVAILABLE).
        """
        return await self._replicas.report(request)

    def problems(self) -> list[common_pb2.Problem]:
        """Lists the current problems with serving replicas, checkpoints and object storage."""
        of_store = [one for part in (self._uploads, self._tier) if part for one in part.problems()]
        if not self._tier and any(one.objects() for one in self._shards.all().values()):
            error = unavailable("its old segments are in object storage; start it with `storage`")
            of_store.append(problem_of("storage", self._node_id, error))
        return self._repair.problems(self._node_id) + of_store

    async def check_index(
        self, request: leaf_pb2.CheckIndexRequest, timeout_s: float | None = None
    ) -> leaf_pb2.CheckIndexResponse:
        """Verifies indexes by comparing their lookup results with full scans of the same data.

        Only one check runs at a time. Raises AlderError: NOT_OWNER or DEADLINE.
        """
        return await self._index_checks.check(request, timeout_s)

    async def keep_partials(
        self, request: leaf_pb2.KeepPartialsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.KeepPartialsResponse:
        """Starts storing an accelerated view's partials on disk, one per sealed segment.

        Raises AlderError: NOT_OWNER, or UNAVAILABLE if a shard can't be written.
        """
        kept = await keep_partials(
            request, self._shards, self._readiness, self._maintenance_threads
        )
        self._view_partials.wake()
        return kept
