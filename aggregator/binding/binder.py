"""Binds a statement: resolves every name, and coerces every value to what its expression needs.

In the bound statement each field of a collection is a column of a gathered table. Tables and the
columns of subqueries have generated names that occur once, so later steps can move expressions
without looking at scopes. Only the columns of the result keep the user's names.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

from aggregator.binding import ctes as common_tables
from aggregator.binding import gap_filling, set_operations, utc_views
from aggregator.binding.expressions import Expressions
from aggregator.binding.from_clause import FromClause
from aggregator.binding.query import BoundQuery, Outputs
from aggregator.binding.scope import Scope, ScopedCte
from aggregator.binding.select import SelectBinder
from aggregator.functions.text_statistics import Statistics
from aggregator.statement import reader_values
from aggregator.statement.assumptions import Assumptions
from aggregator.statement.barriers import Barrier
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.instants import Instant
from aggregator.statement.names import Names
from aggregator.statement.open_pivots import NO_COLUMNS
from aggregator.statement.scope import UNFIT_VIEW, Bindings
from aggregator.values import time_zones
from aggregator.values.context import Context
from aggregator.values.types import OTHER, Type
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_common.syntax.nodes import Cte, Expression, Query, RecursiveUnion, Select, SetOperation

_QUERY_NODES: Final = 150
"""Binding a query counts as this many nodes against the limit on a statement's size."""


@dataclass(frozen=True, slots=True)
class Bound:
    """A bound statement, its references to collections, and its column names."""

    node: Query
    bindings: Bindings
    columns: list[str]
    instants: tuple[int, ...] = ()
    """The positions of the columns that are TIMESTAMP in UTC, but stand for a TIMESTAMPTZ."""
    zone: str = ""
    """The time zone of the statement; "" for UTC."""
    type_of: Callable[[Expression], Type] = lambda _: OTHER
    """Asks DuckDB for an expression's type. Call it only on the thread that has bound it."""


def bind(
    query: Query,
    sql: str,
    collections: Mapping[str, Names],
    evaluator: Evaluator,
    statistics: Statistics = MappingProxyType({}),
    assumptions: Assumptions | None = None,
    inline_ctes: bool = True,
    user: reader_values.Value = None,
) -> Bound:
    """Binds a statement in the evaluator's time zone. ``collections`` are by name as written.

    ``user`` is what a bare ``current_user`` means, unless it is a column.

    Raises AlderError: UNKNOWN_COLUMN, WRONG_TYPE, UNSUPPORTED, LIMIT, and the errors of Alder's own
    functions.
    """
    bindings = Bindings(sql, collections, statistics, assumptions)
    outputs = Outputs(bindings, Context(evaluator, bindings), user)
    bound = Binder(outputs, inline_ctes).query(query, None, {}, closed=True)
    outputs.remove_unused(bound.node)
    bindings.raise_refusal()
    in_utc = [at for at, one in enumerate(bound.columns) if isinstance(one.value.node, Instant)]
    node = gap_filling.with_gaps_filled(bound.node, outputs) if outputs.gap_fills else bound.node
    names = [column.name for column in bound.columns]
    return Bound(node, bindings, names, tuple(in_utc), evaluator.zone, outputs.context.engine_type)


