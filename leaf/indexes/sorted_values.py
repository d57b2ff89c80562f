"""Sorted index: all numbers or times of a column in ascending order, each with its row.

It supports ``=``, ``<>``, ``in`` and ranges, with exact results. By default it is not built for a
column that is already nearly sorted, because that column's zone map narrows a search to a few
pages.

The index is an immutable B+-tree with two levels. The lower level has the (key, row) pairs, sorted
by key, in pages of a few thousand pairs. The upper level lists the first key of each page. So a
lookup reads one page, and counting the rows of a range reads only the pages at the range's two
ends.

A key is an integer that sorts in the same order as the value that it stands for. The key of a float
is derived from its bit pattern (as in Herf, Radix Tricks, 2001). NaN is greater than all other
values, as in DuckDB.
"""

import struct
from collections.abc import Mapping, Sequence
from math import ceil, floor
from typing import Any, Final, Literal

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import valid_rows
from leaf.format import keyspace
from leaf.format.frame import framed, unframed
from leaf.format.pages import PAGE_ROWS, integers_of, is_integral
from leaf.format.segment_meta import SORTED_PAGE, SORTED_TOP, Block, Index, IndexMeta, suffix
from leaf.format.sorting import sorted_pairs
from leaf.indexes.base import ALWAYS, Built, Candidates, Column, ColumnBlocks, ColumnIndex, Scalar
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared, entries_of
from leaf.indexes.paged import by_page, rows_in_ranges
from leaf.indexes.row_sets import Bounds, RowSet, of_numbers
from leaf.indexes.search_values import SearchValues

PATH: Final = "sorted values"
PAIRS_PER_PAGE: Final = 4096
PAGES_PER_VALUE_MAX: Final = 2.0
"""Zone maps are enough if a value lies within the bounds of no more pages than this, on average."""
SAMPLE_ROWS: Final = 4096
_TAGS: Final = frozenset({"int", "float", "timestamp", "timestamp_ns", "date", "time"})
PAGES: Final = "pages"
"""The key in ``IndexMeta.details`` that holds the number of pages."""
_HEADER: Final = struct.Struct("<IqB")
_WIDTHS: Final[Mapping[int, Any]] = {1: "B", 2: "H", 4: "I", 8: "Q"}
_KEY_MAX: Final = (1 << 63) - 1
_KEY_MIN: Final = -1 << 63
Keys = NDArray[np.int64]
Pairs = tuple[Keys, NDArray[np.uint32]]
"""Keys, ascending, and their rows. Rows with the same key ascend, too."""


