"""Term index: an inverted index that maps each distinct value (a term) to its rows.

It is used for values, or elements of lists, that repeat. It supports ``=``, ``<>``, ``in``, ranges
and ``prefix``, with exact results.

The index is stored as a sorted dictionary of the terms, plus postings (`leaf/format/postings.py`):
the row count of each term, and pages of row numbers sorted by (term, row). If the column is
dictionary-encoded, the index shares the column's dictionary. The dictionary is sorted, so the rows
for a range of values are contiguous in the postings.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import corrupt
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

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that meet a condition; None if the condition is not supported."""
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
        """The dictionary positions of the frequent values that also have a stored row bitmap.

        The positions ascend, which is also the order in which the bitmaps are stored.
        """
        return np.flatnonzero(postings.are_dense(offsets, self._blocks.rows))

    def _bits(self, place: int) -> postings.Bits:
        return self._blocks.decoded(
            TERM_BITS,
            place,
            lambda data, what: postings.decode_bits(data, self._blocks.rows, what),
            lambda bits: bits.nbytes,
        )

    def _slices(self, places: Sequence[tuple[int, int]]) -> list[NDArray[np.uint32]]:
        """Reads the row numbers in each of the given ``[begin, end)`` ranges of the postings."""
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


def _rows(slices: Sequence[NDArray[np.uint32]], one: bool) -> RowSet:
    """Builds a row set from slices of postings.

    Set the flag ``one`` if all rows have the same value. Such rows are already sorted.
    """
    if one:
        return of_numbers(slices[0])
    return of_numbers(np.sort(np.concatenate(slices)))


def _number(terms: pa.Array, value: Scalar) -> int:
    """The position of a value in the sorted dictionary ``terms``; -1 if the value is absent."""
    place = _below(terms, value)
    return place if place < len(terms) and terms[place].as_py() == value else -1


def _bounds(terms: pa.Array, operator: str, value: Scalar) -> tuple[int, int] | None:
    """Finds the range of dictionary positions whose values meet a condition.

    Returns None unless the operator is ``<``, ``<=``, ``>``, ``>=`` or ``prefix``.
    """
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
    """Counts the values in the sorted dictionary ``terms`` that are less than ``value``.

    The dictionary sorts strings by their UTF-8 bytes, which is also how Python orders strings.
    """
    return bisect_left(range(len(terms)), value, key=lambda n: terms[n].as_py())


def _up_to(terms: pa.Array, value: Scalar) -> int:
    """Counts the values in the sorted dictionary ``terms`` that are at most ``value``."""
    return bisect_right(range(len(terms)), value, key=lambda n: terms[n].as_py())
