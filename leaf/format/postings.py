"""Postings: for each value (term) of a column, the stored list of rows with that value.

For values that repeat, postings are exact. The row numbers of all terms are sorted by (term, row)
and stored delta-encoded in pages. Separate blocks have the row count of each term, so counting
reads no page of rows.

A term that occurs in many rows is called dense. Its rows are also stored as a bitmap with one bit
per row, which is fast to intersect with the result of a selective condition.

For values that rarely repeat, (hash, row) pairs are stored instead. The pairs are sorted by hash,
and the top bits of a hash select its page, so a lookup reads one small page. A lookup may return a
few false positives, because only some bits of each hash are stored.

Exact postings and hash pairs are each built by a single sort, without a Python loop over the terms.
"""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import valid_rows
from leaf.format.dictionary import TERMS_PER_PAGE
from leaf.format.frame import framed, framed_plain, unframed
from leaf.format.integers import from_planes, planes_of
from leaf.format.pages import decoding
from leaf.format.sorting import sorted_pairs

HASHES_PER_PAGE: Final = 4096
ROWS_PER_PAGE: Final = 8192
"""The number of rows in a page of postings."""
ROWS_MAX: Final = 1 << 26
"""The limit on rows per segment, so that a damaged block can't exhaust memory."""
LOW_BITS: Final = 8
"""How many hash bits are stored in addition to the number of bits in a row number."""
DENSE_SHARE: Final = 32
"""A term is dense (also stored as a bitmap) if at least 1/N of the rows have it.

From that share on, one bit per row takes no more space than the row numbers.
"""
DENSE_MIN: Final = 1024
"""The minimum number of rows of a dense term."""
_COUNTS_HEADER: Final = struct.Struct(">IB")
_HASH_HEADER: Final = struct.Struct(">IBB")
_ROW_BITS: Final = np.uint64(32)
RowNumbers = NDArray[np.int64]
Bits = NDArray[np.uint8]
"""A bitmap with one bit per row of a segment, lowest bit first, padded with zeros."""
HashedRows = NDArray[np.uint64]
"""(hash, row) pairs, each packed into one integer: the hash in the upper 32 bits."""


@dataclass(frozen=True, slots=True)
class TermPostings:
    """The postings of a column: for each distinct value (term), the rows that have it.

    The rows of term ``t`` are ``rows[offsets[t]:offsets[t + 1]]``, in ascending order.
    """

    offsets: NDArray[np.uint32]
    rows: NDArray[np.uint32]

    def rows_of(self, term: int) -> RowNumbers:
        """Returns the rows that have one value. ``term`` is the value's dictionary index."""
        begin, end = int(self.offsets[term]), int(self.offsets[term + 1])
        return self.rows[begin:end].astype(np.int64)

    def encode(self) -> tuple[list[bytes], list[bytes]]:
        """Serializes the postings into blocks of row counts, and pages of row numbers.

        The counts are divided like the dictionary: if there are several pages of terms, the first
        block has the total of each. :func:`term_offsets` reads a block of counts, and
        :func:`term_rows` reads a page.
        """
        parts = [counts := np.diff(self.offsets)]
        if len(counts) > TERMS_PER_PAGE:
            begins = np.arange(0, len(counts), TERMS_PER_PAGE)
            parts = [np.add.reduceat(counts, begins), *np.split(counts, begins[1:])]
        steps = np.empty_like(self.rows)
        np.subtract(self.rows[1:], self.rows[:-1], out=steps[1:])
        firsts = self.offsets[:-1][np.diff(self.offsets) > 0]
        steps[firsts] = self.rows[firsts]
        steps[::ROWS_PER_PAGE] = self.rows[::ROWS_PER_PAGE]
        pages = []
        for begin in range(0, len(steps), ROWS_PER_PAGE):
            width, rows = planes_of(steps[begin : begin + ROWS_PER_PAGE])
            pages.append(framed(bytes([width]) + rows))
        return list(map(_counts_block, parts)), pages


def _counts_block(counts: NDArray[np.uint32]) -> bytes:
    width, planes = planes_of(counts)
    return framed(_COUNTS_HEADER.pack(len(counts), width) + planes)


def is_dense(count: int, rows_count: int) -> bool:
    """True if a value that occurs in ``count`` rows is frequent enough to also get a row bitmap."""
    return count >= _dense_min(rows_count)


def are_dense(offsets: NDArray[np.uint32], rows_count: int) -> NDArray[np.bool_]:
    """For each distinct value, whether it occurs in enough rows to also get a row bitmap."""
    counts = offsets[1:].astype(np.int64) - offsets[:-1]
    dense: NDArray[np.bool_] = counts >= _dense_min(rows_count)
    return dense


def _dense_min(rows_count: int) -> float:
    """The minimum number of rows in which a value must occur to get a row bitmap."""
    return max(DENSE_MIN, rows_count / DENSE_SHARE)


def bits_of(rows: RowNumbers, rows_count: int) -> Bits:
    """Builds a bitmap of ``rows_count`` bits in which the given rows are set."""
    flags = np.zeros(rows_count, dtype=bool)
    flags[rows] = True
    return np.packbits(flags, bitorder="little")


