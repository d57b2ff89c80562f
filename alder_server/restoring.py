"""Restores a backup or restore points, and prepares the log, catalog and shards for startup."""

import asyncio
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from copy import copy
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from alder.catalog.identity import ServerIdentity, new_server_name
from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange, SourcePartition
from alder.common_errors import invalid
from alder.errors import AlderError
from alder.states.jobs import Job, JobState, Step
from alder.v1.backup_pb2 import BackupManifest, CheckpointPart
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup.claims import claimed
from alder_common.backup.manifest import CATALOG, CATALOG_FILE, LOG, chunks_of, objects_of
from alder_common.backup.ownership import Ownership
from alder_common.backup.plan import Plan, plan_of
from alder_common.backup.segment_copies import restore_objects, storage_for
from alder_common.backup.staging import staged
from alder_common.backup.store import BackupStore
from alder_common.backup.transfer import Tell, download
from alder_log.archive.reader import ArchiveReader
from alder_log.offline import from_archive, rewriting
from alder_log.storage import LogStorage
from alder_server.saving.composing import Composed, Composer
from alder_server.saving.contents import shard_folders
from alder_server.saving.forking import check_objects, needed_objects
from alder_server.saving.whole_commits import check_commits_known
from controller import promotion
from controller.alerts.edits import restarted
from controller.changes import (
    CatalogState,
    Change,
    PutCollection,
    PutJob,
    PutNode,
    RemoveCollection,
)
from controller.store import CatalogStore
from leaf.node import restored
from upgrade.catalog import open_catalog


@dataclass(frozen=True, slots=True)
class Request:
    """What to restore.

    ``backup_id`` names a backup. ``at_us`` and ``server`` choose among restore points. With none of
    them, the newest state is restored. ``storage`` is the object storage of the restored server.
    """

    backup_id: str | None = None
    at_us: int | None = None
    server: str = ""
    only: Sequence[str] = ()
    to: Mapping[str, PositionVector] = field(default_factory=dict)
    as_of_backup: bool = False
    storage: str = ""


class Restored(NamedTuple):
    """``original`` is the server whose restore points were used; empty for a backup."""

    plan: Plan
    original: str
    notes: Sequence[str]


def restore(store: BackupStore, data: Path, request: Request, tell: Tell) -> Restored:
    """Restores a server into the data directory ``data``. Raises AlderError and OSError."""
    plan_for, composed = _chosen(store, request)
    plan, notes = plan_for(request.only), composed.notes if composed else []
    target = storage_for(plan.parts, store, request.storage)
    # Without its log, a catalog goes on as the server that it was.
    is_new = {CATALOG, LOG} <= {*plan.owners}
    identity = ServerIdentity(new_server_name(), True, target is not None) if is_new else None
    with staged(data, plan) as built, closing(ArchiveReader(store)) as archive:
        asyncio.run(
            download(plan.parts, lambda one: asyncio.to_thread(store.chunk, one), built, tell)
        )
        if LOG in plan.owners:
            if composed:
                from_archive.create(built / LOG, composed.logs)
            if request.to:
                check_commits_known(composed.logs if composed else {}, request.to)
                rewriting.check_whole_commits(built / LOG, plan.cut)
            for topic, ends in plan.cut.items():
                rewriting.cut(built / LOG, topic, ends, archive)
            if target is None and any(objects_of(plan.parts)):
                from_archive.fetch_all(built / LOG, archive)
        if CATALOG in plan.owners:
            with closing(open_catalog(built / CATALOG_FILE)) as catalog:
                if composed:
                    catalog.fill(composed.catalog)
                state = _prepare_catalog(catalog, plan, identity)
            snapshot = state.snapshot
            notes += filter(
                None, [*_connector_notes(snapshot, plan), promotion.held_message(state)]
            )
        # A log in Kafka is not part of the backup, and may have newer records.
        is_complete = (plan.whole and LOG in plan.owners) or request.as_of_backup
        _prepare_shards(built, plan, is_complete, tell)
        if target is not None:
            name = identity.name if identity else ""
            pinning = restore_objects(plan.parts, store, target, built, tell, name, bool(composed))
            if lost := asyncio.run(pinning):
                notes.append(f"the store has lost {len(lost)} objects; see `alder storage give-up`")
            if identity:
                went_back = bool(request.at_us or request.to or request.backup_id)
                record = OwnerRecord(went_back=went_back)
                Ownership(target, built, "", "").advance(name, lambda new: new.MergeFrom(record))
                if target.url == store.url:
                    asyncio.run(_hand_over(store, snapshot, plan_for(()).parts, tell))
    return Restored(plan, plan.backup.run if composed else "", notes)


def fork(store: BackupStore, data: Path) -> tuple[str, str]:
    """Gives a stopped server a new name, as a restore would. Raises AlderError.

    Returns the name, and a note on what the server holds back until it is promoted, if anything.
    """
    if not ((data / CATALOG_FILE).exists() and (data / LOG).is_dir()):
        raise invalid(f"{data} must contain both {LOG} and {CATALOG_FILE}; is it the right one?")
    identity = ServerIdentity(new_server_name(), True, True)
    # The log's lock shows whether the server still runs.
    with (
        closing(LogStorage(data / LOG)) as log,
        closing(open_catalog(data / CATALOG_FILE)) as catalog,
    ):
        state = catalog.load()
        parts = list(needed_objects(data, log, state.snapshot))
        check_objects(store, data, parts)
        # Until the fork has started, only these pins keep the original from deleting its objects.
        asyncio.run(
            restore_objects(parts, store, store, data, lambda _: None, identity.name, False)
        )
        renamed = (
            PutCollection(replace(one, restore_id=secrets.randbits(62)))
            for one in state.snapshot.collections.values()
        )
        changes = [*_without_addresses(state), *renamed, *promotion.hold(state, identity)]
        state = catalog.commit(state, changes)
        Ownership(store, data, "", "").advance(identity.name)
    return identity.name, promotion.held_message(state)


