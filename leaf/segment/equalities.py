"""Looks up an equality in the indexes of many segments at once, by compiled loops.

The results are those of :mod:`leaf.indexes.terms` and :mod:`leaf.indexes.hashes`, which search one
segment. Everything here may raise Malformed and AlderError(CORRUPT).
"""

from array import array
from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from leaf.compiled import index_source
from leaf.compiled.page_loops import integers, run, zeros
from leaf.compiled.page_source import BLOCK_BITS, NO_BLOCK, PAGE_BITS, ROW_BITS
from leaf.format.hashing import hash_value
from leaf.format.postings import ROWS_PER_PAGE
from leaf.format.segment_meta import HASH_PAGE, TERM_BITS, TERM_PAGE, TERMS, Index
from leaf.indexes import hashes, terms
from leaf.segment.raw_blocks import RawColumn, fetch
from leaf.segment.segment_rows import Positions

_HASHED_MAX: Final = 1 << 16
_HASHED_FEW: Final = 64


class Equality:
    """The rows that have one of some values, in columns that all have a term or a hash index.

    ``counts`` has their number in each column. With a hash index it is an upper bound, and
    ``exact`` is false unless that is 0. Positions refer to the list of columns.
    """

    def __init__(self, columns: Sequence[RawColumn], values: Sequence[Any]) -> None:
        """``values`` are distinct, and either strings or integers."""
        self._columns, self._width = columns, len(values)
        self._facts = integers(b"".join([one.facts for one in columns]))
        probes = len(columns) * len(values)
        self._counts, self._bitmaps = zeros(probes), integers([-1]) * probes
        self._hashed: Positions | None = None
        self.paths: list[str] = []
        """The kinds of index that were searched."""
        counts = self._counts
        if with_terms := [at for at, one in enumerate(columns) if one.index is Index.TERMS]:
            self._search_terms(with_terms, values)
        self.exact = True
        if len(with_terms) < len(columns):
            counts = self._search_hashes(values)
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

    def _search_hashes(self, values: Sequence[Any]) -> "array[int]":
        """Returns the counts of both kinds of index."""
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
        while len(rows) < found <= _HASHED_MAX:
            rows = np.empty(found, np.int64)
            arrays = rows, counts, pages, rests, self._facts
            found = run(index_source.read_hashes, *arrays, len(pages), self._width, found)
        self._hashed, self.exact = rows[:found], not found
        self.paths.append(hashes.PATH)
        self._is_listed = found <= _HASHED_MAX
        return integers(map(int.__add__, counts, self._counts))

    def entries(self, places: Sequence[int]) -> int:
        """How many entries :meth:`holds` must read for these columns."""
        if self._width > 1:
            return sum([self.counts[at] for at in places])
        return sum([self.counts[at] for at in places if self._bitmaps[at] < 0])

    @property
    def is_listed(self) -> bool:
        """False if so many rows have the hashes that :meth:`positions` would lack some."""
        return self._hashed is None or self._is_listed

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
        if self._hashed is not None and len(hashed := self._hashed):
            if len(hashed) > sum([self.counts[at] for at in places]) - len(found):
                hashed = hashed[np.isin(hashed >> ROW_BITS, places)]
            if len(found) or len(hashed) > 1:
                return np.unique(np.concatenate([found, hashed]))
            return hashed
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
