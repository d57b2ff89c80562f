"""`search('timeout level:error ms:>100')` as plain SQL over the columns of its FROM clause.

Fields are resolved in the scope of the call, like any other name. So a search sees exactly what a
view or subquery exposes, and its plan depends on the schema as that of `SELECT *` does.
"""

from collections.abc import Iterable, Sequence
from functools import cache, partial
from typing import Final

from aggregator.binding import search_typos, search_values
from aggregator.binding.collections import CollectionTable
from aggregator.binding.scope import Joined, Scope, Table, find_in, unknown_column
from aggregator.binding.search_pools import Pool
from aggregator.binding.search_values import FALSE, Target
from aggregator.functions.search_query import Bounds, Search, Term, parse, terms
from aggregator.statement.filters import FalseForSomeNulls
from aggregator.values.context import Context
from alder.catalog.paths import ORIGIN_FIELD
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression

TESTS_MAX: Final = 10_000


def bind_search(context: Context, call: Expression, scope: Scope) -> Expression:
    """The condition for a call of `search`.

    Raises AlderError: INVALID_ARGUMENT, SYNTAX, LIMIT, UNKNOWN_COLUMN.
    """
    match [tree.literal(_uncast(one)) for one in tree.arguments(call)]:
        case [("NULL", _)]:
            return tree.cast(tree.NULL, "BOOLEAN")
        case [("STRING", text)] if scope.tables:
            return FalseForSomeNulls(
                "COALESCE", (_expand_search(context, parse(text), scope), FALSE)
            )
    raise invalid(
        "search takes one literal or parameter, and searches the tables after FROM: "
        "FROM logs WHERE search('timeout level:error')"
    )


def _uncast(node: Expression) -> Expression:
    """Some PostgreSQL drivers cast every parameter."""
    if isinstance(node, Cast) and node.type.name.upper() in {"VARCHAR", "TEXT"}:
        return _uncast(node.child)
    return node


def _or_false(condition: Expression) -> Expression:
    return tree.first_of([condition, FALSE])


def _expand_search(context: Context, search: Search, scope: Scope) -> Expression:
    targets = cache(partial(_targets, context, scope))
    if (count := sum(len(targets(term.field)) for term in terms(search))) > TESTS_MAX:
        raise over_limit(
            f"the terms of a search may apply to at most {TESTS_MAX} fields in total, not {count}; "
            "use fewer terms, or name their fields as in message:timeout"
        )

    is_indirect = not all(isinstance(one, CollectionTable) for one in scope.tables)
    if is_indirect and context.omits_fields and not all(one.field for one in terms(search)):
        context.refuse(
            "the search misses the fields that have no column, because * leaves them out; search "
            "the collection itself"
        )

    def of_term(term: Term, above: frozenset[str]) -> Expression:
        readings = [term]
        if (whole := term.without_keyword()) and not any(map(_is_known, targets(term.field))):
            readings.append(whole)
        if term.hint:
            context.refuse(term.hint)
        if "NOT" in above and not term.is_guess and _is_beyond_limit(readings[-1].field, scope):
            context.refuse(
                f"{'.'.join(term.field)} has no column, because there are too many fields; if the "
                "name is misspelled, every row lacks it. To confirm it, write _doc. before it"
            )
        found = search_values.either(
            search_values.condition(context, one, targets(one.field)) for one in readings
        )
        if found is not FALSE and (typo := search_typos.find_mistake(term)):
            context.refuse(typo)
        if found is not FALSE or not term.field or term.is_guess:
            return found
        if any(targets(one.field) for one in readings):
            # A word matches nothing until the field has strings, but a bound is a mistake.
            is_range = isinstance(term.test, Bounds) and term.test.bounds[0][0] != "="
            if is_range or context.is_write:
                context.refuse(
                    f"{'.'.join(term.field)} has no value of a type that could match; correct "
                    "the value, or write _doc. before the name to search whatever documents have"
                )
            return found
        error = unknown_column(scope.tables, readings[-1].field)
        message = (
            f"{error.message} (to search for text with a colon, put it in quotes; for a field "
            "that may be absent, write _doc. before its name)"
        )
        raise AlderError(error.reason, message)

    def condition(part: Search, above: frozenset[str]) -> Expression:
        if isinstance(part, Term):
            return of_term(part, above)
        inner = [condition(one, above | {part.operator}) for one in part.parts]
        if part.operator == "NOT":
            return tree.operation("NOT", _or_false(inner[0]))
        if part.operator == "OR":
            return search_values.either(inner)
        return tree.conjunction(inner) or tree.TRUE

    return condition(search, frozenset())


def _targets(context: Context, scope: Scope, keys: tuple[str, ...]) -> list[Target | Pool]:
    if not keys:
        return [one for table in scope.tables for one in _of_table(context, table)]
    return list(search_values.inside(context, _find_columns(keys, scope)))


def _is_known(target: Target | Pool) -> bool:
    """False if only the values themselves can tell whether they have the field."""
    return isinstance(target, Pool) or not target[1]


def _is_beyond_limit(keys: Sequence[str], scope: Scope) -> bool:
    """True for a name that only the documents of a collection with too many fields can have."""
    may_be = keys and any(not one.is_open and one.assume(keys) for one in scope.tables)
    return bool(may_be) and not (scope.named(keys[0]) or _columns(scope.tables, scope.joined, keys))


def _of_table(context: Context, table: Table) -> Iterable[Target | Pool]:
    if (fields := table.all_fields()) and (pool := Pool.of([fields])):
        return [pool]
    # Otherwise the word "error" would find every line of error.log.
    columns = (one for one in table.searched() if one.name.partition(".")[0] != ORIGIN_FIELD)
    return search_values.inside(context, [(one.value, ()) for one in columns])


def _find_columns(keys: Sequence[str], scope: Scope) -> list[Target]:
    """The columns that a dotted name begins with, each with the keys that follow."""
    qualified = scope.named(keys[0]) if len(keys) > 1 else []
    found = _columns(qualified, (), keys[1:]) or _columns(scope.tables, scope.joined, keys)
    rest = keys[bool(qualified) :]
    return found or [one for table in qualified or scope.tables for one in _assumed(table, rest)]


def _assumed(table: Table, keys: Sequence[str]) -> list[Target]:
    """Where a name may be that is no column: in future documents, or beyond the column limit."""
    if not (found := table.assume(keys)):
        return []
    return [(found[0].value, ())] if table.is_open else [(table.searched()[0].value, keys)]


def _columns(
    tables: Sequence[Table], joined: Sequence[Joined], keys: Sequence[str]
) -> list[Target]:
    found: list[Target] = []
    for name, rest in search_values.splits(keys):
        one = find_in(tables, joined, [name])
        # A table also resolves "a.b" to the member of an object, which the name "a" has covered.
        if one and ("." not in name or any(_lists(table, name) for table in tables)):
            found.append((one[0].value, (*one[1], *rest)))
    return found


def _lists(table: Table, name: str) -> bool:
    return any(one.name.lower() == name.lower() for one in table.columns())