def encode_bits(bits: Bits) -> bytes:
    """Serializes a row bitmap as a block."""
    return framed(bits.tobytes())


def decode_bits(data: bytes, rows_count: int, what: str) -> Bits:
    """Decodes the stored bitmap of a segment's rows. Raises AlderError(CORRUPT)."""
    bits = np.frombuffer(unframed(data, what), np.uint8)
    with decoding(what):
        if len(bits) != -(-rows_count // 8) or (rows_count % 8 and bits[-1] >> rows_count % 8):
            raise ValueError("the bitmap does not match the segment's row count")
    return bits


def term_offsets(data: bytes, what: str) -> NDArray[np.uint32]:
    """Decodes a block of row counts, and computes where each value's postings start.

    Entry ``t`` is the offset at which the rows of value number ``t`` start. The last entry is the
    total number of rows. Raises AlderError(CORRUPT).
    """
    payload = memoryview(unframed(data, what))
    with decoding(what):
        terms_count, width = _COUNTS_HEADER.unpack_from(payload)
        if terms_count > ROWS_MAX or width > 4:
            raise ValueError("invalid header: too many terms, or the row counts are too wide")
        counts = from_planes(payload[_COUNTS_HEADER.size :], terms_count, width)
        if counts.sum() > ROWS_MAX:
            raise ValueError("the row count exceeds the limit for a segment")
    offsets = np.zeros(terms_count + 1, dtype=np.uint32)
    offsets[1:] = counts
    return np.cumsum(offsets, out=offsets)


def term_rows(data: bytes, offsets: NDArray[np.uint32], page: int, what: str) -> NDArray[np.uint32]:
    """Decodes the row numbers in one page of postings.

    ``offsets`` are those of consecutive terms, which include the terms of the page. Raises
    AlderError(CORRUPT).
    """
    payload = memoryview(unframed(data, what))
    begin = page * ROWS_PER_PAGE
    count = min(ROWS_PER_PAGE, int(offsets[-1]) - begin)
    with decoding(what):
        width = payload[0]
        if count <= 0 or width > 4:
            raise ValueError("the page number is invalid, or the row numbers are too wide")
        steps = from_planes(payload[1:], count, width).astype(np.uint32)
        # With bounds of another type, numpy would first convert all offsets.
        inside = offsets.searchsorted(np.asarray([begin, begin + count], np.uint32), "right")
        firsts = offsets[inside[0] : inside[1]].astype(np.int64) - begin
        firsts = np.concatenate([[0], firsts[firsts < np.append(firsts[1:], count)]])
        # Each term starts at 0, so its first step also takes back those of the term before it.
        steps[firsts[1:]] -= np.add.reduceat(steps, firsts, dtype=np.uint32)[:-1]
    return np.cumsum(steps, out=steps)


def term_postings(codes: pa.Array, terms_count: int) -> TermPostings:
    """Builds the postings of a column from its dictionary codes. Null codes are skipped."""
    present, rows = sorted_pairs(np.asarray(codes.drop_null()))
    offsets = present.searchsorted(np.arange(terms_count + 1, dtype=present.dtype))
    rows = valid_rows(codes).take(rows) if codes.null_count else rows
    return TermPostings(offsets.astype(np.uint32), rows)


def hashed_rows(hashes: NDArray[np.uint32], rows: NDArray[np.uint32]) -> HashedRows:
    """Packs hashes and their rows into pairs, sorted by hash."""
    pairs: HashedRows = (hashes.astype(np.uint64) << _ROW_BITS) | rows
    pairs.sort()
    return pairs


def distinct_hashes(pairs: HashedRows) -> int:
    """The number of distinct hashes in sorted (hash, row) pairs."""
    return 1 + int(np.count_nonzero(np.diff(pairs >> _ROW_BITS))) if len(pairs) else 0


def hash_bits(rows_count: int) -> int:
    """The number of top hash bits that select a page, in an index of ``rows_count`` entries."""
    return max(0, (rows_count - 1) // HASHES_PER_PAGE).bit_length()


def kept_bits(rows_count: int) -> int:
    """The number of top hash bits that a hash index keeps, including those that select the page."""
    return min(32, max(0, rows_count - 1).bit_length() + LOW_BITS)


def hash_pages(pairs: HashedRows, bits: int) -> list[tuple[int, bytes]]:
    """Serializes sorted (hash, row) pairs into the pages of a hash index.

    Returns (page number, data) for each page that is not empty.
    """
    kept = max(kept_bits(len(pairs)), bits + LOW_BITS)
    hashes = (pairs >> np.uint64(64 - kept)).astype(np.int64)
    rows = (pairs & np.uint64(0xFFFFFFFF)).astype(np.uint32)
    ends = np.searchsorted(hashes >> (kept - bits), np.arange(1 << bits), side="right")
    hashes &= (1 << (kept - bits)) - 1
    half_bytes = max(1, (int(rows.max(initial=0)).bit_length() + 3) // 4)
    pages, begin = [], 0
    for page, end in enumerate(ends.tolist()):
        if end > begin:
            entries = _packed_hashes(hashes[begin:end], kept - bits)
            header = _HASH_HEADER.pack(end - begin, kept - bits, half_bytes)
            packed = _packed_rows(rows[begin:end], half_bytes)
            pages.append((page, framed_plain(header + entries + packed)))
        begin = end
    return pages


def rows_with_hashes(
    data: bytes, wanted: NDArray[np.int64], bits: int, what: str
) -> NDArray[np.uint32]:
    """Looks up hashes in a stored page of a hash index, and returns the matching rows.

    The result is unordered, and may have duplicates and false positives. Raises
    AlderError(CORRUPT).
    """
    hashes, kept, read_rows = _hash_page(data, what)
    sought = ((wanted << bits) & 0xFFFFFFFF) >> (32 - kept)
    begins, ends = hashes.searchsorted(sought, "left"), hashes.searchsorted(sought, "right")
    counts = ends - begins
    if not counts.any():
        return np.empty(0, dtype=np.uint32)
    entries = np.arange(counts.sum()) + np.repeat(ends - np.cumsum(counts), counts)
    rows: NDArray[np.uint32] = read_rows()[entries]
    return rows


def hash_entries(data: bytes, what: str) -> tuple[NDArray[np.int64], NDArray[np.uint32], int]:
    """Decodes a page of a hash index.

    Returns the hashes in ascending order, the row of each hash, and the number of bits per hash.
    The hashes lack their top bits, because those bits are the page number. Raises
    AlderError(CORRUPT).
    """
    hashes, kept, read_rows = _hash_page(data, what)
    return hashes, read_rows(), kept


def _hash_page(
    data: bytes, what: str
) -> tuple[NDArray[np.int64], int, Callable[[], NDArray[np.uint32]]]:
    """Like :func:`hash_entries`, but decodes the rows only on demand: most lookups find none."""
    payload = memoryview(unframed(data, what))
    try:
        count, kept, half_bytes = _HASH_HEADER.unpack_from(payload)
        if not LOW_BITS <= kept <= 32 or not 0 < half_bytes <= 8 or count > ROWS_MAX:
            raise ValueError("invalid hash page header")
        middle = _HASH_HEADER.size + (count + (1 << (kept - LOW_BITS)) + 7) // 8
        bits = np.unpackbits(np.frombuffer(payload[_HASH_HEADER.size : middle], np.uint8))
        highs = np.flatnonzero(bits.view(np.bool_)) - np.arange(count)
        lows = np.frombuffer(payload, np.uint8, count, middle)
        rows = payload[middle + count :]
        if len(rows) != count * (half_bytes // 2) + (half_bytes % 2) * ((count + 1) // 2):
            raise ValueError("the packed row numbers have the wrong length")
        return (highs << LOW_BITS) | lows, kept, partial(_unpacked_rows, rows, count, half_bytes)
    except (ValueError, struct.error) as error:
        raise corrupt(f"{what} can't be decoded: {error}") from error


def _packed_hashes(hashes: NDArray[np.int64], kept: int) -> bytes:
    """Serializes ascending hashes in the Elias-Fano encoding.

    The argument ``kept`` is the number of bits per hash. The low 8 bits of each hash are stored as
    one byte. The remaining high bits are stored in a bitmap: if hash number ``i`` has the high bits
    ``h``, then bit ``h + i`` is set (Elias 1974, Fano 1971).
    """
    bits = np.zeros(len(hashes) + (1 << (kept - LOW_BITS)), dtype=np.uint8)
    bits[(hashes >> LOW_BITS) + np.arange(len(hashes))] = 1
    return np.packbits(bits).tobytes() + hashes.astype(np.uint8).tobytes()


def _packed_rows(rows: NDArray[np.uint32], half_bytes: int) -> bytes:
    """Packs row numbers into bytes, using ``4 * half_bytes`` bits for each number.

    If ``half_bytes`` is odd, the top 4 bits of two consecutive row numbers share one byte.
    """
    whole = half_bytes // 2
    parts = rows.astype("<u4").view(np.uint8).reshape(len(rows), 4)
    packed = np.ascontiguousarray(parts[:, :whole].T).tobytes()
    if half_bytes % 2:
        halves = np.zeros(len(rows) + len(rows) % 2, dtype=np.uint8)
        halves[: len(rows)] = parts[:, whole]
        packed += (halves[0::2] | (halves[1::2] << 4)).tobytes()
    return packed


def _unpacked_rows(body: memoryview, count: int, half_bytes: int) -> NDArray[np.uint32]:
    """The inverse of :func:`_packed_rows`. ``body`` must have the right length."""
    whole = half_bytes // 2
    parts = np.zeros((count, 4), dtype=np.uint8)
    for plane in range(whole):
        parts[:, plane] = np.frombuffer(body, np.uint8, count, plane * count)
    if half_bytes % 2:
        halves = np.frombuffer(body, np.uint8, offset=count * whole)
        parts[0::2, whole] = halves & 15
        parts[1::2, whole] = halves[: count // 2] >> 4
    return parts.view("<u4").reshape(count)
