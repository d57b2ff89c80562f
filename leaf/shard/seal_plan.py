"""Decides which live tail chunks are sealed into a segment, and what the seal commits."""

from dataclasses import dataclass, replace

from alder.catalog.index_settings import IndexSetting
from leaf.format.keyspace import Manifest, SegmentEntry
from leaf.segment.builder import SealedSegment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class SealPlan:
    """The plan for one seal: the live tail chunks that become the segment number ``segment``.

    The chunks consist of all live tail blocks before block ``to_block``. The rows will be sorted by
    the paths ``cluster_by``. ``indexes`` contains the collection's index settings. ``plain``
    selects the fallback encoding.
    """

    segment: int
    to_block: int
    tail: tuple[MemtableChunk, ...]
    cluster_by: tuple[str, ...] = ()
    indexes: tuple[IndexSetting, ...] = ()
    plain: bool = False


def tail_to_seal(
    view: ShardView, rows_min: int, bytes_min: int
) -> tuple[tuple[MemtableChunk, ...], int]:
    """Chooses the live tail chunks for the next segment, starting with the oldest chunk.

    Chunks are added until they fill one segment, or until no chunk is left.

    Returns the chunks and the number of the first block after these chunks. The size is limited,
    because sealing a very long live tail at once would need many times its size in memory.
    """
    rows = size_bytes = 0
    for index, chunk in enumerate(view.tail):
        if rows >= rows_min or size_bytes >= bytes_min:
            return view.tail[:index], chunk.first_block
        rows += chunk.rows
        size_bytes += chunk.size_bytes
    return view.tail, view.counters.block_next


def published(manifest: Manifest, plan: SealPlan, sealed: SealedSegment) -> Manifest:
    """The manifest after a seal: with the new segment, and without the sealed live tail blocks."""
    entry = SegmentEntry(plan.segment, sealed.rows, sealed.size_bytes)
    number_next = max(manifest.segment_next, plan.segment + 1)
    return replace(
        manifest,
        sealed_to_block=plan.to_block,
        segment_next=number_next,
        segments=(*manifest.segments, entry),
    )
