"""Plans how a subscription updates its result from the changed rows alone.

The partials of added rows can always be merged into those that were kept. The partials of removed
rows are subtracted from counts, and from sums and averages of integers and decimals. A minimum or
maximum survives unless its own value is removed. In any other case the merge marks the group as
stale, and the subscription reads all partials again. Floats are not subtracted, because a large
value that has come and gone would leave its rounding error behind.
"""

from collections.abc import Callable, Mapping
from typing import Final

import pyarrow as pa

from aggregator.engine.conversions import converted
from aggregator.planning.aggregate_plan import Split
from aggregator.planning.aggregate_splitter import Aggregate, is_own_state
from aggregator.reads.distribution import EQUAL_BY_BYTES, INTEGERS
from aggregator.reads.plan import PartialsMerge
from aggregator.statement import barriers
from aggregator.statement.security import is_scan, is_volatile
from alder.catalog.field_types import quote
from alder.catalog.sql_types import SqlType
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, DerivedTable, Query, Select, Subquery

KEPT: Final = "__kept"
ADDED: Final = "__added"
REMOVED: Final = "__removed"
STALE: Final = "__stale"
_SIGN: Final = "__sign"
_OF_ADDED: Final = f" FILTER (WHERE {_SIGN} > 0)"
_OF_REMOVED: Final = f" FILTER (WHERE {_SIGN} < 0)"


def is_filter(node: Query) -> bool:
    """True if each row of a bound query's result depends only on one row of one table."""
    if is_volatile(node) or tree.contains(node, Subquery):
        return False
    while isinstance(node := barriers.look_inside(node), Select) and is_scan(node):
        if node.limit or node.sample or node.source.sample or node.ctes:
            break
        if not isinstance(node.source, DerivedTable):
            return isinstance(node.source, BaseTable)
        node = node.source.query
    return False


def partials_merge(
    split: Split,
    types: Mapping[str, str],
    stored: Mapping[str, str],
    empty: pa.Table,
    state_of: Callable[[Aggregate], str],
) -> PartialsMerge | None:
    """Builds the SQL that merges partials; None if they can't be kept.

    ``types``: the SQL types of keys and arguments. ``stored``: those of the partials' columns.
    ``state_of`` gives the SQL that turns an aggregate's column into a state of DuckDB.
    """
    if converted("", list(types.values())):
        return None  # These values would not survive a copy to Arrow.
    keys = [quote(one) for one in (*split.keys, *split.distinct_keys, split.marker) if one]
    aggregates = [one for one in split.aggregates if one.is_sent]
    counts = {column: _net(quote(count)) for column, count in split.counts}
    columns = ", ".join(f"{quote(name)}::{kind} AS {quote(name)}" for name, kind in stored.items())

    def select(items: Mapping[str, str], signs: Mapping[str, int], having: str = "") -> str:
        parts = (f"SELECT {columns}, {sign} AS {_SIGN} FROM {one}" for one, sign in signs.items())
        listed = ", ".join([*keys, *(f"{sql} AS {quote(name)}" for name, sql in items.items())])
        groups = f" GROUP BY {', '.join(keys)}{having}" if keys else ""
        return f"SELECT {listed} FROM ({' UNION ALL '.join(parts)}) AS parts{groups}"

    added, subtracted, stale = {}, {}, []
    for one in aggregates:
        name, column = one.column, quote(one.column)
        if is_own_state(one.function, len(one.types_of)):
            added[name] = merged = f"{one.function}({column})"
            stale.append(f"{merged}{_OF_REMOVED} = {merged}")
            subtracted[name] = merged
            continue
        added[name] = f"combine_aggr({state_of(one)})"
        if exact := _subtract_rows(one, types, counts):
            subtracted[name] = f"CAST({exact} AS {stored[name]})"
        else:
            subtracted[name] = added[name] + _OF_ADDED
            stale.append(f"{counts['']}{_OF_REMOVED} < 0")
    if stale:
        subtracted[STALE] = f"coalesce({' OR '.join(dict.fromkeys(stale))}, false)"
    reducers = {one.column: _reducer(one, types) for one in aggregates}
    has_plain_keys = all(stored[name] in EQUAL_BY_BYTES for name in stored.keys() - reducers.keys())
    return PartialsMerge(
        select(added, {KEPT: 1, ADDED: 1}),
        select(subtracted, {KEPT: 1, ADDED: 1, REMOVED: -1}, f" HAVING {counts['']} > 0"),
        empty,
        reducers if has_plain_keys and all(reducers.values()) else {},
    )


def _reducer(aggregate: Aggregate, types: Mapping[str, str]) -> str:
    """The function of Arrow that merges a state exactly as DuckDB does; "" if there is none."""
    function, kinds = aggregate.function, {types[one] for one in aggregate.types_of}
    if is_own_state(function, len(aggregate.types_of)):
        return function if kinds <= EQUAL_BY_BYTES else ""
    adds = function in {"sum", "avg"} and kinds <= INTEGERS | {"DOUBLE"}
    return "sum" if adds or function in {"count", "count_star"} else ""


def _subtract_rows(
    aggregate: Aggregate, types: Mapping[str, str], counts: Mapping[str, str]
) -> str:
    """The SQL of a state without its removed rows; "" if that can't be exact."""
    column = quote(aggregate.column)
    if aggregate.function in {"count", "count_star"}:
        return f"coalesce({_net(column)}, 0)"
    kinds = [types[one] for one in aggregate.types_of]
    if not all(one in INTEGERS | {"HUGEINT"} or SqlType(one).is_decimal for one in kinds):
        return ""
    if aggregate.function == "sum":
        return f"CASE WHEN {counts[aggregate.column]} > 0 THEN {_net(column)} END"
    if aggregate.function in {"avg", "mean"}:
        count, value = (f"coalesce({_net(f'{column}.{one}')}, 0)" for one in ("count", "value"))
        return f"{{'count': {count}, 'value': {value}}}"
    return ""


def _net(value: str) -> str:
    return f"sum({_SIGN} * parts.{value}::HUGEINT)"
