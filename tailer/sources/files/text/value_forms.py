"""The formats that values in a text table can have: notations of numbers, dates and times.

A column has a format if all its values match it. No format accepts a value that would lose
information, such as a code with leading zeros or a number with a unit. All patterns behave the same
in Python and in RE2.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.conventions import COMMA, DAY, MONTH, POINT
from alder.catalog.date_formats import DIRECTIVES, MONTHS, date_pattern
from tailer.decode.time_grammar import hours_of_day

SPACES: Final = " \u00a0\u2009\u202f"
SYMBOLS: Final = "€$£¥₹₩₽₺₴₪%"
"""Currency signs and percent, which may go if every value of a column has the same one."""
NULLS: Final = pa.array([
    "", "-", ".", "..", "NA", "N/A", "n/a", "NULL", "null", "None", "\\N", "NaN", "nan",
    "#N/A", "#DIV/0!", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!",
    "#NV", "#WERT!", "#BEZUG!", "#ZAHL!",
])  # fmt: skip
"""The strings that mean NULL in columns that are not text."""


@dataclass(frozen=True, slots=True, eq=False)
class Form:
    """One format: a regular expression, and a function that parses the strings which match it.

    - ``name``: what the catalog stores for a column of a file, so it must never change.
    - ``kind``: the type, as in the option ``types``.
    - ``read``: raises pa.ArrowInvalid for a value such as 31 February.
    - ``assumes``: the decimal sign or the order of day and month that it depends on, if any.
    - ``proof``: a second pattern, which at least one value of the column must match.
    - ``widens``: a narrower format, whose values need not be matched again.
    """

    name: str
    kind: str
    pattern: str
    read: Callable[[pa.Array], pa.Array]
    assumes: str = ""
    proof: str = ""
    widens: Form | None = None


def _cast_to(arrow_type: pa.DataType) -> Callable[[pa.Array], pa.Array]:
    return partial(pc.cast, target_type=arrow_type)


_WHOLE: Final = "0|[1-9][0-9]{0,17}"
_EXPONENT: Final = "(?:[eE][+-]?[0-9]{1,2})?"
_ISO_DAY: Final = "[0-9]{4}-[0-9]{2}-[0-9]{2}"
_ISO_TIME: Final = rf"{_ISO_DAY}[T ][0-9]{{2}}:[0-9]{{2}}:[0-9]{{2}}(?:\.[0-9]{{1,6}})?"
_LOCAL: Final = pa.timestamp("us")
_UTC: Final = pa.timestamp("us", "UTC")
TEXT: Final = Form("text", "text", ".*", lambda texts: texts)
INTEGER: Final = Form("int", "number", "0|-?[1-9][0-9]{0,17}", _cast_to(pa.int64()))
FLOAT: Final = Form(
    "float",
    "number",
    rf"-?(?:{_WHOLE})(?:\.[0-9]+)?{_EXPONENT}",
    _cast_to(pa.float64()),
    POINT,
    widens=INTEGER,
)
_BOOLEAN: Final = Form("bool", "boolean", "true|false|TRUE|FALSE|True|False", _cast_to(pa.bool_()))
_DATE: Final = Form("date", "date", _ISO_DAY, _cast_to(pa.date32()))
_TIME: Final = Form("time", "time", _ISO_TIME, _cast_to(_LOCAL))
_UTC_TIME: Final = Form("utc", "time", _ISO_TIME + "(?:Z|[+-][0-9]{2}:[0-9]{2})", _cast_to(_UTC))
PLAIN_FORMS: Final = (INTEGER, FLOAT, _BOOLEAN, _DATE, _TIME, _UTC_TIME)


def _plain_numbers(texts: pa.Array, decimal: str) -> pa.Array:
    """Rewrites numbers such as ``(1.234,50 €)`` as ``-1234.50``."""
    thousands = "," if decimal == POINT else "."
    texts = pc.replace_substring_regex(texts, f"[{thousands}'’+){SPACES}{SYMBOLS}]", "")
    if pc.match_substring_regex(texts, "^[−(]|-$").true_count:
        texts = pc.replace_substring_regex(texts, "^[−(](.*)|^(.*)-$", r"-\1\2")
    return pc.replace_substring(texts, ",", ".") if decimal == COMMA else texts


def _localized(decimal: str, has_fraction: bool, widens: Form) -> Form:
    """The format of numbers with thousands separators, a currency sign, or an unusual minus."""
    sign, thousands = (r"\.", ",") if decimal == POINT else (",", ".")
    group = f"[{thousands}'’{SPACES}][0-9]{{3}}"
    whole = f"(?:{_WHOLE}|[1-9][0-9]{{0,2}}(?:{group}){{1,5}})"
    fraction = f"{whole}?{sign}[0-9]+"
    digits = f"(?:{whole}|{fraction}){_EXPONENT}" if has_fraction else whole
    before, after = f"(?:[{SYMBOLS}][{SPACES}]?)?", f"(?:[{SPACES}]?[{SYMBOLS}])?"
    amount = before + digits + after
    pattern = rf"[-−]?{amount}|{before}[-−]{digits}|\({amount}\)|{before}{digits}-{after}"
    if has_fraction:  # Without a fraction, a plus sign begins a phone number.
        pattern += rf"|\+{before}{fraction}{after}"
    # Spaces and points also group the digits of phone numbers and IP addresses, and parentheses
    # also number footnotes. So at least one value must be none of these.
    proof = f"[-−]?(?:[0-9]+|[0-9]{{1,2}}(?:{group}){{1,2}})|.*(?:{sign}|[,'’eE{SYMBOLS}]).*"
    arrow_type = pa.float64() if has_fraction else pa.int64()

    def read(texts: pa.Array) -> pa.Array:
        return _plain_numbers(texts, decimal).cast(arrow_type)

    return Form(f"{arrow_type} {decimal}", "number", pattern, read, decimal, proof, widens)


def _exact_numbers(texts: pa.Array, decimal: str) -> pa.Array:
    """Numbers as decimals, or as text if they have more digits than those hold."""
    numbers = _plain_numbers(texts, decimal)
    scale = pc.max(pc.binary_length(pc.replace_substring_regex(numbers, r"^[^.]*\.?", ""))).as_py()
    try:
        return numbers.cast(pa.decimal128(38, scale or 0))
    except pa.ArrowInvalid:
        return numbers


def _integers_or_texts(texts: pa.Array) -> pa.Array:
    is_text = pc.invert(pc.match_substring_regex(texts, f"^(?:{INTEGER.pattern})$"))
    quoted = pa.array(map(orjson.dumps, texts.filter(is_text).to_pylist()), pa.string())
    return pa.ExtensionArray.from_storage(pa.json_(), pc.replace_with_mask(texts, is_text, quoted))


EXACT_NUMBERS: Final = {
    decimal: Form(f"exact {decimal}", "number", "", partial(_exact_numbers, decimal=decimal))
    for decimal in (POINT, COMMA)
}
INTEGER_OR_TEXT: Final = Form("int or text", "text", ".*", _integers_or_texts)
"""For text in a column that had integers in earlier files. Its integers must equal those."""
WHOLE_FLOAT: Final = Form(
    "whole float",
    "number",
    r"(?:0|-?[1-9][0-9]{0,14})\.0",
    lambda texts: pc.utf8_slice_codeunits(texts, 0, -2).cast(pa.int64()),
)
"""How pandas writes integers beside a missing value. No two of these are the same integer."""
KEY_TIME: Final = replace(_TIME, pattern=f"{_ISO_DAY} [0-9]{{2}}:[0-9]{{2}}:[0-9]{{2}}")
"""The only ISO notation in which a time is the same key as its text."""
_CLOCK: Final = (
    f"(?:,? +|T){DIRECTIVES['H']}:{DIRECTIVES['M']}"
    rf"(?::{DIRECTIVES['S']}(?:[.,]{DIRECTIVES['f']})?)?(?:[{SPACES}]?{DIRECTIVES['p']})?"
)


def dated(date_format: str, assumes: str = "", proof: str = "", clock: str = "") -> Form:
    """The format of a strptime string. ``clock`` is the pattern of a time that follows the date."""
    pattern = date_pattern(date_format) + clock
    kind = "time" if "<H>" in pattern else "date"
    read = partial(_parse_dates, pattern=pattern)
    return Form(f"{date_format}{' clock' if clock else ''}", kind, pattern, read, assumes, proof)


def _parse_dates(texts: pa.Array, pattern: str) -> pa.Array:
    """Rewrites the groups of a pattern as ISO 8601. Arrow's strptime would accept 31 February."""
    groups = pc.extract_regex(texts, f"^{pattern}$")
    parts = dict(zip(groups.type.names, groups.flatten(), strict=True))
    join = pc.binary_join_element_wise
    if "y" in parts:
        parts["Y"] = join(
            pc.if_else(pc.greater_equal(parts["y"], "69"), "19", "20"), parts["y"], ""
        )
    if "b" in parts:
        month = pc.index_in(pc.ascii_lower(parts["b"]), pa.array(MONTHS))
        parts["m"] = pc.add(month, 1).cast(pa.string())
    month, day, hour, minute, second = (pc.utf8_lpad(parts.get(n, ""), 2, "0") for n in "mdHMS")
    date = join(parts["Y"], month, day, "-")
    if "H" not in parts:
        return date.cast(pa.date32())
    if "p" in parts:
        is_invalid = pc.and_(pc.not_equal(parts["p"], ""), pc.greater(hour, "12"))
        hour = pc.if_else(is_invalid, "99", hours_of_day(hour, parts["p"]))
    second = join(second, pc.utf8_rpad(parts.get("f", ""), 6, "0"), ".")
    return join(date, join(hour, minute, second, ":"), " ").cast(_LOCAL)


