"""Word filter: finds the blocks of rows that may contain a phrase. Strings have it by default.

Each block has a Bloom filter of its words. All filters have the same size, and a block has as many
rows as fill its filter, so the index takes about 14 bits for each distinct word of a block.

A word sets six bits in one *stripe* of a filter, as in Putze et al., "Cache-, Hash- and
Space-Efficient Bloom Filters" (2007). A page holds the same stripes of all filters, so a search
reads one page for each word, however many rows the segment has.

For a dictionary, a word's hash chooses its filter. That tells only whether any row has the word,
but it spares most searches the reading of a large dictionary.

The sizes and the bits of a hash are part of the stored format.
"""

import unicodedata
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import list_offsets, string_parts
from alder_common.sql import text_search
from leaf.compiled import loops
from leaf.compiled.source import STRIPE_BYTES, STRIPES
from leaf.format import keyspace
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import WORD_ENDS, WORD_PAGE, Block, Index, IndexMeta, suffix
from leaf.format.word_hashes import Hashes, hashes_of, runs_of, word_hashes
from leaf.indexes.base import Built, Candidates, Column, ColumnBlocks, ColumnIndex, Part, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import no_rows, of_ranges

PATH: Final = "word filter"
TEXT_BYTES_MIN: Final = 128 << 10
"""Less text gets no filter, because a search reads it in a millisecond."""
BLOCK_WORDS: Final = STRIPES * STRIPE_BYTES * 8 // 14
"""With this many distinct words, a filter admits about one in 400 of the words that it lacks."""
_OCCURRENCES_MAX: Final = 32 * BLOCK_WORDS
"""Bounds the text of a block in which few words repeat often."""
_PAGE_BYTES_MIN: Final = 8 << 10
_VERSION: Final = "words"
_BLOCKS: Final = "blocks"
_PAGES: Final = "pages"
Filters = NDArray[np.uint8]
"""The bytes of some filters, by block, stripe and position in the stripe."""
Rows = NDArray[np.int64]


