"""The read interface of a sealed segment: its columns, documents and indexes.

Blocks are read from the store on demand, verified against their checksums, and kept decoded in the
leaf's cache.
"""

import weakref
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import numbers_of, validity
from alder_common.sql.inner_strings import spellings_inside
from alder_common.sql.spellings import Spellings, spellings_of
from leaf.format.document_templates import Template
from leaf.format.frame import payload_bytes
from leaf.format.pages import PAGE_BYTES_TARGET
from leaf.format.segment_meta import TEMPLATES, Index, SegmentMeta
from leaf.format.string_runs import Strings
from leaf.format.typed_documents import TypedTemplate
from leaf.format.zonemap import Zone, Zones
from leaf.indexes.base import ColumnIndex
from leaf.indexes.sparse import SparseIndex
from leaf.indexes.terms import TermOffsets
from leaf.indexes.zones import ZoneMap
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import first_row_ids
from leaf.segment.blocks import IndexBlocks, SegmentBlocks
from leaf.segment.columns import SPAN_ROWS_MAX, ColumnPages, span_rows
from leaf.segment.descriptions import DOCUMENTS, StoredPart
from leaf.segment.documents import DocumentReader
from leaf.segment.list_pages import ListPages
from leaf.segment.page_cache import PageCache
from leaf.segment.page_reader import TooLarge
from leaf.segment.picked_rows import JSON_ROWS_MAX, WHOLE_DOCUMENTS, PickedRows
from leaf.segment.raw_blocks import RawColumn
from leaf.segment.sparse_pages import SparseColumns, SparsePages
from leaf.segment.stored_members import SegmentMembers
from leaf.segment.summary import SegmentSummary

_ROW_IDS_KEY = b"row ids"
_TIMES_KEY = b"times"
_OPENED_KEY = b"opened"
_OPENED_BYTES: Final = 8 << 10
_OPENED_FACTOR: Final = 4
"""Decoded, the columns that queries use take about this many times the size of the metadata."""
_NUMBER_COLUMNS: Final = ("int:", "float:", "timestamp:", "date:", "_time")
_NUMBER_BYTES: Final = 8
_CODED_BYTES: Final = 16
Rows = NDArray[np.int64]


class _Opened:
    """The decoded metadata of a segment, and the readers that are made from it."""

    def __init__(self, blocks: SegmentBlocks, meta: SegmentMeta) -> None:
        self.stored = self.meta = meta
        self.sparse = SparseColumns(blocks, meta) if meta.sparse else None
        self.pages = ListPages(blocks, meta) if meta.lists else ColumnPages(blocks, meta.columns)
        if self.sparse is not None:
            self.meta = replace(meta, columns=self.sparse)
            self.pages = SparsePages(blocks, self.meta, self.sparse)
        self.columns = self.meta.columns
        self.documents = DocumentReader(blocks, self.pages, self.meta)
        self.indexes: dict[str, Sequence[ColumnIndex]] = {}
        self.spellings: dict[str, Spellings] = {}
        self.members: dict[str, SegmentMembers] = {}

    @cached_property
    def ordinary(self) -> list[str]:
        return self.stored.row_columns()


class _Lease:
    """Stands for a segment's _Opened in the page cache, and drops it when it is evicted.

    The cache can't hold the readers themselves, because they would keep the segment's files open.
    """

    def __init__(self, segment: Segment) -> None:
        self._segment = weakref.ref(segment)

    def __del__(self) -> None:
        if (segment := self._segment()) is not None:
            vars(segment).pop("_opened", None)


