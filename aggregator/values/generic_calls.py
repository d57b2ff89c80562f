"""Rules for the functions that take values of any type.

DuckDB's catalog does not say what such a function does with a value. Each rule here does: the
function passes the value on, prints it, tests it for equality, or depends on its order. The rules
for lists and structs are in :mod:`aggregator.values.nested_calls`.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Final

from aggregator.statement import instants
from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    dates,
    exact_numbers,
    extremes,
    nested,
    nested_calls,
    ordering,
    time_calls,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.bounds import find_mismatch
from aggregator.values.calls import Call, Rules, by_signature, finish_call, unless_null
from aggregator.values.context import Context, element_example, transformed
from aggregator.values.signatures import overloads
from aggregator.values.types import Kind, Type
from aggregator.values.value import Elements, Value
from alder.catalog import sql_types
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Case, Expression, When

_INTERVAL_PARTS: Final = (
    "year(a0) * 12 + month(a0)",
    "day(a0)",
    "hour(a0) * 3600000000 + minute(a0) * 60000000 + microsecond(a0)",
)
"""DuckDB can't add up intervals, so their three parts are summed."""
_INTERVAL: Final = "to_months(a0::INTEGER) + to_days(a1::INTEGER) + to_microseconds(a2::BIGINT)"
_RULES: Final = Rules(nested_calls.RULES)
_PLACEHOLDER: Final = re.compile(r"%%|\{\{|%[-+ #0-9.]*l*(\w)|\{[^{}]*?(\w?)\}")
_BETWEEN: Final = (
    "CASE WHEN a3 IS NULL AND a1 <> a2 THEN strftime(a2, '%Y-%m-%dT%H:%M:%S.%fZ') ELSE a0 END"
)
_PICKS: Final = frozenset(
    {"any_value", "first", "last", "first_value", "last_value", "nth_value", "lag", "lead", "mode"}
    | {"min", "max", "arg_min", "arg_max", "quantile_disc", "greatest", "least"}
)
"""Functions that return one of the values that they get."""
_KEY_COUNTS: Final = frozenset({"count", "approx_count_distinct", "entropy", "hash"})


def canonical_name(name: str) -> str:
    """The name of the function that ``name`` is an alias of, or else ``name``."""
    known = overloads().get(name)
    return (known[0].alias_of or name) if known else name


@_RULES.register("typeof")
def _names_type(context: Context, call: Call) -> Value:
    return by_signature(context, call.having(nested.with_own_types(context, call.arguments[0])))


def coerce_call(context: Context, call: Call) -> Value:
    """The call with coerced arguments, and its type. Raises AlderError(WRONG_TYPE)."""
    rule, arguments_min = _RULES.get(call.name, (time_calls.coerce_call, 0))
    result = (rule if len(call.arguments) >= arguments_min else by_signature)(context, call)
    if (
        call.name not in _PICKS
        or result.kind is not Kind.NUMBER
        or result.type.sql.is_integer
        or result.exact
    ):
        return result
    if call.distinct or not coercions.can_repeat(result.node):
        return result
    values = call.arguments if call.name in {"greatest", "least"} else call.arguments[:1]
    if not any(map(exact_numbers.of_value, values)):
        return result

    def pick(forms: Sequence[Value]) -> Expression:
        return rule(context, call.having(*forms)).node

    return replace(result, exact=exact_numbers.of_pick(context, result, values, pick))


def _first(context: Context, call: Call) -> Value:
    """The first argument, as its group key if the call has DISTINCT."""
    value = call.arguments[0]
    return ordering.group_key(context, value, True) if call.distinct else value


@_RULES.register("any_value first last first_value last_value nth_value")
def _passes_on(context: Context, call: Call) -> Value:
    value = _first(context, call)
    return finish_call(context, call.having(value), value.type)


@_RULES.register("list")
def _collects(context: Context, call: Call) -> Value:
    value = _first(context, call)
    return finish_call(context, call.having(value), types.list_of(value.type))


@_RULES.register("lag lead")
def _shifts(context: Context, call: Call) -> Value:
    value, *others = call.arguments
    result = value.type
    others[1:] = time_zones.in_one_column(context, [value, *others[1:]])[1:]
    if len(others) == 2 and result.has_dynamic:
        nodes, result = nested.unify_values(context, [value, others[1]])
        value, others[1] = (Value(one, result) for one in nodes)
    elif len(others) == 2:
        # DuckDB casts the default to the type of the value.
        others[1] = coercions.to(context, others[1], replace(result, sql=sql_types.UNKNOWN))
        if result.origins or result.may_hold_times:
            result = types.common_type([result, others[1].type])
    result = result.holding(None) if len(others) == 2 else result
    others[:1] = [coercions.to(context, one, types.BIGINT) for one in others[:1]]
    return Value(call.build([value, *others]), result)


