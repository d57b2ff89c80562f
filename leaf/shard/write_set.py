"""The write set of a push: all its changes to a shard, computed before anything is written.

The shard's new snapshot is published to readers only after the whole write set is committed, so a
failed commit leaves nothing half done.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa

from alder_common.catalog.schema import Schema
from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import Fold
from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import Counters, StreamRecord
from leaf.rows.clock_marks import ClockMark
from leaf.rows.digests import combined, digest_rows, origins, seeds_of
from leaf.rows.merge_patches import Patched
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.pushed_rows import PushedRows, is_deletion, times_of, with_fields_of
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import pack_row_ids
from leaf.rows.tombstones import TombstoneBlock
from leaf.rows.upserts import Resolution, resolve, running_maximum
from leaf.snapshot.mapped_rows import MappedRows
from leaf.snapshot.memtable import TailBlock
from leaf.snapshot.view import ShardView

Lookup = Callable[[Sequence[bytes]], list[bytes | None]]


@dataclass(frozen=True, slots=True)
class PushWrite:
    """The changes of a push whose write can be deferred (:mod:`leaf.shard.deferred_writes`).

    The changes consist of the live tail block and its number, the partition's new progress record,
    the counters, any new schema, quarantined records, entries of the key map and tombstones.
    Patched documents and pending deletions are not included.
    """

    number: int
    block: TailBlock
    record: StreamRecord
    counters: Counters
    schema: Schema | None
    quarantined: pa.Table
    keys: Mapping[bytes, bytes]
    tombstones: TombstoneBlock | None

    def put(self, batch: Batch) -> None:
        """Adds all changes to a batch."""
        batch.put(keyspace.TAIL, keyspace.number_key(self.number), self.block.encode())
        batch.put_all(keyspace.KEYS, self.keys)
        self.put_metadata(batch)

    def put_metadata(self, batch: Batch) -> None:
        """Adds the changes to a batch, except for the block of rows and the key map."""
        if self.tombstones is not None:
            key = keyspace.tombstone_key(self.counters.tombstone_next - 1)
            batch.put(keyspace.META, key, keyspace.encode_tombstones(self.tombstones))
        stream = self.block.stream
        batch.put(keyspace.META, keyspace.stream_key(stream), keyspace.encode_stream(self.record))
        batch.put(keyspace.META, keyspace.COUNTERS_KEY, keyspace.encode_counters(self.counters))
        if self.schema is not None:
            schema = self.schema.to_proto().SerializeToString()
            batch.put(keyspace.META, keyspace.SCHEMA_KEY, schema)
        if self.quarantined.num_rows:
            put_quarantined(batch, stream, self.quarantined.to_pylist())


@dataclass(frozen=True, slots=True)
class WriteSet:
    """All changes that one push makes to a shard.

    ``stream`` is the shard's number for the pushed partition, and ``record`` is that partition's
    new progress record. ``view`` is the shard's new snapshot, except that ``block`` is not yet in
    its live tail. The mapping ``keys`` contains the new key map entries, which identify the latest
    row for each key. The mapping ``living`` contains the documents that result from applying the
    pushed patches. ``file`` is the file from which the rows of a large block are mapped.
    ``metadata`` has the pending deletions, clock marks and folds to store, or None to remove one.
    ``templates`` has the hashes of the templates of the block's rows.
    """

    stream: int
    record: StreamRecord
    view: ShardView
    block: TailBlock
    quarantined: pa.Table
    tombstones: TombstoneBlock | None = None
    keys: Mapping[bytes, bytes] = field(default_factory=dict)
    living: Mapping[bytes, bytes] = field(default_factory=dict)
    file: MappedRows | None = None
    metadata: Mapping[bytes, bytes | None] = field(default_factory=dict)
    templates: pa.ChunkedArray | None = None

    def with_tombstones(self, blocks: Sequence[TombstoneBlock], before: ShardView) -> WriteSet:
        """Adds more tombstones. ``before`` is the shard's snapshot before the push."""
        if not any(blocks):
            return self
        block = TombstoneBlock.merged([*filter(None, [self.tombstones, *blocks])])
        counters = replace(self.view.counters, tombstone_next=before.counters.tombstone_next + 1)
        view = replace(self.view, tombstones=before.tombstones.added(block), counters=counters)
        return replace(self, view=view, tombstones=block)

    def with_clock_marks(self, marks: Sequence[ClockMark]) -> WriteSet:
        """Adds the clock records of the push, and removes those that have left the history."""
        every = self.view.log_time.marks.extended(marks)
        log_time = self.view.log_time.with_marks(self.stream, every)
        first_kept, changes = len(every) - len(log_time.marks), dict(self.metadata)
        for index in range(len(every) - len(marks), len(every)):
            changes[keyspace.clock_key(every.offsets[index])] = keyspace.encode_mark(every[index])
        changes.update(dict.fromkeys(map(keyspace.clock_key, every.offsets[:first_kept])))
        return replace(self, view=replace(self.view, log_time=log_time), metadata=changes)

    def with_folds(self, later: Mapping[int, Fold]) -> WriteSet:
        """Adds the fold records of the push, and removes those that have left the history."""
        view, changes = self.view, dict(self.metadata)
        floor = view.streams.offsets_of(view.log_time.floor())
        floor_offset = int(floor[self.stream]) if self.stream < len(floor) else 0
        folds = view.folds.extended(
            later, floor_offset, (one.at[CLOCK_PARTITION] for one in view.pins)
        )
        for offset in (*view.folds.by_offset, *later):
            if offset not in folds.by_offset:
                changes[keyspace.fold_key(offset)] = None
            elif offset in later:
                changes[keyspace.fold_key(offset)] = later[offset].encode()
        return replace(self, view=replace(view, folds=folds), metadata=changes)

    def write(self, before: ShardView) -> PushWrite:
        """The changes that can be deferred. ``before`` is the snapshot before the push."""
        number, counters = before.counters.block_next, self.view.counters
        schema = None if self.view.schema is before.schema else self.view.schema
        deletes = counters.tombstone_next != before.counters.tombstone_next
        tombstones = self.tombstones if deletes else None
        return PushWrite(
            number,
            self.block,
            self.record,
            counters,
            schema,
            self.quarantined,
            self.keys,
            tombstones,
        )

    def put(self, batch: Batch, before: ShardView) -> None:
        """Adds all changes of the push to a batch.

        Unwritten positions of other partitions are not added.
        """
        self.write(before).put(batch)
        batch.put_all(keyspace.LIVING, self.living)
        for key, value in self.metadata.items():
            if value is None:
                batch.delete(keyspace.META, key)
            else:
                batch.put(keyspace.META, key, value)


