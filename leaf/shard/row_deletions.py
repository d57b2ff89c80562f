"""Turns deletion records (:mod:`alder_common.records.row_deletions`) into tombstones.

A replica that is refilling can get a deletion before the rows of another partition. It then stores
the deletion as *pending*, and writes each tombstone together with its row. So tombstones exist only
for the shard's own rows, and don't depend on the order of arrival (invariant I1).
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from alder.catalog.model import LOG_SOURCE
from alder.common_errors import corrupt, invalid
from alder.conversion.arrow_ipc import from_bytes
from alder_common.records.clock_records import CLOCK_PARTITION, ClockRecord
from alder_common.records.erasures import RecordSet
from alder_common.records.folds import Fold
from alder_common.records.for_all_shards import decode_instruction
from alder_common.records.row_deletions import DELETION, RowDeletion
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.row_ids import PLACE_BITS, RowIds, Streams, streams_of
from leaf.rows.tombstones import BY_DELETION, TombstoneBlock, is_member
from leaf.shard.write_set import WriteSet
from leaf.snapshot.selection import parts_with
from leaf.snapshot.view import ShardView

Deletions = Mapping[tuple[int, int], RowDeletion]
"""Deletion records by their own partition and offset in the log."""


class PushParts(NamedTuple):
    """The rows of a push, and its other records. All but the deletions are by offset."""

    rows: pa.Table | None
    deletions: Deletions
    erasures: Mapping[int, RecordSet]
    clock_records: Mapping[int, ClockRecord]
    folds: Mapping[int, Fold]


def split_push(data: bytes | memoryview | pa.Table, push: PushHeader) -> PushParts:
    """Separates the rows of a push from its other records. Raises AlderError."""
    table = from_bytes(data) if len(data) else None
    if table is None or table.schema.get_field_index(DELETION) < 0:
        return PushParts(table, {}, {}, {}, {})
    found, erasures, clock_records, folds = {}, {}, {}, {}
    for row in table.select(["_offset", DELETION]).drop_null().to_pylist():
        deletion = decode_instruction(row[DELETION])
        is_inside = (
            push.source == LOG_SOURCE and push.from_offset <= row["_offset"] < push.to_offset
        )
        if deletion is None or not is_inside:
            raise invalid("the pushed rows are refused: a deletion record is invalid")
        if isinstance(deletion, RecordSet):
            erasures[row["_offset"]] = deletion
        elif isinstance(deletion, RowDeletion):
            found[push.partition, row["_offset"]] = deletion
        elif push.key != CLOCK_PARTITION:
            continue
        elif isinstance(deletion, ClockRecord):
            clock_records[row["_offset"]] = deletion
        else:
            folds[row["_offset"]] = deletion
    rows = table.filter(table[DELETION].is_null()).drop_columns(DELETION)
    return PushParts(rows, found, erasures, clock_records, folds)


def stored_pending(store: Store) -> Deletions:
    """Reads a shard's pending deletions. Raises AlderError(CORRUPT)."""
    found, prefix = {}, keyspace.DELETION_PREFIX
    for key, value in store.scan(keyspace.META, prefix, prefix_end(prefix)):
        if (deletion := RowDeletion.decode(value)) is None:
            raise corrupt("a pending deletion of the shard is corrupt")
        found[keyspace.deletion_location(key)] = deletion
    return found


def with_deletions(
    write_set: WriteSet, pending: Deletions, pushed: Deletions, before: ShardView
) -> tuple[WriteSet, Deletions]:
    """Applies pending deletions to the pushed rows, and pushed deletions to all rows.

    Also returns the deletions that are pending afterwards. Raises AlderError(CORRUPT).
    """
    streams, positions = write_set.view.streams, write_set.view.positions
    new_rows = write_set.block.table.column("_birth").to_numpy()
    blocks, waiting, changes = [], {}, dict[bytes, bytes | None]()
    for location, deletion in {**pending, **pushed}.items():
        is_new, end = location in pushed, positions[deletion.key]
        if deletion.offsets[0] < end and (is_new or deletion.key == streams[write_set.stream]):
            parts = [new_rows, *_stored_rows(before, deletion)] if is_new else [new_rows]
            blocks.append(_tombstones(streams, location, deletion, parts))
        if deletion.offsets[-1] >= end:
            waiting[location] = deletion
        if is_new == (location in waiting):
            changes[keyspace.deletion_key(*location)] = deletion.encode() if is_new else None
    return replace(write_set.with_tombstones(blocks, before), metadata=changes), waiting


def _stored_rows(view: ShardView, deletion: RowDeletion) -> Iterator[RowIds]:
    """The row ids of the segments and tail chunks that may have deleted rows."""
    streams = view.streams
    first = streams.index(deletion.key) << PLACE_BITS | streams.first_places(deletion.offsets)
    for part in parts_with(view, first, streams.ordinal_bits):
        rows, erased = part.row_ids(), view.erasures.hidden
        yield rows[~is_member(rows, erased)]


def _tombstones(
    streams: Streams, location: tuple[int, int], deletion: RowDeletion, parts: Iterable[RowIds]
) -> TombstoneBlock:
    stream, (partition, offset) = streams.index(deletion.key), location
    own = (rows[streams_of(rows) == stream] for rows in parts)
    deleted = np.concatenate(
        [one[is_member(streams.offsets_of(one), deletion.offsets)] for one in own]
    )
    by = streams.index((LOG_SOURCE, partition)) << PLACE_BITS | offset << streams.ordinal_bits
    return TombstoneBlock(deleted, *(np.full(len(deleted), one) for one in (by, BY_DELETION, 0)))
