"""Term index: an inverted index that maps each distinct value (a term) to its rows.

It is used for values, or elements of lists, that repeat. It supports ``=``, ``<>``, ``in``, ranges
and ``prefix``, with exact results. For ``match``, it tests each term of a small dictionary.

The index is stored as a sorted dictionary of the terms, plus postings (`leaf/format/postings.py`):
the row count of each term, and pages of row numbers sorted by (term, row). If the column is
dictionary-encoded, the index shares the column's dictionary. The dictionary is sorted, so the rows
for a range of values are contiguous in the postings.
"""

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import valid_rows
from alder_common.sql import text_search
from leaf.format import dictionary, keyspace, postings
from leaf.format.postings import ROWS_PER_PAGE
from leaf.format.segment_meta import (
    TERM_BITS,
    TERM_PAGE,
    TERM_POSTINGS,
    TERMS,
    Block,
    Index,
    IndexMeta,
    suffix,
)
from leaf.format.sorting import run_starts, sorted_pairs
from leaf.indexes.base import ALWAYS, Built, Candidates, Column, ColumnBlocks, ColumnIndex, Scalar
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared, entries_of, list_entries
from leaf.indexes.paged import rows_in_ranges
from leaf.indexes.row_sets import Bounds, RowSet, no_rows, of_bits, of_numbers
from leaf.indexes.search_values import SearchValues
from leaf.indexes.words import holds

PATH: Final = "postings"
_REPEATS_MIN: Final = 2
"""How often values must repeat on average, if the index needs a dictionary of its own."""
_TERMS_PER_SEARCH: Final = 512
"""Testing this many strings of a dictionary in one call costs as much as one binary search."""
_SEARCHES_MIN: Final = 4
"""This many binary searches cost less than any such call."""
_TESTED_BYTES_MAX: Final = 1 << 20
"""A larger dictionary is not searched for words, because each query would read all of it."""
_OPERATORS: Final = frozenset({"=", "in", "<>", "<", "<=", ">", ">=", "prefix"})
_PAGES: Final = "pages"
_DENSE: Final = "dense"
_TAGS: Final = frozenset({"string", "int", "bool", "list<string>", "list<int>", "list<bool>"})
_Inverted = tuple[pa.Array, postings.TermPostings]
"""The ascending distinct values of a column, and their rows."""


