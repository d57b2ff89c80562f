"""Reads the columns of a segment that stores members, and restores the JSON of its lists.

JSON is cached after it is restored, so only the first scan or lookup pays for that.
"""

import sys
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.arrays.json_tokens import offsets_of, ranges
from alder_common.catalog.members import LIST, list_path
from leaf.format.page_lookup import Value
from leaf.format.pages import PAGE_ROWS, decoding
from leaf.format.segment_meta import SegmentMeta
from leaf.format.shredding import run_bounds, table_of
from leaf.format.skeletons import placeholder, restored, restored_alone, restored_few
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.columns import ColumnPages, Rows

_ENTRY_BYTES: Final = 320
"""The memory of a cache entry without its value."""
_FEW_BYTES_MAX: Final = 32 << 10
"""Skeletons up to this total size are filled in faster by Python than by Arrow."""


class ListPages(ColumnPages):
    """Like ColumnPages, but gives JSON for the columns that are stored as skeletons."""

    def __init__(self, blocks: SegmentBlocks, meta: SegmentMeta) -> None:
        super().__init__(blocks, meta.columns)
        self._starts = {path: at for one in meta.lists.values() for path, at in one.starts.items()}
        self._filling = {
            f"json:{field}": [name for name in meta.member_columns(field) if placeholder(name)]
            for field in meta.lists
        }

    def values(self, wanted: Sequence[tuple[str, Rows]]) -> list[list[Value]]:
        """For each (column, ascending rows) pair, the values of these rows as Python objects."""
        found = super().values(wanted)
        for at, (name, rows) in enumerate(wanted):
            if name in self._filling:
                found[at] = self._restored_values(name, rows, found[at])
        return found

    def _looked_up(self, names: Sequence[str], rows: Rows) -> list[pa.Array]:
        found = super()._looked_up(names, rows)
        for at, name in enumerate(names):
            if name in self._filling:
                texts = self._restored_values(name, rows, found[at].view(pa.binary()).to_pylist())
                with decoding(self._what(name)):
                    found[at] = pa.array(texts, pa.string())
        return found

    def _decoded(self, name: str, pages: Sequence[int]) -> pa.Array:
        found = super()._decoded(name, pages)
        if name not in self._filling:
            return found
        size = self._columns[name].page_rows
        rows = (np.asarray(pages)[:, None] * size + np.arange(size)).ravel()
        return self._restored(name, rows[: len(found)], found)

    def _restored_values(self, name: str, rows: Rows, texts: list[Value]) -> list[Value]:
        """Restores the rows of a point lookup, unless they are cached."""
        found: list[Value] = [text and restored_alone(text) for text in texts]
        places = [at for at, text in enumerate(texts) if text and found[at] is None]
        prefix = b"restored %d " % self._columns[name].number
        keys = {at: prefix + b"%d" % rows.item(at) for at in places}
        for at, text in zip(places, self._blocks.get_all_cached(list(keys.values())), strict=True):
            found[at] = text
        if missing := [at for at in places if found[at] is None]:
            made = self._filled(name, rows[missing], [texts[at] for at in missing])
            for at, text in zip(missing, made, strict=True):
                found[at] = text
                self._blocks.keep(keys[at], text, _ENTRY_BYTES + sys.getsizeof(text))
        return found

    def _filled(self, name: str, rows: Rows, texts: list[Value]) -> list[Value]:
        size = sum(len(text) for text in texts if isinstance(text, bytes))
        with decoding(self._what(name)):
            if size > _FEW_BYTES_MAX:
                whole = self._restored(name, rows, pa.array(texts, pa.string()))
                return list(whole.view(pa.binary()).to_pylist())
            wanted = list(self._member_rows(name, rows))
            columns = {
                member: [value for value in values if value is not None]
                for (member, _), values in zip(wanted, super().values(wanted), strict=True)
            }
            return restored_few(texts, columns)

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
        if meta.coded and (terms := self._blocks.dictionary(name, meta)).count < len(values):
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
                offsets = self._blocks.cached(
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
