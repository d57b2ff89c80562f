"""Builds the new shard of a split or merge (the child) from the shards it replaces (parents).

The child is built from checkpoints of its parents, without reading the log. A split has one parent.
A merge has two, which may be at different positions. For each partition, the child starts at the
smaller of the two positions. The rows between the two positions are later read from the log again.

The child inherits the whole schema of its parents, so the columns of the collection do not change.
The build keeps in memory one segment of rows, the parents' live tails and tombstones, and a few
numbers for each row.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1.upgrade_pb2 import ReplicaBaseline
from alder_common.catalog.schema import Schema
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.remote.reading import ObjectStorage
from leaf.reshard.clock import clock_marks, folds, step_starts
from leaf.reshard.deletions import copy_pending, copy_tombstones
from leaf.reshard.keys import KeyCopier
from leaf.reshard.parent import Child, Parent, too_far_apart
from leaf.reshard.quarantine import copy_quarantine, copy_redriven
from leaf.reshard.rows import copy_rows
from leaf.reshard.slots import SlotFinder
from leaf.reshard.writer import ChildWriter
from leaf.rows import pinned_cuts
from leaf.rows.erasure_state import ErasureState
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
    storage: str = "",
) -> PositionVector:
    """Builds the new shard of a split or merge in the new directory ``target``.

    The new shard covers the given slots. ``parents`` describes the old shards: it maps the
    checkpoint directory of each old shard to the slots of that shard. These directories must not be
    open elsewhere. Returns the positions of the new shard. After an error, the caller must delete
    ``target``. ``storage`` is the store of the old shards' segments in object storage.

    Raises AlderError: UNAVAILABLE if a retry with newer checkpoints may work, CORRUPT if a
    checkpoint is damaged, and other reasons if a retry won't help.
    """
    cache = PageCache(CACHE_BYTES)
    with ExitStack() as stack:
        stores, states, objects = [], [], None
        if storage:
            # The staging folder is in the leaf's directory, which has the cache.
            objects = ObjectStorage.at(storage, target.parents[1], settings.fetch_timeout_s)
            stack.callback(objects.close)
        for path in parents:
            store, state = open_replica(path, path.name, cache, None, objects)
            stores.append(stack.enter_context(closing(store)))
            states.append(state)
        kept = collection.settings
        views = [one.view(kept, one.acceptance(collection.collection_id)) for one in states]
        at = cut(view.positions for view in views)
        records = _stream_records(states, at)
        child = Child(slots, Streams(records, kept.ordinal_bits), at)
        opened = [Parent(*one, child) for one in zip(stores, views, parents.values(), strict=True)]
        _check_parents(opened, slots)
        built = stack.enter_context(closing(Store(target, keyspace.FAMILIES)))
        writer = ChildWriter(built, child.streams, kept, settings)
        _copy(opened, collection, SlotFinder(collection, documents), writer)
        pins = frozenset.intersection(*(state.pin_times_us for state in states))
        meta = _meta(opened, records, writer.log_times_us.tolist(), pins)
        writer.finish({**meta, keyspace.BASELINE_KEY: _baseline(states).SerializeToString()})
    return at


def _baseline(parents: Sequence[Recovered]) -> ReplicaBaseline:
    """A baseline that covers the rows which earlier rules have decoded in any parent."""
    baselines = [parent.baseline for parent in parents]
    positions = (PositionVector.from_proto(baseline.positions) for baseline in baselines)
    return ReplicaBaseline(
        positions=reduce(PositionVector.merged, positions).to_proto(),
        faults=sorted({fault for baseline in baselines for fault in baseline.faults}),
        obstacle=max(baseline.obstacle for baseline in baselines),
    )


def _stream_records(
    parents: Sequence[Recovered], at: PositionVector
) -> dict[PartitionKey, StreamRecord]:
    """Builds the new shard's progress records, one per source partition, at the given positions.

    The log times in the records are set later, by :func:`_meta`.
    """
    records: dict[PartitionKey, StreamRecord] = {}
    for one in (record for parent in parents for record in parent.streams):
        key = one.source, one.partition
        if records.setdefault(key, StreamRecord(*key, one.identity)).identity != one.identity:
            raise AlderError(
                Reason.IDENTITY_CHANGED,
                f"can't merge the shards: they read partition {one.source}/{one.partition} from "
                "different topics or files; run `alder rebuild NAME` to rebuild the collection",
            )
        if one.next_offset == at[key]:
            records[key] = one
    return records


def _check_parents(parents: Sequence[Parent], slots: range) -> None:
    if sorted(slot for parent in parents for slot in parent.inherited) != list(slots):
        raise invalid(
            f"the checkpoints do not cover each of the slots {slots.start} to {slots.stop - 1} "
            "exactly once"
        )
    if any(parent.view.log_time.missing(parent.ends) is not None for parent in parents):
        raise too_far_apart("one shard can't be rolled back to the positions of the other shard")


def _copy(
    parents: Sequence[Parent], collection: Collection, finder: SlotFinder, writer: ChildWriter
) -> None:
    # Copy the redrive marks first, so that a record which one parent has dropped stays dropped.
    for parent in parents:
        copy_redriven(parent, writer)
    for parent in parents:
        copy_quarantine(parent, finder, writer)
        rows = copy_rows(parent, finder, writer)
        if collection.keyed:
            KeyCopier(parent, finder, writer).copy(rows)
        else:
            copy_tombstones(parent, writer, rows)
        copy_pending(parent, writer)


def _meta(
    parents: Sequence[Parent],
    records: Mapping[PartitionKey, StreamRecord],
    log_times_us: Sequence[int],
    pin_times_us: Iterable[int],
) -> dict[bytes, bytes]:
    """Builds the metadata entries of the new shard.

    The entries hold its schema, its progress in each source partition, and the positions that it
    must reach before it serves queries (invariant I8).
    """
    schema = reduce(Schema.merged, (parent.view.schema for parent in parents))
    reached = reduce(PositionVector.merged, (parent.view.positions for parent in parents))
    erasures = ErasureState.inherited([parent.view.erasures for parent in parents])
    meta = {
        keyspace.SCHEMA_KEY: schema.to_proto().SerializeToString(),
        keyspace.REBUILD_KEY: keyspace.encode_positions(reached),
        keyspace.ERASURES_KEY: erasures.encode(),
        keyspace.PINS_KEY: pinned_cuts.encode_times(pin_times_us),
    }
    starts = step_starts(parents)
    for stream, record in enumerate(records.values()):
        timed = replace(record, log_time_us=log_times_us[stream]).with_steps(starts[stream])
        meta[keyspace.stream_key(stream)] = keyspace.encode_stream(timed)
    for mark in clock_marks(parents):
        meta[keyspace.clock_key(mark.offset)] = keyspace.encode_mark(mark)
    for offset, fold in folds(parents).items():
        meta[keyspace.fold_key(offset)] = fold.encode()
    return meta
