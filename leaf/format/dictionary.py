"""Dictionary encoding: stores each distinct string of a column once, and a code for each row.

The dictionary is sorted, so codes have the same order as their strings. A column is
dictionary-encoded only if its strings repeat often enough for the encoding to save space.

A small dictionary is stored as block 0. A large one is stored in pages, from block 1 on, and block
0 has the first term of each page. So finding a term, or the term of a code, reads one page.
"""

import itertools
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise, starmap
from typing import Any, Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.common_errors import corrupt
from leaf.compiled.page_loops import Malformed
from leaf.format.frame import Frames, all_unframed, framed, unframed
from leaf.format.page_runs import decode_values
from leaf.format.pages import encode_values
from leaf.format.string_runs import Strings, copied

TERMS_MAX: Final = 1 << 18
_ROWS_PER_TERM: Final = 4
"""A dictionary has at most TERMS_MAX terms or, in a larger segment, one for this many rows."""
TERMS_PER_PAGE: Final = 4096
_PAGES_AT_ONCE: Final = 8
_PAGED: Final = b"p"
_COUNT: Final = struct.Struct(">I")
_WHOLE: Final = -1
"""In place of a block number: all pages as one array."""
_MISSES: Final = -2
"""In place of a block number: a counter of the pages that were read one by one."""
_MISSES_MAX: Final = 4
_WHOLE_SHARE: Final = 4
"""If more than 1/N of the pages are needed, the whole dictionary is decoded and cached."""
REPEATS_MIN: Final = 1.5
"""Dictionary encoding saves space if each string occurs at least this often on average."""
SAMPLE_ROWS: Final = 4096
_KINDS: Final = {b"s": pa.string(), b"i": pa.int64()}


@dataclass(frozen=True, slots=True)
class Encoded:
    """A dictionary-encoded column.

    ``terms`` holds the distinct values in ascending order. ``codes`` holds an int32 index into
    ``terms`` for each row, or null for a null value.
    """

    terms: pa.Array
    codes: pa.Array


def encode(values: pa.Array) -> Encoded:
    """Dictionary-encodes a column. Strings are sorted by their bytes."""
    return _sorted(values.dictionary_encode())


def encode_if_it_pays(values: pa.Array, repeats_min: float = REPEATS_MIN) -> Encoded | None:
    """Dictionary-encodes a column; None if that would not save space."""
    encoded = values.dictionary_encode()
    if not pays(len(values) - values.null_count, len(encoded.dictionary), len(values), repeats_min):
        return None
    return _sorted(encoded)


