"""Reads a segment's columns, both for scans and for point lookups.

A scan decodes and caches whole zones. A zone is the few thousand rows that one zone map entry
covers, which is a good array size for DuckDB. A point lookup fetches all pages that it needs in one
store read, caches the pages undecoded, and extracts only the values of the requested rows.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice, pairwise
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.buffers import strings_at
from leaf.format.frame import unframed
from leaf.format.page_lookup import PageLookup, Value
from leaf.format.pages import (
    UNDECODABLE,
    decode_page,
    decoding,
    fill_codes,
    fill_page_integers,
    undecodable,
)
from leaf.format.segment_meta import PAGE, ColumnMeta, suffix
from leaf.rows.pushed_rows import column_type
from leaf.segment.blocks import SegmentBlocks

_ZONE: Final = b"zone"
"""Appended to the key of a zone's first page to form the cache key of the zone's values."""
_MANY_SHARE: Final = 32
"""If at least 1/N of a zone's rows are needed, the whole zone is decoded and cached."""
_READ_PAGES_MAX: Final = 256
"""The maximum number of pages that a scan fetches in one store read."""
Rows = NDArray[np.int64]


_Runs = tuple[list[int], list[list[int]]]
"""Page numbers, and for each page the needed rows, counted from the page's first row."""
_Wanted = tuple[str, _Runs, list[bytes | None]]
"""A column's name, its needed pages and rows, and each page's key (None if not stored)."""
_Pages = list[tuple[PageLookup | None, Sequence[int]]]
"""Pages (None if not stored), each with the indexes of the needed rows in it."""


