"""The loops that find, copy and search the strings of decompressed pages.

They follow the rules of :mod:`leaf.compiled.source`. String ``row`` is
``data[begins[row]:ends[row]]``, which describes the strings of pages and of Arrow arrays alike.
"""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from leaf.compiled.page_source import Number, Pointer, page_header

ANY_TEXT: Final = 256
ANY_CHARACTER: Final = 257
"""The wildcards of a pattern. Its other elements are bytes."""
WINDOW_BYTES: Final = 2048
_CASE_BIT: Final = 0x20


def _varies_everywhere(data: Pointer, at: Number, length: Number) -> Number:
    """True if strings of one length share no byte, so that each is stored whole."""
    varying = np.int64(0)
    for byte in range(length):
        varying += np.int64(data[at + (byte >> 3)] >> 7 - (byte & 7) & 1)
    return varying == length


def locate_strings(
    begins: Pointer,
    ends: Pointer,
    valid: Pointer,
    data: Pointer,
    page_ends: Pointer,
    counts: Pointer,
    pages: int,
    head: int,
) -> int:
    """Finds the strings of pages that follow each other in ``data``, and sums their lengths.

    ``counts`` has the rows of each page, which begins after ``head`` bytes. NULL is empty. Pages
    whose strings share bytes are refused like malformed ones.
    """
    begin, first, total = np.int64(0), np.int64(0), np.int64(0)
    for page in range(pages):
        size, rows, count, at = page_ends[page], counts[page], np.int64(0), begin
        width, length, text = np.int64(0), np.int64(0), size
        if size > begin:
            begin += head
            stored, count, at = page_header(data, size, begin)
            if count < 0 or stored != rows or (count and size < at + 3):
                return -1
        if count:
            width, length = np.int64(data[at]), np.int64(data[at + 1]) << 8 | np.int64(data[at + 2])
            at += 3
            text = at + count * width if width else at + (length + 7 >> 3)
            if width > 4 or width == 3 or text > size:
                return -1
            if not width and not _varies_everywhere(data, at, length):
                return -1
        total += size - text
        for row in range(rows):
            is_valid = count == rows or (
                count > 0 and data[begin + 5 + (row >> 3)] >> (row & 7) & 1
            )
            valid[first + row], begins[first + row] = is_valid, min(text, size)
            if is_valid:
                if width:
                    length = np.int64(data[at])
                    if width > 1:
                        length |= np.int64(data[at + 1]) << 8
                    if width > 2:
                        length |= np.int64(data[at + 2]) << 16 | np.int64(data[at + 3]) << 24
                text, at = text + length, at + width
            ends[first + row] = min(text, size)
        if text != size:
            return -1
        begin, first = size, first + rows
    return int(total)


def copy_strings(
    text: Pointer,
    offsets: Pointer,
    data: Pointer,
    begins: Pointer,
    ends: Pointer,
    rows: int,
    size: int,
    room: int,
) -> int:
    """Copies strings to ``text``, from ``offsets[0]`` on. Returns 1 if any is not ASCII."""
    used, row, bits = np.int64(offsets[0]), 0, np.uint8(0)
    while row < rows:
        begin = end = np.int64(begins[row])
        # Neighbouring strings are copied together.
        while row < rows and begins[row] == end:
            if ends[row] < end:
                return -1
            end, row = np.int64(ends[row]), row + 1
            offsets[row] = min(used + end - begin, room)
        if begin < 0 or end > size or not 0 <= used <= room - (end - begin):
            return -1
        for byte in range(end - begin):
            text[used + byte] = data[begin + byte]
            bits = np.uint8(bits | data[begin + byte])
        used += end - begin
    return 1 if bits >= 0x80 else 0


def _folded(byte: Number, ignores_case: int) -> Number:
    return np.int64(byte) | (_CASE_BIT if ignores_case and 65 <= byte <= 90 else 0)


