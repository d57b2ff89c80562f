"""Builds the SQL that computes an aggregate's final result from the leaves' partials.

States of equal keys are combined and finalised, final counts are added up, and distinct values are
aggregated. If a statement needs only the number of distinct values of one column,
:mod:`aggregator.gather.distinct_count` computes it without DuckDB. DuckDB infers the column types
of the split statement; if they differ from the column types of the original statement, the split is
not used.
"""

import re
from collections import Counter
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import duckdb
import pyarrow as pa

from aggregator.engine.engine import selected
from aggregator.engine.tables import with_tables
from aggregator.functions.allowed import SKETCHES
from aggregator.planning.aggregate_plan import Split
from aggregator.planning.aggregate_splitter import GROUPS, Aggregate, is_own_state
from aggregator.planning.incremental import partials_merge
from aggregator.predicates.where import build_row_test
from aggregator.reads import fragments, pushdown
from aggregator.reads.distribution import EQUAL_BY_BYTES, INTEGERS, TopSearch
from aggregator.reads.plan import JoinInput, PartialsMerge, Read
from aggregator.statement.scope import Bindings, Reference
from alder.catalog.field_types import quote
from alder.rpc.plan_classes import PlanClass
from alder.sql import duckdb_engine
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Cte,
    Expression,
    Node,
    NoTable,
    Query,
    Select,
    SqlText,
)
from alder_common.syntax.printing import to_sql

_ARRIVES_CHANGED = re.compile(r"\b(BIT|UNION|GEOMETRY|TIME WITH TIME ZONE)\b")
_MAKES_HOURS: Final = re.compile(
    r"[*/]|\b(to_(hours|minutes|\w*seconds)|multiply|divide|INTERVAL)\b", re.IGNORECASE
)
"""Finds what may give an interval any number of hours. A difference of times has fewer than 24."""
_PLAIN_TYPES: Final = EQUAL_BY_BYTES | {"DOUBLE"}
_GATHERED: Final = "gathered"


@dataclass(frozen=True, slots=True)
class Finished:
    """The final SQL of an aggregate, the columns of the gathered table, and the result types.

    ``search``: how to find the top-N groups without fetching all groups. ``distinct_column``: if
    set, the gathered table has one row with the number of distinct values of this column.
    """

    query: Select
    columns: tuple[tuple[str, str], ...]
    types: tuple[str, ...] = ()
    search: TopSearch | None = None
    distinct_column: str = ""
    merge: PartialsMerge | None = None
    has_list_states: bool = False
    empty: pa.Table | None = None
    """The gathered table without rows."""
    argument_types: Mapping[str, str] = field(default_factory=dict)
    """The SQL types of the split's ``probes``."""


@dataclass(frozen=True, slots=True)
class TableShape:
    """The columns of a gathered table. If some have no SQL type, ``empty`` has the Arrow types."""

    columns: tuple[tuple[str, str], ...]
    empty: pa.Table | None = None


class FinalGroups(Query, frozen=True):
    """The query that combines the partials in ``table`` into one row for each group."""

    table: str
    sql: str

    def lower(self) -> Node:
        return SqlText((self.sql,))


class QueryText(Query, frozen=True):
    """A query that is SQL already, because no rewrite has to look inside."""

    sql: str

    def lower(self) -> Node:
        return SqlText((self.sql,))


def sql_item(sql: str, name: str) -> Expression:
    """An item of a select list that is SQL already."""
    return SqlText((sql,), alias=name)


class Types:
    """Infers the column types of a split aggregate by running it in DuckDB over empty tables."""

    def __init__(self) -> None:
        self._connection = duckdb_engine.connect()

    def close(self) -> None:
        """Closes the DuckDB connection."""
        self._connection.close()

    def finish_split(
        self, split: Split, columns: list[tuple[str, str]], is_local_part: bool = False
    ) -> Finished | None:
        """Builds the SQL that combines the leaves' partials into the result of a split aggregate.

        Returns None if the split would not give the same result as the original statement.
        ``is_local_part``: the leaves send intervals as text, and DuckDB computes all of the result.
        """
        cursor = self._connection.cursor()
        try:
            return _finish_split(cursor, split, columns, is_local_part)
        except duckdb.Error:
            return None
        finally:
            cursor.close()

    def value_of(self, constant: Expression) -> object:
        """The value of an expression without columns; None if it has none."""
        cursor = self._connection.cursor()
        try:
            return cursor.execute(to_sql(tree.select([constant], NoTable()))).fetchall()[0][0]
        except duckdb.Error:
            return None
        finally:
            cursor.close()

    def columns_of(
        self, query: Query, tables: Mapping[str, TableShape]
    ) -> tuple[tuple[str, str], ...] | None:
        """The names and SQL types of a query's columns; None if DuckDB can't bind it."""
        read, queries = count_tables(query), {}
        cursor = self._connection.cursor()
        try:
            for name in read.keys() & tables.keys():
                shape = tables[name]
                if shape.empty is None:
                    queries[name] = _no_rows(shape.columns)
                else:
                    cursor.register(f"{name}_raw", shape.empty)
                    queries[name] = selected(shape.columns, quote(f"{name}_raw"))
            relation = cursor.sql(with_tables(to_sql(query), queries))
            return tuple(zip(relation.columns, map(str, relation.types), strict=True))
        except duckdb.Error:
            return None
        finally:
            cursor.close()


