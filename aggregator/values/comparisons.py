"""Comparisons: both sides are coerced to the more definite of their two types.

A string literal takes the type of the value that it meets, row by row. It is compared as a number
with numbers, as a time with times, and as a string with everything else.
"""

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import date, timedelta
from typing import Final

from aggregator.statement import instants, placeholders, templates
from aggregator.statement.filters import FalseForSomeNulls, NullForSomeFalse
from aggregator.statement.merged_columns import merge_tests
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, followed, nested, ordering, time_zones, types, wide_numbers
from aggregator.values.bounds import SPECIAL_FLOATS, check_literals, check_order, refuse_exclusion
from aggregator.values.coercions import spelled_number
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.sql import lookalikes, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Between, Case, Expression, Operator, Or, When

EQUAL: Final = "="
AT_LEAST: Final = ">="
_AT_MOST: Final = "<="
_LESS: Final = "<"
_GREATER: Final = ">"
_MIRRORED: Final = {_LESS: _GREATER, _GREATER: _LESS, _AT_MOST: AT_LEAST, AT_LEAST: _AT_MOST}
_NULL_SAFE: Final = frozenset({"IS DISTINCT FROM", "IS NOT DISTINCT FROM"})
_CONTAINERS: Final = frozenset({Kind.STRUCT, Kind.OBJECT})
_EQUAL_JSON: Final = (
    f"CASE WHEN {ordering.IS_JSON_FLOAT} THEN "
    f"{ordering.EQUAL_DOUBLE.replace('a0', 'CAST(a0 AS DOUBLE)')} ELSE a0 ->> '$' END"
)
_JSON_DOUBLE: Final = (
    f"CASE WHEN {coercions.IS_JSON_NUMBER} THEN try_cast(a0 ->> '$' AS DOUBLE) END"
)
_BOOLEANS: Final = frozenset({"t", "f", "true", "false", "y", "n", "yes", "no"})
_USUAL_TYPES: Final = {Kind.INTERVAL: "INTERVAL", Kind.TIME_OF_DAY: "TIME"}


def is_equality(operator: str) -> bool:
    """True if a comparison does not depend on the order of values."""
    return operator not in _MIRRORED


