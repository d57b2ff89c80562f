"""The formats that values in a text table can have: many notations of numbers, dates and times.

A column has a format if all its values match that format. No format accepts a value that would lose
information when parsed, such as a code with leading zeros, or a number with more digits than its
type holds. All patterns behave the same in Python and in RE2.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.date_formats import DIRECTIVES, MONTHS, date_pattern
from tailer.decode.time_grammar import hours_of_day
from tailer.sources.files.value_spellings import SPACES, Texts

POINT: Final = "."
COMMA: Final = ","
DAY: Final = "day"
MONTH: Final = "month"


@dataclass(frozen=True, slots=True, eq=False)
class Form:
    """One format of values: a regular expression, and a function that parses matching strings.

    ``read`` is that function, and raises pa.ArrowInvalid for an invalid value. ``clean``, if set,
    is applied to the strings first. ``is_checked`` is true if a matching string can still be
    invalid, such as 31 February.

    ``assumes`` is the convention that the format depends on, if any: the decimal sign
    (:data:`POINT` or :data:`COMMA`), or the date order (:data:`DAY` or :data:`MONTH` first).
    ``proof``, if set, is a second pattern that at least one value of the column must match.
    ``widens``, if set, is a narrower format. Every value that matches the narrower format also
    matches this format.
    """

    kind: pa.DataType
    pattern: str
    read: Callable[[Texts], Texts]
    assumes: str = ""
    proof: str = ""
    is_checked: bool = False
    clean: Callable[[Texts], Texts] | None = None
    widens: Form | None = None


def _plain(kind: pa.DataType, pattern: str, assumes: str = "", is_checked: bool = False) -> Form:
    return Form(kind, pattern, lambda texts: texts.cast(kind), assumes, is_checked=is_checked)


_CLOCK: Final = r"[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,6})?"
_EXPONENT: Final = r"(?:[eE][+-]?[0-9]{1,2})?"
INTEGER: Final = _plain(pa.int64(), r"(?:0|-?[1-9][0-9]{0,17})")
FLOAT: Final = _plain(
    pa.float64(), rf"-?(?:0|[1-9][0-9]{{0,16}})(?:\.[0-9]{{1,17}})?{_EXPONENT}", POINT
)
_DAY: Final = _plain(pa.date32(), "[0-9]{4}-[0-9]{2}-[0-9]{2}", is_checked=True)
_MOMENT: Final = _plain(pa.timestamp("us"), _CLOCK, is_checked=True)
_MOMENT_IN_UTC: Final = _plain(
    pa.timestamp("us", "UTC"), f"{_CLOCK}(?:Z|[+-][0-9]{{2}}:[0-9]{{2}})", is_checked=True
)
EXACT_FORMS: Final = (
    INTEGER,
    FLOAT,
    _plain(pa.bool_(), "(?:true|false|TRUE|FALSE|True|False)"),
    _DAY,
    _MOMENT,
    _MOMENT_IN_UTC,
)

_THOUSANDS: Final = {" ": f"[{SPACES}]", "'": "['’]", COMMA: ",", POINT: r"\."}


def _grouped(thousands: str, decimal: str) -> Form:
    """Creates the format of numbers with optional thousands separators.

    Spaces and points also separate the digits of phone numbers and IP addresses. So with these
    separators, a column counts as numeric only if at least one of its values can't be a phone
    number or an IP address.
    """
    sign = _THOUSANDS[thousands]
    tail = rf"(?:{_THOUSANDS[decimal]}[0-9]{{1,17}})?{_EXPONENT}" if decimal else ""
    digits = 17 if decimal else 18
    whole = rf"(?:[1-9][0-9]{{0,{digits - 1}}}|[1-9][0-9]{{0,2}}(?:{sign}[0-9]{{3}}){{1,5}})"
    number = rf"-?(?:0|{whole})" if decimal else rf"(?:0|-?{whole})"
    proof = ""
    if thousands in {" ", POINT}:
        few = rf"-?(?:[0-9]+|[0-9]{{1,2}}(?:{sign}[0-9]{{3}}){{1,2}})"
        proof = rf"(?:{few}|.*{_THOUSANDS[decimal]}.*)" if decimal else few
    kind = pa.float64() if decimal else pa.int64()

    def read(texts: Texts) -> Texts:
        bare = pc.replace_substring_regex(texts, sign, "")
        return (pc.replace_substring(bare, COMMA, POINT) if decimal == COMMA else bare).cast(kind)

    assumes = decimal or {COMMA: POINT, POINT: COMMA}.get(thousands, "")
    return Form(kind, number + tail, read, assumes, proof)


GROUPED_INTEGERS: Final = {thousands: _grouped(thousands, "") for thousands in _THOUSANDS}
GROUPED_FLOATS: Final = {
    (thousands, decimal): _grouped(thousands, decimal)
    for decimal in (POINT, COMMA)
    for thousands in _THOUSANDS
    if thousands != decimal
}

_TIME: Final = (
    f"(?:,? +|T){DIRECTIVES['H']}:{DIRECTIVES['M']}"
    rf"(?::{DIRECTIVES['S']}(?:[.,]{DIRECTIVES['f']})?)?(?:[{SPACES}]?{DIRECTIVES['p']})?"
)


def dated(date_format: str, assumes: str = "", time: str = "", proof: str = "") -> Form:
    """Creates a date or timestamp format from a strptime string.

    ``time`` is the regular expression for a time of day after the date. Raises ValueError if
    ``date_format`` has an unsupported directive, or has no day.
    """
    pattern = date_pattern(date_format) + time
    kind = pa.timestamp("us") if "<H>" in pattern else pa.date32()
    return Form(kind, pattern, lambda texts: _moments(texts, pattern, kind), assumes, proof, True)


def _moments(texts: Texts, pattern: str, kind: pa.DataType) -> Texts:
    """Parses dates or timestamps from the named groups of the pattern."""
    parts = pc.extract_regex(texts, f"^{pattern}$")

    def part(name: str) -> Texts | None:
        return pc.struct_field(parts, name) if f"<{name}>" in pattern else None

    def two_digits(name: str) -> Texts:
        found = part(name)
        return "00" if found is None else pc.utf8_lpad(found, 2, "0")

    short_year, month_name = part("y"), part("b")
    year = part("Y")
    if short_year is not None:
        century = pc.if_else(pc.greater_equal(short_year, "69"), "19", "20")
        year = pc.binary_join_element_wise(century, short_year, "")
    month = two_digits("m")
    if month_name is not None:
        number = pc.add(pc.index_in(pc.ascii_lower(month_name), value_set=pa.array(MONTHS)), 1)
        month = pc.utf8_lpad(number.cast(pa.string()), 2, "0")
    date = pc.binary_join_element_wise(year, month, two_digits("d"), "-")
    if kind == pa.date32():
        return date.cast(kind)
    hour = two_digits("H")
    half = part("p")
    if half is not None:
        hour = _of_24(hour, half)
    time = pc.binary_join_element_wise(hour, two_digits("M"), two_digits("S"), ":")
    fraction = part("f")
    if fraction is not None:
        time = pc.binary_join_element_wise(time, pc.utf8_rpad(fraction, 6, "0"), ".")
    return pc.binary_join_element_wise(date, time, " ").cast(kind)


def _of_24(hour: Texts, half: Texts) -> Texts:
    """Converts hours to the 24-hour clock. ``half`` is "a", "p", or empty for 24-hour input."""
    is_invalid = pc.and_(pc.not_equal(half, ""), pc.greater(hour.cast(pa.int64()), 12))
    return pc.if_else(is_invalid, "99", hours_of_day(hour, half))


def _in_utc(texts: Texts) -> Texts:
    """Parses times that have a UTC offset, in ISO 8601 and similar notations."""
    for pattern, iso in (
        (" ?(?:Z|UTC|GMT)$", "+00:00"),
        (" ?([+-][0-9]{2}):?([0-9]{2})$", r"\1:\2"),
        ("^(.{10}.[0-9]{2}:[0-9]{2})([+-])", r"\1:00\2"),
        (",", "."),
    ):
        texts = pc.replace_substring_regex(texts, pattern, iso)
    return texts.cast(pa.timestamp("us", "UTC"))


_ZONED: Final = Form(
    pa.timestamp("us", "UTC"),
    "[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]{1,6})?)?"
    " ?(?:Z|UTC|GMT|[+-][0-9]{2}:?[0-9]{2})",
    _in_utc,
    is_checked=True,
    widens=_MOMENT_IN_UTC,
)
_TRUE: Final = pa.array(["WAHR", "VRAI", "VERDADERO", "VERO", "VERDADEIRO", "WAAR"])
_NO_BOOLEAN: Final = pa.scalar(None, pa.bool_())
_SHEET_BOOLEANS: Final = Form(
    pa.bool_(),
    f"(?:{'|'.join(_TRUE.to_pylist())}|FALSCH|FAUX|FALSO|ONWAAR)",
    lambda texts: pc.if_else(pc.is_valid(texts), pc.is_in(texts, _TRUE), _NO_BOOLEAN),
)
"""Booleans of spreadsheets in German, French, Spanish, Italian, Portuguese and Dutch."""
_SHEET_TEXTS: Final = Form(
    pa.string(), '="[^"]*"', lambda texts: pc.utf8_slice_codeunits(texts, 2, -1)
)
"""Text written as ``="..."``, which keeps spreadsheets from converting it to a number."""
_ZERO_PADDED: Final = r"(?:.*\.)?0[1-9]\..*"
"""A zero-padded day or month, which distinguishes dates from versions such as 1.12.10."""
_DATES: Final = (
    ("%d.%m.%Y", DAY, ""),
    ("%d/%m/%Y", DAY, ""),
    ("%m/%d/%Y", MONTH, ""),
    ("%d-%m-%Y", DAY, ""),
    ("%m-%d-%Y", MONTH, ""),
    ("%d.%m.%y", DAY, _ZERO_PADDED),
    ("%d/%m/%y", DAY, ""),
    ("%m/%d/%y", MONTH, ""),
    ("%Y/%m/%d", "", ""),
    ("%Y.%m.%d", "", ""),
    ("%d %b %Y", "", ""),
    ("%d-%b-%Y", "", ""),
    ("%b %d, %Y", "", ""),
)
_MS_PER_DAY: Final = 86_400_000
_SHEET_EPOCH_MS: Final = -25_569 * _MS_PER_DAY


def _from_days(texts: Texts) -> Texts:
    days = pc.multiply(texts.cast(pa.float64()), _MS_PER_DAY)
    since_1970 = pc.add(pc.round(days).cast(pa.int64()), _SHEET_EPOCH_MS)
    return since_1970.cast(pa.timestamp("ms")).cast(pa.timestamp("us"))


SHEET_DAYS: Final = Form(
    pa.date32(), "[2-6][0-9]{4}", lambda texts: _from_days(texts).cast(pa.date32())
)
SHEET_TIMES: Final = Form(pa.timestamp("us"), r"[2-6][0-9]{4}(?:\.[0-9]{1,12})?", _from_days)
"""Serial dates (days since 1900), which spreadsheets write when a date has lost its format. They
are read as numbers unless the ``types`` option says otherwise.
"""
FORMS: Final = (
    *EXACT_FORMS,
    *GROUPED_INTEGERS.values(),
    *GROUPED_FLOATS.values(),
    *(dated(date, assumes, time, proof) for date, assumes, proof in _DATES for time in ("", _TIME)),
    replace(dated("%Y-%m-%d"), widens=_DAY),
    replace(dated("%Y-%m-%d", "", _TIME), widens=_MOMENT),
    _ZONED,
    _SHEET_BOOLEANS,
    _SHEET_TEXTS,
)
"""All formats that are detected automatically, in order of preference."""
