"""Reads the log's blocks from object storage.

Every failure is UNAVAILABLE, never CORRUPT, because a wrong bucket looks like a lost object.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import takewhile
from operator import attrgetter
from typing import Final

from alder.common_errors import corrupt, unavailable
from alder.errors import AlderError, Reason
from alder.v1.storage_pb2 import LogObject
from alder_common.backup.store import LOG_OBJECTS, BackupStore
from alder_common.lru import LruCache
from alder_common.tasks.daemon_threads import DaemonThreads
from alder_common.telemetry.metrics import Cache
from alder_log import block as blocks
from alder_log.archive.log_objects import Stored, blocks_from, pages_of
from alder_log.place import ReadRange
from alder_log.records import read_blocks

_WINDOW_BYTES: Final = 4 << 20
"""Objects are fetched and cached in parts of this size."""
_CACHE_BYTES: Final = 64 << 20
_THREADS: Final = 64
_ADVICE: Final = "copy it back from a backup, or go on without it by `alder storage give-up`"


class ArchiveReader:
    """Methods block and are thread-safe, except for :meth:`run`. They raise AlderError."""

    def __init__(self, store: BackupStore) -> None:
        self.store: Final = store
        self._windows: LruCache[tuple[str, int], bytes] = LruCache(_CACHE_BYTES, Cache.LOG_OBJECTS)
        self._threads = DaemonThreads(_THREADS, "log-archive")

    def close(self) -> None:
        """Drops the calls that have not begun."""
        self._threads.shutdown()

    async def run[T](self, call: Callable[[], T]) -> T:
        """Runs a call on threads of its own, so that a hanging store holds up no local read."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)
        except OSError as error:
            where = error.filename or self.store.location
            raise unavailable(f"{where} can't be used ({error.strerror})") from error

    def read(self, one: LogObject, wanted: ReadRange) -> memoryview:
        """Like ``LogStorage.read``, within one object."""
        topic, partition, offset, end, size_bytes_max = wanted
        following = (
            (blocks.block_key(topic.key, partition, first), value)
            for first, value in takewhile(lambda block: block[0] < end, self.blocks(one, offset))
        )
        with self._reading(one):
            return read_blocks(topic.name, partition, following, offset, size_bytes_max)

    def blocks(self, one: LogObject, offset: int = 0) -> Iterator[Stored]:
        """Yields the blocks of an object, from the one that has ``offset``."""
        for first, value in self._from_page(one, "offset", offset):
            if first + blocks.header_of(value)[0] > offset:
                yield first, value

    def first_after(self, objects: Sequence[LogObject], moment_us: int) -> int | None:
        """The offset of the first record after a time; None if these objects have none."""
        at = bisect_right(objects, moment_us + 1, key=attrgetter("end_us"))
        if at == len(objects):
            return None
        if objects[at].first_us > moment_us:
            return objects[at].begin
        for first, value in self._from_page(objects[at], "first_us", moment_us):
            records, first_us = blocks.header_of(value)
            if first_us + records > moment_us + 1:
                return first + max(0, moment_us + 1 - first_us)
        return objects[at].end

    def read_range(self, name: str, begin: int, end: int) -> bytes:
        """Reads a part of an object as it is, for a backup."""
        try:
            return self.store.objects.get_range(f"{LOG_OBJECTS}/{name}", begin, end)
        except FileNotFoundError as error:
            raise unavailable(
                f"{self.store.location} has lost {LOG_OBJECTS}/{name}; {_ADVICE}"
            ) from error

    def _from_page(self, one: LogObject, column: str, value: int) -> Iterator[Stored]:
        with self._reading(one):
            pages = pages_of(one.size_bytes, read := partial(self._range, one))
            first = max(0, int(pages[column].searchsorted(value, "right")) - 1)
            yield from blocks_from(pages, first, read)

    def _range(self, one: LogObject, begin: int, end: int) -> bytes:
        starts = range(begin - begin % _WINDOW_BYTES, end, _WINDOW_BYTES)
        return b"".join(
            memoryview(self._window(one, at))[max(0, begin - at) : end - at] for at in starts
        )

    def _window(self, one: LogObject, begin: int) -> bytes:
        if (data := self._windows.get((one.sha256, begin))) is None:
            end = min(begin + _WINDOW_BYTES, one.size_bytes)
            data = self.store.objects.get_range(f"{LOG_OBJECTS}/{one.sha256}", begin, end)
            if len(data) != end - begin:
                raise corrupt("it is truncated")
            self._windows.put((one.sha256, begin), data, len(data))
        return data

    @contextmanager
    def _reading(self, one: LogObject) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError as error:
            raise self.failure(one, "the store has no such object") from error
        except AlderError as error:
            if error.reason is not Reason.CORRUPT:
                raise
            self._windows.clear()  # The next attempt may get the right bytes.
            raise self.failure(one, error.message) from error

    def failure(self, one: LogObject, cause: str) -> AlderError:
        """The error for an object that is lost or damaged."""
        return unavailable(
            f"the records {one.begin} to {one.end - 1} of a partition of the log are in "
            f"{self.store.location}/{LOG_OBJECTS}/{one.sha256}, which can't be read: {cause}; "
            f"{_ADVICE}"
        )


def object_at(objects: Sequence[LogObject], offset: int) -> LogObject | None:
    """The last object that begins at or before an offset."""
    at = bisect_right(objects, offset, key=attrgetter("begin"))
    return objects[at - 1] if at else None
