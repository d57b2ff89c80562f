"""Builds a new log from the readable blocks of a damaged log. The damaged log is not modified.

Each block has a checksum over its topic, partition, offset and records. So every block that RocksDB
returns can be verified on its own, and large blocks can be found in blob files even without
RocksDB. Offsets between the recovered blocks are recorded as lost.
"""

import mmap
import struct
from collections import defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from itertools import batched
from pathlib import Path
from typing import Final, NamedTuple

from alder.errors import AlderError
from alder.v1.storage_pb2 import UnfinishedCommit
from alder_common.store.rocksdb import Store
from alder_common.store.salvage import readable_copies, unless_damaged
from alder_log.block import Block, block_key, decode, encode, partition_prefix
from alder_log.commits import keys
from alder_log.history import Bounds, History
from alder_log.offline.rewriting import forget_producers_ahead
from alder_log.place import Archived
from alder_log.storage import (
    BLOCKS,
    FAMILIES,
    LogStorage,
    aborted_in,
    archived_in,
    begin_in,
    commit_entries_in,
    expired_in,
    producers_in,
    topics_in,
)
from alder_log.topics import TopicSpec

_ENTRIES_PER_WRITE: Final = 50_000
_OFFSET_MAX: Final = 1 << 48
_KEY_BYTES: Final = len(block_key(b"", 0, 0))
_BLOB_HEADER: Final = struct.Struct("<QQ16x")
"""The header that RocksDB writes before each entry of a blob file.

Only its first two fields are used: the size of the key and the size of the value.
"""


class Salvaged(NamedTuple):
    """The result of salvaging one partition: its new end offset and its ranges of lost offsets."""

    topic: str
    partition: int
    end: int
    lost: Sequence[Bounds]


class _Blob(NamedTuple):
    key: bytes
    file: Path
    at: int
    size_bytes: int

    def read(self) -> tuple[bytes, bytes]:
        with self.file.open("rb") as file:
            file.seek(self.at)
            return self.key, file.read(self.size_bytes)


def salvage(
    damaged: Path, target: Path, topics: Sequence[TopicSpec], tell: Callable[[Salvaged], None]
) -> None:
    """Copies all readable blocks from the directory ``damaged`` to a new log in ``target``.

    Passes the result for each partition to the callback ``tell``. Raises AlderError(UNAVAILABLE)
    and OSError.
    """
    blobs = _blobs(damaged)
    with readable_copies(damaged, FAMILIES) as stores, closing(LogStorage(target)) as log:
        by_name = {spec.name: spec for spec in topics}
        for store in stores:
            with unless_damaged():
                # The catalog may be outdated, so add the topics that only the log lists.
                by_name = {spec.name: spec for spec in topics_in(store)} | by_name
        aborted = _copy_commit_entries(stores, log)
        names = {spec.topic_id: spec.name for spec in topics}
        for spec in by_name.values():
            if names.get(spec.topic_id, spec.name) != spec.name:
                continue  # The store has the topic under an earlier name.
            log.put_topic(spec)
            for number in range(spec.partitions):
                large = deque(sorted(blobs.get(partition_prefix(spec.key, number), ())))
                tell(_Remains(spec, number, stores, large, aborted).copy_to(log))
        for store in stores:
            with suppress(AlderError):
                log.write((), {}, producers_in(store))
        forget_producers_ahead(log)


def _copy_commit_entries(stores: Sequence[Store], log: LogStorage) -> Sequence[range]:
    """Copies what the log knows of commits. Returns the log times of those without a decision."""
    aborted, decided = dict[int, UnfinishedCommit](), set[int]()
    for store in stores:
        with unless_damaged():
            aborted |= {commit.first_us: commit for commit in aborted_in(store)}
    # Only the last copy of the store has the newest writes.
    ends = {commit.end_us.to_bytes(8): first_us for first_us, commit in aborted.items()}
    for store in stores:
        with unless_damaged(), closing(commit_entries_in(store)) as entries:
            for batch in map(dict, batched(entries, _ENTRIES_PER_WRITE, strict=False)):
                records = {
                    key: value
                    for key, value in batch.items()
                    if key.startswith((keys.ALL, keys.SHARED))
                    or (key == keys.INTENT and store is stores[-1])
                }
                decided.update(ends[key[-8:]] for key in records if key[-8:] in ends)
                log.write((), {}, {}, records)
    return [
        range(first, commit.end_us) for first, commit in aborted.items() if first not in decided
    ]


