"""The formats in which a string is a time, and their parser in Python and in SQL.

The formats are those of ``--time``, without numbers. Some rare forms that ``--time`` accepts only
because DuckDB's cast does are not times here: offsets of 24 hours or more, the year 0, BC, and
irregular punctuation.

Both parsers take the same steps with the same patterns: check the format, move the fields of dates
with month names into ISO order, and extract the fields. The patterns are valid in RE2, which
DuckDB and Arrow use. Both leave ISO times with a zone name to DuckDB, which has the zones' rules.
"""

import re
from datetime import date
from functools import cache, lru_cache
from typing import Final

import duckdb
import pyarrow as pa

from alder.sql import duckdb_engine
from alder_common.sql.time_names import MAIL_ZONES, MONTH_NUMBERS

BYTES_MIN: Final = 7
BYTES_MAX: Final = 80
BLANKS: Final = " \t\r\n"

_MONTH_NAMES: Final = " ".join(MONTH_NUMBERS).upper()
_ZONE_OFFSETS: Final = " ".join(name + offset for name, offset in MAIL_ZONES.items())

_BLANKS: Final = r"[ \t\r\n]*"
_YEAR: Final = r"(?:[1-9]\d\d\d|0[1-9]\d\d|00[1-9]\d|000[1-9])"
_MONTH: Final = r"(?:0[1-9]|1[0-2])"
_DAY: Final = r"[0-3]\d"
_HOUR: Final = r"(?:[01]\d|2[0-3])"
_SIXTY: Final = r"[0-5]\d"
_OFFSET: Final = rf"[+-]{_HOUR}(?::?{_SIXTY})?"
_MONTH_NAME: Final = f"(?i:{_MONTH_NAMES.replace(' ', '|')})"
_CLOCK: Final = rf"[0-2]?\d:{_SIXTY}(?::{_SIXTY}(?:\.\d+)?)?"
_ZONE: Final = rf"(?:[+-]{_HOUR}:?{_SIXTY}|(?i:Z|UTC?|GMT|[ECMP][DS]T))"
_ISO_TIME: Final = (
    rf"[T ][0-2]\d(?::?{_SIXTY}(?::?{_SIXTY}(?:[.,]\d+)?)?)?"
    rf"(?: ?(?:Z|{_OFFSET})(?: UTC)?(?:\[[ -Z^-~]*\])?)?"
)
_PADDED_FORMATS: Final = (
    # ISO 8601, with and without separators, and with common suffixes.
    rf"{_YEAR}(?:[-/]{_MONTH}|-{_MONTH}-{_DAY}|/{_MONTH}/{_DAY}"
    rf"|(?:-{_MONTH}-|/{_MONTH}/|{_MONTH}){_DAY}{_ISO_TIME})",
    # RFC 5322, HTTP and the logs of web servers: Mon, 20 May 2024 10:11:08 GMT.
    rf"(?:[A-Za-z]{{3,10}}, *)?[0-3]?\d[ /-]{_MONTH_NAME}[ /-](?:{_YEAR}|\d\d)"
    rf"[ :]{_CLOCK}(?: {_ZONE})?(?: \([A-Za-z ]*\))?",
    # C's asctime, also with a zone: Mon May 20 10:11:08 2024.
    rf"[A-Za-z]{{3}} {_MONTH_NAME} +[0-3]?\d {_CLOCK} (?:{_ZONE} )?{_YEAR}",
)
_LOOSE_DATE: Final = rf"{_YEAR}-(?:0?[1-9]|1[0-2])-[0-3]?\d"
_LOOSE_CLOCK: Final = r"(?:T|[ \t]+)[0-2]?\d:[0-5]?\d(?::[0-5]?\d(?:\.\d+)?)?"
ANY_FORMAT: Final = (
    rf"{_BLANKS}(?:{'|'.join(_PADDED_FORMATS)}){_BLANKS}"
    # ISO 8601 without leading zeros, or with the name of UTC.
    rf"|{_LOOSE_DATE}(?:{_LOOSE_CLOCK}(?:Z|{_OFFSET}| UTC| GMT)?{_BLANKS})?"
)
"""Matches every time but those of ZONED_FORMAT, and also days and hours that do not exist."""
ZONED_FORMAT: Final = (
    rf"{_LOOSE_DATE}{_LOOSE_CLOCK}(?: [A-Za-z][\w/+:-]*|[+-]{_HOUR}:{_SIXTY}:{_SIXTY}){_BLANKS}"
)
"""An ISO time with a zone name, or an offset with seconds. It is a time if DuckDB's cast says so.

Each such string names its own zone, so neither other rows nor the TimeZone setting affect it.
"""

ISO_CLOCK: Final = (
    rf"(?:[T ]{_HOUR}:{_SIXTY}(?::{_SIXTY}(?:\.\d{{1,9}})?)?(?P<zone>Z|{_OFFSET}| UTC)?)?"
)
"""What follows the date in the common ISO formats, which DuckDB's cast parses."""
EXISTING_DATE: Final = (
    rf"(?:{_YEAR}-(?:{_MONTH}-(?:0[1-9]|1\d|2[0-8])|(?:0[13-9]|1[0-2])-(?:29|30)"
    r"|(?:0[13578]|1[02])-31)"
    r"|(?:\d\d(?:0[48]|[2468][048]|[13579][26])|(?:0[48]|[2468][048]|[13579][26])00)-02-29)"
)
"""Matches YYYY-MM-DD if the calendar has that day."""

