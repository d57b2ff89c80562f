"""Arithmetic, and PostgreSQL's type ``numeric``.

A computed ``numeric`` is a DECIMAL with at most 20 digits before the point and 18 after it. DuckDB
rounds silently where two decimals have no common type of 38 digits, and these always have one.
A stored column can have more places. Its sums and whole multiples keep them, and so its type.
"""

import re
from dataclasses import replace
from typing import Final

from aggregator.postgres.calls import Call, Rules, constant_of, unless
from aggregator.values import types
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.syntax import tree

WHOLE_DIGITS: Final = 20
SCALE_MAX: Final = 18
NUMERIC: Final = "DECIMAL(38,18)"
"""The type for a number whose scale is not known. It is printed without trailing zeros."""
RULES: Final = Rules()
_IN_64_BITS: Final = 18
_DIGITS: Final = {"SMALLINT": 5, "INTEGER": 10, "BIGINT": 19}
_INTEGER: Final = r"\s*[+-]?[0-9]+\s*"
_LONG_PRODUCT: Final = (
    f"(trunc(a0) * a1 + (a0 - trunc(a0)) * trunc(a1) "
    f"+ ((a0 - trunc(a0)) * (a1 - trunc(a1)))::{NUMERIC})::{NUMERIC}"
)
"""With 36 digits after the point, only the product of the fractions fits a DECIMAL."""
_LOGARITHM: Final = "a0 <= 0", "cannot take the logarithm of zero or of a negative number"
_FLOAT_FUNCTIONS: Final = {
    "sqrt": unless("a0 < 0", "cannot take the square root of a negative number", "sqrt(a0)"),
    "ln": unless(*_LOGARITHM, "ln(a0)"),
    "log": unless(*_LOGARITHM, "log10(a0)"),
    "log10": unless(*_LOGARITHM, "log10(a0)"),
    "exp": unless("a0 > 709.78 AND isfinite(a0)", "the result of exp is out of range", "exp(a0)"),
}
_POWER: Final = unless(
    "isfinite(a0) AND isfinite(a1) AND NOT isfinite(pow(a0, a1))",
    "the power is undefined or out of range",
    "pow(a0, a1)",
)
_BUCKET: Final = unless(
    "a3 <= 0 OR a1 = a2",
    "width_bucket needs different bounds and a count above zero",
    "CASE WHEN (a0 < a1 AND a1 < a2) OR (a0 > a1 AND a1 > a2) THEN 0 * a3 "
    "WHEN (a0 >= a2 AND a1 < a2) OR (a0 <= a2 AND a1 > a2) THEN a3 + 1 "
    "ELSE floor(a3 * (a0 - a1) / (a2 - a1))::INTEGER + 1 END",
)


def decimal(scale: int) -> str:
    """The type of a computed number with this scale."""
    scale = min(max(scale, 0), SCALE_MAX)
    return sql_types.decimal(WHOLE_DIGITS + scale, scale)


def _digits(call: Call, value: Value) -> tuple[int, int]:
    """The digits that an exact number can have before the point, and its scale."""
    sql = call.sql_type(value)
    return sql.whole_digits if sql.precision else _DIGITS.get(sql, 38), sql.scale


def as_numeric(call: Call, value: Value) -> Value:
    """Any number as ``numeric``. As in PostgreSQL, a float keeps only its reliable digits."""
    if digits := {"float4": 6, "float8": 15}.get(call.type_of(value)):
        return call.sql(f"printf('%.{digits}g', a0)::{NUMERIC}", value)
    whole, scale = _digits(call, value)
    fits = call.type_of(value) == "numeric" and whole <= WHOLE_DIGITS and scale <= SCALE_MAX
    return value if fits else call.cast(value, decimal(scale))


def of_integer(call: Call, value: Value) -> Value:
    """A BIGINT as ``numeric``. Wide decimals are slow, so time buckets are computed from it."""
    return replace(call.cast(value, decimal(0)), source=value, ratio=(value, 1))


def parse_number(call: Call, text: Value, sql_type: str) -> Value:
    """A string as a number. Unlike in DuckDB, an integer can't have a fraction."""
    known = constant_of(text) or ""
    if sql_type == NUMERIC and (found := re.fullmatch(r"[+-]?\d*\.?(\d*)", known)) and known:
        return call.cast(text, decimal(len(found[1])))
    if not SqlType(sql_type).is_integer or re.fullmatch(_INTEGER, known):
        return call.cast(text, sql_type)
    checked = unless("regexp_matches(a0, '[._eExXbB]')", "a string is not a valid integer", "a0")
    return call.sql(f"({checked})::{sql_type}", text)