class Sorted:
    """Builds and opens sorted indexes."""

    index: Final = Index.SORTED

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the sorted index of a column of numbers or times; None for other column types.

        A nearly sorted column gets this index only if the user asked for it, because the zone map
        of such a column is enough.
        """
        if column.tag not in _TAGS or (ALWAYS not in options and is_clustered(column.values)):
            return None
        entries = column.entries
        keys, order = sorted_pairs(keys_of(entries.values))
        return built(column.number, Index.SORTED, keys, entries.rows.take(order))

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of the blocks that must exist for a column's sorted index."""
        return blocks_needed(number, details)

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored sorted index.

        The index reads its blocks lazily, when lookups need them.
        """
        return _SortedIndex(blocks, details[PAGES])


class SortedPairs:
    """The stored (key, row) pairs of one column. The sorted and geo indexes use this format."""

    def __init__(self, blocks: ColumnBlocks, pages: int) -> None:
        self._blocks = blocks
        self._pages = pages

    def between(self, low: int, high: int) -> tuple[int, int]:
        """Returns the start and end position of the pairs whose key is in ``[low, high]``."""
        if low > high:
            return 0, 0
        firsts = self._firsts()
        return self._place(firsts, low, "left"), self._place(firsts, high, "right")

    def equal_to(self, keys: Keys) -> tuple[Bounds, Bounds]:
        """Returns the start and end position of the pairs with each of the ascending ``keys``."""
        firsts = self._firsts()
        return self._places(firsts, keys, "left"), self._places(firsts, keys, "right")

    def rows(self, begin: int, end: int) -> NDArray[np.uint32]:
        """Reads the row numbers of the sorted (key, row) pairs at positions ``[begin, end)``."""
        return self.rows_in(np.asarray([begin], np.int64), np.asarray([end], np.int64))

    def rows_in(self, begins: Bounds, ends: Bounds) -> NDArray[np.uint32]:
        """Like :meth:`rows`, for several ascending, disjoint ranges."""
        return rows_in_ranges(begins, ends, PAIRS_PER_PAGE, lambda page: self._page(page)[1])

    def all(self) -> Pairs | None:
        """All (key, row) pairs; None if the stored data is inconsistent."""
        firsts = self._firsts()
        none = np.empty(0, dtype=np.int64), np.empty(0, dtype=np.uint32)
        pages = [none, *(self._page(page) for page in range(self._pages))]
        keys = np.concatenate([page[0] for page in pages])
        rows = np.concatenate([page[1] for page in pages])
        if (keys[1:] < keys[:-1]).any() or (keys[::PAIRS_PER_PAGE] != firsts).any():
            return None
        return keys, rows

    def _place(self, firsts: Keys, key: int, side: Literal["left", "right"]) -> int:
        """Finds the insertion point of ``key`` among the sorted pairs, like ``np.searchsorted``."""
        page = int(firsts.searchsorted(key, side)) - 1
        if page < 0:
            return 0
        return page * PAIRS_PER_PAGE + int(self._page(page)[0].searchsorted(key, side))

    def _places(self, firsts: Keys, keys: Keys, side: Literal["left", "right"]) -> Bounds:
        """Like :meth:`_place` for many ascending keys, with one search in each page."""
        places = np.zeros(len(keys), dtype=np.int64)
        for page, own in by_page(firsts.searchsorted(keys, side) - 1):
            if page >= 0:
                within = self._page(page)[0].searchsorted(keys[own], side)
                places[own] = page * PAIRS_PER_PAGE + within
        return places

    def _firsts(self) -> Keys:
        def load(data: bytes, what: str) -> Keys:
            payload = unframed(data, what)
            if len(payload) != 8 * self._pages:
                raise corrupt(
                    f"{what} is corrupt: the page directory does not match the page count"
                )
            return np.frombuffer(payload, dtype="<i8")

        return self._blocks.decoded(SORTED_TOP, 0, load, lambda firsts: firsts.nbytes)

    def _page(self, page: int) -> Pairs:
        return self._blocks.decoded(
            SORTED_PAGE, page, decode_pairs, lambda pairs: pairs[0].nbytes + pairs[1].nbytes
        )


class _SortedIndex:
    """An opened sorted index of one column."""

    kind: Final = Index.SORTED.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, pages: int) -> None:
        self._pairs = SortedPairs(blocks, pages)
        self._floats = blocks.name.startswith("float:")

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that meet a comparison; None if the condition is not supported."""
        if not values or isinstance(values[0], str):
            return None
        if operator == "in" and len(values) > 1:
            wanted = SearchValues.of(values)
            keys = _float_keys(wanted.ordered) if self._floats else wanted.integers
            begins, ends = self._pairs.equal_to(keys)
        else:
            bounds = self._bounds("=" if operator in {"in", "<>"} else operator, values[0])
            if bounds is None:
                return None
            begin, end = self._pairs.between(*bounds)
            begins, ends = np.asarray([begin], np.int64), np.asarray([end], np.int64)
            if operator == "<>":
                _, total = self._pairs.between(_KEY_MIN, _KEY_MAX)
                begins, ends = np.asarray([0, end], np.int64), np.asarray([begin, total], np.int64)
        count = int((ends - begins).sum())
        return Candidates(PATH, count, True, count, lambda: self._rows(begins, ends))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        pairs = self._pairs.all()
        if pairs is None:
            return CONTRADICTING
        keys, rows = pairs
        real = entries_of(column)
        wanted = Entries(pa.array(keys_of(real.values)), real.rows)
        return compared(Entries(pa.array(keys), rows), wanted)

    def _rows(self, begins: Bounds, ends: Bounds) -> RowSet:
        return of_numbers(np.sort(self._pairs.rows_in(begins, ends)))

    def _bounds(self, operator: str, value: float) -> tuple[int, int] | None:
        """Converts a comparison with ``value`` to the inclusive range of index keys that match.

        Returns None if the operator is not a comparison.
        """
        if self._floats:
            below = above = _float_keys(np.asarray([float(value)])).item()
        else:
            below, above = floor(value), ceil(value)
        match operator:
            case "=":
                return above, below
            case "<":
                return _KEY_MIN, above - 1
            case "<=":
                return _KEY_MIN, below
            case ">":
                return below + 1, _KEY_MAX
            case ">=":
                return above, _KEY_MAX
        return None


