"""Checks that a bound, such as the literal in ``ts < '2026-03-01'``, has the type of its values.

Otherwise the two are ordered as strings, and every time is less than ``'Invalid Date'``. If all
values have the other type, the statement is refused. If only some do, it fails on those rows. A
write also gets a guard against words that match only as text.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from aggregator.statement import placeholders
from aggregator.statement.guards import GuardedComparison
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, nested, types
from aggregator.values.context import UNNAMED, Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.sql import lookalikes, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Cast,
    ColumnRef,
    Constant,
    Expression,
    Function,
    Node,
    Subquery,
)

SPECIAL_FLOATS: Final = frozenset({"NaN", "Infinity", "-Infinity"})
_SHOWN_CHARACTERS_MAX: Final = 80
_EXAMPLES: Final = {
    Kind.NUMBER: "a number",
    Kind.TIME: "a time such as '2026-03-01 12:00' or now() - INTERVAL 1 DAY",
    Kind.OBJECT: "one of their members",
}
_OTHER_ORDER: Final = (
    "(a3 IS NOT NULL AND ((a0 < a1) IS DISTINCT FROM (a2 < a3) OR (a0 = a1) <> (a2 = a3)))"
)
"""True unless two numbers have the order of their texts. As text, "30" is greater than '100'."""


def check_order(context: Context, comparison: Expression, left: Value, right: Value) -> Expression:
    """Checks a comparison that orders two values. In a write, it is returned with a guard."""
    if left.kind is right.kind is Kind.STRUCT:
        members = (nested.members(context, one).values() for one in (left, right))
        for pair in zip(*members, strict=False):
            comparison = check_order(context, comparison, *pair)
        return comparison
    if left.type.element and right.type.element:
        for listed, other in ((left, right), (right, left)):
            comparison = context.check(comparison, _mismatch_in_list(context, listed, other))
        return comparison
    is_mirrored = _readable_as(left) is not None or not tables_read(left.node)
    value, bound = (right, left) if is_mirrored else (left, right)
    if value.type.is_stated_text or (value.type.column and value.type.column.labels):
        return comparison
    mismatch = find_mismatch(context, value, bound)
    comparison = context.check(comparison, mismatch)
    tables = tables_read(value.node)
    if tables_read(bound.node) - tables:  # A guard would slow down a join.
        for pair in ((value, bound), (bound, value)):
            comparison = context.check(comparison, _mismatch_of_fields(context, *pair))
        return comparison
    if mismatch and value.kind is Kind.TEXT and not _readable_as(bound):
        return comparison  # A word is compared with other words as it was meant.
    if not (context.is_write and tables and (tests := _mismatch_tests(context, value, bound))):
        return comparison
    name = context.label(value) or UNNAMED
    message = (
        f"{name} is ordered against {context.label(bound) or _show(bound)}, but some rows "
        "match only as text; to compare times or numbers, "
        f"write TRY_CAST({name} AS TIMESTAMP) or TRY_CAST({name} AS DOUBLE), or to "
        f"compare strings, CAST({name} AS VARCHAR)"
    )
    return GuardedComparison(comparison, tree.disjunction(tests), message)


def find_mismatch(context: Context, value: Value, bound: Value) -> Expression | None:
    """The message for the rows whose value has a type that the bound can't be read as."""
    if date := _unquoted_date(bound.node):
        context.refuse(f"{date} is a subtraction; if you mean a date, write DATE '{date}'")
        return None
    readable = _readable_as(bound)
    if readable is None and bound.kind is Kind.NUMBER and not tables_read(bound.node):
        readable = {Kind.NUMBER}
    if readable is None or value.type.is_stated_text or _readable_as(value) is not None:
        return None
    # A write gets NaN more likely from a failed computation in its client than on purpose.
    special = {"infinity", "-infinity", *([] if context.is_write else ["nan"])}
    is_special = (_literal_text(bound.node) or "").lower() in special
    if is_special and value.kind is Kind.NUMBER and context.sql_type(value).is_float:
        return None
    kinds = _known_kinds(context, value)
    if lookalikes.is_unreadable_date(bound.literal or "") and _may_be_time(context, value):
        kinds.add(Kind.TIME)
    if (
        bound.kind is Kind.NUMBER
        and readable
        and (kinds & readable or kinds == {Kind.OBJECT} or _has_numerals(context, value))
    ):
        return None  # The values that are no numbers are NULL, and so don't match.
    name, problems = context.label(value) or UNNAMED, []
    for kind in (one for one in _EXAMPLES if one in kinds - readable):
        if isinstance(bound.node, Placeholder):
            raise placeholders.ValuesNeeded(bound.node)
        if kind is Kind.NUMBER and Kind.TIME in readable:
            continue  # See :func:`check_literals`.
        message = (
            f"the {kind.value}s in {name} are ordered against {_show(bound)}, which is no "
            f"{kind.value}; compare {_EXAMPLES[kind]}, or to order strings, write "
            f"CAST({name} AS VARCHAR)"
        )
        problems.append(_for_kind(context, value, kind, message))
    if Kind.TIME in readable and bound.literal is None:
        problems.append(_epoch_problem(context, value, _show(bound)))
    return _first(problems)


