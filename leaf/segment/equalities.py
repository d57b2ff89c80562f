"""Looks up an equality in the indexes of many segments at once, by compiled loops.

The results are those of :mod:`leaf.indexes`, which search one segment for any comparison.
Everything here may raise Malformed and AlderError(CORRUPT).
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from operator import add
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from leaf.compiled import index_source
from leaf.compiled.page_loops import Malformed, integers, run, zeros
from leaf.compiled.page_source import BLOCK_BITS, NO_BLOCK, PAGE_BITS, ROW_BITS
from leaf.format.hashing import hash_value
from leaf.format.postings import ROWS_PER_PAGE
from leaf.format.segment_meta import (
    HASH_PAGE,
    SORTED_PAGE,
    SORTED_TOP,
    TERM_BITS,
    TERM_PAGE,
    TERMS,
    Index,
)
from leaf.indexes import hashes, sorted_values, terms
from leaf.segment.page_reader import Positions
from leaf.segment.raw_blocks import RawColumn, fetch

INDEXES: Final = Index.TERMS, Index.HASHES, Index.SORTED
_LISTED_MAX: Final = 1 << 16
_HASHED_FEW: Final = 64


class Equality:
    """The rows that have one of some values, in columns that all have one of the INDEXES.

    ``counts`` has their number in each column. With a hash index it is an upper bound, and
    ``exact`` is false unless that is 0. Positions refer to the list of columns.
    """

    def __init__(self, columns: Sequence[RawColumn], values: Sequence[Any]) -> None:
        """``values`` are distinct, and either strings or integers."""
        self._columns, self._width = columns, len(values)
        self._facts = integers(b"".join([one.facts for one in columns]))
        probes = len(columns) * len(values)
        self._counts, self._bitmaps = zeros(probes), integers([-1]) * probes
        self._listed: list[Positions] = []
        """The rows from hash and sorted indexes, which are read in order to count them."""
        self.is_listed = self.exact = True
        """``is_listed`` is false if so many rows match that :meth:`positions` would lack some."""
        self.paths: list[str] = []
        """The kinds of index that were searched."""
        counts, kinds = self._counts, [one.index for one in columns]
        if Index.TERMS in kinds:
            self._search_terms([at for at, one in enumerate(kinds) if one is Index.TERMS], values)
        if Index.HASHES in kinds:
            counts = integers(map(add, counts, self._search_hashes(values), strict=True))
        if Index.SORTED in kinds:
            counts = integers(map(add, counts, self._search_sorted(values), strict=True))
        self.counts: Final = (
            counts.tolist()
            if self._width == 1
            else [*map(sum, zip(*[iter(counts)] * self._width, strict=True))]
        )

    def _search_terms(self, places: Sequence[int], values: Sequence[Any]) -> None:
        columns, width = [self._columns[at] for at in places], self._width
        probes, text = len(columns) * width, bytearray(1)
        if isinstance(values[0], str):
            encoded = [*map(str.encode, values)]
            text += b"".join(encoded)
            text = text[1:] + text
            sought = integers([len(text) // 2, *accumulate(map(len, encoded))])
        else:
            sought = integers([-1, *values])
        heads = fetch(
            columns, range(TERMS << PAGE_BITS, len(columns) << BLOCK_BITS, 1 << BLOCK_BITS)
        )
        addresses = zeros(3 * probes)
        run(index_source.find_terms, addresses, heads, sought, text, len(columns), width)
        self._begins = zeros(len(self._counts))
        wanted = self._counts, self._begins, self._bitmaps
        is_all = len(places) == len(self._columns)
        found = wanted if is_all else (zeros(probes), zeros(probes), zeros(probes))
        facts = self._facts if is_all else integers(b"".join([one.facts for one in columns]))
        pages = fetch(columns, addresses)
        run(index_source.count_terms, *found, pages, addresses, facts, sought, text, probes, width)
        for every, own in () if is_all else zip(wanted, found, strict=True):
            for number, at in enumerate(places):
                every[at * width : (at + 1) * width] = own[number * width : (number + 1) * width]
        self.paths.append(terms.PATH)

    def _search_hashes(self, values: Sequence[Any]) -> array[int]:
        columns, own = self._columns, [*map(hash_value, values)]
        addresses = [
            at << BLOCK_BITS
            | (
                HASH_PAGE << PAGE_BITS | hashed >> 32 - one.hash_bits
                if one.index is Index.HASHES
                else NO_BLOCK
            )
            for at, one in enumerate(columns)
            for hashed in own
        ]
        rests = integers([each << one.hash_bits & 0xFFFFFFFF for one in columns for each in own])
        pages, counts = fetch(columns, addresses), zeros(len(addresses))
        rows, found = np.empty(0, np.int64), _HASHED_FEW
        while len(rows) < found <= _LISTED_MAX:
            rows = np.empty(found, np.int64)
            arrays = rows, counts, pages, rests, self._facts
            found = run(index_source.read_hashes, *arrays, len(pages), self._width, found)
        self._listed.append(rows[:found])
        self.exact, self.is_listed = not found, found <= _LISTED_MAX
        self.paths.append(hashes.PATH)
        return counts

    def _search_sorted(self, values: Sequence[int]) -> array[int]:
        """Raises Malformed also for too many rows."""
        columns, counts = self._columns, zeros(len(self._counts))
        places = [at for at, one in enumerate(columns) if one.index is Index.SORTED]
        tops = fetch(columns, [at << BLOCK_BITS | SORTED_TOP << PAGE_BITS for at in places])
        try:
            probes = [
                (at, number, page)
                for at, firsts in zip(
                    places, [memoryview(one).cast("q") for one in tops], strict=True
                )
                for number, one in enumerate(values)
                for page in range(max(bisect_left(firsts, one), 1) - 1, bisect_right(firsts, one))
            ]
            if (len(probes) - len(counts)) * sorted_values.PAIRS_PER_PAGE > _LISTED_MAX:
                raise Malformed
            addresses = [
                at << BLOCK_BITS | SORTED_PAGE << PAGE_BITS | page for at, _, page in probes
            ]
            for (at, number, _), page in zip(probes, fetch(columns, addresses), strict=True):
                base, keys, rows = sorted_values.stored_pairs(page)
                key = values[number] - base
                if own := rows[bisect_left(keys, key) : bisect_right(keys, key)]:
                    counts[at * self._width + number] += len(own)
                    self._listed.append(np.add(own, at << ROW_BITS, dtype=np.int64))
        except TypeError, ValueError:
            raise Malformed from None
        self.paths.append(sorted_values.PATH)
        return counts

    def entries(self, places: Sequence[int]) -> int:
        """How many entries :meth:`holds` must read for these columns."""
        if self._width > 1:
            return sum([self.counts[at] for at in places])
        return sum([self.counts[at] for at in places if self._bitmaps[at] < 0])

    def positions(self, places: Sequence[int]) -> Positions:
        """The ascending positions of the rows in some of the columns, which must ascend."""
        width, counts = self._width, zeros(len(self._counts))
        probes = [at for one in places for at in range(one * width, (one + 1) * width)]
        for at in probes:
            counts[at] = self._counts[at]
        found = np.empty(sum(counts), np.int64)
        if len(found):
            begins = self._begins
            addresses = [
                at // width << BLOCK_BITS | TERM_PAGE << PAGE_BITS | page
                for at in probes
                if counts[at]
                for page in range(
                    begins[at] // ROWS_PER_PAGE, (begins[at] + counts[at] - 1) // ROWS_PER_PAGE + 1
                )
            ]
            arrays = found, fetch(self._columns, addresses), counts, begins, self._facts
            run(index_source.read_postings, *arrays, len(counts), width)
        if self._listed:
            found = np.concatenate([found, *self._listed])
            if len(found) > sum([self.counts[at] for at in places]):
                found = found[np.isin(found >> ROW_BITS, places)]
            # Values with the same hash have the same rows.
            return np.unique(found) if len(found) > 1 else found
        if width > 1:
            found.sort()
        return found

    def holds(self, positions: Positions, places: Sequence[int]) -> NDArray[np.bool_]:
        """Which of at least one position are among :meth:`positions`."""
        dense = {
            at: self._bitmaps[at] for at in places if self._width == 1 and self._bitmaps[at] >= 0
        }
        found = np.zeros(len(positions), np.bool_)
        if dense:
            addresses = [
                at << BLOCK_BITS | (TERM_BITS << PAGE_BITS | dense[at] if at in dense else NO_BLOCK)
                for at in range(places[-1] + 1)
            ]
            bitmaps = fetch(self._columns, addresses)
            run(index_source.in_bitmaps, found, bitmaps, positions, len(found), len(bitmaps))
        if len(dense) < len(places):
            own = self.positions([at for at in places if at not in dense])
            if len(own):
                found |= own.take(own.searchsorted(positions), mode="clip") == positions
        return found
