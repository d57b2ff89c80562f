"""Keeps numbers apart that a DOUBLE would round to the same value, such as 64-bit ids.

Numbers of different types, and numbers in strings, are compared as DOUBLE. Rounding never reverses
an order, so that is exact except for ties. Where a tie may hide different numbers, they are
compared by a *key*: the DOUBLE, then the whole integer if it is *wide*, which is 2^53 or more in
magnitude. Leaves report which fields have wide integers, so other fields are compared directly.
"""

from collections.abc import Sequence
from dataclasses import replace
from decimal import Decimal
from typing import Final

from aggregator.statement import memberships, templates
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.common_errors import over_limit
from alder_common.catalog.members import ELEMENTS, OTHER
from alder_common.sql import text_times
from alder_common.sql.integer_widths import WIDE_MIN, numbers_path
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Cast, Expression, Or

DOUBLE_BITS: Final = 53
_LONGEST: Final = frozenset({"UHUGEINT", "BIGNUM"})
_DIGITS_MAX: Final = 4_300
"""As in Python. Converting longer integers takes quadratic time."""
_DECIMAL_END: Final = 10**38
KINDS: Final = frozenset({Kind.NUMBER, Kind.TEXT, Kind.MIXED})
_INTEGER_KEY: Final = Type(Kind.NUMBER, wide=True)
_DECIMAL_KEY: Final = Type(Kind.NUMBER, sql_types.DECIMAL, wide=True)
"""Its keys have a third term, for fractions with more digits than a DOUBLE has."""

_IS_NARROW: Final = f"abs(a0) < {WIDE_MIN}"
_INTEGER: Final = f"CASE WHEN {_IS_NARROW} THEN 0::BIGNUM WHEN a0 IS NOT NULL THEN a1 END"
_OF_NUMBER: Final = "coalesce(try_cast(a0 AS BIGNUM), 0::BIGNUM)"
OF_DECIMAL: Final = "try_cast(split_part(a0::VARCHAR, '.', 1) AS BIGNUM)"
_OF_TEXT: Final = r"try_cast(regexp_extract(a0, '^\s*([+-]?\d+)(\.0*)?\s*$', 1) AS BIGNUM)"
_OF_JSON: Final = (
    r"""try_cast(regexp_extract(a0::VARCHAR, '^"?\s*([+-]?\d+)(\.0*\s*"|\s*"?)$', 1) AS BIGNUM)"""
)
"""A JSON number with a point is a float, whose digits are not those of its exact value."""
_FRACTION: Final = (
    f"CASE WHEN abs(a0::DOUBLE) < {WIDE_MIN} THEN try_cast(a0::VARCHAR AS DECIMAL(38,22)) "
    "WHEN a0 IS NOT NULL THEN coalesce(try_cast((a0 % 1)::VARCHAR AS DECIMAL(38,22)), 0) END"
)
_JSON_FRACTION: Final = f"CASE WHEN {_IS_NARROW} THEN try_cast(a1::VARCHAR AS DECIMAL(38,22)) END"
_IF_WIDE: Final = (
    f"CASE WHEN strlen(a0) > 15 AND abs(try_cast(a0 AS DOUBLE)) >= {WIDE_MIN} "
    "AND NOT regexp_matches(a0, '[eE]') THEN a1 END"
)
_OF_KEY: Final = (
    "CASE WHEN a0['i'] = 0::BIGNUM "
    "OR (abs(a0['d']) > 1e19 AND a0['i'] = try_cast(a0['d'] AS BIGNUM)) THEN a0['d']::VARIANT "
    "ELSE coalesce(try_cast(a0['i']::VARCHAR AS BIGINT)::VARIANT, a0['i']::VARIANT) END"
)


def constant(node: Expression) -> Decimal | None:
    """The exact value of a number literal or a float parameter; None for other expressions."""
    is_cast = isinstance(node, Cast) and node.type.name == "DOUBLE"
    kind, text = tree.literal(node.child if isinstance(node, Cast) and is_cast else node) or (
        "",
        "",
    )
    number = coercions.spelled_number(text) if is_cast or kind in {"INTEGER", "NUMERIC"} else None
    if number is None:
        return None
    return Decimal(float(number) if is_cast or "e" in number.lower() else number)


