"""Finds the rows of a segment in which a column contains a phrase, and caches them.

A search page sends several statements with the same words at once, and more with every click.
Segments never change, so the strings of each span are searched once, and the result is cached as
one bit per row. Concurrent queries divide the spans among them.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of, validity
from alder_common.sql import text_search
from leaf.indexes import text, word_filter, words
from leaf.indexes.row_sets import Bits, RowSet, of_numbers
from leaf.segment.page_cache import ENTRY_BYTES
from leaf.segment.read_counts import evicting
from leaf.segment.reader import Segment

Mask = NDArray[np.bool_]
Rows = NDArray[np.int64]
COLUMN_SCAN: Final = "word scan"
FILTERED_SHARE: Final = 16
"""If a word filter leaves at most 1/N of the rows, their strings are searched at once."""
_SPAN_PIECES: Final = 512
_TOUCHED_MIN: Final = 64
"""If the wanted rows lie in this many pieces of a span, all its rows are searched and cached."""
_LOCKS: Final = tuple(threading.Lock() for _ in range(256))
"""A thread holds one of these while it loads a result, and never takes a second one."""


@dataclass(frozen=True, slots=True)
class Lookup:
    """An access path, and its candidate rows (None: all). ``exact``: all of them match."""

    path: str
    rows: RowSet | None = None
    exact: bool = False

    @property
    def nbytes(self) -> int:
        """The memory of the rows."""
        return self.rows.size_bytes if self.rows else 0


class PhraseRows:
    """The search for a serialized phrase in a column that the segment has.

    The result is exact for strings and lists of strings, and a superset for JSON. Methods raise
    AlderError(CORRUPT), and the errors of ``check``.
    """

    def __init__(
        self, segment: Segment, column: str, phrase: str, check: Callable[[], None] = lambda: None
    ) -> None:
        self.segment: Final = segment
        self.column: Final = column
        self.phrase: Final = phrase
        self._check = check
        self._rows = segment.column_rows(column)
        self.lookup: Final = cast(Lookup, self._once(self._key("lookup"), self._looked_up, True))
        """What the column's indexes or its dictionary say about the phrase."""

    @property
    def is_absent(self) -> bool:
        """True if the lookup has shown that no row contains the phrase."""
        return self.lookup.rows is not None and not self.lookup.rows.count

    def mask(self, rows: Rows | range) -> Mask:
        """True for those of at least one ascending row that contain the phrase."""
        if self.lookup.rows and self.lookup.exact:
            return self.lookup.rows.mask(rows)
        size, found = self.segment.span_rows(self.column), np.zeros(len(rows), np.bool_)
        begins = np.arange(rows[0] // size * size, rows[-1] + size + 1, size)
        is_range = isinstance(rows, range)
        edges = (begins - rows[0]).clip(0) if is_range else np.searchsorted(rows, begins)
        left = [slice(*edges[at : at + 2]) for at in np.flatnonzero(np.diff(edges))]
        for waits in False, True:
            busy = []
            for own in left:
                self._check()
                if (mask := self._of_span(rows[own], size, waits)) is None:
                    busy.append(own)
                else:
                    found[own] = mask
            left = busy
        return found

    def _looked_up(self) -> Lookup:
        segment, column = self.segment, self.column
        # A text index follows the default one, and finds words faster.
        for index in reversed(segment.indexes(column)):
            if found := index.find(text_search.OPERATOR, [self.phrase]):
                rows, (phrase, _) = found.rows(), text_search.of_written(self.phrase)
                if found.path == word_filter.PATH and rows.count:
                    return self._filtered(rows)
                exact = found.path != text.PATH or text.decides(phrase) or not rows.count
                return Lookup(found.path, rows, exact)
        if not segment.is_coded(column):
            return Lookup(COLUMN_SCAN)
        if (mask := self._holds(segment.dictionary(column))).any():
            codes = segment.whole(column)
            mask = mask.take(numbers_of(codes), mode="clip") & validity(codes)
        return Lookup(COLUMN_SCAN, of_numbers(np.flatnonzero(mask).astype(np.uint32)), True)

    def _filtered(self, blocks: RowSet) -> Lookup:
        if blocks.count * 2 > self._rows:
            return Lookup(COLUMN_SCAN)
        if blocks.count * FILTERED_SHARE > self._rows:
            return Lookup(word_filter.PATH, blocks)
        rows = blocks.rows()
        with evicting(False):
            found = rows[self._read(rows)]
        return Lookup(word_filter.PATH, of_numbers(found.astype(np.uint32)), True)

    def _of_span(self, rows: Rows | range, size: int, waits: bool) -> Mask | None:
        """The mask for rows of one span; None if this would have to wait for another thread."""
        begin = int(rows[0]) // size * size
        key, span = self._key(str(begin)), range(begin, min(begin + size, self._rows))
        if not self.segment.blocks.is_cached(key) and _are_few(rows, span):
            return self._searched(rows)

        def search() -> Bits:
            # The strings of a large collection would evict the results for earlier spans.
            with evicting(False):
                return np.packbits(self._searched(span))

        if (bits := self._once(key, search, waits)) is None:
            return None
        mask = np.unpackbits(bits).view(np.bool_)
        if isinstance(rows, range):
            return mask[rows.start - begin : rows.stop - begin]
        return mask[rows - begin]

    def _searched(self, rows: Rows | range) -> Mask:
        if self.lookup.rows is None:
            return self._read(rows)
        found = self.lookup.rows.mask(rows)
        if found.any():
            found[found] = self._read(picked(rows, found))
        return found

    def _read(self, rows: Rows | range) -> Mask:
        return np.concatenate([*map(self._holds, self.segment.column(self.column, rows).chunks)])

    def _holds(self, values: pa.Array) -> Mask:
        test = words.json_may_hold if self.column.startswith("json:") else words.holds
        return test(values, self.phrase)

    def _key(self, part: str) -> bytes:
        return f"phrase:{part}:{self.phrase}:{self.column}".encode()

    def _once[T: (Lookup, Bits)](self, key: bytes, load: Callable[[], T], waits: bool) -> T | None:
        """The cached result of ``load``; None if another thread is loading, unless ``waits``."""
        blocks = self.segment.blocks
        lock = _LOCKS[hash((blocks.scope, key)) % len(_LOCKS)]
        if (found := blocks.get_cached(key)) is None and lock.acquire(waits):
            try:
                if (found := blocks.get_cached(key)) is None:
                    found = made = load()
                    with evicting(True):
                        blocks.keep(key, made, made.nbytes + len(key) + ENTRY_BYTES)
            finally:
                lock.release()
        return cast("T | None", found)


def picked(rows: Rows | range, mask: Mask) -> Rows:
    """The rows that a mask marks."""
    return np.flatnonzero(mask) + rows.start if isinstance(rows, range) else rows[mask]


def _are_few(rows: Rows | range, span: range) -> bool:
    """True if reading only these rows costs much less than reading their span."""
    if isinstance(rows, range):
        return len(rows) * _SPAN_PIECES < len(span) * _TOUCHED_MIN
    pieces = (rows - span.start) * _SPAN_PIECES // len(span)
    return bool(np.count_nonzero(np.diff(pieces)) < _TOUCHED_MIN)