class Binder:
    """Binds the queries of one statement."""

    def __init__(self, outputs: Outputs, inline_ctes: bool) -> None:
        self.outputs = outputs
        self.expressions = Expressions(outputs, self.query)
        self._inline_ctes = inline_ctes
        self._from = FromClause(self.expressions, self.cte_query)

    def query(
        self, node: Query, parent: Scope | None, ctes: Mapping[str, ScopedCte], closed: bool = False
    ) -> BoundQuery:
        """Binds a query. The select list of a ``closed`` one has exactly its columns.

        Stored timestamps are not converted there (:mod:`aggregator.statement.instants`).
        """
        context = self.outputs.context
        if isinstance(node, Barrier):
            is_zoned = context.evaluator.zone or context.overrides_zone
            with self.outputs.bindings.hiding_fields():
                query = (self._in_utc if is_zoned else self.query)(node.query, parent, ctes, closed)
            query.is_barrier = True
            return query
        if node.is_postgres not in {None, context.is_postgres}:
            return self._in_other_dialect(node, parent, ctes, closed)
        if node.is_write:
            with context.writing(True):
                return self.query(node.replace(is_write=False), parent, ctes, closed)
        if node.is_view or node.is_strict:
            with (
                self.outputs.bindings.ambiguities.in_definition(node.is_strict),
                context.writing(False),
                context.guarding(None),
            ):
                return self.query(
                    node.replace(is_view=False, is_strict=False), parent, ctes, closed
                )
        context.spend(_QUERY_NODES)
        uses = common_tables.table_names(node) if node.ctes else {}
        shared = []
        for entry in node.ctes:
            name = entry.name.lower()
            cte = common_tables.define_cte(
                entry, parent, ctes, uses.get(name, 0), self._inline_ctes
            )
            if not cte.depth:
                shared.append((cte, self._bind_shared(cte)))
            ctes = {**ctes, name: cte}
        scope = Scope(parent, ctes, keys=parent.keys if parent else {})
        if isinstance(node, Select):
            select, table = node, self._from.bind_table(node.source, scope)
        elif isinstance(node, SetOperation):
            select, table = set_operations.bind_set_operation(self.expressions, node, scope)
        else:
            raise unsupported("a recursive UNION must be the whole query of its CTE")
        if node.is_stored:
            select = select.replace(is_stored=True)
        query = SelectBinder(self.expressions, select, scope, table, closed).bind_select()
        if used := tuple(entry for cte, entry in shared if cte.is_used):
            query.select = query.select.replace(ctes=used)
        return query

    def _in_utc(
        self, node: Query, parent: Scope | None, ctes: Mapping[str, ScopedCte], closed: bool
    ) -> BoundQuery:
        """Binds a view that hides data; see :mod:`aggregator.binding.utc_views`."""
        utc_views.check_written(node)
        with self.outputs.context.in_utc():
            query = self.query(node, parent, ctes, closed)
        # The select list stays empty until the reader asks for the columns.
        parts = [query.select, *(column.value.node for column in query.columns)]
        utc_views.check_bound(parts, bool(node.is_postgres))
        query.is_in_utc = True
        return query

    def _in_other_dialect(
        self, node: Query, parent: Scope | None, ctes: Mapping[str, ScopedCte], closed: bool
    ) -> BoundQuery:
        """A view keeps its own dialect, but its reader sees times as in a collection."""
        context = self.outputs.context
        with context.in_dialect(bool(node.is_postgres)):
            query = self.query(node, parent, ctes, closed)
        if not (closed or context.evaluator.zone):
            convert = time_zones.from_utc if context.is_postgres else time_zones.strip_conversion
            query.columns = [replace(one, value=convert(one.value)) for one in query.columns]
        return query

    def cte_query(self, cte: ScopedCte) -> BoundQuery:
        """Binds the query of a CTE."""
        node = cte.entry.query
        try:
            return self.query(node, cte.parent, cte.ctes)
        except AlderError as error:
            if not isinstance(node, Barrier) or error.message in {utc_views.REFUSAL, NO_COLUMNS}:
                raise
            # The message would suggest columns that the view hides.
            raise AlderError(error.reason, UNFIT_VIEW) from error

    def _bind_shared(self, cte: ScopedCte) -> Cte:
        """Binds a CTE once for all its uses, and returns its entry for the WITH."""
        cte.table = self.outputs.bindings.generated_name("w", cte.entry.name)
        if isinstance(cte.entry.query, RecursiveUnion):
            return set_operations.recursive(self.expressions, cte, cte.entry.query)
        query = self.cte_query(cte)
        cte.read, cte.log_order = query.read, query.read_log_order
        cte.omitted = query.read_omitted
        return Cte(cte.table, query.node, materialized=cte.entry.materialized)