def build_partials_read(
    split: Split,
    finished: Finished,
    bindings: Bindings,
    reference: Reference,
    columns: Container[str] | None = None,
) -> Read:
    """The request for the partials of a split aggregate. It reads ``columns``; None means all."""
    sql = to_sql(split.leaf)
    fragment = fragments.build_fragment(bindings, reference, sql, split.where, columns)
    fragment.partial_aggregate = split.partial
    if split.aggregation is not None:
        fragment.aggregation.CopyFrom(split.aggregation)
    else:
        fragments.describe_conditions(fragment, split.where)
    if not split.marker:
        fragments.add_usual_aggregate(fragment, split.leaf, bindings, reference)
    return Read(
        reference.collection,
        split.table,
        PlanClass.PARTIALS,
        fragment,
        finished.columns,
        split.distribution.whole_key,
        finished.search,
        distinct_column=finished.distinct_column,
        join=JoinInput(group_keys=split.column_keys, having_sql=split.having_sql),
        merge=finished.merge,
        has_list_states=finished.has_list_states,
        has_distinct_keys=bool(split.distinct_keys),
        shown_sql=fragments.print_for_people(split.leaf, bindings),
    )


def count_tables(query: Query) -> Counter[str]:
    """How often a query reads each table."""
    return Counter(
        node.name if isinstance(node, BaseTable) else node.table
        for node in tree.walk(query)
        if isinstance(node, BaseTable | FinalGroups)
    )


def _no_rows(columns: Sequence[tuple[str, str]]) -> str:
    nothing = [f"NULL::{sql_type} AS {quote(name)}" for name, sql_type in columns] or ["NULL AS n"]
    return f"SELECT {', '.join(nothing)} WHERE false"


def _finish_split(
    cursor: duckdb.DuckDBPyConnection,
    split: Split,
    columns: list[tuple[str, str]],
    is_local_part: bool,
) -> Finished | None:
    rows = Cte(pushdown.ROWS, QueryText(_no_rows(columns)))

    def over_no_rows(query: Select) -> duckdb.DuckDBPyRelation:
        return cursor.sql(to_sql(query.replace(ctes=(rows,))))

    known = {name: sql_type for name, sql_type in columns if sql_type in _PLAIN_TYPES}
    types = {probe.alias: known.get(tree.last_name(probe), "") for probe in split.probes}
    if not all(types.values()):
        probed = over_no_rows(tree.select(split.probes, tree.table(pushdown.ROWS)))
        types = dict(zip(types, map(str, probed.types), strict=True))
    if any(_ARRIVES_CHANGED.search(sql_type) for sql_type in types.values()):
        return None
    if not is_local_part and _may_send_long_intervals(split, types):
        return None
    keys = [*split.keys, *split.distinct_keys]
    if any("BIGNUM" in types[key] for key in keys):
        return None  # Arrow carries it as an opaque type, by which it can't group.
    states = [split.marker] if split.marker else []
    states += [aggregate.column for aggregate in split.aggregates if aggregate.is_sent]
    own = {
        one.column: types[one.types_of[0]]
        for one in split.aggregates
        if is_own_state(one.function, len(one.types_of))
    }
    if any("VARIANT" in sql_type for sql_type in own.values()):
        return None
    restored = (*((key, types[key]) for key in keys), *((one, own.get(one, "")) for one in states))
    empty: pa.Table = over_no_rows(split.leaf.replace(where=None)).to_arrow_table()
    distinct_column = "" if is_local_part else _distinct_column(split, types)
    if distinct_column:
        restored = ((distinct_column, "BIGINT"),)
        empty = pa.table({distinct_column: pa.array([], pa.int64())})
    cursor.register(_GATHERED, empty.slice(0, 0))
    finals = [quote(key) for key in split.keys]
    for aggregate in split.aggregates:
        final = (
            f"max({quote(distinct_column)})"
            if distinct_column
            else finalize_sql(aggregate, types, split.marker)
        )
        finals.append(f"{final} AS {quote(aggregate.column)}")
    finals += [f"grouping({_list_names(keys)}) AS {quote(name)}" for name, keys in split.groupings]
    groups = f" GROUP BY {_list_names(split.keys)}" if split.keys else ""
    if split.sets:
        groups = (
            f" GROUP BY GROUPING SETS ({', '.join(f'({_list_names(one)})' for one in split.sets)})"
        )
    inner = f"SELECT {', '.join(finals)} FROM {quote(split.table)}{groups}"
    query = split.outer.replace(ctes=(Cte(GROUPS, FinalGroups(split.table, inner)),))
    gathered = selected(restored, _GATHERED)
    # A condition that indexes understand is valid. DuckDB is slow to parse the tests for words.
    pairs = zip(split.where.conditions, split.where.predicates, strict=True)
    doubtful = [condition for condition, predicate in pairs if not build_row_test(predicate)]
    whole = over_no_rows(split.whole.replace(where=tree.conjunction(doubtful)))
    parts = cursor.sql(
        to_sql(query.replace(ctes=(Cte(split.table, QueryText(gathered)), *query.ctes)))
    )
    if [str(entry) for entry in whole.types] != [str(entry) for entry in parts.types]:
        return None
    search = None
    if split.aggregation is not None and not split.distribution.groups_whole:
        search = _search(split, types)
    has_lists = any(one.name in states and pa.types.is_list(one.type) for one in empty.schema)
    merge = None
    if split.counts and not has_lists:  # Keeping all values would save a subscription nothing.
        partials = cursor.sql(gathered)
        stored = dict(zip(partials.columns, map(str, partials.types), strict=True))
        merge = partials_merge(split, types, stored, empty.slice(0, 0), partial(_state, types))
    result_types = tuple(map(str, whole.types))
    empty = empty.slice(0, 0)
    return Finished(
        query, restored, result_types, search, distinct_column, merge, has_lists, empty, types
    )


