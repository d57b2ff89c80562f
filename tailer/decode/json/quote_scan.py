"""Scans the raw bytes of a batch of JSON documents with vectorised steps, before any parsing.

The scan counts each row's keys, finds explicit nulls, checks the depth, and marks the rows that
must be parsed in Python (``strict_parser``). A key is a string followed by a colon, and a quote
after an odd number of backslashes does not end a string. So the key count is exact for every
unmarked row that is valid JSON. For invalid JSON the count may be wrong, which is harmless because
a parser rejects the row later.

The time is linear in the number of bytes for every input.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from tailer.decode.model import Mask

Bytes = npt.NDArray[np.uint8]
Positions = npt.NDArray[np.int64]

# Longer runs of whitespace between tokens are left to the strict parser, so that no input makes the
# vectorised skipping quadratic.
_SPACE_RUN_MAX: Final = 64
# Zero bytes after the last byte, so that looking ahead needs no bounds check.
PADDING: Final = 32

_QUOTE, _BACKSLASH, _COLON, _COMMA, _DELETE = 34, 92, 58, 44, 127
_IS_SPACE: Final = np.isin(np.arange(256), [9, 10, 13, 32])
NULL: Final = np.frombuffer(b"null", dtype=np.uint8)
# A JSON string of the same length as ``null``, see ``mark_nulls``.
NULL_MARK: Final = b'"\x7f\x7f"'


@dataclass(frozen=True, slots=True)
class Scan:
    """The result of :func:`scan` for a batch of JSON documents.

    ``keys`` is the number of keys in each row (int64). The masks mark rows with an unpaired quote
    (``unclosed``), rows nested too deeply (``deep``), and rows that must be parsed in Python
    (``strict``). ``nulls`` has the buffer position of each member value that is null.
    """

    keys: npt.NDArray[np.int64]
    unclosed: Mask
    deep: Mask
    strict: Mask
    nulls: Positions


def scan(data: Bytes, offsets: Positions, depth_max: int) -> Scan:
    """Scans the rows ``data[offsets[i]:offsets[i + 1]]``.

    ``data`` must end with ``PADDING`` zero bytes.
    """
    strict = np.zeros(len(offsets) - 1, dtype=np.bool_)
    quotes, backslashes = _unescaped_quotes(data)
    bounds = np.searchsorted(quotes, offsets)
    unclosed = (np.diff(bounds) & 1).astype(np.bool_)
    if unclosed.any():
        quotes = quotes[~np.repeat(unclosed, np.diff(bounds))]
        bounds = np.searchsorted(quotes, offsets)
    after, stuck = skip_space(data, quotes[1::2] + 1)
    is_key = data[after] == _COLON
    totals = np.concatenate([[0], np.cumsum(is_key)])[bounds // 2]
    values, stuck_values = skip_space(data, after[is_key] + 1)
    _mark_rows(strict, offsets, np.concatenate([after[stuck], values[stuck_values]]))
    _mark_reserved(strict, data, offsets, backslashes)
    _mark_trailing_commas(strict, data, offsets)
    return Scan(
        keys=np.diff(totals),
        unclosed=unclosed,
        deep=_deep_rows(data, offsets, quotes, depth_max),
        strict=strict,
        nulls=_nulls(data, values),
    )


def count_keys(data: Bytes, offsets: Positions) -> npt.NDArray[np.int64]:
    """Counts the keys in each of several valid, minified JSON texts.

    ``data`` must end with ``PADDING`` zero bytes.
    """
    quotes, _ = _unescaped_quotes(data)
    is_key = data[quotes[1::2] + 1] == _COLON
    totals = np.concatenate([[0], np.cumsum(is_key)])
    return np.diff(totals[np.searchsorted(quotes, offsets) // 2])


def mark_nulls(data: Bytes, nulls: Positions) -> Bytes:
    """Replaces the JSON null at each position in ``nulls`` by a marker, and returns the bytes.

    DuckDB returns SQL NULL both for an absent key and for a null value. With the marker string
    ``NULL_MARK`` in place of null, every key that is present can be counted. Rows whose own text
    may contain the marker are parsed in Python instead. ``data`` is not modified.
    """
    if not len(nulls):
        return data
    marked = data.copy()
    for index, byte in enumerate(NULL_MARK):
        marked[nulls + index] = byte
    return marked


def _unescaped_quotes(data: Bytes) -> tuple[Positions, Positions]:
    quotes = np.flatnonzero(data == _QUOTE)
    escaped = data[quotes - 1] == _BACKSLASH
    if not escaped.any():
        return quotes, np.flatnonzero(data == _BACKSLASH)
    backslashes = np.flatnonzero(data == _BACKSLASH)
    starts = np.flatnonzero(np.diff(backslashes, prepend=-2) != 1)
    candidates = np.flatnonzero(escaped)
    last = np.searchsorted(backslashes, quotes[candidates]) - 1
    run_start = starts[np.searchsorted(starts, last, side="right") - 1]
    keep = np.ones(len(quotes), dtype=np.bool_)
    keep[candidates[(last - run_start) % 2 == 0]] = False
    return quotes[keep], backslashes


def skip_space(data: Bytes, positions: Positions) -> tuple[Positions, Mask]:
    """Advances each position to the next byte that is not whitespace.

    Returns the new positions and a mask. The mask marks the positions that are still on whitespace,
    because only a limited number of bytes is skipped.
    """
    stuck = _IS_SPACE[data[positions]]
    if not stuck.any():
        return positions, stuck
    positions = positions.copy()
    waiting = np.flatnonzero(stuck)
    for _ in range(_SPACE_RUN_MAX):
        positions[waiting] += 1
        waiting = waiting[_IS_SPACE[data[positions[waiting]]]]
        if not len(waiting):
            break
    stuck[:] = False
    stuck[waiting] = True
    return positions, stuck


def _mark_rows(mask: Mask, offsets: Positions, positions: Positions) -> None:
    if len(positions):
        mask[np.searchsorted(offsets, positions, side="right") - 1] = True


def _mark_reserved(strict: Mask, data: Bytes, offsets: Positions, backslashes: Positions) -> None:
    r"""Marks the rows that DuckDB must not decode, because they contain DEL or ``\u0000``.

    The DEL character is reserved for ``NULL_MARK``, and DuckDB truncates keys at ``\u0000``.
    """
    _mark_rows(strict, offsets, np.flatnonzero(data == _DELETE))
    codes = backslashes[data[backslashes + 1] == ord("u")]
    codes = codes[(data[codes + 2] == ord("0")) & (data[codes + 3] == ord("0"))]
    zero = (data[codes + 4] == ord("0")) & (data[codes + 5] == ord("0"))
    delete = (data[codes + 4] == ord("7")) & ((data[codes + 5] | 32) == ord("f"))
    _mark_rows(strict, offsets, codes[zero | delete])


def _mark_trailing_commas(strict: Mask, data: Bytes, offsets: Positions) -> None:
    """Marks rows with a comma before a closing bracket, which is invalid but accepted by DuckDB."""
    before = np.flatnonzero((data | 32) == ord("}")) - 1
    waiting = before
    for _ in range(_SPACE_RUN_MAX):
        last = data[waiting]
        _mark_rows(strict, offsets, waiting[last == _COMMA])
        waiting = waiting[_IS_SPACE[last]] - 1
        waiting = waiting[waiting >= 0]
        if not len(waiting):
            return
    _mark_rows(strict, offsets, waiting)


def _deep_rows(data: Bytes, offsets: Positions, quotes: Positions, depth_max: int) -> Mask:
    deep = np.zeros(len(offsets) - 1, dtype=np.bool_)
    opening = np.flatnonzero((data | 32) == ord("{"))
    # Brackets inside strings count too, so this is an upper bound. Few rows exceed it.
    for row in np.flatnonzero(np.diff(np.searchsorted(opening, offsets)) > depth_max):
        start, stop = offsets[row], offsets[row + 1]
        text = data[start:stop] | 32
        brackets = np.flatnonzero((text == ord("{")) | (text == ord("}")))
        outside = np.searchsorted(quotes, brackets + start) % 2 == 0
        steps = np.where(text[brackets[outside]] == ord("{"), 1, -1)
        deep[row] = bool(np.max(np.cumsum(steps), initial=0) > depth_max)
    return deep


def _nulls(data: Bytes, values: Positions) -> Positions:
    nulls: Positions = values[data[values] == NULL[0]]
    for index in range(1, len(NULL)):
        nulls = nulls[data[nulls + index] == NULL[index]]
    return nulls