def write_set_of(
    view: ShardView,
    record: StreamRecord,
    push: PushHeader,
    parsed: PushedRows | None,
    quarantined: pa.Table,
    overflow: bool,
    lookup: Lookup | None,
    made: Patched | None = None,
) -> WriteSet:
    """Computes the changes that an accepted push makes to a shard, without writing anything.

    ``record`` describes how far the shard will have read the pushed partition after the push. The
    log time in ``record`` is still the old one. The partition must be in ``view.streams``. If the
    collection has a key, the function ``lookup`` finds the latest row for each key. The argument
    ``made`` replaces the rows if documents depend on earlier documents.
    """
    stream = view.streams.index(push.key)
    if push.first_seen:
        view = replace(view, schema=view.schema.with_first_seen(push.first_seen))
    if made is not None:
        refused = pa.concat_tables([quarantined, made.refused])
        overflow = overflow or made.overflow
        write_set = write_set_of(view, record, push, made.rows, refused, overflow, lookup)
        return replace(write_set, living=made.living, templates=None)
    if parsed is None:
        counters = replace(
            view.counters,
            block_next=view.counters.block_next + 1,
            quarantined=view.counters.quarantined + quarantined.num_rows,
        )
        after = replace(view, counters=counters, schema=view.schema.with_columns((), overflow))
        block = TailBlock(stream, push.from_offset, push.to_offset, _NO_ROWS)
        return WriteSet(stream, record, after, block, quarantined)
    return _of_rows(view, stream, record, push, parsed, quarantined, overflow, lookup)


