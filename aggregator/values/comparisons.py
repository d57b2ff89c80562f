"""Comparisons: both sides are coerced to the more definite of their two types.

A string literal takes the type of the value that it meets, row by row. It is compared as a number
with numbers, as a time with times, and as a string with everything else.
"""

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from aggregator.statement import instants, placeholders
from aggregator.statement.filters import FalseForSomeNulls, NullForSomeFalse
from aggregator.statement.merged_columns import merge_tests
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    followed,
    followed_arrays,
    followed_limits,
    followed_reals,
    mixed_comparisons,
    nested,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.bounds import SPECIAL_FLOATS, check_literals, check_order, refuse_exclusion
from aggregator.values.coercions import spelled_number
from aggregator.values.comparison_keys import EQUAL, NULL_SAFE, by_keys, is_equality, number_value
from aggregator.values.context import Context
from aggregator.values.exact_numbers import without_noise
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.sql import lookalikes, spellings, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Between, Case, Expression, Operator, Or, When

AT_LEAST: Final = ">="
_AT_MOST: Final = "<="
_LESS: Final = "<"
_GREATER: Final = ">"
_MIRRORED: Final = {_LESS: _GREATER, _GREATER: _LESS, _AT_MOST: AT_LEAST, AT_LEAST: _AT_MOST}
_JSON_DOUBLE: Final = (
    f"CASE WHEN {coercions.IS_JSON_NUMBER} THEN try_cast(a0 ->> '$' AS DOUBLE) END"
)
_BOOLEANS: Final = frozenset({"t", "f", "true", "false", "y", "n", "yes", "no", "1", "0"})


