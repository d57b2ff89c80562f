"""Security barriers: a reader's expressions must not be evaluated on rows that a view hides.

Otherwise ``WHERE CAST(name AS INTEGER) > 0`` would fail with a hidden name in its error message,
and even the failure alone would reveal that a hidden row meets some condition. So the SELECT of
such a view is wrapped in a barrier. The planner may still merge it with the reader's query, but
then guards each condition that can fail: it wraps the condition in a CASE that tests the view's own
conditions first. A barrier that is not merged gets a LIMIT, so that DuckDB pushes no condition into
it.
"""

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import astuple

from aggregator.functions.allowed import SEARCH
from alder.common_errors import forbidden
from alder_common.syntax import tree
from alder_common.syntax.nodes import Call, DerivedTable, Expression, Node, Query, Select, Star

_PLAN_NAME: Final = re.compile(r"__[cgtv]_*\d\w*", re.IGNORECASE | re.ASCII)
_ALL_ROWS: Final = 1 << 61


class Barrier(Query, frozen=True):
    """A query into which no condition may move that could fail.

    It is no :class:`Select`, so a rewrite leaves it alone unless it asks to look inside.
    """

    query: Query

    def lower(self) -> Node:
        return Select([Star()], DerivedTable(self.query), limit=tree.limit(_ALL_ROWS))


class Guard(Expression, frozen=True):
    """True if both conditions are. ``condition`` is evaluated only where ``visible`` holds."""

    visible: Expression
    condition: Expression

    def lower(self) -> Node:
        # AND does not guarantee an order of evaluation. In a WHEN clause DuckDB short-circuits AND
        # and OR as in a WHERE; in THEN it does not.
        return tree.when(self.visible, tree.when(self.condition, tree.TRUE))


def look_inside(query: Query) -> Query:
    """The query without its barrier. Use it to read the query, never to put it back in a tree."""
    return look_inside(query.query) if isinstance(query, Barrier) else query


def add_guard(own: Sequence[Expression], conditions: Sequence[Expression]) -> list[Expression]:
    """Makes an outer query's conditions run only on the rows that meet a view's ``own`` ones."""
    visible, condition = tree.conjunction(own), tree.conjunction(conditions)
    return [Guard(visible, condition)] if visible and condition else [*conditions]


def check_names(queries: Sequence[Query]) -> None:
    """Raises AlderError(FORBIDDEN) if a query uses a generated name such as ``__c0``.

    With such a name, a user could refer to a column that a view hides.
    """
    values = [value for node in tree.walk(*queries) for value in astuple(node)]
    for value in values:
        values += value if isinstance(value, tuple) else ()
    texts = (value for value in values if isinstance(value, str))
    if name := next(filter(_PLAN_NAME.fullmatch, texts), None):
        raise forbidden(
            f"the name {name} is reserved here, because the query reads a view with the view "
            "publisher's privileges; choose another name"
        )


def check_searches(node: Node, has_chosen_columns: bool = False) -> None:
    """Raises AlderError(FORBIDDEN) if a saved query's caller could search columns that it hides.

    A parameter of `search` can name any column of the FROM clause, so the publisher must have
    chosen these in a subquery.
    """
    if isinstance(node, Query):
        has_chosen_columns = isinstance(node, Select) and isinstance(node.source, DerivedTable)
    if tree.function_name(node) == SEARCH and tree.parameters(node) and not has_chosen_columns:
        raise forbidden(
            "this saved query would let you search columns that you may not query; its publisher "
            "must list the searchable ones, as in FROM (SELECT a, b FROM t) WHERE search($text)"
        )
    for child in tree.children(node):
        check_searches(child, has_chosen_columns)


def check_functions(queries: Sequence[Query]) -> None:
    """Raises AlderError(FORBIDDEN) if a query calls a function that could reveal what a view hides.

    ``alias()`` can reveal the view's SQL. ``bitstring_agg`` without bounds can reveal the minimum
    and maximum of a column, including hidden rows.
    """
    for call in tree.find_all(Call, *queries):
        if call.name == "alias":
            raise forbidden(
                "alias() is not allowed here, because the query reads a view with the view "
                "publisher's privileges; write the name as a string"
            )
        if call.name == "bitstring_agg" and len(call.arguments) < 2:
            raise forbidden(
                "bitstring_agg needs explicit bounds here, because the query reads a view with "
                "the view publisher's privileges; write bitstring_agg(VALUE, MIN, MAX)"
            )
