"""Reads the columns of a segment that stores members, and restores the JSON of its lists.

A scan caches the JSON that it has restored, so only the first one pays for that.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import pairwise

import numpy as np
import pyarrow as pa

from alder_common.arrays.json_tokens import offsets_of, ranges
from alder_common.catalog.members import LIST, list_path
from leaf.format.pages import PAGE_ROWS, decoding
from leaf.format.segment_meta import SegmentMeta
from leaf.format.shredding import run_bounds, table_of
from leaf.format.skeletons import placeholder, restored
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.columns import ColumnPages, Rows
from leaf.segment.raw_blocks import RawColumn


class ListPages(ColumnPages):
    """Like ColumnPages, but gives JSON for the columns that are stored as skeletons."""

    def __init__(self, blocks: SegmentBlocks, meta: SegmentMeta) -> None:
        super().__init__(blocks, meta.columns)
        self._starts = {path: at for one in meta.lists.values() for path, at in one.starts.items()}
        self._filling = {
            f"json:{field}": [name for name in meta.member_columns(field) if placeholder(name)]
            for field in meta.lists
        }

    def _open_raw(self, name: str) -> RawColumn:
        column, (tag, _, path) = super()._open_raw(name), name.partition(":")
        column.fillers = self._filling.get(name)
        if column.meta and tag == LIST:
            column.starts = self._starts[path]
            if column.starts and column.meta.page_rows != PAGE_ROWS:
                column.facts = ()
        return column

    def _of_single_pages(self, name: str, rows: Rows) -> pa.Array:
        found = super()._of_single_pages(name, rows)
        return self._restored(name, rows, found) if name in self._filling else found

    def _decoded(self, name: str, pages: Sequence[int]) -> pa.Array:
        found = super()._decoded(name, pages)
        if name not in self._filling:
            return found
        size = self._columns[name].page_rows
        rows = (np.asarray(pages)[:, None] * size + np.arange(size)).ravel()
        return self._restored(name, rows[: len(found)], found)

    def _restored(self, name: str, rows: Rows, texts: pa.Array) -> pa.Array:
        parts = []
        with decoding(self._what(name)):
            for begin, end in pairwise(run_bounds(texts)):
                wanted = self._member_rows(name, rows[begin:end])
                columns = {member: self._present(member, own) for member, own in wanted}
                parts.append(restored(texts[begin:end], columns))
        return pa.concat_arrays(parts)

    def _present(self, name: str, rows: Rows) -> pa.Array:
        """The non-null values of some rows: as codes, if there are more of them than terms."""
        values, meta = pa.concat_arrays(self.compact(name, rows)).drop_null(), self._columns[name]
        if meta.coded and (terms := self.blocks.dictionary(name, meta)).count < len(values):
            return pa.DictionaryArray.from_arrays(values, terms.whole(), safe=False)
        return self.expanded(name, values)

    def _member_rows(self, name: str, rows: Rows) -> Iterator[tuple[str, Rows]]:
        """Yields the columns that fill the skeletons of some rows, each with its own rows."""
        tables = {"": rows}
        for member in self._filling[name]:
            if len(own := self._elements(table_of(member), tables)):
                yield member, own

    def _elements(self, path: str, known: dict[str, Rows]) -> Rows:
        """The elements at a path in the rows ``known[""]``. Reads only the zones of these rows."""
        if path not in known:
            zones, rows = np.divmod(self._elements(list_path(path), known), PAGE_ROWS)
            begins, ends, at = np.empty_like(rows), np.empty_like(rows), 0
            while at < len(rows):
                zone = int(zones[at])
                offsets = self.blocks.cached(
                    f"offsets {zone}:{path}".encode(),
                    partial(self._zone_offsets, path, zone),
                    lambda array: array.nbytes,
                )
                own = slice(at, at := int(zones.searchsorted(zone, "right")))
                begins[own], ends[own] = offsets[rows[own]], offsets[1:][rows[own]]
            known[path] = ranges(begins, ends - begins)
        return known[path]

    def _zone_offsets(self, path: str, zone: int) -> Rows:
        lengths = self.zone(f"{LIST}:{path}", zone).fill_null(0)
        return offsets_of(np.asarray(lengths)) + self._starts[path][zone]