class ColumnPages:
    """Reads the columns of one segment. Thread-safe. Any method may raise AlderError(CORRUPT)."""

    def __init__(self, blocks: SegmentBlocks, columns: Mapping[str, ColumnMeta]) -> None:
        self._blocks = blocks
        self._columns = columns
        self._gaps: dict[str, bool] = {}

    def zone(self, name: str, zone: int) -> pa.Array:
        """Reads and caches a column's values in one zone (the rows of one zone map entry)."""
        meta = self._columns[name]

        def load() -> pa.Array:
            (stored,) = self._zones_as_stored(name, [zone])
            return self._blocks.terms(name, meta).take(stored) if meta.coded else stored

        return self._blocks.cached(_zone_key(meta, zone), load, lambda array: int(array.nbytes))

    def zones(self, name: str, wanted: Sequence[int] | None = None) -> list[pa.Array]:
        """Reads and caches a column's values, as one array per zone (the rows of a zone map entry).

        ``wanted`` lists the zones to read; None means all zones.
        """
        meta = self._columns[name]
        numbers = range(len(meta.zones)) if wanted is None else wanted
        terms = self._blocks.terms(name, meta) if meta.coded else None
        arrays = [self._blocks.get_cached(_zone_key(meta, zone)) for zone in numbers]
        places = [place for place, array in enumerate(arrays) if array is None]
        missing = [numbers[place] for place in places]
        for place, stored in zip(places, self._zones_as_stored(name, missing), strict=True):
            array = arrays[place] = stored if terms is None else terms.take(stored)
            self._blocks.keep(_zone_key(meta, numbers[place]), array, int(array.nbytes))
        return cast(list[pa.Array], arrays)

    def many(self, name: str, rows: Rows) -> list[pa.Array] | None:
        """Reads a column's values for many rows at once, by decoding whole groups of pages.

        ``rows`` must be ascending. Returns None if the rows are so sparse that reading them
        individually is cheaper.
        """
        meta = self._columns[name]
        if len(rows) * _MANY_SHARE < meta.zone_rows:
            return None
        ends = np.searchsorted(rows, np.arange(1, len(meta.zones) + 1) * meta.zone_rows)
        counts = np.diff(ends, prepend=0)
        wanted = np.flatnonzero(counts)
        if len(rows) * _MANY_SHARE < len(wanted) * meta.zone_rows:
            return None
        arrays = self.zones(name, wanted.tolist())
        found = []
        with decoding(self._what(name)):
            for zone, array in zip(wanted, arrays, strict=True):
                begin, end = int(ends[zone] - counts[zone]), int(ends[zone])
                first, last = int(rows[begin]), int(rows[end - 1])
                within = first - int(zone) * meta.zone_rows
                if last - first == end - begin - 1:
                    found.append(array.slice(within, end - begin))
                else:
                    found.append(array.take(pa.array(rows[begin:end] - (first - within))))
        return found

    def codes(self, name: str) -> NDArray[np.integer]:
        """Reads the dictionary code of every row of a column, bypassing the cache.

        Codes start at 1, and 0 stands for NULL. The array has the narrowest integer type that fits.
        """
        meta = self._columns[name]
        terms_count = len(self._blocks.terms(name, meta))
        codes = np.zeros(meta.rows, dtype=_code_type(terms_count))
        for page, data in self._read(name, range(meta.pages)):
            rows = codes[_rows_of(meta, page)]
            fill_codes(data, self._what(name, page), terms_count, rows)
        return codes

    def uncached(self, name: str) -> pa.ChunkedArray:
        """Reads all values of a column, bypassing the cache.

        The column must not be dictionary-encoded.
        """
        zones = range(len(self._columns[name].zones))
        return pa.chunked_array(list(self._zones_as_stored(name, zones)))

    def integers(self, name: str) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
        """Reads all values of an integer column and its non-null mask, bypassing the cache.

        The column must have a type that :func:`fill_page_integers` can read.
        """
        meta = self._columns[name]
        values = np.zeros(meta.rows, dtype=np.int64)
        valid = np.zeros(meta.rows, dtype=bool)
        for page, data in self._read(name, range(meta.pages)):
            rows = _rows_of(meta, page)
            fill_page_integers(data, self._what(name, page), values[rows], valid[rows])
        return values, valid

    def rows(self, names: Sequence[str], rows: Rows) -> list[pa.Array]:
        """Reads the values of each named column in the given rows, which must be ascending."""
        found = []
        for name, pages in zip(
            names, self._pages_of([(name, rows) for name in names]), strict=True
        ):
            meta = self._columns[name]
            kind = _stored_type(name, meta)
            parts = []
            with decoding(self._what(name)):
                for lookup, places in pages:
                    parts.append(lookup.array(places) if lookup else pa.nulls(len(places), kind))
                values = pa.concat_arrays(parts or [pa.array([], kind)])
                found.append(self._blocks.terms(name, meta).take(values) if meta.coded else values)
        return found

    def values(self, wanted: Sequence[tuple[str, Rows]]) -> list[list[Value]]:
        """For each (column, ascending rows) pair, the values of these rows as Python objects."""
        found = []
        name = ""
        try:
            for (name, _), pages in zip(wanted, self._pages_of(wanted), strict=True):
                meta = self._columns[name]
                values = _values(pages)
                if meta.coded:
                    values = _texts(self._blocks.terms(name, meta), values)
                found.append(values)
        except UNDECODABLE as error:
            raise undecodable(self._what(name), error) from error
        return found

    def codes_at(self, name: str, rows: Rows) -> list[Value]:
        """The dictionary codes of a column in the given ascending rows, as Python objects."""
        (pages,) = self._pages_of([(name, rows)])
        with decoding(self._what(name)):
            return _values(pages)

    def _pages_of(self, wanted: Sequence[tuple[str, Rows]]) -> list[_Pages]:
        """For each (column, rows) pair, returns the pages that hold the rows.

        All pages are fetched in one store read. A column may appear only once in ``wanted``. If
        several columns are passed with the same array of rows, that array is grouped by page only
        once.
        """
        taken: dict[tuple[int, int], _Runs] = {}
        keys: list[bytes | None] = []
        named: list[_Wanted] = []
        for name, rows in wanted:
            meta = self._columns[name]
            shared = id(rows), meta.page_rows
            if shared not in taken:
                taken[shared] = _runs(rows, meta.page_rows)
            runs = taken[shared]
            own: list[bytes | None] = [suffix(meta.number, PAGE, page) for page in runs[0]]
            if self._has_gaps(name):
                for place, page in enumerate(runs[0]):
                    if meta.zone_of_page(page).empty:
                        own[place] = None
            named.append((name, runs, own))
            keys += own
        lookups = iter(self._lookups(named, keys))
        return [
            list(zip(islice(lookups, len(own)), runs[1], strict=True)) for _, runs, own in named
        ]

    def _lookups(
        self, named: Sequence[_Wanted], keys: Sequence[bytes | None]
    ) -> list[PageLookup] | list[PageLookup | None]:
        """Fetches the page for each key from the cache or the store. A key of None yields None."""
        stored = [key for key in keys if key is not None]
        cached = self._blocks.get_all_cached(stored)
        lookups = [one for one in cached if isinstance(one, PageLookup)]
        if len(lookups) < len(stored):
            lookups = self._read_lookups(named, stored, cached)
        if len(stored) == len(keys):
            return lookups
        found = iter(lookups)
        return [None if key is None else next(found) for key in keys]

    def _has_gaps(self, name: str) -> bool:
        """True if a column has all-null pages that were left out of the store."""
        found = self._gaps.get(name)
        if found is None:
            found = self._gaps[name] = any(zone.empty for zone in self._columns[name].zones)
        return found

    def _read_lookups(
        self, named: Sequence[_Wanted], keys: Sequence[bytes], cached: Sequence[object | None]
    ) -> list[PageLookup]:
        """Returns the page for each key. Pages that are not cached yet are read and cached."""
        blocks = iter(
            self._blocks.columns(
                [key for key, one in zip(keys, cached, strict=True) if one is None]
            )
        )
        pages = (
            (name, page)
            for name, runs, own in named
            for page, key in zip(runs[0], own, strict=True)
            if key is not None
        )
        lookups = []
        for key, one, (name, page) in zip(keys, cached, pages, strict=True):
            if not isinstance(one, PageLookup):
                kind = _stored_type(name, self._columns[name])
                one = PageLookup(unframed(next(blocks), self._what(name, page)), kind)
                self._blocks.keep(key, one, one.size_bytes)
            lookups.append(one)
        return lookups

    def _zones_as_stored(self, name: str, zones: Sequence[int]) -> Iterator[pa.Array]:
        meta = self._columns[name]
        kind = _stored_type(name, meta)
        per_zone = meta.zone_rows // meta.page_rows
        pages = [range(zone * per_zone, min((zone + 1) * per_zone, meta.pages)) for zone in zones]
        blocks = self._read(name, chain.from_iterable(pages))
        for zone, own in zip(zones, pages, strict=True):
            if meta.zones[zone].empty:
                yield pa.nulls(meta.zones[zone].rows, kind)
                continue
            parts = [
                decode_page(data, kind, self._what(name, page))
                for page, data in islice(blocks, len(own))
            ]
            yield parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

    def _read(self, name: str, pages: Iterable[int]) -> Iterator[tuple[int, bytes]]:
        """Reads the given pages of a column in batches, and yields each page's number and bytes.

        All-null pages that were left out of the store are skipped.
        """
        meta = self._columns[name]
        stored = (page for page in pages if not meta.zone_of_page(page).empty)
        while run := list(islice(stored, _READ_PAGES_MAX)):
            keys = [suffix(meta.number, PAGE, page) for page in run]
            yield from zip(run, self._blocks.columns(keys), strict=True)

    def _what(self, name: str, page: int | None = None) -> str:
        pages = "a page" if page is None else f"page {page}"
        return self._blocks.what(f"{pages} of column {name!r}")


