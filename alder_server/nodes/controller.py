"""Starts a controller of a cluster, with its log."""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.config import NodeConfig, settings_from
from alder.errors import AlderError
from alder.v1 import backup_pb2
from alder_common.backup import manifest
from alder_common.backup.checkpoints import CheckpointRouter, Checkpoints, held_in
from alder_common.backup.ownership import NOTE_FILE, forgotten_option
from alder_common.backup.points import as_chunk
from alder_common.backup.store import BackupStore
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.cluster.source_reach import TailersReach
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.interfaces.health import Keeper
from alder_common.records.erasures import Offsets
from alder_log import EmbeddedLog, LogSettings
from alder_log.archive.reader import ArchiveReader
from alder_log.erasing import Eraser
from alder_log.guard import LogGuard, hold_copy
from alder_log.trimming.trimmer import LogTrimmer
from alder_server.ingest.rejections import AppendInspector
from alder_server.nodes.commit_flags import CommitFlags
from alder_server.nodes.elected import ElectedController, Leading
from alder_server.nodes.kafka_log import check_kind, log_of
from alder_server.nodes.parts import (
    ACCESS,
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    data_of,
    join,
    metrics,
    serve,
    start,
    without_table,
)
from alder_server.nodes.process import FAIL, IS_STOPPING
from alder_server.nodes.security import Security, Services, secure_node
from alder_server.nodes.watched_process import restart_if_hung
from alder_server.saving.contents import erased_until
from alder_server.saving.saver import Saver
from controller.catalog import Store
from controller.election.shared_catalog import SharedCatalog
from controller.election.term import Term
from controller.jobs.service import Cluster
from controller.service import Controller
from controller.settings import ControllerSettings
from tailer.settings import TailerSettings
from upgrade.catalog import read_collection, upgrade_catalog
from upgrade.recovery import Recovery

logger = logging.getLogger(__name__)


async def controller_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts a controller node, and returns the "ready" message for the process to print.

    If the ``catalog`` setting is set, several controllers share that catalog and elect a leader.
    Otherwise this is the only controller.
    """
    own, log_table = without_table("log", config)
    settings = settings_from(ControllerSettings, own, "settings")
    log_settings = settings_from(LogSettings, log_table, "settings.log")
    data = data_of(config)
    security = await secure_node(stack, config)

    async def lead_for(stack: AsyncExitStack, term: Term) -> Leading:
        log = log_of(data, config.log, log_settings, term.holds, _archive(stack, config.storage))
        await start(stack, log.start, log.close)
        catalog = SharedCatalog(term, read_collection)
        controller = await _controller(stack, catalog, log, settings, config.log)
        # The election has decided that this controller takes the store over.
        (data / NOTE_FILE).unlink(missing_ok=True)
        await _start_saving(stack, data, controller, log, settings, _fail_if_stopping)
        return await _lead(stack, data, controller, log, security)

    if config.catalog:
        await _prepare_directory(data)
        elected = ElectedController(config, settings.leader_lease_s, lead_for, security.server())
        address = await elected.start(stack)
    else:
        controller, log = await control_plane(
            stack, data, settings, log_settings, config.log, config.storage
        )
        leading = await _lead(stack, data, controller, log, security)
        await metrics(stack, config, keepers=leading.keepers)
        address = await serve(stack, config.listen, leading.services, security.server())
        stack.push_async_callback(controller.drain)
        stack.callback(log.reads.end_waits)
        stack.callback(log.announcements.end_waits)
    restart_if_hung(address)
    return f"alder controller {config.node_id} ready on {address}"


def _fail_if_stopping(error: Exception) -> None:
    """An elected controller that loses the store runs on, because another one is saving."""
    if IS_STOPPING.get()():
        FAIL.get()(error)


@dataclass(frozen=True, slots=True)
class ControllerParts:
    """What a leading controller runs. Its ``services`` don't check privileges."""

    services: Services
    keepers: Sequence[Keeper]
    cluster: Cluster
    checkpoints: CheckpointRouter
    log_guard: LogGuard


async def _lead(
    stack: AsyncExitStack, data: Path, controller: Controller, log: EmbeddedLog, security: Security
) -> Leading:
    follower, directory = await join(stack, controller, security, controller.aggregators_have)
    parts = await lead(stack, data, controller, log, follower, directory, TailerSettings())
    controller.renew_leases()
    return Leading(security.services(parts.services), parts.keepers)


async def lead(
    stack: AsyncExitStack,
    data: Path,
    controller: Controller,
    log: EmbeddedLog,
    follower: CatalogFollower,
    directory: Directory,
    tailers: TailerSettings,
    tell_processes: Callable[[int], None] = lambda revision: None,
) -> ControllerParts:
    """Starts the controller's work with other nodes: the log's guard, trimming, jobs, erasures.

    The log predicts rejected records by the limits in ``tailers``. ``tell_processes`` is as for
    :class:`CommitFlags`.
    """
    log.inspector = inspector = AppendInspector(lambda: controller.snapshot, tailers)
    stack.callback(inspector.close)
    reach = TailersReach(follower, directory)
    controller.ask_about_sources(reach)
    log_guard = LogGuard(log, lambda: controller.snapshot, directory)
    await controller.guard_log(log_guard)
    await log.redo_edits()
    trimmer = LogTrimmer(log, lambda: controller.snapshot, directory, controller.grace_us)
    cluster = controller.cluster(directory, reach)
    erase_log = partial(_erase, log.eraser, data) if log.eraser else None
    erasures = controller.erasure_jobs(cluster, erase_log)
    flags = CommitFlags(controller, log, follower, directory, tell_processes)
    for one in (trimmer, flags, cluster, erasures, Recovery(controller, cluster.survey)):
        await start(stack, one.start, one.close)
    directory.add_checkpoints(CONTROLLER, await control_checkpoints(stack, data, controller, log))
    checkpoints = CheckpointRouter(directory.checkpoints)
    services = {
        LOG: log,
        CATALOG: controller,
        ACCESS: controller.access,
        CLUSTER: cluster,
        CHECKPOINTS: checkpoints,
    }
    return ControllerParts(services, [log, cluster], cluster, checkpoints, log_guard)


