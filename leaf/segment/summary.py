"""What is known about a sealed segment from its metadata, without reading a block."""

from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from leaf.format.meta_block import ColumnLines, decode_column, decode_meta, encode_meta
from leaf.format.segment_meta import ColumnMeta, SegmentMeta
from leaf.format.zonemap import Zone
from leaf.indexes import registry
from leaf.rows.row_ids import PLACE_MAX, RowIds
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.member_choice import large_fields, text_bytes


class MergeFacts(NamedTuple):
    """``elements`` is the largest number of stored elements at one path, or of entries of one type.

    ``needs_rebuild``: the segment must be rewritten before queries can use all its indexes.
    """

    elements: int
    needs_rebuild: bool
    long_bytes: int
    index_settings: int


class SegmentSummary:
    """All that a segment takes in memory while no query reads it: a few kilobytes.

    That is its attributes, and its metadata in the stored, compressed form.
    """

    def __init__(self, blocks: SegmentBlocks) -> None:
        """Reads the segment's metadata. Raises AlderError(CORRUPT) if it is damaged or missing."""
        self.blocks = blocks
        """The reader of the segment's blocks, which also gives access to its cache entries."""
        self.number: Final = blocks.number
        """The segment's number, which is unique within the shard and never reused."""
        self.scope: Final = blocks.scope
        """A number that is unique to this opened segment, used as the prefix of its cache keys."""
        data, self.checksum = blocks.head()
        meta = decode_meta(data, blocks.what("the metadata"), with_lists=False)
        blocks.is_legacy = meta.is_legacy
        blocks.locate()
        self._stored_meta = encode_meta(meta) if meta.is_legacy else data
        self._has_sparse = bool(meta.sparse)
        self.rows: Final = meta.rows
        """The number of rows, including deleted and replaced ones."""
        self.event_times: Final = (
            meta.columns["_time"].bounds if "_time" in meta.columns else Zone(self.rows, self.rows)
        )
        """The summary of ``_time``, which most queries need."""
        self.time_low_us, self.time_high_us = _expiry_bounds(self.event_times, meta)
        """Bounds of the times by which the rows expire, in microseconds.

        They are exact if all rows have an event time. Other rows expire by their log time.
        """
        self.last_row_ids: Final[RowIds] = np.asarray(meta.last_row_ids, np.int64)
        """The segment's largest row id from each source partition."""
        self.row_id_floors: Final[RowIds] = _row_id_floors(meta)
        """For each of the ``last_row_ids``, a lower bound of that partition's row ids."""

    @property
    def newest(self) -> tuple[int, int]:
        """Orders segments by age. The rows of a file may all have the same event time."""
        return self.time_high_us, int(self.last_row_ids.max())

    @cached_property
    def merge_facts(self) -> MergeFacts:
        """What the merge policy must know beyond the segment's size."""
        meta = self._metadata(with_lists=True)
        elements = [one.rows[path] for one in meta.lists.values() for path in one.starts]
        elements += [sum(counts.values()) for counts in meta.sparse.values()]
        if isinstance(meta.columns, ColumnLines):
            meta = replace(meta, columns=meta.columns.json_and_texts())
        is_outdated = len(large_fields([meta])) > len(meta.lists) or registry.needs_rebuild(meta)
        return MergeFacts(
            max(elements, default=0), is_outdated, meta.long_bytes, meta.index_settings
        )

    @cached_property
    def widest_bytes(self) -> int:
        """Estimates the decoded size of the largest column."""
        columns = self._metadata().columns.values()
        return max(text_bytes(one.rows, one.page_rows) for one in columns)

    def summary(self, column: str) -> Zone:
        """The row count, null count and bounds of any column. A sparse one has no bounds."""
        if column == "_time":
            return self.event_times
        if (found := self._column_meta(column)) is not None:
            return found.bounds
        tag, _, path = column.partition(":")
        sparse = self._metadata().sparse if self._has_sparse else {}
        return Zone(self.rows, self.rows - sparse.get(tag, {}).get(path, 0))

    def _decoded(self) -> SegmentMeta | None:
        """The metadata, if a reader holds it decoded."""
        return None

    def _metadata(self, with_lists: bool = False) -> SegmentMeta:
        """The metadata without sparse columns."""
        what = self.blocks.what("the metadata")
        return self._decoded() or decode_meta(self._stored_meta, what, with_lists)

    def _column_meta(self, column: str) -> ColumnMeta | None:
        """The metadata of a column that is not sparse."""
        if (meta := self._decoded()) is not None:
            return meta.columns.get(column)
        return decode_column(self._stored_meta, column, self.blocks.what("the metadata"))


def _expiry_bounds(event_times: Zone, meta: SegmentMeta) -> tuple[int, int]:
    zones = [event_times]
    if event_times.nulls and "_log_time" in meta.columns:
        zones.append(meta.columns["_log_time"].bounds)
    bounds = [int(end) for zone in zones for end in (zone.low, zone.high) if end is not None]
    return min(bounds, default=0), max(bounds, default=0)


def _row_id_floors(meta: SegmentMeta) -> RowIds:
    if not meta.is_legacy:
        return np.asarray(meta.first_row_ids, np.int64)
    partitions = np.asarray(meta.last_row_ids, np.int64) & ~PLACE_MAX
    return partitions.clip(min=int(meta.columns["_birth"].bounds.low or 0))