_CODES: Final = pa.int32()


def _values(pages: _Pages) -> list[Value]:
    """Extracts the needed values from pages. Raises the same errors as PageLookup."""
    found: list[Value] = []
    for lookup, places in pages:
        if lookup is None:
            found += [None] * len(places)
        elif len(places) == 1:
            found.append(lookup.value(places[0]))
        else:
            found += lookup.values(places)
    return found


def _texts(terms: pa.Array, codes: Sequence[Value]) -> list[Value]:
    """Looks up codes in a dictionary; a null code gives None. Raises IndexError."""
    texts = iter(strings_at(terms, [code for code in codes if isinstance(code, int)]))
    return [None if code is None else next(texts) for code in codes]


def _runs(rows: Rows, page_rows: int) -> _Runs:
    """Groups ascending row numbers by the page that holds them."""
    if len(rows) == 1:
        page, place = divmod(int(rows[0]), page_rows)
        return [page], [[place]]
    numbers, within = (part.tolist() for part in np.divmod(rows, page_rows))
    pages = list(dict.fromkeys(numbers))
    ends = [bisect_right(numbers, page) for page in pages]
    return pages, [within[begin:end] for begin, end in pairwise([0, *ends])]


def _code_type(terms_count: int) -> type[np.integer]:
    """The narrowest integer type that can hold dictionary codes from 0 to ``terms_count``."""
    if terms_count < 1 << 16:
        return np.uint8 if terms_count < 1 << 8 else np.uint16
    return np.int32


def _rows_of(meta: ColumnMeta, page: int) -> slice:
    """The slice of the column's rows that a page holds."""
    begin = page * meta.page_rows
    return slice(begin, begin + meta.rows_of_page(page))


def _stored_type(name: str, meta: ColumnMeta) -> pa.DataType:
    return _CODES if meta.coded else column_type(name)


def _zone_key(meta: ColumnMeta, zone: int) -> bytes:
    return suffix(meta.number, PAGE, zone * meta.zone_rows // meta.page_rows) + _ZONE
