"""Spellings: a summary of the times and numbers among a set of strings.

The planner uses the spellings of a column to choose the cheapest SQL that is right for it. They
are a set of flags: at most one that describes all the times, and NUMBER and DIGIT. The flags for
times are, from narrow to wide: a layout, ISO, DATED and ANY_TIME.

Segments store the flags and nodes exchange them, so the meaning of a flag must never change.
"""

import re
from collections.abc import Iterator
from functools import reduce
from math import isfinite
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.sql import time_formats
from alder_common.sql.time_formats import (
    BLANKS,
    BYTES_MAX,
    BYTES_MIN,
    EXISTING_DATE,
    ISO_CLOCK,
    key_of,
)

Spellings = frozenset[str]

NUMBER: Final = "number"
"""Some string parses as a finite number."""
DIGIT: Final = "digit"
"""Some string begins with a digit and is not a time. DATED and ANY_TIME imply this flag."""
DATE_LAYOUT: Final = "0000-00-00"
"""The start of every layout: an ISO time whose digits, except those of its offset, are zeros."""
ISO: Final = "iso"
"""All times are in the common ISO formats, which DuckDB's cast parses."""
DATED: Final = "dated"
"""All times begin with YYYY-MM-DD."""
ANY_TIME: Final = "time"

NONE: Final[Spellings] = frozenset()
ANY: Final[Spellings] = frozenset({ANY_TIME, NUMBER})
"""The spellings of strings about which nothing is known."""

_NOT_TIMES: Final = frozenset({NUMBER, DIGIT})
_DIGITS: Final = "0123456789"
_SPACES: Final = BLANKS + "\f\v"
NUMERAL: Final = rf"[{_SPACES}]*[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?[{_SPACES}]*"
_DATE: Final = r"\d{4}-\d\d-\d\d"
_IS_NUMBER: Final = re.compile(NUMERAL, re.ASCII).fullmatch
_IS_ISO: Final = re.compile(_DATE + ISO_CLOCK, re.ASCII).fullmatch
_IS_DATED: Final = re.compile(_DATE, re.ASCII).match
_TO_ZEROS: Final = str.maketrans(_DIGITS, "0" * 10)
_FEW: Final = 8
"""Up to this many strings are examined faster one by one."""
_WEEKDAY_BYTES_MIN: Final = len("Mon,1 May 24 1:11")
_MONTH_DAYS: Final = np.array([0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31, 0], np.uint8)
_Bytes = NDArray[np.uint8]
_Numbers = NDArray[np.int32]
_Mask = NDArray[np.bool_]


def merged(a: Spellings, b: Spellings) -> Spellings:
    """The spellings of two sets of strings together."""
    if b <= a:
        return a
    both = a | b
    times = both - _NOT_TIMES
    for wide in (ANY_TIME, DATED):
        if wide in times:
            return both & {NUMBER} | {wide}
    return both if len(times) < 2 else both & _NOT_TIMES | {ISO}


def covers(assumed: Spellings, found: Spellings) -> bool:
    """True if SQL that was chosen for ``assumed`` is right for strings that have ``found``."""
    return merged(assumed, found) == assumed


def has_times(spellings: Spellings) -> bool:
    """True if some string may be a time."""
    return not spellings <= _NOT_TIMES


def has_numbers(spellings: Spellings) -> bool:
    """True if some string may parse as a finite number."""
    return NUMBER in spellings


def may_begin_with_digit(spellings: Spellings) -> bool:
    """True if some string that is not a time may begin with a digit."""
    return bool(spellings & {DIGIT, DATED, ANY_TIME})


def sorts_as_bytes(spellings: Spellings) -> bool:
    """True if comparing the strings' bytes gives the same result as comparing their sort keys."""
    return not has_times(spellings) or (bool(layout_of(spellings)) and DIGIT not in spellings)


def begins_with_date(spellings: Spellings) -> bool:
    """True if every time begins with YYYY-MM-DD, which is at most one day from its date in UTC."""
    return ANY_TIME not in spellings


def layout_of(spellings: Spellings) -> str:
    """The layout that all times share, such as 0000-00-00T00:00:00+02:00; empty if none."""
    return next((flag for flag in spellings if flag.startswith(DATE_LAYOUT)), "")


def utc_layout_of(spellings: Spellings) -> str:
    """The layout of strings that sort as their bytes do, unless it has an offset from UTC."""
    layout = layout_of(spellings) if sorts_as_bytes(spellings) else ""
    return "" if re.search("[1-9]", layout) else layout


