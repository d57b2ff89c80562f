"""The backup store: ``chunks/SHA256`` for content, ``manifests/ID.json`` for each backup.

A server with object storage also has old segments in ``segments/SHA256``, and its log in
``log/SHA256``.

Backups share chunks. A backup's manifest is written after its chunks, and the backup counts as
existing only from then on. Several commands may use a store concurrently. All calls block.
"""

import io
import mmap
import os
import re
import secrets
from collections.abc import Iterable
from typing import IO, Final

from alder.common_errors import corrupt, invalid
from alder.v1.backup_pb2 import BackupManifest, FileChunk
from alder_common.backup import manifest
from alder_common.backup.checkpoints import chunk_of
from alder_common.backup.objects import objects_at

CHUNKS: Final = "chunks"
MANIFESTS: Final = "manifests"
SEGMENTS: Final = "segments"
MARKER: Final = "STORAGE"
"""An object that every leaf writes, to notice a store that is no longer mounted."""
LOG_OBJECTS: Final = "log"
DELETED: Final = "deleted"
"""The folder for segments that only restore points need."""
_MANIFEST_NAME: Final = re.compile(r"(\d+-[0-9a-f]+)\.json")


class BackupStore:
    """The backups in a directory or a bucket. Methods raise OSError or AlderError."""

    def __init__(self, location: str, retries: int = 8, timeout_s: float = 0.0) -> None:
        self.location = location.rstrip("/")
        self.url = self.location if "://" in location else os.path.abspath(location)
        self.objects = objects_at(location, retries, timeout_s)

    def ids(self, folder: str = MANIFESTS) -> list[str]:
        """Returns the ids of the manifests in ``folder``, oldest first.

        The default folder has the manifests of all backups.
        """
        return ids_of(self.objects.listing(folder))

    def next_id(self, folder: str = MANIFESTS) -> str:
        """Generates an id for a new backup.

        The id contains a sequence number, which keeps backups in order even if a clock is wrong.
        The id ends with a random suffix, which distinguishes two backups that start at the same
        time.
        """
        return f"{max(map(_number, self.ids(folder)), default=0) + 1}-{secrets.token_hex(3)}"

    def find(self, wanted: str | None) -> str:
        """Resolves a full id or a backup number to an id. None selects the newest backup."""
        ids = self.ids()
        found = [one for one in ids if wanted in (one, str(_number(one)))]
        if wanted is None and ids:
            return ids[-1]
        if len(found) == 1:
            return found[0]
        if not ids:
            problem = "no backups; check the location"
        elif found:
            problem = f"the backups {' and '.join(found)}; name one of them"
        else:
            problem = f"no backup {wanted!r}; `alder backup list` shows the available ones"
        raise invalid(f"{self.location} has {problem}")

    def manifest(self, backup_id: str, folder: str = MANIFESTS) -> BackupManifest:
        """Reads the manifest of an existing backup."""
        key = f"{folder}/{backup_id}.json"
        return manifest.decode(self.objects.get(key), f"{self.location}/{key}")

    def put_manifest(self, backup: BackupManifest, folder: str = MANIFESTS) -> None:
        """Stores a backup's manifest, which completes the backup. Store all its chunks first."""
        self.objects.put(f"{folder}/{backup.backup_id}.json", manifest.encode(backup))

    def chunk_sizes(self) -> dict[str, int]:
        """Returns the size of each stored chunk, keyed by the chunk's name."""
        return {name: one.size_bytes for name, one in self.objects.listing(CHUNKS).items()}

    def segment_sizes(self) -> dict[str, int]:
        """Returns the size of each stored segment, keyed by its name."""
        return {name: one.size_bytes for name, one in self.objects.listing(SEGMENTS).items()}

    def lacking(self, objects: Iterable[FileChunk]) -> list[FileChunk]:
        """Returns those of the segments and log objects that are not stored."""
        wanted = {key_of(one): one for one in objects}
        for folder in {key.partition("/")[0] for key in wanted}:
            for name, listed in self.objects.listing(folder).items():
                if (one := wanted.get(f"{folder}/{name}")) and one.size_bytes == listed.size_bytes:
                    del wanted[key_of(one)]
        return list(wanted.values())

    def recovered_but(self, objects: Iterable[FileChunk]) -> list[FileChunk]:
        """Brings back those of the pinned objects that were deleted. Returns the lost ones."""
        absent = self.lacking(objects)
        deleted = self.objects.listing(DELETED) if absent else {}
        for one in (one for one in absent if one.sha256 in deleted):
            self.objects.move(f"{DELETED}/{one.sha256}", key_of(one))
        return self.lacking(absent) if deleted else absent

    def delete_manifest(self, backup_id: str, folder: str) -> None:
        """Deletes the manifest of a backup or a regular checkpoint. Its chunks are kept."""
        self.objects.delete(f"{folder}/{backup_id}.json")

    def has(self, chunk: FileChunk) -> bool:
        """True if a chunk is stored."""
        return self.objects.size(f"{CHUNKS}/{chunk.sha256}") == chunk.size_bytes

    def chunk(self, chunk: FileChunk) -> bytes:
        """Reads a chunk. Raises AlderError(CORRUPT) if it is missing or its checksum is wrong."""
        key = f"{CHUNKS}/{chunk.sha256}"
        advice = "replace it with an intact copy, or restore another backup with --id"
        try:
            data = self.objects.get(key)
        except FileNotFoundError as error:
            raise corrupt(f"{self.location}/{key} is missing; {advice}") from error
        if chunk_of(data) != chunk:
            raise corrupt(
                f"{self.location}/{key} is damaged; delete it, so that no later backup relies on "
                f"it, and {advice}"
            )
        return data

    def put_chunk(self, chunk: FileChunk, data: bytes) -> None:
        self.objects.put(f"{CHUNKS}/{chunk.sha256}", data)


def key_of(one: FileChunk) -> str:
    """Where a segment or an object of the log is stored."""
    return f"{one.folder or SEGMENTS}/{one.sha256}"


def mapped(file: IO[bytes]) -> memoryview:
    """The content of a written file, without a copy."""
    if isinstance(file, io.BytesIO):
        return file.getbuffer()
    file.flush()
    return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))


def ids_of(names: Iterable[str]) -> list[str]:
    """Extracts the ids from the file names of manifests, and sorts them oldest first."""
    found = map(_MANIFEST_NAME.fullmatch, names)
    return sorted((name[1] for name in found if name), key=lambda one: (_number(one), one))


def _number(backup_id: str) -> int:
    return int(backup_id.partition("-")[0])
