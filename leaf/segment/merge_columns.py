"""Merges one column of several segments into a column of the new segment.

Columns are merged one at a time, and a large column is merged one range of pages at a time. The
caller passes in the stored blocks, so a worker process needs no access to the store and never holds
a whole segment. A segment merge does not change row ids, so the key-to-row map and the tombstones,
which refer to row ids, need no update.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import accumulate, pairwise
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder_common.arrays.json_tokens import offsets_of, ranges
from alder_common.sql.spellings import NONE, Spellings, spellings_of
from leaf.format import dictionary
from leaf.format.page_runs import decode_pages
from leaf.format.segment_meta import TEMPLATES, Block, ColumnMeta
from leaf.format.shredding import value_type
from leaf.indexes.base import Part, PartwiseKind
from leaf.rows.row_ids import first_row_ids, last_row_ids
from leaf.segment.builder import (
    Pages,
    coded_column,
    may_scale,
    plain_column,
    plain_pages,
    seal_column,
    tag_of,
    template_column,
)
from leaf.segment.member_choice import zone_starts
from leaf.segment.row_order import row_order

_RUNS_MAX: Final = 128
Runs = list[tuple[int, range]]
"""A row order as runs of adjacent rows, each with the number of its input segment."""


class Compute(Protocol):
    """Runs a function, possibly in another process, and waits for its result."""

    def __call__[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Calls ``function`` with the given arguments, and returns its result.

        Exceptions from the function propagate. Raises AlderError(UNAVAILABLE) if the function can't
        be run.
        """
        ...


@dataclass(frozen=True, slots=True)
class ColumnPart:
    """The stored data of one column in one input segment of a merge.

    It consists of the column's metadata, dictionary and pages. ``meta`` is None if the segment
    lacks the column.
    """

    meta: ColumnMeta | None = None
    terms: Sequence[bytes] = ()
    pages: Mapping[int, bytes] | None = None


@dataclass(frozen=True)
class Order:
    """The row order of a merged segment, given as the origin of each row.

    Merged row ``i`` is row ``rows[i]`` of the input segment ``segments[i]``.
    """

    segments: NDArray[np.uint16]
    rows: NDArray[np.uint32]

    def __len__(self) -> int:
        return len(self.rows)

    @cached_property
    def compact(self) -> Order | Runs:
        """The order as runs, unless there are many. Runs are far cheaper to send and to apply."""
        breaks = (np.diff(self.rows) != 1) | (self.segments[1:] != self.segments[:-1])
        if not len(self) or np.count_nonzero(breaks) > _RUNS_MAX:
            return replace(self)  # Caching `self` would make a reference cycle.
        return [
            (int(self.segments[begin]), range(self.rows[begin], self.rows[end - 1] + 1))
            for begin, end in pairwise([0, *np.flatnonzero(breaks) + 1, len(self)])
        ]

    def part(self, begin: int, end: int) -> Order:
        """The slice of the row order that covers the merged rows ``[begin, end)``."""
        return Order(self.segments[begin:end], self.rows[begin:end])


@dataclass(frozen=True, slots=True)
class MergedRowIds:
    """The row order of a merged segment, and its range of row ids in each source partition."""

    order: Order
    first_row_ids: tuple[int, ...]
    last_row_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class MergedPages:
    """A range of pages of the merged column, and the index data and spellings of these rows."""

    pages: Pages
    index_parts: tuple[Part, ...]
    spellings: Spellings


def merge_row_ids(
    parts: Sequence[ColumnPart],
    keys: Mapping[str, Sequence[ColumnPart]],
    dropped: Sequence[NDArray[np.int64]],
    what: str,
) -> MergedRowIds:
    """Computes the row order of a merged segment: by the columns in ``keys``, then by row id.

    ``dropped`` lists, for each input segment, the rows to leave out. Raises AlderError(CORRUPT) for
    a damaged page, as do all functions in this module that read pages.
    """
    found = [np.asarray(decoded_pages("_birth", part, what)) for part in parts]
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
    first, last = (tuple(ends(row_ids).tolist()) for ends in (first_row_ids, last_row_ids))
    return MergedRowIds(Order(segments[order], rows[order]), first, last)


def merge_elements(
    name: str, parts: Sequence[ColumnPart], order: Order, is_ordered: bool, what: str
) -> tuple[Order | None, int, tuple[int, ...]]:
    """For a column of list lengths: the order of the elements, their number, and ``zone_starts``.

    The order is computed only if ``is_ordered``.
    """
    own = [decoded_pages(name, part, what).fill_null(0) for part in parts]
    lengths = _ordered(pa.int64(), own, parts, order).fill_null(0)
    counts, elements = np.asarray(lengths), None
    if is_ordered:
        offsets = [pa.array(offsets_of(np.asarray(one))[:-1]) for one in own]
        begins = np.asarray(_ordered(pa.int64(), offsets, parts, order).fill_null(0))
        elements = Order(order.segments.repeat(counts), ranges(begins, counts).astype(np.uint32))
    return elements, int(counts.sum()), zone_starts(lengths)


def _sortable(name: str, parts: Sequence[ColumnPart], order: Order, what: str) -> pa.Array:
    """Reads a column for use as a sort key: its dictionary codes if possible, else its values."""
    if tag_of(name) == "string" and _all_coded(parts):
        return _encoded(name, parts, order, what).codes
    return _values(name, parts, order, what)