def check_literals(
    context: Context, comparison: Expression, value: Value, texts: Sequence[str], is_order: bool
) -> Expression:
    """Checks any comparison of a value with string literals that look like times or numbers."""
    if value.type.is_stated_text:
        return comparison
    name, problems = context.label(value) or UNNAMED, []
    if time := next(filter(text_times.key_of, texts), None):
        problems += [
            _epoch_problem(context, value, repr(time)),
            coercions.unreadable_time(context, value),
        ]
    if is_order:
        return context.check(comparison, _first(problems))
    date = next(filter(lookalikes.is_unreadable_date, texts), None)
    if date and _may_be_time(context, value):
        message = (
            f"the times in {name} are compared with {date!r}, which is no time; write "
            f"'2026-03-01', or to compare strings, CAST({name} AS VARCHAR)"
        )
        problems.append(_for_kind(context, value, Kind.TIME, message))
    number = next(filter(lookalikes.is_unreadable_number, texts), None)
    has_numbers = value.kind is not Kind.TEXT  # For strings, the plan must not depend on more.
    if number and has_numbers and Kind.NUMBER in _known_kinds(context, value):
        message = (
            f"the numbers in {name} are compared with {number!r}, which is no number; write only "
            f"its digits, or to compare strings, CAST({name} AS VARCHAR)"
        )
        problems.append(_for_kind(context, value, Kind.NUMBER, message))
    return context.check(comparison, _first(problems))


def refuse_exclusion(context: Context, value: Value, excluded: Iterable[Value]) -> None:
    """Refuses a write with ``id <> 'undefined'``, which every number meets."""
    if not context.is_write or not (value.type.typed.kind is Kind.NUMBER or value.type.numeric):
        return
    for one in excluded:
        is_float = value.type.sql == sql_types.DOUBLE and one.literal in SPECIAL_FLOATS
        if one.literal is not None and not (is_float or _readable_as(one)):
            name = context.label(value) or UNNAMED
            context.refuse(
                f"every number in {name} differs from {_show(one)}, which is no number; to "
                f"compare strings, write CAST({name} AS VARCHAR)"
            )
            return


def _epoch_problem(context: Context, value: Value, time: str) -> Expression | None:
    """The message for numbers that meet a time in a literal. They may count from 1970."""
    if value.kind is Kind.TEXT or Kind.NUMBER not in _known_kinds(context, value):
        return None
    name = context.label(value) or UNNAMED
    message = (
        f"the numbers in {name} are compared with {time}, which is a time; if they count from "
        f"1970, write epoch_ms({name}) for milliseconds or to_timestamp({name}) for seconds, or to "
        f"skip them, TRY_CAST({name} AS TIMESTAMP)"
    )
    return _for_kind(context, value, Kind.NUMBER, message)


def _for_kind(context: Context, value: Value, kind: Kind, message: str) -> Expression | None:
    """The message in the rows whose value has a kind. If all have it, the statement is refused."""
    if value.type.typed.kind is kind or value.type.numeric:
        context.refuse(message)
        return None
    if kind is Kind.NUMBER:
        return tree.when(tree.disjunction(coercions.number_tests(value)), tree.string(message))
    return tree.when(coercions.is_time(context, value), tree.string(message))


def _mismatch_in_list(context: Context, listed: Value, other: Value) -> Expression | None:
    bound = Value(other.node, other.type.extracted)

    def of_element(element: Value) -> Value:
        problem = find_mismatch(context, element, bound)
        return Value(problem, types.TEXT) if problem else element

    elements = coercions.as_list(context, listed)
    problems = context.mapped(elements, of_element)
    return None if problems is elements else tree.function("list_min", problems.node)


def _mismatch_of_fields(context: Context, value: Value, bound: Value) -> Expression | None:
    """The message for the times of one field, if the other is known to have only other strings."""
    origins = bound.type.origins
    is_stored = bool(origins) and all(isinstance(one, tuple) for one in origins)
    is_stated = value.type.is_stated_text or bound.type.is_stated_text
    if bound.kind is not Kind.TEXT or is_stated or not is_stored:
        return None
    has_times = text_times.has_times
    if not has_times(context.stored_spellings(value)) or has_times(context.spellings(origins)):
        return None
    name, other = (context.label(one) or UNNAMED for one in (value, bound))
    message = (
        f"the times in {name} are ordered against {other}, which has no times; to order "
        f"strings, write CAST({name} AS VARCHAR)"
    )
    return _for_kind(context, value, Kind.TIME, message)


def _first(problems: Sequence[Expression | None]) -> Expression | None:
    found = [*filter(None, problems)]
    return tree.first_of(found) if found else None


