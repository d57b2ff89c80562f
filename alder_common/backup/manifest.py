"""Encodes and decodes backup manifests: JSON with a format version and a checksum."""

import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final
from urllib.parse import quote

import orjson
from google.protobuf import json_format

from alder.common_errors import corrupt, unsupported
from alder.v1.backup_pb2 import BackupManifest, CheckpointPart, FileChunk
from alder_common.backup.checkpoints import CHECKPOINTS

BACKUP_FORMAT: Final = 3
"""Version 2 adds the segments in object storage, and version 3 the objects of the log."""
LOG: Final = "log"
CATALOG: Final = "catalog"
CATALOG_FILE: Final = "catalog.sqlite"
RESTORING: Final = "restoring"
"""The staging folder of a restore. A server refuses to start on a directory that has it."""
_TAKEN: Final = frozenset({LOG, CATALOG, CATALOG_FILE, RESTORING, CHECKPOINTS, ".", ".."})
_NAME: Final = re.compile(r"(?!\.\.?\Z)[^/\0]+")
SHA256: Final = re.compile(r"[0-9a-f]{64}")


def encode(manifest: BackupManifest) -> bytes:
    """Serializes a manifest for the backup store."""
    content = json_format.MessageToDict(manifest, preserving_proto_field_name=True)
    return orjson.dumps({"format": BACKUP_FORMAT, "sha256": _checksum(content), "backup": content})


def decode(data: bytes, where: str) -> BackupManifest:
    """The inverse of :func:`encode`. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    try:
        stored = orjson.loads(data)
        if stored["format"] > BACKUP_FORMAT:
            raise unsupported(
                f"{where} has format version {stored['format']}, but this version of Alder reads "
                f"only up to {BACKUP_FORMAT}; use the version that wrote it"
            )
        if stored["sha256"] != _checksum(stored["backup"]):
            raise ValueError("its checksum is wrong")
        manifest = BackupManifest()
        json_format.ParseDict(stored["backup"], manifest, ignore_unknown_fields=True)
        _check_names(manifest)
    except (ValueError, KeyError, TypeError, json_format.ParseError) as error:
        raise corrupt(f"{where} is damaged ({error}); use another backup") from error
    return manifest


def leaf_folder(node_id: str) -> str:
    """The folder name of a leaf in a restored directory: its id, escaped where necessary."""
    name = quote(node_id, safe=":@+")
    return f"leaf={name}" if name in _TAKEN else name


def owner(part: CheckpointPart) -> str:
    """Returns which component a manifest entry belongs to: the log, the catalog or a leaf.

    A leaf is identified by its folder name.
    """
    return part.directory.partition("/")[0] or CATALOG


def chunks_of(parts: Iterable[CheckpointPart]) -> Iterator[FileChunk]:
    """Yields the chunks of all files in the given manifest entries."""
    return (chunk for part in parts for file in part.files for chunk in file.chunks)


def objects_of(parts: Iterable[CheckpointPart]) -> Iterator[FileChunk]:
    """Yields the segments that the given manifest entries have in object storage."""
    return (one for part in parts for one in part.objects)


def size_bytes(parts: Iterable[CheckpointPart]) -> int:
    """The total size of all files in the given manifest entries."""
    return sum(chunk.size_bytes for chunk in chunks_of(parts))


def total_bytes(parts: Sequence[CheckpointPart]) -> int:
    """Like :func:`size_bytes`, with the segments in object storage."""
    return size_bytes(parts) + sum(one.size_bytes for one in objects_of(parts))


def _checksum(content: object) -> str:
    return hashlib.sha256(orjson.dumps(content, option=orjson.OPT_SORT_KEYS)).hexdigest()


def _check_names(manifest: BackupManifest) -> None:
    """Rejects path traversal: a forged manifest must not make a restore touch other files."""
    for part in manifest.parts:
        folders = part.directory.split("/") if part.directory else []
        for name in (*folders, *(file.name for file in part.files)):
            if not _NAME.fullmatch(name):
                raise ValueError(f"{name!r} is not a valid file name")
    for chunk in (*chunks_of(manifest.parts), *objects_of(manifest.parts)):
        if not SHA256.fullmatch(chunk.sha256):
            raise ValueError(f"{chunk.sha256!r} is not a valid chunk name")
        if chunk.folder not in ("", LOG):
            raise ValueError(f"{chunk.folder!r} is not a folder of objects")
