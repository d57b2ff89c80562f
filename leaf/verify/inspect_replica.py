"""`alder shard inspect`: reports the contents and sizes of a closed replica's directory.

It reads every key once and changes nothing. It needs no catalog, so it also works on a copy of the
directory.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from alder.catalog.positions import PositionVector
from alder.common_errors import ignoring, invalid, unsupported
from alder.errors import Reason
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.format.keyspace import Manifest, SegmentEntry
from leaf.format.meta_block import decode_meta
from leaf.format.segment_meta import (
    META_SUFFIX,
    TERMS,
    ColumnMeta,
    SegmentMeta,
    family_of,
    parts_of,
)
from leaf.rows.digests import to_hex
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import Archive, TombstoneBlock
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.dead_rows import NO_ROWS, bitmap_of_ids
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.shard.recovery import checked_format, required_record, stored_tombstones

COLUMN_BYTES: Final = 4
"""The size of the column number, which follows the segment number in a block's key."""


@dataclass(frozen=True, slots=True)
class FamilySummary:
    """The number of keys in a column family, and the total size of its keys and values."""

    family: str
    keys: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class SegmentSummary:
    """Statistics of one segment.

    The lowest and highest event time are in microseconds since 1970 UTC, or None if no row has an
    event time. The field ``dead`` is the number of deleted and replaced rows. They are counted even
    if a query at an earlier cut can still read them.
    """

    segment: int
    rows: int
    dead: int
    cluster_by: tuple[str, ...]
    size_bytes: int
    columns: int
    time_low_us: int | None
    time_high_us: int | None


@dataclass(frozen=True, slots=True)
class FieldSummary:
    """Statistics of one column over all segments.

    The field ``terms`` is the total number of entries in the column's dictionaries.
    """

    column: str
    segments: int
    values: int
    columns_bytes: int
    postings_bytes: int
    terms: int
    terms_bytes: int
    indexes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ShardSummary:
    """Statistics of one replica.

    ``disk_bytes`` is the size of its files, which may include deleted data that is not freed yet.
    ``rows_late`` counts rows that were already older than the retention period when they arrived.
    """

    format: str
    digest: str
    rows_born: int
    rows_late: int
    tombstones: int
    tombstone_blocks: int
    quarantined: int
    tail_blocks: int
    disk_bytes: int
    positions: PositionVector
    families: tuple[FamilySummary, ...]
    segments: tuple[SegmentSummary, ...]
    fields: tuple[FieldSummary, ...]


def inspect_store(path: Path) -> ShardSummary:
    """Summarizes the contents of a replica's directory.

    Raises AlderError: INVALID_ARGUMENT if it is not a replica's directory, UNAVAILABLE if a leaf
    has it open, UNSUPPORTED for another format, CORRUPT if it is damaged.
    """
    if not (path / "CURRENT").is_file():
        raise invalid(
            f"{path} is not the directory of a shard; give a path like DATA/leaf-0/1-events/0"
        )
    with closing(Store(path, keyspace.FAMILIES)) as store:
        return _summary(store)


def _summary(store: Store) -> ShardSummary:
    if store.get(keyspace.META, keyspace.FORMAT_KEY) is None:
        raise unsupported("the shard is stored in an unknown format; run the version that wrote it")
    version = checked_format(store)
    manifest = keyspace.decode_manifest(required_record(store, keyspace.MANIFEST_KEY))
    counters = keyspace.decode_counters(required_record(store, keyspace.COUNTERS_KEY))
    prefix = keyspace.STREAM_PREFIX
    streams = [
        keyspace.decode_stream(value)
        for _, value in store.scan(keyspace.META, prefix, prefix_end(prefix))
    ]
    tombstones = stored_tombstones(store, manifest, counters, "inspected", PageCache(0))
    recent = TombstoneBlock.merged(tombstones.recent).deleted_rows.row_ids
    metas = {entry.segment: _meta(store, entry) for entry in manifest.segments}
    return ShardSummary(
        format=version,
        digest=to_hex(counters.digest),
        rows_born=counters.rows_born,
        rows_late=counters.rows_late,
        tombstones=len(tombstones),
        tombstone_blocks=counters.tombstone_next - manifest.tombstone_from + len(manifest.runs),
        quarantined=counters.quarantined,
        tail_blocks=counters.block_next - manifest.sealed_to_block,
        disk_bytes=store.size_bytes(),
        positions=PositionVector({(s.source, s.partition): s.next_offset for s in streams}),
        families=tuple(_family(store, family) for family in keyspace.FAMILIES),
        segments=tuple(
            _segment(store, e, metas[e.segment], tombstones.archive, recent)
            for e in manifest.segments
        ),
        fields=_fields(store, manifest, metas),
    )


