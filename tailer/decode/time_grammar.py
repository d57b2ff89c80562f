"""The grammar of times in text. Finds their parts, and rewrites them as ISO 8601.

The readers of logs use it to find a time in a line, and the rules to parse an event time.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.read_options import DAY_FIRST, MONTH_FIRST
from alder_common.sql.time_names import AMBIGUOUS_ZONES, MONTH, MONTH_NUMBERS, ZONE_OFFSETS
from tailer.decode.headers import split_header

YEAR_FIRST: Final = "year-first"
CLOCK: Final = r"\d\d:\d\d:\d\d(?:[.,]\d+)?"
_NAME: Final = rf"(?i:{MONTH}(?:uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?)"
_WEEKDAY: Final = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,? +"
_YEAR: Final = r"[12]\d\d\d"
_MONTH_DAY: Final = r"[01]\d[0-3]\d"
_SEPARATED_DATE: Final = (
    rf"\d{{4}}[-/.](?:\d\d?|{_NAME})[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.](?:\d{{4}}|\d\d)"
    rf"|\d\d?[-/ ]{_NAME}(?:[-/ ](?:\d{{4}}|\d\d))?|{_NAME} +\d\d?(?:,? {_YEAR})?"
    rf"|{_YEAR} {_NAME} +\d\d?"
)
_COMPACT_DATE: Final = rf"(?:[12]\d)?\d\d{_MONTH_DAY}"
_NAMES: Final = "|".join([*ZONE_OFFSETS, *AMBIGUOUS_ZONES])
_REGION: Final = (
    r"(?:Africa|America|Asia|Atlantic|Australia|Europe|Indian|Pacific)/[A-Z][A-Za-z_/-]+"
)
_ZONE: Final = (
    "(?P<zone>(?:[ \u202f]?"
    r"(?i:[AP]M|[AP]\.M\.))?(?:(?: ?(?:UTC|GMT)[+-]\d\d?(?::?\d\d)?"
    rf"| ?[+-](?:\d\d:?\d\d|0\d|1[0-4]))(?: \(?(?:{_NAMES})\)?)?| ?(?:{_NAMES})| {_REGION})?"
    rf"(?:\[{_REGION}\])?)"
)
"""Java since version 20, and other users of Unicode's locales, write a narrow space before AM."""
_HOURS: Final = r"\d\d?:\d\d?:\d\d?(?:[.,:]\d+)?"
DATED_TIME: Final = (
    # As C's asctime writes it, with the year at the end.
    rf"(?:{_WEEKDAY}(?P<date>{_NAME} +\d\d?) (?P<clock>{_HOURS}){_ZONE} (?P<date>{_YEAR})"
    rf"|(?:{_WEEKDAY})?(?:(?P<date>{_SEPARATED_DATE}|{_COMPACT_DATE}|[01]\d[-/.][0-3]\d)"
    rf"(?:[T_:-]|,? +|\t| - )(?P<clock>{_HOURS}|\d\d\.\d\d\.\d\d(?:\.\d+)?)"
    rf"|(?P<date>{_SEPARATED_DATE})[T ](?P<clock>\d\d?:\d\d)"
    rf"|(?P<date>{_COMPACT_DATE})[T ](?P<clock>[0-2]\d[0-5]\d[0-5]\d(?:[.,]\d+)?)){_ZONE})"
)
"""A date and a time of day in any common format."""
UNDATED_TIME: Final = (
    rf"(?:(?P<clock>\d\d?:\d\d:\d\d(?:[.,]\d+)?){_ZONE}"
    r"|(?P<epoch>1\d{9}\.\d+|1\.\d+e\+(?:09|11)))"
)
"""A time of day alone, or Unix time with a fraction. Both count only at the start of a line."""
KLOG_TIME: Final = rf"(?P<date>{_MONTH_DAY}) (?P<clock>{CLOCK})"
FIXED_TIME: Final = (
    rf"(?P<date>\d{{4}}[-/]\d\d[-/]\d\d|\d\d[-/]{MONTH}[-/]\d{{4}}|{MONTH} +\d\d?)[T :]"
    rf"(?P<clock>{CLOCK}) ?(?P<zone>Z|UTC|[+-]\d\d:?\d\d|)"
)
"""The times of access logs, syslog and container logs."""
SYSLOG_TIME: Final = rf"(?:{FIXED_TIME}|(?P<date>{MONTH} +\d\d?) (?P<clock>{CLOCK}) (?P<date>\d+))"
_WHOLE_DATE: Final = r"^\d{4}\D|^\d{8}$|[A-Za-z].*\d{4}$"
_NUMERIC_DATE: Final = re.compile(r"(\d\d?)([-/.])(\d\d?)\2(\d{4}|\d\d)")
_OFFSET: Final = re.compile(r"([+-])(\d\d??):?(\d\d)?(?!\d)")
_HALF_DAY: Final = re.compile(r"^[ \u202f]?([AaPp])(?:M|m(?!erica)|\.[Mm]\.)")
_AHEAD: Final = timedelta(days=7)
"""How far a record may be ahead of its file's time, because of time zones and wrong clocks."""
_RECENT: Final = timedelta(days=21)
_YEARS_BETWEEN_LEAP_DAYS_MAX: Final = 8
_FIRST_SHORT_YEAR: Final = 69