def is_small(node: Expression) -> bool:
    """True for a constant, or a list of constants, that no wide integer is rounded to."""
    if isinstance(node, Placeholder):
        return node.kind in {"INTEGER", "NUMERIC"}
    if memberships.is_list(node):
        return all(map(is_small, tree.arguments(node)))
    kind, text = tree.literal(node) or ("", "")
    if kind == "INTEGER" and len(text) <= sql_types.DOUBLE_DIGITS:
        return True  # An IN list may have many thousands of these.
    number = constant(node)
    return number is not None and abs(number) < WIDE_MIN


def operands(context: Context, left: Value, right: Value) -> tuple[Value, Value]:
    """Two values whose types say enough about their numbers for :func:`comparison_type`."""
    if not {left.type.innermost.kind, right.type.innermost.kind} <= KINDS:
        return left, right
    if is_small(left.node) or is_small(right.node):
        return _as_constant(left), _as_constant(right)
    return size_numbers(context, left), size_numbers(context, right)


def _as_constant(value: Value) -> Value:
    return replace(value, type=value.type.holding(frozenset())) if is_small(value.node) else value


def size_numbers(context: Context, value: Value) -> Value:
    """A number, or a list of numbers, with its SQL type."""
    kind, text = tree.literal(value.node) or ("", "")
    if kind == "INTEGER" and len(text) > _DIGITS_MAX:
        raise over_limit(f"an integer has more than {_DIGITS_MAX} digits; compare it as a string")
    if kind == "INTEGER" and Decimal(text).copy_abs() >= _DECIMAL_END:
        return replace(value, type=types.named_type("BIGNUM"))
    inner = value.type.innermost
    if inner.kind is not Kind.NUMBER or inner.sql:
        return value
    sql = context.engine_type(value.node).sql
    if not sql:
        return value
    sized = types.named_type(sql).holding(inner.integers)
    return replace(value, type=replace(sized, is_from_real=True) if inner.is_from_real else sized)


def comparison_type(context: Context, left: Type, right: Type) -> Type | None:
    """The type whose keys compare two sides as numbers; None if DuckDB's comparison is exact."""
    both = left, right = left.typed, right.typed
    if left.decimals or right.decimals:
        return _DECIMAL_KEY
    names = {one.sql for one in both}
    if left.kind is right.kind is Kind.NUMBER:
        has_integers = any(one.is_integer for one in names)
        # DuckDB would round these to a common type, or fail to cast them.
        if len(names) > 1 and (names & _LONGEST or ("FLOAT" in names and has_integers)):
            return _INTEGER_KEY
        if left.sql.is_float == right.sql.is_float:
            return None
    if any(map(is_short, both)) or any(is_narrow(context, one) for one in both):
        return None
    return _INTEGER_KEY if any(may_be_rounded(context, one) for one in both) else None


def is_short(known: Type) -> bool:
    """True for numbers that are below 2^53 whatever the documents hold."""
    if known.sql.precision and known.sql.whole_digits <= sql_types.DOUBLE_DIGITS:
        return True
    return 0 < known.sql.bits < 64 or (known.kind is Kind.NUMBER and known.integers == frozenset())


def is_narrow(context: Context, known: Type) -> bool:
    """True for numbers that are all below 2^53, by their type or by what leaves report."""
    is_number = known.kind is Kind.NUMBER
    return is_short(known) or (is_number and context.has_wide_integers(known) is False)


def may_be_rounded(context: Context, known: Type) -> bool:
    """False if all numbers among the values, also those in strings, are exact as DOUBLE."""
    if known.kind is Kind.NUMBER:
        return not known.sql.is_float
    if known.kind is not Kind.MIXED:
        return known.kind is Kind.TEXT
    if known.wide or known.decimals:
        return True
    if known.schema and known.schema.is_member and known.tags and OTHER not in known.tags:
        strings = frozenset(one for one in known.origins if isinstance(one, tuple))
        return bool(known.alternatives) or text_times.has_numbers(context.spellings(strings))
    return context.has_wide_integers(known) is not False


def own_type(context: Context, known: Type) -> Type | None:
    """The type whose keys order mixed values as numbers; None if their DOUBLE does."""
    if not may_be_rounded(context, known):
        return None
    return _DECIMAL_KEY if known.decimals else _INTEGER_KEY


def has_keys(target: Type) -> bool:
    """True if numbers anywhere inside the values of a comparison type need their keys."""
    inner = target.innermost
    if inner.kind is Kind.STRUCT:
        return any(map(has_keys, inner.fields().values()))
    return inner.kind is Kind.NUMBER and inner.wide


