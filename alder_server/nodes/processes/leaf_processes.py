"""Starts the query processes of a leaf node, and connects its main process to them."""

import asyncio
import shutil
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from alder.config import NodeConfig
from alder_common.cluster.membership import CatalogFollower
from alder_common.rpc.clients import leaf_client
from alder_common.tasks.supervisor import Supervisor
from alder_server.nodes.budget import PROCESS_RESERVE_BYTES, process_limit_bytes
from alder_server.nodes.metrics import share_metrics, share_process_id
from alder_server.nodes.parts import (
    LEAF,
    controller_clients,
    controllers_of,
    data_of,
    follow,
    serve,
    start,
)
from alder_server.nodes.processes.query_processes import MAIN, QueryProcesses
from alder_server.nodes.processes.siblings import UPDATES, Siblings
from alder_server.nodes.security import secure_node
from alder_server.nodes.watched_process import watch_process
from leaf.following.offloading import OffloadedFragments, OffloadingLeaf
from leaf.following.publisher import HEARTBEAT_S, Publisher
from leaf.following.service import FollowingLeaves
from leaf.node.replica_directory import LINKS
from leaf.service import Leaf
from leaf.settings import LeafSettings

_SPILL: Final = "query-spill"
_SILENT_NS: Final = round(2 * HEARTBEAT_S * 1e9)
"""A query process gets no fragments if its last heartbeat is older than this."""


async def offloading(
    stack: AsyncExitStack, leaf: Leaf, follower: CatalogFollower, processes: QueryProcesses
) -> OffloadingLeaf:
    """Wraps the leaf of the main process, so that it passes fragments on to the query processes."""
    siblings = processes.siblings
    publisher = Publisher.of(siblings.sockets / UPDATES, [leaf.shards], lambda: follower.snapshot)
    await start(stack, publisher.start, publisher.close)
    stack.push_async_callback(processes.stop)
    leaf.watch(publisher.publish_if_followed)
    numbered = list(enumerate(siblings.names, MAIN))[1:]
    await processes.start_unless_on_demand()
    return OffloadingLeaf(
        leaf,
        leaf.fragments,
        {number: leaf_client(siblings.channel(stack, name)) for number, name in numbered},
        lambda number: time.monotonic_ns() - siblings.heartbeats.of(number - 1) < _SILENT_NS,
        lambda: siblings.watermark.raise_to(0, publisher.publish()),
        processes.demand.request,
    )


async def query_process(
    config: NodeConfig,
    settings: LeafSettings,
    siblings: Siblings,
    number: int,
    stack: AsyncExitStack,
) -> str:
    """Starts a query process, which runs fragments on read-only copies of the leaf's shards."""
    name, data = siblings.names[number - 1], data_of(config)
    remove_leftovers(data, name)
    stack.callback(remove_leftovers, data, name)
    catalog, _ = controller_clients(controllers_of(stack, config, await secure_node(stack, config)))
    follower = await follow(stack, catalog)
    leaves = FollowingLeaves(
        name, siblings.sockets / UPDATES, follower, settings, data / _SPILL / name, config.storage
    )
    await start(stack, leaves.start, leaves.close)
    share_metrics(stack, config.metrics_port, leaves.samples)
    share_process_id(name)
    fragments = OffloadedFragments(leaves, siblings.watermark)
    await serve(stack, siblings.address(name), {LEAF: fragments})
    watch_process(PROCESS_RESERVE_BYTES + process_limit_bytes([settings], None, ingests=False))

    async def beat_forever() -> None:
        while True:
            siblings.heartbeats.raise_to(number - 1, time.monotonic_ns())
            await asyncio.sleep(HEARTBEAT_S / 2)

    loops = Supervisor()
    loops.supervise("query process heartbeat", beat_forever)
    stack.push_async_callback(loops.close)
    return name


def remove_leftovers(data: Path, process: str = "") -> None:
    """Removes the temporary files of a query process, or of all if ``process`` is empty."""
    for folder in (_SPILL, LINKS):
        shutil.rmtree(data / folder / process, ignore_errors=True)
