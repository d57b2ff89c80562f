"""Hash index: maps 32-bit hashes to rows, for equality lookups of values that rarely repeat.

It is used for strings, for elements of lists, and for the row ids of a segment that is not sorted
by row id. It supports ``=`` and ``in``. The result may include false positives, because different
values may have the same hash.

The index is stored as (hash, row) pairs, sorted by hash (`leaf/format/postings.py`). The top bits
of a hash select its page, so a lookup reads one small page. If that page lacks the hash, the value
is not in the segment, so the index also serves as a Bloom filter. This is a static hash index, like
Litwin's linear hashing without the growth.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from leaf.format import keyspace, postings
from leaf.format.hashing import hash_values
from leaf.format.segment_meta import HASH_PAGE, Block, Index, IndexMeta, suffix
from leaf.indexes.base import (
    ROW_ID,
    Built,
    Candidates,
    Column,
    ColumnBlocks,
    ColumnIndex,
    Part,
    Scalar,
)
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared, entries_of
from leaf.indexes.paged import by_page
from leaf.indexes.row_sets import no_rows, of_numbers
from leaf.indexes.search_values import SearchValues

PATH: Final = "hash pages"
_BITS: Final = "bits"


class Hashes:
    """Builds and opens hash indexes. A column can be indexed one range of rows at a time."""

    index: Final = Index.HASHES
    tags: Final = frozenset({"string", "int", "list<string>", "list<int>", ROW_ID})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the hash index of a column; None if hash indexes do not support its type."""
        if column.tag not in self.tags:
            return None
        pairs = column.hashes
        if pairs is None:
            (pairs,) = self.part(column.values, 0)
        return _built(column.number, pairs)

    def part(self, values: pa.Array, first_row: int) -> tuple[postings.HashedRows]:
        """Computes the sorted (hash, row) pairs for one range of a column's rows."""
        entries = entries_of(values, first_row)
        return (postings.hashed_rows(hash_values(entries.values), entries.rows),)

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's hash index from the (hash, row) pairs of each of its row ranges."""
        pairs = np.concatenate([part[0] for part in parts]).astype(np.uint64)
        pairs.sort()
        return _built(number, pairs)

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Returns an empty set, because a hash index has no required blocks.

        Any page of a hash index may be absent, because pages without entries are not stored.
        """
        return set()

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored hash index.

        The index reads its blocks lazily, when a lookup needs them.
        """
        return _HashIndex(blocks, details[_BITS])


class _HashIndex:
    """An opened hash index of one column."""

    kind: Final = Index.HASHES.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, bits: int) -> None:
        self._blocks = blocks
        self._bits = bits

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may match ``=`` or ``in``; None for any other operator."""
        if operator not in {"=", "in"}:
            return None
        hashes, what, parts = SearchValues.of(values).hashes, self._blocks.what(), []
        for page, own in by_page(hashes >> (32 - self._bits)):
            if (data := self._blocks.stored(HASH_PAGE, page)) is not None:
                parts.append(postings.rows_with_hashes(data, hashes[own], self._bits, what))
        if not any(map(len, parts)):
            return Candidates(PATH, 0, True, 0, no_rows)
        rows = np.sort(np.concatenate(parts))
        found = of_numbers(rows[np.append(True, rows[1:] != rows[:-1])])
        return Candidates(PATH, found.count, False, 0, lambda: found)

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        blocks = (self._blocks.stored(HASH_PAGE, page) for page in range(1 << self._bits))
        what = self._blocks.what()
        pages = [
            (page, *postings.hash_entries(data, what))
            for page, data in enumerate(blocks)
            if data is not None
        ]
        kept = {kept for _, _, _, kept in pages}
        none = np.empty(0, dtype=np.int64)
        hashes = np.concatenate([none, *(page << kept | hashes for page, hashes, _, kept in pages)])
        rows = np.concatenate([none, *(rows for _, _, rows, _ in pages)]).astype(np.uint32)
        if (hashes[1:] < hashes[:-1]).any() or len(kept) > 1:
            return CONTRADICTING
        real = entries_of(column)
        wanted = hash_values(real.values).astype(np.int64)
        if kept:
            wanted >>= 32 - self._bits - kept.pop()
        return compared(Entries(pa.array(hashes), rows), Entries(pa.array(wanted), real.rows))


def _built(number: int, pairs: postings.HashedRows) -> Built:
    bits = postings.hash_bits(len(pairs))
    blocks = tuple(
        Block(keyspace.POSTINGS, suffix(number, HASH_PAGE, page), data)
        for page, data in postings.hash_pages(pairs, bits)
    )
    return Built(IndexMeta(Index.HASHES, {_BITS: bits}), blocks)
