"""The log's store. Its calls block, so they belong on worker threads.

Only one thread writes; any may read. A write returns once it is on disk. Blocks, and the entries
that describe topics, change in one batch where they belong together.
"""

import os
import struct
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa

from alder.contract import arrow_ipc, log_records
from alder.errors import AlderError
from alder.runtime.store.failures import FIRST_FILE, gone
from alder.runtime.store.options import FamilyOptions
from alder.runtime.store.rocksdb import Store, prefix_end
from controller.log import block as blocks
from controller.log.appending import Payload
from controller.log.block import Block, block_key, corrupt, partition_prefix
from controller.log.history import Bounds, History
from controller.log.topics import TopicSpec

_META: Final = "meta"
BLOCKS: Final = "blocks"
FAMILIES: Final = {
    _META: FamilyOptions(),
    BLOCKS: FamilyOptions(blobs=True, write_buffer_bytes=32 << 20),
}
_TOPIC: Final = b"topic/"
_BEGIN: Final = b"begin/"
_HISTORY: Final = b"history/"
_PRODUCER: Final = b"producer/"
_CONFIRMED: Final = b"confirmed"
_TIMESTAMP: Final = b"timestamp"
_INT64: Final = struct.Struct(">q")
_COMPRESSION: Final = "lz4"
"""Blocks are compressed here and not by the store, because the store would decompress them while
it holds the interpreter's lock. This also halves the write-ahead log."""


@dataclass(frozen=True)
class PlacedBlock:
    """A block to write, with its topic, partition, offsets and timestamps."""

    topic: TopicSpec
    partition: int
    first_offset: int
    records: int
    first_timestamp_us: int
    payloads: tuple[Payload, ...]

    @cached_property
    def table(self) -> pa.Table:
        """The records of all payloads."""
        return _joined([payload.table for payload in self.payloads])


class StoredTopic(NamedTuple):
    """A topic, with the bounds and the history of each partition."""

    spec: TopicSpec
    bounds: Sequence[Bounds]
    histories: Sequence[History]


@dataclass(frozen=True, slots=True)
class Recovered:
    """What a log has. ``next_timestamp_us`` is the lowest that is still free.

    ``is_copy``: the files are not those of the last :meth:`LogStorage.confirm`.
    """

    topics: Sequence[StoredTopic]
    producers: Mapping[bytes, bytes]
    next_timestamp_us: int
    is_copy: bool