def pays(values_count: int, terms_count: int, rows: int, repeats_min: float = REPEATS_MIN) -> bool:
    """True if dictionary encoding would save space, given the counts of values, terms and rows."""
    fits = terms_count <= max(TERMS_MAX, rows // _ROWS_PER_TERM)
    return fits and values_count >= repeats_min * terms_count


def repeats_little(values: pa.Array) -> bool:
    """True if most values in a sample are distinct, which suggests that a dictionary won't help.

    The sample is the start of ``values``, which must have no nulls.
    """
    sample = values.slice(0, SAMPLE_ROWS)
    return bool(2 * pc.count_distinct(sample).as_py() > len(sample))


def encode_terms(terms: pa.Array) -> bytes:
    """Serializes strings or int64 values as one block."""
    return framed(_tagged(terms))


def encode_dictionary(terms: pa.Array) -> list[bytes]:
    """Serializes a sorted dictionary as its blocks."""
    if len(terms) <= TERMS_PER_PAGE:
        return [encode_terms(terms)]
    begins = np.arange(0, len(terms), TERMS_PER_PAGE)
    head = framed(_PAGED + _COUNT.pack(len(terms)) + _tagged(terms.take(begins)))
    return [head, *(encode_terms(terms.slice(at, TERMS_PER_PAGE)) for at in begins.tolist())]


def decode_terms(data: bytes, what: str) -> pa.Array:
    """The inverse of :func:`encode_terms`. Raises AlderError(CORRUPT) if the block is damaged."""
    return _untagged(memoryview(unframed(data, what)), what)


def pages_after(head: bytes, what: str) -> int:
    """The number of blocks that follow block 0 of a dictionary. Raises AlderError(CORRUPT)."""
    payload = unframed(head, what)
    count = int.from_bytes(payload[1 : 1 + _COUNT.size]) if payload[:1] == _PAGED else 0
    return -(-count // TERMS_PER_PAGE)


def mean_term_bytes(blocks: Sequence[bytes], what: str) -> int:
    """Estimates the size of a term from the last block of a dictionary. Raises CORRUPT."""
    terms = decode_terms(blocks[-1], what)
    return int(terms.nbytes) // max(1, len(terms))


class DictionaryBlocks(Protocol):
    """The blocks of one stored dictionary, and a cache for their decoded forms."""

    def read(self, numbers: Sequence[int]) -> list[bytes]:
        """Reads blocks that must exist."""
        ...

    def cached[T](self, number: int, load: Callable[[], T], size_bytes: Callable[[T], int]) -> T:
        """The value that is cached under a number; on a miss, the result of ``load``."""
        ...

    def is_cached(self, number: int) -> bool:
        """True if a value is cached under this number."""
        ...

    def has_room(self, size_bytes: int) -> bool:
        """True if the cache can take this much and still has space to spare."""
        ...

    def what(self) -> str:
        """The name of the dictionary in error messages."""
        ...


@dataclass(frozen=True, slots=True)
class BlocksInMemory:
    """Implements DictionaryBlocks, without a cache, for a function that reads one block."""

    block: Callable[[int], bytes]
    name: str

    def read(self, numbers: Sequence[int]) -> list[bytes]:
        """Reads blocks that must exist."""
        return list(map(self.block, numbers))

    def cached[T](self, number: int, load: Callable[[], T], size_bytes: Callable[[T], int]) -> T:
        """The result of ``load``."""
        return load()

    def is_cached(self, number: int) -> bool:
        """Always False."""
        return False

    def has_room(self, size_bytes: int) -> bool:
        """Always False."""
        return False

    def what(self) -> str:
        """The name of the dictionary in error messages."""
        return self.name


class StoredDictionary:
    """Reads a stored dictionary. Creating it and every method may raise AlderError(CORRUPT)."""

    def __init__(self, blocks: DictionaryBlocks) -> None:
        self._blocks = blocks
        self.count, self._first, self.pages = blocks.cached(
            0, self._head, lambda one: _size_bytes(one[1])
        )
        """``pages`` is 0 for a dictionary in one block."""

    def whole(self) -> pa.Array:
        """All terms."""
        if not self.pages:
            return self._first
        return self._blocks.cached(_WHOLE, lambda: self._read(range(self.pages)), _size_bytes)

    def prefers_whole(self, pages: int) -> bool:
        """True if :meth:`whole` costs little more than reading this many pages."""
        return pages * _WHOLE_SHARE > self.pages or self._blocks.is_cached(_WHOLE)

    def around(self, codes: pa.Array) -> tuple[pa.Array, pa.Array]:
        """Some terms that include those of these codes, and the position of each code in them."""
        if not len(codes) or self.prefers_whole(1):
            return self.whole(), codes
        pages, places = np.divmod(np.asarray(codes.fill_null(0), np.int64), TERMS_PER_PAGE)
        needed = np.unique(pages)
        if self.prefers_whole(len(needed)) or needed[0] < 0 or needed[-1] >= self.pages:
            return self.whole(), codes
        places += needed.searchsorted(pages) * TERMS_PER_PAGE
        found = list(map(self._page, needed.tolist()))
        terms = found[0] if len(found) == 1 else pa.concat_arrays(found)
        return terms, pa.array(places, mask=np.asarray(codes.is_null()))

    def search(self, sought: bytes | int | float) -> tuple[int, bool]:
        """The number of terms below a value, and whether the next term equals it."""
        if self.prefers_whole(1):
            page, terms = 0, self.whole()
        else:
            page = max(0, bisect_right(range(self.pages), sought, key=_reader(self._first)) - 1)
            terms = self._page(page)
        term_at = _reader(terms)
        below = bisect_left(range(len(terms)), sought, key=term_at)
        return page * TERMS_PER_PAGE + below, below < len(terms) and term_at(below) == sought

    def _head(self) -> tuple[int, pa.Array, int]:
        what = self._blocks.what()
        payload = memoryview(unframed(self._blocks.read([0])[0], what))
        if bytes(payload[:1]) != _PAGED:
            return len(terms := _untagged(payload, what)), terms, 0
        count = int.from_bytes(payload[1 : 1 + _COUNT.size])
        firsts = _untagged(payload[1 + _COUNT.size :], what)
        if len(firsts) != -(-count // TERMS_PER_PAGE):
            raise corrupt(f"{what} can't be decoded: its pages do not match its size")
        return count, firsts, len(firsts)

    def _page(self, page: int) -> pa.Array:
        return self._blocks.cached(page + 1, partial(self._load_page, page), _size_bytes)

    def _load_page(self, page: int) -> pa.Array:
        """Pages cost half as much together, so a dictionary that is in demand is decoded whole."""
        terms = self._read([page])
        misses = next(self._blocks.cached(_MISSES, itertools.count, lambda _: 0)) + 1
        if misses >= _MISSES_MAX and self._blocks.has_room(_size_bytes(terms) * self.pages):
            self.whole()
        return terms

    def _read(self, pages: Sequence[int]) -> pa.Array:
        what = self._blocks.what()
        stored = self._blocks.read([page + 1 for page in pages])
        sizes = [min(TERMS_PER_PAGE, self.count - page * TERMS_PER_PAGE) for page in pages]
        if self._first.type == pa.string():
            with suppress(Malformed, ValueError):  # The code below reports any damage.
                return _strings(stored, sizes)
        found = [_untagged(payload, what) for payload in all_unframed(stored, what)]
        for page, terms, size in zip(pages, found, sizes, strict=True):
            if len(terms) != size or terms.type != self._first.type:
                raise corrupt(f"{what} can't be decoded: page {page} does not belong to it")
        return found[0] if len(found) == 1 else pa.concat_arrays(found)


def _strings(blocks: Sequence[bytes], sizes: Sequence[int]) -> pa.Array:
    """Decodes pages of strings by the compiled loops. Raises Malformed, ValueError."""

    def located(frames: Frames, rows: Sequence[int]) -> Strings:
        data = frames.contents()
        if (data[[0, *frames.ends[:-1]]] != ord("s")).any():
            raise Malformed
        return Strings.of_pages(data, frames.ends, rows, head=1)

    # The first page goes alone, because the loops refuse strings that share bytes.
    edges = [0, *range(1, len(blocks), _PAGES_AT_ONCE), len(blocks)]
    runs = [(Frames(blocks[begin:end]), sizes[begin:end]) for begin, end in pairwise(edges)]
    size_bytes = sum(frames.size_bytes for frames, _ in runs)
    return copied(starmap(located, runs), sum(sizes), size_bytes, pa.string())


def _size_bytes(terms: pa.Array) -> int:
    return int(terms.get_total_buffer_size())


def _tagged(terms: pa.Array) -> bytes:
    return next(tag for tag, kind in _KINDS.items() if kind == terms.type) + encode_values(terms)


def _untagged(payload: memoryview, what: str) -> pa.Array:
    try:
        return decode_values(payload[1:], _KINDS[bytes(payload[:1])], TERMS_MAX)
    except MemoryError:
        raise  # It may be an ArrowException too, but is no sign of damage.
    except (LookupError, ValueError, struct.error, pa.ArrowException) as error:
        raise corrupt(f"{what} can't be decoded: {error}") from error


def _reader(terms: pa.Array) -> Callable[[int], Any]:
    """Returns a function that reads one term: an integer, or the UTF-8 bytes of a string.

    The dictionary sorts strings by these bytes. Arrow's own indexing is several times slower.
    """
    if not pa.types.is_string(terms.type):
        return np.asarray(terms).item
    _, offsets_data, data = terms.buffers()
    offsets, texts = memoryview(offsets_data).cast("i")[terms.offset :], memoryview(data or b"")
    return lambda number: texts[offsets[number] : offsets[number + 1]].tobytes()


def _sorted(encoded: pa.DictionaryArray) -> Encoded:
    order = pc.array_sort_indices(encoded.dictionary)
    ranks = np.empty(len(order), dtype=np.int32)
    ranks[np.asarray(order)] = np.arange(len(order), dtype=np.int32)
    codes = pa.array(ranks).take(encoded.indices)
    return Encoded(encoded.dictionary.take(order), codes)
