"""Keeps integers and decimals exact in a field that also has floats or strings.

Such a field is computed as DOUBLE. But a row's result must not depend on what other rows hold, so
the value also has *exact forms*: the same expression over its integers alone, and over its
decimals. They are built only where the difference shows, as in ``//``, a cast, or a write.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Final

from aggregator.statement import templates
from aggregator.statement.templates import fill_template
from aggregator.values import types
from aggregator.values.context import Context
from aggregator.values.types import Kind, named_type
from aggregator.values.value import Exact, Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

Build = Callable[[Sequence[Value]], Expression]
ARITHMETIC: Final = frozenset({"+", "-", "*", "%", "//", "@", "abs", "round", "trunc", "sum"})
"""Functions that give an integer for integers, and a decimal for decimals."""
_MAY_OVERFLOW: Final = frozenset({"+", "-", "*", "@", "abs"})
_BIGINT_DIGITS: Final = 19
_OF_WHOLE: Final = "CASE WHEN a0 = trunc(a0) THEN try_cast(a0 AS BIGINT) END"
_OF_TEXT: Final = (
    "CASE WHEN regexp_full_match(a0, '[+-]?[0-9]+([.]0*)?') "
    "THEN try_cast(split_part(a0, '.', 1) AS HUGEINT) END"
)
_OF_JSON: Final = (
    r"""try_cast(regexp_extract(a0::JSON::VARCHAR, '^"?([+-]?\d+)((\.0*)?")?$', 1) AS HUGEINT)"""
)
"""A string that is a whole number counts as an integer, but a float does not."""
_WHOLE_QUOTIENT: Final = (
    "CASE WHEN a0 = trunc(a0) AND a1 = trunc(a1) THEN trunc(a0 // a1) ELSE a0 // a1 END"
)
_IS_LEFT_OUT: Final = "CASE WHEN a0 IS NULL AND a1 IS NOT NULL THEN 1 END"


def of_value(value: Value, reads_text: bool = False) -> Exact | None:
    """The exact forms of a value; None if it has none, or if its own type is exact enough.

    ``reads_text``: the value is used as a number, so its strings may be integers too.
    """
    known = value.type
    lacks_strings = reads_text and value.kind is Kind.MIXED and not known.numeric
    if value.exact and (value.exact.has_decimals or not lacks_strings):
        return value.exact
    if value.parts:
        return _of_parts(value, reads_text)
    if known.sql == sql_types.LONG_INTEGER and known.integers is not None:
        return Exact(lambda: [_cast(value, sql_types.HUGEINT)], is_complete=True)
    if known.has_integers:
        # After GROUP BY or UNION, 12 and 12.0 are one value.
        return Exact(lambda: [Value(fill_template(_OF_WHOLE, value.node), types.BIGINT)])
    if known.kind is Kind.MIXED or (reads_text and known.kind is Kind.TEXT):
        template = _OF_JSON if known.kind is Kind.MIXED else _OF_TEXT
        return Exact(
            lambda: [Value(fill_template(template, value.node), types.HUGEINT)],
            is_wide=bool(value.exact and value.exact.is_wide),
        )
    return None


def of_json(json: Expression, decimals: Mapping[SqlType, Expression]) -> Exact | None:
    """The exact forms of a field that is read as JSON, but also has columns of decimals."""
    integers = {sql_types.HUGEINT: fill_template(_OF_JSON, json)}
    exact = _of_parts(Value(json, types.JSON, {**decimals, **integers}), reads_text=False)
    return exact and replace(exact, is_complete=False)


def _of_parts(value: Value, reads_text: bool) -> Exact | None:
    parts = [Value(node, named_type(sql)) for sql, node in value.parts.items()]
    exact = [one for one in parts if one.type.sql.is_exact]
    is_complete = exact == parts
    scale = max((one.type.sql.scale for one in exact), default=0)
    digits = scale + max((_whole_digits(one.type.sql) for one in exact), default=0)
    if reads_text and (strings := value.parts.get(sql_types.VARCHAR)):
        exact.append(Value(fill_template(_OF_TEXT, strings), types.HUGEINT))

    def read() -> list[Value]:
        forms = []
        if integers := [one for one in exact if not one.type.sql.scale]:
            is_narrow = all(one.type.sql == sql_types.BIGINT for one in integers)
            forms.append(_first(integers, sql_types.BIGINT if is_narrow else sql_types.HUGEINT))
        if scale:
            precision = min(digits, sql_types.DIGITS_MAX) if is_complete else sql_types.DIGITS_MAX
            forms.append(_first(exact, sql_types.decimal(precision, scale)))
        return forms

    fits = not scale or digits <= sql_types.DIGITS_MAX
    return Exact(read, is_complete and fits, has_decimals=scale > 0) if exact else None


def _whole_digits(sql: SqlType) -> int:
    if sql.is_decimal:
        return sql.whole_digits
    return _BIGINT_DIGITS if sql.bits <= 64 else sql_types.DIGITS_MAX


def _cast(value: Value, sql: SqlType) -> Value:
    is_same = value.type.sql == sql
    return value if is_same else Value(templates.cast(value.node, sql, True), named_type(sql))


def _first(values: Sequence[Value], sql: SqlType) -> Value:
    return Value(tree.first_of([_cast(one, sql).node for one in values]), named_type(sql))


def _at_levels(context: Context, value: Value) -> tuple[Value | None, Value | None]:
    """A number where it is an integer, and where it is an integer or a decimal."""
    if exact := of_value(value):
        forms = exact.read()
    elif value.kind is Kind.NUMBER and (sql := context.sql_type(value)).is_exact:
        forms = [Value(value.node, named_type(sql))]
    else:
        forms = []
    if not forms:
        return None, None
    return forms[0] if forms[0].type.sql.is_integer else None, forms[-1]


def as_bigint(context: Context, value: Value) -> Value | None:
    """A number where it is an integer of up to 64 bits; None if it never is."""
    integer = _at_levels(context, value)[0]
    return integer and _cast(integer, sql_types.BIGINT)


def _at_each_level(context: Context, values: Sequence[Value]) -> list[list[Value]]:
    """The arguments of a call as integers, and then as decimals, as far as all have that form."""
    levels = dict.fromkeys(zip(*(_at_levels(context, one) for one in values), strict=True))
    return [[one for one in level if one] for level in levels if all(level)]


def of_arithmetic(
    context: Context, name: str, arguments: Sequence[Value], build: Build
) -> Exact | None:
    """The exact forms of a call of one of the functions :data:`ARITHMETIC`."""
    each = [of_value(one) for one in arguments]
    if not any(each) or any(one.kind is not Kind.NUMBER for one in arguments):
        return None
    others = [one for one, own in zip(arguments, each, strict=True) if not own]
    if any(one.type.sql.is_float for one in others):
        return None

    def compute(first: Value, *rest: Value) -> Value:
        if name in _MAY_OVERFLOW and all(one.type.sql.is_integer for one in (first, *rest)):
            first = _cast(first, sql_types.HUGEINT)
        elif name in _MAY_OVERFLOW and first.type.sql.is_decimal:
            first = _cast(first, sql_types.decimal(sql_types.DIGITS_MAX, first.type.sql.scale))
        node = build([first, *rest])
        known = context.engine_type(node)
        if name == "*" and not is_complete and known.sql.is_exact:
            # A product that is too large for its exact type is left to the DOUBLE.
            limit = f"1e{sql_types.DIGITS_MAX - known.sql.scale}"
            fits = fill_template(
                f"abs(a0::DOUBLE * a1::DOUBLE) < {limit}", first.node, rest[0].node
            )
            node = tree.when(fits, node)
        # The sum of some integers and some decimals has no integer form.
        if name == "sum" and not (is_complete and first.type.sql.is_decimal == has_decimals):
            marks = Value(fill_template(_IS_LEFT_OUT, first.node, arguments[0].node), types.BIGINT)
            node = tree.when(tree.operation("IS NULL", build([marks])), node)
        return Value(node, known)

    @cache
    def read() -> list[Value]:
        forms = [compute(*level) for level in _at_each_level(context, arguments)]
        return [one for one in forms if one.type.sql.is_exact]

    is_complete = all(one.is_complete for one in each if one)
    has_decimals = any(one.has_decimals for one in each if one)
    is_inexact = any(one.is_inexact for one in each if one) or any(
        context.sql_type(one).scale for one in others
    )
    is_wide = any(one.is_wide for one in each if one)
    return Exact(read, is_complete, has_decimals, is_wide, is_inexact)


def without_noise(context: Context, value: Value) -> Value:
    """The nearest DOUBLE, for a comparison or a rounding: 3 * 0.1 is not above 0.3."""
    if not (value.exact and value.exact.is_inexact and context.sql_type(value).is_float):
        return value
    return settled(context, value, replace(value.exact, is_inexact=False), must_differ=True)


def of_unrepeatable(
    context: Context, result: Value, arguments: Sequence[Value], is_division: bool
) -> Value:
    """Arithmetic with a subquery or a volatile function, in which whole numbers are integers."""
    if not all(of_value(one) or context.sql_type(one).is_integer for one in arguments):
        return result
    if not is_division:
        return Value(result.node, replace(result.type, has_integers=True))
    node = fill_template(_WHOLE_QUOTIENT, *(one.node for one in arguments))
    return Value(node, replace(types.DOUBLE, has_integers=True))


def of_choice(context: Context, values: Sequence[Value], build: Build) -> Exact | None:
    """The exact forms of a CASE or COALESCE, which ``build`` makes from its possible results."""
    each = [of_value(one) for one in values if one.kind is Kind.NUMBER or one.parts]
    if not any(each):
        return None

    @cache
    def read() -> list[Value]:
        forms: list[Value] = []
        for level in zip(*(_at_levels(context, one) for one in values), strict=True):
            if any(level) and not (forms and all(not one or one.type.sql.bits for one in level)):
                nodes = [one.node if one else tree.NULL for one in level]
                marks = [
                    fill_template("CASE WHEN a1 IS NOT NULL THEN a0 IS NOT NULL END", *pair)
                    for pair in zip(nodes, (one.node for one in values), strict=True)
                ]
                chosen, is_exact = (
                    build([Value(one, types.OTHER) for one in own]) for own in (nodes, marks)
                )
                own = context.engine_type(tree.first_of(nodes))
                forms.append(Value(tree.when(is_exact, chosen), own))
        return [one for one in forms if one.type.sql.is_exact]

    known = [one for one in each if one]
    return Exact(read, False, any(one.has_decimals for one in known), any(o.is_wide for o in known))


def of_pick(context: Context, result: Value, values: Sequence[Value], build: Build) -> Exact:
    """The exact form of a DOUBLE that a function such as ``max`` or ``lag`` picks from values."""

    def read() -> list[Value]:
        nothing = Value(tree.cast(tree.NULL, sql_types.BIGINT), types.BIGINT)
        picked = build([_at_levels(context, one)[0] or nothing for one in values])
        node = fill_template("CASE WHEN a0 = a1 THEN a0 END", picked, result.node)
        return [_cast(Value(node, types.NUMBER), sql_types.HUGEINT)]

    return Exact(read)


def per_form(value: Value, convert: Callable[[Value], Expression]) -> Expression:
    """Converts each number from its exact form if it has one, and else from its own type."""
    exact, plain = of_value(value), replace(value.type, has_integers=False, integers=None)
    found = convert(Value(value.node, plain))
    for form in reversed(exact.read() if exact else ()):
        template = "CASE WHEN a0 IS NOT NULL THEN a1 ELSE a2 END"
        found = fill_template(template, form.node, convert(form), found)
    return found


def settled(context: Context, result: Value, exact: Exact, must_differ: bool = False) -> Value:
    """A computed number with its exact forms, in a type that does not round them.

    ``result`` was computed as DOUBLE. It keeps that type unless it has stored decimals, or integers
    beyond 2^53. ``must_differ``: it is wrong even for small integers.
    """
    is_rounded = exact.has_decimals or exact.is_wide
    if not ((is_rounded or must_differ) and (forms := exact.read())):
        known = replace(result.type, has_integers=not exact.has_decimals)
        return Value(result.node, known, exact=exact)
    for form in forms:
        context.measure(form.node)
    is_total = exact.is_complete and forms[-1].type.sql.is_decimal >= exact.has_decimals
    if is_rounded and is_total:
        return Value(forms[-1].node, forms[-1].type, exact=exact)
    if exact.is_wide:
        parts, earlier = {}, list[Expression]()
        for one in (*forms, _cast(result, sql_types.DOUBLE)):
            is_left = tree.conjunction([tree.operation("IS NULL", own) for own in earlier])
            parts[one.type.sql] = tree.when(is_left, one.node) if is_left else one.node
            earlier.append(one.node)
        node = tree.first_of([tree.function("to_json", one) for one in earlier])
        return Value(node, types.WIDE_NUMBERS, parts, exact=exact)
    doubles = [tree.cast(one.node, sql_types.DOUBLE) for one in forms]
    known = replace(types.DOUBLE, has_integers=not exact.has_decimals)
    return Value(tree.first_of([*doubles, result.node]), known, exact=exact)
