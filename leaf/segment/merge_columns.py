"""Merges one column of several segments into a column of the new segment.

Columns are merged one at a time, large ones a range of pages at a time, from stored blocks only. So
a worker process needs no store and holds only a part of a segment. Row ids do not change, so the
key map and the tombstones, which refer to row ids, are not touched.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from leaf.format import dictionary
from leaf.format.pages import decode_page
from leaf.format.segment_meta import TEMPLATES, Block, ColumnMeta
from leaf.indexes.base import Part, PartwiseKind
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import last_row_ids
from leaf.segment.builder import (
    Pages,
    coded_column,
    plain_column,
    plain_pages,
    seal_column,
    tag_of,
    template_column,
)
from leaf.segment.row_order import row_order


@dataclass(frozen=True, slots=True)
class ColumnPart:
    """One input segment's data for a column: metadata (None if absent), dictionary and pages."""

    meta: ColumnMeta | None = None
    terms: bytes | None = None
    pages: Mapping[int, bytes] | None = None


@dataclass(frozen=True, slots=True)
class Order:
    """The source of each merged row: row ``i`` is row ``rows[i]`` of input ``segments[i]``."""

    segments: NDArray[np.uint16]
    rows: NDArray[np.uint32]

    def __len__(self) -> int:
        return len(self.rows)

    def part(self, begin: int, end: int) -> "Order":
        """The sources of the merged rows ``[begin, end)``."""
        return Order(self.segments[begin:end], self.rows[begin:end])


@dataclass(frozen=True, slots=True)
class MergedRowIds:
    """The row order of the merged segment, and the largest row id of each stream in it."""

    order: Order
    last_row_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class MergedPages:
    """A range of pages of the merged column, and the index data for these rows."""

    pages: Pages
    part: Part | None


def merge_row_ids(
    parts: Sequence[ColumnPart],
    keys: Mapping[str, Sequence[ColumnPart]],
    dropped: Sequence[NDArray[np.int64]],
    what: str,
) -> MergedRowIds:
    """Computes the merged row order: by the ``keys`` columns in turn, and then by row id.

    ``dropped`` lists, for each input segment, the rows to leave out. Like every function here that
    reads pages, it raises AlderError(CORRUPT).
    """
    found = [np.asarray(_pages("_birth", part, what)) for part in parts]
    segments = np.repeat(np.arange(len(found), dtype=np.uint16), [len(part) for part in found])
    rows = np.concatenate([np.arange(len(part), dtype=np.uint32) for part in found])
    row_ids = np.concatenate(found)
    given = Order(segments, rows)
    columns = [_sortable(name, column, given, what) for name, column in keys.items()]
    order = np.asarray(row_order(columns, row_ids))
    begins = np.cumsum([0, *map(len, found)])
    gone = np.zeros(len(row_ids), dtype=bool)
    for begin, numbers in zip(begins, dropped, strict=False):
        gone[begin + numbers] = True
    order = order[~gone[order]]
    row_ids = row_ids[~gone]
    last = tuple(last_row_ids(row_ids).tolist())
    return MergedRowIds(Order(segments[order], rows[order]), last)


def _sortable(name: str, parts: Sequence[ColumnPart], order: Order, what: str) -> pa.Array:
    """An array that sorts like the column: its dictionary codes if possible, else its values."""
    if tag_of(name) == "string" and _all_coded(parts):
        return _encoded(name, parts, order, what).codes
    return _values(name, parts, order, what)


def merge_column(
    number: int, name: str, parts: Sequence[ColumnPart], order: Order, wanted: str, what: str
) -> tuple[ColumnMeta, tuple[Block, ...]] | None:
    """Merges and indexes a whole column at once; None if no row has a value."""
    if name == TEMPLATES:
        templates = _used(_encoded(name, parts, order, what))
        return template_column(number, templates) if len(templates.terms) else None
    if tag_of(name) != "string" or not _all_coded(parts):
        values = _values(name, parts, order, what)
        if values.null_count == len(values):
            return None
        return seal_column(number, tag_of(name), values, wanted)
    encoded = _used(_encoded(name, parts, order, what))
    if not len(encoded.terms):
        return None
    if dictionary.pays(len(order) - encoded.codes.null_count, len(encoded.terms)):
        return coded_column(number, encoded, wanted)
    return plain_column(number, tag_of(name), encoded.terms.take(encoded.codes), wanted)


