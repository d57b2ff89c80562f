"""Times in strings: the SQL that parses them, and what the planner needs to know about them.

Each string is a time or not by itself (:mod:`alder_common.sql.time_formats`). The *sort key* of a
time is its canonical form, YYYY-MM-DDTHH:MM:SS.nnnnnnnnnZ in UTC. The sort key of any other string
is the string. Keys compare by bytes.

The functions here take a SQL expression, which may occur several times in their result, and the
spellings of its strings (:mod:`alder_common.sql.spellings`). Their SQL never fails. It depends on
DuckDB's TimeZone setting only for the strings that meet the SQL condition ``local``, if there is
one.
"""

import re
from typing import Final

from alder_common.sql.spellings import (
    ANY,
    ANY_TIME,
    DATED,
    Spellings,
    begins_with_date,
    covers,
    has_numbers,
    has_times,
    layout_of,
    may_begin_with_digit,
    merged,
    sorts_as_bytes,
    spellings_of,
    spellings_of_text,
)
from alder_common.sql.time_formats import (
    ANY_FORMAT,
    BYTES_MAX,
    BYTES_MIN,
    ISO_CLOCK,
    LAST_DAY,
    ZONED_FORMAT,
    iso_sql,
    key_of,
)

__all__ = [
    "ANY",
    "OFFSET",
    "Spellings",
    "begins_with_date",
    "covers",
    "has_numbers",
    "has_offset",
    "has_times",
    "key_of",
    "key_sql",
    "merged",
    "sorts_as_bytes",
    "spellings_of",
    "spellings_of_text",
    "timestamp_sql",
    "without_offset",
]

_ISO: Final = r"\d{4}-\d\d-\d\d" + ISO_CLOCK.replace("?P<zone>", "?:")
_NANOSECONDS: Final = r"^[^\[]*[.,]\d{6}(\d{1,3})"
_NANOSECONDS_BYTES_MIN: Final = len("2024-5-2 1:2:3.1234567")
OFFSET: Final = r"(:\d\d?|\d[T ]\d{2,6})([.,]\d+)? ?([+-]\d|[A-Za-z])"
"""Finds the offset or the name of a zone in a string that is a time."""


def has_offset(time: str) -> bool:
    """True if a string that is a time has an offset or the name of a zone."""
    return re.search(OFFSET, time) is not None


def without_offset(text: str) -> str:
    """A time with an offset as the same time in UTC; any other string as it is."""
    moment = key_of(text) if has_offset(text) else None
    return moment.replace("T", " ").rstrip("Z").rstrip("0").rstrip(".") if moment else text


def timestamp_sql(text: str, spellings: Spellings, local: str = "") -> str:
    """SQL for the time in a string, as a TIMESTAMP in UTC; NULL if the string is not a time."""
    if not has_times(spellings):
        return "CAST(NULL AS TIMESTAMP)"
    if local:
        time = timestamp_sql(text, spellings)
        shifted = f"make_timestamp(epoch_us(CAST({time} AS TIMESTAMPTZ)))"
        return f"CASE WHEN {local} THEN {shifted} ELSE {time} END"
    # A cast to TIMESTAMP ignores an offset, and one to TIMESTAMPTZ needs it.
    iso = f"try_cast({text} AS TIMESTAMP)"
    if not layout_of(spellings):
        is_signed = f"contains({text}, '+') OR {text} LIKE '%:%-%'"
        iso = f"CASE WHEN {is_signed} THEN {_with_offset(text)} ELSE {iso} END"
    elif _may_have_offset(spellings):
        iso = _with_offset(text)
    is_iso = f"{text} >= '0001' AND {text} < ':'"
    if may_begin_with_digit(spellings):
        is_iso += f" AND regexp_full_match({text}, '{_ISO}')"
    if not spellings & {DATED, ANY_TIME}:
        return f"CASE WHEN {is_iso} THEN {iso} END"
    return (
        f"CASE WHEN strlen({text}) NOT BETWEEN {BYTES_MIN} AND {BYTES_MAX} "
        f"OR ({text} >= ':' AND {text} NOT LIKE '% %:%') THEN NULL WHEN {is_iso} THEN {iso} "
        f"WHEN regexp_full_match({text}, '{ANY_FORMAT}') THEN {_with_offset(iso_sql(text))} "
        f"WHEN regexp_full_match({text}, '{ZONED_FORMAT}') THEN {_with_offset(text)} END"
    )


def key_sql(text: str, spellings: Spellings, local: str = "") -> str:
    """SQL for the canonical form of the time in a string; NULL if the string is not a time."""
    if not has_times(spellings):
        return "CAST(NULL AS VARCHAR)"
    time, digits = timestamp_sql(text, spellings, local), _nanosecond_digits(text, spellings)
    key = f"strftime({time}, '%Y-%m-%dT%H:%M:%S.%f{'' if digits else '000Z'}')"
    if local or _may_have_offset(spellings):
        key = f"replace({key}, '{LAST_DAY[0]}', '{LAST_DAY[1]}')"
    return f"({key} || {digits} || 'Z')" if digits else key


def _nanosecond_digits(text: str, spellings: Spellings) -> str:
    """SQL for digits 7 to 9 of the fraction of a second; empty if no time has any."""
    layout = layout_of(spellings)
    if not has_times(spellings) or (layout and ".0000000" not in layout):
        return ""
    # Matching is much faster than extracting.
    return (
        f"CASE WHEN strlen({text}) >= {_NANOSECONDS_BYTES_MIN} "
        f"AND regexp_matches({text}, '{_NANOSECONDS}') "
        f"THEN left(regexp_extract({text}, '{_NANOSECONDS}', 1) || '00', 3) ELSE '000' END"
    )


def _may_have_offset(spellings: Spellings) -> bool:
    layout = layout_of(spellings)
    return not layout or re.search(":.*[+-]", layout) is not None


def _with_offset(text: str) -> str:
    return f"make_timestamp(epoch_us(try_cast({text} AS TIMESTAMPTZ)))"