def _readable_as(bound: Value) -> set[Kind] | None:
    """The kinds besides text that a literal can be read as; None for other expressions."""
    if isinstance(bound.node, Placeholder):
        return {Kind.TIME} if bound.node.is_time else {bound.kind} - {Kind.TEXT}
    text, origins = _literal_text(bound.node), bound.type.origins
    if text is not None and bound.kind is not Kind.TEXT:
        if text.lower() == "nan" or bound.kind is Kind.BOOLEAN:
            return set()
        return {Kind.NUMBER} if bound.kind is Kind.NUMBER else None
    if text is not None:
        origins = frozenset({text_times.spellings_of_text(text)})
    # Literals keep their spellings on the way through lists, CASE and subqueries.
    each = [one for one in origins if isinstance(one, frozenset) and one != text_times.ANY]
    if bound.kind is not Kind.TEXT or not each or len(each) < len(origins):
        return None
    tests = {Kind.NUMBER: text_times.has_numbers, Kind.TIME: text_times.has_times}
    return {kind for kind, test in tests.items() if all(map(test, each))}


def _known_kinds(context: Context, value: Value) -> set[Kind]:
    """The kinds that some values may have. DuckDB itself checks bounds of typed times."""
    kinds = {kind for kind in _EXAMPLES if coercions.parts_of(value, kind)}
    kinds |= {value.type.typed.kind} & {Kind.NUMBER, Kind.OBJECT}
    tags = value.type.tags
    may_be_number = tags & {"int", "float"} if tags else value.type.may_hold(Kind.NUMBER)
    if value.type.numeric or (value.kind is Kind.MIXED and may_be_number):
        kinds.add(Kind.NUMBER)
    if text_times.has_times(context.stored_spellings(value)):
        kinds.add(Kind.TIME)
    return kinds


def _may_be_time(context: Context, value: Value) -> bool:
    """Unlike :func:`_known_kinds`, this includes strings about which nothing is known."""
    if not coercions.is_flexible(value) or value.kind is Kind.OBJECT:
        return False
    has_times = text_times.has_times(context.spellings(value.type.string_origins))
    return has_times or bool(coercions.parts_of(value, Kind.TIME))


def _has_numerals(context: Context, value: Value) -> bool:
    return text_times.has_numbers(context.stored_spellings(value))


def _mismatch_tests(context: Context, value: Value, bound: Value) -> Sequence[Expression]:
    """Conditions for the rows in which a value and a string of another type are ordered as text."""
    if bound.kind not in {Kind.TEXT, Kind.MIXED} or not coercions.is_flexible(value):
        return []
    if isinstance(bound.node, Placeholder):
        raise placeholders.ValuesNeeded(bound.node)
    tests = [tree.comparison("<>", *(coercions.is_time(context, one) for one in (value, bound)))]
    if bound.kind is Kind.MIXED or tables_read(bound.node):
        return tests
    text, limit = coercions.text(value), coercions.text(bound)
    numbers = (fill_template(coercions.NUMBER_OF_TEXT, one) for one in (text, limit))
    sides = *numbers, text, limit
    if value.type.typed.kind is Kind.MIXED:
        # Only a literal is compared with numbers as a number.
        for_numbers = "a1 IS NULL" if bound.literal else _OTHER_ORDER
        template = (
            f"CASE WHEN json_type(a4) IN ('BIGINT', 'UBIGINT', 'DOUBLE') THEN {for_numbers} "
            f"WHEN json_type(a4) = 'VARCHAR' THEN coalesce(a0, a1) IS NOT NULL AND {_OTHER_ORDER} "
            "ELSE a4 IS NOT NULL END"
        )
        tests.append(fill_template(template, *sides, coercions.json(value)))
    elif text_times.has_numbers(context.spellings(value.type.string_origins)):
        tests.append(fill_template(f"a0 IS NOT NULL AND {_OTHER_ORDER}", *sides))
    return tests


def tables_read(node: Node) -> set[tuple[str, ...]]:
    """The qualifiers of an expression's columns, except for those in subqueries."""
    if isinstance(node, ColumnRef):
        return {node.names[:-1]}
    children = () if isinstance(node, Subquery) else tree.children(node)
    return {table for child in children for table in tables_read(child)}


def _literal_text(node: Expression) -> str | None:
    """A cast of a literal states no intent, because some drivers cast every parameter."""
    if isinstance(node, Cast):
        return _literal_text(node.child)
    return node.text if isinstance(node, Constant) and node.kind != "NULL" else None


def _unquoted_date(node: Expression) -> str:
    """The date that a subtraction such as ``2026-03-01`` looks like; otherwise empty."""
    match node:
        case Function(
            "-", [Function("-", [Constant(_, year), Constant(_, month)]), Constant(_, day)]
        ):
            text = f"{year}-{month:0>2}-{day:0>2}"
            return text if text.startswith(("19", "20")) and text_times.key_of(text) else ""
    return ""


def _show(bound: Value) -> str:
    text = _literal_text(bound.node)
    if text is None:
        return "a computed value"
    return repr(text[:_SHOWN_CHARACTERS_MAX]) if bound.kind is Kind.TEXT else text