def meet_floats(context: Context, values: Sequence[Value]) -> bool:
    """True if one type for all operands of IN or BETWEEN could round two integers among them."""
    large = [one for one in values if one.kind is Kind.NUMBER and not is_small(one.node)]
    if len(large) < 2 or not any(is_float(context, one) for one in values):
        return False
    return sum(not is_float(context, one) for one in large) > 1


def terms(value: Value, target: Type) -> list[Expression]:
    """The terms of a number's key, which are all NULL if the value is no number."""
    each = (_terms(one, target.sql == _DECIMAL_KEY.sql) for one in _parts(value))
    return [tree.first_of(list(nodes)) for nodes in zip(*each, strict=True)]


def _parts(value: Value) -> list[Value]:
    """The stored columns that may hold a value's numbers; the value itself if it has none."""
    value = coercions.narrow_type(value)
    parts = [Value(one, types.named_type(sql)) for sql, one in value.parts.items()]
    return [one for one in parts if one.kind in {Kind.NUMBER, Kind.TEXT}] or [value]


def _terms(value: Value, with_fraction: bool) -> list[Expression]:
    is_exact = value.kind is Kind.NUMBER and not value.type.sql.is_float
    double = coercions.number(value)
    if value.kind is Kind.NUMBER:
        # Equal decimals of different scales become the same DOUBLE only by way of their text.
        is_long = value.type.sql in {"", *_LONGEST} or value.type.sql.is_long_fraction
        double = tree.cast(tree.cast(double, "VARCHAR") if is_long else double, "DOUBLE")
        is_decimal = is_exact and not value.type.sql.is_integer
        integer = fill_template(OF_DECIMAL if is_decimal else _OF_NUMBER, value.node)
    else:
        is_text = value.kind is Kind.TEXT
        digits = (
            fill_template(_OF_TEXT, value.node)
            if is_text
            else fill_template(_OF_JSON, coercions.json(value))
        )
        integer = tree.first_of([digits, fill_template(_OF_NUMBER, double)])
    found = [double, fill_template(_INTEGER, double, integer)]
    if not with_fraction:
        return found
    fraction = fill_template(_FRACTION, value.node if is_exact else double)
    if value.type.decimals:
        fraction = tree.first_of(
            [fill_template(_JSON_FRACTION, double, coercions.json(value)), fraction]
        )
    return [*found, fraction]


def key(context: Context, value: Value, target: Type) -> Value:
    """The key of a number as one expression."""

    def packed(one: Value) -> Value:
        nodes = terms(one, target)
        fields = ", ".join(f"{name} := a{at}" for at, name in enumerate("dif"[: len(nodes)]))
        template = f"CASE WHEN a0 IS NOT NULL THEN struct_pack({fields}) END"
        return Value(fill_template(template, *nodes), types.OTHER)

    if coercions.can_repeat(value.node):
        context.measure(value.node)
        return packed(value)
    listed = Value(tree.function("list_value", value.node), types.list_of(value.type))
    return Value(fill_template("a0[1]", context.mapped(listed, packed).node), types.OTHER)


def compare_keys(
    context: Context, operator: str, left: Value, right: Value, target: Type
) -> Expression:
    """Compares keys term by term, so that DuckDB can join by the first and often stop there."""
    if not coercions.can_repeat(left.node, right.node):
        return tree.comparison(operator, *(key(context, one, target).node for one in (left, right)))
    context.measure(left.node)
    context.measure(right.node)
    *first, last = zip(terms(left, target), terms(right, target), strict=True)
    found = tree.comparison(operator, *last)
    strict = {"<=": "<", ">=": ">"}.get(operator, operator)
    for pair in reversed(first):
        if operator not in {"=", "IS NOT DISTINCT FROM"}:
            found = Or((tree.comparison(strict, *pair), found))
        if operator not in {"<>", "IS DISTINCT FROM"}:
            weak = strict + "=" * (strict in {"<", ">"})
            found = And((tree.comparison(weak, *pair), found))
    return found


def among(context: Context, value: Value, options: Sequence[Value]) -> Expression | None:
    """``value IN (options)`` for options that are numbers; None if each must be compared alone."""
    small = [one.node for one in options if is_small(one.node)]
    others = [one for one in options if not is_small(one.node)]
    if value.type.decimals:
        return None
    if not others:
        return tree.one_of(coercions.number(value), small)
    wide = [constant(one.node) for one in others]
    integers = [tree.integer(int(one)) for one in wide if one and one == int(one)]
    if len(integers) < len(wide) or not coercions.can_repeat(value.node):
        return None
    value = size_numbers(context, value)
    is_exact = value.kind is Kind.NUMBER and not value.type.sql.is_float
    if is_exact and all(one and abs(one) < _DECIMAL_END for one in wide):
        if not any(is_float(context, one) for one in options):
            return tree.one_of(value.node, [one.node for one in options])
        # One float in the list would make DuckDB compare all of it as DOUBLE.
        double, found = value.node, tree.one_of(value.node, integers)
    else:
        double, integer = terms(value, _INTEGER_KEY)
        found = tree.one_of(integer, [tree.cast(one, "BIGNUM") for one in integers])
    return tree.disjunction([tree.one_of(double, small), found]) if small else found


