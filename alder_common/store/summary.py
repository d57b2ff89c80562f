"""The summary of a closed store: a small file with the results of the reads that its start needs.

With it, an idle store stays closed across restarts, until something else is read or written. Its
reads are used only while RocksDB's files are unchanged. The summary also takes a few writes, which
are applied when RocksDB is next opened, provided that RocksDB has had no other write since.
"""

import marshal
import os
import zlib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

SUMMARY_FILE: Final = "SUMMARY"
SIZE_BYTES_MAX: Final = 1 << 20
_NEW_FILE: Final = f"{SUMMARY_FILE}.new"
_VERSION: Final = b"\x01"
_MARSHAL_VERSION: Final = 2
_ROCKSDB_FILES: Final = (".sst", ".blob", ".log", "CURRENT")

Entries = list[tuple[bytes, bytes]]


class Unsummarizable(Exception):
    """The reads are too large, or the start would change the store."""


@dataclass(slots=True)
class Summary:
    """``sequence`` is RocksDB's last sequence number. ``files`` describes its files."""

    sequence: int
    files: list[tuple[str, int, int]] = field(default_factory=list)
    values: dict[tuple[str, bytes], bytes | None] = field(default_factory=dict)
    scans: dict[tuple[str, bytes, bytes | None], Entries] = field(default_factory=dict)
    writes: dict[tuple[str, bytes], bytes] = field(default_factory=dict)
    size_bytes: int = 0

    def count(self, key: bytes, value: bytes | None) -> None:
        """Counts an entry that is recorded. Raises Unsummarizable."""
        self.size_bytes += len(key) + len(value or b"")
        if self.size_bytes > SIZE_BYTES_MAX:
            raise Unsummarizable

    def put(self, family: str, key: bytes, value: bytes) -> None:
        """Adds a write, and forgets the scans that it would change."""
        self.writes[family, key] = self.values[family, key] = value
        for scanned, begin, end in list(self.scans):
            if scanned == family and begin <= key and (end is None or key < end):
                del self.scans[scanned, begin, end]

    def save(self, store: Path) -> None:
        """Replaces the file durably. Raises OSError."""
        content = self.sequence, self.files, self.values, self.scans, self.writes
        data = _VERSION + marshal.dumps(content, _MARSHAL_VERSION)
        with (store / _NEW_FILE).open("wb") as file:
            file.write(data + _checksum(data))
            file.flush()
            os.fsync(file.fileno())
        (store / _NEW_FILE).replace(store / SUMMARY_FILE)
        folder = os.open(store, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)


def load(store: Path) -> Summary | None:
    """The summary of a store; None if it has none or that is damaged. Raises OSError."""
    with suppress(FileNotFoundError):
        data = (store / SUMMARY_FILE).read_bytes()
        if data[:1] == _VERSION and data[-4:] == _checksum(data[:-4]):
            return Summary(*marshal.loads(data[1:-4]))
    return None


def remove(store: Path) -> None:
    """Removes the summary, which may have rows that are about to be erased. Raises OSError."""
    for name in (_NEW_FILE, SUMMARY_FILE):
        if os.path.lexists(store / name):
            (store / name).unlink()


def files_of(store: Path) -> list[tuple[str, int, int]]:
    """The name, size and modification time of each file with RocksDB's data. Raises OSError."""
    with os.scandir(store) as entries:
        own = [
            (one.name, one.stat())
            for one in entries
            if one.name.endswith(_ROCKSDB_FILES) or one.name.startswith("MANIFEST")
        ]
    return sorted((name, found.st_size, found.st_mtime_ns) for name, found in own)


def _checksum(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(4, "little")