@dataclass(frozen=True, slots=True)
class Calendar:
    """Completes dates. ``written_us`` is a time at or shortly after the last record.

    ``order`` says how to read dates like ``01/02/03``, and is empty if there is no evidence.
    """

    written_us: int
    order: str = ""

    @property
    def latest(self) -> date:
        """The last day that a record can have."""
        return date(1970, 1, 1) + timedelta(microseconds=self.written_us) + _AHEAD

    def day(self, text: str) -> date | None:
        """A date without a year gets the latest possible one. None if the date does not exist."""
        if readings := _readings(text):
            return readings.get(self.order) or next(iter(readings.values()))
        year, month, day = _year_month_day(text, self.order)
        if year:
            return _valid_date(year, month, day)
        years = range(self.latest.year, self.latest.year - _YEARS_BETWEEN_LEAP_DAYS_MAX - 1, -1)
        days = (_valid_date(str(one), month, day) for one in years)
        return next((one for one in days if one and one <= self.latest), None)


def date_order(texts: Iterable[str], written_us: int) -> tuple[str, bool]:
    """How a log that begins with these dates orders their parts, and whether that is a guess."""
    dates = [readings for readings in map(_readings, texts) if readings]
    orders = [order for order in (dates[0] if dates else ()) if all(order in one for one in dates)]
    latest = Calendar(written_us).latest
    ages = {order: latest - max(one[order] for one in dates) for order in orders}
    past = [order for order in orders if ages[order] >= timedelta()] or orders
    recent = [order for order in past if ages[order] <= _RECENT]
    return next(iter(recent or past), ""), len(orders) > 1


def iso_timestamps(texts: pa.Array, pattern: str, calendar: Calendar) -> pa.Array:
    """Rewrites the times that match the pattern, and leaves the others as they are."""
    distinct = texts.dictionary_encode()
    is_time, parts, _ = split_header(distinct.dictionary, f"^{pattern}$")
    iso = pc.coalesce(iso_times(parts, calendar), distinct.dictionary.filter(is_time))
    return take_rows(pc.replace_with_mask(distinct.dictionary, is_time, iso), distinct.indices)


def unambiguous_times(texts: pa.Array) -> pa.Array:
    """Rewrites the strings that are a time with a whole date. Others become null.

    So do dates like ``01/02/2026``, since one string does not show the order of their parts.
    """
    is_time, parts, _ = split_header(texts, rf"^\s*{DATED_TIME}\s*$")
    is_whole = pc.match_substring_regex(parts["date"], _WHOLE_DATE)
    times = pc.if_else(is_whole, iso_times(parts, Calendar(0)), None)
    return pc.replace_with_mask(pa.nulls(len(texts), pa.string()), is_time, times)


def iso_times(parts: Mapping[str, pa.Array], calendar: Calendar) -> pa.Array:
    """Combines the groups of a time's pattern. A time without a valid date becomes null."""
    days, zones = parts["date"].dictionary_encode(), parts["zone"].dictionary_encode()
    iso_days = pa.array(map(calendar.day, days.dictionary.to_pylist()), pa.date32())
    names = zones.dictionary.to_pylist()
    clocks = _iso_clocks(parts["clock"])
    if any(halves := [_half_day(name) for name in names]):
        clocks = _in_24_hours(clocks, pa.array(halves).take(zones.indices))
    iso_zones = pa.array(map(_iso_zone, names), pa.string()).take(zones.indices)
    dates = iso_days.cast(pa.string()).take(days.indices)
    times = pc.binary_join_element_wise(dates, "T", clocks, iso_zones, "")
    if "epoch" in parts and (is_epoch := pc.not_equal(parts["epoch"], "")).true_count:
        times = pc.replace_with_mask(times, is_epoch, iso_epochs(parts["epoch"].filter(is_epoch)))
    return times


def iso_epochs(texts: pa.Array) -> pa.Array:
    """Rewrites seconds since 1970, to the microsecond."""
    micros = pc.round(pc.multiply(texts.cast(pa.float64()), 1e6)).cast(pa.int64())
    spaced = micros.cast(pa.timestamp("us")).cast(pa.string())
    return pc.binary_join_element_wise(pc.replace_substring(spaced, " ", "T"), "Z", "")


