"""Opens a shard's store and validates its committed state.

A leaf does not fsync each push, so a crash may lose writes. Losing the latest writes is harmless:
the recovered positions are older too, so the tailer sends the rows again. But if an earlier write
is lost while later ones survive, rows would be missing for good. Recovery detects this as a gap in
the block numbers, and rejects the replica. The replica can then be wiped and rebuilt from the log.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import starmap
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from alder.catalog.model import RULES_NEWEST, CollectionSettings
from alder.catalog.positions import PartitionKey, PositionVector
from alder.common_errors import corrupt, unavailable, unsupported
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2
from alder.v1.upgrade_pb2 import ReplicaBaseline
from alder_common.catalog.schema import Schema
from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import Fold
from alder_common.store.options import StoreMemory
from alder_common.store.resting import RestingStore
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.format.keyspace import Counters, Manifest, StreamRecord
from leaf.remote.reading import ObjectStorage
from leaf.rows import pinned_cuts
from leaf.rows.clock_marks import ClockMarks
from leaf.rows.erasure_state import ErasureState
from leaf.rows.fold_marks import FoldMarks
from leaf.rows.push_acceptance import AcceptanceState
from leaf.rows.retention import LogTime, step_of_history
from leaf.rows.row_ids import Streams, check_row_ids_fit
from leaf.rows.tombstones import Archive, Tombstones
from leaf.rows.truncations import generations_of
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.segment.tombstone_runs import StoredRun
from leaf.snapshot.memtable import MemtableChunk, TailBlock, appended
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class Recovered:
    """The committed state of a store. ``rules`` is None if the store does not say."""

    streams: tuple[StreamRecord, ...]
    counters: Counters
    manifest: Manifest
    schema: Schema
    segments: Segments
    tail: tuple[MemtableChunk, ...]
    tombstones: Tombstones
    rebuild_to: PositionVector = field(default_factory=PositionVector)
    erasures: ErasureState = field(default_factory=ErasureState)
    rows_redriven: int = 0
    rules: int | None = RULES_NEWEST
    baseline: ReplicaBaseline = field(default_factory=ReplicaBaseline)
    clock_marks: ClockMarks = field(default_factory=ClockMarks)
    folds: Mapping[int, Fold] = field(default_factory=dict)
    pin_times_us: frozenset[int] = frozenset()

    def acceptance(self, collection_id: int) -> AcceptanceState:
        """The initial state for accepting pushes. The epoch is set with the first push."""
        records = {(record.source, record.partition): record for record in self.streams}
        return AcceptanceState(
            collection_id,
            0,
            _positions(self.streams),
            {key: record.identity for key, record in records.items()},
            {key: record.leader_epoch for key, record in records.items()},
        )

    def view(self, settings: CollectionSettings, acceptance: AcceptanceState) -> ShardView:
        """Builds the shard's initial snapshot for readers.

        Raises AlderError(LIMIT) if the shard has more source partitions than row ids can encode.
        """
        if self.streams:
            check_row_ids_fit(len(self.streams) - 1, 0, 0)
        keys = [(record.source, record.partition) for record in self.streams]
        first_step_us = step_of_history(settings.first_periods.history_us)
        log_time = LogTime.of(settings, [record.steps(first_step_us) for record in self.streams])
        if self.clock_marks:
            clock_stream = keys.index(CLOCK_PARTITION)
            log_time = replace(log_time, marks=self.clock_marks, clock_stream=clock_stream)
        # Only a shard with keys keeps track of the highest log time.
        has_keys = any(record.log_time_us > -(1 << 63) for record in self.streams)
        return ShardView(
            streams=Streams(keys, settings.ordinal_bits),
            positions=acceptance.positions,
            segments=self.segments,
            tail=self.tail,
            tombstones=self.tombstones,
            schema=self.schema,
            counters=self.counters,
            log_time=replace(log_time, has_keys=has_keys and log_time.removes_rows),
            leader_epochs=acceptance.leader_epochs,
            erasures=self.erasures,
            rows_redriven=self.rows_redriven,
            generations=generations_of(record.truncations for record in self.streams),
            folds=FoldMarks(settings.kept_rows, self.folds),
        )


def open_replica(
    path: Path,
    name: str,
    cache: PageCache,
    memory: StoreMemory | None,
    storage: ObjectStorage | None = None,
) -> tuple[RestingStore, Recovered]:
    """Opens or creates the store of the shard ``name``.

    Raises AlderError: CORRUPT if the store is damaged, so that the caller may wipe it; UNSUPPORTED
    if it has another format version; UNAVAILABLE if it can't be opened at the moment.
    """
    store = RestingStore(path, keyspace.FAMILIES, memory=memory)
    try:
        return store, recover(store, name, cache, storage)
    except Exception as error:
        _close(store)
        # A decoding failure that was caused by lack of memory is not damage.
        if isinstance(error, AlderError) and not isinstance(error.__cause__, MemoryError):
            raise
        raise unavailable(
            f"the shard {name} can't be opened at the moment, and is left unchanged: {error!r}"
        ) from error


@dataclass(frozen=True, slots=True)
class Past:
    """The progress of a replica that is being replaced.

    The field ``reached`` contains the replica's positions, or its catch-up target if that target is
    further ahead. ``generation`` is the leaf's start counter when the replica was last opened. The
    flag ``known`` is False if the progress can't be read because of damage, or if the replica had
    lost rows and had no catch-up target yet.
    """

    reached: PositionVector = field(default_factory=PositionVector)
    generation: int = 0
    known: bool = False


def past_of(path: Path) -> Past:
    """Loads the progress of a closed replica from its store.

    Raises AlderError(UNAVAILABLE) if the replica can't be read at the moment.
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
    """Closes a store that was only read, ignoring errors."""
    with suppress(AlderError):
        store.close()


