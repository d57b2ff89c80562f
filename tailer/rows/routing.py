"""Routes rows to shards: computes the slot of each row, and groups the rows by shard.

A row's slot depends only on the row and the collection's definition. So every tailer, of every
release, routes the row to the same shard (invariant I1).
"""

from collections.abc import Iterable
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.shards import Replica, Shard
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import SLOTS, shard_indexes, slots_of_offsets
from alder_common.records.sparse_columns import packed_tag

Slots = NDArray[np.int32]
RowIndices = NDArray[np.int64]
EVERY_SLOT: Final = -1
"""The slot of a row that goes to every shard."""


def slots_of_rows(
    source: str,
    partition: int,
    offsets: NDArray[np.int64],
    sharding: Sharding,
    texts: pa.Array | None,
) -> Slots:
    """Returns the slot (int32) of each row.

    ``texts`` has each row's value of the hashed field. A row without one is routed by its offset.
    """
    if texts is not None and not texts.null_count:
        return sharding.slots_of_texts(texts)
    slots = slots_of_offsets(source, partition, offsets)
    if texts is not None and texts.null_count < len(texts):
        has_value = texts.is_valid().to_numpy(zero_copy_only=False)
        slots[has_value] = sharding.slots_of_texts(texts.drop_null())
    return slots


def rows_by_shard(slots: Slots, shards: Iterable[Shard | Replica]) -> dict[int, RowIndices]:
    """Returns the ascending indices of each shard's rows.

    The slot ranges of the shards may overlap, and a shard may occur several times in ``shards``.
    """
    ranges = {one.shard: (one.slot_begin, one.slot_end) for one in shards}
    # Between two neighbouring edges all slots belong to the same shards.
    edges = sorted({0, SLOTS}.union(*ranges.values()))
    if len(edges) == 2 or not len(slots):
        return dict.fromkeys(ranges, np.arange(len(slots)))
    everywhere = np.flatnonzero(slots == EVERY_SLOT)
    pieces = shard_indexes(np.maximum(slots, 0), edges[1:])
    pieces[everywhere] = -1
    order = np.argsort(pieces, kind="stable")
    starts = dict(zip(edges, np.searchsorted(pieces[order], np.arange(len(edges))), strict=True))
    return {
        shard: np.sort(np.append(order[starts[begin] : starts[end]], everywhere), kind="stable")
        for shard, (begin, end) in ranges.items()
    }


def take_rows(table: pa.Table, rows: RowIndices) -> pa.Table:
    """Selects rows by ascending indices. Consecutive rows are returned as a zero-copy slice."""
    if len(rows) == table.num_rows:
        return table
    if not len(rows):
        return table.slice(0, 0)
    if rows[-1] - rows[0] + 1 == len(rows):
        return table.slice(rows[0], len(rows))
    return table.take(pa.array(rows))


def without_empty_columns(table: pa.Table) -> pa.Table:
    """The table without the columns that hold no value; system columns stay."""
    kept = [
        name
        for name, column in zip(table.column_names, table.columns, strict=True)
        if column.null_count < table.num_rows or (name.startswith("_") and not packed_tag(name))
    ]
    return table if len(kept) == table.num_columns else table.select(kept)