@_RULES.register("count approx_count_distinct entropy hash histogram mode approx_top_k")
def _groups(context: Context, call: Call) -> Value:
    value = call.arguments[0]
    if call.name == "count" and not call.distinct:
        present = Value(coercions.presence(value), types.OTHER)
        return Value(call.build(call.having(present).arguments), types.BIGINT)
    if call.name == "histogram" and len(call.arguments) > 1:
        return by_signature(context, call.having(_number_if_mixed(context, value)))
    if call.name == "count" and (parts := ordering.disjoint_parts(value)):
        counts = [call.build([Value(one, types.OTHER)]) for one in parts]
        return Value(reduce(partial(tree.operator, "+"), counts), types.BIGINT)
    if call.name == "count":
        return finish_call(context, call.having(ordering.distinct_key(context, value)), None)
    if call.name == "hash" and len(call.arguments) == 1 and value.parts:
        # Samples that are drawn by a hash must not change when the field gets another type.
        each = [
            When(
                tree.operation("IS NOT NULL", one), call.build([Value(one, types.named_type(sql))])
            )
            for sql, one in value.parts.items()
        ]
        return Value(
            Case(tuple(each), call.build([Value(tree.NULL, types.NULL)])),
            types.named_type("UBIGINT"),
        )
    if call.name in _KEY_COUNTS:
        keys = [ordering.group_key(context, one) for one in call.arguments]
        return finish_call(context, call.having(*keys), None)
    value = coercions.narrow_type(value) if call.name == "histogram" else value
    key = ordering.group_key(context, value, True)
    results = {"mode": key.type, "approx_top_k": types.list_of(key.type)}
    return finish_call(context, call.having(key), results.get(call.name))


def _number_if_mixed(context: Context, value: Value) -> Value:
    return coercions.to(context, value, types.NUMBER) if value.kind is Kind.MIXED else value


@_RULES.register("min max")
def _extreme(context: Context, call: Call) -> Value:
    value = call.arguments[0]
    if len(call.arguments) > 1:
        key, unpack = ordering.pack_sort_key(context, value, call.name == "max")
        found = finish_call(context, call.having(key), types.list_of(key.type))
        return context.mapped(found, unpack)
    if value.kind is Kind.MIXED:
        return extremes.extreme(
            context, value, lambda one: Value(call.build([one]), one.type), call.name == "max"
        )
    key, unpack = ordering.pack_sort_key(context, value)
    node = instants.converted_like(key.node, call.build([time_zones.strip_conversion(key)]))
    return unpack(Value(node, key.type))


@_RULES.register(
    "arg_min arg_min_null arg_min_nulls_last arg_max arg_max_null arg_max_nulls_last", 2
)
def _by_extreme(context: Context, call: Call) -> Value:
    value, order, *count = call.arguments
    key = ordering.sort_key(context, order, "max" in call.name)
    count = [coercions.to(context, one, types.BIGINT) for one in count]
    return Value(
        call.build([value, key, *count]), types.list_of(value.type) if count else value.type
    )


@_RULES.register("median quantile_disc")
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
        value = _number_if_mixed(context, value)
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


@_RULES.register("quantile_cont")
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


@_RULES.register("sum")
def _sums(context: Context, call: Call) -> Value:
    """As in DuckDB, the sum of booleans counts those that are true."""
    value = coercions.without_objects(context, call.arguments[0])
    call = call.having(value)
    if value.kind is Kind.INTERVAL and not call.distinct:
        parts = (Value(fill_template(one, value.node), types.BIGINT) for one in _INTERVAL_PARTS)
        return Value(fill_template(_INTERVAL, *(call.build([one]) for one in parts)), value.type)
    rest = coercions.sent_rest(value) if value.kind is Kind.MIXED else None
    if rest is None:
        return by_signature(context, call)
    number = coercions.to(context, value, types.NUMBER)
    json = value.parts.get(sql_types.JSON) or coercions.json(value)
    truth = fill_template(coercions.TRUTH_AS_NUMBER, json)
    counted = Value(tree.first_of([number.node, truth]), number.type, exact=number.exact)
    if counted.exact and wide_numbers.has_wide_forms(context, value):
        counted = replace(counted, exact=replace(counted.exact, is_wide=True))
    return by_signature(context, call.having(counted))


