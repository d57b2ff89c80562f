"""How a node takes part in the cluster: it registers, follows the catalog and finds other nodes.

:attr:`CatalogFollower.snapshot` is the newest catalog that this node has received. It may be older
than the controller's, but its revision never decreases. If the controller can't be reached, the
node keeps working with the snapshot that it has.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import grpc.aio

from alder.catalog.model import Collection, Node, Snapshot
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason, Unreachable
from alder.rpc.methods import NODE_CHANNEL_OPTIONS
from alder.v1 import catalog_pb2
from alder_common.catalog.snapshot_messages import SnapshotDecoder
from alder_common.cluster.lease import Lease
from alder_common.interfaces.checkpoints import CheckpointClient
from alder_common.interfaces.tiers import CatalogClient, LeafClient, TailerClient, VerifyClient
from alder_common.logs.repeats import ALWAYS
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import checkpoint_client, leaf_client, tailer_client, verify_client
from alder_common.tasks.signal import Signal
from alder_common.tasks.supervisor import Supervisor

logger = logging.getLogger(__name__)
OpenChannel = Callable[[str, Sequence[tuple[str, int | str]]], grpc.aio.Channel]
RECONNECT_DELAY_S: Final = 0.2
OBSERVATIONS_PER_LEASE: Final = 10
IN_USE_POLL_S: Final = 0.02


class _Outage:
    """Logs once when an activity starts to fail, and once when it recovers."""

    def __init__(self, what: str) -> None:
        self._what = what
        self.since_s: float | None = None

    def failed(self, error: AlderError) -> None:
        if self.since_s is None:
            self.since_s = time.monotonic()
            logger.warning("%s fails and is retried: %s", self._what, error, extra=ALWAYS)

    def worked(self) -> None:
        if self.since_s is not None:
            lasted_s, self.since_s = time.monotonic() - self.since_s, None
            logger.info("%s works again after %.0f s", self._what, lasted_s, extra=ALWAYS)


class CatalogFollower:
    """Keeps a local snapshot of the controller's catalog up to date.

    If a ``node`` is given, the follower also registers that node and renews the node's lease.
    """

    def __init__(
        self,
        catalog: CatalogClient,
        node: Node | None = None,
        lease: Lease | None = None,
        revision_in_use: Callable[[], int] | None = None,
        on_duplicate: Callable[[AlderError], None] = lambda _: None,
        reaches_no_leaf: Callable[[], bool] = lambda: False,
    ) -> None:
        """Creates the follower. Only aggregators pass ``revision_in_use``.

        That callback returns the oldest catalog revision that a running query uses.
        ``on_duplicate`` is called if another process runs with the node's id. The follower then
        stops asking for a lease, so that it can't take the id when the other process restarts.
        Only tailers pass ``reaches_no_leaf``.
        """
        self._reaches_no_leaf = reaches_no_leaf
        self._on_duplicate = on_duplicate
        self._revision_in_use = revision_in_use
        self.snapshot = Snapshot()
        self._catalog = catalog
        self._node = node
        self._lease = lease or Lease()
        self._changed = Signal()
        self._outage = _Outage("following the catalog")
        self._loops = Supervisor()

    async def start(self) -> None:
        """Starts to follow the catalog in the background."""
        self._loops.supervise("catalog follower", self._follow)
        if (node := self._node) is not None:
            self._loops.supervise("lease renewal", lambda: self._keep_lease(node))
            self._loops.supervise("lease clock", self._observe_lease)

    async def stop(self) -> None:
        """Stops following the catalog and gives up the lease."""
        await self._loops.close()
        self._lease.end()
        if self._node is not None:
            leaving = catalog_pb2.HeartbeatRequest(node=self._node.to_proto(), leaving=True)
            try:
                await self._catalog.heartbeat(leaving, timeout_s=1)
            except AlderError as error:
                logger.info("could not notify the controller that this node is stopping: %s", error)

    @property
    def is_cut_off(self) -> bool:
        """True while the controller can't be reached, so that no new snapshot is to be expected."""
        return self._outage.since_s is not None

    async def wait_until(self, condition: Callable[[Snapshot], bool], timeout_s: float) -> bool:
        """Waits until a snapshot meets the condition. Returns False on timeout."""
        if condition(self.snapshot):
            return True
        try:
            async with asyncio.timeout(timeout_s):
                while not condition(self.snapshot):
                    await self.changed()
        except TimeoutError:
            return condition(self.snapshot)
        return True

    async def changed(self) -> None:
        """Waits for the next snapshot."""
        await self._changed.wait()

    def collection(self, name: str, collection_id: int) -> Collection:
        """Returns the collection that has this id, and that had this name for the caller.

        The id decides, because a collection can be renamed, and its name can be reused. Raises
        AlderError(UNKNOWN_COLLECTION) if there is no such collection.
        """
        found = self.snapshot.collection_of_id(collection_id, name)
        if found is None:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"there is no collection {name!r} with this id; was it dropped or replaced?",
            )
        return found

    async def _follow(self) -> None:
        decoder, outage = SnapshotDecoder(), self._outage
        while True:
            try:
                # After a failure, ask for any snapshot: it shows that the controller is back.
                known = self.snapshot.revision if outage.since_s is None else 0
                request = catalog_pb2.WatchRequest(revision=known)
                async for message in self._catalog.watch(request):
                    self._take(decoder.decode(message))
                    outage.worked()
            except AlderError as error:
                if self._node is None:  # Only one follower per process logs the outage.
                    outage.failed(error)
            await asyncio.sleep(RECONNECT_DELAY_S)

    def _take(self, snapshot: Snapshot) -> None:
        if snapshot.revision <= self.snapshot.revision:
            return
        self.snapshot = snapshot
        self._changed.notify()

    async def _keep_lease(self, node: Node) -> None:
        request = catalog_pb2.HeartbeatRequest(node=node.to_proto())
        outage = _Outage(f"renewing the lease of {node.node_id}")
        # A node without an address has no other controller to try, however slow its own is.
        timeout_s = 2 if node.address else 60
        while True:
            delay_s = RECONNECT_DELAY_S
            asked_s = self._lease.observe()
            request.reaches_no_leaf = self._reaches_no_leaf()
            if self._revision_in_use is not None:
                request.revision_in_use = self._revision_in_use()
            try:
                response = await self._catalog.heartbeat(request, timeout_s=timeout_s)
                self._lease.renewed(asked_s, response.lease_ms / 1_000)
                delay_s = self._lease.lease_s / 3
                outage.worked()
            except Unreachable:
                pass  # The task that follows the catalog fails too, and logs the outage.
            except AlderError as error:
                if error.reason is Reason.ALREADY_EXISTS:
                    self._node = None
                    self._lease.end()
                    self._on_duplicate(error)
                    return
                outage.failed(error)
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._uses_newer_than(request.revision_in_use)

    async def _uses_newer_than(self, revision: int) -> None:
        """Waits until all running queries use a catalog revision newer than ``revision``.

        The node should then notify the controller promptly, because the controller does not delete
        old replicas while queries may still read them.
        """
        while self._revision_in_use is None or self.snapshot.revision <= revision:
            await self.changed()
        while True:
            await asyncio.sleep(IN_USE_POLL_S)
            if self._revision_in_use() > revision:
                return

    async def _observe_lease(self) -> None:
        while True:
            await asyncio.sleep(self._lease.lease_s / OBSERVATIONS_PER_LEASE or RECONNECT_DELAY_S)
            self._lease.observe()


