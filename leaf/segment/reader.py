"""The read interface of a sealed segment: its columns, documents and indexes.

Blocks are read from the store on demand, verified against their checksums, and kept decoded in the
leaf's cache.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
import xxhash
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import numbers_of, validity
from alder_common.sql.inner_strings import spellings_inside
from alder_common.sql.spellings import Spellings, spellings_of
from leaf.format import keyspace
from leaf.format.pages import PAGE_BYTES_TARGET
from leaf.format.segment_meta import META_SUFFIX, TEMPLATES, Index, decode_meta
from leaf.format.zonemap import Zone, joined_zone
from leaf.indexes import registry
from leaf.indexes.base import ColumnIndex
from leaf.indexes.row_sets import RowSet, no_rows, of_numbers
from leaf.indexes.sparse import SparseIndex
from leaf.indexes.terms import term_offsets
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import first_row_ids
from leaf.rows.tombstones import is_member
from leaf.segment.blocks import IndexBlocks, SegmentBlocks
from leaf.segment.columns import ColumnPages, span_rows
from leaf.segment.documents import DOCUMENTS, DocumentReader
from leaf.segment.list_pages import ListPages
from leaf.segment.member_choice import large_fields
from leaf.segment.page_cache import PageCache
from leaf.segment.sparse_pages import SparseColumns, SparsePages
from leaf.segment.stored_members import SegmentMembers

_ROW_IDS_KEY = b"row ids"
_TIMES_KEY = b"times"
_NUMBER_COLUMNS: Final = ("int:", "float:", "timestamp:", "date:", "_time")
_NUMBER_BYTES: Final = 8
_CODED_BYTES: Final = 16
_ZONES_FEW: Final = 16
"""If the wanted row ids span more zones than this, the whole row id column is read."""
Rows = NDArray[np.int64]


class Segment:
    """An opened sealed segment. Thread-safe; calls may block on I/O.

    Methods that take a column name require that the segment has that column (see :meth:`has`).
    """

    def __init__(self, blocks: SegmentBlocks) -> None:
        """Reads the segment's metadata. Raises AlderError(CORRUPT) if it is damaged or missing."""
        self.blocks: Final = blocks
        """The reader of the segment's blocks, which also gives access to its cache entries."""
        self.number: Final = blocks.number
        """The segment's number, which is unique within the shard and never reused."""
        self.scope: Final = blocks.scope
        """A number that is unique to this opened segment, used as the prefix of its cache keys."""
        what = blocks.what("the metadata")
        self._meta = meta = decode_meta(blocks.block(keyspace.COLUMNS, META_SUFFIX), what)
        self.rows: Final = meta.rows
        """The number of rows, including deleted and replaced ones."""
        lists = meta.lists
        lacks_members = len(large_fields([meta])) > len(lists)
        self.needs_rebuild: Final = lacks_members or registry.needs_rebuild(meta)
        """True if the segment must be rewritten before queries can use all its indexes."""
        elements = [one.rows[path] for one in lists.values() for path in one.starts]
        self.elements: Final = max([0, *elements, *(sum(n.values()) for n in meta.sparse.values())])
        """The largest number of stored elements at one path, or of entries of one type."""
        self.ordinary: Final = meta.row_columns()
        """The names of the columns other than sparse ones and members."""
        self.sparse: Final = SparseColumns(blocks, meta) if meta.sparse else None
        """The sparse columns, if there are any. All other methods read them like any column."""
        self._pages = ListPages(blocks, meta) if lists else ColumnPages(blocks, meta.columns)
        if self.sparse is not None:
            self._meta = replace(meta, columns=self.sparse)
            self._pages = SparsePages(blocks, self._meta, self.sparse)
        self._documents = DocumentReader(blocks, self._pages, self._meta)
        self._indexes: dict[str, Sequence[ColumnIndex]] = {}
        self._last_mask = 0, np.empty(0, np.uint8)
        self._bounds: dict[str, Zone] = {}
        self._spellings: dict[str, Spellings] = {}
        self._members: dict[str, SegmentMembers] = {}

    @cached_property
    def last_row_ids(self) -> Rows:
        """The segment's largest row id from each source partition."""
        return np.asarray(self._meta.last_row_ids, dtype=np.int64)

    @cached_property
    def first_row_ids(self) -> Rows:
        """The segment's smallest row id from each source partition. Raises AlderError(CORRUPT)."""
        return first_row_ids(np.asarray(self.uncached("_birth")))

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
        """The event times of all rows, in microseconds. Raises AlderError(CORRUPT)."""
        return self.blocks.cached(
            _TIMES_KEY,
            lambda: np.asarray(self.column("_time", None).cast(pa.int64())),
            lambda array: array.nbytes,
        )

    @cached_property
    def time_low_us(self) -> int:
        """The oldest event time in the segment, in microseconds."""
        return min(int(zone.low) for zone in self.zones("_time") if zone.low is not None)

    @cached_property
    def time_high_us(self) -> int:
        """The newest event time in the segment, in microseconds."""
        return max(int(zone.high) for zone in self.zones("_time") if zone.high is not None)

    def rows_with_ids(self, row_ids: Rows) -> RowSet:
        """Finds the rows that have the given row ids.

        ``row_ids`` must be ascending. Where possible, only the pages that may hold these ids are
        read. Raises AlderError(CORRUPT).
        """
        meta = self._meta.columns["_birth"]
        if not len(row_ids) or row_ids[-1] < self._row_id_low or row_ids[0] > self._row_id_high:
            return no_rows()
        if meta.has(Index.HASHES):
            return self._rows_with_ids_unordered(row_ids)
        zones = np.searchsorted(self._row_id_lows, row_ids, "right") - 1
        wanted = dict.fromkeys(zones[zones >= 0].tolist())
        if len(wanted) > _ZONES_FEW:
            return of_numbers(_places_in(self.row_ids(), row_ids).astype(np.uint32))
        found = [np.empty(0, dtype=np.int64)]
        for zone in wanted:
            own, low, rows = row_ids[zones == zone], self._row_id_lows[zone], meta.zones[zone].rows
            # Row ids are distinct and ascending, so the bounds of a zone show if it has no gap.
            if meta.zones[zone].high == low + rows - 1:
                places = own[own < low + rows] - low
            else:
                places = _places_in(np.asarray(self._pages.zone("_birth", zone)), own)
            found.append(places + zone * meta.zone_rows)
        return of_numbers(np.concatenate(found).astype(np.uint32))

    @cached_property
    def _row_id_low(self) -> int:
        return int(self._row_id_lows.min())

    @cached_property
    def _row_id_high(self) -> int:
        return int(self.last_row_ids.max())

    @cached_property
    def _row_id_lows(self) -> Rows:
        zones = self._meta.columns["_birth"].zones
        return np.asarray([zone.low for zone in zones], dtype=np.int64)

    def _rows_with_ids_unordered(self, row_ids: Rows) -> RowSet:
        """Finds rows by row id through a hash index, in a segment that is not sorted by row id."""
        answers = (index.find("in", row_ids.tolist()) for index in self.indexes("_birth"))
        rows = next(answer for answer in answers if answer is not None).rows().rows()
        mine = np.isin(np.asarray(self.column("_birth", rows)), row_ids)
        return of_numbers(rows[mine].astype(np.uint32))

    def has(self, column: str) -> bool:
        """True if at least one row of the segment has a value in the given column."""
        made = column == DOCUMENTS and TEMPLATES in self._meta.columns
        return made or column in self._meta.columns

    def indexes(self, column: str) -> Sequence[ColumnIndex]:
        """Opens a column's indexes. The best index for equality comes first, the zone map last."""
        found = self._indexes.get(column)
        if found is None:
            meta = self._meta.columns[column]
            found = self.blocks.indexes(column, meta)
            if (sparse := self.sparse) is not None and sparse.is_sparse(column):
                found = SparseIndex(meta.values, lambda: sparse.entries(column)[0]), *found
            self._indexes[column] = found
        return found

    def zones(self, column: str) -> Sequence[Zone]:
        """The zone map entries of a column: one for each array chunk of the whole column."""
        return self._meta.columns[column].zones

    def in_range(self, row_ids: Rows) -> Rows:
        """Those of these sorted ids that lie in the segment's range of their partition."""
        begins = row_ids.searchsorted(self.first_row_ids)
        ends = row_ids.searchsorted(self.last_row_ids, "right")
        return np.concatenate([row_ids[begin:end] for begin, end in zip(begins, ends, strict=True)])

    def without(self, row_ids: Rows) -> NDArray[np.bool_]:
        """A mask of the rows whose id is not among these sorted ids.

        The last mask is kept as bits, because queries far outnumber deletions.
        """
        key, (known, bits) = xxhash.xxh3_128_intdigest(row_ids.data), self._last_mask
        if key != known:
            bits = np.packbits(~is_member(self.row_ids(), row_ids))
            self._last_mask = key, bits
        return np.unpackbits(bits, count=self.rows).view(np.bool_)

    def bounds(self, column: str) -> Zone:
        """The row count, null count, minimum and maximum of a whole column."""
        if column not in self._bounds:
            self._bounds[column] = joined_zone(self.zones(column))
        return self._bounds[column]

    def spellings(self, column: str) -> Spellings:
        """The spellings of a string, list or JSON column. Raises AlderError(CORRUPT).

        If the segment has no note of them, the first call reads the dictionary or the column.
        """
        if column not in self._spellings:
            meta = self._meta.columns[column]
            if column.startswith("list<string>:") and meta.has(Index.TERMS):
                self._spellings[column] = spellings_of(self.blocks.terms(column, meta))
            elif not column.startswith("string:"):
                self._spellings[column] = spellings_inside(column, self.column(column, None))
            elif meta.spellings is not None:
                self._spellings[column] = frozenset(meta.spellings)
            elif meta.coded:
                self._spellings[column] = spellings_of(self.blocks.terms(column, meta))
            else:
                self._spellings[column] = spellings_of(self.column(column, None))
        return self._spellings[column]

    def members(self, field: str) -> SegmentMembers:
        """The members of a field's lists. The segment need not have the field."""
        if field not in self._members:
            self._members[field] = SegmentMembers(field, self.blocks, self._pages, self._meta)
        return self._members[field]

    def reopened(self, cache: PageCache) -> "Segment":
        """Opens the segment again with another cache, rereading its metadata. Raises CORRUPT."""
        return Segment(self.blocks.reopened(cache))

    def has_index(self, column: str, kind: Index) -> bool:
        """True if the column has an index of the given kind."""
        return self._meta.columns[column].has(kind)

    def has_repeated_values(self, column: str) -> bool:
        """True if the column has few distinct values compared with its number of rows."""
        return self.has_index(column, Index.TERMS)

    def terms_count(self, name: str) -> int:
        """The number of distinct values of a column that has a term index. Raises CORRUPT."""
        blocks = IndexBlocks(self.blocks, name, self._meta.columns[name], self.rows)
        return len(term_offsets(blocks)) - 1

    def dictionary_codes(self, name: str) -> tuple[pa.Array, NDArray[np.integer]] | None:
        """Reads a column's dictionary, and the dictionary code of each row.

        Returns None if the column is not dictionary-encoded. Codes start at 1, and 0 stands for
        NULL. Raises AlderError(CORRUPT).
        """
        meta = self._meta.columns[name]
        if not meta.coded:
            return None
        terms = self.blocks.terms(name, meta)
        stored = self.whole(name)
        codes = numbers_of(stored).astype(_code_type(len(terms)))
        codes += validity(stored) if stored.null_count else 1
        return terms, codes

    def term_counts(self, name: str) -> tuple[pa.Array, Rows]:
        """Returns the distinct values of a column with a term index, and the row count of each.

        The column itself is not read. Raises AlderError(CORRUPT).
        """
        meta = self._meta.columns[name]
        blocks = IndexBlocks(self.blocks, name, meta, self.rows)
        terms, offsets = blocks.terms(), term_offsets(blocks).astype(np.int64)
        if len(offsets) != len(terms) + 1 or offsets[-1] > self.rows:
            raise corrupt(f"{blocks.what()} is corrupt: it does not match the column's dictionary")
        return terms, np.diff(offsets)

    def uncached(self, name: str) -> pa.Array:
        """Reads a whole column other than the documents. Raises AlderError(CORRUPT).

        This method does not cache the array, because the caller caches its own data that it derives
        from the array.
        """
        return self._pages.expanded(name, pa.concat_arrays(self._pages.uncached(name)))

    def documents(self, zone: int) -> pa.Array:
        """Reads all documents in one zone (the rows of one zone map entry).

        This is cheaper than reading the same documents by row number. Raises AlderError(CORRUPT).
        """
        return self._documents.zone(zone)

    def tables(self) -> Iterator[pa.Table]:
        """Yields all rows with all their columns, in tables of a few thousand rows each.

        Raises AlderError(CORRUPT).
        """
        step = self._meta.columns["_birth"].zone_rows
        for zone, first in enumerate(range(0, self.rows, step)):
            names = (one for one in self._meta.row_columns() if not self.zones(one)[zone].empty)
            yield self._table(names, range(first, min(first + step, self.rows)))

    def table(self, rows: Rows | range) -> pa.Table:
        """Reads ascending rows with all columns that they have. Raises AlderError(CORRUPT)."""
        return self._table(self._meta.row_columns(), rows)

    def _table(self, names: Iterable[str], rows: Rows | range) -> pa.Table:
        read = ((one, self.column(one, rows)) for one in names if one not in (DOCUMENTS, TEMPLATES))
        columns = {name: one for name, one in read if one.null_count < len(one)}
        return pa.table(columns | self._documents.as_pushed(rows))

    def column(self, name: str, rows: Rows | range | None) -> pa.ChunkedArray:
        """Reads a column's values in the given ascending rows, or in all rows if ``rows`` is None.

        Raises AlderError(CORRUPT).
        """
        rows = range(self.rows) if rows is None else rows
        chunks = self._documents.of(rows) if name == DOCUMENTS else self._pages.column(name, rows)
        return pa.chunked_array(chunks, column_type(name))

    def compact(self, name: str, rows: Rows | range) -> pa.Array:
        """Reads at least one row of a column other than the documents, without converting it.

        The result has codes if the column has a :meth:`dictionary`, and integers may have a
        narrower type than the column. Raises AlderError(CORRUPT).
        """
        parts = self._pages.compact(name, rows)
        return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

    def whole(self, name: str) -> pa.Array:
        """Like :meth:`compact` for all rows, and cached as one array. Use it for narrow columns."""
        return self._pages.whole(name)

    def column_rows(self, name: str) -> int:
        """The number of rows of a stored column, which may be elements or entries."""
        return self._meta.columns[name].rows

    def first_with_template(self, rows: Rows) -> Rows:
        """For each of some ascending rows, the index of the first of them with the same template.

        For a row without a template, that is its own index. Raises AlderError(CORRUPT).
        """
        found = np.arange(len(rows))
        if len(rows) and TEMPLATES in self._meta.columns:
            codes = self.compact(TEMPLATES, rows)
            own = np.flatnonzero(validity(codes))
            numbers = numbers_of(codes)[own]
            firsts = np.full(int(numbers.max(initial=0)) + 1, len(rows))
            np.minimum.at(firsts, numbers, own)
            found[own] = firsts[numbers]
        return found

    def span_rows(self, name: str) -> int:
        """How many rows of a column a scan decodes and caches together."""
        return span_rows(self._meta.columns[name])

    def has_cached(self, name: str) -> bool:
        """True if :meth:`whole` need not decode anything."""
        return self._pages.has_whole(name)

    def is_narrow(self, name: str) -> bool:
        """True if the segment has a column, and it holds numbers, times or dictionary codes."""
        return self.is_coded(name) or (self.has(name) and name.startswith(_NUMBER_COLUMNS))

    def is_coded(self, name: str) -> bool:
        """True if a column is stored as codes of a dictionary."""
        is_sparse = self.sparse is not None and self.sparse.is_sparse(name)
        return not is_sparse and name in self._meta.columns and self._meta.columns[name].coded

    def dictionary(self, name: str) -> pa.Array:
        """The sorted distinct values of a dictionary-encoded column. Raises AlderError(CORRUPT)."""
        return self.blocks.terms(name, self._meta.columns[name])

    def cached_row_bytes(self, name: str) -> int:
        """Estimates, from the metadata, the room that one value of a column takes in the cache."""
        is_stored = name != DOCUMENTS and name in self._meta.columns
        return (is_stored and self._pages.compact_bytes(name)) or self.row_bytes(name)

    def row_bytes(self, name: str) -> int:
        """Estimates, from the metadata, the memory that a scan needs for one value of a column."""
        meta = self._meta.columns.get(name)
        if name == DOCUMENTS and TEMPLATES in self._meta.columns:
            return 2 * sum(self.row_bytes(one) for one in self.ordinary if one != DOCUMENTS)
        if meta is None or meta.page_rows == meta.zone_rows or name.startswith("decimal"):
            return _CODED_BYTES if meta is not None and meta.coded else _NUMBER_BYTES
        return max(_NUMBER_BYTES, PAGE_BYTES_TARGET // meta.page_rows)


def _code_type(terms_count: int) -> type[np.integer]:
    """The narrowest integer type that can hold dictionary codes from 0 to ``terms_count``."""
    if terms_count < 1 << 16:
        return np.uint8 if terms_count < 1 << 8 else np.uint16
    return np.int32


def _places_in(values: Rows, wanted: Rows) -> Rows:
    """Finds the index in ``values`` of each element of ``wanted``. Skips absent elements.

    Both arrays must be sorted.
    """
    places = np.searchsorted(values, wanted)
    there = places < len(values)
    there[there] = values[places[there]] == wanted[there]
    return places[there]
