"""Restores a backup: downloads its files and prepares the log, catalog and shards for startup."""

import asyncio
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange, SourcePartition
from alder.errors import AlderError
from alder.states.jobs import Job, JobState, Step
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.manifest import CATALOG, CATALOG_FILE, LOG
from alder_common.backup.plan import Plan, plan_of
from alder_common.backup.segment_copies import restore_segments, storage_for
from alder_common.backup.staging import staged
from alder_common.backup.store import BackupStore
from alder_common.backup.transfer import Tell, download
from alder_log.offline import rewriting
from controller.alerts.edits import restarted
from controller.changes import Change, PutCollection, PutJob, PutNode
from controller.store import CatalogStore
from leaf.node import restored


def restore(
    store: BackupStore,
    wanted: str | None,
    data: Path,
    only: Sequence[str],
    to: Mapping[str, PositionVector],
    as_of_backup: bool,
    tell: Tell,
    storage: str = "",
) -> Plan:
    """Restores a backup into the data directory ``data``.

    ``wanted`` is the backup's id, or None for the newest backup. ``storage`` is the object storage
    of the restored server, if it needs one. Raises AlderError and OSError.
    """
    backup_id = store.find(wanted)
    plan = plan_of(store.manifest(backup_id), only, to, _before(store, backup_id))
    target = storage_for(plan.parts, store, storage)
    with staged(data, plan) as built:
        asyncio.run(
            download(plan.parts, lambda one: asyncio.to_thread(store.chunk, one), built, tell)
        )
        if LOG in plan.owners:
            for topic, ends in plan.cut.items():
                rewriting.cut(built / LOG, topic, ends)
        if CATALOG in plan.owners:
            _prepare_catalog(built / CATALOG_FILE, plan)
        # A log in Kafka is not part of the backup, and may have newer records.
        _prepare_shards(built, plan, (plan.whole and LOG in plan.owners) or as_of_backup, tell)
        if target is not None:
            asyncio.run(restore_segments(plan.parts, store, target, built, tell))
    return plan


def _before(store: BackupStore, backup_id: str) -> Iterator[BackupManifest]:
    """Yields the readable backups that are older than ``backup_id``, newest first."""
    ids = store.ids()
    for earlier in reversed(ids[: ids.index(backup_id)]):
        with suppress(AlderError):
            yield store.manifest(earlier)


def _prepare_shards(built: Path, plan: Plan, as_of_backup: bool, tell: Tell) -> None:
    shards = [part for part in plan.parts if part.topic]
    for number, part in enumerate(shards, 1):
        tell(f"preparing shard {number} of {len(shards)}")
        path = built / part.directory
        if part.generation:
            restored.note_generation(path, part.generation)
        if not as_of_backup:
            # The log that this shard will read may have grown since the backup.
            restored.wait_for_sources(path, PositionVector.from_proto(part.positions))
        elif not plan.backup.topics[part.topic].paused:
            restored.wait_for_positions(path, plan.ends[part.topic])


def _prepare_catalog(path: Path, plan: Plan) -> None:
    with closing(CatalogStore(path)) as catalog:
        state = catalog.load()
        # The original nodes may still be running, and a restored copy must not send rows to them.
        # Clearing the addresses is safe because every heartbeat registers them again.
        changes: list[Change] = [
            PutNode(replace(node, address="")) for node in state.snapshot.nodes.values()
        ]
        changes += [
            PutCollection(_restored(one, plan)) for one in state.snapshot.collections.values()
        ]
        changes += [
            PutJob(_cancelled(job, plan.backup.created_us))
            for job in state.jobs.values()
            if not job.has_ended
        ]
        # The restored log may end before the position of an alert.
        changes += [restarted(alert, state) for alert in state.alerts.values()]
        catalog.commit(state, changes)


def _restored(collection: Collection, plan: Plan) -> Collection:
    """Adjusts a collection's catalog entry to match the restored data.

    Replicas that were being moved between leaves are not in the backup, so they are removed from
    the entry. These replicas are not marked as dropped. Their move may have finished after the
    backup, and they may be serving queries by now.
    """
    collection = _without_skips_after(collection, plan.cut.get(collection.log_topic, {}))
    restore_id = secrets.randbits(62) if LOG in plan.owners else collection.restore_id
    return replace(collection, in_transit=(), restore_id=restore_id)


def _cancelled(job: Job, at_us: int) -> Job:
    """Cancels a job, such as a rebalance, that was still unfinished when the backup was taken.

    Each operation of the job is marked as either completed or rolled back. In both cases, the
    replicas that were serving queries at the time of the backup are kept.
    """
    operations = tuple(
        replace(one, step=Step.DONE)
        if one.step in (Step.DRAINING, Step.DROPPING, Step.DONE)
        else replace(one, step=Step.UNDONE, detail="a backup was restored")
        for one in job.operations
    )
    return replace(job, operations=operations, state=JobState.CANCELLED, ended_us=at_us)


def _without_skips_after(collection: Collection, ends: Mapping[int, int]) -> Collection:
    """Removes the catalog's entries for skipped offsets beyond the end of the restored log.

    The catalog lists the offsets that a user skipped with `seek`. If the restored log ends before
    such offsets, new records will reuse them, and these new records must not be skipped.
    """

    def clipped(partition: SourcePartition) -> SourcePartition:
        end = ends.get(partition.partition)
        if end is None:
            return partition
        skipped = (
            SkippedRange(one.begin, min(one.end, end))
            for one in partition.skipped
            if one.begin < end
        )
        return replace(
            partition, begin_offset=min(partition.begin_offset, end), skipped=tuple(skipped)
        )

    sources = (
        replace(one, partitions=tuple(map(clipped, one.partitions)))
        if one.url == LOG_SOURCE
        else one
        for one in collection.sources
    )
    return replace(collection, sources=tuple(sources))
