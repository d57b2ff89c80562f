"""Merges subqueries into their outer SELECT, so that views are planned as if written out.

Two rewrites are applied to the subqueries in a FROM clause, the innermost first:

1. A subquery that only computes columns and filters rows is merged. Its columns are replaced by
   their expressions, and its condition is added to the outer one.
2. Into any other subquery the outer conditions are moved that give the same result there, such as
   those on its group keys, on the keys of its windows, or on the inputs of a UNION.

In between, ``unnest`` is moved to the leaves (:mod:`aggregator.planning.flat_rows`), since merging
can make that possible, and the other way round.

Bound names are unique, so no name can change its meaning. A condition that can raise an error must
not see the rows that a security barrier hides (:mod:`aggregator.statement.barriers`). Such a
condition either stays outside the barrier, or is wrapped in a CASE that tests the barrier's own
conditions first.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.functions.allowed import AGGREGATE_MACROS, CHANGING_ROWS
from aggregator.planning import list_conditions
from aggregator.planning.flat_rows import FlatRows
from aggregator.planning.shard_locality import list_window_keys
from aggregator.predicates import comparisons, list_members, model
from aggregator.reads import pushdown
from aggregator.reads.distribution import EQUAL_BY_BYTES
from aggregator.statement import barriers, templates
from aggregator.statement.aliases import resolve_term
from aggregator.statement.barriers import Barrier, Guard
from aggregator.statement.placeholders import PLAIN_TIME
from aggregator.statement.scope import Bindings
from aggregator.statement.security import Catalog, is_scan, is_volatile
from aggregator.statement.templates import Template
from aggregator.values.coercions import can_repeat
from alder_common.sql.text_times import key_of
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Collate,
    ColumnRef,
    Constant,
    DerivedTable,
    Expression,
    Join,
    Node,
    NoTable,
    Query,
    Select,
    SetOperation,
    Show,
    Subquery,
    TableRef,
)

_MERGED_NODES_MAX: Final = 4_000
"""A subquery stays if merging would copy more nodes, since each level can multiply their number."""
Columns = Mapping[str, Expression]
"""The expression behind each column of a subquery."""


def inline_subqueries(bound: Bound, below_groups: bool = True) -> Bound:
    """The statement with merged subqueries.

    If ``below_groups`` is true, conditions may move into any subquery that aggregates, and
    otherwise only into those that aggregate a UNION.
    """
    bindings = bound.bindings
    if any(list_members.is_list(entry) for one in bindings.references for entry in one.columns):
        node = list_conditions.without_subqueries(bound.node, bindings)
        flat = FlatRows(node, bindings)
        node = _Inliner(bound, below_groups, flat.flatten_select).inline_tree(node)
        flat.finish(node)
        return replace(bound, node=list_conditions.with_implied(node, bindings))
    if not tree.contains(bound.node, DerivedTable):
        return bound
    return replace(bound, node=_Inliner(bound, below_groups).inline_tree(bound.node))


@dataclass(frozen=True, slots=True)
class _Inliner:
    bound: Bound
    below_groups: bool
    flattened: Callable[[Select], Select] = lambda select: select

    @property
    def bindings(self) -> Bindings:
        return self.bound.bindings

    def inline_tree(self, root: Query) -> Query:
        """Nothing can move into the root, so it needs no barrier."""
        return barriers.look_inside(tree.replace_all(root, Query, self._inline_tables))

    def _inline_tables(self, query: Query) -> Query:
        if isinstance(query, Barrier):
            return Barrier(barriers.look_inside(query))
        if not isinstance(query, Select) or query.sample:
            return query
        select, is_barrier = query, False
        for table in _subqueries(select.source):
            merged = self._merge_subquery(select, table.alias) or select
            is_barrier |= isinstance(merged, Barrier)
            if isinstance(inner := barriers.look_inside(merged), Select):
                select = inner
        select = self._with_moved_conditions(self.flattened(select))
        return Barrier(select) if is_barrier else select

    def _merge_subquery(self, node: Select, alias: str) -> Query | None:
        """The SELECT that reads the subquery's tables directly; None if it can't.

        If the subquery was a security barrier, the result is one.
        """
        table = next(one for one in _subqueries(node.source) if one.alias == alias)
        inner, is_alone = barriers.look_inside(table.query), table is node.source
        if not isinstance(inner, Select) or not _can_merge(inner):
            return None
        if not is_alone and not isinstance(inner.source, BaseTable):
            return None
        columns = {item.alias: tree.named(item, "") for item in inner.items}
        own = tree.conjuncts(inner.where)
        # Only a table's own columns become NULL in an outer join.
        own_table = (inner.source.alias,)
        are_columns = all(tree.names_of(one)[:1] == own_table for one in columns.values())
        has_constant = not all(map(tree.column_names, columns.values()))
        if has_constant and tree.contains(node.replace(source=NoTable()), Subquery):
            return None  # An aggregate of a constant would come to belong to that subquery.
        in_where = alias in pushdown.kept_whole(node.source, {alias})
        source = _with_table(node.source, table, inner.source, [] if in_where else own)
        if source is None or not (in_where or are_columns):
            return None
        outer = node.replace(source=source)
        if not are_columns and _copied_nodes(outer, alias, columns) > _MERGED_NODES_MAX:
            return None
        if _confuses_keys(outer, alias, columns):
            return None
        merged = _substitute_columns(outer, alias, columns)
        added = tree.conjuncts(merged.where)
        if isinstance(table.query, Barrier):
            if not in_where or not isinstance(inner.source, BaseTable):
                return None
            # A join with the barrier's own lists may become one table.
            merged = self.flattened(merged.replace(where=tree.conjunction([*own, *added])))
            added = tree.conjuncts(merged.where)[len(own) :]
            return self._keep_barrier(merged, own, added)
        return merged.replace(where=tree.conjunction([*own, *added] if in_where else added))

    def _keep_barrier(
        self, merged: Select, own: list[Expression], added: list[Expression]
    ) -> Barrier | None:
        """Makes a SELECT a security barrier, after a barrier was merged into it.

        Outer conditions that could raise an error are wrapped in a CASE, so that they see only rows
        that meet the barrier's ``own`` conditions. None if hidden rows can't be protected so.
        """
        whole = merged.replace(where=tree.conjunction([*own, *added]))
        if pushdown.lone_reference(whole, self.bindings) is None:
            return None
        # DuckDB moves conditions on group and window keys into the WHERE, where they would see the
        # rows that the barrier hides.
        if merged.qualify or (merged.having and _reads_keys(merged.having)):
            return None
        # No alias may be mistaken for the leaf's table `rows`.
        if any(item.alias.lower() == pushdown.ROWS for item in merged.items):
            return None
        safe = [one for one in added if self._cannot_fail(one)]
        others = [one for one in added if not self._cannot_fail(one)]
        if others and any(isinstance(condition, Guard) for condition in own):
            return None  # Each further guard would double the condition.
        conditions = [*own, *safe, *barriers.add_guard(own, others)]
        return Barrier(merged.replace(where=tree.conjunction(conditions)))

    def _with_moved_conditions(self, node: Select) -> Select:
        """Moves each condition that reads only one subquery into it, where that is possible."""
        tables = {table.alias: table for table in _subqueries(node.source)}
        if not tables or node.where is None:
            return node
        source, rest = node.source, []
        reachable = pushdown.kept_whole(source, set(tables))
        for condition in tree.conjuncts(node.where):
            alias, inner = pushdown.only_alias(condition, reachable), None
            if alias is not None and not (is_volatile(condition) or isinstance(condition, Guard)):
                inner = self._filter_subquery(tables[alias].query, alias, condition)
            if alias is None or inner is None:
                rest.append(condition)
                continue
            table = tables[alias]
            tables[alias] = table.replace(query=inner)
            source = _with_table(source, table, tables[alias], []) or source
        return node.replace(source=source, where=tree.conjunction(rest))

    def _filter_subquery(self, query: Query, alias: str, condition: Expression) -> Query | None:
        """The query with a condition on its columns; None if that would change its rows."""
        if query.limit or (query.distinct is not None and not isinstance(query, Select)):
            return None
        if isinstance(query, SetOperation):
            # DuckDB casts the inputs to a common type, which could change a condition's meaning.
            if any(len(self._input_types(query, name)) > 1 for name in tree.last_names(condition)):
                return None
            inputs = [self._filter_subquery(part, alias, condition) for part in query.inputs]
            return query.replace(inputs=tuple(filter(None, inputs))) if all(inputs) else None
        select = barriers.look_inside(query)
        if not isinstance(select, Select) or select.limit or select.sample:
            return None
        columns, partitions = self._filterable(select), list_window_keys(select)
        if select.distinct is not None:
            partitions.append(select.distinct or tuple(select.items))
        for terms in partitions:
            columns = self._keys_among(columns, [resolve_term(one, select.items) for one in terms])
        read = {names[-1] for names in tree.column_names(condition) if names[0] == alias}
        if read - columns.keys() or _copied_nodes(condition, alias, columns) > _MERGED_NODES_MAX:
            return None
        moved, is_barrier = (
            _substitute_columns(condition, alias, columns),
            isinstance(query, Barrier),
        )
        if is_barrier and not self._cannot_fail(moved):
            return None
        where = tree.conjunction([*tree.conjuncts(select.where), moved])
        select = self._with_moved_conditions(select.replace(where=where))
        return Barrier(select) if is_barrier else select

    def _keys_among(self, columns: Columns, keys: Sequence[Expression | None]) -> Columns:
        """The columns that have the very same value in all rows whose keys are equal."""
        fields = {tree.names_of(key): self.bindings.field_at(key) for key in keys if key}
        same = {name for name, one in fields.items() if one and one[1].sql_type in EQUAL_BY_BYTES}
        return {alias: one for alias, one in columns.items() if tree.names_of(one) in same}

    def _input_types(self, operation: SetOperation, name: str) -> set[object]:
        """The SQL types of a column in the inputs of a set operation; unique if not known."""
        selects = (barriers.look_inside(part) for part in operation.inputs)
        items = [item for one in selects if isinstance(one, Select) for item in one.items]
        return {self._type_of(item) or object() for item in items if item.alias == name}

    def _type_of(self, item: Expression) -> str:
        if field := self.bindings.field_at(item):
            return field[1].sql_type
        # A collation is not part of a type, yet one input's applies to all.
        if tree.contains(self.bound.node, Collate):
            return ""
        return self.bound.type_of(tree.named(item, "")).sql

    def _filterable(self, query: Select) -> Columns:
        """The columns of a SELECT on which a condition can be tested before its aggregates."""
        items = query.items
        functions = Catalog.of_engine().aggregates | CHANGING_ROWS
        plain = [one for one in items if not (tree.calls(one, functions) or _cannot_copy(one))]
        groups = query.groups
        if not (groups or query.having):
            is_aggregate = any(
                tree.calls(one, Catalog.of_engine().aggregates | AGGREGATE_MACROS) for one in items
            )
            plain = [] if is_aggregate else plain
        elif not (self.below_groups or _is_set_operation(query.source)):
            return {}
        else:
            if query.has_grouping_sets or not groups:
                return {}
            keys = {tree.identity(key) for group in groups if (key := resolve_term(group, items))}
            plain = [one for one in plain if tree.identity(one) in keys]
        return {item.alias: tree.named(item, "") for item in plain if tree.column_names(item)}

    def _cannot_fail(self, condition: Expression) -> bool:
        """True if a condition can't raise an error: it compares a column with fitting literals."""
        lookup = comparisons.look_up(condition, model.Columns(self.bindings.field_of))
        if lookup is None or not lookup.is_exact:
            return False
        fields = [self.bindings.field_of(name) for name in tree.last_names(condition)]
        if not any(field and field.sql.innermost.is_timestamp for field in fields):
            return True
        # An invalid timestamp string raises an error only when a row reaches this condition.
        texts = [literal.text for literal in tree.find_all(Constant, condition)]
        return all(PLAIN_TIME.fullmatch(text) and key_of(text) for text in texts)