class Directory:
    """Finds the client for a node by the node's id.

    A node in this process is called directly, and any other node over gRPC. Connections to the
    nodes in the catalog stay open until :meth:`close`.
    """

    def __init__(self, follower: CatalogFollower, open_channel: OpenChannel = open_channel) -> None:
        self._open_channel = open_channel
        self._follower = follower
        self._local: dict[tuple[str, Callable[..., Any]], Any] = {}
        """The services in this process, by node id and the function that makes a remote client."""
        self._channels: dict[tuple[str, int], grpc.aio.Channel] = {}
        self._clients: dict[tuple[tuple[str, int], Callable[..., Any]], Any] = {}

    def add_leaf(self, node_id: str, leaf: LeafClient, prover: VerifyClient) -> None:
        """Registers a leaf that runs in this process, together with its verification service."""
        self._local[node_id, leaf_client] = leaf
        self._local[node_id, verify_client] = prover

    def add_checkpoints(self, node_id: str, checkpoints: CheckpointClient) -> None:
        """Registers the checkpoint service of a leaf or controller that runs in this process."""
        self._local[node_id, checkpoint_client] = checkpoints

    def add_tailer(self, node_id: str, tailer: TailerClient) -> None:
        """Registers a tailer that runs in this process."""
        self._local[node_id, tailer_client] = tailer

    def leaf(self, node_id: str) -> LeafClient:
        """Returns a leaf's client. Raises AlderError(UNAVAILABLE) for an unknown leaf."""
        return self._find(node_id, leaf_client)

    def prover(self, node_id: str) -> VerifyClient:
        """Returns a leaf's verification client. Raises AlderError(UNAVAILABLE) if no such leaf."""
        return self._find(node_id, verify_client)

    def checkpoints(self, node_id: str) -> CheckpointClient:
        """Returns a node's checkpoint client. Raises AlderError(UNAVAILABLE) if no such node."""
        return self._find(node_id, checkpoint_client)

    def tailer(self, node_id: str) -> TailerClient:
        """Returns a tailer's client. Raises AlderError(UNAVAILABLE) for an unknown tailer."""
        return self._find(node_id, tailer_client)

    async def close(self) -> None:
        """Closes every channel."""
        for channel in self._channels.values():
            await channel.close()

    def _find[T](self, node_id: str, client: Callable[[grpc.aio.Channel], T]) -> T:
        local: T | None = self._local.get((node_id, client))
        return local if local is not None else self._remote(node_id, client)

    def _remote[T](self, node_id: str, client: Callable[[grpc.aio.Channel], T]) -> T:
        node = self._follower.snapshot.nodes.get(node_id)
        if node is None or not node.address:
            raise unavailable(f"node {node_id} is not known here yet; check that it is running")
        # A restarted leaf gets a new channel, because the old one is in its reconnect backoff.
        run = node.address, node.generation
        key = run, client
        if key not in self._clients:
            if run not in self._channels:
                self._forget_ended_runs()
                self._channels[run] = self._open_channel(node.address, NODE_CHANNEL_OPTIONS)
            self._clients[key] = client(self._channels[run])
        made: T = self._clients[key]
        return made

    def _forget_ended_runs(self) -> None:
        """Drops the references to channels of nodes that restarted or left the cluster.

        The channels are not closed here, because that would cancel running calls. gRPC closes each
        channel once no client uses it.
        """
        runs = {(node.address, node.generation) for node in self._follower.snapshot.nodes.values()}
        self._channels = {run: one for run, one in self._channels.items() if run in runs}
        self._clients = {key: one for key, one in self._clients.items() if key[0] in runs}
