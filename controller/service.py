"""The controller: implements ``alder_common.interfaces.tiers.CatalogClient``.

This module starts and stops it, and keeps the leases of nodes.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from alder.catalog.identity import ServerIdentity
from alder.catalog.model import LOG_SOURCE, Node
from alder.errors import AlderError
from alder.v1 import catalog_pb2, common_pb2
from alder_common.cluster.source_history import SourceHistory
from alder_common.interfaces.log_validator import LogValidator
from alder_common.interfaces.tiers import LogClient, NodeDirectory, SourceReach
from alder_common.tasks.supervisor import Supervisor
from controller.access.service import Access
from controller.alerts.service import AlertRequests
from controller.catalog import Catalog, Store
from controller.changes import CatalogState, PutIdentity
from controller.collections.service import CollectionRequests
from controller.duplicates import Duplicates
from controller.jobs.erasures import EraseLog, ErasureJobs
from controller.jobs.service import Cluster
from controller.jobs.storage import Storage
from controller.jobs.survey import Survey
from controller.liveness import Liveness
from controller.nodes import announced, other_holder
from controller.refused_nodes import RefusedNodes
from controller.settings import ControllerSettings


class Controller(CollectionRequests, AlertRequests):
    """The control plane. Use between :meth:`start` and :meth:`close`, on one event loop."""

    def __init__(
        self,
        store: Path | Store,
        log: LogClient,
        monotonic_s: Callable[[], float],
        settings: ControllerSettings | None = None,
    ) -> None:
        """Creates a controller that keeps its catalog in ``store``.

        ``monotonic_s`` is the clock by which the leases of nodes expire.
        """
        settings = settings or ControllerSettings()
        self._liveness = Liveness(settings.lease_s, monotonic_s)
        self._duplicates = Duplicates(settings.lease_s, monotonic_s)
        self._refused_nodes = RefusedNodes(settings.nodes_max, monotonic_s)
        catalog = Catalog(store, settings.snapshot_bytes_max, self._liveness.holds)
        CollectionRequests.__init__(self, catalog, log, settings, monotonic_s)
        AlertRequests.__init__(self, catalog, settings, monotonic_s)
        self._monotonic_s = monotonic_s
        self._revisions_in_use: dict[str, int] = {}
        self.checkpoint = self._catalog.checkpoint
        self.access = Access(self._catalog)
        self.storage: Storage | None = None
        """Set it before :meth:`cluster` and :meth:`erasure_jobs` are called."""

    @property
    def state(self) -> CatalogState:
        """The newest state of the catalog."""
        return self._catalog.state

    @property
    def grace_us(self) -> int:
        """How long object storage keeps what was deleted; 0 without it."""
        return round(self._settings.deletion_grace_s * 1e6) if self.storage else 0

    async def set_identity(self, identity: ServerIdentity) -> None:
        """Stores the server's name, unless it is unchanged. Raises AlderError."""
        if identity != self.snapshot.identity:
            await self._catalog.change(lambda _: [PutIdentity(identity)])

    async def guard_log(self, guard: LogValidator) -> None:
        """Starts ``guard``, which compares the log with the shards to detect a log rollback.

        Call this before the log serves requests. :meth:`close` also closes ``guard``.
        """
        self._guard = guard
        guard.set_editor(self)
        async with self._editing:
            with suppress(AlderError):  # The reconciler tries again.
                await guard.topic_names.follow_catalog()
        self._loops.supervise("renames and private collections", self._reconcile_forever)
        # After a crash or a restore, the log or the catalog may lack partitions of the other.
        for one in [one for one in self.snapshot.collections.values() if not one.topic]:
            await self._grow_log(one, len(one.source(LOG_SOURCE).partitions))
        await guard.start()
        self._loops.supervise("clock records", self.retention_clock.run_forever)

    def ask_about_sources(self, reach: SourceReach) -> None:
        """Sets the service that checks whether Kafka topics and files still have all their records.

        If no such service is set, a rebuild assumes that no records are missing.
        """
        self._reach = reach

    def cluster(self, directory: NodeDirectory, reach: SourceReach) -> Cluster:
        """Creates the service that plans and runs jobs to move, split and merge shards.

        Start that service after the controller, and close it before the controller.
        """
        history = SourceHistory(self._log, reach)
        survey = Survey(directory, history, self._revisions_in_use, self._monotonic_s)
        return Cluster(
            self._catalog, survey, self._settings.placement, self._problems, self.storage
        )

    def _problems(self) -> list[common_pb2.Problem]:
        of_nodes = *self._refused_nodes.problems(), *self._duplicates.problems()
        of_work = *self.alert_problems(), *self.collection_problems()
        return [*of_nodes, *self._liveness.problems(), *of_work]

    def erasure_jobs(self, cluster: Cluster, erase_log: EraseLog | None) -> ErasureJobs:
        """Creates the runner of erasures. Start and close it like ``cluster``."""
        return ErasureJobs(self._catalog, cluster.survey, self._log, erase_log, self.storage)

    def aggregators_have(self, revision: int) -> bool:
        """True if all live aggregators use at least this catalog revision (as last reported)."""
        live = self.snapshot.live_nodes(catalog_pb2.NODE_ROLE_AGGREGATOR)
        return all(self._revisions_in_use.get(one.node_id, 0) >= revision for one in live)

    async def start(self) -> None:
        """Opens the catalog. Raises AlderError(UNAVAILABLE, CORRUPT).

        All known nodes in other processes get a lease at once. Otherwise a restart of the
        controller would mark those nodes as down.
        """
        loaded = await self._catalog.load()
        nodes = loaded.snapshot.nodes.values()
        self._liveness.renew(node.node_id for node in nodes if node.address)
        await self._catalog.begin(loaded)
        self._loops = Supervisor()
        self._loops.supervise("lease expiry", lambda: self._liveness.run_forever(self._catalog))

    def vouch_for(self, is_running: Callable[[str], bool]) -> None:
        """Keeps the leases of the nodes for which ``is_running`` is true, without heartbeats."""
        self._liveness.is_running = is_running

    def renew_leases(self) -> None:
        """Renews the leases of all live nodes.

        Call it as soon as the controller accepts connections, because nodes can't send heartbeats
        before then.
        """
        self._liveness.renew(node.node_id for node in self.snapshot.nodes.values() if node.live)

    async def drain(self) -> None:
        """Begins the shutdown: ends all watch streams, and rejects all requests except heartbeats.

        Call it before the gRPC server stops. Watch streams never end by themselves, so the server
        would otherwise wait for them until its shutdown timeout.
        """
        self._catalog.drain()

    async def close(self) -> None:
        """Rejects new requests, waits for the changes in progress, and closes the catalog."""
        if not self._catalog.is_open:
            return
        self._catalog.drain()
        if self._guard is not None:
            await self._guard.close()
        await self._loops.close()
        await self._catalog.close()

    async def heartbeat(
        self, request: catalog_pb2.HeartbeatRequest, timeout_s: float | None = None
    ) -> catalog_pb2.HeartbeatResponse:
        """Renews a node's lease, or ends it if the node leaves.

        Commits to the catalog only if the node is new or changed. Raises AlderError:
        INVALID_ARGUMENT for a node without id or role, LIMIT, CONFLICT while the id is leased to
        another address, ALREADY_EXISTS if the process there is running, UNAVAILABLE for another
        protocol.
        """
        # A drained controller still accepts heartbeats, because the nodes in its own process leave
        # only after the drain.
        if not self._catalog.is_open:
            self._catalog.check_open()
        node = replace(Node.from_proto(request.node), live=not request.leaving)
        self._refused_nodes.check(node)
        if request.leaving and other_holder(self.snapshot, node):
            return catalog_pb2.HeartbeatResponse(revision=self.snapshot.revision)
        self._duplicates.check(self.snapshot, node)
        nodes_max = self._settings.nodes_max
        is_news = announced(self.snapshot, node, nodes_max)
        if node.role == catalog_pb2.NODE_ROLE_TAILER:
            self._liveness.note_tailer(node.node_id, not request.reaches_no_leaf)
            if self._liveness.is_set_aside(node.node_id):
                node = replace(node, live=False)
                is_news = announced(self.snapshot, node, nodes_max)
        self._revisions_in_use[node.node_id] = request.revision_in_use
        if request.leaving:
            self._liveness.end(node.node_id)
        else:
            self._liveness.renew([node.node_id])
        if is_news:
            await self._catalog.change(lambda state: announced(state.snapshot, node, nodes_max))
        return catalog_pb2.HeartbeatResponse(
            lease_ms=round(self._settings.lease_s * 1000), revision=self.snapshot.revision
        )

    def watch(
        self, request: catalog_pb2.WatchRequest, timeout_s: float | None = None
    ) -> AsyncIterator[catalog_pb2.CatalogSnapshot]:
        """Yields the newest catalog snapshot and then each new one, until the shutdown.

        A slow watcher may skip intermediate snapshots, but always gets the newest. Raises
        AlderError(DEADLINE).
        """
        return self._catalog.watch(request.revision, timeout_s)
