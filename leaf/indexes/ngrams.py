"""N-gram index: finds the blocks of rows that may contain a substring, ignoring case.

It supports ``contains`` and ``prefix``. A gram is four consecutive bytes of a lowercased string.
Each block of rows has a filter, in which every gram of the block sets one bit, chosen by a hash. A
block can contain a substring only if the bits of all its grams are set. A block has about as much
text as a page of the column, since a finer index would be larger and save no page read.

The filters are stored transposed: a page holds the same few bytes of the filters of all blocks. So
a search reads at most one small page per gram, however many rows the segment has. This is a
bit-sliced signature file, as in Goodwin et al., "BitFunnel" (2017).

The gram length, the hash and the size of a filter are part of the stored format.
"""

import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.common_errors import corrupt
from alder_common.arrays.buffers import string_parts
from leaf.format import keyspace
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import NGRAM_PAGE, Block, Index, IndexMeta, suffix
from leaf.indexes.base import Built, Candidates, Column, ColumnBlocks, ColumnIndex, Part, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import of_ranges

OPERATOR: Final = "contains"
"""The condition that a string contains each of the values, ignoring case."""
PATH: Final = "ngram index"
BLOCK_BYTES_MAX: Final = 24 << 10
"""The text of an average block. Even random text then sets only half the bits of a filter."""
PAGE_BYTES_MAX: Final = 8 << 10
GRAMS_MAX: Final = 64
"""A search looks up at most this many grams of a long substring."""
_GRAM_BYTES: Final = 4
_MULTIPLIER: Final = np.uint32(0x9E3779B1)
_HASH_BITS: Final = 15
_FILTER_BITS: Final = 1 << _HASH_BITS
_FILTER_BYTES: Final = _FILTER_BITS // 8
_ROWS_MAX: Final = 8192
"""The rows of the largest block. The ranges of rows of a merge start at multiples of this."""
_RUN_BLOCKS: Final = 16
"""The blocks that are hashed at once, few enough to stay in the processor's cache."""
_BLOCK_ROWS: Final = "block_rows"
_PAGES: Final = "pages"
Filters = NDArray[np.uint8]
"""One row of _FILTER_BYTES bytes for each block."""


