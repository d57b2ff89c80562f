"""Binds a statement: resolves every name, and coerces every value to what its expression needs.

In the bound statement each field of a collection is a column of a gathered table. Tables and the
columns of subqueries have generated names that occur once, so later steps can move expressions
without looking at scopes. Only the columns of the result keep the user's names.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

from aggregator.binding import ctes as common_tables
from aggregator.binding import gap_filling, set_operations
from aggregator.binding.expressions import Expressions
from aggregator.binding.from_clause import FromClause
from aggregator.binding.query import Outputs, Query
from aggregator.binding.scope import Cte, Scope
from aggregator.binding.select import Select
from aggregator.functions.text_statistics import Statistics
from aggregator.statement import barriers, instants, published, tree
from aggregator.statement.assumptions import Assumptions
from aggregator.statement.names import Names
from aggregator.statement.postgres_text import IS_POSTGRES
from aggregator.statement.scope import Bindings
from aggregator.statement.syntax import Parser
from aggregator.values import time_zones
from aggregator.values.context import Context
from alder.common_errors import unsupported
from alder.errors import AlderError

_QUERY_NODES: Final = 150
"""Binding a query counts as this many nodes against the limit on a statement's size."""
_DEFINITION_MARKS: Final = published.OF_VIEW, published.STRICT


@dataclass(frozen=True, slots=True)
class Bound:
    """A bound statement, its references to collections, and its column names."""

    node: tree.Node
    bindings: Bindings
    columns: list[str]
    instants: tuple[int, ...] = ()
    """The positions of the columns that are TIMESTAMP in UTC, but stand for a TIMESTAMPTZ."""


def bind(
    query: tree.Node,
    sql: str,
    collections: Mapping[str, Names],
    parser: Parser,
    statistics: Statistics = MappingProxyType({}),
    assumptions: Assumptions | None = None,
    inline_ctes: bool = True,
) -> Bound:
    """Binds a statement in the parser's time zone. ``collections`` are by name as written.

    Raises AlderError: UNKNOWN_COLUMN, WRONG_TYPE, UNSUPPORTED, LIMIT, and the errors of Alder's own
    functions.
    """
    bindings = Bindings(sql, collections, statistics, assumptions)
    outputs = Outputs(bindings, Context(parser, bindings))
    bound = Binder(outputs, inline_ctes).query(query, None, {}, closed=True)
    outputs.remove_unused(bound.node)
    in_utc = [at for at, one in enumerate(bound.columns) if instants.is_conversion(one.value.node)]
    node = gap_filling.with_gaps_filled(bound.node, outputs) if outputs.gap_fills else bound.node
    return Bound(node, bindings, [column.name for column in bound.columns], tuple(in_utc))


class Binder:
    """Binds the queries of one statement."""

    def __init__(self, outputs: Outputs, inline_ctes: bool) -> None:
        self.outputs = outputs
        self.expressions = Expressions(outputs, self.query)
        self._inline_ctes = inline_ctes
        self._from = FromClause(self.expressions, self.cte_query)

    def query(
        self, node: tree.Node, parent: Scope | None, ctes: Mapping[str, Cte], closed: bool = False
    ) -> Query:
        """Binds a query. The select list of a ``closed`` one has exactly its columns.

        Stored timestamps are not converted there (:mod:`aggregator.statement.instants`).
        """
        context = self.outputs.context
        if node.get(IS_POSTGRES, context.is_postgres) != context.is_postgres:
            return self._in_other_dialect(node, parent, ctes, closed)
        if published.OF_VIEW in node or published.STRICT in node:
            own = {key: one for key, one in node.items() if key not in _DEFINITION_MARKS}
            with self.outputs.bindings.ambiguities.in_definition(published.STRICT in node):
                return self.query(own, parent, ctes, closed)
        context.spend(_QUERY_NODES)
        entries = node["cte_map"]["map"]
        uses = common_tables.table_names(node) if entries else {}
        shared = []
        for entry in entries:
            name = entry["key"].lower()
            cte = common_tables.defined(entry, parent, ctes, uses.get(name, 0), self._inline_ctes)
            if not cte.depth:
                shared.append((cte, self._shared(cte)))
            ctes = {**ctes, name: cte}
        scope = Scope(parent, ctes, keys=parent.keys if parent else {})
        if node["type"] == "SELECT_NODE":
            select, table = node, self._from.bound(node["from_table"], scope)
        elif node["type"] == "SET_OPERATION_NODE":
            select, table = set_operations.combined(self.expressions, node, scope)
        else:
            raise unsupported(f"{node['type']} is not supported in a query")
        query = Select(self.expressions, select, scope, table, closed).bound()
        query.node["cte_map"] = {"map": [entry for cte, entry in shared if cte.is_used]}
        if barriers.is_marked(node):
            query.node = barriers.marked(query.node)
        return query

    def _in_other_dialect(
        self, node: tree.Node, parent: Scope | None, ctes: Mapping[str, Cte], closed: bool
    ) -> Query:
        """A view keeps its own dialect, but its reader sees times as in a collection."""
        context = self.outputs.context
        with context.in_dialect(node[IS_POSTGRES]):
            query = self.query(node, parent, ctes, closed)
        if not (closed or context.parser.zone):
            convert = time_zones.from_utc if context.is_postgres else time_zones.unconverted
            query.columns = [replace(one, value=convert(one.value)) for one in query.columns]
        return query

    def cte_query(self, cte: Cte) -> Query:
        """Binds the query of a CTE."""
        node = cte.entry["value"]["query_node"]
        try:
            return self.query(node, cte.parent, cte.ctes)
        except AlderError as error:
            if not barriers.is_marked(node):
                raise
            # The message would suggest columns that the view hides.
            raise AlderError(
                error.reason,
                "a view no longer fits what it reads; its publisher must publish it again",
            ) from error

    def _shared(self, cte: Cte) -> tree.Node:
        """Binds a CTE once for all its uses, and returns its entry for the WITH."""
        value = cte.entry["value"]
        cte.table = self.outputs.bindings.generated_name("w", cte.entry["key"])
        if value["query_node"]["type"] == "RECURSIVE_CTE_NODE":
            bound = set_operations.recursive(self.expressions, cte)
        else:
            query = self.cte_query(cte)
            cte.log_order = query.read_log_order
            cte.read, bound = query.read, {"aliases": [], "query_node": query.node}
        return {"key": cte.table, "value": {**value, **bound}}