def _subqueries(table: TableRef) -> list[DerivedTable]:
    """The subqueries of a FROM clause whose columns have their own generated names."""
    if isinstance(table, Join):
        return [*_subqueries(table.left), *_subqueries(table.right)]
    is_plain = not (table.sample or table.column_aliases)
    return [table] if isinstance(table, DerivedTable) and is_plain else []


def _is_set_operation(table: TableRef) -> bool:
    return isinstance(table, DerivedTable) and isinstance(table.query, SetOperation)


def _cannot_copy(node: Node) -> bool:
    return not can_repeat(node)


def _can_merge(query: Select) -> bool:
    if query.has_modifiers or query.sample:
        return False
    if query.ctes or isinstance(query.source, NoTable | Show):
        return False
    if query.where and is_volatile(query.where):
        return False
    own = query.replace(source=NoTable(), where=None)
    return is_scan(own) and not _cannot_copy(own)


def _with_table(
    source: TableRef, old: TableRef, new: TableRef, conditions: list[Expression]
) -> TableRef | None:
    """The FROM clause with another table. ``conditions`` are added to the ON that filters it.

    None if the table is not there, or if no ON can take the conditions.
    """
    if source is old:
        return None if conditions else new
    if not isinstance(source, Join):
        return None
    has_on = source.form == "REGULAR" and source.kind != "FULL"
    if conditions and has_on and old is (source.left if source.kind == "RIGHT" else source.right):
        on = tree.conjunction([*tree.conjuncts(source.condition), *conditions])
        source, conditions = source.replace(condition=on), []
    if left := _with_table(source.left, old, new, conditions):
        return source.replace(left=left)
    right = _with_table(source.right, old, new, conditions)
    return right and source.replace(right=right)