class Ngrams:
    """Builds and opens n-gram indexes. A column can be indexed one range of rows at a time."""

    index: Final = Index.NGRAM
    tags: Final = frozenset({"string"})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the n-gram index of a column; None if the column does not hold strings."""
        if column.tag not in self.tags:
            return None
        coded = column.encoded
        if coded is None:
            return self.joined(column.number, [self.part(column.values, 0)])
        parts = [
            self.part(take_rows(coded.terms, codes), 0) for codes in _runs(coded.codes, _ROWS_MAX)
        ]
        return self.joined(column.number, parts)

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Returns the filters of one range of rows, and its numbers of rows and of bytes."""
        size_bytes = pc.sum(pc.binary_length(values)).as_py() or 0
        filters = _filters(values, _block_rows(len(values), size_bytes))
        return filters, np.array([len(values), size_bytes])

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's index from the filters of each of its row ranges, in their order."""
        block_rows = _block_rows(*np.stack([sizes for _, sizes in parts]).sum(axis=0).tolist())
        filters = np.concatenate([_resized(part, block_rows) for part in parts])
        pages = 1
        while pages < _FILTER_BYTES and filters.nbytes > pages * PAGE_BYTES_MAX:
            pages *= 2
        blocks = tuple(
            Block(keyspace.POSTINGS, suffix(number, NGRAM_PAGE, page), framed(own.T.tobytes()))
            for page, own in enumerate(np.hsplit(filters, pages))
        )
        return Built(IndexMeta(self.index, {_BLOCK_ROWS: block_rows, _PAGES: pages}), blocks)

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of all pages of a column's index."""
        return {suffix(number, NGRAM_PAGE, page) for page in range(details[_PAGES])}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index, which reads its pages when a lookup needs them."""
        return _NgramIndex(blocks, details[_BLOCK_ROWS], details[_PAGES])


class _NgramIndex:
    """An opened n-gram index of one column."""

    kind: Final = Index.NGRAM.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, block_rows: int, pages: int) -> None:
        self._blocks = blocks
        self._block_rows = block_rows
        self._count = -(-blocks.rows // block_rows)
        self._pages = pages
        self._page_width = _FILTER_BYTES // pages

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the blocks that may contain all values; None if the values have no gram."""
        bits = _wanted_bits(tuple(map(str, values))) if operator in {OPERATOR, "prefix"} else ()
        if not bits:
            return None
        left = np.ones(self._count, dtype=np.uint8)
        for bit in bits:
            page, byte = divmod(bit // 8, self._page_width)
            left &= self._page(page)[byte] >> bit % 8
            if not left.any():
                break
        begins = np.flatnonzero(left) * self._block_rows
        found = of_ranges(begins, np.minimum(begins + self._block_rows, self._blocks.rows))
        return Candidates(PATH, found.count, not found.count, 0, lambda: found)

    def check(self, column: pa.Array) -> Checked:
        """Verifies that every gram of the column has its bit. Raises AlderError(CORRUPT).

        A filter may have more bits than its block needs, because merges resize blocks.
        """
        stored = np.concatenate([self._page(page) for page in range(self._pages)]).T
        expected = _filters(column, self._block_rows)
        entries = int(np.bitwise_count(expected).sum())
        lacking = np.flatnonzero((expected & ~stored).any(axis=1))
        if not len(lacking):
            return Checked(entries)
        first_row = int(lacking[0]) * self._block_rows
        return Checked(entries, "it lacks a gram of the block that starts at {row}", first_row)

    def _page(self, page: int) -> NDArray[np.uint8]:
        """Some bytes of all filters: one row for each byte, and one column for each block."""

        def load(data: bytes, what: str) -> NDArray[np.uint8]:
            payload = np.frombuffer(unframed(data, what), np.uint8)
            if len(payload) != self._page_width * self._count:
                raise corrupt(f"{what} is corrupt: a page has the wrong number of filters")
            return payload.reshape(self._page_width, self._count)

        return self._blocks.decoded(NGRAM_PAGE, page, load, lambda found: found.nbytes)


def _block_rows(rows: int, size_bytes: int) -> int:
    """Chooses the rows per block, a power of two, for strings of this total size."""
    block_rows = _ROWS_MAX
    while block_rows > 1 and block_rows * size_bytes > BLOCK_BYTES_MAX * rows:
        block_rows //= 2
    return block_rows


def _runs(values: pa.Array, rows: int) -> Iterator[pa.Array]:
    return (values.slice(begin, rows) for begin in range(0, len(values), rows))


def _filters(values: pa.Array, block_rows: int) -> Filters:
    """Computes the filter of each block of strings."""
    filters = []
    for run in _runs(values, _RUN_BLOCKS * block_rows):
        offsets, bits = _gram_bits(run)
        for begin in range(0, len(run), block_rows):
            seen = np.zeros(_FILTER_BITS + 1, dtype=bool)
            own = bits[offsets[begin] : offsets[min(begin + block_rows, len(run))]]
            seen[own.astype(np.intp)] = True
            filters.append(np.packbits(seen[:_FILTER_BITS], bitorder="little"))
    return np.stack(filters)


def _gram_bits(strings: pa.Array) -> tuple[NDArray[np.int64], NDArray[np.uint32]]:
    """Lowercases strings. Returns their offsets, and the bit of the gram at each of their bytes.

    The last bytes of a string start no gram. They get _FILTER_BITS, which is no bit of a filter.
    """
    offsets, data = string_parts(pc.utf8_lower(strings.fill_null("")))
    size = int(offsets[-1])
    padded = np.concatenate([data[:size], np.zeros(_GRAM_BYTES, dtype=np.uint8)])
    bits: NDArray[np.uint32] = np.ndarray((size,), "<u4", padded.data, strides=(1,)) * _MULTIPLIER
    bits >>= np.uint32(32 - _HASH_BITS)
    last = (offsets[1:, np.newaxis] - np.arange(1, _GRAM_BYTES)).ravel()
    bits[last[last >= 0]] = _FILTER_BITS
    return offsets, bits


def _resized(part: Part, block_rows: int) -> Filters:
    """Repeats or combines the filters of a range of rows, so that each covers ``block_rows``."""
    filters, (rows, size_bytes) = part[0].astype(np.uint8, copy=False), part[1].tolist()
    own_rows = _block_rows(rows, size_bytes)
    if own_rows >= block_rows:
        repeated: Filters = filters[np.arange(0, rows, block_rows) // own_rows]
        return repeated
    firsts = np.arange(0, len(filters), block_rows // own_rows)
    combined: Filters = np.bitwise_or.reduceat(filters, firsts)
    return combined


@lru_cache(maxsize=64)
def _wanted_bits(substrings: tuple[str, ...]) -> tuple[int, ...]:
    """The bits to look up. They are cached, because a query needs them for every segment."""
    runs = [
        "".join(characters)
        for substring in substrings
        for stable, characters in groupby(substring, has_stable_case)
        if stable
    ]
    _, bits = _gram_bits(pa.array(runs, pa.string()))
    return tuple(np.unique(bits[bits < _FILTER_BITS])[:GRAMS_MAX].tolist())


def has_stable_case(character: str) -> bool:
    """True if all versions of Unicode in use agree on the upper and lower case of a character.

    Arrow lowercased the text when the index was built, DuckDB lowercases it for ILIKE, and each may
    follow another version. New versions add letters, and give capitals to letters that had none. A
    search therefore skips the grams that have such a letter.
    """
    cases = {character, character.lower(), character.upper()}
    if len(cases) == 1:
        return unicodedata.category(character) not in {"Cn", "Ll", "Lu"}
    return all(unicodedata.ucd_3_2_0.category(one) != "Cn" for one in "".join(cases))
