"""Reads the sparse columns of a segment as if they were ordinary ones (see ``sparse_choice``)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import pairwise
from typing import Final

import numpy as np
import pyarrow as pa

from alder.arrow_take import take_rows
from alder.catalog.field_types import column_name, split_column_name
from alder.common_errors import corrupt
from alder_common.arrays.buffers import converted, numbers_of, single_array
from alder_common.records.sparse_columns import path_ranges, spread
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import ColumnMeta, SegmentMeta, column_meta, sparse_names
from leaf.format.zonemap import Zone, Zones, zone_of
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.columns import ColumnPages, Rows
from leaf.segment.list_pages import ListPages
from leaf.segment.raw_blocks import RawColumn


class SparseColumns(Mapping[str, ColumnMeta]):
    """The metadata of all columns of a segment, and the entries of the sparse ones. Thread-safe.

    The zone map of a sparse column is computed from its values, so looking up its metadata may
    block and raise AlderError(CORRUPT), as all reads do.
    """

    def __init__(self, blocks: SegmentBlocks, meta: SegmentMeta) -> None:
        self._blocks = blocks
        self._meta = meta
        self._pages = ColumnPages(blocks, meta.columns)
        self._known: dict[str, ColumnMeta] = {}

    @cached_property
    def ranges(self) -> Mapping[str, Mapping[str, range]]:
        """By type and path: the entries of each sparse column."""
        return {tag: path_ranges(counts) for tag, counts in self._meta.sparse.items()}

    def is_sparse(self, name: str) -> bool:
        """True if the segment has a column, and stores it as entries."""
        tag, path = split_column_name(name)
        return path in self._meta.sparse.get(tag, ())

    def entries(self, name: str) -> tuple[Rows, pa.Array]:
        """The ascending rows in which a sparse column has a value, and these values."""

        def load() -> tuple[Rows, pa.Array]:
            tag, path = split_column_name(name)
            own = self.ranges[tag][path]
            # The copy does not keep the values of other columns alive.
            return self.rows(tag, own), pa.concat_arrays([self.stored_values(tag, own)])

        key = b"entries:" + name.encode()
        return self._blocks.cached(key, load, lambda found: found[0].nbytes + found[1].nbytes)

    def rows(self, tag: str, entries: Rows | range) -> Rows:
        """The row of each of some ascending entries."""
        parts = self._pages.compact(sparse_names(tag)[1], entries)
        rows = np.concatenate([np.empty(0, np.int64), *map(numbers_of, parts)])
        if len(rows) and not 0 <= rows.min() <= rows.max() < self._meta.rows:
            raise corrupt(f"{self._blocks.what('a sparse column')} has a row that does not exist")
        return rows

    def all_rows(self, tag: str) -> Rows:
        """The row of each entry of one type."""
        entries = range(self._meta.columns[sparse_names(tag)[1]].rows)
        key = b"all rows:" + tag.encode()
        return self._blocks.cached(key, lambda: self.rows(tag, entries), lambda rows: rows.nbytes)

    def stored_values(self, tag: str, entries: Rows | range) -> pa.Array:
        """The values of at least one ascending entry."""
        return single_array(pa.chunked_array(self._pages.column(sparse_names(tag)[0], entries)))

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and (self.is_sparse(name) or name in self._meta.columns)

    def __getitem__(self, name: str) -> ColumnMeta:
        if name not in self._known:
            is_sparse = self.is_sparse(name)
            self._known[name] = self._described(name) if is_sparse else self._meta.columns[name]
        return self._known[name]

    def __iter__(self) -> Iterator[str]:
        yield from self._meta.columns
        for tag, paths in self._meta.sparse.items():
            yield from (column_name(tag, path) for path in paths)

    def __len__(self) -> int:
        return len(self._meta.columns) + sum(map(len, self._meta.sparse.values()))

    def zones(self, name: str) -> Zones:
        """The zone map of a sparse column."""
        key = b"zones:" + name.encode()
        return self._blocks.cached(key, lambda: Zones.of(self._zones(name)), lambda z: z.size_bytes)

    def _zones(self, name: str) -> list[Zone]:
        (rows, values), total = self.entries(name), self._meta.rows
        begins = [*range(0, total, PAGE_ROWS), total]
        zones = []
        bounds = pairwise(rows.searchsorted(begins).tolist())
        for (begin, end), (first, last) in zip(pairwise(begins), bounds, strict=True):
            is_bounded = first < last and not name.startswith("json:")
            zone = zone_of(values[first:last]) if is_bounded else Zone(0, 0)
            zones.append(replace(zone, rows=end - begin, nulls=end - begin - (last - first)))
        return zones

    def _described(self, name: str) -> ColumnMeta:
        # No block has such a number, but the keys of cached values need one.
        tag, path = split_column_name(name)
        before = sum(sum(own.values()) for one, own in self._meta.sparse.items() if one < tag)
        number = (1 << 31) + before + self.ranges[tag][path].start
        return column_meta(number, PAGE_ROWS, self._zones(name))


class SparsePages(ListPages):
    """Like ListPages, for a segment with sparse columns. These are the columns of ``meta``."""

    def __init__(self, blocks: SegmentBlocks, meta: SegmentMeta, sparse: SparseColumns) -> None:
        super().__init__(blocks, meta)
        self._sparse: Final = sparse

    def compact(self, name: str, rows: Rows | range) -> list[pa.Array]:
        """Reads some ascending rows of a column in the compact form."""
        if not (self._sparse.is_sparse(name) and len(rows)):
            return super().compact(name, rows)
        return [converted(self._spread(name, rows), self._compact_type(name))]

    def _looked_up(self, name: str, rows: Rows, as_codes: bool) -> pa.Array:
        is_sparse = self._sparse.is_sparse(name)
        return self._spread(name, rows) if is_sparse else super()._looked_up(name, rows, as_codes)

    def _open_raw(self, name: str) -> RawColumn:
        if not self._sparse.is_sparse(name):
            return super()._open_raw(name)
        column = RawColumn(self.blocks, name, None)
        column.facts = ()
        return column

    def _decoded(self, name: str, pages: Sequence[int]) -> pa.Array:
        if not self._sparse.is_sparse(name):
            return super()._decoded(name, pages)
        # `compact` reads no pages of a sparse column, so the pages are adjacent.
        end = min((pages[-1] + 1) * PAGE_ROWS, self._columns[name].rows)
        return self.compact(name, range(pages[0] * PAGE_ROWS, end))[0]

    def _spread(self, name: str, rows: Rows | range) -> pa.Array:
        own, values = self._sparse.entries(name)
        if isinstance(rows, range):
            begin, end = own.searchsorted([rows.start, rows.stop])
            return spread(own[begin:end] - rows.start, values[begin:end], len(rows))
        places = own.searchsorted(rows).clip(max=len(own) - 1)
        return take_rows(values, pa.array(places, mask=own[places] != rows))
