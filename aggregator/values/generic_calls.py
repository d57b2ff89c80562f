"""Rules for the functions that take values of any type.

DuckDB's catalog does not say what such a function does with a value. Each rule here does: the
function passes the value on, prints it, tests it for equality, or depends on its order. The rules
for lists and structs are in :mod:`aggregator.values.nested_calls`, and those for quantiles in
:mod:`aggregator.values.order_calls`.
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
    order_calls,
    ordering,
    time_calls,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.calls import Call, Rules, by_signature, finish_call
from aggregator.values.context import Context, element_example, transformed
from aggregator.values.signatures import overloads
from aggregator.values.types import Kind
from aggregator.values.value import Elements, Value
from alder.catalog import sql_types
from alder_common.syntax import tree
from alder_common.syntax.nodes import Case, Expression, When

_INTERVAL_PARTS: Final = (
    "year(a0) * 12 + month(a0)",
    "day(a0)",
    "hour(a0) * 3600000000 + minute(a0) * 60000000 + microsecond(a0)",
)
"""DuckDB can't add up intervals, so their three parts are summed."""
_INTERVAL: Final = "to_months(a0::INTEGER) + to_days(a1::INTEGER) + to_microseconds(a2::BIGINT)"
_RULES: Final = Rules(nested_calls.RULES | order_calls.RULES)
_PLACEHOLDER: Final = re.compile(r"%%|\{\{|%[-+ #0-9.]*l*(\w)|\{[^{}]*?(\w?)\}")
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
        return by_signature(context, call.having(order_calls.number_if_mixed(context, value)))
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
    if counted.exact and (value.type.decimals or wide_numbers.has_wide_forms(context, value)):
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
    value = order_calls.number_if_mixed(context, call.arguments[0])
    return by_signature(context, call.having(value), value.type)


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
