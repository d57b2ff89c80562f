"""Parses aggregating fragments into expressions that can be compared.

Each column is renamed after what it reads, so equal trees of two fragments compute equal values.
The planner keeps volatile functions out of fragments.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.fragments.flat_rows import UNNEST
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Call,
    ColumnRef,
    Constant,
    Expression,
    Function,
    Node,
    Select,
)
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql
from leaf.engine.duckdb_pool import ROWS, Cancellation, Engine
from leaf.scan.unsupported import Unsupported

Columns = Mapping[str, leaf_pb2.ColumnBinding]
SQL_CHARACTERS_MAX: Final = 1 << 15
_NOT_PLAIN: Final = "the fragment is not a plain GROUP BY"
_SYNONYMS: Final = {
    "mean": "avg",
    "countif": "count_if",
    "datetrunc": "date_trunc",
    "datepart": "date_part",
}


@dataclass(frozen=True, slots=True)
class Grouping:
    """A plain GROUP BY over ``rows``: keys and aggregates by result name, and ANDed conditions."""

    columns: Columns
    keys: Mapping[str, Expression]
    aggregates: Mapping[str, Function]
    conditions: Sequence[Expression]

    @property
    def unnested(self) -> list[str]:
        """The path of the lists whose elements are the rows; empty if documents are."""
        return [one.path for one in self.columns.values() if UNNEST in one.types]


@dataclass(frozen=True, slots=True)
class TypeResolver:
    """DuckDB's type inference. Raises what :meth:`Engine.run` raises."""

    engine: Engine
    cancellation: Cancellation

    def infer_type(self, node: Expression, columns: Columns) -> str:
        """The SQL type of an expression over these columns."""
        if name := get_column_name(node):
            return columns[name].sql_type
        nulls = "".join(f", NULL::{column.sql_type} AS {name}" for name, column in columns.items())
        sql = f"SELECT typeof(first({to_sql(node)})) FROM (SELECT 1{nulls} WHERE false)"
        return self.engine.text(sql, (), self.cancellation)


def parse_grouping(fragment: leaf_pb2.Fragment) -> Grouping:
    """Parses a fragment. Raises Unsupported unless it is a plain GROUP BY."""
    # Which fragments are refused is part of the stored format: their own results are stored in
    # place of a rollup. That is also why the parser's depth limit for users' SQL must not apply.
    if len(fragment.sql) > SQL_CHARACTERS_MAX or "\0" in fragment.sql:
        raise Unsupported("the fragment is too long, or contains a NUL character")
    columns = {column.name: _canonical(column) for column in fragment.columns}
    try:
        query = parse_statement(fragment.sql, verbatim=True).node
    except AlderError as error:
        raise Unsupported(_NOT_PLAIN) from error
    query = tree.replace_all(query, Expression, partial(_normalize_names, columns))
    if not isinstance(query, Select) or not _is_plain(query):
        raise Unsupported(_NOT_PLAIN)
    keys, calls = query.items[: len(query.groups)], query.items[len(query.groups) :]
    return Grouping(
        {column.name: column for column in columns.values()},
        {key.alias: tree.named(key, "") for key in keys},
        {call.alias: tree.named(call, "") for call in calls if isinstance(call, Function)},
        tree.conjuncts(query.where),
    )


def get_column_name(node: Node | None) -> str:
    """The name of the column that a node refers to; empty for any other node."""
    names = tree.names_of(node)
    return names[0] if len(names) == 1 else ""


def _canonical(binding: leaf_pb2.ColumnBinding) -> leaf_pb2.ColumnBinding:
    made = leaf_pb2.ColumnBinding()
    made.CopyFrom(binding)
    made.ClearField("name")
    made.ClearField("spellings")
    described = made.SerializeToString(deterministic=True)
    made.name = f"c{hashlib.blake2b(described, digest_size=16).hexdigest()}"
    return made


def _normalize_names(columns: Columns, node: Expression) -> Expression:
    match node:
        case ColumnRef([name, *members]) if name in columns:
            return node.replace(names=(columns[name].name, *members))
        case Call("alias"):
            raise Unsupported("alias() depends on the names of columns")
        case Call(name) if name in _SYNONYMS:
            return node.replace(name=_SYNONYMS[name])
    return node


def _is_plain(select: Select) -> bool:
    groups = [key.text if isinstance(key, Constant) else None for key in select.groups]
    return (
        isinstance(select.source, BaseTable)
        and select.source.name == ROWS
        and not (select.has_modifiers or select.having or select.qualify or select.sample)
        and groups == [str(position + 1) for position in range(len(groups))]
        and not select.has_grouping_sets
        and all(isinstance(item, Function) for item in select.items[len(groups) :])
    )