def is_wide(context: Context, known: Type) -> bool:
    """True if some of the values are known to be wide integers."""
    sources = known.schema.sources if known.schema and known.schema.is_member else ()
    # Elements also have this tag if the field has lists of scalars.
    if OTHER in known.tags and any(not path.endswith(ELEMENTS) for _, path in sources):
        return True
    return known.wide or context.has_wide_integers(known) is True


def has_wide_forms(context: Context, value: Value) -> bool:
    """True if some values are known to be wide integers that were sent as numbers."""
    known = value.type
    if known.integers:
        known = known.holding(frozenset(one for one in known.integers if numbers_path(one[1])))
    is_stored_long = value.type.sql == sql_types.LONG_INTEGER and known.integers is not None
    return is_stored_long or (value.kind is Kind.MIXED and is_wide(context, known))


def has_wide_values(context: Context, value: Value) -> bool:
    """Like :func:`has_wide_forms`, and also for integers in strings."""
    is_text = value.kind in {Kind.TEXT, Kind.MIXED}
    return has_wide_forms(context, value) or (is_text and is_wide(context, value.type))


def refuse_rounding(context: Context, values: Sequence[Value]) -> None:
    """Refuses a use of wide integers as DOUBLE in which their last digits matter."""
    for value in values:
        if _is_read_as_double(value) and is_wide(context, value.type):
            context.refuse(_rounding_message(context, value))


def check_rounding(context: Context, result: Value, arguments: Sequence[Value]) -> Value:
    """Like :func:`refuse_rounding`, but fails only on the rows that have a wide integer."""
    for value in filter(_is_read_as_double, arguments):
        is_unknown = value.kind is Kind.TEXT and context.has_wide_integers(value.type) is None
        if is_unknown or is_wide(context, value.type):
            message = tree.string(_rounding_message(context, value))
            problem = fill_template(_IF_WIDE, coercions.text(value), message)
            result = replace(result, node=context.check(result.node, problem))
    return result


def _is_read_as_double(value: Value) -> bool:
    return coercions.is_flexible(value) and value.type.scalar != sql_types.BIGINT


def _rounding_message(context: Context, value: Value) -> str:
    name = context.label(value) or "value"
    return (
        f"{name} has strings or mixed types, so it is read as DOUBLE, which would round its "
        f"integers beyond 2^53; to keep their digits, write TRY_CAST({name} AS HUGEINT)"
    )


def is_float(context: Context, value: Value) -> bool:
    """True for a DOUBLE or FLOAT, or a list of them."""
    kind, text = tree.literal(value.node) or ("", "")
    if kind or value.kind is Kind.NULL:
        return kind == "NUMERIC" and "e" in text.lower()
    return size_numbers(context, value).type.innermost.typed.sql.is_float


def convert_exactly(context: Context, value: Value, target: Type) -> Value | None:
    """The value in a numeric type, where that has it exactly; None if DuckDB's cast is enough."""
    value = size_numbers(context, value)
    known = value.kind in KINDS and comparison_type(context, value.type, target)
    if not known or not coercions.can_repeat(value.node):
        return None
    double, integer, *_ = terms(value, known)
    text = fill_template(
        f"CASE WHEN {_IS_NARROW} THEN a0::VARCHAR ELSE a1::VARCHAR END", double, integer
    )
    cast = Value(templates.cast(text, target.sql, attempt=True), target)
    return Value(tree.when(compare_keys(context, "=", value, cast, known), cast.node), target)


def as_numbers(context: Context, value: Value) -> Value:
    """A string or mixed value where it is a number or parses as one, with all its digits."""
    node = fill_template(_OF_KEY, key(context, value, _INTEGER_KEY).node)
    sent = [coercions.sent_number(value).node] * (value.kind is Kind.MIXED)
    return Value(tree.first_of([*sent, tree.cast(node, "JSON")]), types.WIDE_NUMBERS)