def in_layout(moment: str, layout: str) -> str:
    """A string that sorts among the times of a layout in UTC as the sort key ``moment`` does.

    If the layout has too few digits, it sorts between the two nearest times, and equals neither.
    """
    length = _length_without_zone(layout)
    pairs = zip(layout, moment[:length], strict=False)
    text = "".join([new if old == "0" else old for old, new in pairs]) + layout[length:]
    return text + "~" if moment[length:].strip("0T:.Z") else text


def _length_without_zone(layout: str) -> int:
    return len(DATE_LAYOUT) + len(re.split(r"[Z+-]| U", layout[len(DATE_LAYOUT) :])[0])


def spellings_of_text(text: str) -> Spellings:
    """The spellings of one string."""
    if key_of(text) is None:
        digit = frozenset({DIGIT}) if "0" <= text < ":" else NONE
        return digit | {NUMBER} if _IS_NUMBER(text) and isfinite(float(text)) else digit
    iso = _IS_ISO(text)
    if iso is None:
        return frozenset({DATED if _IS_DATED(text) else ANY_TIME})
    zone = iso["zone"] or ""
    return frozenset({text.removesuffix(zone).translate(_TO_ZEROS) + zone})


def spellings_of(strings: pa.Array | pa.ChunkedArray) -> Spellings:
    """The merged spellings of all strings, which do not depend on how they are batched."""
    if isinstance(strings, pa.ChunkedArray):
        return reduce(merged, map(spellings_of, strings.chunks), NONE)
    if pa.types.is_dictionary(strings.type):
        strings = strings.dictionary.take(pc.unique(strings.indices))
    if strings.null_count == len(strings):
        return NONE
    if len(strings) <= _FEW:
        return reduce(merged, map(spellings_of_text, strings.drop_null().to_pylist()), NONE)
    strings = strings.cast(pa.string())
    data, starts, lengths = _buffers(strings)
    if not len(data):
        return NONE
    present = lengths > 0
    if strings.null_count:
        present &= strings.is_valid().to_numpy(zero_copy_only=False)
    first = data.take(starts, mode="clip")
    fits = present & (lengths >= BYTES_MIN) & (lengths <= BYTES_MAX)
    may_be_time = fits & (first <= ord(" "))
    _mark_weekdays(may_be_time, data, starts, fits & (first >= ord("A")), lengths)
    found = NONE
    is_digit = present & (first >= ord("0")) & (first <= ord("9"))
    if is_digit.any():
        _mark_dates(may_be_time, data, starts, fits & is_digit)
        if (is_digit & ~may_be_time).any():
            found = frozenset({DIGIT})
    if may_be_time.any():
        found = merged(found, _of_times(_kept(strings, may_be_time)))
    if sorts_as_bytes(found) and has_times(found):
        present &= ~is_digit  # These are all times.
    rows = np.flatnonzero(present & (first <= ord("9")))
    if len(rows) and _has_number(strings, rows):
        return found | {NUMBER}
    return found


def _buffers(strings: pa.Array) -> tuple[_Bytes, _Numbers, _Numbers]:
    """The bytes of all strings, where each string starts, and its length."""
    _, offsets, data = strings.buffers()
    bounds = np.frombuffer(offsets, np.int32, len(strings) + 1, strings.offset * 4)
    return np.frombuffer(data or b"", np.uint8), bounds[:-1], bounds[1:] - bounds[:-1]


def _windows(data: _Bytes, starts: _Numbers, width: int) -> _Bytes:
    """A matrix with the ``width`` bytes at each start."""
    kind = np.uint64 if width == 8 else f"V{width}"
    every: NDArray[np.generic] = np.ndarray(len(data) - width + 1, kind, data, strides=(1,))
    return every[starts].view(np.uint8).reshape(-1, width)


def _mark_dates(marks: _Mask, data: _Bytes, starts: _Numbers, among: _Mask) -> None:
    """Marks the strings with a separator after a year, a day, or a date of eight digits."""
    begins = starts[among].astype(np.intp)
    found = np.zeros(len(begins), np.bool_)
    for at, separators in ((4, b"-/"), (1, b" -/"), (2, b" -/"), (8, b" T")):
        byte = data[at:].take(begins, mode="clip") if at < len(data) else np.uint8(0)
        for separator in separators:
            found |= byte == separator
        if found.all():
            break
    marks[among] = found


def _mark_weekdays(
    marks: _Mask, data: _Bytes, starts: _Numbers, among: _Mask, lengths: _Numbers
) -> None:
    """Marks the strings whose first word is followed by a comma, or by a month between spaces."""
    among = among & (lengths >= _WEEKDAY_BYTES_MIN)
    if among.any():
        after = _windows(data, starts[among] + 3, 8)
        has_comma = (after == ord(",")).view(np.uint64)[:, 0] != 0
        marks[among] = has_comma | ((after[:, 0] == ord(" ")) & (after[:, 4] == ord(" ")))


