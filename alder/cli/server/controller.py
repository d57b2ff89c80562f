"""Starts the controller of a cluster, with the embedded log."""

import asyncio
import time
from contextlib import AsyncExitStack
from pathlib import Path

from alder.backup import manifest
from alder.backup.checkpoints import CheckpointRouter, Checkpoints
from alder.catalog.model import LOG_SOURCE
from alder.cli.server.parts import (
    CATALOG,
    CHECKPOINTS,
    LOG,
    data_of,
    follow,
    metrics,
    serve,
    start,
    without_table,
)
from alder.cluster.membership import Directory
from alder.cluster.source_reach import TailersReach
from alder.config import NodeConfig, settings_from
from alder.contract.checkpoints import CONTROLLER
from alder.errors import AlderError, Reason
from alder.v1 import backup_pb2
from controller.log import EmbeddedLog, LogSettings
from controller.log_guard import hold_copy
from controller.service import Controller
from controller.settings import ControllerSettings


async def controller_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts a controller with the embedded log."""
    own, log_table = without_table("log", config)
    controller, log = await control_plane(
        stack,
        data_of(config),
        settings_from(ControllerSettings, own, "settings"),
        settings_from(LogSettings, log_table, "settings.log"),
    )
    follower = await follow(stack, controller)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    controller.ask_about_sources(TailersReach(follower, directory))
    await controller.guard_log(log, directory)
    await metrics(stack, config, keepers=[log])
    control = await control_checkpoints(stack, data_of(config), controller, log)
    checkpoints = CheckpointRouter(
        lambda node_id: control if node_id == CONTROLLER else directory.checkpoints(node_id)
    )
    services = {LOG: log, CATALOG: controller, CHECKPOINTS: checkpoints}
    address = await serve(stack, config.listen, services)
    stack.push_async_callback(controller.drain)
    return f"alder controller {config.node_id} ready on {address}"


async def control_plane(
    stack: AsyncExitStack, data: Path, settings: ControllerSettings, log_settings: LogSettings
) -> tuple[Controller, EmbeddedLog]:
    """Starts the log and the catalog over a directory."""
    await asyncio.to_thread(data.mkdir, parents=True, exist_ok=True)
    if (data / manifest.RESTORING).exists():
        raise AlderError(
            Reason.UNAVAILABLE,
            f"a restore into {data} has not ended; wait for it or run it again, or delete "
            f"{data / manifest.RESTORING} to start without it",
        )
    log = EmbeddedLog(data / manifest.LOG, lambda: time.time_ns() // 1_000, log_settings)
    await start(stack, log.start, log.close)
    catalog = data / manifest.CATALOG_FILE
    if log.has_topics and not catalog.exists():
        raise AlderError(
            Reason.UNAVAILABLE,
            f"{catalog} is missing, without which nothing of {data / 'log'} can be used; put it "
            f"back, or run `alder backup restore STORE --data {data} --only catalog`; without a "
            "backup, make an empty file of that name, delete the data of the leaves, and create "
            "the collections again, which then take up their records in the log",
        )
    controller = Controller(catalog, log, time.monotonic, settings)
    await start(stack, controller.start, controller.close)
    hold_copy(log, controller.snapshot)
    return controller, log


async def control_checkpoints(
    stack: AsyncExitStack, data: Path, controller: Controller, log: EmbeddedLog
) -> Checkpoints:
    """Starts what hands out copies of the catalog and the log."""

    async def take(_: backup_pb2.HoldCheckpointRequest, target: Path) -> backup_pb2.Checkpoint:
        snapshot = await controller.checkpoint(target / manifest.CATALOG_FILE)
        topics = await log.checkpoint(target / manifest.LOG)
        checkpoint = backup_pb2.Checkpoint(catalog=snapshot.to_proto())
        checkpoint.parts.add(directory="")
        checkpoint.parts.add(directory=manifest.LOG)
        for name in topics.keys() & snapshot.collections.keys():
            topic = checkpoint.topics[name]
            topic.paused = snapshot.collections[name].source(LOG_SOURCE).paused
            for number, bounds in enumerate(topics[name]):
                for vector, offset in ((topic.begin, bounds.begin), (topic.end, bounds.end)):
                    vector.positions.add(source=LOG_SOURCE, partition=number, next_offset=offset)
        return checkpoint

    checkpoints = Checkpoints(data, take)
    await start(stack, checkpoints.start, checkpoints.close)
    return checkpoints
