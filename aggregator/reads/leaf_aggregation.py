"""Describes an aggregation to leaves in a form that they can run without DuckDB.

Each key, argument and condition is described with the columns that it reads. If such an expression
reads one column, leaves can evaluate the expression over the distinct values of that column instead
of over its rows. If any part can't be described, there is no description, and leaves run the SQL.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from aggregator.reads import search_terms
from aggregator.reads.index_terms import exact
from aggregator.reads.member_terms import is_list
from aggregator.statement import tree
from aggregator.statement.names import Field
from aggregator.statement.security import is_volatile
from aggregator.statement.syntax import Parser
from alder.v1 import leaf_pb2

Named = Iterable[tuple[str, tree.Node]]
_FUNCTIONS: Final = frozenset({"avg", "count", "max", "mean", "min", "sum"})


class _NotSimple(Exception):
    """Raised if leaves need DuckDB to evaluate a part of an aggregation.

    Either that part reads no column, or the protocol has no way to describe it.
    """


def described(
    keys: Named,
    calls: Named,
    conditions: Sequence[tree.Node],
    parser: Parser,
    field_of: Callable[[str], Field | None],
) -> leaf_pb2.Aggregation | None:
    """Describes an aggregation so that leaves can run it without DuckDB; None if too complex."""
    try:
        return leaf_pb2.Aggregation(
            keys=[leaf_pb2.GroupKey(name=name, value=_value(node, parser)) for name, node in keys],
            aggregates=[_call(name, node, parser, field_of) for name, node in calls],
            conditions=[_condition(node, parser, field_of) for node in conditions],
        )
    except _NotSimple:
        return None


def described_conditions(
    conditions: Sequence[tree.Node], parser: Parser, field_of: Callable[[str], Field | None]
) -> Iterator[leaf_pb2.RowCondition]:
    """Describes each condition that is simple enough."""
    for node in conditions:
        names = sorted(filter(field_of, tree.last_names(node)))
        if any(is_list(field_of(name)) for name in names):
            # Its other names are the parameters of lambdas.
            value = leaf_pb2.RowValue(columns=names, sql=parser.expression_text(node))
            yield leaf_pb2.RowCondition(value=value)
            continue
        with suppress(_NotSimple):
            yield _condition(node, parser, field_of)


def described_value(node: tree.Node, parser: Parser) -> leaf_pb2.RowValue | None:
    """Describes an expression that leaves may evaluate more than once for a row; else None."""
    try:
        return None if is_volatile(node) else _value(node, parser)
    except _NotSimple:
        return None


def _call(
    name: str, node: tree.Node, parser: Parser, field_of: Callable[[str], Field | None]
) -> leaf_pb2.AggregateCall:
    function = str(node["function_name"]).lower()
    arguments = tree.arguments(node)
    if node["order_bys"]["orders"]:
        raise _NotSimple
    only = None if node["filter"] is None else _condition(node["filter"], parser, field_of)
    literal = tree.literal(arguments[0]) if len(arguments) == 1 else None
    counts_rows = literal is not None and literal[0] != "NULL_LITERAL" and not node["distinct"]
    if function == "count_star" or (function == "count" and (not arguments or counts_rows)):
        return leaf_pb2.AggregateCall(name=name, function="count_star", filter=only)
    if function not in _FUNCTIONS or len(arguments) != 1:
        raise _NotSimple
    return leaf_pb2.AggregateCall(
        name=name,
        function="avg" if function == "mean" else function,
        argument=_value(arguments[0], parser),
        distinct=bool(node["distinct"]),
        filter=only,
    )


def _condition(
    node: tree.Node, parser: Parser, field_of: Callable[[str], Field | None]
) -> leaf_pb2.RowCondition:
    value = _value(node, parser)
    terms = exact(node, field_of) or search_terms.exact(node, field_of)
    return leaf_pb2.RowCondition(value=value, terms=terms)


def _value(node: tree.Node, parser: Parser) -> leaf_pb2.RowValue:
    names = set(map(".".join, tree.column_names(node)))
    if not names or any(part.get("type") in {"LAMBDA", "SUBQUERY"} for part in tree.walk(node)):
        raise _NotSimple
    sql = "" if node.get("type") == "COLUMN_REF" else parser.expression_text(node)
    return leaf_pb2.RowValue(columns=sorted(names), sql=sql)