def keys_of(values: pa.Array) -> Keys:
    """Converts non-null numbers or times to int64 keys that sort in the same order."""
    return integers_of(values) if is_integral(values.type) else _float_keys(np.asarray(values))


def _float_keys(numbers: NDArray[np.number]) -> Keys:
    bits: Keys = (np.where(np.isnan(numbers), np.nan, numbers.astype(np.float64)) + 0.0).view(
        np.int64
    )
    return np.where(bits < 0, np.int64(_KEY_MIN) - bits, bits)


def is_clustered(values: pa.Array) -> bool:
    """True if a column is so nearly sorted that its zone map narrows a search to a few pages."""
    keys, begins = keys_of(values.drop_null()), np.arange(0, len(values), PAGE_ROWS)
    if values.null_count:
        begins = np.unique(valid_rows(values).searchsorted(begins))
        begins = begins[begins < len(keys)]
    sample = keys[:: max(1, len(keys) // SAMPLE_ROWS)]
    begun = np.searchsorted(np.sort(np.minimum.reduceat(keys, begins)), sample, "right")
    ended = np.searchsorted(np.sort(np.maximum.reduceat(keys, begins)), sample, "left")
    return float((begun - ended).mean()) <= PAGES_PER_VALUE_MAX


def built(number: int, index: Index, keys: Keys, rows: NDArray[np.uint32]) -> Built:
    """Builds the blocks and metadata of a sorted or geo index from sorted (key, row) pairs."""
    begins = range(0, len(keys), PAIRS_PER_PAGE)
    blocks = [
        Block(
            keyspace.POSTINGS,
            suffix(number, SORTED_PAGE, page),
            encode_pairs(
                keys[begin : begin + PAIRS_PER_PAGE], rows[begin : begin + PAIRS_PER_PAGE]
            ),
        )
        for page, begin in enumerate(begins)
    ]
    firsts = framed(keys[::PAIRS_PER_PAGE].astype("<i8").tobytes())
    blocks.append(Block(keyspace.POSTINGS, suffix(number, SORTED_TOP), firsts))
    return Built(IndexMeta(index, {PAGES: len(begins)}), tuple(blocks))


def blocks_needed(number: int, details: Mapping[str, int]) -> set[bytes]:
    """The key suffixes of all blocks of an index that consists of sorted (key, row) pairs."""
    pages = {suffix(number, SORTED_PAGE, page) for page in range(details[PAGES])}
    return {suffix(number, SORTED_TOP), *pages}


def encode_pairs(keys: Keys, rows: NDArray[np.uint32]) -> bytes:
    """Serializes a page of (key, row) pairs. Keys are stored relative to the page's first key."""
    base = int(keys[0])
    distances = keys.view(np.uint64) - np.uint64(base % (1 << 64))
    width = next(width for width in _WIDTHS if int(distances[-1]) < 1 << 8 * width)
    head = _HEADER.pack(len(keys), base, width)
    return framed(head + distances.astype(f"<u{width}").tobytes() + rows.astype("<u4").tobytes())


def decode_pairs(data: bytes, what: str) -> Pairs:
    """Decodes a stored page of (key, row) pairs. Raises AlderError(CORRUPT)."""
    try:
        base, distances, rows = stored_pairs(unframed(data, what))
    except ValueError as error:
        raise corrupt(f"{what} can't be decoded: {error}") from None
    keys = np.asarray(distances).astype(np.uint64) + np.uint64(base % (1 << 64))
    return keys.view(np.int64), np.asarray(rows)


def stored_pairs(payload: bytes) -> tuple[int, memoryview, memoryview]:
    """A page's first key, each key's distance from that, and the rows. Raises ValueError."""
    if len(payload) >= _HEADER.size:
        count, base, width = _HEADER.unpack_from(payload)
        middle, data = _HEADER.size + count * width, memoryview(payload)
        if width in _WIDTHS and 0 < count <= PAIRS_PER_PAGE and len(payload) == middle + 4 * count:
            return base, data[_HEADER.size : middle].cast(_WIDTHS[width]), data[middle:].cast("I")
    raise ValueError("invalid header or length")
