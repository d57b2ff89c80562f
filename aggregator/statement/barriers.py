"""Security barriers: a reader's expressions must not be evaluated on rows that a view hides.

Otherwise ``WHERE CAST(name AS INTEGER) > 0`` would fail with a hidden name in its error message,
and even the failure alone would reveal that a hidden row meets some condition. So the SELECT of
such a view is marked as a barrier. The planner may still merge it with the reader's query, but then
guards each condition that can fail: it wraps the condition in a CASE that tests the view's own
conditions first. A barrier that is not merged gets a LIMIT, so that DuckDB pushes no condition into
it.
"""

import json
import re
from collections.abc import Iterable, Sequence
from typing import Final

from aggregator.functions.allowed import SEARCH
from aggregator.statement import tree
from alder.common_errors import forbidden

# Extra keys in syntax tree nodes. DuckDB ignores keys that it does not know.
_BARRIER: Final = "barrier"
_GUARD: Final = "guard"
_PLAN_NAME: Final = re.compile(r'"(__[cgtv]_*\d\w*)"', re.IGNORECASE)
_ALL_ROWS: Final = 1 << 61


def marked(query: tree.Node) -> tree.Node:
    """Marks a query as a security barrier."""
    return {**query, _BARRIER: True}


def is_marked(query: tree.Node) -> bool:
    """True if the query is marked as a security barrier."""
    return _BARRIER in query


def guarded(own: Sequence[tree.Node], conditions: Sequence[tree.Node]) -> list[tree.Node]:
    """Wraps an outer query's conditions so that they run only on the rows that a view shows.

    The argument ``own`` contains the view's own conditions. The wrapper, called a guard, is a CASE,
    because AND does not guarantee an order of evaluation.
    """
    first, then = tree.conjunction([*own]), tree.conjunction([*conditions])
    if first is None or then is None:
        return [*conditions]
    # In a WHEN clause DuckDB short-circuits AND and OR as in a WHERE; in THEN it does not.
    met = tree.when(then, tree.constant("BOOLEAN", "true"))
    return [{**tree.when(first, met), _GUARD: True}]


def is_guarded(condition: tree.Node) -> bool:
    """True for a condition that :func:`guarded` has wrapped in a CASE."""
    return _GUARD in condition


def unguarded(conditions: Iterable[tree.Node]) -> list[tree.Node]:
    """Returns the conditions without the CASE wrappers that :func:`guarded` added.

    Index lookups use the plain conditions. That is safe because a lookup can't fail on any value.
    """
    found: list[tree.Node] = []
    for one in conditions:
        if is_guarded(one):
            met = one["case_checks"][0]["then_expr"]
            found += tree.conjuncts(met["case_checks"][0]["when_expr"])
        else:
            found.append(one)
    return found


def sealed(query: tree.Node) -> tree.Node:
    """Wraps each security barrier in a LIMIT, so that DuckDB pushes no condition into it."""

    def seal(node: tree.Node) -> tree.Node:
        inner = tree.mapped(node, seal)
        if not is_marked(node):
            return inner
        table = tree.subquery_table(inner, "")
        return tree.select([tree.star()], table, modifiers=[tree.limit(_ALL_ROWS)])

    return tree.mapped(query, seal) if any(map(is_marked, tree.walk(query))) else query


def check_names(queries: Sequence[tree.Node]) -> None:
    """Raises AlderError(FORBIDDEN) if a query uses a generated name such as ``__c0``.

    With such a name, a user could refer to a column that a view hides.
    """
    found = _PLAN_NAME.search(json.dumps(queries))
    if found is not None:
        raise forbidden(
            f"the name {found[1]} is reserved here, because the query reads a view with the view "
            "publisher's privileges; choose another name"
        )


def check_searches(node: tree.Node, has_chosen_columns: bool = False) -> None:
    """Raises AlderError(FORBIDDEN) if a saved query's caller could search columns that it hides.

    A parameter of `search` can name any column of the FROM clause, so the publisher must have
    chosen these in a subquery.
    """
    if "modifiers" in node:
        has_chosen_columns = node.get("from_table", {}).get("type") == "SUBQUERY"
    if tree.function_name(node) == SEARCH and tree.parameters(node) and not has_chosen_columns:
        raise forbidden(
            "this saved query would let you search columns that you may not query; its publisher "
            "must list the searchable ones, as in FROM (SELECT a, b FROM t) WHERE search($text)"
        )
    for child in tree.children(node):
        check_searches(child, has_chosen_columns)


def check_functions(queries: Sequence[tree.Node]) -> None:
    """Raises AlderError(FORBIDDEN) if a query calls a function that could reveal what a view hides.

    ``alias()`` can reveal the view's SQL. ``bitstring_agg`` without bounds can reveal the minimum
    and maximum of a column, including hidden rows.
    """
    for part in (part for query in queries for part in tree.walk(query)):
        name = str(part.get("function_name")).lower()
        if name == "alias":
            raise forbidden(
                "alias() is not allowed here, because the query reads a view with the view "
                "publisher's privileges; write the name as a string"
            )
        if name == "bitstring_agg" and len(part["arguments"]) < 2:
            raise forbidden(
                "bitstring_agg needs explicit bounds here, because the query reads a view with "
                "the view publisher's privileges; write bitstring_agg(VALUE, MIN, MAX)"
            )
