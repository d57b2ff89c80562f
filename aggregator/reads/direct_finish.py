"""Finishes a statement without DuckDB if only sorting and limiting remain.

If one leaf has all rows and sends one row per group, that leaf's partial states for count, min, max
and sum are already the final results. With an ORDER BY over aggregates and a LIMIT, the leaf needs
to send only the top-N groups and their sort value. If the select list has only keys, aggregates and
that sort value, sorting and limiting the groups gives the result.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.reads import pushdown
from aggregator.reads.leaf_aggregation import described_value
from aggregator.statement.aliases import expand_aliases, resolve_term
from aggregator.statement.placeholders import read_row_count
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import table_of
from alder_common.lru import LruCache
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    ColumnRef,
    Expression,
    Lambda,
    Limit,
    Order,
    Select,
    Subquery,
    Window,
)
from alder_common.syntax.printing import to_sql

STATE_IS_RESULT: Final = frozenset({"count", "count_star", "max", "min", "sum"})
_ROWS_MAX: Final = 1 << 31
_SCHEMAS: Final[LruCache[Hashable, tuple[pa.Schema, list[int], pa.Schema]]] = LruCache(256)
"""For a plan's columns: the last schema of its groups, their places in it, and the result's."""


@dataclass(frozen=True, slots=True)
class DirectFinish:
    """The projection, order, offset and limit that turn gathered rows into the result.

    ``columns``: pairs of input column and result name. ``nulls_first``: the sort keys whose NULLs
    come first.
    """

    columns: tuple[tuple[str, str], ...]
    orders: tuple[tuple[str, bool], ...]
    offset: int
    limit: int | None
    nulls_first: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class FinalSelect:
    """The select list, order and limit over a table of final groups. ``limit`` may be None."""

    groups: str
    items: Sequence[Expression]
    orders: Sequence[Order]
    offset: int
    limit: int | None


def final_select(outer: Select, groups: str) -> FinalSelect | None:
    """Describes the outer SELECT over ``groups``. None if it does more than sort and limit."""
    if outer.where or outer.having or outer.qualify or outer.distinct is not None:
        return None
    rows = first_rows(outer.limit, _ROWS_MAX) if outer.limit else (0, None)
    if rows is None or tree.contains(outer, Window) or tree.calls(outer, CHANGING_ROWS):
        return None
    return FinalSelect(groups, outer.items, outer.orders, *rows)


def first_rows(limit: Limit, end: int) -> tuple[int, int] | None:
    """The offset and the count of a LIMIT; None unless they are integer literals below ``end``."""
    count = read_row_count(limit.count, end)
    offset = read_row_count(limit.offset, end) if limit.offset else 0
    return None if limit.is_percentage or count is None or offset is None else (offset, count)


def describe_top(
    end: FinalSelect, aggregates: Mapping[str, str], result: str
) -> leaf_pb2.TopGroups | None:
    """Builds the request for each leaf's top-N groups; None if leaves must send all groups.

    ``aggregates``: the aggregate function of each column. ``result``: the column name for the sort
    value, used if that value is an expression rather than a plain aggregate.
    """
    if end.limit is None or not end.orders:
        return None
    first = end.orders[0]
    term = resolve_term(first.expression, end.items)
    if term is None:
        return None
    plain = _group_column(term, end.groups)
    is_never_null = aggregates.get(plain or "") in {"count", "count_star"}
    if first.nulls == "FIRST" and not is_never_null:
        return None
    if tree.contains(term, Lambda, Subquery):
        return None
    names = {_group_column(column, end.groups) for column in tree.find_all(ColumnRef, term)}
    if not names or not all(aggregates.get(name or "") in STATE_IS_RESULT for name in names):
        return None
    return leaf_pb2.TopGroups(
        sql="" if plain else to_sql(pushdown.over_rows(term)),
        columns=sorted(name for name in names if name),
        descending=first.direction == "DESC",
        rows=end.offset + end.limit,
        result="" if plain else result,
    )


def direct_finish(
    end: FinalSelect, names: Sequence[str], results: Mapping[str, str], ordering: str = ""
) -> DirectFinish | None:
    """Plans how to build the result from the gathered groups without DuckDB.

    Returns None if the select list or the ORDER BY needs further computation. The argument
    ``results`` maps each column of the groups to its aggregate function, or to "" for a group key.
    ``ordering`` is the column that holds the first sort key, or "" if there is no such column.
    """
    first = resolve_term(end.orders[0].expression, end.items) if ordering else None
    computed = None if first is None else tree.identity(first)
    results = {**results, ordering: ""} if ordering else results

    def column_of(node: Expression | None) -> str | None:
        if node is not None and computed is not None and tree.identity(node) == computed:
            return ordering
        return None if node is None else _group_column(node, end.groups)

    columns: list[tuple[str, str]] = []
    for item, name in zip(end.items, names, strict=True):
        column = column_of(expand_aliases(item, end.items))
        if column is None or results.get(column) not in STATE_IS_RESULT | {""}:
            return None
        columns.append((column, name))
    orders, nulls_first = [], []
    for entry in end.orders:
        column = column_of(resolve_term(entry.expression, end.items))
        if column is None or results.get(column) not in STATE_IS_RESULT | {""}:
            return None
        if entry.nulls == "FIRST":
            nulls_first.append(column)
        orders.append((column, entry.direction == "DESC"))
    return DirectFinish(tuple(columns), tuple(orders), end.offset, end.limit, tuple(nulls_first))


def describe_select(query: Select) -> leaf_pb2.Selection | None:
    """Describes a SELECT's columns, order and limit so that leaves can run it without DuckDB.

    Returns None if the SELECT has DISTINCT or OFFSET, or an ORDER BY or LIMIT that is not simple
    enough.
    """
    selection = leaf_pb2.Selection(columns=filter(None, map(tree.last_name, query.items)))
    rows = query.limit and first_rows(query.limit, _ROWS_MAX)
    if query.distinct is not None or (query.limit and (not rows or query.limit.offset)):
        return None
    if rows:
        selection.limit = rows[1]
    for order in query.orders:
        nulls_last, descending = order.nulls != "FIRST", order.direction == "DESC"
        if column := tree.last_name(order.expression):
            selection.orders.add(column=column, descending=descending, nulls_first=not nulls_last)
        elif nulls_last and (value := described_value(order.expression)):
            selection.orders.add(value=value, descending=descending)
        else:
            return None
    return selection


def finish_result(
    plan: DirectFinish, types: Sequence[str], groups: pa.Table, is_sorted: bool = False
) -> pa.Table | None:
    """Builds the result from the gathered rows or groups. ``types`` are its SQL column types.

    Returns None if a column is missing, or if Arrow would sort differently from DuckDB. DuckDB
    sorts NaN above every number, and Arrow can't sort intervals.
    """
    if not {*groups.column_names}.issuperset(map(itemgetter(0), plan.columns + plan.orders)):
        return None
    if plan.orders and not is_sorted:
        for name, _ in plan.orders:
            column = groups.column(name)
            if pa.types.is_nested(column.type) or (column.null_count and name in plan.nulls_first):
                return None
            if pa.types.is_interval(column.type):
                return None
            if pa.types.is_floating(column.type) and pc.any(pc.is_nan(column)).as_py():
                return None
        keys = [(name, "descending" if down else "ascending") for name, down in plan.orders]
        groups = groups.take(pc.sort_indices(groups, sort_keys=keys))
    if plan.offset or (plan.limit is not None and plan.limit < len(groups)):
        groups = groups.slice(plan.offset, plan.limit)
    # Arrow compares schemas in much less time than it hashes their types.
    known = _SCHEMAS.get(key := (plan.columns, tuple(types)))
    if known is None or not known[0].equals(groups.schema, check_metadata=True):
        places = [groups.schema.get_field_index(column) for column, _ in plan.columns]
        fields = [
            pa.field(name, groups.field(place).type, metadata={SQL_TYPE_KEY: sql_type.encode()})
            for (_, name), sql_type, place in zip(plan.columns, types, places, strict=True)
        ]
        _SCHEMAS.put(key, known := (groups.schema, places, pa.schema(fields)))
    return table_of([*map(groups.column, known[1])], known[2])


def _group_column(node: Expression, groups: str) -> str | None:
    names = tree.names_of(node)
    return names[1] if len(names) == 2 and names[0] == groups else None