def _meta(store: Store, entry: SegmentEntry) -> SegmentMeta:
    data = store.get(keyspace.COLUMNS, keyspace.number_key(entry.segment) + META_SUFFIX)
    return decode_meta(data or b"", f"the metadata of segment {entry.segment}")


def _family(store: Store, family: str) -> FamilySummary:
    keys = size_bytes = 0
    for key, value in store.scan(family):
        keys, size_bytes = keys + 1, size_bytes + len(key) + len(value)
    return FamilySummary(family, keys, size_bytes)


def _segment(
    store: Store, entry: SegmentEntry, meta: SegmentMeta, archive: Archive, recent: RowIds
) -> SegmentSummary:
    """Summarizes a segment. ``recent`` are the sorted ids of the rows with recent tombstones."""
    segment = Segment(SegmentBlocks(store, "inspected", entry.segment, PageCache(0)))
    return SegmentSummary(
        segment=entry.segment,
        rows=entry.rows,
        dead=len(bitmap_of_ids(segment, recent) | archive.dead.get(entry.segment, NO_ROWS)),
        cluster_by=meta.cluster_by,
        size_bytes=entry.size_bytes,
        columns=len(meta.columns),
        time_low_us=segment.time_low_us,
        time_high_us=segment.time_high_us,
    )


def _fields(
    store: Store, manifest: Manifest, metas: Mapping[int, SegmentMeta]
) -> tuple[FieldSummary, ...]:
    """Summarizes every stored column, the largest first."""
    sizes: Counter[tuple[str, str]] = Counter()
    terms: Counter[str] = Counter()
    for entry in manifest.segments:
        prefix = keyspace.number_key(entry.segment)
        columns = metas[entry.segment].columns
        names = {meta.number: name for name, meta in columns.items()}
        blocks = SegmentBlocks(store, "inspected", entry.segment, PageCache(0))
        for block, size_bytes in _block_sizes(store, blocks):
            name = names.get(int.from_bytes(block[:COLUMN_BYTES], "big"))
            if name is None:
                continue
            sizes[name, family_of(block)] += len(prefix) + len(block) + size_bytes
            _, part, page = parts_of(block)
            sizes[name, "terms"] += size_bytes if part == TERMS else 0
            if (part, page) == (TERMS, 0):
                with ignoring(Reason.UNAVAILABLE):  # It is in object storage.
                    terms[name] += blocks.dictionary(name, columns[name]).count
    by_name: defaultdict[str, list[ColumnMeta]] = defaultdict(list)
    for segment in metas.values():
        for name, meta in segment.columns.items():
            by_name[name].append(meta)
    found = [
        FieldSummary(
            column=name,
            segments=len(stored),
            values=sum(meta.values for meta in stored),
            columns_bytes=sizes[name, keyspace.COLUMNS],
            postings_bytes=sizes[name, keyspace.POSTINGS],
            terms=terms[name],
            terms_bytes=sizes[name, "terms"],
            indexes=tuple(sorted({str(index.kind) for meta in stored for index in meta.indexes})),
        )
        for name, stored in by_name.items()
    ]
    found.sort(key=lambda field: (-field.columns_bytes - field.postings_bytes, field.column))
    return tuple(found)


def _block_sizes(store: Store, blocks: SegmentBlocks) -> Iterator[tuple[bytes, int]]:
    """The key suffix and the size of each block of a segment, wherever it is."""
    blocks.locate()
    if blocks.location:
        directory = blocks.layout().directory
        yield from zip(directory.keys(), directory.sizes.tolist(), strict=True)
        return
    prefix = keyspace.number_key(blocks.number)
    for family in keyspace.SEGMENT_FAMILIES:
        for key, value in store.scan(family, prefix, prefix_end(prefix)):
            yield key.removeprefix(prefix), len(value)
