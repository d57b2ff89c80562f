"""Deletes old backups at the user's request, and the chunks that only they needed."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.manifest import chunks_of, objects_of
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import MANIFESTS, BackupStore


@dataclass(frozen=True, slots=True)
class Inventory:
    """The backups of a store, oldest first.

    ``complete`` has those whose chunks all exist. ``problems`` has an error for each other one.
    """

    ids: Sequence[str]
    complete: Mapping[str, BackupManifest]
    problems: Mapping[str, AlderError]


@dataclass(frozen=True, slots=True)
class Pruned:
    """The ids of the deleted and the kept backups, and the size of the deleted chunks."""

    deleted: Sequence[str]
    kept: Sequence[str]
    freed_bytes: int


def inventory(store: BackupStore, tell: Callable[[str], None] = lambda _: None) -> Inventory:
    """Reads all manifests, and checks that their chunks exist. Raises AlderError and OSError."""
    complete, problems = {}, {}
    ids, sizes = store.ids(), store.chunk_sizes()
    for number, backup_id in enumerate(ids, 1):
        tell(f"reading manifest {number} of {len(ids)}")
        try:
            one = store.manifest(backup_id)
        except FileNotFoundError:  # Another command has pruned it meanwhile.
            continue
        except AlderError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
            problems[backup_id] = error
            continue
        lacking = sum(sizes.get(chunk.sha256) != chunk.size_bytes for chunk in chunks_of(one.parts))
        lacking += len(store.lacking(objects_of(one.parts)))
        if lacking:
            why = f"backup {backup_id} is incomplete: it lacks {lacking} of its chunks"
            problems[backup_id] = AlderError(Reason.CORRUPT, why)
        else:
            complete[backup_id] = one
    return Inventory([one for one in ids if one in complete or one in problems], complete, problems)


def expired(found: Inventory, keep: int, since_us: int | None) -> Sequence[str]:
    """Returns the ids of the backups that are older than all backups that must be kept.

    Those are the newest ``keep`` complete backups, and all that were created since ``since_us``. A
    damaged backup does not count, so it never displaces one that can be restored.
    """
    wanted = set(list(found.complete)[-keep:])
    if since_us is not None:
        wanted |= {name for name, one in found.complete.items() if one.created_us >= since_us}
    return found.ids[: min(map(found.ids.index, wanted), default=0)]


def prune_backups(
    store: BackupStore,
    keep: int,
    since_us: int | None = None,
    *,
    dry_run: bool = False,
    tell: Callable[[str], None] = lambda _: None,
) -> Pruned:
    """Deletes the backups that :func:`expired` selects, and then all chunks that nothing needs.

    Backups and regular checkpoints may be written meanwhile. After an interruption, the next call
    deletes the rest. Raises AlderError and OSError.
    """
    if keep < 1:
        raise invalid(f"at least 1 backup must be kept, not {keep}")
    found = inventory(store, tell)
    if not found.complete:
        raise invalid(
            f"{store.location} has no complete backup, so nothing is pruned; check the location "
            "with `alder backup list`"
        )
    for error in found.problems.values():
        # A backup in the format of a later release may be intact, and its chunks are unknown.
        if error.reason is not Reason.CORRUPT:
            raise error
    old = expired(found, keep, since_us)
    freed_bytes = 0
    if not dry_run:
        for backup_id in old:
            store.delete_manifest(backup_id, MANIFESTS)
        freed_bytes = Pruner(store).delete_all_unused(tell)
    return Pruned(old, found.ids[len(old) :], freed_bytes)
