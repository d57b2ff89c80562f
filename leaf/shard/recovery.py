"""Opening a shard's store: what was committed before, checked, or a clear refusal.

A leaf does not fsync each push, so RocksDB may come back with less than was written. Losing the end
is harmless: the positions that come back with it say so, and the tailer sends it again. Losing the
middle is not, and shows as a gap in the block numbers between the manifest and the counters; such a
replica is refused, so that it can be emptied and built again from the log, which is the truth.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PartitionKey, PositionVector
from alder.catalog.schema import Schema
from alder.errors import AlderError, Reason
from alder.runtime.store.options import StoreMemory
from alder.runtime.store.rocksdb import Store, prefix_end
from alder.v1 import common_pb2
from leaf.format import keyspace
from leaf.format.keyspace import Counters, Manifest, StreamRecord
from leaf.rows.push_acceptance import AcceptanceState
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import Streams, check_row_ids_fit
from leaf.rows.tombstones import Tombstones
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk, TailBlock, appended
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class Recovered:
    """The committed state of a store."""

    streams: tuple[StreamRecord, ...]
    counters: Counters
    manifest: Manifest
    schema: Schema
    segments: tuple[Segment, ...]
    tail: tuple[MemtableChunk, ...]
    tombstones: Tombstones
    rebuild_to: PositionVector = field(default_factory=PositionVector)

    def acceptance(self, collection_id: int) -> AcceptanceState:
        """What decides about the next pushes; the epoch comes with the first one."""
        records = {(record.source, record.partition): record for record in self.streams}
        return AcceptanceState(
            collection_id,
            0,
            _positions(self.streams),
            {key: record.identity for key, record in records.items()},
            {key: record.leader_epoch for key, record in records.items()},
        )

    def view(self, settings: CollectionSettings, acceptance: AcceptanceState) -> ShardView:
        """What readers see first. Raises AlderError(LIMIT) where there are too many streams."""
        if self.streams:
            check_row_ids_fit(len(self.streams) - 1, 0, 0)
        keys = ((record.source, record.partition) for record in self.streams)
        return ShardView(
            streams=Streams(keys, settings.ordinal_bits),
            positions=acceptance.positions,
            segments=self.segments,
            tail=self.tail,
            tombstones=self.tombstones,
            schema=self.schema,
            counters=self.counters,
            log_time=LogTime.of(settings, [record.step_starts for record in self.streams]),
            leader_epochs=acceptance.leader_epochs,
        )


def open_replica(
    path: Path, name: str, cache: PageCache, memory: StoreMemory | None
) -> tuple[Store, Recovered]:
    """Opens or creates the store of the shard ``name``.

    Raises AlderError: CORRUPT where it is damaged, so that it may be emptied, UNSUPPORTED for
    another format, UNAVAILABLE where it can't be opened for now.
    """
    store = Store(path, keyspace.FAMILIES, memory=memory)
    try:
        return store, recover(store, name, cache)
    except Exception as error:
        _close(store)
        # What lacks memory can't be decoded either, but is not damaged.
        if isinstance(error, AlderError) and not isinstance(error.__cause__, MemoryError):
            raise
        raise AlderError(
            Reason.UNAVAILABLE,
            f"the shard {name} can't be opened for now, and is kept as it is: {error!r}",
        ) from error


@dataclass(frozen=True, slots=True)
class Past:
    """What a replica knew of how far it has been.

    ``reached`` is where it stood, or had to come if that is further; ``generation`` that in which
    it was opened last. It is not ``known`` how far it was where damage hides it, or where the
    replica was still waiting to hear it.
    """

    reached: PositionVector = field(default_factory=PositionVector)
    generation: int = 0
    known: bool = False


def past_of(path: Path) -> Past:
    """The past of a closed replica.

    Raises AlderError(UNAVAILABLE) where it can't be told for now.
    """
    try:
        store = Store(path, keyspace.FAMILIES)
        try:
            return Past(
                _positions(_streams(store)).merged(_rebuild_to(store)),
                int(store.get(keyspace.META, keyspace.GENERATION_KEY) or 0),
                store.get(keyspace.META, keyspace.REFILL_KEY) is None,
            )
        finally:
            _close(store)
    except AlderError as error:
        if error.reason is not Reason.CORRUPT:
            raise
        return Past()


def _positions(streams: Iterable[StreamRecord]) -> PositionVector:
    return PositionVector(
        {(record.source, record.partition): record.next_offset for record in streams}
    )


def _close(store: Store) -> None:
    """Closes a store of which only what was read, or why not, matters."""
    with suppress(AlderError):
        store.close()


def recover(store: Store, name: str, cache: PageCache) -> Recovered:
    """Reads the store of the shard ``name`` and removes what an unfinished seal or merge
    left in it.

    Raises AlderError(CORRUPT) where what is there can't be a prefix of what was committed.
    """
    if store.get(keyspace.META, keyspace.FORMAT_KEY) is None:
        return _initialised(store)
    _check_format(store)
    manifest = keyspace.decode_manifest(_required(store, keyspace.MANIFEST_KEY))
    counters = keyspace.decode_counters(_required(store, keyspace.COUNTERS_KEY))
    schema = _schema(store)
    streams = _streams(store)
    tail = _tail(store, manifest, counters, len(streams))
    tombstones = _tombstones(store, manifest, counters)
    _remove_orphans(store, manifest)
    segments = tuple(
        Segment(SegmentBlocks(store, name, entry.segment, cache)) for entry in manifest.segments
    )
    return Recovered(
        streams, counters, manifest, schema, segments, tail, tombstones, _rebuild_to(store)
    )


def outline(store: Store) -> tuple[Manifest, PositionVector, dict[PartitionKey, str]]:
    """Manifest, positions and the identities of sources, without opening any rows.

    Makes a new store an empty replica. Raises as :func:`recover`.
    """
    if store.get(keyspace.META, keyspace.FORMAT_KEY) is None:
        _initialised(store)
    _check_format(store)
    manifest = keyspace.decode_manifest(_required(store, keyspace.MANIFEST_KEY))
    streams = _streams(store)
    identities = {(one.source, one.partition): one.identity for one in streams}
    return manifest, _positions(streams), identities


def _initialised(store: Store) -> Recovered:
    for family in keyspace.FAMILIES:
        if next(iter(store.scan(family)), None) is not None:
            raise AlderError(Reason.CORRUPT, "the store holds data, but not its format")
    empty = Recovered((), Counters(), Manifest(), Schema(), (), (), Tombstones())
    batch = store.batch()
    batch.put(keyspace.META, keyspace.FORMAT_KEY, keyspace.LEAF_FORMAT)
    batch.put(keyspace.META, keyspace.COUNTERS_KEY, keyspace.encode_counters(empty.counters))
    batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(empty.manifest))
    store.write(batch, sync=True)
    return empty


def _check_format(store: Store) -> None:
    found = _required(store, keyspace.FORMAT_KEY)
    if found != keyspace.LEAF_FORMAT:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the shard is stored in format {found.decode(errors='replace')}, this program knows "
            f"format {keyspace.LEAF_FORMAT.decode()}; run the version that wrote it",
        )


def _required(store: Store, key: bytes) -> bytes:
    value = store.get(keyspace.META, key)
    if value is None:
        raise AlderError(Reason.CORRUPT, f"the record {key.decode()!r} of the shard is missing")
    return value


def _schema(store: Store) -> Schema:
    try:
        stored = common_pb2.Schema.FromString(store.get(keyspace.META, keyspace.SCHEMA_KEY) or b"")
    except DecodeError as error:
        raise AlderError(Reason.CORRUPT, f"the shard's schema can't be read: {error}") from error
    return Schema.from_proto(stored)


def _streams(store: Store) -> tuple[StreamRecord, ...]:
    prefix = keyspace.STREAM_PREFIX
    found = list(store.scan(keyspace.META, prefix, prefix_end(prefix)))
    expected = [keyspace.stream_key(stream) for stream in range(len(found))]
    if [key for key, _ in found] != expected:
        raise AlderError(Reason.CORRUPT, "a stream's record is missing")
    return tuple(keyspace.decode_stream(value) for _, value in found)


def _rebuild_to(store: Store) -> PositionVector:
    return keyspace.decode_positions(store.get(keyspace.META, keyspace.REBUILD_KEY) or b"")


def _tail(
    store: Store, manifest: Manifest, counters: Counters, streams: int
) -> tuple[MemtableChunk, ...]:
    tail: tuple[MemtableChunk, ...] = ()
    number = manifest.sealed_to_block
    for key, value in store.scan(keyspace.TAIL, keyspace.number_key(number)):
        if keyspace.number_of(key) != number:
            raise AlderError(Reason.CORRUPT, f"block {number} of the live tail is missing")
        block = TailBlock.decode(value)
        if block.stream >= streams:
            raise AlderError(Reason.CORRUPT, f"block {number} belongs to an unknown stream")
        if block.table.num_rows:
            tail = appended(tail, MemtableChunk(number, block.table), 0)
        number += 1
    if number != counters.block_next:
        raise AlderError(Reason.CORRUPT, f"block {number} of the live tail is missing")
    return tail


def _tombstones(store: Store, manifest: Manifest, counters: Counters) -> Tombstones:
    prefix = keyspace.TOMBSTONE_PREFIX
    found = list(store.scan(keyspace.META, prefix, prefix_end(prefix)))
    numbers = range(manifest.tombstone_from, counters.tombstone_next)
    expected = [keyspace.tombstone_key(number) for number in numbers]
    if [key for key, _ in found] != expected:
        raise AlderError(Reason.CORRUPT, "a block of tombstones is missing")
    tombstones = Tombstones()
    for _, value in found:
        tombstones = tombstones.added(keyspace.decode_tombstones(value))
    return tombstones


def _remove_orphans(store: Store, manifest: Manifest) -> None:
    """Removes the blocks of every number that the manifest does not name."""
    ends = [*(keyspace.number_key(entry.segment) for entry in manifest.segments), _NUMBERS_END]
    batch = store.batch()
    begin = keyspace.number_key(0)
    for end in sorted(ends):
        for family in keyspace.SEGMENT_FAMILIES:
            if begin < end and next(iter(store.scan(family, begin, end)), None) is not None:
                batch.delete_range(family, begin, end)
        begin = end if end == _NUMBERS_END else keyspace.number_key(keyspace.number_of(end) + 1)
    store.write(batch)


_NUMBERS_END: Final = b"\xff" * 9
