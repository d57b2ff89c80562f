"""Term index: an inverted index that maps each distinct value (a term) to its rows.

It is used for values, or elements of lists, that repeat. It supports ``=``, ``<>``, ``in``, ranges
and ``prefix``, with exact results. For ``match``, it tests each term of a small dictionary.

The index is stored as a sorted dictionary of the terms, plus postings (`leaf/format/postings.py`):
the row count of each term, and pages of row numbers sorted by (term, row). If the column is
dictionary-encoded, the index shares the column's dictionary. The dictionary is sorted, so the rows
for a range of values are contiguous in the postings.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.common_errors import corrupt
from alder_common.arrays.buffers import valid_rows
from alder_common.sql import text_search
from leaf.format import dictionary, keyspace, postings
from leaf.format.dictionary import TERMS_PER_PAGE, StoredDictionary
from leaf.format.postings import ROWS_PER_PAGE
from leaf.format.segment_meta import (
    TERM_BITS,
    TERM_PAGE,
    TERM_POSTINGS,
    TERMS,
    Block,
    Index,
    IndexMeta,
    dictionary_blocks,
    suffix,
)
from leaf.format.sorting import run_starts, sorted_pairs
from leaf.indexes.base import ALWAYS, Built, Candidates, Column, ColumnBlocks, ColumnIndex, Scalar
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared, entries_of, list_entries
from leaf.indexes.paged import by_page, rows_in_ranges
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
_TERMS: Final = "terms"
"""The number of terms. It is noted only if their counts are stored in pages."""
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
        terms = dictionary_blocks(column.number, dictionary.encode_dictionary(inverted[0]))
        return _built(column.number, inverted[1], len(column.values), terms)

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of the blocks that must exist for a column's inverted index."""
        pages = {suffix(number, TERM_PAGE, page) for page in range(details[_PAGES])}
        bits = {suffix(number, TERM_BITS, place) for place in range(details[_DENSE])}
        return {suffix(number, TERMS), suffix(number, TERM_POSTINGS), *pages, *bits}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored term index.

        The index reads its blocks lazily, when a lookup needs them.
        """
        return _TermIndex(blocks, details)


class _TermIndex:
    """An opened inverted index of one column, which maps each distinct value to its rows."""

    kind: Final = Index.TERMS.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> None:
        self._blocks = blocks
        self._pages = details[_PAGES]
        self._offsets = TermOffsets(blocks)
        self._dense_terms: list[int] | None = None

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that meet a condition; None if the condition is not supported."""
        if operator == text_search.OPERATOR:
            return self._with_words(values)
        if not values or operator not in _OPERATORS:
            return None
        if operator == "prefix" and not isinstance(values[0], str):
            return None
        terms = self._blocks.dictionary()
        firsts, lasts = _term_ranges(terms, operator, SearchValues.of(values))
        if terms.pages and terms.prefers_whole(1):
            self._offsets.read_ahead()
        return self._of_terms(firsts, lasts)

    def _with_words(self, phrases: Sequence[Scalar]) -> Candidates | None:
        terms = self._blocks.dictionary().whole()
        if not pa.types.is_string(terms.type) or terms.nbytes > _TESTED_BYTES_MAX:
            return None
        numbers = np.flatnonzero(np.any([holds(terms, str(one)) for one in phrases], axis=0))
        return replace(self._of_terms(numbers, numbers + 1), exact=not len(numbers))

    def _of_terms(self, firsts: Bounds, lasts: Bounds) -> Candidates:
        if not len(firsts):
            return Candidates(PATH, 0, True, 0, no_rows)
        begins, ends = self._offsets.of_ranges(firsts, lasts)
        count = int((ends - begins).sum())
        one = len(firsts) == 1 and lasts.item() - firsts.item() == 1
        if one and postings.is_dense(count, self._blocks.rows):
            # The bitmap is one block, which is always cheaper to read than the column.
            return Candidates(PATH, count, True, 0, lambda: of_bits(self._bits(firsts.item())))
        return Candidates(PATH, count, True, count, lambda: self._rows(begins, ends, one))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        terms = self._blocks.dictionary().whole()
        offsets = self._offsets.whole()
        counts = offsets[1:].astype(np.int64) - offsets[:-1]
        if len(counts) != len(terms):
            return CONTRADICTING
        total = offsets[-1:].astype(np.int64)
        rows = rows_in_ranges(np.zeros_like(total), total, ROWS_PER_PAGE, self._page)
        numbers = np.repeat(np.arange(len(counts)), counts)
        checked = compared(Entries(take_rows(terms, pa.array(numbers)), rows), entries_of(column))
        for term in self._dense():
            own = rows[offsets[term] : offsets[term + 1]]
            if not checked.fault and not np.array_equal(of_bits(self._bits(term)).rows(), own):
                return CONTRADICTING
        return checked

    def _dense(self) -> list[int]:
        """The ascending dictionary positions of the frequent values, which also have a bitmap."""
        if self._dense_terms is None:
            dense = postings.are_dense(self._offsets.whole(), self._blocks.rows)
            self._dense_terms = np.flatnonzero(dense).tolist()
        return self._dense_terms

    def _bits(self, term: int) -> postings.Bits:
        """A bitmap is stored under its term's number, or else under its rank among the bitmaps."""
        return self._blocks.decoded(
            TERM_BITS,
            term if self._offsets.pages else bisect_left(self._dense(), term),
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
            lambda data, what: postings.term_rows(data, self._offsets.around(page), page, what),
            lambda rows: rows.nbytes,
        )


