"""Hash index: maps 32-bit hashes to rows, for equality lookups of values that rarely repeat.

Used for strings and for elements of lists, and for row ids if a segment is not sorted by them.

Supports ``=`` and ``in``. The result is never exact, because different values may have the same
hash. Stored as (hash, row) pairs, sorted by hash, in pages that are numbered by the top bits of the
hash (`leaf/format/postings.py`). So a lookup reads one small page. If the page has no such hash,
the value is not in the segment, so the index also serves as a Bloom filter. This is a static hash
index, like Litwin's linear hashing without the growth.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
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
from leaf.indexes.row_sets import RowSet, no_rows, of_numbers, union

PATH: Final = "hash pages"
_BITS: Final = "bits"


class Hashes:
    """Builds and opens hash indexes. A column can be indexed one range of rows at a time."""

    index: Final = Index.HASHES
    tags: Final = frozenset({"string", "int", "list<string>", "list<int>", ROW_ID})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the index; None for other types of values."""
        if column.tag not in self.tags:
            return None
        pairs = column.hashes
        if pairs is None:
            (pairs,) = self.part(column.values, 0)
        return _built(column.number, pairs)

    def part(self, values: pa.Array, first_row: int) -> tuple[postings.HashedRows]:
        """The sorted (hash, row) pairs for a range of rows."""
        entries = entries_of(values, first_row)
        return (postings.hashed_rows(hash_values(entries.values), entries.rows),)

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Combines the data of all ranges of rows into the index of a column."""
        pairs = np.concatenate([part[0] for part in parts]).astype(np.uint64)
        pairs.sort()
        return _built(number, pairs)

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """No block is required, because pages without entries are not stored."""
        return set()

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index. Blocks are read later, when they are needed."""
        return _HashIndex(blocks, details[_BITS])


class _HashIndex:
    """An opened hash index of one column."""

    kind: Final = Index.HASHES.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, bits: int) -> None:
        self._blocks = blocks
        self._bits = bits

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """The rows that may meet a condition; None if this index does not support it."""
        if operator not in {"=", "in"}:
            return None
        found = union([self._rows(wanted) for wanted in {_hash(value) for value in values}])
        return Candidates(PATH, found.count, not found.count, 0, lambda: found)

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

    def _rows(self, wanted: int) -> RowSet:
        data = self._blocks.stored(HASH_PAGE, wanted >> (32 - self._bits))
        if data is None:
            return no_rows()
        found = postings.rows_with_hash(data, wanted, self._bits, self._blocks.what())
        return of_numbers(np.unique(found).astype(np.uint32))


def _built(number: int, pairs: postings.HashedRows) -> Built:
    bits = postings.hash_bits(len(pairs))
    blocks = tuple(
        Block(keyspace.POSTINGS, suffix(number, HASH_PAGE, page), data)
        for page, data in postings.hash_pages(pairs, bits)
    )
    return Built(IndexMeta(Index.HASHES, {_BITS: bits}), blocks)


@lru_cache(maxsize=4096, typed=True)
def _hash(value: Scalar) -> int:
    """The hash of a value. It is cached, because a query looks up its values in every segment."""
    return int(hash_values(pa.array([value]))[0])
