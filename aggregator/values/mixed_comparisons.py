"""Compares two values that are no string literals, when their types may differ from row to row.

Each row is compared as if its columns had no other types: as numbers if either value is a number,
else as booleans if either is one, and else as strings. A boolean counts as the number 1 or 0.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from aggregator.statement import placeholders
from aggregator.statement.filters import FalseForSomeNulls, NullForSomeFalse
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, ordering, types
from aggregator.values.bounds import tables_read
from aggregator.values.comparison_keys import (
    EQUAL,
    NULL_SAFE,
    as_numbers,
    by_keys,
    comparison_type,
    is_equality,
    key,
)
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.catalog import members
from alder_common.sql import lookalikes
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Call, Case, ColumnRef, Expression, Subquery, When

_STRINGS: Final = frozenset({Kind.TEXT, Kind.MIXED})
_COARSE_KEY: Final = "coalesce((coalesce(a0, try_cast(a1 AS BOOLEAN)::INTEGER) + 0)::VARCHAR, a1)"
"""From the number ``a0`` and the text key ``a1``. Adding 0 drops the sign of a zero."""


def compare(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """``left operator right``."""
    kinds = {left.kind, right.kind}
    if kinds == {Kind.MIXED, Kind.NUMBER}:
        return _with_number(context, operator, left, right)
    if kinds == {Kind.MIXED, Kind.BOOLEAN} and operator not in NULL_SAFE:
        return _by_row(context, operator, left, right, by_keys(context, operator, left, right))
    if Kind.MIXED in kinds <= _STRINGS and not is_equality(operator):
        return _order(context, operator, left, right)
    if operator in {EQUAL, "<>"} and _has_several_types(left, right):
        equal = _equal(context, left, right)
        return equal if operator == EQUAL else tree.operation("NOT", equal)
    return by_keys(context, operator, left, right, as_one=False)


def has_keys(context: Context, operator: str, left: Value, right: Value) -> bool:
    """True if the keys of two values find the same matches as :func:`compare`."""
    kinds = {one.type.typed.kind for one in (left, right)}
    if kinds == {Kind.MIXED, Kind.NUMBER}:
        return not any(map(truth_as_number, (left, right)))
    if kinds == {Kind.MIXED, Kind.BOOLEAN}:
        return operator == EQUAL
    if Kind.MIXED not in kinds or not kinds <= _STRINGS:
        return True
    if operator == EQUAL:
        return not _has_other_forms(context, left, right)
    return is_equality(operator) and not _has_several_types(left, right)


def has_exact_keys(left: Value, right: Value) -> bool:
    """False if keys may give false where the comparison is NULL, as for a number and a word."""
    is_boolean = {left.kind, right.kind} == {Kind.MIXED, Kind.BOOLEAN}
    return left.literal is not None or not (is_boolean or _has_several_types(left, right))


def truth_as_number(value: Value) -> Expression | None:
    """1 or 0 where a mixed value is a boolean; None if it never is."""
    known = value.type
    has_json = not value.parts or sql_types.JSON in value.parts
    is_open = not known.tags or members.OTHER in known.tags
    is_unknown = has_json and is_open and not (known.stored or known.numeric or known.made)
    has_booleans = is_unknown or sql_types.BOOLEAN in known.stored or "bool" in known.tags
    if value.kind is not Kind.MIXED or not has_booleans:
        return None
    json = value.parts.get(sql_types.JSON) or coercions.json(value)
    return fill_template(coercions.TRUTH_AS_NUMBER, json)


def or_for_booleans(
    context: Context,
    of_numbers: Expression,
    truth: Expression,
    test: Callable[[Expression], Expression],
) -> Expression:
    """Completes a comparison with numbers by the ``test`` of a :func:`truth_as_number`."""
    is_met = tree.disjunction([test(tree.integer(one)) for one in (0, 1)])
    if tree.contains(is_met, Placeholder):
        raise placeholders.ValuesNeeded(is_met)
    is_constant = not tree.contains(is_met, ColumnRef, Call, Subquery)
    if is_constant and context.evaluator.constant_text(is_met) != "true":
        return FalseForSomeNulls("COALESCE", (of_numbers, test(truth)))  # Indexes can serve this.
    return tree.first_of([of_numbers, test(truth)])


def _with_number(context: Context, operator: str, left: Value, right: Value) -> Expression:
    found = by_keys(context, operator, left, right, as_one=False)
    mixed, number = (left, right) if left.kind is Kind.MIXED else (right, left)
    if (truth := truth_as_number(mixed)) is None:
        return found

    def test(node: Expression) -> Expression:
        sides = (node, number.node) if mixed is left else (number.node, node)
        return tree.comparison(operator, *sides)

    if operator in NULL_SAFE:
        return Case((When(tree.operation("IS NULL", truth), found),), test(truth))
    exact = or_for_booleans(context, found, truth, test)
    if operator != EQUAL or not _is_join(left, right) or not coercions.can_repeat(exact):
        return exact
    return And((test(_number_or_truth(context, mixed)), exact))  # The first is a key for the join.


def _number_or_truth(context: Context, value: Value) -> Expression:
    if value.kind is Kind.BOOLEAN:
        return tree.cast(value.node, "INTEGER")
    number = coercions.to(context, value, types.NUMBER).node
    return tree.first_of([number, *filter(None, [truth_as_number(value)])])


def _by_row(
    context: Context, operator: str, left: Value, right: Value, otherwise: Expression
) -> Expression:
    """Compares the rows that have a number or a boolean. The others get ``otherwise``."""
    both, branches = (left, right), []
    truths = [*filter(None, map(truth_as_number, both))]
    is_boolean = Kind.BOOLEAN in (left.kind, right.kind)
    if tests := [test for one in both for test in coercions.number_tests(one)]:
        found = [] if is_boolean else [as_numbers(context, operator, left, right)]
        if is_boolean or truths:
            with context.unchecked():
                found.append(
                    tree.comparison(operator, *(_number_or_truth(context, one) for one in both))
                )
        branches.append(When(tree.disjunction(tests), tree.first_of(found)))
    if truths and not is_boolean:
        booleans = (tree.cast(coercions.text(one), "BOOLEAN", attempt=True) for one in both)
        has_boolean = tree.disjunction([tree.operation("IS NOT NULL", one) for one in truths])
        branches.append(When(has_boolean, tree.comparison(operator, *booleans)))
    if not branches or (not coercions.can_repeat(left.node, right.node) and is_equality(operator)):
        return otherwise
    exact = Case(tuple(branches), otherwise)
    if is_boolean and operator == EQUAL:  # Only 1 and 0 equal a boolean, and both cast to one.
        return FalseForSomeNulls("COALESCE", (otherwise, exact))
    return exact


def _order(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """Lists and objects are ordered by their elements."""
    if left.type.numeric or right.type.numeric:
        return _by_row(context, operator, left, right, tree.cast(tree.NULL, "BOOLEAN"))
    # In lists, strings that parse as numbers are ordered as numbers.
    has_member = any(one.type.schema and one.type.schema.is_member for one in (left, right))
    found = []
    if has_member and left.kind is right.kind:
        with context.unchecked():
            found.append(as_numbers(context, operator, left, right))
    rests = [one.kind is Kind.MIXED and coercions.sent_rest(one) for one in (left, right)]
    if all(rests):
        pairs = zip((left, right), rests, strict=True)
        keys = (ordering.rest_key(one, rest) for one, rest in pairs if rest)
        found.append(tree.comparison(operator, *keys))
    strings = [
        Value(coercions.text(one), replace(types.TEXT, origins=one.type.origins))
        for one in (left, right)
    ]
    others = tree.first_of([*found, by_keys(context, operator, strings[0], strings[1])])
    return _by_row(context, operator, left, right, others)


def _equal(context: Context, left: Value, right: Value) -> Expression:
    """In a filter, the result begins with an equality of keys, so that a join can hash them."""
    by_text = by_keys(context, EQUAL, left, right)
    exact = _by_row(context, EQUAL, left, right, by_text)
    if exact is by_text:
        return by_text
    if not _has_other_forms(context, left, right):
        return NullForSomeFalse((by_text, And((exact, tree.NULL))))
    if not _is_join(left, right):
        return exact
    target = comparison_type(context, left.type, right.type, True)
    if target.kind not in _STRINGS:  # One side has only numbers.
        target = types.TEXT
    keys = (
        fill_template(
            _COARSE_KEY,
            coercions.to(context, one, types.NUMBER).node,
            key(context, one, target, True).node,
        )
        for one in (left, right)
    )
    return NullForSomeFalse((And((tree.comparison(EQUAL, *keys), exact)), And((exact, tree.NULL))))


def _is_join(left: Value, right: Value) -> bool:
    tables = [tables_read(one.node) - {()} for one in (left, right)]  # Without lambdas' variables.
    return all(tables) and tables[0] != tables[1]


def _has_several_types(left: Value, right: Value) -> bool:
    """True if some rows may be compared as strings, and others as numbers or booleans."""
    sides = [one.type.typed for one in (left, right)]
    if any(one.kind not in _STRINGS or one.explicit or one.column for one in sides):
        return False
    if any(map(truth_as_number, (left, right))):
        return True
    has_numbers = any(one.kind is Kind.MIXED and one.may_hold(Kind.NUMBER) for one in sides)
    return has_numbers and not any(one.numeric for one in sides)


def _has_other_forms(context: Context, left: Value, right: Value) -> bool:
    """True if values with different texts may be equal, such as "042" and 42, or true and 1."""
    if not _has_several_types(left, right):
        return False
    return any(map(truth_as_number, (left, right))) or any(
        context.may_have(value, lookalikes.numbers_key, flag)
        for value, other in ((left, right), (right, left))
        if other.kind is Kind.MIXED and other.type.may_hold(Kind.NUMBER)
        for flag in (lookalikes.OTHER_FORM, lookalikes.UNREADABLE)
    )
