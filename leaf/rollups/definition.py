"""Defines the columns of a rollup: the groups that are stored for an accelerated view's fragment.

A rollup has the fragment's keys and aggregate states, and some more that make it serve other
queries: the number of rows, the sum, average and count of everything that is summed or averaged,
and the first and last time in each time bucket.

These columns are a stored format. To change them, raise ``_FORMAT`` in
:mod:`leaf.snapshot.partial_store`, and leaves rebuild their rollups.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final

from alder.catalog.sql_types import SqlType
from alder.v1 import leaf_pb2
from alder_common.syntax.nodes import Constant, Expression, Function
from alder_common.syntax.printing import to_sql
from leaf.engine.duckdb_pool import ROWS
from leaf.rollups.syntax import Grouping, TypeResolver, get_column_name, parse_grouping
from leaf.rollups.time_steps import find_bucketed_time

COUNT: Final = "__rows"
FIRST: Final = "__first"
LAST: Final = "__last"
NO_TIME: Final = "__no_time"
INTEGER: Final = re.compile(r"U?(TINYINT|SMALLINT|INTEGER|BIGINT)")
DEPEND_ON_ORDER: Final = frozenset(
    {"any_value", "arbitrary", "first", "last", "list", "array_agg", "approx_top_k"}
)
"""Aggregates whose results would change if their rows were first divided into groups."""
_TIME: Final = re.compile(r"DATE|TIMESTAMP(_NS| WITH TIME ZONE)?")


@dataclass(frozen=True, slots=True)
class Call:
    """What an aggregate's state depends on."""

    function: str
    arguments: tuple[Expression, ...] = ()
    filter: Expression | None = None

    @classmethod
    def from_node(cls, node: Function) -> Call:
        """Describes a call, ignoring DISTINCT. All quantiles of a value have the same state."""
        values = node.arguments[:1] if node.name == "approx_quantile" else node.arguments
        is_never_null = all(
            isinstance(value, Constant) and value.kind == "INTEGER" for value in values
        )
        if node.name == "count" and is_never_null and not node.distinct:
            return cls("count_star", (), node.filter)
        return cls(node.name, values, node.filter)

    @property
    def is_own_state(self) -> bool:
        """True if the state is the result itself."""
        return self.function in {"min", "max"} and len(self.arguments) == 1

    @property
    def merge(self) -> str:
        """The aggregate that merges states."""
        return self.function if self.is_own_state else "combine_aggr"

    def print_state(self) -> str:
        """The expression that computes the state."""
        values = ", ".join(map(to_sql, self.arguments))
        values += ", 0.5" if self.function == "approx_quantile" else ""
        only = f" FILTER ({to_sql(self.filter)})" if self.filter else ""
        return f"{self.function}({values}){only}{'' if self.is_own_state else ' EXPORT_STATE'}"


@dataclass(frozen=True, slots=True)
class State:
    """A column of aggregate states, and the SQL types of the aggregate's arguments."""

    call: Call
    types: tuple[str, ...] = ()

    @property
    def is_subtractable(self) -> bool:
        """True if rows can be removed from the state exactly. Floats would keep rounding errors."""
        if self.call.function in {"sum", "avg"}:
            return bool(INTEGER.fullmatch(self.types[0])) or SqlType(self.types[0]).is_decimal
        return self.call.function in {"count", "count_star"}

    def restored(self, value: str) -> str:
        """The SQL that turns a value from Arrow into a state again."""
        if self.call.is_own_state:
            return f"CAST({value} AS {self.types[0]})"
        types = ", ".join("'" + one.replace("'", "''") + "'" for one in self.types)
        rest = ", 'FLOAT'], [NULL, 0.5::FLOAT" if self.call.function == "approx_quantile" else ""
        return f"to_aggregate_state({value}, '{self.call.function}', [{types}{rest}])"


