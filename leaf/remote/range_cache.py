"""The disk cache of byte ranges of objects, which all processes of a leaf share.

A sparse file holds the cached blocks that begin in one region of an object, each at its offset.
There is no index: a block is cached if its bytes have the checksum that the directory lists. So a
hole, a torn write and a damaged file are all just misses, and nothing is synced.

Whole files are evicted, the least recently used first. Their total size, the limit and the counters
are in a small file that every process maps. A disk error only makes the cache miss.
"""

import fcntl
import mmap
import os
import threading
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from enum import IntEnum
from itertools import groupby
from pathlib import Path
from typing import Final

from leaf.format.segment_object import Layout

CACHE: Final = "cache"
"""The name of the cache's folder in a leaf's directory."""
REGION_BYTES: Final = 4 << 20
_SKIPPED_BYTES_MAX: Final = 64 << 10
"""Two blocks are read in one call if at most this much lies between them."""
_SUSPECT_DIGITS: Final = 15
_SHARED_FILE: Final = "COUNTERS"


class Counter(IntEnum):
    """The shared numbers."""

    SIZE_BYTES = 0
    SIZE_BYTES_MAX = 1
    HITS = 2
    MISSES = 3
    EVICTIONS = 4
    REQUESTS = 5
    FETCHED_BYTES = 6
    FAILURES = 7
    SUSPECT_NAME = 8
    """The first digits of the object whose read has failed last, plus one; 0 for none."""
    SUSPECT_OFFSET = 9
    HEADROOM_BYTES = 10
    """The part of the limit that only queries may fill."""


