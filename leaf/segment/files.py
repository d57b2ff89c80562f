"""Manages the segments in a store: allocates their numbers, writes them and deletes them.

Each segment number is allocated once. A segment's blocks are deleted when the shard's manifest no
longer lists the segment and no reader still uses it. Python's garbage collector detects when the
last reader is gone, so snapshots need no reference counting of their own. Blocks that a crash
leaves behind are removed when the shard is next opened.

A new segment is written under a number that the manifest does not list yet. Its blocks are written
in small batches, because a large batch would hold the GIL and delay the shard's other writes. The
blocks bypass the write-ahead log; instead, they are flushed to disk before the commit that adds the
segment. Each segment has its own files, which are removed as soon as the segment is deleted.
"""

import threading
import weakref
from collections.abc import Iterable
from typing import Final

from alder.errors import AlderError
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.directory import entry_of
from leaf.format.segment_meta import Block
from leaf.remote.reading import ObjectStorage
from leaf.rows.tombstones import TombstoneBlock
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.segment.tombstone_runs import StoredRun, run_blocks

BATCH_BYTES_MAX: Final = 1 << 20


class BlockWriter:
    """Writes the blocks of a new segment, which the shard's manifest does not list yet.

    All writers of a store share ``lock``. To write a segment to RocksDB files of its own, the
    caller holds the lock for the whole segment, and flushes the store before and after writing.
    This keeps the blocks of a seal and of a concurrent segment merge in separate files.
    """

    def __init__(self, store: Store, segment: int, lock: threading.RLock) -> None:
        self.segment: Final = segment
        self._store = store
        self._lock = lock
        self._putting = threading.Lock()
        self._batch = store.batch()
        self._size_bytes = 0
        self.entries: Final[dict[bytes, bytes]] = {}
        """The directory's entry for each block so far, by key suffix."""

    def put(self, blocks: Iterable[Block]) -> None:
        """Writes blocks, in batches not much larger than BATCH_BYTES_MAX. Raises UNAVAILABLE."""
        prefix = keyspace.number_key(self.segment)
        with self._putting:
            for block in blocks:
                self._batch.put(block.family, prefix + block.suffix, block.value)
                self.entries[block.suffix] = entry_of(block.value)
                self._size_bytes += len(block.value)
                if self._batch.size_bytes >= BATCH_BYTES_MAX:
                    self._write()

    def finish(self) -> int:
        """Flushes all blocks to disk and returns their total size. Raises UNAVAILABLE."""
        self._write()
        flush_segments(self._store)
        return self._size_bytes

    def _write(self) -> None:
        with self._lock:
            self._store.write_unlogged(self._batch)
        self._batch = self._store.batch()


class SegmentFiles:
    """Creates, opens and deletes the segments of a shard. Thread-safe; calls may block on I/O."""

    def __init__(
        self,
        store: Store,
        name: str,
        cache: PageCache,
        number_next: int,
        storage: ObjectStorage | None = None,
    ) -> None:
        self.storage: Final = storage
        self._store = store
        self._name = name
        self._cache = cache
        self._number_next = number_next
        self._numbering = threading.Lock()
        self._writing = threading.RLock()
        self._unused: list[int] = []
        self.stored: Final[set[int]] = set()
        """The segments that have blocks in the store, apart from those being written."""
        self.objects: Final[dict[int, str]] = {}
        """The object of each of them that is in object storage."""
        self.removed = 0
        """How many segments have been deleted so far."""
        self.retired: frozenset[int] = frozenset()
        """The segments and runs that the manifest no longer lists, until they are deleted."""

    def new_number(self) -> int:
        """Allocates a segment number that has not been used since the replica was opened."""
        with self._numbering:
            number, self._number_next = self._number_next, self._number_next + 1
        return number

    def open(self, number: int) -> Segment:
        """Opens a stored segment. Raises AlderError(CORRUPT) if its metadata is damaged.

        The segment's blocks are scheduled for deletion when the returned object is
        garbage-collected.
        """
        segment = Segment(SegmentBlocks(self._store, self._name, number, self._cache, self.storage))
        self.watch(segment, number)
        return segment

    def watch(self, segment: Segment | StoredRun, number: int) -> None:
        """Schedules the blocks of a segment or run for deletion when it is garbage-collected."""
        self.stored.add(number)
        if location := segment.blocks.location:
            self.objects[number] = location.name
        weakref.finalize(segment, self._unused.append, number).atexit = False

    def writer(self, number: int) -> BlockWriter:
        """Creates a writer that stores a segment in steps. Other writes may run between steps."""
        return BlockWriter(self._store, number, self._writing)

    def write(self, number: int, blocks: Iterable[Block]) -> None:
        """Writes a whole segment to its own files. Raises AlderError(UNAVAILABLE)."""
        with self._writing:
            flush_segments(self._store)
            writer = self.writer(number)
            writer.put(blocks)
            writer.finish()

    def add_run(self, tombstones: TombstoneBlock) -> StoredRun:
        """Writes and opens a run, which is deleted once it is unused. Raises UNAVAILABLE."""
        number = self.new_number()
        try:
            self.write(number, run_blocks(tombstones))
            run = StoredRun(SegmentBlocks(self._store, self._name, number, self._cache))
        except BaseException:
            self.discard(number)
            raise
        self.watch(run, number)
        return run

    def retire(self, numbers: set[int]) -> None:
        """Notes that the manifest no longer lists these. Their last reader must still exist."""
        with self._numbering:
            self.retired |= numbers

    def discard(self, number: int) -> None:
        """Schedules the deletion of a segment that was written but never added to the manifest."""
        self.stored.add(number)
        self._unused.append(number)

    @property
    def has_unused(self) -> bool:
        """True if some segments are no longer used and wait for :meth:`collect` to delete them."""
        return bool(self._unused)

    def collect(self) -> None:
        """Deletes the segments that are no longer used.

        Raises AlderError(UNAVAILABLE) if the deletion fails; the next call then tries again.
        """
        with self._numbering:
            numbers, self._unused[:] = set(self._unused), []
        try:
            remove_segments(self._store, numbers)
        except AlderError:
            self._unused.extend(numbers)
            raise
        self.stored.difference_update(numbers)
        for number in numbers:
            self.objects.pop(number, None)
        with self._numbering:
            self.retired -= numbers
        self.removed += len(numbers)


def flush_segments(store: Store) -> None:
    """Flushes the written segment blocks to disk. Raises AlderError(UNAVAILABLE)."""
    for family in keyspace.SEGMENT_FAMILIES:
        store.flush(family)


def remove_segments(store: Store, segments: Iterable[int]) -> None:
    """Deletes all blocks of these segments and frees their disk space. Raises UNAVAILABLE."""
    ranges = [(keyspace.number_key(n), keyspace.number_key(n + 1)) for n in sorted(set(segments))]
    if not ranges:
        return
    batch = store.batch()
    for family in keyspace.SEGMENT_FAMILIES:
        for begin, end in ranges:
            batch.delete_range(family, begin, end)
    store.write(batch)
    flush_segments(store)
    for family in keyspace.SEGMENT_FAMILIES:
        for begin, end in ranges:
            store.compact(family, begin, end)
