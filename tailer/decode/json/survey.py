"""A fast first pass over the raw bytes of a batch, which counts the keys and quotes of each row.

The counts are valid only for *plain* documents, which most are: no backslash, no space before a
colon or a closing bracket, and no comma before a closing bracket. In a plain document every quote
begins or ends a string. A quote that is followed by a colon ends a key, unless the preceding byte
shows that the quote opens a string. So keys and quotes can be counted by comparing whole buffers,
without examining each quote. All other rows are counted again by ``quote_scan``.

The time is linear in the number of bytes. Masks are computed block by block, so that they stay in
the processor's cache, and are stored as bits.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tailer.decode.json.quote_scan import NULL, PADDING, Bytes, Positions
from tailer.decode.model import Mask

_BLOCK_BYTES: Final = 1 << 16
_WORD_BITS: Final = 64
_QUOTE, _COLON, _COMMA, _BACKSLASH, _SPACE, _DELETE = 34, 58, 44, 92, 32, 127
_OPENING, _CLOSING = ord("{"), ord("}")
# Square and curly brackets differ in this bit only.
_BRACKET_BIT: Final = 32
_IS_SPACE: Final = np.isin(np.arange(256), [9, 10, 13, 32])
# The bytes that can come before the opening quote of a string.
_BEFORE_STRING: Final = _IS_SPACE | np.isin(np.arange(256), list(b"{[,:"))


@dataclass(frozen=True, slots=True)
class Survey:
    """The number of ``keys`` and ``quotes`` in each JSON document of a batch.

    The counts are exact only for valid documents in the mask ``plain``, which have no backslashes
    or unusual spacing. ``nulls`` has the byte positions of null member values in those documents.
    Each such null is later replaced by a marker string, whose two quotes are included in
    ``quotes``.
    """

    keys: npt.NDArray[np.int64]
    quotes: npt.NDArray[np.int64]
    nulls: Positions
    plain: Mask


def survey(data: Bytes, offsets: Positions, depth_max: int) -> Survey:
    """Counts keys and quotes in the rows ``data[offsets[i]:offsets[i + 1]]``.

    ``data`` must end with ``PADDING`` zero bytes. A row with more than ``depth_max`` opening
    brackets is excluded from the result's ``plain`` mask, so that the caller checks its depth.
    """
    size = len(data) - PADDING
    quotes, odd, opening = _Bits(size), _Bits(size), _Bits(size)
    found: list[Positions] = []
    for begin in range(0, size, _BLOCK_BYTES):
        block = data[begin : min(begin + _BLOCK_BYTES, size)]
        after = data[begin + 1 : begin + 1 + len(block)]
        quote = block == _QUOTE
        colon = after == _COLON
        closing = (after | _BRACKET_BIT) == _CLOSING
        space = block <= _SPACE
        quotes.put(begin, quote)
        opening.put(begin, (block | _BRACKET_BIT) == _OPENING)
        strange = (block == _BACKSLASH) | (block == _DELETE) | (space & (colon | closing))
        odd.put(begin, strange | ((block == _COMMA) & closing))
        found.append(np.flatnonzero(quote & colon) + begin)
    ends = np.concatenate(found) if found else np.zeros(0, dtype=np.int64)
    keys = np.diff(np.searchsorted(ends, offsets))
    plain = (odd.count(offsets) == 0) & (opening.count(offsets) <= depth_max)
    nulls, unsure = _nulls(data, ends)
    for places in (ends[_BEFORE_STRING[data[ends - 1]]], unsure):
        plain[_rows(offsets, places)] = False
    rows = _rows(offsets, nulls)
    stay = plain[rows]
    marks = 2 * np.bincount(rows[stay], minlength=len(keys))
    return Survey(keys, quotes.count(offsets) + marks, nulls[stay], plain)


def count_byte(texts: pa.Array, byte: int) -> npt.NDArray[np.int64]:
    """Counts the occurrences of a byte in each value of a string column; 0 for null."""
    data = np.frombuffer(texts.buffers()[2], dtype=np.uint8)
    is_byte = data == byte
    if not is_byte.any():
        return np.zeros(len(texts), dtype=np.int64)
    wide = pa.types.is_large_string(texts.type)
    offsets = np.frombuffer(texts.buffers()[1], dtype=np.int64 if wide else np.int32)
    bits = _Bits(len(data))
    bits.put(0, is_byte)
    return bits.count(offsets[texts.offset : texts.offset + len(texts) + 1].astype(np.int64))


class _Bits:
    """A bitmap with one bit for each byte of a buffer."""

    def __init__(self, size: int) -> None:
        self._words = np.zeros(size // _WORD_BITS + 1, dtype="<u8")

    def put(self, begin: int, mask: Mask) -> None:
        """Copies ``mask`` into the bitmap at bit ``begin``, which must be a multiple of 8."""
        packed = np.packbits(mask, bitorder="little")
        self._words.view(np.uint8)[begin // 8 : begin // 8 + len(packed)] = packed

    def count(self, offsets: Positions) -> npt.NDArray[np.int64]:
        """The number of bits set in each ``[offsets[i], offsets[i + 1])``."""
        before = np.cumsum(np.bitwise_count(self._words), dtype=np.int64)
        words = self._words[offsets // _WORD_BITS]
        # Subtract the word's bits at and after the offset, to count only the bits before it.
        rest = np.bitwise_count(words >> (offsets % _WORD_BITS).astype(np.uint64))
        return np.diff(before[offsets // _WORD_BITS] - rest)


def _nulls(data: Bytes, ends: Positions) -> tuple[Positions, Positions]:
    """Finds the null values of JSON keys.

    ``ends`` has the position of the closing quote of each key. Returns the positions of null
    values, and the positions of values that can't be examined here because extra whitespace
    precedes them.
    """
    values = ends + len('":')
    values = values + (data[values] == _SPACE)
    first = data[values]
    unsure = values[_IS_SPACE[first]]
    nulls = values[first == NULL[0]]
    for index in range(1, len(NULL)):
        nulls = nulls[data[nulls + index] == NULL[index]]
    return nulls, unsure


def _rows(offsets: Positions, positions: Positions) -> Positions:
    """The index of the row that contains each byte position."""
    rows: Positions = np.searchsorted(offsets, positions, side="right") - 1
    return rows