def _of_rows(
    view: ShardView,
    stream: int,
    record: StreamRecord,
    push: PushHeader,
    parsed: PushedRows,
    quarantined: pa.Table,
    overflow: bool,
    lookup: Lookup | None,
) -> WriteSet:
    """Computes the changes of a push that has rows. Any patches must already be applied."""
    table = with_row_ids(stream, parsed)
    log_time, late = _passed(view.log_time, stream, parsed)
    if log_time is not view.log_time:
        log_time = replace(log_time, has_keys=lookup is not None)
        record = record.with_steps(log_time.streams[stream])
    resolution, templates = None, parsed.templates
    if lookup is not None:
        resolution, record = _resolved(view, record, table, parsed, lookup)
        if table.column("_doc").null_count:
            is_row = pa.array(~is_deletion(table))
            table, templates = table.filter(is_row), templates and templates.filter(is_row)
    tombstones = view.tombstones.added(resolution.tombstones) if resolution else view.tombstones
    deletes = tombstones is not view.tombstones
    after = replace(
        view,
        counters=replace(
            counted(view.counters, push, parsed, table.num_rows, deletes, late),
            quarantined=view.counters.quarantined + quarantined.num_rows,
        ),
        schema=with_fields_of(view.schema, push, parsed, overflow),
        tombstones=tombstones,
        log_time=log_time,
    )
    block = TailBlock(stream, push.from_offset, push.to_offset, table)
    write_set = WriteSet(stream, record, after, block, quarantined, templates=templates)
    if resolution is None:
        return write_set
    return replace(write_set, tombstones=resolution.tombstones, keys=resolution.keys)


def with_row_ids(stream: int, parsed: PushedRows) -> pa.Table:
    """Returns the pushed rows in their stored form, with the row ids as the first column."""
    return parsed.table.add_column(0, "_birth", pa.array(pack_row_ids(stream, parsed.places)))


def counted(
    before: Counters, push: PushHeader, parsed: PushedRows, rows: int, deletes: bool, late: int
) -> Counters:
    """Returns a shard's counters after it has applied one block of pushed rows.

    ``rows`` is the number of rows that are stored, which excludes deletions. The flag ``deletes``
    is True if the push adds a block of tombstones. ``late`` is the number of rows that had already
    expired on arrival.
    """
    digest = digest_rows(seeds_of(parsed.places, origins([push.key])[0]), parsed.table)
    return replace(
        before,
        block_next=before.block_next + 1,
        rows_born=before.rows_born + rows,
        tombstone_next=before.tombstone_next + deletes,
        digest=combined(before.digest, digest),
        rows_late=before.rows_late + late,
    )


_NO_ROWS = pa.table({"_birth": pa.array([], pa.int64())})


def _passed(before: LogTime, stream: int, parsed: PushedRows) -> tuple[LogTime, int]:
    """Returns the shard's log time after a push, and how many pushed rows had already expired."""
    if not before.step_us:
        return before, 0
    times, log_times = times_of(parsed.table)
    steps = before.steps(stream, log_times)
    late = before.late(times, steps) & ~is_deletion(parsed.table)
    return before.passed(stream, parsed.first_places, steps), int(late.sum())


def _resolved(
    view: ShardView,
    record: StreamRecord,
    table: pa.Table,
    parsed: PushedRows,
    lookup: Lookup,
) -> tuple[Resolution, StreamRecord]:
    log_times = table.column("_log_time").cast(pa.int64()).to_numpy()
    times_us = running_maximum(log_times, record.log_time_us)
    row_ids = table.column("_birth").to_numpy()
    versions = np.stack([row_ids, parsed.numbers, parsed.version_times(times_us)], axis=1)
    keys = table.column("_key").combine_chunks()
    resolution = resolve(keys, versions, view.streams, view.tombstones, lookup, view.generations)
    return resolution, replace(record, log_time_us=int(times_us[-1]))


def put_quarantined(batch: Batch, stream: int, records: Iterable[Mapping[str, Any]]) -> None:
    """Adds quarantined records, given as rows of QUARANTINE_SCHEMA, to a batch."""
    for entry in records:
        value = keyspace.encode_quarantined(
            entry["reason"], entry["value"], entry["size_bytes"], entry["code"]
        )
        batch.put(keyspace.QUARANTINE, keyspace.quarantine_key(stream, entry["offset"]), value)
