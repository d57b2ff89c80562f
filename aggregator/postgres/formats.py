"""The format patterns of ``to_char``, ``to_timestamp`` and ``to_date``."""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Final

from aggregator.postgres import numbers, times
from aggregator.postgres.calls import Call, Rules, concatenate_strings, string
from aggregator.values import time_zones, types
from aggregator.values.value import Value
from alder.common_errors import unsupported

RULES: Final = Rules()
_NUMBERS: Final = {
    "YYYY": "%Y", "YY": "%y", "MM": "%m", "DDD": "%j", "DD": "%d", "HH24": "%H", "HH12": "%I",
    "HH": "%I", "MI": "%M", "SS": "%S", "MS": "%g", "US": "%f", "FF3": "%g", "FF6": "%f",
    "IYYY": "%G", "IW": "%V", "ID": "%u",
}  # fmt: skip
_WORDS: Final = {"MONTH": "%B", "MON": "%b", "DAY": "%A", "DY": "%a", "AM": "%p", "PM": "%p"}
_HOURS: Final = "printf('%+03d', timezone_hour(a1))"
_MINUTES: Final = "printf('%02d', abs(timezone_minute(a1)))"
_COMPUTED: Final = {
    "Q": "quarter(a0)::VARCHAR",
    "D": "(dayofweek(a0) + 1)::VARCHAR",
    "W": "((day(a0) + 6) // 7)::VARCHAR",
    "WW": "printf('%02d', (dayofyear(a0) + 6) // 7)",
    "TZH": _HOURS,
    "TZM": _MINUTES,
    "OF": f"{_HOURS} || replace(':' || {_MINUTES}, ':00', '')",
}
_REFUSED: Final = (
    "Y,YYY YYY Y IYY IY IDDD I SSSS FF1 FF2 FF4 FF5 TZ CC J RM BC AD B.C. A.D. A.M. P.M. FX TM"
)
_NAMES: Final = sorted([*_NUMBERS, *_WORDS, *_COMPUTED, *_REFUSED.split()], key=len, reverse=True)
_SPELLINGS: Final = "|".join(
    re.escape(spelled)
    for name in _NAMES
    for spelled in (
        name,
        name.lower(),
        *([name.title()] if name[1:] != "M" and name in _WORDS else []),
    )
)
_PIECE: Final = re.compile(
    rf'(FM|fm)?((?:{_SPELLINGS})(?:TH|th)?)|"((?:[^"\\]|\\.)*)"?|(\\"|.)', re.S
)
_PARSED: Final = {**_NUMBERS, **_WORDS, "TZH": "%z"}
del _PARSED["YY"]  # DuckDB chooses another century for 69.
_NUMBER_FORMAT: Final = re.compile(r"(FM)?([90]+|[90]{1,3}(?:[,G][90]{3})+)(?:[.D]([90]+))?(%?)")


def _pieces(pattern: str) -> Iterator[tuple[str, bool, str]]:
    """Yields each field with its FM flag, or else literal text in the notation of strftime."""
    for found in _PIECE.finditer(pattern):
        text = re.sub(r"\\(.)", r"\1", found[3] or found[4] or "")
        yield found[2] or "", bool(found[1]), text.replace("%", "%%")


def _refusal(call: Call, field: str) -> Exception:
    return unsupported(
        f"the pattern {field} of {call.name} is not supported; put plain text in double quotes"
    )


@RULES.of("to_char(DATETIME, TEXT)")
def _time_to_char(call: Call, value: Value, pattern: Value) -> Value:
    local = times.local(call, value)
    zoned = call.cast(value, types.TIMESTAMPTZ.sql) if call.type_of(value) == "date" else value
    pieces = [
        _field(call, field, fill, local, zoned) if field else text
        for field, fill, text in _pieces(call.constant(pattern, "format"))
    ]
    parts: list[Value] = []
    for is_code, group in groupby(pieces, lambda one: isinstance(one, str)):
        if is_code:
            parts.append(call.sql("strftime(a0, a1)", local, string("".join(map(str, group)))))
        else:
            parts += (one for one in group if isinstance(one, Value))
    return parts[0] if len(parts) == 1 else call.sql("nullif(a0, '')", concatenate_strings(parts))