class LogStorage:
    """The store of one log."""

    def __init__(self, path: Path) -> None:
        """Raises AlderError: UNAVAILABLE if the store is open elsewhere, CORRUPT if it is damaged.

        A damaged write-ahead log is an error, because it may hold acknowledged records.
        """
        self._store = Store(path, FAMILIES, strict_wal=True)
        self.checkpoint = self._store.checkpoint
        self.check_in_place = self._store.check_in_place

    @staticmethod
    def check_exists(path: Path) -> None:
        """Raises AlderError(UNAVAILABLE) where opening would create an empty log."""
        if not os.path.exists(path / FIRST_FILE):
            raise gone(path)

    def recover(self) -> Recovered:
        """Reads the topics, and the bounds of each partition from its last block.

        Raises AlderError(CORRUPT) if such a block is damaged, because the next offset of its
        partition is not known then.
        """
        stored = self._store.get(_META, _TIMESTAMP)
        next_timestamp_us = _INT64.unpack(stored)[0] if stored is not None else 0
        topics = []
        known = _entries(self._store, _HISTORY)
        for spec in topics_in(self._store):
            bounds, histories = [], []
            for partition in range(spec.partitions):
                stored = known.get(partition_prefix(spec.key, partition))
                histories.append(History() if stored is None else History.decode(stored))
                begin = self._begin(spec, partition)
                end = max([begin, *(lost.end for lost in histories[-1].lost)])
                last = self._store.last(BLOCKS, partition_prefix(spec.key, partition))
                if last is not None:
                    block = blocks.decode(spec.name, *last)
                    end = max(end, block.end_offset)
                    next_timestamp_us = max(next_timestamp_us, block.end_timestamp_us)
                bounds.append(Bounds(begin, end))
            topics.append(StoredTopic(spec, bounds, histories))
        is_copy = self._store.get(_META, _CONFIRMED) != self._store.fingerprint()
        return Recovered(topics, producers_in(self._store), next_timestamp_us, is_copy)

    def confirm(self) -> None:
        """Notes that these very files are known to be the newest of this log."""
        batch = self._store.batch()
        batch.put(_META, _CONFIRMED, self._store.fingerprint())
        self._store.write(batch, sync=True)

    def write(
        self,
        group: Sequence[PlacedBlock],
        histories: Mapping[bytes, History],
        producers: Mapping[bytes, bytes | None],
    ) -> None:
        """Writes all together; None removes a producer. It is on disk when this returns."""
        batch = self._store.batch()
        for key, history in histories.items():
            batch.put(_META, _HISTORY + key, history.encode())
        for key, entry in producers.items():
            if entry is None:
                batch.delete(_META, _PRODUCER + key)
            else:
                batch.put(_META, _PRODUCER + key, entry)
        for placed in group:
            block = Block(
                placed.first_offset,
                placed.records,
                placed.first_timestamp_us,
                arrow_ipc.to_bytes(placed.table, _COMPRESSION),
                any(payload.has_types for payload in placed.payloads),
            )
            key = block_key(placed.topic.key, placed.partition, placed.first_offset)
            batch.put(BLOCKS, key, blocks.encode(key, block))
        self._store.write(batch, sync=True)

    def read(
        self,
        topic: TopicSpec,
        partition: int,
        offset: int,
        end: int,
        size_bytes_max: int,
        types: bool = False,
    ) -> memoryview:
        """Records from ``offset`` on, before ``end``, as the Arrow stream of a ``ReadResponse``.

        With ``types`` there is a column of types if any of these blocks has one.

        They have at most ``size_bytes_max`` bytes, but there is at least one record. If a block is
        damaged or missing, returns the records before it; raises AlderError(CORRUPT) if there are
        none.
        """
        found: list[pa.Table] = []
        next_offset = offset
        room = size_bytes_max
        with closing(self._blocks(topic, partition, offset, end)) as following:
            for key, value in following:
                try:
                    table = _records(topic.name, partition, key, value, next_offset, types)
                except AlderError:
                    if found:
                        break
                    raise
                ends = np.cumsum(log_records.stored_bytes(table))
                count = int(np.searchsorted(ends, room, side="right"))
                if not found:
                    count = max(count, 1)
                if count:
                    found.append(table.slice(0, count))
                    room -= int(ends[count - 1])
                    next_offset += count
                # Another block of this size would not fit, and to load it only to see that costs
                # as much as to serve it.
                if count < table.num_rows or room < int(ends[-1]):
                    break
        if not found:
            raise corrupt(topic.name, partition, offset, "it is missing")
        return as_answer(found)

    def first_after(self, topic: TopicSpec, partition: int, bounds: Bounds, moment_us: int) -> int:
        """The first offset of a record later than a moment; ``bounds.end`` if there is none.

        Raises AlderError(CORRUPT) if a block that the search reads is damaged or missing.
        """
        prefix = partition_prefix(topic.key, partition)
        begin, end = bounds.begin, bounds.end
        while begin < end:
            middle = (begin + end) // 2
            found = self._store.floor(BLOCKS, block_key(topic.key, partition, middle), prefix)
            block = None if found is None else blocks.decode(topic.name, *found)
            if block is None or block.end_offset <= middle:
                raise corrupt(topic.name, partition, middle, "it is missing")
            if block.first_timestamp_us > moment_us:
                end = block.first_offset
            elif block.end_timestamp_us <= moment_us + 1:
                begin = block.end_offset
            else:
                return block.first_offset + moment_us + 1 - block.first_timestamp_us
        return begin

    def expired_until(
        self, topic: TopicSpec, partition: int, bounds: Bounds, horizon_us: int
    ) -> int:
        """The offset before which every record is older than ``horizon_us``; it cuts no block."""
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
        """Removes the records before ``begin``, which must not cut a block."""
        batch = self._store.batch()
        prefix = partition_prefix(topic.key, partition)
        batch.put(_META, _BEGIN + prefix, _INT64.pack(begin))
        batch.put(_META, _TIMESTAMP, _INT64.pack(next_timestamp_us))
        batch.delete_range(BLOCKS, prefix, block_key(topic.key, partition, begin))
        self._store.write(batch, sync=True)

    def cut(self, topic: TopicSpec, partition: int, end: int) -> None:
        """Removes the records from ``end`` on."""
        batch = self._store.batch()
        first = block_key(topic.key, partition, end)
        batch.delete_range(BLOCKS, first, partition_prefix(topic.key, partition + 1))
        if found := self._store.floor(BLOCKS, first, partition_prefix(topic.key, partition)):
            block = blocks.decode(topic.name, *found)
            if block.first_offset < end < block.end_offset:
                kept = arrow_ipc.from_bytes(block.payload).slice(0, end - block.first_offset)
                payload = arrow_ipc.to_bytes(kept, _COMPRESSION)
                block = replace(block, records=kept.num_rows, payload=payload)
                batch.put(BLOCKS, found[0], blocks.encode(found[0], block))
        self._store.write(batch, sync=True)

    def put_block(self, key: bytes, value: bytes) -> None:
        """Copies a block of another store. It is on disk after the next write."""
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
        # Names are UTF-8, which never has this byte.
        batch.delete_range(_META, _PRODUCER + topic.key, _PRODUCER + topic.key + b"\xff")
        for partition in range(topic.partitions):
            prefix = partition_prefix(topic.key, partition)
            batch.delete(_META, _BEGIN + prefix)
            batch.delete(_META, _HISTORY + prefix)
            batch.delete_range(BLOCKS, prefix, partition_prefix(topic.key, partition + 1))
        self._store.write(batch, sync=True)

    def close(self) -> None:
        """Closes the store. Nothing may be running on it."""
        self._store.close()

    def _begin(self, topic: TopicSpec, partition: int) -> int:
        stored = self._store.get(_META, _BEGIN + partition_prefix(topic.key, partition))
        begin: int = _INT64.unpack(stored)[0] if stored is not None else 0
        return begin

    def _blocks(
        self, topic: TopicSpec, partition: int, offset: int, end: int
    ) -> Generator[tuple[bytes, bytes], None, None]:
        """The blocks that hold ``[offset, end)``, as stored."""
        prefix = partition_prefix(topic.key, partition)
        begin = block_key(topic.key, partition, offset)
        first = self._store.floor(BLOCKS, begin, prefix)
        if first is not None:
            yield first
            begin = first[0] + b"\0"
        yield from self._store.scan(BLOCKS, begin, block_key(topic.key, partition, end))