def compare_checked(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """Like :func:`compare_values`, for a comparison that the user wrote, which may be a mistake."""
    if pairs := _row_pairs(context, operator, left, right):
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
    followed_arrays.check_bounds(context, "a comparison", left.type, right.type)
    if pairs := _row_pairs(context, operator, left, right):
        return _compare_rows(context, operator, pairs, compare_values)
    if Kind.NUMBER in (left.kind, right.kind):
        left, right = (without_noise(context, coercions.days_of(one)) for one in (left, right))
    is_real_on_right = right.type.is_table_real and not left.type.is_table_real
    if left.is_string_literal or (is_real_on_right and not tree.column_names(left.node)):
        return compare_values(context, _MIRRORED.get(operator, operator), right, left)
    if left.type.is_table_real:
        right = followed_reals.round_if_string(right)
        if indexable := followed_reals.compare_constant(operator, left, right):
            return indexable
    if operator not in NULL_SAFE and (others := _without_objects(left, [right], operator)):
        found = compare_values(context, operator, others, right)
        return _for_objects(found, left, right, operator)
    left, right = _narrow_types([left, right], is_equality(operator))
    left = followed_limits.stored_infinity(context, right, left)
    right = followed_limits.stored_infinity(context, left, right)
    if followed.is_citext(left) and right.is_string_literal:
        return tree.comparison(
            operator, followed.lower_case(left).node, followed.lower_case(right).node
        )
    if left.type.sql.is_decimal and right.literal in SPECIAL_FLOATS:
        left = followed_limits.as_float(left)
    if column := left.type.column:
        right = followed.literal(context, right, column, is_equality(operator))
        if right.literal is not None and column.labels and not is_equality(operator):
            return followed.compare_label(operator, left, right, column)
    right = _special_float(left, right)
    [right] = _read_in_layout(context, left, _read_integer_strings(left, [right]))
    if isinstance(right.node, Placeholder) and right.is_string_literal:
        left = time_zones.strip_conversion(left) if right.node.is_time else left
        if right.node.kind == "NANOSECOND_STRING" and operator not in NULL_SAFE:
            floor = right.node.replace(kind="TIME_STRING")
            return _just_after(operator, lambda sign: tree.comparison(sign, left.node, floor))
        return tree.comparison(operator, left.node, right.node)
    if operator in NULL_SAFE and right.literal is not None:
        equal = _with_checked_literal(context, EQUAL, left, right.literal)
        if equal == tree.comparison(EQUAL, left.node, right.node):
            return tree.comparison(operator, left.node, right.node)
        return tree.comparison(operator, equal, tree.TRUE)
    if right.literal is not None:
        return _with_checked_literal(context, operator, left, right.literal)
    return mixed_comparisons.compare(context, operator, left, right)


def has_keys(context: Context, operator: str, left: Value, right: Value) -> bool:
    """True if the keys of two values find the same matches as :func:`compare_checked`.

    Lists and subqueries are searched by keys where possible, which is much faster.
    """
    if right.literal is not None:
        left, right = right, left
    if (text := left.literal) is None:
        return mixed_comparisons.has_keys(context, operator, left, right)
    kind = right.type.typed.kind
    if kind is Kind.NUMBER or right.type.numeric:
        return spelled_number(text) is not None
    if kind is Kind.BOOLEAN:
        return text.lower() in _BOOLEANS
    if kind not in {Kind.TEXT, Kind.MIXED}:
        return True
    if not is_equality(operator) or text_times.key_of(text) or lookalikes.is_unreadable_date(text):
        return False
    is_number = spelled_number(text) or lookalikes.is_unreadable_number(text)
    return kind is Kind.TEXT or not (is_number or text.lower() in _BOOLEANS)


def _row_pairs(
    context: Context, operator: str, left: Value, right: Value
) -> list[tuple[Value, Value]]:
    """The members that a comparison with a row such as ``(a, b)`` compares; else []."""
    if not (left.kind is right.kind is Kind.STRUCT and (_is_row(left) or _is_row(right))):
        return []
    if not (operator in {EQUAL, "<>"} or coercions.can_repeat(left.node, right.node)):
        return []
    members = [list(nested.members(context, one).values()) for one in (left, right)]
    is_null_safe = operator in NULL_SAFE and not (_is_row(left) and _is_row(right))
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


def _read_integer_strings(value: Value, operands: list[Value]) -> list[Value]:
    """Beside a number, placeholders for strings such as a tenant's ``'17'`` stand for integers."""
    nodes = [one.node for one in operands if isinstance(one.node, Placeholder)]
    if [node.kind for node in nodes] != ["INTEGER_STRING"] * len(operands):
        return operands
    if value.kind is not Kind.NUMBER and not value.type.numeric:
        return operands
    return [Value(node.replace(kind="INTEGER"), types.NUMBER) for node in nodes]


def _read_in_layout(context: Context, value: Value, operands: list[Value]) -> list[Value]:
    """Beside dates, or strings in one layout, placeholders for times are written in that layout."""

    def read(operand: Value) -> Value:
        node = operand.node
        if not isinstance(node, Placeholder):
            return operand
        if node.kind == "DATE" and value.type.sql == sql_types.DATE:
            return Value(node.replace(kind="DATE_STRING", layout=spellings.DATE_LAYOUT), types.TEXT)
        if node.is_string and node.is_time:
            layout = _utc_layout(context, value)
            if layout and not coercions.unreadable_time(context, value):
                return Value(node.replace(kind="STRING", layout=layout), types.TEXT)
        return operand

    return [*map(read, operands)]


def _utc_layout(context: Context, value: Value) -> str:
    """The layout of a string's times, if it can be compared with any time by its bytes."""
    if value.kind is not Kind.TEXT or value.type.is_text_column:
        return ""
    layout = spellings.utc_layout_of(context.spellings(value.type.string_origins))
    return layout if layout and not time_zones.local_condition(context, value.type.origins) else ""


def _just_after(operator: str, compare: Callable[[str], Expression]) -> Expression:
    """A comparison with a time between two microseconds. ``compare`` takes the earlier one.

    DuckDB would convert the other side to nanoseconds, which only reach from 1677 to 2262.
    """
    if is_equality(operator):
        return (And if operator == EQUAL else Or)((compare(_GREATER), compare(_AT_MOST)))
    return compare(_GREATER if _GREATER in operator else _AT_MOST)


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
    followed_arrays.check_bounds(context, "a comparison", value.type)
    if value.type.is_table_real:
        items = followed_reals.round_list(others)
        return tree.disjunction([compare_values(context, EQUAL, value, item) for item in items])
    if stored := _without_objects(value, others, EQUAL):
        return _for_objects(among(context, stored, others), value, others[0], EQUAL)
    value, *others = _narrow_types([without_noise(context, value), *others], True)
    others = [followed_limits.stored_infinity(context, value, one) for one in others]
    if followed.is_citext(value) and all(one.is_string_literal for one in others):
        keys = [followed.lower_case(one).node for one in others]
        return tree.one_of(followed.lower_case(value).node, keys)
    if column := value.type.column:
        others = [followed.literal(context, one, column, True) for one in others]
    others = _read_integer_strings(value, [_special_float(value, one) for one in others])
    others = _read_in_layout(context, value, others)
    options = [one.node for one in others]
    literals = [one.literal for one in others if one.literal is not None]
    if literals and any(isinstance(option, Placeholder) for option in options):
        raise placeholders.ValuesNeeded(*options)
    if value.literal is None and len(literals) == len(others) and value.kind is not Kind.TIME:
        with context.unchecked():
            found = _among_literals(context, value, literals, options)
        return check_literals(context, found, value, literals, is_order=False)
    are_numbers = all(one.kind is Kind.NUMBER and not one.type.is_table_real for one in others)
    if are_numbers and not (value.kind is Kind.NUMBER or coercions.is_flexible(value)):
        return tree.one_of(value.node, options)
    if are_numbers and (listed := wide_numbers.among(context, value, others)):
        listed = context.check(listed, coercions.unreadable_number(context, value))
        if truth := mixed_comparisons.truth_as_number(value):
            test = partial(tree.one_of, options=options)
            return mixed_comparisons.or_for_booleans(context, listed, truth, test)
        return listed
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


def _among_literals(
    context: Context, value: Value, texts: Sequence[str], options: list[Expression]
) -> Expression:
    numbers = [number_value(one) for one in map(spelled_number, texts) if one is not None]
    if (value.kind is Kind.NUMBER or value.type.numeric) and numbers:
        return among(context, value, numbers)
    if not _takes_any_text(context, value, texts):
        return tree.one_of(value.node, options)
    has_booleans = value.kind is Kind.BOOLEAN or any(_as_boolean(value, one) for one in texts)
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


def _takes_any_text(context: Context, value: Value, texts: Sequence[str]) -> bool:
    """True if a value is compared as a string with the literals that lack its type."""
    if value.kind is Kind.BOOLEAN:  # In a write, DuckDB refuses such a literal.
        return not (context.is_write or all(one.lower() in _BOOLEANS for one in texts))
    return coercions.is_flexible(value) or value.kind is Kind.NUMBER


def _time_key(context: Context, value: Value, times: Sequence[str]) -> str:
    """The template for the value's time key; "" if its bytes can be compared with these times."""
    if value.kind not in {Kind.TEXT, Kind.MIXED} or value.type.is_text_column:
        return ""
    origins = value.type.string_origins
    stored = context.spellings(origins)
    with_times = context.spellings(origins.union(map(text_times.spellings_of_text, times)))
    if not text_times.has_times(stored) or text_times.sorts_as_bytes(with_times):
        return ""
    local = time_zones.local_condition(context, value.type.origins)
    return text_times.key_sql("a0", stored, local)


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
        return compare_values(context, operator, value, number_value(number))
    if value.kind is Kind.TIME and moment is not None:
        return _with_time(context, value, text, moment, operator)
    if value.type.explicit and _is_json(text):
        return tree.comparison(operator, tree.cast(value.node, "VARCHAR"), literal)
    if not _takes_any_text(context, value, [text]):
        return tree.comparison(operator, value.node, literal)
    if value.type.explicit:
        value = Value(value.node, types.JSON)
    found: list[Expression] = []
    if number is None and (interval := value.parts.get(sql_types.INTERVAL)):
        length = tree.cast(literal, "INTERVAL", attempt=True)
        found.append(tree.comparison(operator, interval, length))
    if number is not None and value.kind is Kind.MIXED:
        sent = _sent_numbers(value, [number_value(number)])
        found += [compare_values(context, operator, one, number_value(number)) for one in sent]
    string = coercions.text(value)
    if moment and text[0].isdecimal() and (layout := _utc_layout(context, value)):
        return tree.comparison(operator, string, tree.string(spellings.in_layout(moment, layout)))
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
    exact = instants.AsTimeOrText("COALESCE", (*found, as_text))
    origins = value.type.string_origins | {text_times.spellings_of_text(text)}
    if value.kind is Kind.TEXT and text_times.begins_with_date(context.spellings(origins)):
        return tree.conjunction([*instants.days_around(operator, string, moment), exact]) or exact
    return exact


def _with_time(context: Context, value: Value, text: str, moment: str, operator: str) -> Expression:
    """Compares a typed time with a literal whose canonical form is ``moment``."""
    floor = instants.without_nanoseconds(moment)
    if floor != moment and (known := context.sql_type(value)) and not known.has_nanoseconds:
        return _just_after(operator, partial(_with_time, context, value, text, floor))
    if context.zone and (text_times.has_offset(text) or context.sql_type(value).has_zone):
        return by_keys(context, operator, value, time_zones.instant_literal(text, moment))
    return tree.comparison(operator, value.node, instants.time_literal(text, moment))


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


def _sent_numbers(value: Value, literals: Sequence[Value]) -> list[Value]:
    """A mixed value where it was sent as a number, in types that are exact for these literals."""
    if value.parts:
        parts = coercions.parts_of(value, Kind.NUMBER).items()
        return [Value(node, types.named_type(sql)) for sql, node in parts]
    if all(wide_numbers.is_small(one.node) for one in literals):
        return [Value(fill_template(_JSON_DOUBLE, coercions.json(value)), types.DOUBLE)]
    return [coercions.sent_number(value)]