def _in_utc(texts: pa.Array) -> pa.Array:
    """Parses times that have a UTC offset, in notations close to ISO 8601."""
    texts = pc.replace_substring_regex(texts, " ?(?:Z|UTC|GMT)$", "Z")
    texts = pc.replace_substring_regex(texts, " ([+-])", r"\1")
    return pc.replace_substring(texts, ",", ".").cast(_UTC)


def _from_days(texts: pa.Array) -> pa.Array:
    """Parses the days since 1899-12-30, which spreadsheets write for a date without its format."""
    since_1970 = pc.multiply(pc.subtract(texts.cast(pa.float64()), 25_569), 86_400_000)
    return pc.round(since_1970).cast(pa.int64()).cast(pa.timestamp("ms")).cast(_LOCAL)


_ZONED: Final = (
    f"{_ISO_DAY}[T ][0-9]{{2}}:[0-9]{{2}}(?::[0-9]{{2}}(?:[.,][0-9]{{1,6}})?)?"
    " ?(?:Z|UTC|GMT|[+-][0-9]{2}:?[0-9]{2})"
)
_TRUE: Final = "WAHR|VRAI|VERDADERO|VERO|VERDADEIRO|WAAR"
"""As spreadsheets write it in German, French, Spanish, Italian, Portuguese and Dutch."""
_DATES: Final = (
    ("%d.%m.%Y", DAY, ""),
    ("%d/%m/%Y", DAY, ""),
    ("%m/%d/%Y", MONTH, ""),
    ("%d-%m-%Y", DAY, ""),
    ("%m-%d-%Y", MONTH, ""),
    ("%d.%m.%y", DAY, r"(?:.*\.)?0[1-9]\..*"),  # Versions such as 1.12.10 have no leading zeros.
    ("%d/%m/%y", DAY, ""),
    ("%m/%d/%y", MONTH, ""),
    ("%Y/%m/%d", "", ""),
    ("%Y.%m.%d", "", ""),
    ("%d %b %Y", "", ""),
    ("%d-%b-%Y", "", ""),
    ("%b %d, %Y", "", ""),
)
FORMS: Final = (
    *PLAIN_FORMS,
    _localized(POINT, has_fraction=False, widens=INTEGER),
    _localized(COMMA, has_fraction=False, widens=INTEGER),
    _localized(POINT, has_fraction=True, widens=FLOAT),
    _localized(COMMA, has_fraction=True, widens=INTEGER),
    *(dated(*date, clock) for date in _DATES for clock in ("", _CLOCK)),
    replace(dated("%Y-%m-%d"), widens=_DATE),
    replace(dated("%Y-%m-%d", clock=_CLOCK), widens=_TIME),
    Form("zoned", "time", _ZONED, _in_utc, widens=_UTC_TIME),
    Form(
        "translated bool",
        "boolean",
        f"{_TRUE}|FALSCH|FAUX|FALSO|ONWAAR",
        partial(pc.match_substring_regex, pattern=f"^(?:{_TRUE})$"),
    ),
    # This notation keeps spreadsheets from converting a code to a number.
    Form(
        "formula",
        "text",
        r'="[^"\x00]*"',
        lambda t: pc.replace_substring_regex(t, '^ *="|" *$', ""),
    ),
)
"""All formats that are detected, in order of preference."""
SERIAL_DATES: Final = (
    Form("days", "date", "[2-6][0-9]{4}", lambda texts: _from_days(texts).cast(pa.date32())),
    Form("days and time", "time", r"[2-6][0-9]{4}(?:\.[0-9]{1,12})?", _from_days),
)
"""These are read as numbers, unless the option ``types`` says otherwise."""
ISO_TIMES: Final = {_TIME.name, _UTC_TIME.name, "zoned", "%Y-%m-%d clock"}
_UNDETECTED: Final = (TEXT, INTEGER_OR_TEXT, WHOLE_FLOAT, *EXACT_NUMBERS.values(), *SERIAL_DATES)
_BY_NAME: Final = {form.name: form for form in (*FORMS, *_UNDETECTED)}


def form_named(name: str) -> Form:
    """The format with this name. One that is not known comes from the option ``dates``."""
    return _BY_NAME.get(name) or dated(name)


def trimmed(cells: pa.Array) -> pa.Array:
    """The cells without the spaces around them."""
    has_spaces = b" " in bytes(cells.buffers()[2] or b"")  # This is much faster than trimming.
    return pc.ascii_trim(cells, " ") if has_spaces else cells


def read_column(cells: pa.Array, form: Form) -> pa.Array:
    """Parses the cells of a column, all of which have this format or mean NULL."""
    if form.kind == "text":
        return form.read(cells)
    texts = trimmed(cells)
    is_null = pc.is_in(texts, NULLS)
    return form.read(pc.if_else(is_null, None, texts) if is_null.true_count else texts)