class RangeCache:
    """One process's access to the cache in a folder. Thread-safe; calls block on the disk."""

    def __init__(self, folder: Path) -> None:
        """Raises OSError."""
        self.folder: Final = folder
        folder.mkdir(parents=True, exist_ok=True)
        self._shared = os.open(folder / _SHARED_FILE, os.O_RDWR | os.O_CREAT, 0o600)
        self._lock = threading.Lock()
        size_bytes = 8 * len(Counter)
        with self._locked():
            if os.fstat(self._shared).st_size != size_bytes:
                # A write to a mapped hole would crash the process if the disk is full.
                os.pwrite(self._shared, bytes(size_bytes), 0)
        self._counters = memoryview(mmap.mmap(self._shared, size_bytes)).cast("q")
        self._oldest: list[tuple[int, str]] = []
        """Files with the time of their last use, as of the last listing, the oldest last."""

    def close(self) -> None:
        """Releases the shared file. No other call may follow."""
        with self._lock:
            os.close(self._shared)
            self._shared = -1

    def __getitem__(self, counter: Counter) -> int:
        return self._counters[counter]

    def count(self, counter: Counter, amount: int = 1) -> None:
        """Adds to a statistic. Without a lock, a simultaneous addition is rarely lost."""
        self._counters[counter] += amount

    def reset(self) -> None:
        """Sets the statistics to 0, and measures the files, as is needed after a crash."""
        with self._locked():
            for counter in Counter:
                self._counters[counter] = 0
            self._list()

    def limit_to(self, size_bytes: int, headroom_bytes: int = 0) -> None:
        """Sets the limit, and evicts what exceeds it."""
        with self._locked():
            self._counters[Counter.SIZE_BYTES_MAX] = size_bytes
            self._counters[Counter.HEADROOM_BYTES] = headroom_bytes
            self._free(0)

    def keep_only(self, names: Container[str]) -> None:
        """Removes all ranges of other objects. Raises OSError."""
        with self._locked():
            for _, file in self._list():
                if file.partition(".")[0] not in names:
                    self._remove(file)

    def note_suspect(self, name: str, offset: int) -> None:
        """Tells the process that checks objects that a read has failed."""
        self._counters[Counter.SUSPECT_OFFSET] = offset
        self._counters[Counter.SUSPECT_NAME] = int(name[:_SUSPECT_DIGITS], 16) + 1

    def suspect_among(self, names: Iterable[str]) -> dict[str, int]:
        """The object of the last failed read, if it is one of these, and the offset."""
        digits = f"{self[Counter.SUSPECT_NAME] - 1:0{_SUSPECT_DIGITS}x}"
        return {name: self[Counter.SUSPECT_OFFSET] for name in names if name.startswith(digits)}

    @property
    def free_bytes(self) -> int:
        """How much the cache can take without evicting anything."""
        return self[Counter.SIZE_BYTES_MAX] - self[Counter.SIZE_BYTES]

    @property
    def spare_bytes(self) -> int:
        """How much it may take of what no query has asked for."""
        return self.free_bytes - self[Counter.HEADROOM_BYTES]

    def get(self, layout: Layout, places: Sequence[int], is_used: bool) -> list[bytes | None]:
        """Reads ascending blocks; None for each miss. ``is_used`` protects them from eviction."""
        found: list[bytes | None] = []
        offset_of = layout.offsets.item
        for region, same in groupby(places, lambda place: offset_of(place) // REGION_BYTES):
            own = list(same)
            blocks: list[bytes | None] = []
            with suppress(OSError), self._opened(layout.name, region, os.O_RDONLY) as file:
                for near in _neighbours(layout, own):
                    begin, end = offset_of(near[0]), offset_of(near[-1] + 1)
                    data = os.pread(file, end - begin, begin - region * REGION_BYTES)
                    blocks += layout.blocks_in(data, begin, near)
                if is_used and any(blocks):
                    os.utime(file)
            found += blocks + [None] * (len(own) - len(blocks))
        return found

    def put(self, layout: Layout, places: range, data: bytes | memoryview, evicts: bool) -> None:
        """Caches the bytes of consecutive blocks.

        Without ``evicts``, they only take free space, and are the first to be evicted.
        """
        offsets, first = layout.offsets, places.start
        with suppress(OSError), self._locked():
            if len(data) > self[Counter.SIZE_BYTES_MAX]:
                return
            if evicts:
                self._free(len(data))
            if len(data) > self.free_bytes:
                return
            while first < places.stop:
                region, within = divmod(offsets.item(first), REGION_BYTES)
                end = min(int(offsets.searchsorted((region + 1) * REGION_BYTES)), places.stop)
                begin_at, end_at = offsets[[first, end]] - offsets[places.start]
                self._write(layout.name, region, within, memoryview(data)[begin_at:end_at], evicts)
                first = end

    def _write(self, name: str, region: int, offset: int, data: memoryview, is_used: bool) -> None:
        with self._opened(name, region, os.O_WRONLY | os.O_CREAT) as file:
            before = os.fstat(file)
            try:
                os.pwrite(file, data, offset)
            finally:
                self.count(Counter.SIZE_BYTES, _size_of(os.fstat(file)) - _size_of(before))
            if not is_used:
                used_ns = before.st_mtime_ns if before.st_size else 0
                os.utime(file, ns=(used_ns, used_ns))
                if not used_ns:
                    self._oldest.append((0, f"{name}.{region}"))

    def _free(self, size_bytes: int) -> None:
        is_listed = False
        while self.free_bytes < size_bytes and (self._oldest or not is_listed):
            if not self._oldest:
                self._oldest, is_listed = sorted(self._list(), reverse=True), True
                continue
            used_ns, file = self._oldest.pop()
            with suppress(FileNotFoundError):
                if is_listed or (self.folder / file).stat().st_mtime_ns == used_ns:
                    self._remove(file)
                    self.count(Counter.EVICTIONS)

    def _list(self) -> list[tuple[int, str]]:
        """Lists the files with the time of their last use, and corrects their total size."""
        files = {}
        with suppress(FileNotFoundError), os.scandir(self.folder) as entries:
            files = {one.name: one.stat() for one in entries if "." in one.name}
        self._counters[Counter.SIZE_BYTES] = sum(map(_size_of, files.values()))
        return [(status.st_mtime_ns, name) for name, status in files.items()]

    def _remove(self, file: str) -> None:
        size_bytes = _size_of((self.folder / file).stat())
        (self.folder / file).unlink()
        self.count(Counter.SIZE_BYTES, -size_bytes)

    @contextmanager
    def _opened(self, name: str, region: int, flags: int) -> Iterator[int]:
        file = os.open(f"{self.folder}/{name}.{region}", flags, 0o600)
        try:
            yield file
        finally:
            os.close(file)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with self._lock:
            fcntl.flock(self._shared, fcntl.LOCK_EX)
            try:
                yield
            finally:
                fcntl.flock(self._shared, fcntl.LOCK_UN)


def _neighbours(layout: Layout, places: Sequence[int]) -> Iterator[Sequence[int]]:
    """Divides ascending blocks into groups that are read together."""
    begin, offset_of = 0, layout.offsets.item
    if places[-1] - places[0] >= len(places):
        for at in range(1, len(places)):
            if offset_of(places[at]) - offset_of(places[at - 1] + 1) > _SKIPPED_BYTES_MAX:
                yield places[begin:at]
                begin = at
    yield places[begin:]


def _size_of(status: os.stat_result) -> int:
    return 512 * status.st_blocks
