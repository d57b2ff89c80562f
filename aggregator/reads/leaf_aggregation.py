"""Describes an aggregation to leaves in a form that they can run without DuckDB.

Each key, argument and condition is described with the columns that it reads. If such an expression
reads one column, leaves can evaluate the expression over the distinct values of that column instead
of over its rows. If any part can't be described, there is no description, and leaves run the SQL.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from aggregator.predicates.list_members import is_list
from aggregator.predicates.model import Columns, Predicate
from aggregator.predicates.where import Where, analyze, build_row_test
from aggregator.statement.security import is_volatile
from alder.v1 import leaf_pb2
from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef, Expression, Function, Lambda, Subquery
from alder_common.syntax.printing import to_sql

_FUNCTIONS: Final = frozenset({"avg", "count", "max", "mean", "min", "sum"})


class _NotSimple(Exception):
    """Raised if leaves need DuckDB to evaluate a part of an aggregation.

    Either that part reads no column, or the protocol has no way to describe it.
    """


def build_aggregation(
    keys: Iterable[tuple[str, Expression]], calls: Iterable[tuple[str, Function]], where: Where
) -> leaf_pb2.Aggregation | None:
    """Describes an aggregation so that leaves can run it without DuckDB; None if too complex."""
    try:
        return leaf_pb2.Aggregation(
            keys=[leaf_pb2.GroupKey(name=name, value=_value(node)) for name, node in keys],
            aggregates=[_call(name, call, where.columns) for name, call in calls],
            conditions=list(map(_condition, where.conditions, where.predicates, strict=False)),
        )
    except _NotSimple:
        return None


def described_conditions(where: Where) -> Iterator[leaf_pb2.RowCondition]:
    """Describes each condition that is simple enough."""
    field_of = where.columns.field_of
    for node, predicate in zip(where.conditions, where.predicates, strict=True):
        names = sorted(filter(field_of, tree.last_names(node)))
        if any(is_list(field_of(name)) for name in names):
            # Its other names are the parameters of lambdas.
            yield leaf_pb2.RowCondition(value=leaf_pb2.RowValue(columns=names, sql=to_sql(node)))
            continue
        with suppress(_NotSimple):
            yield _condition(node, predicate)


def described_value(node: Expression) -> leaf_pb2.RowValue | None:
    """Describes an expression that leaves may evaluate more than once for a row; else None."""
    try:
        return None if is_volatile(node) else _value(node)
    except _NotSimple:
        return None


def _call(name: str, node: Function, columns: Columns) -> leaf_pb2.AggregateCall:
    function, arguments = node.name, node.arguments
    if node.orders:
        raise _NotSimple
    only = None if node.filter is None else _condition(node.filter, analyze(node.filter, columns))
    literal = tree.literal(arguments[0]) if len(arguments) == 1 else None
    counts_rows = literal is not None and literal[0] != "NULL" and not node.distinct
    if function == "count_star" or (function == "count" and (not arguments or counts_rows)):
        return leaf_pb2.AggregateCall(name=name, function="count_star", filter=only)
    if function not in _FUNCTIONS or len(arguments) != 1:
        raise _NotSimple
    return leaf_pb2.AggregateCall(
        name=name,
        function="avg" if function == "mean" else function,
        argument=_value(arguments[0]),
        distinct=node.distinct,
        filter=only,
    )


def _condition(node: Expression, predicate: Predicate) -> leaf_pb2.RowCondition:
    return leaf_pb2.RowCondition(value=_value(node), terms=build_row_test(predicate))


def _value(node: Expression) -> leaf_pb2.RowValue:
    parts = tree.walk(node)
    names = {".".join(part.names) for part in parts if isinstance(part, ColumnRef)}
    if not names or not {Lambda, Subquery}.isdisjoint(map(type, parts)):
        raise _NotSimple
    sql = "" if isinstance(node, ColumnRef) else to_sql(node)
    return leaf_pb2.RowValue(columns=sorted(names), sql=sql)