def _connector_notes(snapshot: Snapshot, plan: Plan) -> Iterator[str]:
    """A connector keeps only its newest state, which is lost with the records that it describes."""
    for collection in (one for one in snapshot.collections.values() if one.name in plan.cut):
        for source in collection.sources:
            if source.kind.is_connector and not source.kind.is_database:
                fate = "stops" if source.kind.is_lake else "reads its files again, as duplicates"
                name = f"{collection.name}/{source.name}"
                yield f"if --to has removed rows of {name}, that source {fate}"


def _chosen(
    store: BackupStore, request: Request
) -> tuple[Callable[[Sequence[str]], Plan], Composed | None]:
    """Returns a function that plans the restore of some parts, and the points if they are used."""
    composer = None if request.backup_id else Composer(store)
    if composer and (request.at_us or request.server or composer.has_points):
        composed = composer.compose(request.at_us, request.server)
        manifest, to = composed.manifest, {**composed.to, **request.to}
        own = (one for one in _before(store, None) if one.server in ("", manifest.run))
        newest = next(own, BackupManifest())
        # A backup is newer only if it came between the last round of saving and a crash.
        if request.at_us or request.server or newest.created_us <= manifest.created_us:
            if newest.backup_id:
                composed.notes.append(f"to restore the newest backup, add --id {newest.backup_id}")
            earlier = partial(composer.earlier, composed, request.to)
            return lambda only: plan_of(manifest, only, to, earlier()), composed
    backup = store.manifest(backup_id := store.find(request.backup_id))

    def plan_for(only: Sequence[str]) -> Plan:
        older = (_with_names_of(backup, other) for other in _before(store, backup_id))
        return plan_of(backup, only, request.to, older)

    return plan_for, None


def _with_names_of(backup: BackupManifest, older: BackupManifest) -> BackupManifest:
    """The shards of an older backup, under the names that their collections have in ``backup``."""
    names = {Path(part.directory).parent.name: part.topic for part in backup.parts if part.topic}
    renamed = copy(older)
    for part in renamed.parts:
        part.topic = names.get(Path(part.directory).parent.name, "")
    return renamed


async def _hand_over(
    store: BackupStore, snapshot: Snapshot, parts: Sequence[CheckpointPart], tell: Tell
) -> None:
    """Makes the restored shards the first checkpoints of the new server.

    So it can be restored in turn, and a leaf that was not restored fetches its shards by itself.
    """
    by_directory = {part.directory.partition("/")[2]: part for part in parts if part.topic}
    found = {}
    for one in snapshot.collections.values():
        for folder, shard in shard_folders(snapshot, [one]):
            directory = f"{one.directory_name}/{shard.shard}"
            if part := by_directory.get(directory):
                found[folder] = BackupManifest(
                    backup_id=store.next_id(folder),
                    revision=snapshot.revision,
                    server=snapshot.identity.name,
                    parts=[part],
                )
                found[folder].parts[0].directory = directory

    def complete() -> None:
        for folder, manifest in found.items():
            store.put_manifest(manifest, folder)

    shards = list(by_directory.values())
    names = [one.sha256 for one in (*chunks_of(shards), *objects_of(shards))]
    async with claimed(store.objects, names, complete, tell):
        await asyncio.to_thread(store.recovered_but, objects_of(shards))


def _before(store: BackupStore, backup_id: str | None) -> Iterator[BackupManifest]:
    """Yields the readable backups that are older than ``backup_id``, or all, newest first."""
    ids = store.ids()
    for earlier in reversed(ids[: ids.index(backup_id)] if backup_id else ids):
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


def _prepare_catalog(
    catalog: CatalogStore, plan: Plan, identity: ServerIdentity | None
) -> CatalogState:
    state = catalog.load()
    changes = _without_addresses(state)
    changes += [
        # The transaction or session of a private collection has ended.
        RemoveCollection(name)
        if collection.is_private
        else PutCollection(_restored(collection, plan))
        for name, collection in state.snapshot.collections.items()
    ]
    changes += [
        PutJob(_cancelled(job, plan.backup.created_us))
        for job in state.jobs.values()
        if not job.has_ended
    ]
    # The restored log may end before the position of an alert.
    changes += [restarted(alert, state) for alert in state.alerts.values()]
    changes += promotion.hold(state, identity or state.snapshot.identity)
    return catalog.commit(state, changes)


def _without_addresses(state: CatalogState) -> list[Change]:
    """The original nodes may still run, and a copy must not send rows to them.

    Clearing the addresses is safe because every heartbeat registers them again.
    """
    return [PutNode(replace(node, address="")) for node in state.snapshot.nodes.values()]


def _restored(collection: Collection, plan: Plan) -> Collection:
    """Adjusts a collection's catalog entry to match the restored data.

    Replicas that were being moved between leaves are not in the backup, so they are removed from
    the entry. These replicas are not marked as dropped. Their move may have finished after the
    backup, and they may be serving queries by now.
    """
    cut = plan.cut.get(collection.log_topic, {})
    collection = _without_skips_after(collection, cut)
    # Otherwise queries would wait for rows that the log no longer has.
    ends = (min(end, cut.get(number, end)) for number, end in enumerate(collection.initial_ends))
    collection = replace(collection, initial_ends=tuple(ends))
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
