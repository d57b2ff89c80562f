"""Copies segments from one object store to another, for backups and restores."""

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
from alder_common.backup.manifest import objects_of
from alder_common.backup.pins import RESTORED, RESTORED_PIN_FILE, write_pin
from alder_common.backup.store import SEGMENTS, BackupStore, mapped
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
                f"{SEGMENTS}/{segment.sha256} is damaged in the store that it is copied from; "
                "replace it with an intact copy"
            )
        await asyncio.to_thread(target.put_segment, segment.sha256, mapped(file))


def storage_for(
    parts: Sequence[CheckpointPart], backups: BackupStore, storage: str
) -> BackupStore | None:
    """The object storage of a server that is being restored; None if it needs none.

    Raises AlderError(INVALID_ARGUMENT) unless ``storage`` names it, or it has the backups.
    """
    originals = {part.storage for part in parts if part.objects}
    if not originals:
        return None
    if not storage and (others := sorted(originals - {backups.url})):
        raise invalid(
            f"the backed-up server kept its old segments in {others[0]}; add --storage with the "
            f"store that the restored server will use: that one, {backups.url}, or a new one"
        )
    return BackupStore(storage) if storage else backups


async def restore_segments(
    parts: Sequence[CheckpointPart],
    backups: BackupStore,
    storage: BackupStore,
    root: Path,
    tell: Tell,
) -> None:
    """Pins the segments of the shards below ``root``, and copies those that ``storage`` lacks.

    Raises AlderError and OSError, and then leaves no pin.
    """

    async def read(segment: FileChunk, offset: int) -> bytes:
        key, end = f"{SEGMENTS}/{segment.sha256}", min(offset + CHUNK_BYTES, segment.size_bytes)
        try:
            return await asyncio.to_thread(backups.objects.get_range, key, offset, end)
        except FileNotFoundError as error:
            advice = "restore another backup with --id"
            raise corrupt(f"{backups.location}/{key} is missing; {advice}") from error

    pins = {f"{RESTORED}/{secrets.token_hex(8)}": part for part in parts if part.objects}
    try:
        for key, part in pins.items():
            (root / part.directory / RESTORED_PIN_FILE).write_text(key)
            await asyncio.to_thread(write_pin, storage, key, [one.sha256 for one in part.objects])
        lacking = await asyncio.to_thread(storage.lacking, objects_of(parts))
        copies = [(one, partial(copy_segment, one, partial(read, one), storage)) for one in lacking]
        await move_all(copies, tell)
    except BaseException:
        for key in pins:
            storage.objects.delete(key)
        raise