def merge_pages(
    number: int,
    name: str,
    parts: Sequence[ColumnPart],
    order: Order,
    page_rows: int,
    first_row: int,
    kind: PartwiseKind | None,
    what: str,
) -> MergedPages:
    """Merges a range of a column's rows into pages without dictionary encoding.

    The range starts at ``first_row`` of the merged segment, which must be the start of a zone.
    ``parts`` needs to hold only the input pages that these rows come from.
    """
    values = _values(name, parts, order, what)
    pages = plain_pages(number, tag_of(name), values, page_rows, first_row)
    part = None if kind is None else kind.part(values, first_row)
    return MergedPages(pages, part)


def _values(name: str, parts: Sequence[ColumnPart], order: Order, what: str) -> pa.Array:
    """The column's values in the merged row order."""
    kind = column_type(name)
    arrays = []
    for part in parts:
        values = _pages(name, part, what)
        if part.meta is not None and part.meta.coded:
            values = _terms(part, what).take(values)
        arrays.append(values)
    return _ordered(kind, arrays, parts, order)


def _encoded(name: str, parts: Sequence[ColumnPart], order: Order, what: str) -> dictionary.Encoded:
    """Merges dictionary-encoded columns into one that uses the union of their dictionaries."""
    own = [_terms(part, what) for part in parts]
    union = pc.unique(pa.concat_arrays(own))
    union = union.take(pc.array_sort_indices(union))
    arrays = [
        pc.index_in(terms, value_set=union).take(_pages(name, part, what))
        for part, terms in zip(parts, own, strict=True)
    ]
    return dictionary.Encoded(union, _ordered(pa.int32(), arrays, parts, order))


def _used(encoded: dictionary.Encoded) -> dictionary.Encoded:
    """Removes the dictionary terms that no row uses."""
    occurs = np.bincount(encoded.codes.drop_null(), minlength=len(encoded.terms)) > 0
    if occurs.all():
        return encoded
    places = pa.array(np.cumsum(occurs, dtype=np.int32) - np.int32(1))
    return dictionary.Encoded(encoded.terms.filter(pa.array(occurs)), places.take(encoded.codes))


def _ordered(
    kind: pa.DataType, arrays: Sequence[pa.Array], parts: Sequence[ColumnPart], order: Order
) -> pa.Array:
    """Arranges decoded input values in the merged row order; copies only if not contiguous."""
    places = np.empty(len(order), dtype=np.int64)
    begin = 0
    columns = []
    for segment, (part, values) in enumerate(zip(parts, arrays, strict=True)):
        chosen = order.segments == segment
        if part.meta is None or not part.pages:
            places[chosen] = begin
            columns.append(pa.nulls(1, kind))
        else:
            rows = order.rows[chosen].astype(np.int64)
            ranks = np.searchsorted(sorted(part.pages), rows // part.meta.page_rows)
            places[chosen] = begin + ranks * part.meta.page_rows + rows % part.meta.page_rows
            columns.append(values)
        begin += len(columns[-1])
    whole = pa.concat_arrays(columns)
    if len(places) and (np.diff(places) == 1).all():
        return whole.slice(int(places[0]), len(places))
    return whole.take(pa.array(places))


def _all_coded(parts: Sequence[ColumnPart]) -> bool:
    return all(part.meta is None or part.meta.coded for part in parts)


def _pages(name: str, part: ColumnPart, what: str) -> pa.Array:
    """Decodes and concatenates a part's pages. A dictionary-encoded column yields its codes."""
    if part.meta is None:
        return pa.array([], pa.int32())
    kind = pa.int32() if part.meta.coded else column_type(name)
    pages = []
    for page, data in sorted((part.pages or {}).items()):
        if part.meta.zone_of_page(page).empty:
            pages.append(pa.nulls(part.meta.rows_of_page(page), kind))
        else:
            pages.append(decode_page(data, kind, what))
    return pa.concat_arrays(pages) if pages else pa.array([], kind)


def _terms(part: ColumnPart, what: str) -> pa.Array:
    if part.terms is None:
        return pa.array([], pa.string())
    return dictionary.decode_terms(part.terms, what)