_REORDERINGS: Final = (
    (r"^\s*[A-Z]+ ([A-Z]+) +(\d+) (\S+) (\S+ )?(\d+)", r"\5-\1-\2 \3 \4"),
    (r"^\s*(?:[A-Z]+, *)?(\d\d?)[ /-]([A-Z]+)[ /-](\d+)[ :]", r"\3-\2-\1 "),
)
_FIELDS: Final = (
    r"(\d\d\d\d|\d\d)[-/]?(\d\d?|[A-Z]+)[-/]?(\d?\d?)[T\s]*(\d?\d?):?(\d?\d?):?(\d?\d?)"
    r"[.,]?(\d*) ?([+-][\d:]+|[ECMP][DS]T|)"
)
LAST_DAY: Final = ("10000-01-01", "9999-12-32")
"""An offset can move a time into the year 10000. Its key gets the second date, which sorts last."""

# RE2 ignores case by the rules of Unicode, but its digits are ASCII.
_IS_TIME: Final = re.compile(ANY_FORMAT.replace("(?i:", "(?iu:"), re.ASCII).fullmatch
_IS_ZONED: Final = re.compile(ZONED_FORMAT, re.ASCII).fullmatch
_EPOCH_MINUTES: Final = date(1970, 1, 1).toordinal() * 24 * 60
_DAYS_OUT_OF_RANGE: Final = {0: "0000-12-31", date.max.toordinal() + 1: LAST_DAY[1]}


def key_of(text: str) -> str | None:
    """The sort key of a time, YYYY-MM-DDTHH:MM:SS.nnnnnnnnnZ in UTC; None for other strings."""
    if len(text) > BYTES_MAX:
        return None
    if not _IS_TIME(text):
        return _zoned_key(text) if _IS_ZONED(text) else None
    return _time_key(text) if len(text.encode()) <= BYTES_MAX else None


@lru_cache(1024)
def _time_key(text: str) -> str | None:
    text = text.upper()
    for pattern, replacement in _REORDERINGS:
        text = re.sub(pattern, replacement, text)
    year, month, day, *clock, fraction, zone = re.findall(_FIELDS, text)[0]
    if len(year) == 2:
        year = ("20" if year < "50" else "19") + year  # RFC 5322, section 4.3.
    hour, minute, second = (int(field or 0) for field in clock)
    if hour > 24 or (hour == 24 and (minute or second or fraction[:6].strip("0"))):
        return None
    month_number = int(month) if month.isdigit() else MONTH_NUMBERS[month.lower()]
    try:
        days = date(int(year), month_number, int(day or 1)).toordinal()
    except ValueError:
        return None
    return _key((days * 24 + hour) * 60 + minute - _offset_minutes(zone), second, fraction)


def zoned_times(strings: pa.Array) -> pa.ChunkedArray:
    """The microseconds since 1970 of strings that match ZONED_FORMAT; null if one is no time."""
    with _database().cursor() as cursor:
        cursor.register("strings", pa.table({"text": strings}))
        times = cursor.sql("SELECT epoch_us(try_cast(text AS TIMESTAMPTZ)) FROM strings")
        return times.to_arrow_table()[0]


@cache
def _database() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


@lru_cache(1024)
def _zoned_key(text: str) -> str | None:
    time_us = zoned_times(pa.array([text]))[0].as_py()
    if time_us is None:
        return None
    seconds, fraction = time_us // 1_000_000, re.search(r"\.(\d+)", text)
    return _key(_EPOCH_MINUTES + seconds // 60, seconds % 60, fraction[1] if fraction else "")


def _key(minutes: int, second: int, fraction: str) -> str:
    """``minutes`` count from the day before 1 January of the year 1."""
    days, minutes = divmod(minutes, 24 * 60)
    day = _DAYS_OUT_OF_RANGE.get(days) or date.fromordinal(days).isoformat()
    return f"{day}T{minutes // 60:02}:{minutes % 60:02}:{second:02}.{fraction[:9]:0<9}Z"


def _offset_minutes(zone: str) -> int:
    zone = MAIL_ZONES.get(zone, zone)
    digits = zone[1:].replace(":", "")
    minutes = int(digits[:2] or 0) * 60 + int(digits[2:] or 0)
    return -minutes if zone.startswith("-") else minutes


def iso_sql(text: str) -> str:
    """SQL that rewrites a string that matches ANY_FORMAT as ISO 8601 with an offset."""
    text = f"upper({text})"
    for pattern, replacement in _REORDERINGS:
        text = f"regexp_replace({text}, '{pattern}', '{replacement}')"
    # With a dot, a field would look like a column of a table to code that rewrites the SQL.
    year, month, day, hour, minute, second, fraction, zone = (f"__lt['{n}']" for n in "ymdhisfz")
    return (
        f"list_transform([regexp_extract({text}, '{_FIELDS}', {list('ymdhisfz')})], "
        f"lambda __lt: concat(CASE WHEN strlen({year}) = 4 THEN '' WHEN {year} < '50' THEN '20' "
        f"ELSE '19' END, {year}, '-', CASE WHEN {month} < 'A' THEN {month} "
        f"ELSE CAST(instr('   {_MONTH_NAMES}', {month}) // 4 AS VARCHAR) END, '-', "
        f"CASE WHEN {day} = '' THEN '1' ELSE {day} END, 'T0', {hour}, ':', "
        f"right('0' || {minute}, 2), ':', right('0' || {second}, 2), '.', {fraction}, "
        f"CASE WHEN {zone} = '' THEN 'Z' WHEN {zone} < 'A' THEN {zone} "
        f"ELSE left(string_split('{_ZONE_OFFSETS}', {zone})[2], 3) END))[1]"
    )
