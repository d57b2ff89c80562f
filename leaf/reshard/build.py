"""Builds the store of a new shard, the child, from checkpoints of its parents, without the log.

A split has one parent. A merge has two, which are at different positions: the child starts at the
smaller position of each partition, and reads from the log what only one parent had.

The child inherits its parents' whole schema, so the columns of the collection stay as they are.
Memory holds one segment of rows, the parents' live tails and tombstones, and a few numbers for each
row.
"""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.catalog.schema import Schema
from alder.contract.interfaces import MakeDocumentColumns
from alder.errors import AlderError, Reason
from alder.runtime.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.reshard.clock import step_starts
from leaf.reshard.keys import KeyCopier
from leaf.reshard.parent import Child, Parent, too_far_apart
from leaf.reshard.quarantine import copy_quarantine, copy_redriven
from leaf.reshard.rows import copy_rows
from leaf.reshard.slots import SlotFinder
from leaf.reshard.writer import ChildWriter
from leaf.rows.row_ids import Streams
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard.recovery import Recovered, open_replica

CACHE_BYTES: Final = 64 << 20


def build_shard(
    target: Path,
    collection: Collection,
    slots: range,
    parents: Mapping[Path, range],
    settings: LeafSettings,
    documents: MakeDocumentColumns | None,
) -> PositionVector:
    """Builds a replica of ``slots`` in the new directory ``target``, and returns its positions.

    ``parents`` maps checkpoint directories, which nobody else may have open, to their slots. After
    an error, the caller deletes ``target``. Raises AlderError: UNAVAILABLE if newer checkpoints may
    work, CORRUPT if a checkpoint is damaged, and other reasons if a retry won't help.
    """
    cache = PageCache(CACHE_BYTES)
    with ExitStack() as stack:
        stores, states = [], []
        for path in parents:
            store, state = open_replica(path, path.name, cache, None)
            stores.append(stack.enter_context(closing(store)))
            states.append(state)
        kept = collection.settings
        views = [one.view(kept, one.acceptance(collection.collection_id)) for one in states]
        at = cut(view.positions for view in views)
        records = _stream_records(states, at)
        child = Child(slots, Streams(records, kept.ordinal_bits), at)
        opened = [Parent(*one, child) for one in zip(stores, views, parents.values(), strict=True)]
        _check_parents(opened, slots)
        store = stack.enter_context(closing(Store(target, keyspace.FAMILIES)))
        writer = ChildWriter(store, child.streams, kept, settings)
        _copy(opened, collection.keyed, SlotFinder(collection, documents), writer)
        writer.finish(_meta(opened, records, writer.log_times_us.tolist()))
    return at


def _stream_records(
    parents: Sequence[Recovered], at: PositionVector
) -> dict[PartitionKey, StreamRecord]:
    """The child's stream records, without their log times."""
    records: dict[PartitionKey, StreamRecord] = {}
    for one in (record for parent in parents for record in parent.streams):
        key = one.source, one.partition
        if records.setdefault(key, StreamRecord(*key, one.identity)).identity != one.identity:
            raise AlderError(
                Reason.IDENTITY_CHANGED,
                "the shards to merge have read different topics or files as "
                f"{one.source}/{one.partition}; run alder rebuild NAME to rebuild the collection",
            )
        if one.next_offset == at[key]:
            records[key] = one
    return records


def _check_parents(parents: Sequence[Parent], slots: range) -> None:
    if sorted(slot for parent in parents for slot in parent.inherited) != list(slots):
        raise AlderError(
            Reason.INVALID_ARGUMENT,
            f"the checkpoints do not cover each of the slots {slots.start} to {slots.stop - 1} "
            "exactly once",
        )
    if any(parent.view.log_time.missing(parent.ends) is not None for parent in parents):
        raise too_far_apart("one shard's history does not reach back to the other's positions")


def _copy(parents: Sequence[Parent], keyed: bool, finder: SlotFinder, writer: ChildWriter) -> None:
    # Copy the redrive marks first, so that a record which one parent has dropped stays dropped.
    for parent in parents:
        copy_redriven(parent, writer)
    for parent in parents:
        copy_quarantine(parent, finder, writer)
        rows = copy_rows(parent, finder, writer)
        if keyed:
            KeyCopier(parent, writer).copy(rows)


def _meta(
    parents: Sequence[Parent],
    records: Mapping[PartitionKey, StreamRecord],
    log_times_us: Sequence[int],
) -> dict[bytes, bytes]:
    """The child's schema, streams, and the positions it must reach before serving queries (I8)."""
    schema = reduce(Schema.merged, (parent.view.schema for parent in parents))
    reached = reduce(PositionVector.merged, (parent.view.positions for parent in parents))
    meta = {
        keyspace.SCHEMA_KEY: schema.to_proto().SerializeToString(),
        keyspace.REBUILD_KEY: keyspace.encode_positions(reached),
    }
    starts = step_starts(parents)
    for stream, record in enumerate(records.values()):
        timed = replace(record, log_time_us=log_times_us[stream], step_starts=starts[stream])
        meta[keyspace.stream_key(stream)] = keyspace.encode_stream(timed)
    return meta