def _iso_clocks(clocks: pa.Array) -> pa.Array:
    clocks = pc.replace_substring(clocks, ",", ".")
    is_odd = pc.invert(pc.match_substring_regex(clocks, r"^(?:\d\d:\d\d:\d\d(?:\.\d+)?)?$"))
    if not is_odd.true_count:
        return clocks
    odd = clocks.filter(is_odd)
    for old, new in (
        (r"^\d:", r"0\0"),
        (r"^(\d\d:)(\d:)", r"\10\2"),
        (r"^(\d\d:\d\d:)(\d(?:\D|$))", r"\10\2"),
        (r"^\d\d:\d\d$", r"\0:00"),
        (r"^(\d\d)\.?(\d\d)\.?(\d\d)", r"\1:\2:\3"),
        # After a colon, milliseconds are a number of their own, which may lack its leading zeros.
        (r"^(.{8}):(\d)$", r"\1.00\2"),
        (r"^(.{8}):(\d\d)$", r"\1.0\2"),
        (r"^(.{8}):", r"\1."),
    ):
        odd = pc.replace_substring_regex(odd, old, new)
    return pc.replace_with_mask(clocks, is_odd, odd)


def _half_day(suffix: str) -> str:
    found = _HALF_DAY.match(suffix)
    return found[1] if found else ""


def hours_of_day(hours: pa.Array, halves: pa.Array) -> pa.Array:
    """Hours as two digits of the 24-hour clock. ``halves`` has the A of AM, the P of PM, or "".

    An hour above 12 stays as it is.
    """
    numbers = hours.cast(pa.int64())
    is_on_dial = pc.and_(pc.not_equal(halves, ""), pc.less_equal(numbers, 12))
    since_half = pc.if_else(pc.equal(numbers, 12), 0, numbers)
    half_begin = pc.if_else(pc.equal(pc.ascii_upper(halves), "P"), 12, 0)
    numbers = pc.if_else(is_on_dial, pc.add(since_half, half_begin), numbers)
    return pc.ascii_lpad(numbers.cast(pa.string()), 2, "0")


def _in_24_hours(clocks: pa.Array, halves: pa.Array) -> pa.Array:
    is_marked = pc.not_equal(halves, "")
    marked = clocks.filter(is_marked)
    hours = hours_of_day(pc.utf8_slice_codeunits(marked, 0, 2), halves.filter(is_marked))
    changed = pc.binary_join_element_wise(hours, pc.utf8_slice_codeunits(marked, 2), "")
    return pc.replace_with_mask(clocks, is_marked, changed)


def _iso_zone(suffix: str) -> str:
    """A region or an ambiguous abbreviation stays, for the collection's rules to interpret."""
    if offset := _OFFSET.search(suffix):
        return f"{offset[1]}{offset[2]:0>2}:{offset[3] or '00'}"
    name = _HALF_DAY.sub("", suffix).strip(" [").partition("[")[0].rstrip("]")
    return ZONE_OFFSETS.get(name, f" {name}".rstrip())


def _readings(text: str) -> dict[str, date]:
    """The valid meanings of a date like ``01/02/03`` by their order, the most usual one first."""
    found = _NUMERIC_DATE.fullmatch(text)
    if not found:
        return {}
    first, sign, second, third = found.groups()
    dates = {
        YEAR_FIRST: _valid_date(first, second, third) if len(first) == len(third) else None,
        MONTH_FIRST: _valid_date(third, first, second),
        DAY_FIRST: _valid_date(third, second, first),
    }
    orders = [DAY_FIRST, *dates] if sign == "." else dates
    return {order: day for order in orders if (day := dates[order])}


def _year_month_day(text: str, order: str) -> tuple[str, str, str]:
    """The year is empty if the date has none."""
    numbers = re.findall(r"\d+", text)
    if name := re.search("[a-z]{3}", text.lower()):
        day, *year = numbers[::-1] if len(numbers[0]) == 4 else numbers
        return "".join(year), str(MONTH_NUMBERS[name[0]]), day
    if len(numbers) == 2:
        month, day = numbers[::-1] if order == DAY_FIRST else numbers
        return "", month, day
    if len(numbers) == 3 and len(numbers[0]) == 4:
        return numbers[0], numbers[1], numbers[2]
    digits = "".join(numbers) if len(numbers) == 1 else ""
    return digits[:-4], digits[-4:-2], digits[-2:]


def _valid_date(year: str, month: str, day: str) -> date | None:
    with suppress(ValueError):
        century = 0 if len(year) > 2 else 2000 if int(year) < _FIRST_SHORT_YEAR else 1900
        return date(century + int(year), int(month), int(day))
    return None