def _of_times(strings: pa.Array) -> Spellings:
    """The spellings of strings that may be times. NUMBER may be missing."""
    found = spellings_of_text(strings[0].as_py())
    if layout := layout_of(found):
        # Usually all strings have the layout of the first, and this is the only pass.
        strings = _kept(strings, ~has_layout(strings, layout))
        if not len(strings):
            return found
    if ANY_TIME in found:
        return found
    is_iso = _match(strings, EXISTING_DATE + ISO_CLOCK)
    if is_iso.true_count:
        iso, strings = strings.filter(is_iso), strings.filter(pc.invert(is_iso))
        found = merged(found, frozenset({ISO}) if layout else _of_times(iso))
    has_format = _match(strings, time_formats.ANY_FORMAT)
    others = strings.filter(pc.invert(has_format))
    if _match(others, r"\d", whole=False).true_count:
        found = merged(found, frozenset({DIGIT}))
        found = _with_zoned(found, others.filter(_match(others, time_formats.ZONED_FORMAT)))
    strings = strings.filter(has_format)
    is_dated = _match(strings, _DATE, whole=False)
    for group in (strings.filter(is_dated), strings.filter(pc.invert(is_dated))):
        # The first time decides. Only days that don't exist, such as 30 February, come before it.
        for own in map(spellings_of_text, _distinct(group)):
            found = merged(found, own)
            if has_times(own):
                break
    return found


def _with_zoned(found: Spellings, strings: pa.Array) -> Spellings:
    """Adds the times among strings that match ZONED_FORMAT."""
    is_dated = _match(strings, _DATE, whole=False)
    for flag, rows in ((DATED, is_dated), (ANY_TIME, pc.invert(is_dated))):
        wider = merged(found, frozenset({flag}))
        if rows.true_count and wider != found:
            times = time_formats.zoned_times(pc.unique(strings.filter(rows)))
            found = wider if times.null_count < len(times) else found
    return found


def has_layout(strings: pa.Array, layout: str) -> _Mask:
    """Which strings are times in this layout."""
    data, starts, lengths = _buffers(strings)
    found: _Mask = lengths == len(layout)
    if not found.any():
        return found
    # One row for each position, so that numpy works on long contiguous arrays.
    table = np.ascontiguousarray(_windows(data, starts[found], len(layout)).T)
    table -= np.frombuffer(layout.encode(), np.uint8)[:, None]
    clock = layout[len(DATE_LAYOUT) : _length_without_zone(layout)]
    highest = ("9999-19-39" + clock.replace("0", "9").replace(":9", ":5")).encode()
    spans = np.zeros((len(layout), 1), np.uint8)
    spans[: len(highest), 0] = [high - ord(low) for high, low in zip(highest, layout, strict=False)]
    century, year, month, day = (table[at] * 10 + table[at + 1] for at in (0, 2, 5, 8))
    valid = (table <= spans).all(axis=0) & ((century | year) > 0)
    valid &= (day > 0) & (day <= _MONTH_DAYS.take(month, mode="clip"))
    valid &= (month != 2) | (day < 29) | (np.where(year, year, century) & 3 == 0)
    if clock:
        valid &= table[11] * 10 + table[12] < 24
    found[found.copy()] = valid
    return found


def _has_number(strings: pa.Array, rows: NDArray[np.intp]) -> bool:
    """True if one of these rows, which must not be empty strings, is a finite number."""
    if has_numbers(spellings_of_text(strings[int(rows[0])].as_py())):
        return True
    data, starts, lengths = _buffers(strings)
    for skipped in (0, 8, 16):
        is_long = lengths[rows] >= skipped + 8
        if is_long.any():
            part = _windows(data, starts[rows[is_long]] + skipped, 8)
            letters = (part > ord("9")) & (part | 0x20 != ord("e"))
            is_long[is_long.copy()] = letters.view(np.uint64)[:, 0] != 0
            rows = rows[~is_long]
    strings = strings.take(rows)
    return any(isfinite(float(one)) for one in _distinct(strings.filter(_match(strings, NUMERAL))))


def _distinct(strings: pa.Array) -> Iterator[str]:
    """Yields each string at least once. It is cheap if the caller stops after the first."""
    if len(strings):
        yield strings[0].as_py()
        yield from (one.as_py() for one in pc.unique(strings))


def _kept(strings: pa.Array, mask: _Mask) -> pa.Array:
    return strings if mask.all() else strings.filter(mask)


def _match(strings: pa.Array, pattern: str, *, whole: bool = True) -> pa.BooleanArray:
    if not len(strings):
        return pa.array([], pa.bool_())  # Compiling a pattern takes up to a millisecond.
    return pc.match_substring_regex(strings, f"^(?:{pattern}){'$' if whole else ''}")