def _typed_like(call: Call, literal: Value, other: Value) -> Value:
    is_numeric = call.type_of(other) == "numeric"
    return parse_number(call, literal, NUMERIC if is_numeric else other.type.sql)


@RULES.of("+ - * / % mod(number, number|unknown|null)", "+ - * / % mod(unknown|null, number)")
@RULES.of("& | #(int, int)", "#(int, unknown|null)", "#(unknown|null, int)")
def _arithmetic(call: Call, left: Value, right: Value) -> Value:
    if left.kind is not types.Kind.NUMBER:
        left = _typed_like(call, left, right)
    if right.kind is not types.Kind.NUMBER:
        right = _typed_like(call, right, left)
    given = {call.type_of(left), call.type_of(right)}
    sign = {"/": "//", "mod": "%"}.get(call.name, call.name)
    if given & {"float4", "float8"}:
        result = "FLOAT" if given == {"float4"} else "DOUBLE"
    elif "numeric" in given:
        return _of_decimals(call, sign, left, right)
    else:
        result = "BIGINT" if "int8" in given else "INTEGER" if "int4" in given else "SMALLINT"
    # DuckDB gives a literal the type of the other side, however narrow that is.
    if all(one.type.sql != result or constant_of(one) for one in (left, right)):
        left, right = call.cast(left, result), call.cast(right, result)
    if sign == "#":
        return call.sql("xor(a0, a1)", left, right)
    if sign == "//" and result == "DOUBLE" and re.search("[1-9]", constant_of(right) or ""):
        sign = "/"
    return Value(tree.operator(sign, left.node, right.node), types.named_type(result))


def _of_decimals(call: Call, sign: str, left: Value, right: Value) -> Value:
    text = constant_of(right) or ""
    factor = int(text) if text.isdecimal() and len(text) < _DIGITS["INTEGER"] else 0
    if sign == "//":
        ratio = (left.ratio[0], left.ratio[1] * factor) if left.ratio and factor else None
        return replace(quotient(call, left, right), ratio=ratio)
    if left.source and left.source.type.sql == sql_types.BIGINT and factor:
        return of_integer(call, call.sql(f"a0 {sign} a1", left.source, right))
    (whole, scale), (other_whole, other_scale) = _digits(call, left), _digits(call, right)
    if sign == "*":
        whole, result_scale = whole + other_whole, scale + other_scale
    else:
        whole, result_scale = max(whole, other_whole) + 1, max(scale, other_scale)
    if whole + result_scale <= _IN_64_BITS:
        return call.sql(f"a0 {sign} a1", left, right)
    if result_scale == max(scale, other_scale) > SCALE_MAX:
        places = (scale, other_scale) if sign == "*" else (result_scale, result_scale)
        left, right = map(
            call.cast, (left, right), (f"DECIMAL(38,{one})" for one in places), strict=True
        )
        return call.sql(f"(a0 {sign} a1)::DECIMAL(38,{result_scale})", left, right)
    if sign == "*" and result_scale > SCALE_MAX:
        return call.sql(_LONG_PRODUCT, call.cast(left, NUMERIC), call.cast(right, NUMERIC))
    left, right = call.cast(left, decimal(scale)), call.cast(right, decimal(other_scale))
    return call.sql(f"(a0 {sign} a1)::{decimal(result_scale)}", left, right)


def quotient(call: Call, left: Value, right: Value) -> Value:
    """Divides exact numbers: to 18 places if DuckDB can, or else to 15 significant digits."""
    if re.fullmatch(r"-?\d+\.0*", constant_of(right) or ""):
        right = call.cast(right, decimal(0))
    if _digits(call, left)[0] > WHOLE_DIGITS:
        left = as_numeric(call, left)
    if _digits(call, left)[0] + _digits(call, right)[1] <= WHOLE_DIGITS:
        return call.sql(f"decimal_division(a0, a1, {SCALE_MAX})::{NUMERIC}", left, right)
    return as_numeric(call, call.sql("a0::DOUBLE // a1::DOUBLE", left, right))