def merge_column(
    number: int, name: str, parts: Sequence[ColumnPart], order: Order | Runs, wanted: str, what: str
) -> tuple[ColumnMeta, tuple[Block, ...]] | None:
    """Merges a whole column of the input segments at once, and builds its indexes.

    Returns the column's metadata and blocks, or None if every merged row is null.
    """
    if name == TEMPLATES:
        templates = _used(_encoded(name, parts, order, what))
        return template_column(number, templates) if len(templates.terms) else None
    if tag_of(name) != "string" or not _all_coded(parts):
        values = _values(name, parts, order, what)
        if values.null_count == len(values):
            return None
        return seal_column(number, tag_of(name), values, wanted, may_scale(name))
    encoded = _used(_encoded(name, parts, order, what))
    if not len(encoded.terms):
        return None
    rows = len(encoded.codes)
    if dictionary.pays(rows - encoded.codes.null_count, len(encoded.terms), rows):
        return coded_column(number, encoded, wanted)
    return plain_column(number, tag_of(name), take_rows(encoded.terms, encoded.codes), wanted)


def merge_pages(
    number: int,
    name: str,
    parts: Sequence[ColumnPart],
    order: Order,
    page_rows: int,
    first_row: int,
    kinds: Sequence[PartwiseKind],
    what: str,
) -> MergedPages:
    """Builds the pages for one row range of a merged column, without dictionary encoding.

    The range starts at row ``first_row`` of the merged segment. That row must be the first row of a
    zone map entry. ``parts`` holds the column's data from each input segment, and may omit the
    pages that have no row in the range.
    """
    values = _values(name, parts, order, what)
    pages = plain_pages(number, tag_of(name), values, page_rows, first_row, may_scale(name))
    spellings = spellings_of(values) if tag_of(name) == "string" else NONE
    return MergedPages(pages, tuple(kind.part(values, first_row) for kind in kinds), spellings)


def _values(name: str, parts: Sequence[ColumnPart], order: Order | Runs, what: str) -> pa.Array:
    """Decodes a column of the input segments, and returns its values in the merged row order."""
    kind = value_type(name)
    arrays = []
    for part in parts:
        values = decoded_pages(name, part, what)
        if part.meta is not None and part.meta.coded:
            values = take_rows(_terms(part, what), values)
        arrays.append(values)
    return _ordered(kind, arrays, parts, order)


def _encoded(
    name: str, parts: Sequence[ColumnPart], order: Order | Runs, what: str
) -> dictionary.Encoded:
    """Merges dictionary-encoded columns into one that uses the union of their dictionaries."""
    own = [_terms(part, what) for part in parts]
    union = dictionary.encode(pa.concat_arrays(own))
    bounds = pairwise(accumulate(map(len, own), initial=0))
    arrays = [
        union.codes[begin:end].take(decoded_pages(name, part, what))
        for part, (begin, end) in zip(parts, bounds, strict=True)
    ]
    return dictionary.Encoded(union.terms, _ordered(pa.int32(), arrays, parts, order))


def _used(encoded: dictionary.Encoded) -> dictionary.Encoded:
    """Removes the dictionary entries that no row uses, and renumbers the codes."""
    occurs = np.bincount(encoded.codes.drop_null(), minlength=len(encoded.terms)) > 0
    if occurs.all():
        return encoded
    places = pa.array(np.cumsum(occurs, dtype=np.int32) - np.int32(1))
    return dictionary.Encoded(encoded.terms.filter(pa.array(occurs)), places.take(encoded.codes))


def _ordered(
    kind: pa.DataType, arrays: Sequence[pa.Array], parts: Sequence[ColumnPart], order: Order | Runs
) -> pa.Array:
    """Arranges the decoded values of the input segments in the row order of the merged segment.

    If the needed values lie in a few runs, they are sliced instead of gathered.
    """
    order = order.compact if isinstance(order, Order) else order
    if not isinstance(order, Order):
        return pa.concat_arrays(_run_of(kind, arrays[at], parts[at], rows) for at, rows in order)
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
    return take_rows(pa.concat_arrays(columns), pa.array(places))


def _run_of(kind: pa.DataType, values: pa.Array, part: ColumnPart, rows: range) -> pa.Array:
    """Adjacent rows of an input, given the values of its loaded pages."""
    if part.meta is None or not part.pages:
        return pa.nulls(len(rows), kind)
    page, row = divmod(rows.start, part.meta.page_rows)
    return values.slice(sorted(part.pages).index(page) * part.meta.page_rows + row, len(rows))


def _all_coded(parts: Sequence[ColumnPart]) -> bool:
    return all(part.meta is None or part.meta.coded for part in parts)


def decoded_pages(name: str, part: ColumnPart, what: str) -> pa.Array:
    """Decodes the loaded pages of a column in one input segment into a single array.

    For a dictionary-encoded column, the array holds the codes.
    """
    if part.meta is None:
        return pa.array([], pa.int32())
    kind = pa.int32() if part.meta.coded else value_type(name)
    pages = sorted((part.pages or {}).items())
    stored = [data if part.meta.is_stored(page) else None for page, data in pages]
    rows = [part.meta.rows_of_page(page) for page, _ in pages]
    return decode_pages(stored, rows, kind, what) if pages else pa.array([], kind)


def _terms(part: ColumnPart, what: str) -> pa.Array:
    if not part.terms:
        return pa.array([], pa.string())
    blocks = dictionary.BlocksInMemory(part.terms.__getitem__, what)
    return dictionary.StoredDictionary(blocks).whole()