class TermOffsets:
    """For each term, the offset at which its rows start in the postings. Raises CORRUPT.

    The offset after the last term is the total number of rows.
    """

    def __init__(self, blocks: ColumnBlocks) -> None:
        self._blocks = blocks
        details = next(one.details for one in blocks.meta.indexes if one.kind is Index.TERMS)
        self._count = details.get(_TERMS, 0)
        self._has_read_ahead = False
        self.pages: Final = -(-self._count // TERMS_PER_PAGE)
        """The pages of row counts; 0 if they are all in one block."""

    def count(self) -> int:
        """The number of terms."""
        return self._count or len(self._block(0)) - 1

    def whole(self) -> NDArray[np.uint32]:
        """The offsets of all terms."""
        return self._joined(range(self.pages)) if self.pages else self._block(0)

    def read_ahead(self) -> None:
        """Caches all pages of counts, the first time that the whole dictionary is in use."""
        if not self._has_read_ahead:
            self._has_read_ahead = True
            self.whole()

    def of_ranges(self, firsts: Bounds, lasts: Bounds) -> tuple[Bounds, Bounds]:
        """Converts ascending ranges of terms to ranges of the postings."""
        if not self.pages:
            offsets = self._block(0)
            return offsets[firsts].astype(np.int64), offsets[lasts].astype(np.int64)
        if len(firsts) == 1 and lasts.item() == firsts.item() + 1:
            page, at = divmod(firsts.item(), TERMS_PER_PAGE)
            ends = self._block(page + 1)[at : at + 2].astype(np.int64) + self._block(0).item(page)
            return ends[:1], ends[1:]
        return self._at(firsts, 0), self._at(lasts - 1, 1)

    def around(self, page: int) -> NDArray[np.uint32]:
        """The offsets of consecutive terms that include those in one page of the postings."""
        top = self._block(0)
        if not self.pages:
            return top
        entries = np.asarray([page * ROWS_PER_PAGE, (page + 1) * ROWS_PER_PAGE - 1], np.uint32)
        first, last = np.minimum(top.searchsorted(entries, "right"), self.pages).tolist()
        return self._joined(range(first - 1, last))

    def _at(self, terms: Bounds, step: int) -> Bounds:
        pages, within = np.divmod(terms, TERMS_PER_PAGE)
        found = self._block(0)[pages].astype(np.int64)
        for page, own in by_page(pages):
            found[own] += self._block(page + 1)[within[own] + step]
        return found

    def _joined(self, pages: range) -> NDArray[np.uint32]:
        top = self._block(0)
        parts = (self._block(page + 1)[1:] + top[page] for page in pages)
        return np.concatenate([top[pages.start : pages.start + 1], *parts])

    def _block(self, number: int) -> NDArray[np.uint32]:
        found = self._blocks.decoded(TERM_POSTINGS, number, postings.term_offsets, _size_bytes)
        terms = min(TERMS_PER_PAGE, self._count - (number - 1) * TERMS_PER_PAGE)
        if self.pages and len(found) - 1 != (terms if number else self.pages):
            raise corrupt(f"{self._blocks.what()} is corrupt: it does not match its dictionary")
        return found


def _size_bytes(offsets: NDArray[np.uint32]) -> int:
    return offsets.nbytes


def _of_integers(values: pa.Array, repeats_min: int) -> _Inverted | None:
    """Inverts a column by one sort, without hashing. None if its values repeat too little."""
    keys, rows = sorted_pairs(np.asarray(values.drop_null().cast(pa.int64())))
    starts = run_starts(keys)
    if not dictionary.pays(len(keys), len(starts), len(values), repeats_min):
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
    counts, pages = found.encode()
    is_paged = len(counts) > 1
    dense = np.flatnonzero(postings.are_dense(found.offsets, rows_count)).tolist()
    bits = [
        Block(
            keyspace.POSTINGS,
            suffix(number, TERM_BITS, term if is_paged else place),
            postings.encode_bits(postings.bits_of(found.rows_of(term), rows_count)),
        )
        for place, term in enumerate(dense)
    ]
    stored = [
        Block(keyspace.POSTINGS, suffix(number, TERM_PAGE, page), data)
        for page, data in enumerate(pages)
    ]
    stored += [
        Block(keyspace.POSTINGS, suffix(number, TERM_POSTINGS, page), data)
        for page, data in enumerate(counts)
    ]
    details = {_PAGES: len(pages), _DENSE: len(dense)}
    if is_paged:
        details[_TERMS] = len(found.offsets) - 1
    return Built(IndexMeta(Index.TERMS, details), (*blocks, *stored, *bits))


def _term_ranges(
    terms: StoredDictionary, operator: str, wanted: SearchValues
) -> tuple[Bounds, Bounds]:
    """Finds the positions in the sorted dictionary ``terms`` whose values meet a condition.

    Returns the starts and the ends of ascending ranges, none of which is empty.
    """
    if operator in {"=", "in"}:
        numbers = _numbers(terms, wanted)
        return numbers, numbers + 1
    value, count = wanted[0], terms.count
    sought = value.encode() if isinstance(value, str) else value
    below, is_equal = terms.search(sought)
    up_to = below + is_equal
    if operator == "prefix" and isinstance(sought, bytes):
        # No UTF-8 string has this byte, so it sorts after every continuation of the prefix.
        up_to, _ = terms.search(sought + b"\xff")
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


def _numbers(terms: StoredDictionary, wanted: SearchValues) -> Bounds:
    """The ascending positions of those wanted values that the sorted dictionary ``terms`` has."""
    if not terms.count:
        return np.empty(0, dtype=np.int64)
    is_text, is_whole = isinstance(wanted[0], str), terms.prefers_whole(len(wanted))
    if is_whole and not is_text:
        integers = np.asarray(terms.whole())
        numbers = integers.searchsorted(wanted.integers)
        found: Bounds = numbers[integers.take(numbers, mode="clip") == wanted.integers]
        return found
    if is_whole and len(wanted) > _SEARCHES_MIN + terms.count // _TERMS_PER_SEARCH:
        has = pc.is_in(terms.whole(), wanted.strings)
        return np.asarray(pc.indices_nonzero(has)).astype(np.int64)
    sought = map(str.encode, wanted.ordered) if is_text else wanted.integers.tolist()
    return np.asarray([at for at, is_equal in map(terms.search, sought) if is_equal], np.int64)
