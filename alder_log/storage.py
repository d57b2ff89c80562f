"""The log's store on a local disk. Its methods are blocking, so call them on worker threads.

Only one thread writes; any thread may read. A write returns once it is durable. Blocks and the
metadata that belongs to them are written in one batch.
"""

import os
import shutil
import struct
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from alder.conversion import arrow_ipc
from alder.v1.storage_pb2 import LogObject, UnfinishedCommit
from alder_common.store.failures import FIRST_FILE, gone
from alder_common.store.options import FamilyOptions
from alder_common.store.purging import purge
from alder_common.store.rocksdb import Batch, Store, prefix_end
from alder_log import block as blocks
from alder_log.block import block_key, corrupt, partition_prefix
from alder_log.commits import keys
from alder_log.commits.keys import timed_key
from alder_log.history import Bounds, History
from alder_log.place import (
    NO_ENTRIES,
    Archived,
    PlacedBlock,
    ReadRange,
    Recovered,
    Storage,
    StoredTopic,
)
from alder_log.records import read_blocks
from alder_log.topics import TopicSpec

_META: Final = "meta"
BLOCKS: Final = "blocks"
FAMILIES: Final = {
    _META: FamilyOptions(),
    BLOCKS: FamilyOptions(blobs=True, blobs_rewritten=False, write_buffer_bytes=32 << 20),
}
_TOPIC: Final = b"topic/"
_BEGIN: Final = b"begin/"
_EXPIRED: Final = b"expired/"
_LOCAL: Final = b"local/"
_OBJECT: Final = b"object/"
_HISTORY: Final = b"history/"
_PRODUCER: Final = b"producer/"
_CONFIRMED: Final = b"confirmed"
_TIMESTAMP: Final = b"timestamp"
_INT64: Final = struct.Struct(">q")
_GARBAGE_SHARE: Final = 3
"""Blob files are rewritten while more than 1/N of them belongs to removed records.

A file without live records disappears by itself, so this matters where topics share files.
RocksDB's own collection would copy a quarter of the log in every compaction, garbage or not.
"""
_REWRITE_BYTES_MAX: Final = 1 << 30