def _may_send_long_intervals(split: Split, types: Mapping[str, str]) -> bool:
    """True if a key or state may have over 292 years of hours, at which Arrow wraps around."""
    averages = (one for one in split.aggregates if one.is_sent and one.function in {"avg", "mean"})
    summed = {probe for one in averages for probe in one.types_of}
    return any(
        probe.alias in summed or _MAKES_HOURS.search(to_sql(probe))
        for probe in split.probes
        if "INTERVAL" in types[probe.alias]
    )


def _distinct_column(split: Split, types: Mapping[str, str]) -> str:
    """Returns the column if the query needs only its distinct count, else an empty string."""
    if split.keys or split.sets or len(split.distinct_keys) != 1:
        return ""
    if not all(one.key and one.function == "count" for one in split.aggregates):
        return ""
    [column] = split.distinct_keys
    return column if types[column] in EQUAL_BY_BYTES else ""


def _search(split: Split, types: Mapping[str, str]) -> TopSearch | None:
    """Describes the top-N search across leaves. Returns None if leaves must send all groups."""
    if split.aggregation is None or not split.aggregation.HasField("top"):
        return None
    wanted = split.aggregation.top
    [column] = wanted.columns
    [call] = [one for one in split.aggregates if one.column == column]
    adds = call.function not in {"min", "max"}
    sums = [types[probe] for probe in call.types_of] if call.function == "sum" else []
    if not all(kind in INTEGERS for kind in sums):
        split.aggregation.ClearField("top")
        return None
    return TopSearch(split.keys, column, adds, wanted.rows, wanted.descending)


def _list_names(names: Sequence[str]) -> str:
    return ", ".join(map(quote, names))


def finalize_sql(aggregate: Aggregate, types: Mapping[str, str], marker: str = "") -> str:
    """The SQL that computes an aggregate's result from the partials of a group."""
    if aggregate.final:
        return f"sum({quote(aggregate.column)})::BIGINT"
    if aggregate.key:
        return f"{aggregate.function}(DISTINCT {quote(aggregate.key)})"
    only = f" FILTER (WHERE {quote(marker)} = 0)" if marker else ""
    if is_own_state(aggregate.function, len(aggregate.types_of)):
        return f"{aggregate.function}({quote(aggregate.column)}){only}"
    return f"finalize(combine_aggr({_state(types, aggregate)}){only})"


def _state(types: Mapping[str, str], aggregate: Aggregate) -> str:
    signature, constants = [types[probe] for probe in aggregate.types_of], ""
    if aggregate.parameter:
        signature[1] = SKETCHES[aggregate.function] + ("[]" if signature[1].endswith("]") else "")
        constants = f", [NULL, CAST({aggregate.parameter} AS {signature[1]})]"
    arguments = ", ".join(f"'{one}'" for one in signature)
    column = aggregate.shared or aggregate.column
    return f"to_aggregate_state({column}, '{aggregate.function}', [{arguments}]{constants})"
