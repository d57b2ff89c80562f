"""``min`` and ``max`` of mixed values. The result is always one of the values that were sent.

Only the rows of the group decide. If one of them has a number, strings that parse as numbers
compete with the numbers. Otherwise strings are ordered as in a field that has nothing else.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from aggregator.statement.templates import fill_template
from aggregator.values import coercions, ordering, types, wide_numbers
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type, named_type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.catalog.members import LIST, OBJECT
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Case, Expression, When

Aggregate = Callable[[Value], Value]
_KEY_AND_TEXT: Final = "CASE WHEN a0 IS NOT NULL THEN row(a0, a1::VARCHAR) END"
_IS_WORD: Final = f"CASE WHEN a0 IS NOT NULL AND ({coercions.NUMBER_OF_TEXT}) IS NULL THEN 1 END"


class _Candidate(NamedTuple):
    """The extreme among the values of one type, and its sort key as a number."""

    key: Expression
    variant: Expression


def extreme(context: Context, value: Value, aggregate: Aggregate, greatest: bool) -> Value:
    """The least or greatest of mixed values: a number if any, else a string, else another value.

    ``aggregate`` applies ``max`` to an expression if ``greatest`` is true, else ``min``.
    """
    if not value.type.ordered.is_dynamic:
        key, unpack = ordering.pack_sort_key(context, coercions.narrow_type(value))
        known = replace(value.type, sql=sql_types.VARIANT)
        return coercions.from_typed(unpack(aggregate(key)).node, known)
    string = None if value.type.numeric else coercions.sent_string(value)
    has_numerals = bool(string) and text_times.has_numbers(context.spellings(value.type.origins))
    is_member = bool(value.type.schema and value.type.schema.is_member)
    target = wide_numbers.own_type(context, value.type)

    def key_of(number: Value) -> Expression:
        if target:
            return wide_numbers.key(context, number, target).node
        return tree.cast(coercions.number(number), sql_types.DOUBLE)

    def by_key(values: Value, to_variant: str) -> _Candidate:
        pair = Value(fill_template(_KEY_AND_TEXT, key_of(values), values.node), types.OTHER)
        found = aggregate(pair).node
        text = fill_template("a0[2]", found)
        text = tree.cast(text, sql_types.JSON) if values.kind is Kind.MIXED else text
        return _Candidate(fill_template("a0[1]", found), fill_template(to_variant, text))

    # A column of numbers has the right order, so only its extreme needs a key.
    columns = coercions.parts_of(value, Kind.NUMBER).items()
    each = [aggregate(Value(node, named_type(sql))) for sql, node in columns]
    numbers = [_Candidate(key_of(one), tree.cast(one.node, sql_types.VARIANT)) for one in each]
    if not value.parts:
        numbers = [by_key(coercions.sent_number(value), _number_to_variant(value.type))]
    found = [_choose(numbers, greatest)] if numbers else []
    if string and has_numerals:
        tests = [tree.operation("IS NOT NULL", one.variant) for one in numbers]
        if is_member:  # In lists, strings that are all numerals are ordered as numbers.
            words = aggregate(Value(fill_template(_IS_WORD, string.node), types.BIGINT))
            tests.append(tree.operation("IS NULL", words.node))
        among_all = _choose([*numbers, by_key(string, "a0::VARIANT")], greatest)
        found = [tree.when(tree.disjunction(tests), among_all)] if tests else []
    if string:
        key, unpack = ordering.pack_sort_key(context, string)
        found.append(tree.cast(unpack(aggregate(key)).node, sql_types.VARIANT))
    if rest := coercions.sent_rest(value):
        pair = fill_template(_KEY_AND_TEXT, ordering.rest_key(value, rest), rest)
        last = aggregate(Value(pair, types.OTHER)).node
        found.append(fill_template("a0[2]::JSON::VARIANT", last))
    node = tree.first_of(found)
    if numbers and (problem := coercions.unreadable_number(context, value)):
        has_number = tree.disjunction(
            [tree.operation("IS NOT NULL", one.variant) for one in numbers]
        )
        node = context.check(
            node, tree.when(has_number, aggregate(Value(problem, types.TEXT)).node)
        )
    return Value(node, _result_type(value.type))


def _number_to_variant(known: Type) -> str:
    """The template that converts a JSON number without rounding it."""
    if not known.decimals:
        return ordering.TO_VARIANT
    exact = "try_cast(a0::VARCHAR AS DECIMAL(38,22))"
    is_long = (
        f"contains(a0::VARCHAR, '.') AND {exact} <> try_cast(a0::DOUBLE::VARCHAR AS DECIMAL(38,22))"
    )
    return f"CASE WHEN {is_long} THEN {exact}::VARIANT ELSE {ordering.TO_VARIANT} END"


def _choose(candidates: Sequence[_Candidate], greatest: bool) -> Expression:
    *others, last = candidates
    if not others:
        return last.variant
    best = tree.function("greatest" if greatest else "least", *(one.key for one in candidates))
    branches = (When(tree.comparison("=", one.key, best), one.variant) for one in others)
    return Case(tuple(branches), last.variant)


def _result_type(known: Type) -> Type:
    if known.scalar or (known.tags and known.tags <= {OBJECT, LIST}):
        return replace(known, sql=sql_types.VARIANT)
    return replace(
        types.VARIANT,
        origins=known.origins,
        stored=known.stored,
        numeric=known.numeric,
        decimals=known.decimals,
        integers=known.integers,
        wide=known.wide,
    )