def recover(
    store: Store, name: str, cache: PageCache, storage: ObjectStorage | None = None
) -> Recovered:
    """Loads the store of the shard ``name``, and removes leftovers of unfinished seals and merges.

    Raises AlderError(CORRUPT) if the store is inconsistent, meaning that its state does not match
    any prefix of the committed writes.
    """
    if store.get(keyspace.META, keyspace.FORMAT_KEY) is None:
        return _initialised(store)
    checked_format(store)
    manifest = keyspace.decode_manifest(required_record(store, keyspace.MANIFEST_KEY))
    counters = keyspace.decode_counters(required_record(store, keyspace.COUNTERS_KEY))
    schema = _schema(store)
    streams = _streams(store)
    tail = _tail(store, manifest, counters, len(streams))
    tombstones = stored_tombstones(store, manifest, counters, name, cache)
    _remove_orphans(store, manifest)
    segments = Segments(
        Segment(SegmentBlocks(store, name, entry.segment, cache, storage))
        for entry in manifest.segments
    )
    erasures = ErasureState.decode(store.get(keyspace.META, keyspace.ERASURES_KEY) or b"")
    marks = store.scan(keyspace.META, keyspace.SETTLED_PREFIX, prefix_end(keyspace.SETTLED_PREFIX))
    rules = store.get(keyspace.META, keyspace.RULES_KEY)
    return Recovered(
        streams,
        counters,
        manifest,
        schema,
        segments,
        tail,
        tombstones,
        _rebuild_to(store),
        erasures,
        sum(mark == keyspace.REDRIVEN for _, mark in marks),
        None if rules is None else int(rules),
        ReplicaBaseline.FromString(store.get(keyspace.META, keyspace.BASELINE_KEY) or b""),
        _clock_marks(store),
        dict(_folds(store)),
        pinned_cuts.decode_times(store.get(keyspace.META, keyspace.PINS_KEY) or b""),
    )


def _folds(store: Store) -> Iterator[tuple[int, Fold]]:
    prefix = keyspace.FOLD_PREFIX
    for key, value in store.scan(keyspace.META, prefix, prefix_end(prefix)):
        if (fold := Fold.decode(value)) is None:
            raise corrupt("a stored fold record of the shard is corrupt")
        yield keyspace.number_of(key.removeprefix(prefix)), fold


def _clock_marks(store: Store) -> ClockMarks:
    stored = store.scan(keyspace.META, keyspace.CLOCK_PREFIX, prefix_end(keyspace.CLOCK_PREFIX))
    return ClockMarks().extended(starmap(keyspace.decode_mark, stored))


def outline(store: Store) -> tuple[Manifest, PositionVector, dict[PartitionKey, str]]:
    """Reads the manifest, positions and source identities, without loading any rows.

    A new store is initialized as an empty replica. Raises the same errors as :func:`recover`.
    """
    if store.get(keyspace.META, keyspace.FORMAT_KEY) is None:
        _initialised(store)
    checked_format(store)
    manifest = keyspace.decode_manifest(required_record(store, keyspace.MANIFEST_KEY))
    streams = _streams(store)
    identities = {(one.source, one.partition): one.identity for one in streams}
    return manifest, _positions(streams), identities