class Terms:
    """Builds and opens term indexes, which are inverted indexes from a value to its rows."""

    index: Final = Index.TERMS

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the inverted index of a column; None if such an index does not suit the column.

        That is the case if the column's type is not supported, if its values rarely repeat, or if
        it has too many distinct values for a dictionary.
        """
        if column.tag not in _TAGS:
            return None
        encoded = column.encoded
        if encoded is not None:
            found = postings.term_postings(encoded.codes, len(encoded.terms))
            return _built(column.number, found, len(encoded.codes), ())
        if column.tag == "string" and ALWAYS not in options:
            return None
        invert = _of_integers if column.tag in ("int", "bool") else _of_entries
        inverted = invert(column.values, 0 if ALWAYS in options else _REPEATS_MIN)
        if inverted is None:
            return None
        terms, found = dictionary.encode_terms(inverted[0]), inverted[1]
        block = Block(keyspace.COLUMNS, suffix(column.number, TERMS), terms)
        return _built(column.number, found, len(column.values), (block,))

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of the blocks that must exist for a column's inverted index."""
        pages = {suffix(number, TERM_PAGE, page) for page in range(details[_PAGES])}
        bits = {suffix(number, TERM_BITS, place) for place in range(details[_DENSE])}
        return {suffix(number, TERMS), suffix(number, TERM_POSTINGS), *pages, *bits}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored term index.

        The index reads its blocks lazily, when a lookup needs them.
        """
        return _TermIndex(blocks, details[_PAGES])


class _TermIndex:
    """An opened inverted index of one column, which maps each distinct value to its rows."""

    kind: Final = Index.TERMS.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, pages: int) -> None:
        self._blocks = blocks
        self._pages = pages
        self._dense_terms: list[int] | None = None

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that meet a condition; None if the condition is not supported."""
        if operator == text_search.OPERATOR:
            return self._with_words(values)
        if not values or operator not in _OPERATORS:
            return None
        if operator == "prefix" and not isinstance(values[0], str):
            return None
        firsts, lasts = _term_ranges(self._blocks.terms(), operator, SearchValues.of(values))
        return self._of_terms(firsts, lasts)

    def _with_words(self, phrases: Sequence[Scalar]) -> Candidates | None:
        terms = self._blocks.terms()
        if not pa.types.is_string(terms.type) or terms.nbytes > _TESTED_BYTES_MAX:
            return None
        numbers = np.flatnonzero(np.any([holds(terms, str(one)) for one in phrases], axis=0))
        return replace(self._of_terms(numbers, numbers + 1), exact=not len(numbers))

    def _of_terms(self, firsts: Bounds, lasts: Bounds) -> Candidates:
        if not len(firsts):
            return Candidates(PATH, 0, True, 0, no_rows)
        offsets = term_offsets(self._blocks)
        begins, ends = offsets[firsts].astype(np.int64), offsets[lasts].astype(np.int64)
        count = int((ends - begins).sum())
        one = len(firsts) == 1 and lasts.item() - firsts.item() == 1
        if one and postings.is_dense(count, self._blocks.rows):
            place = bisect_left(self._dense(offsets), firsts.item())
            # The bitmap is one block, which is always cheaper to read than the column.
            return Candidates(PATH, count, True, 0, lambda: of_bits(self._bits(place)))
        return Candidates(PATH, count, True, count, lambda: self._rows(begins, ends, one))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        terms = self._blocks.terms()
        offsets = term_offsets(self._blocks)
        counts = offsets[1:].astype(np.int64) - offsets[:-1]
        if len(counts) != len(terms):
            return CONTRADICTING
        total = offsets[-1:].astype(np.int64)
        rows = rows_in_ranges(np.zeros_like(total), total, ROWS_PER_PAGE, self._page)
        numbers = np.repeat(np.arange(len(counts)), counts)
        checked = compared(Entries(terms.take(pa.array(numbers)), rows), entries_of(column))
        for place, term in enumerate(self._dense(offsets)):
            own = rows[offsets[term] : offsets[term + 1]]
            if not checked.fault and not np.array_equal(of_bits(self._bits(place)).rows(), own):
                return CONTRADICTING
        return checked

    def _dense(self, offsets: NDArray[np.uint32]) -> list[int]:
        """The dictionary positions of the frequent values that also have a stored row bitmap.

        The positions ascend, which is also the order in which the bitmaps are stored.
        """
        if self._dense_terms is None:
            dense = postings.are_dense(offsets, self._blocks.rows)
            self._dense_terms = np.flatnonzero(dense).tolist()
        return self._dense_terms

    def _bits(self, place: int) -> postings.Bits:
        return self._blocks.decoded(
            TERM_BITS,
            place,
            lambda data, what: postings.decode_bits(data, self._blocks.rows, what),
            lambda bits: bits.nbytes,
        )

    def _rows(self, begins: Bounds, ends: Bounds, one: bool) -> RowSet:
        """Reads ranges of the postings. The rows of only ``one`` term are already sorted."""
        rows = rows_in_ranges(begins, ends, ROWS_PER_PAGE, self._page)
        return of_numbers(rows if one else np.sort(rows))

    def _page(self, page: int) -> NDArray[np.uint32]:
        if page >= self._pages:
            raise corrupt(
                f"{self._blocks.what()} is corrupt: it lists more entries than its pages hold"
            )
        return self._blocks.decoded(
            TERM_PAGE,
            page,
            lambda data, what: postings.term_rows(data, term_offsets(self._blocks), page, what),
            lambda rows: rows.nbytes,
        )


def term_offsets(blocks: ColumnBlocks) -> NDArray[np.uint32]:
    """Returns, for each distinct value, the offset at which its rows start in the postings.

    The last entry is the total number of rows. Raises AlderError(CORRUPT).
    """
    return blocks.decoded(TERM_POSTINGS, 0, postings.term_offsets, lambda offsets: offsets.nbytes)


def _of_integers(values: pa.Array, repeats_min: int) -> _Inverted | None:
    """Inverts a column by one sort, without hashing. None if its values repeat too little."""
    keys, rows = sorted_pairs(np.asarray(values.drop_null().cast(pa.int64())))
    starts = run_starts(keys)
    if not dictionary.pays(len(keys), len(starts), repeats_min):
        return None
    offsets = np.append(starts, len(keys)).astype(np.uint32)
    rows = valid_rows(values).take(rows) if values.null_count else rows
    return pa.array(keys[starts]), postings.TermPostings(offsets, rows)


