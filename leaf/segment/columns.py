"""Reads a segment's columns, both for scans and for point lookups.

A scan decodes and caches a *span*: neighbouring pages, up to a hundred thousand rows or so. The
cache holds the compact form of a span: dictionary codes instead of strings, and integers and
decimals in the narrowest type that fits the segment. A point lookup reads only its values from the
stored pages (:mod:`leaf.segment.picked_rows`). For types that the compiled loops lack, it decodes
and caches single pages.

Strings without a dictionary cost much memory. So the first search of a span, or the first read of a
few of its rows, works in the decompressed pages. Only a span that is needed again is cached.

For aggregations and for scattered rows, a column of numbers or codes is cached as one array.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder_common.arrays.buffers import converted, numbers_of, short_decimal, taken
from leaf.format.page_runs import decode_pages, is_compiled, locate_pages
from leaf.format.pages import decoding, is_integral, undecodable
from leaf.format.segment_meta import PAGE, ColumnMeta, suffix
from leaf.format.shredding import value_type
from leaf.format.string_runs import Strings
from leaf.indexes.paged import by_page
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.descriptions import StoredPart
from leaf.segment.page_reader import CODES_MARK, TooLarge
from leaf.segment.picked_rows import PickedRows
from leaf.segment.raw_blocks import RawColumn
from leaf.segment.read_counts import may_evict

SPAN_ROWS_MAX: Final = 1 << 17
_SPAN_PAGES_MAX: Final = 512
"""Bounds the memory of a span of long values."""
_WHOLE_ROWS_MAX: Final = 1 << 21
_LOOKUP_ROWS_MAX: Final = 48
"""Up to this many rows are always read one by one."""
TOUCHED_SHARE: Final = 4
"""If at least 1/N of a span's pages are needed, all of them are decoded and cached."""
_DENSE_SHARE: Final = 32
"""If at least 1/N of the rows of some pages are needed, these pages are decoded and cached."""
_PICKED_SHARE: Final = 8
"""Up to 1/N of a span's strings are picked from its pages, the first time that any is needed."""
_NOTE_BYTES: Final = 300
_CODE_BYTES: Final = 2
"""The usual size of a code. The real one is known only after reading the dictionary."""
_INTEGER_TYPES: Final = (pa.int8(), pa.int16(), pa.int32())
Rows = NDArray[np.int64]