def _copied_nodes(node: Node, alias: str, columns: Columns) -> int:
    sizes = {name: len(tree.walk(one)) for name, one in columns.items()}
    return sum(sizes[names[1]] for names in tree.column_names(node) if names[0] == alias)


def _substitute_columns[N: Node](root: N, alias: str, columns: Columns) -> N:
    """Replaces the columns of the table ``alias`` by their expressions."""

    def substitute(node: Expression) -> Expression:
        if isinstance(node, Template):
            return templates.refill_template(node)
        if not isinstance(node, ColumnRef) or node.names[:-1] != (alias,):
            return node
        found = columns[node.names[1]]
        if tree.literal(found):
            # In GROUP BY or ORDER BY, a bare number would mean a position.
            found = tree.when(tree.TRUE, found)
        return tree.named(found, node.alias)

    return tree.replace_all(root, Expression, substitute)


def _confuses_keys(node: Select, alias: str, columns: Columns) -> bool:
    """True if merging would make a key of grouping sets equal to a different expression.

    That expression would then be NULL in the sets that leave out the key.
    """
    for select in tree.find_all(Select, node):
        if len(select.group_sets) < 2:
            continue
        keys = [resolve_term(one, select.items) or one for one in select.groups]
        written = {tree.identity(key) for key in keys}
        merged = {tree.identity(_substitute_columns(key, alias, columns)) for key in keys}
        if len(merged) < len(written):
            return True
        waiting = tree.children(select.replace(source=NoTable(), where=None))
        while waiting:
            part = waiting.pop()
            if isinstance(part, Expression):
                if tree.identity(part) in written or _is_aggregate(part):
                    continue
                if tree.identity(_substitute_columns(part, alias, columns)) in merged:
                    return True
            waiting += tree.children(part)
    return False


def _is_aggregate(node: Node) -> bool:
    return tree.function_name(node) in Catalog.of_engine().aggregates


def _reads_keys(node: Node) -> bool:
    """True if an expression refers to a column anywhere except inside an aggregate."""
    if _is_aggregate(node):
        return False
    return isinstance(node, ColumnRef) or any(map(_reads_keys, tree.children(node)))
