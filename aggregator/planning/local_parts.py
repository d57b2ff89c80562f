"""Cuts the largest local part (:mod:`aggregator.planning.shard_locality`) out of a statement.

The SELECT above that part runs on the leaves too, as far as that is possible: they send its partial
aggregates, its top-N rows, or at least only the rows and columns that it needs. For a collection
that is sharded by `user`::

    SELECT avg(n) FROM (SELECT count(*) AS n FROM e GROUP BY user HAVING n > 1)

becomes, on the leaves and on the aggregator::

    SELECT avg(n) EXPORT_STATE AS s FROM (SELECT count(*) AS n FROM e GROUP BY user HAVING n > 1)
    SELECT finalize(combine_aggr(s)) FROM e
"""

import re
from collections.abc import Mapping
from copy import copy
from dataclasses import dataclass, replace
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.engine.engine import selected
from aggregator.planning import aggregate_plan
from aggregator.planning.finishing_sql import TableShape, Types
from aggregator.planning.shard_locality import Local, Locality, can_move, is_aggregate
from aggregator.reads import pushdown, scan
from aggregator.reads.distribution import Distribution
from aggregator.statement.aliases import resolve_term
from aggregator.statement.names import Field
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.security import Catalog, is_scan
from alder.catalog.field_types import ROW_COLUMN
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    DerivedTable,
    Expression,
    Join,
    Query,
    Select,
    Star,
    TableRef,
)

_CANNOT_BE_SENT: Final = re.compile(
    r"\b(BIT|BIGNUM|ENUM|GEOMETRY|TYPE|UHUGEINT|UNION|TIME WITH TIME ZONE)\b"
    r"|.VARIANT|VARIANT."
)
"""The types that Arrow would change."""
_INTERVAL: Final = re.compile(r'("[^"]*")|\bINTERVAL\b')
"""Also matches the quoted names of fields, so that these can be skipped."""
_DEPEND_ON_ORDER: Final = frozenset(
    {"any_value", "arbitrary", "array_agg", "first", "last", "list"}
)
_SHARD_KEY: Final = Field("key", "BIGINT", ("int",))
"""Stands for the shard key among the columns of a local part."""


@dataclass(frozen=True, slots=True)
class LocalPart:
    """A statement in two parts.

    ``leaf`` reads the gathered tables as they were. ``rest`` is the statement over its result,
    which takes the name of one of these tables, and has the given ``shape``.
    """

    leaf: Select
    rest: Query
    shape: TableShape
    is_aggregate: bool
    needs_null_keys: bool

    def sendable(self, sql: str) -> str:
        """Wraps the SQL of ``leaf`` so that intervals are sent as text; Arrow's may overflow."""
        columns = [(name, _with_text_intervals(kind)) for name, kind in self.shape.columns]
        return selected(columns, f"({sql})") if any(kind for _, kind in columns) else sql