class ColumnPages(StoredPart):
    """Reads the columns of one segment. Thread-safe. Any method may raise AlderError(CORRUPT)."""

    def __init__(self, blocks: SegmentBlocks, columns: Mapping[str, ColumnMeta]) -> None:
        self.blocks = blocks
        self._columns = columns
        self._whole_keys: dict[str, bytes] = {}
        self._compact_types: dict[str, pa.DataType] = {}
        self._raw_columns: dict[str, RawColumn] = {}
        self.batch_rows: Final[dict[str, int]] = {}
        """For wide columns that a scan has cached in halves or quarters of spans, their rows."""

    def zone(self, name: str, zone: int) -> pa.Array:
        """Reads and caches a column's values in one zone (the rows of one zone map entry)."""
        (compact,) = self.compact(name, self._columns[name].rows_of_zone(zone))
        return self.expanded(name, compact)

    def compact(self, name: str, rows: Rows | range) -> list[pa.Array]:
        """Reads some rows of a column in the compact form, as at most one array for each span.

        ``rows`` must be ascending.
        """
        size = span_rows(self._columns[name])
        if not len(rows):
            return []
        if (whole := self._cached_whole(name)) is not None:
            return [_picked(whole, rows, 0)]
        first, last = int(rows[0]) // size, int(rows[-1]) // size
        if len(rows) == 1 or (first < last and len(rows) <= _LOOKUP_ROWS_MAX):
            return [self._compact_rows(name, np.asarray(rows))]
        if first == last:
            return [self._of_span(name, first * size, rows)]
        if not isinstance(rows, range) and self._is_scattered(name, rows):
            return [_picked(self.whole(name), rows, 0)]
        begins = range(first * size, (last + 1) * size, size)
        parts: Sequence[Rows | range]
        if isinstance(rows, range):
            parts = [range(max(at, rows.start), min(at + size, rows.stop)) for at in begins]
        else:
            parts = np.split(rows, rows.searchsorted(begins[1:]))
        spans: Iterable[tuple[int, Rows | range]] = zip(begins, parts, strict=True)
        return [self._of_span(name, begin, part) for begin, part in spans if len(part)]

    def strings(self, name: str, rows: Rows | range) -> Strings | None:
        """The strings of some rows where they lie in their pages, for a search.

        Returns None if :meth:`compact` is better, or should cache them.
        """
        meta = self._columns[name]
        first, end, size = int(rows[0]), int(rows[-1]) + 1, span_rows(meta)
        begin, pages = first // size * size, _pages_between(meta, first, end)
        if end > begin + size or len(rows) * _DENSE_SHARE < len(pages) * meta.page_rows:
            return None
        keys = _span_key(meta, pages), _span_key(meta, _pages_between(meta, begin, begin + size))
        if self.has_whole(name) or any(map(self.blocks.is_cached, keys)):
            return None
        return self._located(name, pages, rows) if self._is_first_read(name, pages) else None

    def _is_first_read(self, name: str, pages: range) -> bool:
        """Notes a read of strings that have no dictionary. False for other columns."""
        meta = self._columns[name]
        if meta.coded or not name.startswith("string:"):
            return False
        key = b"read " + _span_key(meta, pages)
        if self.blocks.is_cached(key):
            return not may_evict()
        self.blocks.keep(key, True, _NOTE_BYTES)
        return True

    def _located(self, name: str, pages: Sequence[int], rows: Rows | range) -> Strings:
        """Finds rows in ascending pages, which must have all of them."""
        found = locate_pages(*self._fetched(name, pages), self._what(name))
        if len(rows) == len(found.valid):
            return found
        return found.taken(self._places(name, np.asarray(pages), np.asarray(rows)))

    def request(self, names: Iterable[str], rows: Rows | range) -> None:
        """Requests the pages of some rows from object storage, for reading column by column."""
        if self.blocks.location and len(rows):
            metas = (self._columns[name] for name in names if name in self._columns)
            pages = cache(lambda page_rows: np.unique(np.asarray(rows) // page_rows).tolist())
            self.blocks.request(
                [suffix(one.number, PAGE, page) for one in metas for page in pages(one.page_rows)]
            )

    def expanded(self, name: str, compact: pa.Array) -> pa.Array:
        """Converts values from the compact form to the column's type."""
        meta = self._columns[name]
        if meta.coded:
            terms, codes = self.blocks.dictionary(name, meta).around(compact)
            return take_rows(terms, codes)
        return converted(compact, value_type(name))

    def column(self, name: str, rows: Rows | range) -> list[pa.Array]:
        """Reads a column's values in the given ascending rows."""
        if not (isinstance(rows, range) or len(rows) > _LOOKUP_ROWS_MAX or self.has_whole(name)):
            return [self._looked_up(name, rows, as_codes=False)]
        # The strings of a whole column may not fit into one array.
        return [
            self.expanded(name, compact.slice(begin, SPAN_ROWS_MAX))
            for compact in self.compact(name, rows)
            for begin in range(0, len(compact), SPAN_ROWS_MAX)
        ]

    def uncached(self, name: str) -> list[pa.Array]:
        """Reads all rows of a column in the compact form, bypassing the cache."""
        meta = self._columns[name]
        step = span_rows(meta) // meta.page_rows
        pages = range(meta.pages)
        return [self._decoded(name, pages[at : at + step]) for at in pages[::step]]

    def whole(self, name: str) -> pa.Array:
        """Reads and caches all rows of a column as one compact array, which replaces its spans."""
        meta = self._columns[name]
        pages, step = range(meta.pages), span_rows(meta) // meta.page_rows

        def load() -> pa.Array:
            spans = [pages[at : at + step] for at in pages[::step]]
            cached = [self.blocks.pop_cached(_span_key(meta, one)) for one in spans]
            if is_compiled(self._compact_type(name)) and all(one is None for one in cached):
                return self._decoded(name, pages)
            parts = [
                self._decoded(name, span) if one is None else one
                for span, one in zip(spans, cached, strict=True)
            ]
            return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

        return self.blocks.cached(self._whole_key(name), load, pa.Array.get_total_buffer_size)

    def has_whole(self, name: str) -> bool:
        """True if :meth:`whole` need not decode anything."""
        return name in self._columns and self.blocks.is_cached(self._whole_key(name))

    def _whole_key(self, name: str) -> bytes:
        if name not in self._whole_keys:
            meta = self._columns[name]
            self._whole_keys[name] = _span_key(meta, range(meta.pages))
        return self._whole_keys[name]

    def _is_scattered(self, name: str, rows: Rows) -> bool:
        """True if rows of a narrow column lie in so many pages that all of it would be decoded."""
        meta = self._columns[name]
        if 2 * (rows[-1] - rows[0]) < meta.rows or meta.rows > _WHOLE_ROWS_MAX or not may_evict():
            return False
        touched = np.diff(rows.searchsorted(np.arange(meta.pages + 1) * meta.page_rows))
        is_dense = np.count_nonzero(touched) * TOUCHED_SHARE >= meta.pages
        return bool(is_dense and self.compact_bytes(name))

    def _cached_whole(self, name: str) -> pa.Array | None:
        return self.blocks.get_cached(self._whole_key(name)) if self.has_whole(name) else None

    def _of_span(self, name: str, begin: int, rows: Rows | range) -> pa.Array:
        """Reads rows of the span that starts at row ``begin``."""
        meta = self._columns[name]
        first, end = int(rows[0]), int(rows[-1]) + 1
        whole = _pages_between(meta, begin, begin + span_rows(meta))
        pages, values = whole, self.blocks.get_cached(_span_key(meta, whole))
        if values is None:
            pages = _pages_between(meta, first, end)
            if not isinstance(rows, range) and end - first > len(rows):
                starts = np.arange(pages.start, pages.stop + 1) * meta.page_rows
                touched = pages.start + np.flatnonzero(np.diff(rows.searchsorted(starts)))
                if len(touched) * TOUCHED_SHARE >= len(whole):
                    pages = whole
                    is_few = len(rows) * _PICKED_SHARE <= len(whole) * meta.page_rows
                    if is_few and self._is_first_read(name, whole):
                        with decoding(self._what(name)):
                            return self._located(name, touched.tolist(), rows).array()
                elif len(rows) * _DENSE_SHARE < len(touched) * meta.page_rows:
                    return self._compact_rows(name, rows)
                elif len(pages) > 2 * len(touched):
                    return self._of_pages(name, touched, rows)
            is_share = span_rows(meta) in (2 * len(rows), 4 * len(rows)) and not first % len(rows)
            if is_share and end - first == len(rows) and not self.compact_bytes(name):
                self.batch_rows[name] = len(rows)
            load = partial(self._decoded, name, pages)
            values = self.blocks.cached(
                _span_key(meta, pages), load, pa.Array.get_total_buffer_size
            )
        return _picked(cast(pa.Array, values), rows, pages.start * meta.page_rows)

    def _compact_rows(self, name: str, rows: Rows) -> pa.Array:
        found = self._looked_up(name, rows, as_codes=self._columns[name].coded)
        with decoding(self._what(name)):
            return self._checked(name, found.cast(self._compact_type(name)))

    def _of_pages(self, name: str, pages: Rows, rows: Rows) -> pa.Array:
        """Reads many rows of a few pages that lie far apart, bypassing the cache."""
        return taken(self._decoded(name, pages.tolist()), self._places(name, pages, rows))

    def _places(self, name: str, pages: Rows, rows: Rows) -> Rows:
        """The index of each row among those of some pages."""
        page_rows = self._columns[name].page_rows
        numbers, within = np.divmod(rows, page_rows)
        return pages.searchsorted(numbers) * page_rows + within

    def _decoded(self, name: str, pages: Sequence[int]) -> pa.Array:
        """The values of ascending pages. Subclasses make some columns from others."""
        return self._stored(name, pages)

    def _stored(self, name: str, pages: Sequence[int]) -> pa.Array:
        """Reads and decodes ascending pages."""
        what = self._what(name, pages[0] if len(pages) == 1 else None)
        values = decode_pages(*self._fetched(name, pages), self._compact_type(name), what)
        return self._checked(name, values)

    def _fetched(self, name: str, pages: Sequence[int]) -> tuple[list[bytes | None], list[int]]:
        """Reads ascending pages, with their row counts. Those with only nulls are not stored."""
        meta = self._columns[name]
        stored = [*filter(meta.is_stored, pages)] if meta.gaps else pages
        keys = [suffix(meta.number, PAGE, page) for page in stored]
        blocks = dict(zip(stored, self.blocks.columns(keys), strict=True))
        rows = [meta.page_rows] * (len(pages) - 1) + [meta.rows_of_page(pages[-1])]
        return [*map(blocks.get, pages)], rows

    def _checked(self, name: str, compact: pa.Array) -> pa.Array:
        """Verifies codes once, so that their readers need no bounds checks."""
        meta = self._columns[name]
        if meta.coded:
            codes = numbers_of(compact)
            if codes.min() < 0 or codes.max() >= self.blocks.dictionary(name, meta).count:
                raise undecodable(self._what(name), ValueError("a code is not in the dictionary"))
        return compact

    def compact_bytes(self, name: str) -> int | None:
        """The size of one value in the compact form; None for values of varying size."""
        if self._columns[name].coded:
            return _CODE_BYTES
        kind = self._compact_type(name)
        return int(kind.byte_width) if is_integral(kind) else None

    def _compact_type(self, name: str) -> pa.DataType:
        kind = self._compact_types.get(name)
        if kind is None:
            meta = self._columns[name]
            kind = short_decimal(_stored_type(name, meta))
            if meta.coded:
                kind = _narrowest(0, self.blocks.dictionary(name, meta).count)
            elif kind == pa.int64():
                bounds = meta.bounds
                if isinstance(bounds.low, int) and isinstance(bounds.high, int):
                    kind = _narrowest(bounds.low, bounds.high)
            self._compact_types[name] = kind
        return kind

    def _looked_up(self, name: str, rows: Rows, as_codes: bool) -> pa.Array:
        """Reads a column's values, or their codes, in a few ascending rows."""
        if not len(rows):
            return pa.nulls(0, value_type(name))
        picked = CODES_MARK + name if as_codes else name
        with suppress(TooLarge):
            if found := PickedRows.of(self, rows).picked((picked,)):
                return found[picked]
        compact = self._of_single_pages(name, rows)
        with decoding(self._what(name)):
            return compact if as_codes else self.expanded(name, compact)

    def raw_column(self, name: str) -> RawColumn:
        """Opens any column for the compiled loops."""
        if name not in self._raw_columns:
            self._raw_columns[name] = self._open_raw(name)
        return self._raw_columns[name]

    def _open_raw(self, name: str) -> RawColumn:
        return RawColumn(self.blocks, name, self._columns.get(name))

    def _of_single_pages(self, name: str, rows: Rows) -> pa.Array:
        """Reads rows in the compact form, from pages that are decoded and cached one by one."""
        meta = self._columns[name]
        numbers, within = np.divmod(rows, meta.page_rows)
        parts = dict(by_page(numbers))
        keys = {page: suffix(meta.number, PAGE, page) for page in parts}
        pages = dict(zip(parts, self.blocks.get_all_cached([*keys.values()]), strict=True))
        if missing := [page for page, values in pages.items() if values is None]:
            decoded, size = self._stored(name, missing), meta.page_rows
            for at, page in enumerate(missing):
                # A slice would keep the memory of all pages alive.
                pages[page] = own = pa.concat_arrays([decoded.slice(at * size, size)])
                self.blocks.keep(keys[page], own, own.get_total_buffer_size())
        picked = [_picked(pages[page], within[own], 0) for page, own in parts.items()]
        return pa.concat_arrays(picked)

    def _what(self, name: str, page: int | None = None) -> str:
        pages = "a page" if page is None else f"page {page}"
        return self.blocks.what(f"{pages} of column {name!r}")


_CODES: Final = pa.int32()


def _picked(values: pa.Array, rows: Rows | range, offset: int) -> pa.Array:
    """The ascending rows of an array that starts at row ``offset``."""
    if len(rows) == len(values):
        return values
    if rows[-1] - rows[0] + 1 == len(rows):
        return values.slice(int(rows[0]) - offset, len(rows))
    return taken(values, np.asarray(rows) - offset if offset else np.asarray(rows))


def span_rows(meta: ColumnMeta) -> int:
    """The rows of a span of a column: a power of two, and at least those of a zone."""
    return max(meta.zone_rows, min(SPAN_ROWS_MAX, _SPAN_PAGES_MAX * meta.page_rows))


def _pages_between(meta: ColumnMeta, begin: int, end: int) -> range:
    """The pages that hold the rows ``[begin, end)``."""
    return range(begin // meta.page_rows, min(meta.pages, -(-end // meta.page_rows)))


def _narrowest(low: int, high: int) -> pa.DataType:
    bits = max(high, ~low, 0).bit_length() + 1
    return next((kind for kind in _INTEGER_TYPES if kind.bit_width >= bits), pa.int64())


def _stored_type(name: str, meta: ColumnMeta) -> pa.DataType:
    return _CODES if meta.coded else value_type(name)


def _span_key(meta: ColumnMeta, pages: range) -> bytes:
    return suffix(meta.number, PAGE, pages.start) + b"to %d" % pages.stop