async def _erase(log: Eraser, data: Path, topic_id: str, records: Mapping[int, Offsets]) -> None:
    await log.erase(topic_id, records)
    # A running backup has hard links to the old files.
    held = set(await asyncio.to_thread(held_in, data))
    while held:
        await asyncio.sleep(0.2)
        held.intersection_update(await asyncio.to_thread(held_in, data))


async def control_plane(
    stack: AsyncExitStack,
    data: Path,
    settings: ControllerSettings,
    log_settings: LogSettings,
    log_url: str = "",
    storage: str = "",
) -> tuple[Controller, EmbeddedLog]:
    """Starts a controller and its log, with the catalog stored in the directory ``data``."""
    await _prepare_directory(data)
    log = log_of(data, log_url, log_settings, archive=_archive(stack, storage))
    await start(stack, log.start, log.close)
    catalog = data / manifest.CATALOG_FILE
    if not log_url and log.has_topics and not catalog.exists():
        raise unavailable(
            f"{catalog} is missing, and the log in {data / 'log'} can't be used without it; put "
            f"the file back, or run `alder backup restore STORE --data {data} --only catalog`. "
            "If you have no backup, create the missing file as an empty file, delete the data of "
            "the leaves, and create the collections again; they reload their records from the log"
        )
    await asyncio.to_thread(upgrade_catalog, catalog)
    controller = await _controller(stack, catalog, log, settings, log_url)
    await _start_saving(stack, data, controller, log, settings, FAIL.get())
    return controller, log


def _archive(stack: AsyncExitStack, storage: str) -> ArchiveReader | None:
    if not storage:
        return None
    # Rounds and tailers try again by themselves, and many retries here would hide a failure.
    archive = ArchiveReader(BackupStore(storage, retries=3))
    stack.callback(archive.close)
    return archive


async def _start_saving(
    stack: AsyncExitStack,
    data: Path,
    controller: Controller,
    log: EmbeddedLog,
    settings: ControllerSettings,
    stop: Callable[[Exception], None],
) -> None:
    """Claims the store before a leaf can write to it. Raises AlderError if this must not run."""
    if log.archive:
        saver = Saver(log.archive, data, controller, log, settings.deletion_grace_s, stop)
        await start(stack, saver.start, saver.close)
        controller.storage = saver
    elif controller.snapshot.identity.has_storage or any(
        one.objects for topic in log.topics.by_name.values() for one in topic.partitions
    ):
        raise forgotten_option(data)


async def _prepare_directory(data: Path) -> None:
    await asyncio.to_thread(data.mkdir, parents=True, exist_ok=True)
    if (data / manifest.RESTORING).exists():
        raise unavailable(
            f"a restore into {data} has not finished; wait for it or run it again, or delete "
            f"{data / manifest.RESTORING} to start anyway"
        )


async def _controller(
    stack: AsyncExitStack,
    catalog: Path | Store,
    log: EmbeddedLog,
    settings: ControllerSettings,
    log_url: str,
) -> Controller:
    controller = Controller(catalog, log, time.monotonic, settings)
    await start(stack, controller.start, controller.close)
    check_kind(controller.snapshot, log_url)
    hold_copy(log, controller.snapshot)
    return controller


async def control_checkpoints(
    stack: AsyncExitStack, data: Path, controller: Controller, log: EmbeddedLog
) -> Checkpoints:
    """Starts the service that creates checkpoints of the catalog and the log for backups."""

    async def take(
        request: backup_pb2.HoldCheckpointRequest, target: Path
    ) -> backup_pb2.Checkpoint:
        try:
            await controller.note_backup(request.backup_store)
        except AlderError as error:  # A full disk or catalog must not prevent the backup.
            logger.warning("receipts of erasures will not name this backup: %s", error)
        # Both copies must have the same names, and the same commits with edits.
        async with controller.without_edits():
            snapshot = await controller.checkpoint(target / manifest.CATALOG_FILE)
            topics, objects = await log.checkpoint(target / manifest.LOG)
        checkpoint = backup_pb2.Checkpoint(catalog=snapshot.to_proto())
        url = log.archive.store.url if log.archive else ""
        checkpoint.parts.add(directory="", storage=url)
        if (target / manifest.LOG).exists():
            checkpoint.parts.add(
                directory=manifest.LOG, objects=map(as_chunk, objects), storage=url
            )
        for name in topics.keys() & snapshot.collections.keys():
            topic = checkpoint.topics[name]
            topic.paused = snapshot.collections[name].source(LOG_SOURCE).paused
            for number, bounds in enumerate(topics[name]):
                for vector, offset in ((topic.begin, bounds.begin), (topic.end, bounds.end)):
                    vector.positions.add(source=LOG_SOURCE, partition=number, next_offset=offset)
            end = PositionVector.from_proto(topic.end)
            # The copied log may have erasures that the copied catalog lacks.
            now = controller.snapshot.collections.get(name, snapshot.collections[name])
            topic.erased.CopyFrom(erased_until(now, end).to_proto())
        return checkpoint

    checkpoints = Checkpoints(
        data, take, read_segment=log.archive.read_range if log.archive else None
    )
    await start(stack, checkpoints.start, checkpoints.close)
    return checkpoints