class Segment(SegmentSummary, StoredPart):
    """A sealed segment. Thread-safe; calls may block on I/O.

    All that its summary lacks is made on demand, and counts towards the page cache.

    Methods that take a column name require that the segment has that column (see :meth:`has`).
    """

    @cached_property
    def _opened(self) -> _Opened:
        size_bytes = _OPENED_BYTES + _OPENED_FACTOR * payload_bytes(self._stored_meta)
        if size_bytes <= self.blocks.cache_bytes:
            self.blocks.replace_cached(_OPENED_KEY, _Lease(self), size_bytes)
        return _Opened(self.blocks, self._metadata(with_lists=True))

    def _decoded(self) -> SegmentMeta | None:
        opened: _Opened | None = vars(self).get("_opened")
        return None if opened is None else opened.stored

    @property
    def stored_meta(self) -> SegmentMeta:
        """The metadata, with the columns as they are stored."""
        return self._opened.stored

    @property
    def is_clustered(self) -> bool:
        """True if the rows are sorted by ``cluster_by`` paths, and not by row id."""
        return bool(self._opened.meta.cluster_by)

    @property
    def ordinary(self) -> list[str]:
        """The names of the columns other than sparse ones and members."""
        return self._opened.ordinary

    @property
    def sparse(self) -> SparseColumns | None:
        """The sparse columns, if there are any. All other methods read them like any column."""
        return self._opened.sparse

    @cached_property
    def first_row_ids(self) -> Rows:
        """The segment's smallest row id from each source partition. Raises AlderError(CORRUPT)."""
        if self.blocks.is_legacy and len(self.last_row_ids) > 1:
            return first_row_ids(np.asarray(self.uncached("_birth")))
        return self.row_id_floors

    def row_ids(self) -> Rows:
        """Reads the row id of every row. Raises AlderError(CORRUPT).

        The row ids ascend, unless the segment is sorted by ``cluster_by`` paths.
        """
        return self.blocks.cached(
            _ROW_IDS_KEY,
            lambda: np.asarray(self.column("_birth", None)),
            lambda array: array.nbytes,
        )

    def times(self) -> Rows:
        """The times by which the rows expire, in microseconds: event time, or else log time.

        Raises AlderError(CORRUPT).
        """

        def read() -> Rows:
            # A column without values is not stored.
            times = self.column("_time" if self.has("_time") else "_log_time", None)
            if times.null_count:
                times = times.fill_null(self.column("_log_time", None))
            return np.asarray(times.cast(pa.int64()))

        return self.blocks.cached(_TIMES_KEY, read, lambda array: array.nbytes)

    def has(self, column: str) -> bool:
        """True if at least one row of the segment has a value in the given column."""
        made = column == DOCUMENTS and TEMPLATES in self._opened.columns
        return made or column in self._opened.columns

    def indexes(self, column: str) -> Sequence[ColumnIndex]:
        """Opens a column's indexes. The best index for equality comes first, the zone map last."""
        opened = self._opened
        found = opened.indexes.get(column)
        if found is None:
            meta = opened.columns[column]
            if (sparse := opened.sparse) is not None and sparse.is_sparse(column):
                entries = SparseIndex(meta.values, lambda: sparse.entries(column)[0])
                found = entries, ZoneMap(meta, partial(sparse.zones, column))
            else:
                found = self.blocks.indexes(column, meta)
            opened.indexes[column] = found
        return found

    def raw_column(self, name: str) -> RawColumn:
        """Opens any column for the compiled loops. Raises AlderError(CORRUPT)."""
        return self._opened.pages.raw_column(name)

    def zones(self, column: str) -> Zones:
        """The zone map of a column. Raises AlderError(CORRUPT)."""
        if (sparse := self.sparse) is not None and sparse.is_sparse(column):
            return sparse.zones(column)
        return self.blocks.zones(column, self._opened.columns[column])

    def bounds(self, column: str) -> Zone:
        """The row count, null count, minimum and maximum of a whole column."""
        return self._opened.columns[column].bounds

    def spellings(self, column: str) -> Spellings:
        """The spellings of a string, list or JSON column. Raises AlderError(CORRUPT).

        If the segment has no note of them, the first call reads the dictionary or the column.
        """
        if (meta := self._column_meta(column)) and meta.spellings is not None:
            return frozenset(meta.spellings)
        known, meta = self._opened.spellings, self._opened.columns[column]
        if column not in known:
            if meta.coded or (column.startswith("list<string>:") and meta.has(Index.TERMS)):
                known[column] = spellings_of(self.blocks.terms(column, meta))
            elif column.startswith("string:"):
                known[column] = spellings_of(self.column(column, None))
            else:
                known[column] = spellings_inside(column, self.column(column, None))
        return known[column]

    def members(self, field: str) -> SegmentMembers:
        """The members of a field's lists. The segment need not have the field."""
        opened = self._opened
        if field not in opened.members:
            opened.members[field] = SegmentMembers(field, self.blocks, opened.pages, opened.meta)
        return opened.members[field]

    def reopened(self, cache: PageCache) -> Segment:
        """Opens the segment again with another cache, rereading its metadata. Raises CORRUPT."""
        return Segment(self.blocks.reopened(cache))

    def has_index(self, column: str, kind: Index) -> bool:
        """True if the column has an index of the given kind."""
        return self._opened.columns[column].has(kind)

    def has_repeated_values(self, column: str) -> bool:
        """True if the column has few distinct values compared with its number of rows."""
        return self.has_index(column, Index.TERMS)

    def terms_count(self, name: str) -> int:
        """The number of distinct values of a column that has a term index. Raises CORRUPT."""
        blocks = IndexBlocks(self.blocks, name, self._opened.columns[name], self.rows)
        return TermOffsets(blocks).count()

    def dictionary_codes(self, name: str) -> tuple[pa.Array, NDArray[np.integer]] | None:
        """Reads a column's dictionary, and the dictionary code of each row.

        Returns None if the column is not dictionary-encoded. Codes start at 1, and 0 stands for
        NULL. Raises AlderError(CORRUPT).
        """
        meta = self._opened.columns[name]
        if not meta.coded:
            return None
        terms = self.blocks.terms(name, meta)
        stored = self.whole(name)
        kind, steps = _code_type(len(terms)), validity(stored) if stored.null_count else True
        return terms, np.add(numbers_of(stored), steps, dtype=kind, casting="unsafe")

    def term_counts(self, name: str) -> tuple[pa.Array, Rows]:
        """Returns the distinct values of a column with a term index, and the row count of each.

        The column itself is not read. Raises AlderError(CORRUPT).
        """
        meta = self._opened.columns[name]
        blocks = IndexBlocks(self.blocks, name, meta, self.rows)
        terms, offsets = blocks.dictionary().whole(), TermOffsets(blocks).whole().astype(np.int64)
        if len(offsets) != len(terms) + 1 or offsets[-1] > self.rows:
            raise corrupt(f"{blocks.what()} is corrupt: it does not match the column's dictionary")
        return terms, np.diff(offsets)

    def uncached(self, name: str) -> pa.Array:
        """Reads a whole column other than the documents. Raises AlderError(CORRUPT).

        This method does not cache the array, because the caller caches its own data that it derives
        from the array.
        """
        return self._opened.pages.expanded(
            name, pa.concat_arrays(self._opened.pages.uncached(name))
        )

    def documents(self, zone: int) -> pa.Array:
        """Reads all documents in one zone (the rows of one zone map entry).

        This is cheaper than reading the same documents by row number. Raises AlderError(CORRUPT).
        """
        return self._opened.documents.zone(zone)

    def template(self, number: int) -> Template | TypedTemplate:
        """The template with this code in the column TEMPLATES. Raises AlderError(CORRUPT)."""
        return self._opened.documents.template(number)

    def tables(self) -> Iterator[pa.Table]:
        """Yields all rows with all their columns, in tables of a few thousand rows each.

        Raises AlderError(CORRUPT).
        """
        columns, every = self._opened.columns, self._opened.meta.row_columns()
        step = columns["_birth"].zone_rows
        for zone, first in enumerate(range(0, self.rows, step)):
            names = (one for one in every if not columns[one].gaps >> zone & 1)
            yield self._table(names, range(first, min(first + step, self.rows)))

    def table(self, rows: Rows | range) -> pa.Table:
        """Reads ascending rows with all columns that they have. Raises AlderError(CORRUPT)."""
        return self._table(self._opened.meta.row_columns(), rows)

    def _table(self, names: Iterable[str], rows: Rows | range) -> pa.Table:
        names = [*names]
        self._opened.pages.request(names, rows)
        read = ((one, self.column(one, rows)) for one in names if one not in (DOCUMENTS, TEMPLATES))
        columns = {name: one for name, one in read if one.null_count < len(one)}
        typed = self._opened.documents.as_pushed(rows)
        return pa.table(columns | (typed or {DOCUMENTS: self.column(DOCUMENTS, rows)}))

    def column(self, name: str, rows: Rows | range | None) -> pa.ChunkedArray:
        """Reads a column's values in the given ascending rows, or in all rows if ``rows`` is None.

        Raises AlderError(CORRUPT).
        """
        if name == DOCUMENTS and isinstance(rows, np.ndarray) and 0 < len(rows) <= JSON_ROWS_MAX:
            with suppress(TooLarge):
                return pa.chunked_array(
                    [*PickedRows.of(self, rows).values((WHOLE_DOCUMENTS,)).values()]
                )
        return self.unpicked(name, range(self.rows) if rows is None else rows)

    def unpicked(self, name: str, rows: Rows | range) -> pa.ChunkedArray:
        """Like :meth:`column`, but it builds documents with Arrow, however few they are."""
        if not self.has(name):
            return pa.chunked_array([pa.nulls(len(rows), column_type(name))])
        chunks = (
            self._opened.documents.of(rows)
            if name == DOCUMENTS
            else self._opened.pages.column(name, rows)
        )
        return pa.chunked_array(chunks, column_type(name))

    def compact(self, name: str, rows: Rows | range) -> pa.Array:
        """Reads at least one row of a column other than the documents, without converting it.

        The result has codes if the column has a :meth:`dictionary`, and integers may have a
        narrower type than the column. Raises AlderError(CORRUPT).
        """
        parts = self._opened.pages.compact(name, rows)
        return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

    def strings(self, name: str, rows: Rows | range) -> Strings | None:
        """Strings in their pages, unless :meth:`compact` is better. Raises AlderError(CORRUPT)."""
        is_stored = name in self._opened.stored.columns
        return self._opened.pages.strings(name, rows) if is_stored else None

    def whole(self, name: str) -> pa.Array:
        """Like :meth:`compact` for all rows, and cached as one array. Use it for narrow columns."""
        return self._opened.pages.whole(name)

    def column_rows(self, name: str) -> int:
        """The number of rows of a stored column, which may be elements or entries."""
        return self._opened.columns[name].rows

    def first_with_template(self, rows: Rows) -> Rows:
        """For each of some ascending rows, the index of the first of them with the same template.

        For a row without a template, that is its own index. Raises AlderError(CORRUPT).
        """
        found = np.arange(len(rows))
        if len(rows) and TEMPLATES in self._opened.columns:
            codes = self.compact(TEMPLATES, rows)
            own = np.flatnonzero(validity(codes))
            numbers = numbers_of(codes)[own]
            firsts = np.full(int(numbers.max(initial=0)) + 1, len(rows))
            np.minimum.at(firsts, numbers, own)
            found[own] = firsts[numbers]
        return found

    def zone_rows(self, name: str) -> int:
        """How many rows of a column one entry of its zone map covers."""
        return self._opened.columns[name].zone_rows

    def span_rows(self, name: str) -> int:
        """How many rows of a column a scan decodes and caches together."""
        return span_rows(self._opened.columns[name])

    def batch_rows(self, names: Iterable[str]) -> int:
        """The most rows of a batch that can use what earlier scans have cached of some columns."""
        known = self._opened.pages.batch_rows
        return min([SPAN_ROWS_MAX, *(known[name] for name in names if name in known)])

    def has_cached(self, name: str) -> bool:
        """True if :meth:`whole` need not decode anything."""
        return self._opened.pages.has_whole(name)

    def is_narrow(self, name: str) -> bool:
        """True if the segment has a column, and it holds numbers, times or dictionary codes."""
        return self.is_coded(name) or (self.has(name) and name.startswith(_NUMBER_COLUMNS))

    def is_coded(self, name: str) -> bool:
        """True if a column is stored as codes of a dictionary."""
        is_sparse = self.sparse is not None and self.sparse.is_sparse(name)
        return not is_sparse and name in self._opened.columns and self._opened.columns[name].coded

    def dictionary(self, name: str) -> pa.Array:
        """The sorted distinct values of a dictionary-encoded column. Raises AlderError(CORRUPT)."""
        return self.blocks.terms(name, self._opened.columns[name])

    def cached_row_bytes(self, name: str) -> int:
        """Estimates, from the metadata, the room that one value of a column takes in the cache."""
        is_stored = name != DOCUMENTS and name in self._opened.columns
        return (is_stored and self._opened.pages.compact_bytes(name)) or self.row_bytes(name)

    def row_bytes(self, name: str) -> int:
        """Estimates, from the metadata, the memory that a scan needs for one value of a column."""
        meta = self._opened.columns.get(name)
        if name == DOCUMENTS and TEMPLATES in self._opened.columns:
            return 2 * sum(self.row_bytes(one) for one in self.ordinary if one != DOCUMENTS)
        if meta is None or meta.page_rows == meta.zone_rows or name.startswith("decimal"):
            return _CODED_BYTES if meta is not None and meta.coded else _NUMBER_BYTES
        return max(_NUMBER_BYTES, PAGE_BYTES_TARGET // meta.page_rows)


def _code_type(terms_count: int) -> type[np.integer]:
    """The narrowest integer type that can hold dictionary codes from 0 to ``terms_count``."""
    if terms_count < 1 << 16:
        return np.uint8 if terms_count < 1 << 8 else np.uint16
    return np.int32