def _initialised(store: Store) -> Recovered:
    for family in keyspace.FAMILIES:
        if next(iter(store.scan(family)), None) is not None:
            raise corrupt("the shard's store has data, but no format version")
    empty = Recovered((), Counters(), Manifest(), Schema(), Segments(), (), Tombstones())
    batch = store.batch()
    batch.put_all(keyspace.META, keyspace.encode_versions())
    batch.put(keyspace.META, keyspace.COUNTERS_KEY, keyspace.encode_counters(empty.counters))
    batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(empty.manifest))
    store.write(batch, sync=True)
    return empty


def checked_format(store: Store) -> str:
    """The store's format version. Raises AlderError(UNSUPPORTED) for one that is unknown."""
    found = required_record(store, keyspace.FORMAT_KEY)
    if found not in keyspace.LEAF_FORMATS_READ:
        raise unsupported(
            f"the shard is stored in format {found.decode(errors='replace')}, but this version of "
            f"Alder supports format {keyspace.LEAF_FORMAT.decode()}; run the version that wrote it"
        )
    return found.decode()


def required_record(store: Store, key: bytes) -> bytes:
    value = store.get(keyspace.META, key)
    if value is None:
        raise corrupt(f"the shard's metadata record {key.decode()!r} is missing")
    return value


def _schema(store: Store) -> Schema:
    try:
        stored = common_pb2.Schema.FromString(store.get(keyspace.META, keyspace.SCHEMA_KEY) or b"")
    except DecodeError as error:
        raise corrupt(f"the shard's schema can't be read: {error}") from error
    return Schema.from_proto(stored)


def _streams(store: Store) -> tuple[StreamRecord, ...]:
    prefix = keyspace.STREAM_PREFIX
    found = list(store.scan(keyspace.META, prefix, prefix_end(prefix)))
    expected = [keyspace.stream_key(stream) for stream in range(len(found))]
    if [key for key, _ in found] != expected:
        raise corrupt("the stored position of a partition is missing")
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
            raise corrupt(f"block {number} of the live tail is missing")
        block = TailBlock.decode(value)
        if block.stream >= streams:
            raise corrupt(f"block {number} of the live tail belongs to an unknown partition")
        if block.table.num_rows:
            tail = appended(tail, MemtableChunk(number, block.table), 0)
        number += 1
    if number != counters.block_next:
        raise corrupt(f"block {number} of the live tail is missing")
    return tail


def stored_tombstones(
    store: Store, manifest: Manifest, counters: Counters, name: str, cache: PageCache
) -> Tombstones:
    """Loads the recent tombstones, and opens the archive. Raises AlderError(CORRUPT)."""
    prefix = keyspace.TOMBSTONE_PREFIX
    found = list(store.scan(keyspace.META, prefix, prefix_end(prefix)))
    numbers = range(manifest.tombstone_from, counters.tombstone_next)
    expected = [keyspace.tombstone_key(number) for number in numbers]
    if [key for key, _ in found] != expected:
        raise corrupt("a block of the shard's tombstones is missing")
    prefix = keyspace.DEAD_PREFIX
    dead = {
        keyspace.number_of(key[len(prefix) :]): keyspace.decode_dead(value)
        for key, value in store.scan(keyspace.META, prefix, prefix_end(prefix))
    }
    if sum(map(len, dead.values())) != manifest.dead_rows:
        raise corrupt("a bitmap of the shard's deleted rows is missing")
    runs = tuple(StoredRun(SegmentBlocks(store, name, number, cache)) for number in manifest.runs)
    tombstones = Tombstones((), Archive(runs, dead))
    for _, value in found:
        tombstones = tombstones.added(keyspace.decode_tombstones(value))
    return tombstones


def _remove_orphans(store: Store, manifest: Manifest) -> None:
    """Removes the blocks of all segments and runs that are not in the manifest."""
    ends = [*map(keyspace.number_key, manifest.numbers), _NUMBERS_END]
    batch = store.batch()
    begin = keyspace.number_key(0)
    for end in sorted(ends):
        for family in keyspace.SEGMENT_FAMILIES:
            if begin < end and next(iter(store.scan(family, begin, end)), None) is not None:
                batch.delete_range(family, begin, end)
        begin = end if end == _NUMBERS_END else keyspace.number_key(keyspace.number_of(end) + 1)
    if not batch.raw.is_empty():
        store.write(batch)


_NUMBERS_END: Final = b"\xff" * 9
