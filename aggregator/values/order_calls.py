"""Rules for ``median``, the quantiles, ``greatest`` and ``least``.

They order mixed values as numbers if any of them is one, and else as strings.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    nested,
    ordering,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.bounds import find_mismatch
from aggregator.values.calls import Call, Rules, by_signature, unless_null
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

RULES: Final = Rules()
_BETWEEN: Final = (
    "CASE WHEN a3 IS NULL AND a1 <> a2 THEN strftime(a2, '%Y-%m-%dT%H:%M:%S.%fZ') ELSE a0 END"
)


def number_if_mixed(context: Context, value: Value) -> Value:
    """A mixed value as a number; any other value as it is."""
    return coercions.to(context, value, types.NUMBER) if value.kind is Kind.MIXED else value


@RULES.register("median quantile_disc")
def _quantile(context: Context, call: Call) -> Value:
    call = call.having(*_unless_numbers(context, call.arguments[:1]))
    value, *fractions = call.arguments
    found = _quantile_of_one_kind(context, call)
    if not (_has_numbers_and_strings(value) and (string := coercions.sent_string(value))):
        return found
    marks = found.node
    if text_times.has_numbers(context.spellings(value.type.origins)):
        # Strings count as numbers only beside numbers, as in `max`.
        mark = tree.when(tree.disjunction(coercions.number_tests(value)), tree.integer(1))
        marks = call.build([Value(mark, types.BIGINT), *fractions])
    has_number = tree.operation("IS NOT NULL", marks)
    of_strings = _quantile_of_one_kind(context, call.having(string))
    return _number_or_string(context, call, has_number, found, of_strings)


def _has_numbers_and_strings(value: Value) -> bool:
    known = value.type
    is_stored = value.kind is Kind.MIXED and bool(known.stored or (known.wide and value.subtree))
    return is_stored and known.may_hold(Kind.NUMBER) and known.may_hold(Kind.TEXT)


def _number_or_string(
    context: Context, call: Call, has_number: Expression, number: Value, string: Value
) -> Value:
    """The result of a call that orders numbers if it gets any, and else strings."""
    number = replace(number, node=tree.when(has_number, number.node))
    string = Value(tree.when(tree.operation("NOT", has_number), string.node), string.type)
    message = _only_strings_message(call)
    if number.kind is not Kind.LIST:
        message = context.refusal_of_mixed(call.name, call.arguments, message)
    if message:
        return Value(unless_null(number.node, string.node, message), number.type)
    return coercions.either(context, Value(number.node, number.type), string)


def _quantile_of_one_kind(context: Context, call: Call) -> Value:
    value = call.arguments[0]
    is_exact = call.name != "median" and value.kind is Kind.MIXED
    if is_exact and wide_numbers.is_wide(context, value.type):
        value = wide_numbers.as_numbers(context, value)
    else:
        value = number_if_mixed(context, value)
    if call.name == "median" and value.kind is Kind.NUMBER:
        value = _interpolable(value)
    key, unpack = ordering.pack_sort_key(context, value)
    node = call.build([key, *call.arguments[1:]])
    if _has_no_schema(call.arguments[0]):
        lengths = Value(tree.function("strlen", coercions.text(call.arguments[0])), types.BIGINT)
        node = _unless_only_strings(call, node, call.build([lengths, *call.arguments[1:]]))
    if any(one.kind is Kind.LIST for one in call.arguments[1:]):
        return context.mapped(Value(node, types.list_of(key.type)), unpack)
    found = unpack(
        Value(node, key.type if key.kind is Kind.TEXT else replace(key.type, sql=sql_types.UNKNOWN))
    )
    if call.name == "median" and value.kind is Kind.TEXT:
        return _median_time(context, call, found)
    return found


def _interpolable(value: Value) -> Value:
    """A number in a type whose median may have a fraction. That of a decimal is rounded."""
    if sql_types.BIGINT in value.parts and value.type.sql.is_decimal:
        return Value(tree.cast(value.node, sql_types.HUGEINT), types.HUGEINT)
    return Value(value.node, replace(value.type, has_integers=False))


@RULES.register("quantile_cont")
def _interpolates_quantile(context: Context, call: Call) -> Value:
    value = call.arguments[0]
    return by_signature(
        context, call.having(_interpolable(value)) if value.kind is Kind.NUMBER else call
    )


def _median_time(context: Context, call: Call, lower: Value) -> Value:
    """If all strings are times, their median lies between the middle two. It is still a string."""
    value = call.arguments[0]
    if not text_times.has_times(context.spellings(value.type.origins)):
        return lower
    with context.unchecked():
        time, least = (
            time_zones.strip_conversion(coercions.time(context, one)) for one in (value, lower)
        )
    no_time = Value(
        fill_template("CASE WHEN a0 IS NULL THEN strlen(a1) END", time.node, value.node),
        types.BIGINT,
    )
    middle, others = (call.build([one]) for one in (time, no_time))
    node = fill_template(_BETWEEN, lower.node, least.node, middle, others)
    return Value(node, lower.type.with_origins(types.UNKNOWN_ORIGIN))


def _unless_numbers(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """Mixed values in their own type, if they are times, strings, booleans or integer members."""
    values = [_without_numbers(context, one) for one in values]
    kinds = {one.type.ordered.kind for one in values} - {Kind.NULL}
    are_integers = all(one.type.scalar in {sql_types.UNKNOWN, sql_types.BIGINT} for one in values)
    is_typed = kinds in ({Kind.TEXT}, {Kind.BOOLEAN}) or (kinds == {Kind.NUMBER} and are_integers)
    return [coercions.narrow_type(one) for one in values] if is_typed else values


def _without_numbers(context: Context, value: Value) -> Value:
    if not value.type.stored or value.type.may_hold(Kind.NUMBER):
        return value
    if value.type.may_hold(Kind.TIME):
        return coercions.time(context, value)
    return (value.type.may_hold(Kind.TEXT) and coercions.sent_string(value)) or value


def _has_no_schema(value: Value) -> bool:
    """True for JSON of which no schema says that it has numbers or strings."""
    known = value.type
    if (
        known.kind is not Kind.MIXED
        or value.parts
        or known.scalar
        or _has_numbers_and_strings(value)
    ):
        return False
    return text_times.ANY in known.origins or known.schema is not None


def _unless_only_strings(call: Call, result: Expression, any_value: Expression) -> Expression:
    """Fails if there were values but no number, since the user then meant to order strings."""
    return unless_null(result, any_value, _only_strings_message(call))


def _only_strings_message(call: Call) -> str:
    return (
        f"{call.describe()} orders mixed values as numbers, and found none; to order strings or "
        "times, cast them, as in CAST(value AS VARCHAR) or CAST(value AS TIMESTAMP)"
    )


@RULES.register("greatest least")
def _one_of(context: Context, call: Call) -> Value:
    first, *others = call.arguments
    are_flexible = all(map(coercions.is_flexible, call.arguments))
    is_mixed = are_flexible and any(map(_has_numbers_and_strings, call.arguments))
    found = (_pick_number_or_string if is_mixed else _pick_one)(context, call)
    for other in others:
        for pair in ((first, other), (other, first)):
            if problem := find_mismatch(context, *pair):
                found = Value(context.check(found.node, problem), found.type)
    return found


def _pick_number_or_string(context: Context, call: Call) -> Value:
    """Compares as numbers in the rows where an argument is one, and else as strings."""
    values = call.arguments
    is_wide = any(wide_numbers.is_wide(context, one.type) for one in values)
    numbers = [
        wide_numbers.as_numbers(context, one)
        if is_wide
        else coercions.to(context, one, types.NUMBER)
        for one in values
    ]
    strings = [_keeping_origins(context, one, types.TEXT) for one in values]
    tests = [test for one in values for test in coercions.number_tests(one)]
    each = (_pick_one(context, call.having(*own)) for own in (numbers, strings))
    return _number_or_string(context, call, tree.disjunction(tests), *each)


def _pick_one(context: Context, call: Call) -> Value:
    values = _unless_numbers(context, call.arguments)
    kinds = {one.kind for one in values} - {Kind.NULL, Kind.MIXED}
    if kinds & {Kind.NUMBER, Kind.TIME} or any(one.kind is Kind.MIXED for one in values):
        kinds = kinds - {Kind.TEXT} or kinds
        target = next(one.type for one in values if one.kind in kinds) if len(kinds) == 1 else None
        if target is None or target.kind is Kind.NUMBER:
            target = types.NUMBER
        is_wide = target.kind is Kind.NUMBER and any(
            coercions.is_flexible(one) and wide_numbers.is_wide(context, one.type) for one in values
        )
        values = [
            wide_numbers.as_numbers(context, one)
            if is_wide and coercions.is_flexible(one)
            else _keeping_origins(context, one, target)
            for one in values
        ]
    nodes, common = nested.unify_values(context, values)
    pairs = [ordering.pack_sort_key(context, Value(one, common)) for one in nodes]
    keys = [key for key, _ in pairs]
    found = pairs[0][1](Value(call.build(keys), keys[0].type))
    if all(map(_has_no_schema, call.arguments)):
        present = tree.first_of([one.node for one in call.arguments])
        return Value(_unless_only_strings(call, found.node, present), found.type)
    return found


def _keeping_origins(context: Context, value: Value, target: Type) -> Value:
    found = coercions.to(context, value, target)
    if found.kind is Kind.TEXT and value.kind is Kind.MIXED:
        return Value(found.node, found.type.with_origins(value.type.origins))
    return found