class LogStorage:
    """An open log on a local disk, stored in RocksDB."""

    def __init__(self, path: Path) -> None:
        """Opens the store.

        Raises AlderError: UNAVAILABLE if the store is in use, CORRUPT if it is damaged. Damage to
        the write-ahead log also counts as CORRUPT, because the damaged part may hold acknowledged
        records.
        """
        self._store = Store(path, FAMILIES, strict_wal=True)
        self._path = path
        self.check_in_place = self._store.check_in_place
        self.size_bytes = self._store.size_bytes

    def checkpoint(self, target: Path) -> None:
        """Copies the store to a new directory."""
        self._store.checkpoint(target)

    def recover(self) -> Recovered:
        """Reads the state of the log at startup: its topics, their offsets and the producers.

        The end offset of a partition comes from its last block. Raises AlderError(CORRUPT) if that
        block is damaged, because the next offset to assign is then unknown.
        """
        for entry in _entries(self._store, keys.UNFINISHED).values():
            self.abort(UnfinishedCommit.FromString(entry))
        stored = self._store.get(_META, _TIMESTAMP)
        next_timestamp_us = _INT64.unpack(stored)[0] if stored is not None else 0
        # A repair recognizes the blocks of an aborted commit by their times.
        for aborted in aborted_in(self._store):
            next_timestamp_us = max(next_timestamp_us, aborted.end_us)
        topics = []
        known = _entries(self._store, _HISTORY)
        for spec in topics_in(self._store):
            bounds, histories, archived = [], [], archived_in(self._store, spec)
            for partition in range(spec.partitions):
                stored = known.get(partition_prefix(spec.key, partition))
                histories.append(History() if stored is None else History.decode(stored))
                begin = begin_in(self._store, spec, partition)
                end = max(
                    [begin, archived[partition].end, *(lost.end for lost in histories[-1].lost)]
                )
                last = self._store.last(BLOCKS, partition_prefix(spec.key, partition))
                if last is not None:
                    block = blocks.decode(spec.name, *last)
                    end = max(end, block.end_offset)
                    next_timestamp_us = max(next_timestamp_us, block.end_timestamp_us)
                for one in archived[partition].objects[-1:]:
                    next_timestamp_us = max(next_timestamp_us, one.end_us)
                bounds.append(Bounds(begin, end))
            expired = expired_in(self._store, spec)
            topics.append(StoredTopic(spec, bounds, histories, expired, archived))
        is_copy = self._store.get(_META, _CONFIRMED) != self._store.fingerprint()
        intent = self._store.get(_META, keys.INTENT)
        return Recovered(topics, producers_in(self._store), next_timestamp_us, is_copy, intent)

    def confirm(self) -> None:
        """Marks the log's files as validated, by storing their fingerprint.

        :meth:`recover` uses the fingerprint to detect that the files were replaced by a copy.
        """
        batch = self._store.batch()
        batch.put(_META, _CONFIRMED, self._store.fingerprint())
        self._store.write(batch, sync=True)

    def write(
        self,
        group: Sequence[PlacedBlock],
        histories: Mapping[bytes, History],
        producers: Mapping[bytes, bytes | None],
        entries: Mapping[bytes, bytes | None] = NO_ENTRIES,
    ) -> None:
        """Writes blocks, partition histories and producer entries atomically and durably.

        ``entries`` have the keys of :mod:`alder_log.commits.keys`. A value of None, there or in
        ``producers``, removes an entry.
        """
        batch = self._store.batch()
        for key, entry in entries.items():
            if entry is None:
                batch.delete(_META, key)
            else:
                batch.put(_META, key, entry)
        for key, history in histories.items():
            batch.put(_META, _HISTORY + key, history.encode())
        batch.put_all(_META, {_PRODUCER + key: one for key, one in producers.items() if one})
        for key, entry in producers.items():
            if entry is None:
                batch.delete(_META, _PRODUCER + key)
        for placed in group:
            key = block_key(placed.topic.key, placed.partition, placed.first_offset)
            batch.put(BLOCKS, key, blocks.encode(key, placed.block()))
        self._store.write(batch, sync=True)

    def entries(self, begin: bytes, end: bytes) -> Generator[tuple[bytes, bytes]]:
        """Yields the entries of commits with keys in ``[begin, end)``. Close the generator."""
        return self._store.scan(_META, begin, end)

    def entry_at(self, key: bytes, prefix: bytes) -> tuple[bytes, bytes] | None:
        """The entry of a commit with the largest key up to ``key`` that begins with ``prefix``."""
        return self._store.floor(_META, key, prefix)

    def forget_commits(self, topic: TopicSpec, begin_us: int, end_us: int) -> None:
        """Removes the records of a topic's commits whose ends are in this range of times."""
        batch = self._store.batch()
        _forget_commits(batch, topic, begin_us, end_us)
        self._store.write(batch, sync=True)

    def abort(self, commit: UnfinishedCommit) -> None:
        """Removes the blocks of a commit that was not decided."""
        batch = self._store.batch()
        for prefix, offset in zip(commit.partitions, commit.first_offsets, strict=True):
            batch.delete_range(BLOCKS, prefix + _INT64.pack(offset), prefix + b"\xff")
        batch.delete(_META, timed_key(keys.UNFINISHED, commit.first_us))
        batch.put(_META, timed_key(keys.ABORTED, commit.first_us), commit.SerializeToString())
        self._store.write(batch, sync=True)

    def read(self, wanted: ReadRange) -> memoryview:
        """Reads a range of records as an Arrow stream; see :func:`read_blocks`."""
        topic, partition, offset, end, size_bytes_max = wanted
        with closing(self._blocks(topic, partition, offset, end)) as following:
            return read_blocks(topic.name, partition, following, offset, size_bytes_max)

    def find_time(
        self, topic: TopicSpec, partition: int, bounds: Bounds, moment_us: int
    ) -> blocks.FoundTime:
        """Finds the first record after ``moment_us``, or else ``bounds.end``.

        Raises AlderError(CORRUPT) if a block that the search reads is damaged or missing.
        """
        begin, end, before = bounds.begin, bounds.end, None
        while begin < end:
            middle = (begin + end) // 2
            block = self.block_at(topic, partition, middle)
            if block is None or block.end_offset <= middle:
                raise corrupt(topic.name, partition, middle, "it is missing")
            if block.first_timestamp_us > moment_us:
                end = block.first_offset
            elif block.end_timestamp_us <= moment_us + 1:
                begin, before = block.end_offset, block
            else:
                offset = block.first_offset + moment_us + 1 - block.first_timestamp_us
                return blocks.FoundTime(offset, block)
        return blocks.FoundTime(begin, before)

    def block_at(self, topic: TopicSpec, partition: int, offset: int) -> blocks.Block | None:
        """The last block that begins at or before an offset. Raises AlderError(CORRUPT)."""
        prefix = partition_prefix(topic.key, partition)
        found = self._store.floor(BLOCKS, block_key(topic.key, partition, offset), prefix)
        return None if found is None else blocks.decode(topic.name, *found)

    def expired_until(
        self, topic: TopicSpec, partition: int, bounds: Bounds, horizon_us: int
    ) -> int:
        """Returns a block boundary such that all earlier records are older than ``horizon_us``."""
        until = bounds.begin
        with closing(self._blocks(topic, partition, bounds.begin, bounds.end)) as following:
            for key, value in following:
                block = blocks.decode(topic.name, key, value)
                if block.end_timestamp_us > horizon_us:
                    break
                until = block.end_offset
        return until

    def truncate(
        self, topic: TopicSpec, partition: int, begin: int, next_timestamp_us: int
    ) -> None:
        """Removes the records before the offset ``begin``, which must be a block boundary."""
        batch = self._starting_at(topic, partition, begin)
        batch.put(_META, _TIMESTAMP, _INT64.pack(next_timestamp_us))
        self._store.write(batch, sync=True)

    def trim(self, topic: TopicSpec, partition: int, begin: int, expired: int) -> None:
        """Removes the records before the block boundary ``begin``. The last block must stay.

        ``expired`` is the offset before which all rows have expired.
        """
        batch = self._starting_at(topic, partition, begin)
        batch.put(_META, _EXPIRED + partition_prefix(topic.key, partition), _INT64.pack(expired))
        self._store.write(batch, sync=True)

    @contextmanager
    def checked_blocks(
        self, topic: TopicSpec, partition: int, bounds: Bounds
    ) -> Iterator[Iterator[tuple[int, bytes]]]:
        """Yields the first offset and the value of each block. Raises AlderError(CORRUPT)."""
        begin, end = (block_key(topic.key, partition, one) for one in bounds)
        with closing(self._store.scan(BLOCKS, begin, end)) as found:
            yield (
                (blocks.decode(topic.name, key, value).first_offset, value) for key, value in found
            )

    def list_objects(
        self,
        prefix: bytes,
        old: Iterable[LogObject],
        new: Iterable[LogObject],
        history: History | None = None,
    ) -> None:
        """Changes the list of a partition's objects, and with that perhaps its history."""
        batch = self._store.batch()
        for one in old:
            batch.delete(_META, _OBJECT + prefix + _INT64.pack(one.begin))
        for one in new:
            batch.put(_META, _OBJECT + prefix + _INT64.pack(one.begin), one.SerializeToString())
        if history:
            batch.put(_META, _HISTORY + prefix, history.encode())
        self._store.write(batch, sync=True)

    def evict(self, prefix: bytes, until: int) -> None:
        """Removes a partition's blocks before a block boundary. Object storage must have them."""
        batch = self._store.batch()
        batch.put(_META, _LOCAL + prefix, _INT64.pack(until))
        batch.delete_range(BLOCKS, prefix, prefix + _INT64.pack(until))
        self._store.write(batch, sync=True)

    def reclaim(self, removed: Mapping[bytes, int]) -> None:
        """Frees disk space. Any thread may call this.

        ``removed`` maps the prefixes of partitions to offsets before which records were removed.
        """
        if removed:
            self._store.flush_all()
        for prefix, end in removed.items():
            self._store.compact(BLOCKS, prefix, prefix + _INT64.pack(end))
        total_bytes, garbage_bytes = self._store.blob_bytes(BLOCKS)
        if garbage_bytes * _GARBAGE_SHARE > total_bytes:
            # The copies need disk space before the old files are removed.
            with suppress(OSError):
                free_bytes = min(_REWRITE_BYTES_MAX, shutil.disk_usage(self._path).free // 2)
                if free_bytes >= min(total_bytes, _REWRITE_BYTES_MAX // 4):
                    self._store.rewrite_blobs(BLOCKS, min(1.0, free_bytes / total_bytes))

    def purge(self) -> Iterator[None]:
        """Removes overwritten and trimmed blocks from the files, in steps, on any thread."""
        return purge(self._store, {BLOCKS: FAMILIES[BLOCKS]})

    def cut(self, topic: TopicSpec, partition: int, end: int) -> None:
        """Removes all records at or after the offset ``end``."""
        batch = self._store.batch()
        # Log time goes back with the end, so trimmed rows may no longer count as expired.
        for number in range(topic.partitions):
            batch.delete(_META, _EXPIRED + partition_prefix(topic.key, number))
        first = block_key(topic.key, partition, end)
        batch.delete_range(BLOCKS, first, partition_prefix(topic.key, partition + 1))
        if found := self._store.floor(BLOCKS, first, partition_prefix(topic.key, partition)):
            block = blocks.decode(topic.name, *found)
            if block.first_offset < end < block.end_offset:
                kept = arrow_ipc.from_bytes(block.payload).slice(0, end - block.first_offset)
                payload = blocks.payload_of(kept)
                block = replace(block, records=kept.num_rows, payload=payload)
                batch.put(BLOCKS, found[0], blocks.encode(found[0], block))
        self._store.write(batch, sync=True)

    def put_block(self, key: bytes, value: bytes) -> None:
        """Stores an encoded block without an fsync. The next :meth:`write` makes it durable."""
        batch = self._store.batch()
        batch.put(BLOCKS, key, value)
        self._store.write(batch)

    def put_topic(self, topic: TopicSpec) -> None:
        """Adds a topic."""
        batch = self._store.batch()
        batch.put(_META, _TOPIC + topic.key, topic.to_json())
        self._store.write(batch, sync=True)

    def delete_topic(self, topic: TopicSpec, next_timestamp_us: int) -> None:
        """Removes a topic and its records."""
        batch = self._store.batch()
        batch.put(_META, _TIMESTAMP, _INT64.pack(next_timestamp_us))
        batch.delete(_META, _TOPIC + topic.key)
        _forget_commits(batch, topic, 0, keys.NEVER_US)
        # Producer names are UTF-8, which never contains the byte 0xff.
        batch.delete_range(_META, _PRODUCER + topic.key, _PRODUCER + topic.key + b"\xff")
        for partition in range(topic.partitions):
            prefix = partition_prefix(topic.key, partition)
            batch.delete(_META, _BEGIN + prefix)
            batch.delete(_META, _EXPIRED + prefix)
            batch.delete(_META, _HISTORY + prefix)
            batch.delete(_META, _LOCAL + prefix)
            batch.delete_range(_META, _OBJECT + prefix, _OBJECT + prefix + b"\xff")
            batch.delete_range(BLOCKS, prefix, partition_prefix(topic.key, partition + 1))
        self._store.write(batch, sync=True)

    def close(self) -> None:
        """Closes the store. Call it only when no other call is running."""
        self._store.close()

    def _starting_at(self, topic: TopicSpec, partition: int, begin: int) -> Batch:
        batch = self._store.batch()
        prefix = partition_prefix(topic.key, partition)
        batch.put(_META, _BEGIN + prefix, _INT64.pack(begin))
        batch.delete_range(BLOCKS, prefix, block_key(topic.key, partition, begin))
        return batch

    def _blocks(
        self, topic: TopicSpec, partition: int, offset: int, end: int
    ) -> Generator[tuple[bytes, bytes]]:
        """Yields the stored key and value of each block that has records in ``[offset, end)``."""
        prefix = partition_prefix(topic.key, partition)
        begin = block_key(topic.key, partition, offset)
        first = self._store.floor(BLOCKS, begin, prefix)
        if first is not None:
            yield first
            begin = first[0] + b"\0"
        yield from self._store.scan(BLOCKS, begin, block_key(topic.key, partition, end))


class LogDirectory:
    """The storage backend (:class:`alder_log.place.Place`) for a log in a local directory."""

    readers = 2
    is_shared = False

    def __init__(self, path: Path, open_storage: Callable[[Path], LogStorage] = LogStorage) -> None:
        self._path = path
        self._open_storage = open_storage

    def open(self) -> LogStorage:
        """Opens the store, or creates it."""
        return self._open_storage(self._path)

    def check_reopening(self, failed: Storage | None) -> None:
        """Raises AlderError(UNAVAILABLE) if the log's directory was removed or replaced.

        Reopening would then open a different log, or create an empty one.
        """
        if isinstance(failed, LogStorage):
            failed.check_in_place()
        if not os.path.exists(self._path / FIRST_FILE):
            raise gone(self._path)

    def shortage(self, free_bytes_min: int) -> str:
        """Returns an error message if the disk has less than ``free_bytes_min`` free.

        Returns "" if there is enough space. Raises OSError.
        """
        if shutil.disk_usage(self._path).free >= free_bytes_min:
            return ""
        return (
            f"less than {free_bytes_min >> 20} MiB are free on the disk of {self._path}; free "
            "some space"
        )

    def damage_advice(self) -> str:
        """Advice for the operator when the log is damaged."""
        return (
            f"the log in {self._path} is damaged; with the server stopped, `alder log repair "
            f"--data {self._path.parent}` saves what can be read"
        )


def topics_in(store: Store) -> list[TopicSpec]:
    """Loads the topics from a log's store."""
    return list(map(TopicSpec.from_json, _entries(store, _TOPIC).values()))


def begin_in(store: Store, topic: TopicSpec, partition: int) -> int:
    """Loads the first offset of a partition from a log's store."""
    return _offset(store, _BEGIN + partition_prefix(topic.key, partition))


def expired_in(store: Store, topic: TopicSpec) -> list[int]:
    """Loads the offset of each partition before which all rows have expired."""
    prefixes = (partition_prefix(topic.key, number) for number in range(topic.partitions))
    return [_offset(store, _EXPIRED + prefix) for prefix in prefixes]


def archived_in(store: Store, topic: TopicSpec) -> list[Archived]:
    """Loads what each partition has in object storage."""
    prefixes = (partition_prefix(topic.key, number) for number in range(topic.partitions))
    return [
        Archived(
            _offset(store, _LOCAL + prefix),
            list(map(LogObject.FromString, _entries(store, _OBJECT + prefix).values())),
        )
        for prefix in prefixes
    ]


def producers_in(store: Store) -> dict[bytes, bytes]:
    """Loads the progress of all producers from a log's store."""
    return _entries(store, _PRODUCER)


def aborted_in(store: Store) -> list[UnfinishedCommit]:
    """Loads the commits that have written blocks, but were not decided."""
    entries = _entries(store, keys.ABORTED) | _entries(store, keys.UNFINISHED)
    return list(map(UnfinishedCommit.FromString, entries.values()))


def commit_entries_in(store: Store) -> Generator[tuple[bytes, bytes]]:
    """Yields all entries of commits in a log's store. Close the generator."""
    return store.scan(_META, keys.PREFIX, prefix_end(keys.PREFIX))


def _forget_commits(batch: Batch, topic: TopicSpec, begin_us: int, end_us: int) -> None:
    for prefix in (keys.ALL + topic.key, keys.SHARED + topic.key):
        batch.delete_range(_META, timed_key(prefix, begin_us), timed_key(prefix, end_us))


def _offset(store: Store, key: bytes) -> int:
    stored = store.get(_META, key)
    offset: int = 0 if stored is None else _INT64.unpack(stored)[0]
    return offset


def _entries(store: Store, prefix: bytes) -> dict[bytes, bytes]:
    found = store.scan(_META, prefix, prefix_end(prefix))
    return {key.removeprefix(prefix): value for key, value in found}
