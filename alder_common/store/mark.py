"""The sync mark: a small file in a store that records how much data was durable.

RocksDB treats a truncated write-ahead log or manifest as the result of a crash, and silently opens
with less data than it had. It also keeps writing to files that were deleted. The mark detects both
cases. The mark is written after each sync, but is not synced itself: a crash may leave an older
mark, which is still a valid lower bound. A store without a readable mark is not checked.
"""

import os
import struct
import threading
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from alder_common.store.failures import FIRST_FILE, damaged, gone
from alder_common.store.opening import open_manifest

MARK_FILE: Final = "SYNCED"
_VERSION: Final = 1
_MARK: Final = struct.Struct("<BQQ32s")
"""Format version, RocksDB sequence number, size and name of the manifest. A CRC-32 follows."""


class StoreMark:
    """A small file that records how much of a RocksDB store was synced, to detect later data loss.

    Thread-safe. Methods raise OSError if files can't be read.
    """

    def __init__(self, store: Path, kept_open: bool) -> None:
        """Reads the mark file. Call this before RocksDB opens the store.

        If ``kept_open`` is True, the mark file stays open between updates. Use this for stores that
        sync often.

        Raises AlderError(CORRUPT) if RocksDB's manifest is shorter than the mark says. Such a store
        must not be opened, because RocksDB would delete the data files that the manifest no longer
        lists.
        """
        self._store = store
        self._kept_open = kept_open
        self._descriptor: int | None = None
        self._lock = threading.Lock()
        self._write, self._size_bytes, name = _read(store / MARK_FILE)
        self._manifest = store / name
        self._inode = 0
        if name:
            self.check_manifest()

    def check_manifest(self) -> None:
        """Raises AlderError(CORRUPT) if the manifest of the closed store is too short."""
        with suppress(FileNotFoundError):
            if (found := self._manifest.stat().st_size) < self._size_bytes:
                name = self._manifest.name
                raise damaged(
                    self._store,
                    f"{name} was truncated: it has {found} bytes, and had {self._size_bytes}",
                )

    def check(self, last_write: int) -> None:
        """Raises AlderError(CORRUPT) if the opened store lacks a write that was synced."""
        if last_write < self._write:
            raise damaged(self._store, "its write-ahead log lacks writes that were synced to disk")
        self.note_place()
        self._follow_manifest()
        self.note(last_write)

    def note_place(self) -> None:
        """Remembers the store's directory, for :meth:`check_in_place`."""
        self._inode = self._store.stat().st_ino

    def note(self, write: int) -> None:
        """Marks all writes up to the sequence number ``write`` as durable.

        Raises AlderError(UNAVAILABLE) if the store's directory is gone.
        """
        with self._lock:
            if not self._is_manifest_unchanged():
                self.check_in_place()
                self._follow_manifest()
            self._write = max(self._write, write)
            mark = _MARK.pack(_VERSION, self._write, self._size_bytes, self._manifest.name.encode())
            with suppress(OSError):  # the older mark stays
                self._put(mark + _checksum(mark))

    def check_in_place(self) -> None:
        """Raises AlderError(UNAVAILABLE) if the store's directory was removed or replaced."""
        if not (self._store / FIRST_FILE).exists() or self._store.stat().st_ino != self._inode:
            raise gone(self._store)

    def close(self) -> None:
        """Closes the file."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)

    def _is_manifest_unchanged(self) -> bool:
        try:
            found = self._manifest.stat()
        except FileNotFoundError:
            return False
        return (found.st_ino, found.st_size) == (self._manifest_inode, self._size_bytes)

    def _follow_manifest(self) -> None:
        with open_manifest(self._store) as file:
            found = os.fstat(file.fileno())
            # RocksDB may be between its write and its own sync.
            os.fsync(file.fileno())
        self._manifest, self._manifest_inode = Path(file.name), found.st_ino
        self._size_bytes = found.st_size

    def _put(self, data: bytes) -> None:
        if self._descriptor is None:
            self._descriptor = os.open(self._store / MARK_FILE, os.O_WRONLY | os.O_CREAT, 0o644)
        try:
            os.pwrite(self._descriptor, data, 0)
        finally:
            if not self._kept_open:
                self.close()


def _read(path: Path) -> tuple[int, int, str]:
    with suppress(FileNotFoundError):
        data = path.read_bytes()
        mark = data[: _MARK.size]
        if data[_MARK.size : _MARK.size + 4] == _checksum(mark) and mark[0] == _VERSION:
            _, write, size_bytes, name = _MARK.unpack(mark)
            return write, size_bytes, name.rstrip(b"\0").decode()
    return 0, 0, ""


def _checksum(mark: bytes) -> bytes:
    return zlib.crc32(mark).to_bytes(4, "little")