def _is_like(
    data: Pointer, at: Number, end: Number, pattern: Pointer, length: int, ignores_case: int
) -> Number:
    """SQL's LIKE. After a mismatch, the last ANY_TEXT takes one more byte."""
    step, retried_step, retried_at = 0, -1, at
    while at < end:
        wanted = pattern[step] if step < length else -1
        if wanted == ANY_TEXT:
            step += 1
            if step == length:
                return True
            retried_step, retried_at = step, at
        elif wanted == ANY_CHARACTER and data[at] & 0xC0 != 0x80:
            step, at = step + 1, at + 1
            while at < end and data[at] & 0xC0 == 0x80:
                at += 1
        elif wanted == _folded(data[at], ignores_case):
            step, at = step + 1, at + 1
        elif retried_step < 0:
            return False
        else:
            step, at, retried_at = retried_step, retried_at + 1, retried_at + 1
    while step < length and pattern[step] == ANY_TEXT:
        step += 1
    return step == length


def match_pattern(
    flags: Pointer,
    marks: Pointer,
    mark_words: Pointer,
    pattern: Pointer,
    data: Pointer,
    begins: Pointer,
    ends: Pointer,
    rows: int,
    size: int,
    length: int,
    first: int,
    count: int,
    ignores_case: int,
) -> int:
    """Flags the strings that match a pattern of ``length`` elements. They must ascend in ``data``.

    The ``count`` elements from ``first`` on are bytes. Three of them are compared at every position
    of ``data``, so that few strings are tested. With ``ignores_case``, the pattern's ASCII letters
    are lowercase. ``marks`` and ``mark_words`` are the same WINDOW_BYTES of memory.
    """
    if not rows:
        return 0
    if begins[0] < 0 or ends[rows - 1] > size or count < 1 or not 0 <= first <= length - count:
        return -1
    near, far, case = count >> 1, count - 1, np.uint8(_CASE_BIT if ignores_case else 0)
    head, middle = np.uint8(pattern[first] | case), np.uint8(pattern[first + near] | case)
    tail = np.uint8(pattern[first + far] | case)
    is_substring = first == 1 and count == length - 2
    is_substring = is_substring and pattern[0] == ANY_TEXT and pattern[length - 1] == ANY_TEXT
    row, tested, stop = 0, -1, ends[rows - 1] - far
    for window in range(begins[0], stop, WINDOW_BYTES):
        width, any_mark = min(WINDOW_BYTES, stop - window), np.uint8(0)
        # Without a branch, and with every result cast to a byte, this becomes vector instructions.
        for step in range(width):
            at = window + step
            differs = np.uint8(np.uint8(data[at] | case) ^ head)
            differs = np.uint8(differs | np.uint8(np.uint8(data[at + near] | case) ^ middle))
            differs = np.uint8(differs | np.uint8(np.uint8(data[at + far] | case) ^ tail))
            marks[step] = mark = np.uint8(differs == 0)
            any_mark = np.uint8(any_mark | mark)
        for word in range(width + 7 >> 3 if any_mark else 0):
            if not mark_words[word]:
                continue
            for step in range(8 * word, min(8 * word + 8, width)):
                if not marks[step]:
                    continue
                at = window + step
                while ends[row] <= at:  # The last string ends after every window.
                    row += 1
                if row == tested or at < begins[row] or at + count > ends[row]:
                    continue
                if begins[row] < 0 or ends[row] > size:
                    return -1
                same = 0
                while same < count:
                    if pattern[first + same] != _folded(data[at + same], ignores_case):
                        break
                    same += 1
                if same == count:
                    tested, begin, end = row, np.int64(begins[row]), np.int64(ends[row])
                    if is_substring or _is_like(data, begin, end, pattern, length, ignores_case):
                        flags[row] = 1
    return 0


HELPERS: Final = (_varies_everywhere, _folded, _is_like)
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    locate_strings: ("int32", "int32", "uint8", "uint8", "int64", "int64"),
    copy_strings: ("uint8", "int32", "uint8", "int32", "int32"),
    match_pattern: ("uint8", "uint8", "uint64", "int64", "uint8", "int32", "int32"),
}
