"""String functions."""

import re
from typing import Final

from aggregator.postgres import printing
from aggregator.postgres.calls import Call, Rules, concatenate_strings, constant_of, string, unless
from aggregator.values.value import Value
from alder.common_errors import invalid, unsupported

RULES: Final = Rules()
_SPECIFIER: Final = re.compile(r"%(?:([1-9]\d{0,3})\$)?(-?)(\d{0,3})(.?)|[^%]+")
_QUOTED: Final = (
    r"CASE WHEN contains(a0, '\') THEN 'E''' ELSE '''' END "
    r"|| replace(replace(a0, '''', ''''''), '\', '\\') || ''''"
)
_FORMATS: Final = {"s": "coalesce(a0, '')", "L": f"coalesce({_QUOTED}, 'NULL')"}
_SUBSTRING: Final = unless(
    "a2 < 0 AND a0 IS NOT NULL AND a1 IS NOT NULL",
    "the length of a substring must not be negative",
    "CASE WHEN a1 > 0 THEN substring(a0, a1, a2) WHEN a1 + a2 IS NOT NULL "
    "THEN left(a0, greatest(a1 + a2 - 1, 0)) END",
)


@RULES.of("||(TEXT, any)", "||(any, TEXT)")
def _concatenation(call: Call, *values: Value) -> Value:
    return call.native(*(printing.text(call, one) for one in values))


@RULES.of("concat concat_ws(any, ...)")
def _concat(call: Call, *values: Value) -> Value:
    return call.native(*(printing.output(call, one) for one in values))


@RULES.of("format(TEXT, any, ...)")
def _format(call: Call, pattern: Value, *values: Value) -> Value:
    parts, position = [], 0
    for found in _SPECIFIER.finditer(call.constant(pattern, "format")):
        number, left, width, letter = found.groups()
        if letter is None or found[0] == "%%":
            parts.append(string(letter or found[0]))
            continue
        if letter not in _FORMATS:
            raise unsupported(f"format supports %s, %L and %%, but not {found[0]}")
        position = int(number or position + 1)
        if position > len(values):
            raise invalid("format has too few arguments for its pattern")
        text = call.sql(_FORMATS[letter], printing.output(call, values[position - 1]))
        padded = f"{'r' if left else 'l'}pad(a0, greatest(len(a0), {width})::INTEGER, ' ')"
        parts.append(call.sql(padded, text) if width else text)
    return concatenate_strings(parts)


@RULES.of("substring substr(TEXT, INT)", "substring substr(TEXT, INT, INT)")
def _substring(call: Call, text: Value, *bounds: Value) -> Value:
    if all((constant_of(one) or "").isdecimal() for one in bounds):
        return call.native(text, *bounds)
    # DuckDB counts a negative start from the end.
    to_end = "substring(a0, CASE WHEN a1 < 1 THEN 1 ELSE a1 END)"
    return call.sql(_SUBSTRING if len(bounds) > 1 else to_end, text, *bounds)


RULES.add(
    {
        "btrim(TEXT)": "trim(a0, ' ')",
        "ltrim(TEXT)": "ltrim(a0, ' ')",
        "rtrim(TEXT)": "rtrim(a0, ' ')",
        "btrim(TEXT, TEXT)": "trim(a0, a1)",
        "lpad(TEXT, INT)": "lpad(a0, a1::INTEGER, ' ')",
        "rpad(TEXT, INT)": "rpad(a0, a1::INTEGER, ' ')",
        "octet_length(TEXT)": "strlen(a0)::INTEGER",
        "octet_length length(bytea)": "octet_length(a0)::INTEGER",
        "split_part(TEXT, TEXT, INT)": unless(
            "a2 = 0 AND a0 || a1 IS NOT NULL",
            "the position of split_part must not be zero",
            "CASE WHEN a0 || a1 || a2 IS NULL THEN NULL WHEN a1 <> '' THEN split_part(a0, a1, a2) "
            "WHEN abs(a2) = 1 THEN a0 ELSE '' END",
        ),
        "initcap(TEXT)": (
            r"array_to_string(list_transform(regexp_extract_all(a0, '[\pL\pN]+|[^\pL\pN]+'), "
            "lambda __lp: upper(__lp[1]) || lower(__lp[2:])), '')"
        ),
    }
)