@RULES.of("/(mixed|text, number|mixed|text)", "/(number, mixed|text)")
def _divides_coerced(call: Call, left: Value, right: Value) -> Value:
    return call.native(left, right, name="//")


@RULES.of("div(exact, exact)")
def _whole_quotient(call: Call, left: Value, right: Value) -> Value:
    multiple = _of_decimals(call, "-", left, _of_decimals(call, "%", left, right))
    return call.cast(quotient(call, multiple, right), decimal(0))


@RULES.of("round trunc(exact, INT)")
def _rounded(call: Call, value: Value, places: Value) -> Value:
    text = constant_of(places)
    result = NUMERIC if text is None else decimal(int(text))
    wide = call.cast(value, decimal(_digits(call, value)[1]))
    return call.sql(f"{call.name}(a0, a1::INTEGER)::{result}", wide, places)


@RULES.of("round trunc floor ceil ceiling sign(NUMBER)")
def _whole(call: Call, value: Value) -> Value:
    if call.name == "floor" and value.ratio and value.ratio[1] < 10**_IN_64_BITS:
        integer, divisor = value.ratio
        return of_integer(
            call, call.sql(f"a0 // {divisor} - (a0 % {divisor} < 0)::BIGINT", integer)
        )
    if call.type_of(value) == "numeric":
        return call.sql(f"{call.name}(a0)::{decimal(0)}", as_numeric(call, value))
    template = "round_even(a0, 0)" if call.name == "round" else f"{call.name}(a0)"
    return call.cast(call.sql(template, call.cast(value, "DOUBLE")), "DOUBLE")


@RULES.of("sqrt ln log log10 exp(NUMBER)", "^ power pow(NUMBER, NUMBER)")
def _irrational(call: Call, *values: Value) -> Value:
    floats = (call.cast(one, "DOUBLE") for one in values)
    result = call.sql(_FLOAT_FUNCTIONS.get(call.name, _POWER), *floats)
    given = set(map(call.type_of, values))
    is_numeric = "numeric" in given and not given & {"float4", "float8"}
    return as_numeric(call, result) if is_numeric else result


@RULES.of("log(exact, exact)")
def _logarithm(call: Call, *values: Value) -> Value:
    logarithms = (call.sql(_FLOAT_FUNCTIONS["ln"], one) for one in values)
    return as_numeric(call, call.sql("a1 // a0", *logarithms))


@RULES.of("sum(int2|int4|float4|numeric)")
def _sum(call: Call, value: Value) -> Value:
    total, given = call.native(value), call.type_of(value)
    if given == "numeric":
        return total if _digits(call, value)[1] > SCALE_MAX else as_numeric(call, total)
    return call.cast(total, "FLOAT" if given == "float4" else "BIGINT")


@RULES.of("avg(exact)")
def _average(call: Call, value: Value) -> Value:
    total, count = (call.native(value, name=name) for name in ("sum", "count"))
    # The sum may have more digits than a quotient can, so its whole part is divided first.
    whole = "(trunc(a0)::HUGEINT // a1)" if _digits(call, value)[1] else "(a0::HUGEINT // a1)"
    rest = f"decimal_division((a0 - {whole} * a1)::{NUMERIC}, a1, {SCALE_MAX})"
    return call.sql(f"({whole}::{NUMERIC} + {rest})::{NUMERIC}", total, count)


@RULES.of("stddev stddev_pop stddev_samp variance var_pop var_samp(exact)")
def _statistic(call: Call, value: Value) -> Value:
    return as_numeric(call, call.native(value))


@RULES.of(
    "ntile(any)",
    "length char_length character_length bit_length(TEXT)",
    "strpos position(TEXT, TEXT)",
)
def _int4(call: Call, *values: Value) -> Value:
    return call.cast(call.native(*values), "INTEGER")


RULES.add(
    {
        "#(INT, INT)": "xor(a0, a1)",
        "|/(NUMBER)": _FLOAT_FUNCTIONS["sqrt"],
        "||/(NUMBER)": "cbrt(a0)",
        "width_bucket(NUMBER, NUMBER, NUMBER, INT)": f"({_BUCKET})::INTEGER",
        "to_hex(int4)": "lower(to_hex(a0 & 4294967295))",
        "to_hex(int8)": "lower(to_hex(a0))",
        "<continuous>(number)": "a0::DOUBLE",
        "<continuous>(any)": "a0",
    }
)