class _Remains(NamedTuple):
    """The places where blocks of one partition may be found: RocksDB stores and blob entries."""

    spec: TopicSpec
    number: int
    stores: Sequence[Store]
    blobs: deque[_Blob]
    aborted: Sequence[range]
    """The log times of blocks that were written, but never became part of the log."""

    def copy_to(self, log: LogStorage) -> Salvaged:
        # Blob files may still hold trimmed blocks, which must not come back.
        end, history = self._copy_start(log), History()
        archived = self._copy_archived(log)
        for one in (one for one in archived.objects if one.end > end):
            history = history.with_lost(Bounds(end, one.begin)) if one.begin > end else history
            end = one.end
        if archived.end > end:
            history, end = history.with_lost(Bounds(end, archived.end)), archived.end
        while block := self._next(end):
            if block.first_offset > end:
                history = history.with_lost(Bounds(end, block.first_offset))
            key = self._key(block.first_offset)
            log.put_block(key, encode(key, block))
            end = block.end_offset
        log.write((), {partition_prefix(self.spec.key, self.number): history}, {})
        return Salvaged(self.spec.name, self.number, end, history.lost)

    def _copy_start(self, log: LogStorage) -> int:
        """Copies how far the partition was trimmed, and returns its first offset."""
        begin = expired = 0
        for store in self.stores:
            with unless_damaged():
                begin = max(begin, begin_in(store, self.spec, self.number))
                expired = max(expired, expired_in(store, self.spec)[self.number])
        if begin:
            log.trim(self.spec, self.number, begin, expired)
        return begin

    def _copy_archived(self, log: LogStorage) -> Archived:
        """Copies the list of the partition's objects, which then replace its blocks."""
        found, prefix = Archived(), partition_prefix(self.spec.key, self.number)
        for store in self.stores:
            with unless_damaged():
                found = max(
                    found, archived_in(store, self.spec)[self.number], key=lambda one: one.end
                )
        if found.end:
            log.list_objects(prefix, (), found.objects)
            log.evict(prefix, found.end)
        return found

    def _next(self, offset: int) -> Block | None:
        """The first intact block at or after an offset."""
        found = self._in_blobs(offset)
        for store in self.stores:
            before = _OFFSET_MAX if found is None else found.first_offset
            found = self._in_store(store, offset, before) or found
        return found

    def _in_blobs(self, offset: int) -> Block | None:
        while self.blobs:
            if self.blobs[0].key >= self._key(offset):
                with unless_damaged():
                    if self._is_valid(block := decode(self.spec.name, *self.blobs[0].read())):
                        return block
            self.blobs.popleft()
        return None

    def _in_store(self, store: Store, offset: int, before: int) -> Block | None:
        """Finds the first intact block in the offset range ``[offset, before)`` of one store.

        When the scan hits damaged data, it restarts at a later offset. Each restart skips more
        offsets than the previous restart.
        """
        begin = offset
        while begin < before:
            scan = store.scan(BLOCKS, self._key(begin), self._key(before))
            with unless_damaged(), closing(scan):
                blocks = (decode(self.spec.name, *entry) for entry in scan)
                return next(filter(self._is_valid, blocks), None)
            begin += 1 + (begin - offset) // 64
        return None

    def _is_valid(self, block: Block) -> bool:
        return not any(block.first_timestamp_us in times for times in self.aborted)

    def _key(self, offset: int) -> bytes:
        return block_key(self.spec.key, self.number, offset)


def _blobs(directory: Path) -> Mapping[bytes, list[_Blob]]:
    """Scans the blob files for entries that look like blocks. Groups the entries by partition."""
    found = defaultdict(list)
    sign = _KEY_BYTES.to_bytes(8, "little")
    for path in (one for one in directory.glob("*.blob") if one.stat().st_size):
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
            at = -1
            while 0 <= (at := data.find(sign, at + 1)) < len(data) - _BLOB_HEADER.size:
                _, size_bytes = _BLOB_HEADER.unpack_from(data, at)
                begin = at + _BLOB_HEADER.size + _KEY_BYTES
                if begin + size_bytes <= len(data):
                    key = data[begin - _KEY_BYTES : begin]
                    found[key[:-8]].append(_Blob(key, path, begin, size_bytes))
    return found