@dataclass(frozen=True, slots=True)
class Rollup:
    """The columns of a rollup. ``buckets`` are the keys that round the expression ``time``."""

    view: Grouping
    key_types: Mapping[str, str]
    states: Mapping[str, State]
    time: Expression | None
    buckets: tuple[str, ...]

    def column_of(self, call: Call) -> str:
        """The name of the column with the states of a call; empty if there is none."""
        return next((name for name, one in self.states.items() if one.call == call), "")

    @property
    def time_column(self) -> leaf_pb2.ColumnBinding | None:
        """The input column that ``time`` is, unless it is computed."""
        return self.view.columns.get(get_column_name(self.time))

    @property
    def coarse_sql(self) -> str:
        """Merges the groups in ``rows`` over all time buckets."""
        states = [
            f"{one.call.merge}({one.restored(name)}) AS {name}"
            for name, one in self.states.items()
            if one.call.function not in DEPEND_ON_ORDER
        ]
        return select([name for name in self.key_types if name not in self.buckets], states, [])

    def build_fragment(self, only: Collection[str] | None = None) -> leaf_pb2.Fragment:
        """The fragment that computes all columns from rows, or ``only`` those with these names."""
        wanted = {*self.key_types, *self.states} if only is None else only
        keys = [
            f"{to_sql(key)} AS {name}" for name, key in self.view.keys.items() if name in wanted
        ]
        if self.time is not None and NO_TIME in wanted:
            keys.append(f"({to_sql(self.time)}) IS NULL AS {NO_TIME}")
        states = [
            f"{state.call.print_state()} AS {name}"
            for name, state in self.states.items()
            if name in wanted
        ]
        sql = select(keys, states, [*map(to_sql, self.view.conditions)])
        read = [one for name, one in self.view.columns.items() if name in sql or self.view.unnested]
        return leaf_pb2.Fragment(sql=sql, columns=read)


def select(keys: list[str], states: list[str], conditions: list[str]) -> str:
    """Builds a GROUP BY over ``rows``."""
    where = " AND ".join(f"({one})" for one in conditions) or "true"
    groups = f" GROUP BY {', '.join(str(n + 1) for n in range(len(keys)))}" if keys else ""
    return f"SELECT {', '.join([*keys, *states])} FROM {ROWS} WHERE {where}{groups}"


def define_rollup(fragment: leaf_pb2.Fragment, resolver: TypeResolver) -> Rollup:
    """Defines the rollup of a view's fragment. Raises Unsupported and AlderError."""
    view = parse_grouping(fragment)

    def infer_type(node: Expression) -> str:
        return resolver.infer_type(node, view.columns)

    def define_state(call: Call) -> State:
        return State(call, tuple(map(infer_type, call.arguments)))

    states = {COUNT: define_state(Call("count_star"))}
    states |= {name: define_state(Call.from_node(node)) for name, node in view.aggregates.items()}
    for name, one in list(states.items()):
        if one.call.function in {"sum", "avg"} and (
            one.is_subtractable or one.types == ("DOUBLE",)
        ):
            for function in ("sum", "avg", "count"):
                added = replace(one, call=replace(one.call, function=function))
                if added not in states.values():
                    states[f"{name}_{function}"] = added
    key_types = {name: infer_type(node) for name, node in view.keys.items()}
    times = filter(None, map(find_bucketed_time, view.keys.values()))
    time = next((node for node in times if _TIME.fullmatch(infer_type(node))), None)
    if time is None:
        return Rollup(view, key_types, states, None, ())
    states |= {FIRST: define_state(Call("min", (time,))), LAST: define_state(Call("max", (time,)))}
    # A bucket can be NULL although its time is not. Rows without a time must not join that group.
    buckets = (
        *(name for name, key in view.keys.items() if find_bucketed_time(key) == time),
        NO_TIME,
    )
    return Rollup(view, key_types | {NO_TIME: "BOOLEAN"}, states, time, buckets)