def compare_checked(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """Like :func:`compare_values`, for a comparison that the user wrote, which may be a mistake."""
    if pairs := row_pairs(context, operator, left, right):
        return _compare_rows(context, operator, pairs, compare_checked)
    made = compare_values(context, operator, left, right)
    if operator in {"<>", "IS DISTINCT FROM"}:
        refuse_exclusion(context, left, [right])
        refuse_exclusion(context, right, [left])
    return made if is_equality(operator) else check_order(context, made, left, right)


def compare_any(context: Context, operator: str, value: Value, others: Sequence[Value]) -> Value:
    """``value operator ANY (others)``, with the rules and checks of single comparisons."""
    tests = [compare_checked(context, operator, value, one) for one in others]
    return Value(tree.disjunction(tests), types.BOOLEAN)


def compare_values(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """``left operator right``, where the operator is a sign such as ``<=``."""
    if left.literal is not None and right.literal is not None:
        return tree.comparison(operator, left.node, right.node)
    if pairs := row_pairs(context, operator, left, right):
        return _compare_rows(context, operator, pairs, compare_values)
    if Kind.NUMBER in (left.kind, right.kind):
        left, right = map(coercions.days_of, (left, right))
    if left.is_string_literal:
        return compare_values(context, _MIRRORED.get(operator, operator), right, left)
    if operator not in _NULL_SAFE and (others := _without_objects(left, [right], operator)):
        found = compare_values(context, operator, others, right)
        return _for_objects(found, left, right, operator)
    left, right = _narrow_types([left, right], is_equality(operator))
    if column := left.type.column:
        right = followed.literal(context, right, column, is_equality(operator))
        if right.literal is not None and column.labels and not is_equality(operator):
            return followed.compare_label(operator, left, right, column)
    right = _special_float(left, right)
    [right] = _read_integer_strings(left, [right])
    if isinstance(right.node, Placeholder) and right.is_string_literal:
        return tree.comparison(operator, left.node, right.node)
    if operator in _NULL_SAFE and right.literal is not None:
        equal = _with_checked_literal(context, EQUAL, left, right.literal)
        if equal == tree.comparison(EQUAL, left.node, right.node):
            return tree.comparison(operator, left.node, right.node)
        return tree.comparison(operator, equal, tree.TRUE)
    if right.literal is not None:
        return _with_checked_literal(context, operator, left, right.literal)
    kinds = {left.kind, right.kind}
    if Kind.MIXED in kinds <= {Kind.MIXED, Kind.TEXT} and not is_equality(operator):
        return _order_mixed(context, operator, left, right)
    if operator in {EQUAL, "<>"} and _numbers_meet_strings(left, right):
        equal = _equal_mixed(context, left, right)
        return equal if operator == EQUAL else tree.operation("NOT", equal)
    found = by_keys(context, operator, left, right, as_one=False)
    for value, number in ((left, right), (right, left)):
        if number.kind is Kind.NUMBER and (truth := _truth_as_number(value)):
            sides = (truth, number.node) if value is left else (number.node, truth)
            of_truth = tree.comparison(operator, *sides)
            if operator in _NULL_SAFE:
                return Case((When(tree.operation("IS NULL", truth), found),), of_truth)
            if not is_equality(operator) or not tree.column_names(number.node):
                return _or_for_booleans(context, found, of_truth)
            # One key for each side, so that a join can use a hash table.
            merged = tree.first_of([coercions.to(context, value, types.NUMBER).node, truth])
            if wide_numbers.comparison_type(
                context, *(one.type for one in wide_numbers.operands(context, value, number))
            ):
                return _or_for_booleans(context, found, of_truth)
            return tree.comparison(operator, merged, number.node)
    return found


def has_keys(context: Context, operator: str, left: Value, right: Value) -> bool:
    """True if :func:`key` finds the same matches as :func:`compare_values`.

    Lists and subqueries are searched by keys where possible, which is much faster.
    """
    if right.literal is not None:
        left, right = right, left
    kinds = {one.type.typed.kind for one in (left, right)}
    if left.literal is not None:
        text, kind = left.literal, right.type.typed.kind
        if kind is Kind.NUMBER or right.type.numeric:
            return spelled_number(text) is not None
        is_word = not (text_times.spellings_of_text(text) or text.lower() in _BOOLEANS)
        return kind not in {Kind.TEXT, Kind.MIXED} or (is_word and is_equality(operator))
    if Kind.NUMBER in kinds:
        return not any(map(_truth_as_number, (left, right)))
    if Kind.MIXED not in kinds or not kinds <= {Kind.MIXED, Kind.TEXT}:
        return True
    return is_equality(operator) and not _has_other_forms(context, left, right)


def has_exact_keys(left: Value, right: Value) -> bool:
    """False if equal keys give false where the comparison is NULL, as for a number and a word."""
    return left.literal is not None or not _numbers_meet_strings(left, right)


def row_pairs(
    context: Context, operator: str, left: Value, right: Value
) -> list[tuple[Value, Value]]:
    """The members that a comparison with a row such as ``(a, b)`` compares; else []."""
    if not (left.kind is right.kind is Kind.STRUCT and (_is_row(left) or _is_row(right))):
        return []
    if not (operator in {EQUAL, "<>"} or coercions.can_repeat(left.node, right.node)):
        return []
    members = [list(nested.members(context, one).values()) for one in (left, right)]
    is_null_safe = operator in _NULL_SAFE and not (_is_row(left) and _is_row(right))
    if len(members[0]) != len(members[1]) or is_null_safe:
        return []
    return list(zip(*members, strict=True))


def _is_row(value: Value) -> bool:
    return value.member is not None and tree.function_name(value.node) == "row"


def _is_plain_row(row: Value, other: Value) -> bool:
    """True for a row of literals that have the types of the members of ``row``."""
    kinds = [[one.kind for one in side.type.fields().values()] for side in (row, other)]
    are_literals = all(map(tree.literal, tree.arguments(other.node)))
    is_exact = all(
        kind is Kind.TEXT or wide_numbers.is_small(node)
        for kind, node in zip(kinds[1], tree.arguments(other.node), strict=False)
    )
    return _is_row(other) and are_literals and is_exact and kinds[0] == kinds[1]


def _lacks_nulls(context: Context, row: Value) -> Expression:
    members = nested.members(context, row).values()
    return (
        tree.conjunction([tree.operation("IS NOT NULL", one.node) for one in members]) or tree.TRUE
    )


def _compare_rows(
    context: Context,
    operator: str,
    pairs: Sequence[tuple[Value, Value]],
    compare: Callable[[Context, str, Value, Value], Expression],
) -> Expression:
    """As in standard SQL, ``(a, b) < (c, d)`` means ``a < c OR (a = c AND b < d)``."""
    if is_equality(operator):
        each = [compare(context, operator, *pair) for pair in pairs]
        is_negated = operator in {"<>", "IS DISTINCT FROM"}
        return tree.disjunction(each) if is_negated else tree.conjunction(each) or tree.TRUE
    found = compare(context, operator, *pairs[-1])
    for pair in reversed(pairs[:-1]):
        is_tied = And((compare_values(context, EQUAL, *pair), found))
        found = Or((compare(context, operator.rstrip("="), *pair), is_tied))
    return found


def _truth_as_number(value: Value) -> Expression | None:
    """1 or 0 where a mixed value is a boolean, as in a column of booleans; None if it never is."""
    if value.kind is not Kind.MIXED or not (
        sql_types.BOOLEAN in value.type.stored or "bool" in value.type.tags
    ):
        return None
    json = value.parts.get(sql_types.JSON) or coercions.json(value)
    return fill_template(coercions.TRUTH_AS_NUMBER, json)


def _or_for_booleans(context: Context, of_numbers: Expression, of_truth: Expression) -> Expression:
    """Completes a comparison with numbers. If no boolean meets it, indexes can still serve it."""
    if tree.contains(of_truth, Placeholder):
        raise placeholders.ValuesNeeded(of_truth)

    def holds(truth: int) -> bool:
        test = tree.replace_outermost(of_truth, templates.Template, lambda _: tree.integer(truth))
        return context.evaluator.constant_text(test) == "true"

    others = [one for one in tree.children(of_truth) if not isinstance(one, templates.Template)]
    is_constant = len(others) + 1 == len(tree.children(of_truth)) and all(map(tree.literal, others))
    is_never_true = is_constant and not (holds(0) or holds(1))
    return (FalseForSomeNulls if is_never_true else Operator)("COALESCE", (of_numbers, of_truth))


def _numbers_meet_strings(left: Value, right: Value) -> bool:
    """True if two values are strings in some rows, and one of them is a number in others."""
    sides = [one.type.typed for one in (left, right)]
    if any(
        one.kind not in {Kind.TEXT, Kind.MIXED} or one.numeric or one.explicit or one.column
        for one in sides
    ):
        return False
    return any(one.kind is Kind.MIXED and one.may_hold(Kind.NUMBER) for one in sides)


def _has_other_forms(context: Context, left: Value, right: Value) -> bool:
    """True if a string such as "042" may meet a number, although other rows have two strings."""
    return _numbers_meet_strings(left, right) and any(
        other.kind is Kind.MIXED
        and other.type.may_hold(Kind.NUMBER)
        and (
            context.may_have(value, lookalikes.numbers_key, lookalikes.OTHER_FORM)
            or context.may_have(value, lookalikes.numbers_key, lookalikes.UNREADABLE)
        )
        for value, other in ((left, right), (right, left))
    )


def _equal_mixed(context: Context, left: Value, right: Value) -> Expression:
    """Compares as numbers if either value is a number, and else as strings."""
    by_text = by_keys(context, EQUAL, left, right)
    if not coercions.can_repeat(left.node, right.node):
        return by_text
    has_number = tree.disjunction(
        [test for one in (left, right) for test in coercions.number_tests(one)]
    )
    numbers = _compare_as_numbers(context, EQUAL, left, right)
    exact = Case((When(has_number, numbers),), by_text)
    if not _has_other_forms(context, left, right):
        return NullForSomeFalse((by_text, And((exact, tree.NULL))))
    # Equal values have equal keys, so that a join can use a hash table.
    target = comparison_type(context, left.type, right.type, True)

    def coarse_key(value: Value) -> Expression:
        number = coercions.to(context, value, types.NUMBER).node
        as_text = key(context, value, target, True).node
        return fill_template("coalesce((a0 + 0)::VARCHAR, a1)", number, as_text)

    is_near = tree.comparison(EQUAL, coarse_key(left), coarse_key(right))
    return NullForSomeFalse((And((is_near, exact)), And((exact, tree.NULL))))


def _compare_as_numbers(context: Context, operator: str, left: Value, right: Value) -> Expression:
    if target := wide_numbers.comparison_type(context, left.type, right.type):
        found = wide_numbers.compare_keys(context, operator, left, right, target)
    else:
        found = tree.comparison(operator, *map(coercions.number, (left, right)))
    for one in (left, right):
        found = context.check(found, coercions.unreadable_number(context, one))
    return found


def _read_integer_strings(value: Value, operands: list[Value]) -> list[Value]:
    """Beside a number, placeholders for strings such as a tenant's ``'17'`` stand for integers."""
    nodes = [one.node for one in operands if isinstance(one.node, Placeholder)]
    if [node.kind for node in nodes] != ["INTEGER_STRING"] * len(operands):
        return operands
    if value.kind is not Kind.NUMBER and not value.type.numeric:
        return operands
    return [Value(node.replace(kind="INTEGER"), types.NUMBER) for node in nodes]


def _special_float(value: Value, operand: Value) -> Value:
    """Beside a float, the literals for NaN and the infinities are floats too."""
    if value.type.sql == sql_types.DOUBLE and operand.literal in SPECIAL_FLOATS:
        return Value(tree.cast(operand.node, "DOUBLE"), types.DOUBLE)
    return operand


def _without_objects(value: Value, operands: Sequence[Value], operator: str) -> Value | None:
    """A field's values other than objects, if it has both and no object can meet a comparison.

    These are read from columns, whereas an object would be rebuilt from all its members.
    """
    if not (value.subtree and value.subtree.has_members):
        return None
    texts = [one.literal for one in operands if one.literal is not None]
    are_words = len(texts) == len(operands) and not any(one.startswith(("{", "[")) for one in texts)
    are_numbers = all(one.kind is Kind.NUMBER for one in operands)
    return value.subtree.others() if are_numbers or (are_words and is_equality(operator)) else None


def _for_objects(found: Expression, value: Value, operand: Value, operator: str) -> Expression:
    """Completes a comparison of :func:`_without_objects`. An object is no number, and no word."""
    if operand.kind is Kind.NUMBER:
        return found
    result = tree.FALSE if operator == EQUAL else tree.TRUE
    if_present = tree.when(tree.operation("IS NOT NULL", coercions.presence(value)), result)
    return (FalseForSomeNulls if operator == EQUAL else Operator)("COALESCE", (found, if_present))


def _narrow_types(values: Sequence[Value], equality: bool) -> Sequence[Value]:
    """Values from stored lists in their own types, if all values are then of one kind."""
    if not any(one.type.scalar for one in values):
        return values
    known = [one.type for one in values if not one.is_string_literal]
    by_order = not equality and len(known) > 1
    kinds = {(one.ordered if by_order else one.typed).kind for one in known} - {Kind.NULL}
    if Kind.BOOLEAN in kinds and any(one.is_string_literal for one in values):
        return values
    return (
        [coercions.narrow_type(one) for one in values]
        if len(kinds) == 1 and Kind.MIXED not in kinds
        else values
    )


def by_keys(
    context: Context, operator: str, left: Value, right: Value, as_one: bool = True
) -> Expression:
    """Compares expressions of each side, so that DuckDB can join by them.

    ``as_one``: the result must be a single comparison, as in an ASOF join.
    """
    if Kind.INTERVAL in (left.kind, right.kind):
        interval = types.named_type("INTERVAL")
        left, right = (coercions.to(context, one, interval) for one in (left, right))
    equality = is_equality(operator)
    left, right = _as_reals(context, left, right)
    left, right = wide_numbers.operands(context, left, right)
    target = comparison_type(context, left.type, right.type, equality)
    if target.kind is Kind.NUMBER and target.wide and not as_one:
        return _compare_as_numbers(context, operator, left, right)
    left, right = (key(context, one, target, equality) for one in (left, right))
    return tree.comparison(operator, *time_zones.operands(context, left, right))


def _as_reals(context: Context, left: Value, right: Value) -> tuple[Value, Value]:
    """A column that is declared as REAL is stored as DOUBLE, so it is narrowed to meet a REAL."""
    both = left, right
    if not any(one.type.is_real for one in both) or "FLOAT" not in map(context.sql_type, both):
        return both
    real = types.named_type("FLOAT")
    return Value(tree.cast(left.node, "FLOAT", True), real), Value(
        tree.cast(right.node, "FLOAT", True), real
    )


def compare_between(context: Context, value: Value, bounds: Sequence[Value]) -> Expression:
    """``value BETWEEN lower AND upper``. It stays a BETWEEN if nothing is coerced."""
    value, *bounds = _narrow_types([value, *bounds], False)
    pairs = list(zip((AT_LEAST, _AT_MOST), bounds, strict=True))
    made = [compare_checked(context, operator, value, bound) for operator, bound in pairs]
    plain = [tree.comparison(operator, value.node, bound.node) for operator, bound in pairs]
    # A time in a string becomes a cast, which is no longer the plain bound.
    is_cast = any(
        isinstance(one.node, Placeholder) and one.node.kind == "TIME_STRING" for one in bounds
    )
    if made == plain and not (is_cast or wide_numbers.meet_floats(context, [value, *bounds])):
        return Between(value.node, bounds[0].node, bounds[1].node)
    return And(tuple(made))


def among(context: Context, value: Value, others: Sequence[Value]) -> Expression:
    """``value IN (others)``."""
    if stored := _without_objects(value, others, EQUAL):
        return _for_objects(among(context, stored, others), value, others[0], EQUAL)
    value, *others = _narrow_types([value, *others], True)
    if column := value.type.column:
        others = [followed.literal(context, one, column, True) for one in others]
    others = _read_integer_strings(value, [_special_float(value, one) for one in others])
    options = [one.node for one in others]
    literals = [one.literal for one in others if one.literal is not None]
    if literals and any(isinstance(option, Placeholder) for option in options):
        raise placeholders.ValuesNeeded(*options)
    if value.literal is None and len(literals) == len(others) and value.kind is not Kind.TIME:
        with context.unchecked():
            found = _among_literals(context, value, literals, options)
        return check_literals(context, found, value, literals, is_order=False)
    are_numbers = all(one.kind is Kind.NUMBER for one in others)
    if are_numbers and not (value.kind is Kind.NUMBER or coercions.is_flexible(value)):
        return tree.one_of(value.node, options)
    if are_numbers and (listed := wide_numbers.among(context, value, others)):
        listed = context.check(listed, coercions.unreadable_number(context, value))
        truth = _truth_as_number(value)
        return _or_for_booleans(context, listed, tree.one_of(truth, options)) if truth else listed
    made = [compare_values(context, EQUAL, value, one) for one in others]
    if _is_row(value) and value.type.is_plain and all(_is_plain_row(value, one) for one in others):
        # A long list of rows is much faster than an OR, but takes NULL for a value.
        is_whole = _lacks_nulls(context, value)
        unknown = Case((When(is_whole, tree.FALSE),), tree.disjunction(made))
        return NullForSomeFalse((And((is_whole, tree.one_of(value.node, options))), unknown))
    plain = [tree.comparison(EQUAL, value.node, option) for option in options]
    if made == plain and not wide_numbers.meet_floats(context, [value, *others]):
        return tree.one_of(value.node, options)
    return tree.disjunction(made)


def comparison_type(context: Context, left: Type, right: Type, equality: bool) -> Type:
    """The type in which values of two types are compared."""
    own = [one.typed if equality else one.ordered for one in (left, right)]
    if own[0].kind is own[1].kind:
        left, right = own
    both = [one for one in (left, right) if one.kind is not Kind.NULL]
    kinds = {one.kind for one in both}
    if len(both) < 2 or (equality and all(one.explicit for one in both)):
        return types.NULL

    def combine(pair: list[Type]) -> Type:
        return comparison_type(context, pair[0], pair[-1], equality)

    if Kind.LIST in kinds and kinds <= {Kind.LIST, Kind.MIXED}:
        return types.list_of(
            combine(
                [one.extracted if one.is_dynamic else one.element or types.JSON for one in both]
            )
        )
    if kinds <= _CONTAINERS:
        paired = types.struct_of(types.paired_fields(both, combine, Kind.STRUCT not in kinds))
        # An object's members may be read from the document, whose spellings no leaf checks.
        return paired.with_origins(types.UNKNOWN_ORIGIN) if Kind.OBJECT in kinds else paired
    if kinds == {Kind.STRUCT, Kind.MIXED}:
        sides = [one for one in both if not (one.schema and one.schema.is_member)]
        fields = {name: one for side in sides for name, one in side.fields().items()}
        return types.struct_of({name: combine([one, types.JSON]) for name, one in fields.items()})
    definite = [one for one in both if not one.is_dynamic and one.kind is not Kind.TEXT]
    if not definite and any(one.numeric for one in both):
        definite = [types.NUMBER]
    if definite:
        are_numbers = definite[-1].kind is Kind.NUMBER and kinds <= wide_numbers.KINDS
        return (are_numbers and wide_numbers.comparison_type(context, left, right)) or definite[-1]
    origins = left.origins | right.origins if left.origins and right.origins else frozenset()
    if equality and origins:
        # A time can only equal another time. Check literals first, which costs the plan nothing.
        sides = sorted(both, key=lambda one: any(isinstance(at, tuple) for at in one.origins))
        if not all(text_times.has_times(context.spellings(one.origins)) for one in sides):
            origins = frozenset()
    column = left.column or right.column
    return replace(types.TEXT if Kind.TEXT in kinds else types.JSON, origins=origins, column=column)


def key(context: Context, value: Value, target: Type, equality: bool) -> Value:
    """The expression by which a value is compared, given the :func:`comparison_type`."""
    if Kind.NULL in (target.kind, value.kind):
        return value
    if value.type.typed.kind is target.kind:
        value = coercions.narrow_type(value)
    if target.kind is Kind.NUMBER and (number := spelled_number(value.literal or "")):
        value = _number(number)
    if target.kind is Kind.LIST and (inner := target.element) is not None:
        listed = coercions.as_list(context, value)
        if listed.kind is not Kind.LIST:
            return value
        return context.mapped(listed, lambda one: key(context, one, inner, equality))
    if target.kind is Kind.STRUCT and value.kind is not Kind.TEXT:
        if value.type.is_plain and target.is_plain and not wide_numbers.has_keys(target):
            return value
        return nested.with_members(
            context, value, target.fields(), lambda one, to: key(context, one, to, equality)
        )
    if target.kind is Kind.MIXED and not equality:
        return ordering.sort_key(context, Value(coercions.json(value), types.JSON))
    if target.column:
        value = followed.operand(context, value, target.column)
        if not equality and (rank := followed.rank(context, value, target.column)):
            return rank
    if target.kind in {Kind.TEXT, Kind.MIXED}:
        is_text = target.kind is Kind.TEXT
        string = coercions.text(value) if is_text else _equal_text(value)
        node = ordering.text_key(context, string, target.origins)
        return value if node is value.node else Value(node, types.TEXT)
    if target.kind is Kind.NUMBER and target.wide:
        found = wide_numbers.key(context, value, target)
        problem = coercions.unreadable_number(context, value)
        return replace(found, node=context.check(found.node, problem))
    if target.kind is Kind.NUMBER:
        return coercions.to(context, value, types.NUMBER)
    found = coercions.to(context, value, target)
    if found.type.is_dynamic or (target.kind is Kind.TIME_OF_DAY and coercions.is_flexible(found)):
        string = coercions.text(value)
        sql = target.sql or _USUAL_TYPES.get(target.kind, "VARCHAR")
        return Value(templates.cast(string, sql, attempt=True), target)
    return found


def _equal_text(value: Value) -> Expression:
    """The text of a number or a dynamic value, which is the same for equal numbers."""
    if value.parts:
        parts = (Value(one, types.named_type(sql)) for sql, one in value.parts.items())
        return tree.first_of([_equal_text(one) for one in parts])
    if value.kind is Kind.INTERVAL:
        return ordering.interval_text(value.node)
    if value.type.is_dynamic:
        return fill_template(_EQUAL_JSON, coercions.json(value))
    return ordering.number_text(value.type.sql, value.node) or coercions.text(value)


def _order_mixed(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """Orders as numbers if either value is one, lists and objects by elements, else as strings."""
    numbers = _compare_as_numbers(context, operator, left, right)
    if left.type.numeric or right.type.numeric:
        return numbers
    # In lists, strings that parse as numbers are ordered as numbers.
    has_member = any(one.type.schema and one.type.schema.is_member for one in (left, right))
    found = [numbers] * (has_member and left.kind is right.kind)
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
    tests = [test for one in (left, right) for test in coercions.number_tests(one)]
    return Case((When(tree.disjunction(tests), numbers),), others) if tests else others


def _among_literals(
    context: Context, value: Value, texts: Sequence[str], options: list[Expression]
) -> Expression:
    numbers = [_number(one) for one in map(spelled_number, texts) if one is not None]
    if (value.kind is Kind.NUMBER or value.type.numeric) and numbers:
        return among(context, value, numbers)
    if not (coercions.is_flexible(value) or value.kind is Kind.NUMBER):
        return tree.one_of(value.node, options)
    has_booleans = any(_as_boolean(value, one) for one in texts)
    if value.type.explicit or sql_types.INTERVAL in value.parts or has_booleans:
        return tree.disjunction([_with_literal(context, EQUAL, value, one) for one in texts])
    texts = time_zones.literals_for(context, value, texts)
    options = [tree.string(one) for one in texts]
    found = []
    if numbers and value.kind is Kind.MIXED:
        found += [among(context, one, numbers) for one in _sent_numbers(value, numbers)]
    times = {one: key for one in texts if (key := text_times.key_of(one))}
    string = coercions.text(value)
    if times and (template := _time_key(context, value, list(times))):
        keys = [tree.string(one) for one in times.values()]
        found.append(tree.one_of(fill_template(template, string), keys))
        return tree.first_of([*found, tree.one_of(string, options)])
    return merge_tests([*found, tree.one_of(string, options)], len(found))


def _time_key(context: Context, value: Value, times: Sequence[str]) -> str:
    """The template for the value's time key; "" if its bytes can be compared with these times."""
    if value.kind not in {Kind.TEXT, Kind.MIXED} or value.type.is_text_column:
        return ""
    origins = value.type.string_origins
    spellings = context.spellings(origins)
    with_times = context.spellings(origins.union(map(text_times.spellings_of_text, times)))
    if not text_times.has_times(spellings) or text_times.sorts_as_bytes(with_times):
        return ""
    local = time_zones.local_condition(context, value.type.origins)
    return text_times.key_sql("a0", spellings, local)


def _with_checked_literal(context: Context, operator: str, value: Value, text: str) -> Expression:
    with context.unchecked():
        made = _with_literal(context, operator, value, text)
    return check_literals(context, made, value, [text], not is_equality(operator))


def _with_literal(context: Context, operator: str, value: Value, text: str) -> Expression:
    [text] = time_zones.literals_for(context, value, [text])
    literal = tree.string(text)
    number, moment = spelled_number(text), text_times.key_of(text)
    if value.as_interval is not None and number is None:
        return tree.comparison(operator, value.as_interval, literal)
    if (value.kind is Kind.NUMBER or value.type.numeric) and number is not None:
        return compare_values(context, operator, value, _number(number))
    if value.kind is Kind.TIME and moment is not None:
        if context.zone and (text_times.has_offset(text) or context.sql_type(value).has_zone):
            return by_keys(context, operator, value, time_zones.instant_literal(text, moment))
        return tree.comparison(operator, value.node, instants.time_literal(text, moment))
    if value.type.explicit and _is_json(text):
        return tree.comparison(operator, tree.cast(value.node, "VARCHAR"), literal)
    if not (coercions.is_flexible(value) or value.kind is Kind.NUMBER):
        return tree.comparison(operator, value.node, literal)
    if value.type.explicit:
        value = Value(value.node, types.JSON)
    found: list[Expression] = []
    if number is None and (interval := value.parts.get(sql_types.INTERVAL)):
        length = tree.cast(literal, "INTERVAL", attempt=True)
        found.append(tree.comparison(operator, interval, length))
    if number is not None and value.kind is Kind.MIXED:
        sent = _sent_numbers(value, [_number(number)])
        found += [compare_values(context, operator, one, _number(number)) for one in sent]
    string = coercions.text(value)
    as_text = tree.comparison(operator, string, literal)
    if truth := _as_boolean(value, text):
        found.append(tree.comparison(operator, truth, tree.cast(literal, "BOOLEAN")))
    if moment and moment.endswith("000Z") and _has_typed_times(context, value):
        time = coercions.time(context, value).node
        found = [tree.comparison(operator, time, instants.time_literal(text, moment)), *found]
        return merge_tests([*found, as_text], 0)
    template = moment and _time_key(context, value, [text])
    if not (moment and template):
        is_listed = operator == EQUAL and not truth and sql_types.INTERVAL not in value.parts
        return (
            merge_tests([*found, as_text], len(found))
            if is_listed
            else tree.first_of([*found, as_text])
        )
    as_time = fill_template(template, string)
    found.append(tree.comparison(operator, as_time, tree.string(moment)))
    exact = tree.first_of([*found, as_text])
    origins = value.type.string_origins | {text_times.spellings_of_text(text)}
    if value.kind is Kind.TEXT and text_times.begins_with_date(context.spellings(origins)):
        return tree.conjunction([*_days_around(operator, string, moment), exact]) or exact
    return exact


def _as_boolean(value: Value, text: str) -> Expression | None:
    """A field's booleans, if it has any and the text is a short spelling of one, such as ``t``."""
    if sql_types.BOOLEAN not in value.type.stored or text.lower() not in _BOOLEANS:
        return None
    rest = None if text in {"true", "false"} else coercions.sent_rest(value)
    return rest and tree.cast(tree.cast(rest, "VARCHAR"), "BOOLEAN", attempt=True)


def _has_typed_times(context: Context, value: Value) -> bool:
    """True for a field that has stored timestamps or dates, but no nanoseconds, read in UTC."""
    stored = coercions.parts_of(value, Kind.TIME)
    if context.zone or not stored or any(one.has_nanoseconds for one in stored):
        return False
    return not text_times.has_times(context.stored_spellings(value))


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def _days_around(operator: str, string: Expression, moment: str) -> list[Expression]:
    """Conditions that indexes can serve, and that hold for matching times with any offset."""
    if not "0002" < moment < "9999":
        return []
    day = date.fromisoformat(moment[:10])
    found = []
    if operator in {EQUAL, _GREATER, AT_LEAST}:
        first = tree.string(str(day - timedelta(days=1)))
        found.append(tree.comparison(AT_LEAST, string, first))
    if operator in {EQUAL, _LESS, _AT_MOST}:
        after = tree.string(str(day + timedelta(days=2)))
        found.append(tree.comparison(_LESS, string, after))
    return found


def _sent_numbers(value: Value, literals: Sequence[Value]) -> list[Value]:
    """A mixed value where it was sent as a number, in types that are exact for these literals."""
    if value.parts:
        parts = coercions.parts_of(value, Kind.NUMBER).items()
        return [Value(node, types.named_type(sql)) for sql, node in parts]
    if all(wide_numbers.is_small(one.node) for one in literals):
        return [Value(fill_template(_JSON_DOUBLE, coercions.json(value)), types.DOUBLE)]
    return [coercions.sent_number(value)]


def _number(text: str) -> Value:
    return Value(number_literal(text), types.NUMBER)


def number_literal(text: str) -> Expression:
    """The literal for a result of :func:`spelled_number`."""
    return tree.constant("INTEGER" if text.lstrip("+-").isdigit() else "NUMERIC", text.lstrip("+"))
