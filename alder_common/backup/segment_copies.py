"""Copies segments and objects of the log from one store to another, for backups and restores."""

import asyncio
import hashlib
import secrets
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from alder.common_errors import corrupt, invalid
from alder.v1.backup_pb2 import CheckpointPart, FileChunk
from alder_common.backup.checkpoints import CHUNK_BYTES
from alder_common.backup.claims import POLL_S
from alder_common.backup.manifest import objects_of
from alder_common.backup.pins import RESTORED, RESTORED_PIN_FILE, BeingPruned, write_pin
from alder_common.backup.store import DELETED, BackupStore, key_of, mapped
from alder_common.backup.transfer import Tell, move_all


async def copy_segment(
    segment: FileChunk, read: Callable[[int], Awaitable[bytes]], target: BackupStore
) -> None:
    """Copies a segment through a temporary file. ``read`` returns the chunk at an offset.

    Raises AlderError(CORRUPT) for a wrong checksum, and the errors of ``read`` and of the store.
    """
    checksum = hashlib.sha256()
    with tempfile.TemporaryFile() as file:
        for offset in range(0, segment.size_bytes, CHUNK_BYTES):
            data = await read(offset)
            await asyncio.to_thread(checksum.update, data)
            await asyncio.to_thread(file.write, data)
        if checksum.hexdigest() != segment.sha256:
            raise corrupt(
                f"{key_of(segment)} is damaged in the store that it is copied from; "
                "replace it with an intact copy"
            )
        await asyncio.to_thread(target.objects.put, key_of(segment), mapped(file))


def storage_for(
    parts: Sequence[CheckpointPart], backups: BackupStore, storage: str
) -> BackupStore | None:
    """The object storage of a server that is being restored; None if it needs none.

    Raises AlderError(INVALID_ARGUMENT) unless ``storage`` names it, or it has the backups.
    """
    if storage:
        return BackupStore(storage)
    if {part.storage for part in parts if part.storage} == {backups.url}:
        return backups
    # The log can come back to the disk, but a segment can't.
    if others := sorted({part.storage for part in parts if part.objects and part.topic}):
        raise invalid(
            f"the backed-up server kept its old segments in {others[0]}; add --storage with the "
            f"store that the restored server will use: that one, {backups.url}, or a new one"
        )
    return None


async def restore_objects(
    parts: Sequence[CheckpointPart],
    backups: BackupStore,
    storage: BackupStore,
    root: Path,
    tell: Tell,
    server: str,
    allows_loss: bool,
) -> list[FileChunk]:
    """Pins the objects of the parts below ``root``, and copies those that ``storage`` lacks.

    ``server`` begins the names of the pins. Returns the objects that neither store has, if it
    ``allows_loss``. Raises AlderError and OSError, and then leaves no pin.
    """

    async def read(one: FileChunk, offset: int) -> bytes:
        key = f"{DELETED}/{one.sha256}" if one.sha256 in deleted else key_of(one)
        end = min(offset + CHUNK_BYTES, one.size_bytes)
        return await asyncio.to_thread(backups.objects.get_range, key, offset, end)

    pins = {f"{RESTORED}/{server}{secrets.token_hex(8)}": part for part in parts if part.objects}
    try:
        for key, part in pins.items():
            (root / part.directory / RESTORED_PIN_FILE).write_text(key)
            await _pin(storage, key, [one.sha256 for one in part.objects], tell)
        lacking = await asyncio.to_thread(storage.recovered_but, objects_of(parts))
        deleted = await asyncio.to_thread(backups.objects.listing, DELETED) if lacking else {}
        absent = await asyncio.to_thread(backups.lacking, lacking)
        lost = {one.sha256: one for one in absent if one.sha256 not in deleted}
        if lost and not allows_loss:
            key = key_of(next(iter(lost.values())))
            raise corrupt(f"{backups.location}/{key} is missing; restore another backup with --id")
        copied = (one for one in lacking if one.sha256 not in lost)
        copies = [(one, partial(copy_segment, one, partial(read, one), storage)) for one in copied]
        await move_all(copies, tell)
    except BaseException:
        for key in pins:
            storage.objects.delete(key)
        raise
    return list(lost.values())


async def _pin(store: BackupStore, key: str, names: Sequence[str], tell: Tell) -> None:
    while True:
        try:
            return await asyncio.to_thread(write_pin, store, key, names)
        except BeingPruned:
            tell("waiting for a server that deletes unused objects")
            await asyncio.sleep(POLL_S)
