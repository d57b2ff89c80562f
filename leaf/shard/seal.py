"""The shard's side of sealing: which live tail chunks become a segment, and what is committed.

One commit adds the new segment to the manifest and deletes the tail blocks that it replaces. Before
that commit, the segment's blocks (:mod:`leaf.segment.files`) are garbage, which is removed when the
replica is next opened. After the commit, the tail blocks are garbage.
"""

from dataclasses import dataclass, replace

from alder.catalog.index_settings import IndexSetting
from alder.runtime.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import Manifest, SegmentEntry
from leaf.segment.builder import SealedSegment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class SealPlan:
    """The chunks to be sealed as ``segment``: all tail blocks before ``to_block``.

    Rows are sorted by the paths ``cluster_by``; ``indexes`` come from the collection's settings.
    """

    segment: int
    to_block: int
    tail: tuple[MemtableChunk, ...]
    cluster_by: tuple[str, ...] = ()
    indexes: tuple[IndexSetting, ...] = ()


def tail_to_seal(
    view: ShardView, rows_min: int, bytes_min: int
) -> tuple[tuple[MemtableChunk, ...], int]:
    """The oldest chunks that fill a segment (or all chunks), and the first block after them.

    Sealing a very long live tail at once would need many times its size in memory.
    """
    rows = size_bytes = 0
    for index, chunk in enumerate(view.tail):
        if rows >= rows_min or size_bytes >= bytes_min:
            return view.tail[:index], chunk.first_block
        rows += chunk.rows
        size_bytes += chunk.size_bytes
    return view.tail, view.counters.block_next


def remove_tail(store: Store, begin: int, end: int) -> None:
    """Frees the disk space of the deleted tail blocks ``[begin, end)``. Raises UNAVAILABLE.

    Every column family is flushed, so that RocksDB can delete the write-ahead log, which has
    another copy of the blocks.
    """
    for family in keyspace.FAMILIES:
        store.flush(family)
    store.compact(keyspace.TAIL, keyspace.number_key(begin), keyspace.number_key(end))


def published(manifest: Manifest, plan: SealPlan, sealed: SealedSegment) -> Manifest:
    """The manifest with the new segment, and without the tail blocks that it replaces."""
    entry = SegmentEntry(plan.segment, sealed.rows, sealed.size_bytes)
    number_next = max(manifest.segment_next, plan.segment + 1)
    return replace(
        manifest,
        sealed_to_block=plan.to_block,
        segment_next=number_next,
        segments=(*manifest.segments, entry),
    )