@_RULES.register("geomean geometric_mean wavg weighted_avg")
def _of_numbers(context: Context, call: Call) -> Value:
    """Macros with OVER, which are not bound by their definition."""
    numbers = [coercions.to(context, one, types.NUMBER) for one in call.arguments]
    return Value(call.build(numbers), types.NUMBER)


@_RULES.register("json_group_array json_group_object json_group_structure json")
def _makes_json(context: Context, call: Call) -> Value:
    return Value(call.build(call.arguments), types.EXPLICIT_JSON)


@_RULES.register("fill")
def _interpolates(context: Context, call: Call) -> Value:
    value = _number_if_mixed(context, call.arguments[0])
    return by_signature(context, call.having(value), value.type)


@_RULES.register("greatest least")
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


def _print_value(context: Context, value: Value) -> Value:
    is_mixed = value.type.is_dynamic or value.parts or coercions.has_hidden_forms(value)
    return coercions.to(context, value, types.TEXT) if is_mixed else value


@_RULES.register("concat_ws string_agg hive_partition_component")
def _joins_strings(context: Context, call: Call) -> Value:
    values = [_print_value(context, one) for one in call.arguments]
    return finish_call(context, call.having(*values), types.TEXT)


@_RULES.register("printf format")
def _formats(context: Context, call: Call) -> Value:
    pattern, *values = call.arguments
    found = _PLACEHOLDER.finditer(pattern.literal or "")
    letters = [one[1] or one[2] or "s" for one in found if one[0] not in {"%%", "{{"}]
    made = [coercions.to(context, pattern, types.TEXT)]
    for value, letter in zip(values, [*letters, *"s" * len(values)], strict=False):
        if letter in "dixXobc":
            made.append(coercions.to(context, value, types.BIGINT))
        elif letter in "fFeEgG":
            made.append(coercions.to(context, value, types.NUMBER))
        else:
            made.append(coercions.to(context, value, types.TEXT))
    return Value(call.build(made), types.TEXT)


@_RULES.register("|| concat list_concat +")
def _concatenates(context: Context, call: Call) -> Value:
    values = [one for one in call.arguments if one.kind is not Kind.NULL]
    are_lists = any(one.kind is Kind.LIST for one in values) or (
        len(values) > 1 and all(one.type.is_list for one in values)
    )
    if are_lists or call.name == "list_concat":
        lists = [coercions.as_list(context, one) for one in call.arguments]
        nodes, common = nested.unify_values(context, lists)
        return Value(call.build([Value(one, common) for one in nodes]), common)
    if call.name == "+":
        return dates.add_or_subtract(context, call)
    is_text = call.name == "concat" or any(one.kind is not Kind.OTHER for one in values)
    printed = [_print_value(context, one) for one in call.arguments]
    return finish_call(context, call.having(*printed), types.TEXT if is_text else None)


_RULES.register("-")(dates.add_or_subtract)


@_RULES.register("hex bin")
def _writes_digits(context: Context, call: Call) -> Value:
    """These write the digits of an integer, but the bytes of a string."""
    found, value = by_signature(context, call), call.arguments[0]
    if value.kind is not Kind.MIXED:
        return found
    integer = coercions.integer(coercions.sent_number(value))
    return replace(
        found, node=tree.first_of([call.build([Value(integer, types.BIGINT)]), found.node])
    )


@_RULES.register("to_json json_object json_array")
def _to_json(context: Context, call: Call) -> Value:
    values = (
        Value(coercions.json(one), types.JSON) if coercions.has_hidden_forms(one) else one
        for one in call.arguments
    )
    return by_signature(context, call.having(*values))


@_RULES.register("list_aggregate", 2)
def _aggregates_list(context: Context, call: Call) -> Value:
    """Applies the aggregate's own rule to the list's elements."""
    listed, name, *others = call.arguments
    listed = coercions.as_list(context, listed)
    known = overloads().get((name.literal or "").lower())
    if listed.kind is not Kind.LIST or not known or known[0].kind != "aggregate":
        return by_signature(context, call.having(listed))
    elements = Elements.of(listed)
    with context.variables([element_example(elements.source)]) as (variable,):
        element = elements.read(variable.node)

        def build(values: Sequence[Value]) -> Expression:
            first, *rest = values
            if first.node is element.node:
                return call.build([listed, name, *rest])
            return call.build([transformed(elements.source, variable, first), name, *rest])

        inner = Call(canonical_name(known[0].name), [element, *others], build, call.describe)
        return coerce_call(context, inner)