def _of_entries(values: pa.Array, repeats_min: int) -> _Inverted | None:
    """Inverts a column of strings or lists. None if its values repeat too little."""
    is_list = pa.types.is_list(values.type)
    present, rows = list_entries(values) if is_list else (values.drop_null(), valid_rows(values))
    encoded = dictionary.encode_if_it_pays(present, repeats_min)
    if encoded is None:
        return None
    found = postings.term_postings(encoded.codes, len(encoded.terms))
    return encoded.terms, postings.TermPostings(found.offsets, rows.take(found.rows))


def _built(
    number: int, found: postings.TermPostings, rows_count: int, blocks: tuple[Block, ...]
) -> Built:
    """Serializes the postings of a column with ``rows_count`` rows into an inverted index.

    ``blocks`` are additional blocks to store with the index, such as its dictionary.
    """
    top, pages = found.encode()
    dense = np.flatnonzero(postings.are_dense(found.offsets, rows_count)).tolist()
    bits = [
        Block(
            keyspace.POSTINGS,
            suffix(number, TERM_BITS, place),
            postings.encode_bits(postings.bits_of(found.rows_of(term), rows_count)),
        )
        for place, term in enumerate(dense)
    ]
    stored = [
        Block(keyspace.POSTINGS, suffix(number, TERM_PAGE, page), data)
        for page, data in enumerate(pages)
    ]
    counts = Block(keyspace.POSTINGS, suffix(number, TERM_POSTINGS), top)
    details = {_PAGES: len(pages), _DENSE: len(dense)}
    return Built(IndexMeta(Index.TERMS, details), (*blocks, counts, *stored, *bits))


def _term_ranges(terms: pa.Array, operator: str, wanted: SearchValues) -> tuple[Bounds, Bounds]:
    """Finds the positions in the sorted dictionary ``terms`` whose values meet a condition.

    Returns the starts and the ends of ascending ranges, none of which is empty.
    """
    if operator in {"=", "in"}:
        numbers = _numbers(terms, wanted)
        return numbers, numbers + 1
    value, count = wanted[0], len(terms)
    term_at, sought = _reader(terms), value.encode() if isinstance(value, str) else value
    below = bisect_left(range(count), sought, key=term_at)
    if operator == "prefix" and isinstance(sought, bytes):
        # No UTF-8 string has this byte, so it sorts after every continuation of the prefix.
        up_to = bisect_left(range(count), sought + b"\xff", below, key=term_at)
    else:
        up_to = below + int(below < count and term_at(below) == sought)
    ranges = {
        "<": [(0, below)],
        "<=": [(0, up_to)],
        ">": [(up_to, count)],
        ">=": [(below, count)],
        "<>": [(0, below), (up_to, count)],
        "prefix": [(below, up_to)],
    }[operator]
    firsts, lasts = np.asarray(ranges, dtype=np.int64).T
    return firsts[firsts < lasts], lasts[firsts < lasts]


def _numbers(terms: pa.Array, wanted: SearchValues) -> Bounds:
    """The ascending positions of those wanted values that the sorted dictionary ``terms`` has."""
    count = len(terms)
    if not count:
        return np.empty(0, dtype=np.int64)
    if not isinstance(wanted[0], str):
        integers = np.asarray(terms)
        numbers = integers.searchsorted(wanted.integers)
        found: Bounds = numbers[integers.take(numbers, mode="clip") == wanted.integers]
        return found
    if len(wanted) > _SEARCHES_MIN + count // _TERMS_PER_SEARCH:
        return np.asarray(pc.indices_nonzero(pc.is_in(terms, wanted.strings))).astype(np.int64)
    term_at, known = _reader(terms), []
    for sought in map(str.encode, wanted.ordered):
        number = bisect_left(range(count), sought, key=term_at)
        if number < count and term_at(number) == sought:
            known.append(number)
    return np.asarray(known, dtype=np.int64)


def _reader(terms: pa.Array) -> Callable[[int], Any]:
    """Returns a function that reads one term: an integer, or the UTF-8 bytes of a string.

    The dictionary sorts strings by these bytes. Arrow's own indexing is several times slower.
    """
    if not pa.types.is_string(terms.type):
        return np.asarray(terms).item
    _, offsets_data, data = terms.buffers()
    offsets, texts = memoryview(offsets_data).cast("i")[terms.offset :], memoryview(data or b"")
    return lambda number: texts[offsets[number] : offsets[number + 1]].tobytes()