def topics_in(store: Store) -> list[TopicSpec]:
    """The topics in the store of a log."""
    return list(map(TopicSpec.from_json, _entries(store, _TOPIC).values()))


def producers_in(store: Store) -> dict[bytes, bytes]:
    """The entries of the producers in the store of a log."""
    return _entries(store, _PRODUCER)


def _entries(store: Store, prefix: bytes) -> dict[bytes, bytes]:
    found = store.scan(_META, prefix, prefix_end(prefix))
    return {key.removeprefix(prefix): value for key, value in found}


def _records(
    topic: str, partition: int, key: bytes, value: bytes, offset: int, types: bool
) -> pa.Table:
    """The records of a stored block from ``offset`` on, with their timestamps, then ``types``."""
    block = blocks.decode(topic, key, value)
    if not block.first_offset <= offset < block.end_offset:
        raise corrupt(topic, partition, offset, "it is missing")
    try:
        table = arrow_ipc.from_bytes(block.payload)
    except AlderError as error:
        raise corrupt(topic, partition, block.first_offset, error.message) from error
    schema = log_records.SCHEMA.append(log_records.TYPES) if block.has_types else log_records.SCHEMA
    if table.num_rows != block.records or table.schema != schema:
        raise corrupt(topic, partition, block.first_offset, "its records don't add up")
    skipped = offset - block.first_offset
    return with_timestamps(table.slice(skipped), block.first_timestamp_us + skipped, types)


def with_timestamps(table: pa.Table, first_us: int, types: bool) -> pa.Table:
    """Records of a block as they are read: with timestamps, and their types if ``types``."""
    times = pa.array(np.arange(first_us, first_us + table.num_rows, dtype=np.int64))
    wanted = table if types else table.select(log_records.SCHEMA.names)
    return wanted.add_column(len(log_records.SCHEMA), log_records.TIMESTAMP, times)


def as_answer(tables: Sequence[pa.Table]) -> memoryview:
    """Consecutive records with timestamps as the Arrow stream of a ``ReadResponse``."""
    return arrow_ipc.to_memory(_joined(tables))


def _joined(tables: Sequence[pa.Table]) -> pa.Table:
    if len(tables) == 1:
        return tables[0]
    # Records without types lack their column.
    return pa.concat_tables(tables, promote_options="default").combine_chunks()