@dataclass(eq=False, repr=False)
class PartCutter:
    """Cuts out the part of one statement that reads all of ``locality``'s tables.

    Its result replaces the gathered table ``table``. ``shapes`` describes all gathered tables.
    ``may_need_null_keys``: the caller can bring the rows with a NULL key together.
    """

    bindings: Bindings
    types: Types
    shapes: Mapping[str, TableShape]
    locality: Locality
    table: str
    may_need_null_keys: bool

    def cut(self, statement: Query) -> LocalPart | None:
        """Returns None if no part is both local and worthwhile."""
        parts: list[LocalPart] = []

        def visit(select: Select) -> Query:
            if parts:
                return select
            if part := self._cut_select(select):
                parts.append(part)
                return part.rest
            return tree.map_children(
                select, lambda child: tree.replace_outermost(child, Select, visit)
            )

        rest = tree.replace_outermost(statement, Select, visit)
        return replace(parts[0], rest=rest) if parts else None

    def _is_usable(self, local: Local | None) -> bool:
        if local is None or local.tables != self.locality.tables.keys():
            return False
        return self.may_need_null_keys or not local.needs_null_keys

    def _cut_select(self, select: Select) -> LocalPart | None:
        if select.sample:
            return None
        if self._is_usable(self.locality.of_select(select)):
            outer = self._with_outer_order(select)
            if part := outer and self._cut_below(outer):
                return part
        return self._cut_below(select)

    def _with_outer_order(self, select: Select) -> Select | None:
        """Moves a SELECT into a subquery, except for its ORDER BY and LIMIT."""
        bindings = self.bindings
        items = [
            item
            if item.alias.startswith(bindings.prefix)
            else tree.named(item, bindings.generated_name("v", item.alias))
            for item in select.items
        ]
        alias = bindings.generated_name("t", "subquery")
        outer_items = [
            tree.named(tree.column(alias, inner.alias), item.alias)
            for inner, item in zip(items, select.items, strict=True)
        ]
        names = {tree.identity(item): item.alias for item in items}
        orders = []
        for order in select.orders:
            term = resolve_term(order.expression, select.items)
            if term is None:
                return None
            if tree.identity(term) not in names:
                selected_columns = set(map(tree.names_of, select.items))
                if select.distinct == () and not selected_columns >= {*tree.column_names(term)}:
                    return None  # Another column would make more rows distinct.
                items.append(tree.named(term, bindings.generated_name("v", "sort_key")))
                names[tree.identity(term)] = items[-1].alias
            orders.append(order.replace(expression=tree.column(alias, names[tree.identity(term)])))
        # The order decides which row DISTINCT ON picks.
        body = select.replace(items=items, orders=select.orders * bool(select.distinct), limit=None)
        source = DerivedTable(body, alias=alias)
        return Select(outer_items, source, orders=tuple(orders), limit=select.limit)

    def _cut_below(self, select: Select) -> LocalPart | None:
        """Cuts a SELECT whose FROM clause is local."""
        conditions = tree.conjuncts(select.where)
        moved = [one for one in conditions if can_move(one)]
        local = self.locality.of_table(select.source, moved)
        if local is None or not self._is_usable(local):
            return None
        kept = tree.conjunction([one for one in conditions if not can_move(one)])
        top, items = self._over_one_table(select.replace(where=kept), select.source)
        if tree.contains(top, Star):
            return None
        rows = tree.select(items, select.source, tree.conjunction(moved))
        is_plain = can_move(top) and not (top.ctes or kept)
        is_worthwhile = local.is_worthwhile or bool(moved)
        aggregates = is_plain and (is_aggregate(top) or top.distinct == ())
        if not (is_worthwhile or aggregates or (is_plain and top.limit)):
            return None
        columns = self.types.columns_of(rows, self.shapes)
        if columns is None:
            return None  # It refers to an outer query.
        source = DerivedTable(rows, alias=pushdown.ROWS)
        if aggregates and not (local.is_ordered and tree.calls(top, _DEPEND_ON_ORDER)):
            keys = {item.alias for item in items if tree.names_of(item) in local.keys}
            if split := self._split_aggregate(top, source, columns, keys):
                return LocalPart(*split, True, local.needs_null_keys)
        if local.is_ordered and not (top.orders and is_scan(top.replace(ctes=()))):
            return None
        ending = (
            scan.build_ending(top, top.source.alias) if is_plain and scan.picks_rows(top) else None
        )
        if ending and ending.has_modifiers:
            rows = ending.replace(items=[tree.column(name) for name, _ in columns], source=source)
        elif not is_worthwhile:
            return None
        if not _can_send(columns):
            return None
        return LocalPart(rows, top, TableShape(columns), False, local.needs_null_keys)

    def _over_one_table(self, select: Select, source: TableRef) -> tuple[Select, list[Expression]]:
        """Makes a SELECT read the leaves' result. Also returns the select list of that result."""
        aliases, alias = _aliases(source), self.bindings.generated_name("t", "local")
        labels = self.bindings.user_names()
        names: dict[tuple[str, ...], str] = {}

        def requalify(column: ColumnRef) -> Expression:
            old = column.names[:2]
            if len(old) < 2 or old[0] not in aliases:
                return column
            if old not in names:
                label = labels.get(old[1], old[1].removeprefix(self.bindings.prefix))
                names[old] = self.bindings.generated_name("v", label)
            return column.replace(names=(alias, names[old], *column.names[2:]))

        top = select.replace(source=tree.table(self.table, alias))
        top = tree.replace_outermost(top, ColumnRef, requalify)
        items = [tree.named(tree.column(*old), name) for old, name in names.items()]
        return top, items or [tree.named(tree.TRUE, ROW_COLUMN)]

    def _split_aggregate(
        self, top: Select, source: TableRef, columns: tuple[tuple[str, str], ...], keys: set[str]
    ) -> tuple[Select, Select, TableShape] | None:
        """Returns the leaves' part of an aggregate, the aggregator's, and the table between."""
        if not all(item.alias for item in top.items):
            return None
        bindings = copy(self.bindings)
        bindings.prefix += "_"  # The local part may have groups with generated names too.
        bound = Bound(top, bindings, [item.alias for item in top.items])
        distribution = Distribution(
            self.locality.is_sole,
            _SHARD_KEY.path,
            field_of=lambda name: _SHARD_KEY if name in keys else None,
        )
        reference = Reference("", self.table, top.source.alias)
        functions = Catalog.of_engine().aggregates
        split = aggregate_plan.split_aggregate(bound, reference, functions, distribution)
        if split is None:
            return None
        split = replace(split, aggregation=None, direct=None)
        finished = self.types.finish_split(split, list(columns), is_local_part=True)
        # Such states are as large as the values themselves.
        if finished is None or finished.has_list_states or not _can_send(finished.columns):
            return None
        leaf = tree.replace_outermost(split.leaf, BaseTable, lambda _: source)
        shape = TableShape(finished.columns, finished.empty)
        every = tree.select([Star()], tree.table(self.table))
        typed = self.types.columns_of(every, {self.table: shape})
        if typed is None:
            return None
        # A state needs an SQL type only to restore its intervals.
        pairs = zip(finished.columns, typed, strict=True)
        restored = tuple(own if _with_text_intervals(own[1]) else one for one, own in pairs)
        return leaf, finished.query, replace(shape, columns=restored)


def _with_text_intervals(sql_type: str) -> str:
    """The type with VARCHAR in place of each INTERVAL; "" if it has none."""
    sent = _INTERVAL.sub(lambda found: found[1] or "VARCHAR", sql_type)
    return "" if sent == sql_type else sent


def _can_send(columns: tuple[tuple[str, str], ...]) -> bool:
    return not any(_CANNOT_BE_SENT.search(sql_type) for _, sql_type in columns)


def _aliases(table: TableRef) -> set[str]:
    if isinstance(table, Join):
        return _aliases(table.left) | _aliases(table.right)
    return {table.alias}
