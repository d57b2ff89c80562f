"""The loop that prepares stored blocks (:mod:`leaf.format.frame`) to be opened together.

It follows the rules of :mod:`leaf.compiled.source`.
"""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from leaf.compiled.page_source import Number, Pointer, big_endian

HEADER_BYTES: Final = 9
_CHECKED_BYTES: Final = 5
"""The part of a header that its checksum covers."""
_POLYNOMIAL: Final = 0xEDB88320
_ALL_BITS: Final = 0xFFFFFFFF
_SKIPPED_FRAME: Final = 0x01_184D2A50
"""The first bytes of a zstd frame that has one byte to be skipped, as a little-endian number."""
_ZSTD_MAGIC: Final = 0xFD2FB528
_RAW_FRAME: Final = 0x38_00 << 32 | _ZSTD_MAGIC
"""Those of a frame with a window of RAW_BYTES_MAX. The header of a block follows."""
RAW_BYTES_MAX: Final = 128 << 10


def _crc(before: Number, data: Pointer, at: Number, size: int) -> Number:
    """Continues a CRC-32 over a few bytes."""
    value = before ^ _ALL_BITS
    for byte in range(size):
        value ^= np.int64(data[at + byte])
        for _ in range(8):
            value = value >> 1 ^ _POLYNOMIAL * (value & 1)
    return value ^ _ALL_BITS


def crc_product(left: Number, right: Number) -> Number:
    """Multiplies two polynomials modulo that of CRC-32, like zlib's ``multmodp``."""
    product = np.int64(0)
    for bit in range(32):
        product ^= right * (left >> 31 - bit & 1)
        right = right >> 1 ^ _POLYNOMIAL * (right & 1)
    return product


def _little_endian(data: Pointer, at: Number, width: Number) -> Number:
    value = np.int64(0)
    for byte in range(width):
        value |= np.int64(data[at + byte]) << 8 * byte
    return value


def _content_size(data: Pointer, at: Number, end: Number) -> Number:
    """The size that a zstd frame without a dictionary declares; -1 if it declares none."""
    if end < at + 6 or _little_endian(data, at, np.int64(4)) != _ZSTD_MAGIC or data[at + 4] & 3:
        return np.int64(-1)
    flag, is_single = np.int64(data[at + 4]) >> 6, np.int64(data[at + 4]) >> 5 & 1
    width, at = 1 << flag if flag else is_single, at + 6 - is_single
    if not width or end < at + width:
        return np.int64(-1)
    return _little_endian(data, at, width) + (256 if flag == 1 else 0)


def open_frames(
    data: Pointer, ends: Pointer, powers: Pointer, blocks: int, oldest: int, newest: int
) -> int:
    """Turns blocks that follow each other in ``data`` into one valid input for zstd.

    Each header is overwritten by one that zstd skips, or that makes it copy an uncompressed block.
    The ``ends`` of the blocks are replaced by those of their contents. An empty block stays empty.

    Returns the CRC-32 that ``data`` had if each block's checksum is right, as zlib's
    ``crc32_combine`` computes it. ``powers[n]`` is the factor for appending 2**n bytes.
    """
    begin, total, expected = np.int64(0), np.int64(0), np.int64(0)
    for block in range(blocks):
        end, stored = ends[block], ends[block] - begin - HEADER_BYTES
        if end > begin:
            if not 0 < stored <= _ALL_BITS or not oldest <= data[begin] <= newest:
                return -1
            size = big_endian(data, begin + 1, 4)
            expected = _crc(expected, data, begin, HEADER_BYTES)
            expected ^= _crc(np.int64(0), data, begin, _CHECKED_BYTES)
            for bit in range(32):
                if stored >> bit & 1:
                    expected = crc_product(powers[bit], expected)
            expected ^= big_endian(data, begin + _CHECKED_BYTES, 4)
            if size == stored and size <= RAW_BYTES_MAX:
                head, last_block = np.int64(_RAW_FRAME), size << 3 | 1
            elif size != stored and size == _content_size(data, begin + HEADER_BYTES, end):
                head, last_block = np.int64(_SKIPPED_FRAME), np.int64(0)
            else:
                return -1
            for byte in range(6):
                data[begin + byte] = head >> 8 * byte & 255
            for byte in range(3):
                data[begin + 6 + byte] = last_block >> 8 * byte & 255
            total += size
        begin, ends[block] = end, total
    return int(expected)


HELPERS: Final = (_crc, crc_product, _little_endian, _content_size)
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    open_frames: ("uint8", "int64", "int64"),
}
