"""Rewrites the timestamps of logs as ISO 8601, which queries compare and index without parsing."""

import re
from contextlib import suppress
from datetime import date, timedelta
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

_MONTHS: Final = re.findall("...", "JanFebMarAprMayJunJulAugSepOctNovDec")
_PARTS: Final = (
    r"^(?P<date>.{5,11})[T :](?P<clock>\d\d:\d\d:\d\d(?:[.,]\d+)?)"
    r" ?(?P<zone>Z|UTC|[+-]\d\d:?\d\d|)$"
)
_DATES: Final = (
    re.compile(r"(?P<year>\d{4})[-/](?P<month>\d\d)[-/](?P<day>\d\d)"),
    re.compile(r"(?P<day>\d\d)[-/](?P<month>[A-Z]\w\w)[-/](?P<year>\d{4})"),
    re.compile(r"(?P<month>[A-Z]\w\w) +(?P<day>\d\d?)(?P<year>)"),
)
_AHEAD: Final = timedelta(days=7)
"""How far a record may be ahead of its file's time, because of time zones and wrong clocks."""
_YEARS_BETWEEN_LEAP_DAYS_MAX: Final = 8


def iso_timestamps(texts: pa.Array, written_us: int) -> pa.Array:
    """Rewrites the timestamps that have a known format, and leaves the others as they are.

    A date without a year gets the latest year in which it is not after the time ``written_us``.
    """
    distinct = texts.dictionary_encode()
    days, clocks, zones = pc.extract_regex(distinct.dictionary, _PARTS).flatten()
    days, zones = days.dictionary_encode(), zones.dictionary_encode()
    latest = date(1970, 1, 1) + timedelta(microseconds=written_us) + _AHEAD
    iso_days = pa.array([_date(text, latest) for text in days.dictionary.to_pylist()], pa.string())
    iso_zones = pc.replace_substring_regex(zones.dictionary, r"(\d\d)(\d\d)", r"\1:\2")
    iso = pc.binary_join_element_wise(
        iso_days.take(days.indices),
        "T",
        pc.replace_substring(clocks, ",", "."),
        pc.replace_substring(iso_zones, "UTC", "Z").take(zones.indices),
        "",
    )
    return pc.coalesce(iso, distinct.dictionary).take(distinct.indices)


def _date(text: str, latest: date) -> str | None:
    found = next(filter(None, (pattern.fullmatch(text) for pattern in _DATES)), None)
    if found is None:
        return None
    year, month, day = found.group("year", "month", "day")
    for age in range(1 if year else _YEARS_BETWEEN_LEAP_DAYS_MAX + 1):
        with suppress(ValueError):
            number = int(month) if month.isdigit() else _MONTHS.index(month) + 1
            candidate = date(int(year or latest.year - age), number, int(day))
            if year or candidate <= latest:
                return candidate.isoformat()
    return None
