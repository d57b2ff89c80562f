"""Copies the effects of deletion records to the new shard of a split or merge."""

import numpy as np

from alder.catalog.model import LOG_SOURCE
from leaf.format import keyspace
from leaf.reshard.parent import Parent
from leaf.reshard.writer import ChildWriter
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import TombstoneBlock


def copy_tombstones(parent: Parent, writer: ChildWriter, rows: RowIds) -> None:
    """Copies the tombstones of the copied ``rows``, in a collection without a key."""
    for block in parent.view.tombstones.blocks():
        own = block.chosen(np.isin(block.deleted, rows) & parent.in_cut(block.deleted_by))
        deleted, deleted_by = map(parent.renumbered, (own.deleted, own.deleted_by))
        writer.add_tombstones(TombstoneBlock(deleted, deleted_by, own.times, own.numbers))


def copy_pending(parent: Parent, writer: ChildWriter) -> None:
    """Copies the pending deletions that the new shard won't read from the log.

    Every shard gets every deletion. So if the new shard starts before a deleted row, the old shard
    that is furthest behind still has that deletion as pending.
    """
    for chunk in parent.chunks(keyspace.META, keyspace.DELETION_PREFIX):
        for key, value in chunk.items():
            partition, offset = keyspace.deletion_location(key)
            if offset < parent.child.at[LOG_SOURCE, partition]:
                writer.put(keyspace.META, {key: value})