def _field(call: Call, field: str, fill: bool, local: Value, zoned: Value) -> Value | str:
    """A field as a code of strftime if there is one, or else as an expression."""
    name = field.upper()
    if name in _NUMBERS and (not fill or _NUMBERS[name] in {"%g", "%f"}):
        return _NUMBERS[name]
    if name in _WORDS:
        template = f"strftime(a0, '{_WORDS[name]}')"
        if not field.istitle():
            template = f"{'upper' if field.isupper() else 'lower'}({template})"
        if name in {"MONTH", "DAY"} and not fill:
            template = f"printf('%-9s', {template})"
    elif name in _NUMBERS:
        template = f"strftime(a0, '{_NUMBERS[name]}')::INTEGER::VARCHAR"
    elif name in _COMPUTED and not fill:
        template = _COMPUTED[name]
    else:
        raise _refusal(call, "FM" * fill + field)
    return call.sql(template, local, zoned)


@RULES.of("to_timestamp to_date(TEXT, TEXT)")
def _parsed_time(call: Call, text: Value, pattern: Value) -> Value:
    codes = ""
    for field, _, literal in _pieces(re.sub("TZH:?TZM", "TZH", call.constant(pattern, "format"))):
        if field and field.upper() not in _PARSED:
            raise _refusal(call, field)
        codes += _PARSED[field.upper()] if field else literal
    if "%Y" not in codes and "%G" not in codes:
        raise unsupported(f"the format of {call.name} must have a year; add YYYY")
    parsed = call.sql("strptime(a0, a1)", text, string(codes))
    if call.name == "to_date":
        return call.cast(parsed, "DATE")
    if call.context.evaluator.zone:
        return call.cast(parsed, types.TIMESTAMPTZ.sql)
    return time_zones.from_utc(parsed) if call.context.zone else call.cast(parsed, "TIMESTAMP")


@RULES.of("to_char(number, TEXT)")
def _number_to_char(call: Call, value: Value, pattern: Value) -> Value:
    written = call.constant(pattern, "format").upper()
    found = _NUMBER_FORMAT.fullmatch(written)
    if found is None or len(written) > numbers.SCALE_MAX:
        raise unsupported(
            "to_char supports only number formats like FM999,990.00, of up to 18 characters"
        )
    fill, whole, fraction, suffix = found.groups("")
    digits, scale = re.sub(r"\D", "", whole), len(fraction)
    if call.type_of(value).startswith("float"):
        text = call.sql(f"printf('%.{scale}f', a0)", value)
    else:
        text = call.sql(f"a0::{numbers.decimal(scale)}::VARCHAR", value)
    own = "ltrim(split_part(a0, '.', 1), '-0')"
    shown = (
        f"lpad({own}, greatest(len({own}), {len(digits.lstrip('9')) or int(not scale)})::INT, '0')"
    )
    if digits != whole:
        shown = rf"ltrim(reverse(regexp_replace(reverse({shown}), '\d\d\d', '\0,', 'g')), ',')"
    if scale:
        optional = scale - len(fraction.rstrip("9")) if fill else 0
        shown += f" || '.' || regexp_replace(split_part(a0, '.', 2), '0{{0,{optional}}}$', '')"
        shown = rf"regexp_replace({shown}, '^\.$', '0.')"
    overflow = re.sub(r"\d", "#", whole.replace("G", ",") + "." * bool(scale) + fraction)
    template = (
        "CASE WHEN starts_with(a0, '-') THEN '-' ELSE '' END || "
        f"CASE WHEN len({own}) > {len(digits)} THEN '{overflow}' ELSE {shown} END"
    )
    return call.sql(
        f"printf('%{'' if fill else len(overflow) + 1}s', {template}) || '{suffix}'", text
    )
