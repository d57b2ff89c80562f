"""Redrive: computes the changes to a shard when quarantined records become rows.

A quarantined record that can now be decoded becomes a row at its original log position. Afterwards
the shard is the same as if the record had never been quarantined (invariant I1): it has the same
rows, tombstones, digest and log time.

Upserts are resolved again only for the keys of the redriven rows. That is not enough if a redriven
row's log time would change the order of later rows, so such a row is refused.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Batch
from leaf.format.keyspace import Manifest, StreamRecord
from leaf.rows.key_map import decode
from leaf.rows.late_upserts import Insertion, insert
from leaf.rows.push_acceptance import AcceptanceState, PushHeader
from leaf.rows.pushed_rows import (
    QUARANTINE_SCHEMA,
    PushedRows,
    is_deletion,
    times_of,
    with_fields_of,
)
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import pack_row_ids, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock
from leaf.shard.state import ReplicaState
from leaf.shard.tombstone_changes import without
from leaf.shard.write_set import Lookup, WriteSet, counted, with_row_ids
from leaf.snapshot.memtable import TailBlock
from leaf.snapshot.selection import SelectedRows, are_stored, parts_of, stored_column
from leaf.snapshot.view import ShardView

OUT_OF_ORDER: Final = (
    "the order of records after it depends on its log time or its version; run alder rebuild "
    "NAME to rebuild the collection"
)
BEFORE_TRUNCATE: Final = "it is older than a TRUNCATE; drop it, or append it again"
OF_PATCHES: Final = (
    "later records may build on it; run alder rebuild NAME to rebuild the collection with its "
    "current settings"
)
_EARLIEST_US: Final = -(1 << 63)


@dataclass(frozen=True, slots=True)
class Redrive:
    """The changes that redriven rows make to a shard.

    The set ``replaced`` contains the stored tombstones that become obsolete, because a redriven row
    now deletes the same row. Each tombstone is a pair: (deleted row id, deleting row id). The list
    ``places`` contains the positions of the applied rows in their partition. The mapping
    ``refused`` contains the reason for each refused row, by offset.
    """

    write_set: WriteSet
    places: list[int]
    replaced: frozenset[tuple[int, int]]
    refused: Mapping[int, str]


def check_redrive(state: AcceptanceState, push: PushHeader) -> None:
    """Raises AlderError if a shard can't accept a redrive request now.

    The request must match the shard's collection, epoch and source, and must not come from a tailer
    with an outdated assignment. The shard must already have read past the redriven offsets.
    """
    if push.collection_id != state.collection_id or push.epoch != state.epoch:
        raise AlderError(
            Reason.NOT_OWNER, "the shard map has changed in the meantime; redrive the records again"
        )
    if state.identities.get(push.key, push.source_identity) != push.source_identity:
        raise AlderError(
            Reason.IDENTITY_CHANGED,
            f"the topic or file of source {push.source} was replaced after the shard read it",
        )
    if push.assignment < state.assignment:
        raise AlderError(
            Reason.STALE_ASSIGNMENT,
            "the partitions were reassigned and this tailer is out of date; redrive again",
        )
    if push.to_offset > state.positions[push.key]:
        raise unavailable(
            f"a shard has not reached offset {push.to_offset - 1} yet; redrive again later"
        )


def late_parts(
    view: ShardView, stream: int, parsed: PushedRows, redriven: list[bool]
) -> Iterator[PushedRows]:
    """Yields the redriven rows that the shard does not have yet, in batches with distinct keys.

    The list ``redriven`` contains one flag per row: True if an earlier redrive has already applied
    the row.
    """
    numbers = pack_row_ids(stream, parsed.places)
    rows = np.flatnonzero(~(np.asarray(redriven, dtype=bool) | are_stored(view, numbers)))
    times_seen: dict[str, int] = {}
    parts: dict[int, list[int]] = {}
    keys = parsed.table.column("_key").to_pylist() if "_key" in parsed.table.column_names else None
    for row in rows.tolist():
        part = 0
        if keys is not None:
            part = times_seen.get(keys[row], 0)
            times_seen[keys[row]] = part + 1
        parts.setdefault(part, []).append(row)
    for part in sorted(parts):
        yield parsed.taken(np.asarray(parts[part], dtype=np.int64))


def last_of_keys(
    stream: int, parsed: PushedRows, lookup: Lookup
) -> tuple[PushedRows, dict[int, str]]:
    """Selects the redriven rows that are the latest row for their key in their partition.

    All other rows are refused. Returns the selected rows, and a mapping from the offset of each
    refused row to the reason.
    """
    entries = lookup([key.encode() for key in parsed.table.column("_key").to_pylist()])
    lasts = (decode(entry).get(stream) for entry in entries)
    numbers = pack_row_ids(stream, parsed.places).tolist()
    is_last = np.asarray(
        [last is None or last.row_id < number for last, number in zip(lasts, numbers, strict=True)],
        dtype=bool,
    )
    refused = dict.fromkeys(parsed.offsets[~is_last].tolist(), OF_PATCHES)
    return parsed.taken(np.flatnonzero(is_last)), refused


def redrive_of(
    view: ShardView,
    record: StreamRecord,
    push: PushHeader,
    parsed: PushedRows,
    overflow: bool,
    lookup: Lookup | None,
) -> Redrive:
    """Computes the changes that redriven rows make to a shard, without writing anything.

    ``record`` describes how far the shard has read the partition of these rows. That partition must
    be in ``view.streams``. If the collection has a key, the function ``lookup`` finds the latest
    row for each key. Raises AlderError(CORRUPT).
    """
    stream = view.streams.index(push.key)
    asked = parsed.offsets
    insertion: Insertion | None = None
    if lookup is not None:
        parsed, times_us = _in_order(view, stream, parsed)
        insertion = _inserted(view, stream, parsed, parsed.version_times(times_us), lookup)
        kept = ~np.isin(pack_row_ids(stream, parsed.places), list(insertion.refused))
        parsed = parsed.taken(np.flatnonzero(kept))
        last_us = times_us[kept].max(initial=record.log_time_us)
        record = replace(record, log_time_us=int(last_us))
    refused = dict.fromkeys(np.setdiff1d(asked, parsed.offsets).tolist(), OUT_OF_ORDER)
    log_time, late = _passed(view.log_time, stream, parsed)
    if log_time is not view.log_time:
        record = record.with_steps(log_time.streams[stream])
    table = with_row_ids(stream, parsed)
    if lookup is not None:
        table = table.filter(pa.array(~is_deletion(table)))
    tombstones = insertion.tombstones if insertion is not None else None
    deletes = tombstones is not None and len(tombstones) > 0
    counters = counted(view.counters, push, parsed, table.num_rows, deletes, late)
    schema = with_fields_of(view.schema, push, parsed, overflow)
    after = replace(view, counters=counters, schema=schema, log_time=log_time)
    block = TailBlock(stream, push.from_offset, push.to_offset, table)
    write_set = WriteSet(
        stream,
        record,
        after,
        block,
        QUARANTINE_SCHEMA.empty_table(),
        tombstones,
        insertion.keys if insertion is not None else {},
    )
    replaced = insertion.replaced if insertion is not None else frozenset()
    return Redrive(write_set, parsed.places.tolist(), replaced, refused)


def put_redrive(batch: Batch, replica: ReplicaState, late: Redrive) -> tuple[WriteSet, Manifest]:
    """Adds the changes of a redrive to a batch.

    Returns the resulting write set and manifest. Raises AlderError(CORRUPT).
    """
    before, manifest, view = replica.view, replica.manifest, late.write_set.view
    tombstones = before.tombstones
    is_replaced = partial(_is_listed, late.replaced)
    if late.replaced and (change := without(before, replica.segments, is_replaced)):
        manifest, tombstones = change.put(batch, replica)
        replica.tombstones_replaced += 1
    if late.write_set.tombstones is not None:
        tombstones = tombstones.added(late.write_set.tombstones)
    redriven = before.rows_redriven + len(late.places)
    view = replace(view, tombstones=tombstones, rows_redriven=redriven)
    write_set = replace(late.write_set, view=view)
    write_set.put(batch, before)
    return write_set, manifest


def _is_listed(pairs: Collection[tuple[int, int]], block: TombstoneBlock) -> Mask:
    """A mask of the tombstones that are listed as (deleted row id, deleting row id)."""
    mask = np.isin(block.deleted, [row for row, _ in pairs])
    for place in np.flatnonzero(mask).tolist():
        mask[place] = (block.deleted.item(place), block.deleted_by.item(place)) in pairs
    return mask


def _in_order(
    view: ShardView, stream: int, parsed: PushedRows
) -> tuple[PushedRows, NDArray[np.int64]]:
    """Selects the redriven rows that would not change the ordering time of any stored row.

    A row's ordering time is the highest log time up to that row in its partition, in microseconds.
    The ordering time decides which of the rows with the same key is the latest. Returns the
    selected rows and their ordering times.
    """
    numbers, times = [np.empty(0, dtype=np.int64)], [np.empty(0, dtype=np.int64)]
    for part in parts_of(view):
        found = part.row_ids()
        mine = streams_of(found) == stream
        column = stored_column(SelectedRows(part, None), "_log_time").cast(pa.int64())
        numbers.append(found[mine])
        times.append(column.to_numpy()[mine])
    stored = np.concatenate(numbers)
    order = np.argsort(stored)
    running = np.maximum.accumulate(np.concatenate(times)[order])
    places = np.searchsorted(stored[order], pack_row_ids(stream, parsed.places)).tolist()
    own = parsed.table.column("_log_time").cast(pa.int64()).to_pylist()
    rows, times_us, latest_us = [], [], _EARLIEST_US
    for row, (place, time_us) in enumerate(zip(places, own, strict=True)):
        before_us = int(running[place - 1]) if place else _EARLIEST_US
        here_us = max(before_us, latest_us, time_us)
        if place == len(running) or here_us <= running[place]:
            latest_us = here_us
            rows.append(row)
            times_us.append(here_us)
    return parsed.taken(np.asarray(rows, np.int64)), np.asarray(times_us, np.int64)


def _inserted(
    view: ShardView,
    stream: int,
    parsed: PushedRows,
    times_us: NDArray[np.int64],
    lookup: Lookup,
) -> Insertion:
    keys = [key.encode() for key in parsed.table.column("_key").to_pylist()]
    numbers = pack_row_ids(stream, parsed.places)
    versions = np.stack([numbers, parsed.numbers, times_us], axis=1)
    are_rows = partial(are_stored, view)
    return insert(keys, versions, view.streams, view.tombstones, lookup, are_rows, view.generations)


def _passed(before: LogTime, stream: int, parsed: PushedRows) -> tuple[LogTime, int]:
    """Returns the shard's log time after the redriven rows are inserted.

    Also returns how many of these rows had already expired when they were logged.
    """
    if not before.step_us or not parsed.table.num_rows:
        return before, 0
    times, log_times = times_of(parsed.table)
    log_time, late = before, 0
    deletions = is_deletion(parsed.table).tolist()
    for place, time_us, log_time_us, deletion in zip(
        parsed.first_places.tolist(), times.tolist(), log_times.tolist(), deletions, strict=True
    ):
        log_time, step = log_time.inserted(stream, place, log_time_us)
        is_late = log_time.late(np.asarray([time_us], np.int64), np.asarray([step], np.int64))[0]
        late += bool(is_late and not deletion)
    return log_time, late
