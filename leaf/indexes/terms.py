"""Term index: the rows of each distinct value, for values or elements of lists that repeat.

This is the inverted index of search engines; a term is a distinct value. It supports ``=``, ``<>``,
``in``, ranges and ``prefix``, with exact results.

Stored as a sorted dictionary of the terms and as postings (`leaf/format/postings.py`): the number
of rows of each term, and pages with all rows in the order of (term, row). If the column itself is
stored as a dictionary with codes, both share the dictionary. Because the dictionary is sorted, a
range of values is a range of terms, and its rows are next to each other.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.errors import AlderError, Reason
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
from leaf.indexes.base import ALWAYS, Built, Candidates, Column, ColumnBlocks, ColumnIndex, Scalar
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared, entries_of
from leaf.indexes.row_sets import RowSet, no_rows, of_bits, of_numbers

PATH: Final = "postings"
_REPEATS_MIN: Final = 2
"""How often values must repeat on average, if the index needs a dictionary of its own."""
_BITS_PER_ROW: Final = 32
"""Reading the bits of this many rows costs as much as reading one row number."""
_PAGES: Final = "pages"
_DENSE: Final = "dense"
_TAGS: Final = frozenset({"string", "int", "bool", "list<string>", "list<int>", "list<bool>"})


class Terms:
    """Builds and opens term indexes."""

    index: Final = Index.TERMS

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the index; None if values rarely repeat or are too many for a dictionary."""
        if column.tag not in _TAGS:
            return None
        encoded = column.encoded
        if encoded is not None:
            found = postings.term_postings(encoded.codes, len(encoded.terms))
            return _built(column.number, found, len(encoded.codes), ())
        if column.tag == "string" and ALWAYS not in options:
            return None
        entries = column.entries
        repeats_min = 0 if ALWAYS in options else _REPEATS_MIN
        encoded = dictionary.encode_if_it_pays(entries.values, repeats_min)
        if encoded is None:
            return None
        found = postings.term_postings(encoded.codes, len(encoded.terms))
        found = postings.TermPostings(found.offsets, entries.rows[found.rows])
        terms = dictionary.encode_terms(encoded.terms)
        block = Block(keyspace.COLUMNS, suffix(column.number, TERMS), terms)
        return _built(column.number, found, len(column.values), (block,))

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """The key suffixes of all blocks that the index needs."""
        pages = {suffix(number, TERM_PAGE, page) for page in range(details[_PAGES])}
        bits = {suffix(number, TERM_BITS, place) for place in range(details[_DENSE])}
        return {suffix(number, TERMS), suffix(number, TERM_POSTINGS), *pages, *bits}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index. Blocks are read later, when they are needed."""
        return _TermIndex(blocks, details[_PAGES])


class _TermIndex:
    """An opened term index of one column."""

    kind: Final = Index.TERMS.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, pages: int) -> None:
        self._blocks = blocks
        self._pages = pages

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """The rows that may meet a condition; None if this index does not support it."""
        if not values:
            return None
        terms = self._blocks.terms()
        if operator in {"=", "in"}:
            numbers = [number for value in set(values) if (number := _number(terms, value)) >= 0]
            ranges = [(number, number + 1) for number in numbers]
        elif operator == "<>":
            other = _number(terms, values[0])
            around = [(0, other), (other + 1, len(terms))]
            ranges = [(begin, end) for begin, end in around if begin < end]
        else:
            bounds = _bounds(terms, operator, values[0])
            if bounds is None:
                return None
            ranges = [bounds] if bounds[0] < bounds[1] else []
        if not ranges:
            return Candidates(PATH, 0, True, 0, no_rows)
        offsets = term_offsets(self._blocks)
        places = [(int(offsets[begin]), int(offsets[end])) for begin, end in ranges]
        count = sum(end - begin for begin, end in places)
        one = len(ranges) == 1 and ranges[0][1] - ranges[0][0] == 1
        if one and postings.is_dense(count, self._blocks.rows):
            place = int(np.searchsorted(self._dense(offsets), ranges[0][0]))
            unread = self._blocks.rows // _BITS_PER_ROW
            return Candidates(PATH, count, True, unread, lambda: of_bits(self._bits(place)))
        return Candidates(PATH, count, True, count, lambda: _rows(self._slices(places), one))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        terms = self._blocks.terms()
        offsets = term_offsets(self._blocks)
        counts = offsets[1:].astype(np.int64) - offsets[:-1]
        if len(counts) != len(terms):
            return CONTRADICTING
        (rows,) = self._slices([(0, int(offsets[-1]))])
        numbers = np.repeat(np.arange(len(counts)), counts)
        checked = compared(Entries(terms.take(pa.array(numbers)), rows), entries_of(column))
        for place, term in enumerate(self._dense(offsets).tolist()):
            own = rows[offsets[term] : offsets[term + 1]]
            if not checked.fault and not np.array_equal(of_bits(self._bits(place)).rows(), own):
                return CONTRADICTING
        return checked

    def _dense(self, offsets: NDArray[np.uint32]) -> NDArray[np.intp]:
        """The terms that are also stored as bits, in the order of their blocks."""
        return np.flatnonzero(postings.are_dense(offsets, self._blocks.rows))

    def _bits(self, place: int) -> postings.Bits:
        return self._blocks.decoded(
            TERM_BITS,
            place,
            lambda data, what: postings.decode_bits(data, self._blocks.rows, what),
            lambda bits: bits.nbytes,
        )

    def _slices(self, places: Sequence[tuple[int, int]]) -> list[NDArray[np.uint32]]:
        """The rows in each range of positions of the postings, which are ordered by (term, row)."""
        slices = []
        for begin, end in places:
            parts = [np.empty(0, dtype=np.uint32)]
            for page in range(begin // ROWS_PER_PAGE, -(-end // ROWS_PER_PAGE)):
                first = page * ROWS_PER_PAGE
                parts.append(self._page(page)[max(0, begin - first) : end - first])
            slices.append(np.concatenate(parts))
        return slices

    def _page(self, page: int) -> NDArray[np.uint32]:
        if page >= self._pages:
            raise AlderError(
                Reason.CORRUPT,
                f"{self._blocks.what()} is corrupt: it lists more entries than its pages hold",
            )
        return self._blocks.decoded(
            TERM_PAGE,
            page,
            lambda data, what: postings.term_rows(data, term_offsets(self._blocks), page, what),
            lambda rows: rows.nbytes,
        )


def term_offsets(blocks: ColumnBlocks) -> NDArray[np.uint32]:
    """The start offset of each term's rows in the postings, followed by the total row count.

    Raises AlderError(CORRUPT).
    """
    return blocks.decoded(TERM_POSTINGS, 0, postings.term_offsets, lambda offsets: offsets.nbytes)


def _built(
    number: int, found: postings.TermPostings, rows_count: int, blocks: tuple[Block, ...]
) -> Built:
    """Serializes the postings of a column with ``rows_count`` rows, adding ``blocks`` to them."""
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


def _rows(slices: Sequence[NDArray[np.uint32]], one: bool) -> RowSet:
    """Builds a set from slices of postings; ``one`` means a single term, whose rows are sorted."""
    if one:
        return of_numbers(slices[0])
    return of_numbers(np.sort(np.concatenate(slices)))


def _number(terms: pa.Array, value: Scalar) -> int:
    """The number of a value in the dictionary; -1 if it is not there."""
    place = _below(terms, value)
    return place if place < len(terms) and terms[place].as_py() == value else -1


def _bounds(terms: pa.Array, operator: str, value: Scalar) -> tuple[int, int] | None:
    """The range of terms for which a comparison is true; None if it is not a comparison."""
    match operator:
        case "<":
            return 0, _below(terms, value)
        case "<=":
            return 0, _up_to(terms, value)
        case ">":
            return _up_to(terms, value), len(terms)
        case ">=":
            return _below(terms, value), len(terms)
        case "prefix" if isinstance(value, str):
            begin, characters = _below(terms, value), len(value)
            end = bisect_right(
                range(len(terms)), value, lo=begin, key=lambda n: terms[n].as_py()[:characters]
            )
            return begin, end
    return None


def _below(terms: pa.Array, value: Scalar) -> int:
    """Counts the terms less than ``value``. Strings sort by bytes, which matches Python's order."""
    return bisect_left(range(len(terms)), value, key=lambda n: terms[n].as_py())


def _up_to(terms: pa.Array, value: Scalar) -> int:
    """Counts the terms less than or equal to ``value``."""
    return bisect_right(range(len(terms)), value, key=lambda n: terms[n].as_py())