class WordFilter:
    """Builds and opens word filters. A column can be indexed one range of rows at a time."""

    index: Final = Index.WORDS
    tags: Final = frozenset({"string", "list<string>"})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the filter of a column; None if it has no strings, or few."""
        values = column.encoded.terms if column.encoded else column.values
        if column.tag not in self.tags or _size_bytes(values) < TEXT_BYTES_MIN:
            return None
        if not column.encoded:
            return self.joined(column.number, [self.part(values, 0)])
        hashes = _distinct_hashes(values)
        filters = _empty_filters(len(hashes) // BLOCK_WORDS + 1)
        loops.set_word_bits(filters, hashes, _chosen_filters(hashes, len(filters)))
        return _built(column.number, filters, ())

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Returns the filters of one range of rows, and the row at which each one's block ends."""
        strings, filters, ends = _as_strings(values), [], []
        occurrences = 2 * BLOCK_WORDS
        for begin, run in runs_of(strings):
            found = word_hashes(run)
            occurrences = _block_occurrences(found.hashes, len(found.folded), occurrences)
            count = max(1, round(len(found.hashes) / occurrences))
            marks = np.arange(1, count) * len(found.hashes) // count
            own = np.asarray(sorted({*found.firsts.searchsorted(marks).tolist(), len(run)}))
            sizes = np.diff(found.firsts[own], prepend=0)
            filters.append(_empty_filters(len(own)))
            blocks = np.arange(len(own), dtype=np.int32).repeat(sizes)
            loops.set_word_bits(filters[-1], found.hashes, blocks)
            blocks = own.searchsorted(found.folded_rows, "right").astype(np.int32)
            loops.set_word_bits(filters[-1], found.folded, blocks)
            ends.append(own + first_row + begin)
        return np.concatenate(filters), np.concatenate(ends)

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's index from the filters of each of its row ranges, in their order."""
        filters, ends = map(np.concatenate, zip(*parts, strict=True))
        data = framed(ends.astype("<u4").tobytes())
        return _built(number, filters, [Block(keyspace.POSTINGS, suffix(number, WORD_ENDS), data)])

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of the pages of a column's index."""
        return {suffix(number, WORD_PAGE, page) for page in range(details[_PAGES])}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index, which reads its pages when a lookup needs them."""
        return _WordFilterIndex(blocks, details)


class _WordFilterIndex:
    """An opened word filter of one column."""

    kind: Final = Index.TEXT.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> None:
        self._blocks = blocks
        self._is_usable = details[_VERSION] == text_search.VERSION
        self._count = details[_BLOCKS]
        self._page_stripes = STRIPES // details[_PAGES]

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the blocks that may contain any of the phrases; None if that can't be told."""
        if operator != text_search.OPERATOR or not self._is_usable:
            return None
        phrases = [_wanted_hashes(str(one)) for one in values]
        if not all(map(len, phrases)):
            return None
        if self._blocks.meta.coded:
            may_have = any(
                self._have(one, _chosen_filters(one, self._count)).all() for one in phrases
            )
            return None if may_have else Candidates(PATH, 0, True, 0, no_rows)
        every = np.arange(self._count)[:, np.newaxis]
        left = np.any([self._have(one, every).all(axis=1) for one in phrases], axis=0)
        if not left.any():
            return Candidates(PATH, 0, True, 0, no_rows)
        ends = self._ends()
        found = of_ranges(np.append(0, ends[:-1])[left], ends[left])
        return Candidates(PATH, found.count, False, 0, lambda: found)

    def check(self, column: pa.Array) -> Checked:
        """Verifies that every word of the column has its bits. Raises AlderError(CORRUPT)."""
        entries = 0
        for begin, run in runs_of(_as_strings(column)) if self._is_usable else ():
            found = word_hashes(run)
            hashes = np.concatenate([found.hashes, found.folded])
            own = np.arange(len(run)).repeat(np.diff(found.firsts))
            rows = begin + np.concatenate([own, found.folded_rows])
            if self._blocks.meta.coded:
                blocks = _chosen_filters(hashes, self._count)
            else:
                blocks = self._ends().searchsorted(rows, "right").astype(np.int32)
            entries += len(hashes)
            if len(lacking := rows[~self._have(hashes, blocks)]):
                return Checked(entries, "it lacks a word of {row}", int(lacking.min()))
        return Checked(entries)

    def _have(self, hashes: Hashes, blocks: NDArray[np.integer]) -> NDArray[np.bool_]:
        """Whether the filters of some blocks have the bits of some words. The arrays broadcast."""
        stripes, bits = loops.word_bits(hashes)
        pages, stripes = np.divmod(stripes, self._page_stripes)
        blocks = np.broadcast_to(blocks, np.broadcast_shapes(blocks.shape, hashes.shape))
        found = np.ones(blocks.shape, np.bool_)
        for page in set(pages.tolist()):
            own = pages == page
            wanted, rows = bits[:, own], blocks[..., np.newaxis, own]
            stored = self._page(page)[stripes[own], rows, wanted >> 3]
            found[..., own] = (stored >> (wanted & 7) & 1).all(axis=-2)
        return found

    def _page(self, page: int) -> NDArray[np.uint8]:
        """Some stripes of all filters, by stripe, block and position in the stripe."""

        def load(data: bytes, what: str) -> NDArray[np.uint8]:
            payload = np.frombuffer(unframed(data, what), np.uint8)
            if len(payload) != self._page_stripes * self._count * STRIPE_BYTES:
                raise corrupt(f"{what} is corrupt: a page has the wrong number of filters")
            return payload.reshape(self._page_stripes, self._count, STRIPE_BYTES)

        return self._blocks.decoded(WORD_PAGE, page, load, lambda found: found.nbytes)

    def _ends(self) -> Rows:
        def load(data: bytes, what: str) -> Rows:
            payload = unframed(data, what)
            ends = np.frombuffer(payload, "<u4", len(payload) // 4).astype(np.int64)
            if len(ends) != self._count or ends[-1] != self._blocks.rows:
                raise corrupt(f"{what} is corrupt: its blocks don't cover the column")
            return ends

        return self._blocks.decoded(WORD_ENDS, 0, load, lambda found: found.nbytes)


def _built(number: int, filters: Filters, others: Sequence[Block]) -> Built:
    pages = STRIPES
    while pages > 1 and filters.nbytes < pages * _PAGE_BYTES_MIN:
        pages //= 2
    blocks = (
        Block(keyspace.POSTINGS, suffix(number, WORD_PAGE, page), framed(own.tobytes()))
        for page, own in enumerate(np.split(filters.swapaxes(0, 1), pages))
    )
    details = {_VERSION: text_search.VERSION, _BLOCKS: len(filters), _PAGES: pages}
    return Built(IndexMeta(Index.WORDS, details), (*others, *blocks))


def _empty_filters(count: int) -> Filters:
    return np.zeros((count, STRIPES, STRIPE_BYTES), np.uint8)


def _size_bytes(values: pa.Array) -> int:
    offsets, _ = string_parts(values.flatten() if pa.types.is_list(values.type) else values)
    return int(offsets[-1] - offsets[0])


def _as_strings(values: pa.Array) -> pa.Array:
    """One string for each row."""
    if not pa.types.is_list(values.type):
        return values
    offsets = list_offsets(values)
    elements = values.values[offsets[0] : offsets[-1]].fill_null("")
    return pc.binary_join(pa.ListArray.from_arrays(offsets - offsets[0], elements), " ")


def _block_occurrences(hashes: Hashes, folded: int, guess: int) -> int:
    """How many adjacent words have about as many distinct ones as a filter takes."""
    wanted = BLOCK_WORDS * len(hashes) // max(1, len(hashes) + folded // 2)
    for _ in range(4):
        sample = np.sort(hashes[:guess])
        distinct = 1 + int(np.count_nonzero(sample[1:] != sample[:-1]))
        before, guess = guess, min(max(1, len(sample) * wanted // distinct), _OCCURRENCES_MAX)
        if abs(guess - before) * 8 <= before:
            break
    return max(guess, BLOCK_WORDS // 2)


def _distinct_hashes(strings: pa.Array) -> Hashes:
    runs = (word_hashes(run) for _, run in runs_of(_as_strings(strings)))
    hashes: Hashes = np.concatenate([own for one in runs for own in (one.hashes, one.folded)])
    hashes.sort()
    return np.concatenate([hashes[:1], hashes[1:][hashes[1:] != hashes[:-1]]])


def _chosen_filters(hashes: Hashes, count: int) -> NDArray[np.int32]:
    return (hashes % np.uint64(count)).astype(np.int32)


@lru_cache(maxsize=64)
def _wanted_hashes(phrase: str) -> Hashes:
    """The hashes of the words that each match of a phrase has, and that filters know.

    Text and queries are normalized by different versions of Unicode, which agree on the characters
    of the Basic Multilingual Plane that both have.
    """
    words, is_prefix = text_search.of_written(phrase)
    return hashes_of(
        [
            word
            for word in words[: len(words) - is_prefix]
            if not text_search.is_unspaced(word)
            and all(ord(one) < 1 << 16 and unicodedata.category(one) != "Cn" for one in word)
        ]
    )
