"""Finds the objects that a stopped data directory needs, before it becomes a server of its own."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from alder.catalog.model import Snapshot
from alder.common_errors import conflict, ignoring
from alder.errors import Reason
from alder.v1.backup_pb2 import CheckpointPart
from alder_common.backup.manifest import LOG, leaf_folder, objects_of
from alder_common.backup.points import as_chunk
from alder_common.backup.store import DELETED, BackupStore, key_of
from alder_log.storage import LogStorage
from leaf.node import restored


def needed_objects(data: Path, log: LogStorage, snapshot: Snapshot) -> Iterator[CheckpointPart]:
    """The objects of the log and of each replica in ``data``. Raises AlderError."""
    for_log = (
        as_chunk(one)
        for topic in log.recover().topics
        for bounds, archived in zip(topic.bounds, topic.archived, strict=True)
        for one in archived.objects
        if one.end > bounds.begin
    )
    yield CheckpointPart(directory=LOG, objects=for_log)
    for collection in snapshot.collections.values():
        for replica in collection.fed_replicas():
            folder = f"{collection.directory_name}/{replica.shard}"
            directory = f"{leaf_folder(replica.leaf)}/{folder}"
            if (data / directory).is_dir():
                # The leaf builds a damaged replica again, and then needs none of its objects.
                with ignoring(Reason.CORRUPT):
                    objects = restored.objects_of(data / directory)
                    kept = (one for one in objects if one.sha256 not in collection.lost_objects)
                    yield CheckpointPart(directory=directory, objects=kept)


def check_objects(store: BackupStore, data: Path, parts: Sequence[CheckpointPart]) -> None:
    """Raises AlderError(CONFLICT) unless the store has all objects. Changes nothing."""
    absent = store.lacking(objects_of(parts))
    in_grace_period = store.objects.listing(DELETED) if absent else {}
    if lost := [one for one in absent if one.sha256 not in in_grace_period]:
        raise conflict(
            f"{store.url} lacks {len(lost):,} of the objects that {data} needs, such as "
            f"{key_of(lost[0])}, so it was not forked. If this is the right store, the original "
            "server has deleted them since. Restore into an empty directory instead, "
            f"with `alder backup restore {store.url} --data DIR`, and `--at TIME` for a past state"
        )
