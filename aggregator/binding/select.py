"""Binds one SELECT, after its FROM clause: the select list, grouping, conditions and order."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from aggregator.binding import grouping_sets, text_functions
from aggregator.binding.columns import Columns
from aggregator.binding.constant_conditions import bound_where
from aggregator.binding.expressions import Expressions
from aggregator.binding.query import BoundQuery
from aggregator.binding.scope import BoundColumn, Column, Scope, Table, bound_node
from aggregator.binding.select_list import Item, default_name, expand, find_omitted, unnest_item
from aggregator.functions.allowed import AGGREGATE_MACROS, CHANGING_ROWS
from aggregator.statement import instants
from aggregator.statement.checked import without_checks
from aggregator.statement.filters import as_filter
from aggregator.statement.guards import guard_matches
from aggregator.statement.security import Catalog, is_scan, is_volatile
from aggregator.values import coercions, nested, ordering, time_zones
from aggregator.values.comparison_keys import is_equality
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    ColumnRef,
    Comparison,
    Expression,
    Function,
    Join,
    Node,
    NoTable,
    Order,
    Position,
    Select,
    Star,
    Subquery,
    TableRef,
)


class SelectBinder:
    """One SELECT that is being bound. ``scope`` has the tables of ``table``, its FROM clause."""

    def __init__(
        self,
        expressions: Expressions,
        node: Select,
        scope: Scope,
        table: TableRef,
        closed: bool,
    ) -> None:
        self._expressions = expressions
        self._context = expressions.context
        self._node = node
        self._scope = scope
        self._closed = closed
        self._query = BoundQuery(Select([], table, sample=node.sample), expressions.outputs)
        self._groups: list[Expression] = []
        self._group_sets = node.group_sets
        self._columns = Columns(scope, expressions)
        self._items: list[Item] = []
        self._bound: dict[int, Column] = {}
        self._keys: dict[Expression, Value] = {}
        self._parts: dict[Value, list[Expression]] = {}
        self._outer = scope.keys
        self._checked_stars: set[str] = set()

    def bind_select(self) -> BoundQuery:
        """The bound query. Raises AlderError."""
        node, scope, query = self._node, self._scope, self._query
        scope.searches = text_functions.find_matches(node.where)
        grouping_sets.separate_columns(node, scope)
        self._expand()
        groups = self._group()
        for position in range(len(self._items)):
            self._item(position)
        bind = partial(self._where, scope=replace(scope, keys=self._outer))
        where, having = bound_where(node.where, bind, self._context.evaluator), None
        groups = self._with_implicit_keys(groups)
        if node.having:
            identities = frozenset(tree.identity(group.node) for group in groups)
            having = self._condition(node.having, replace(scope, groups=identities))
        query.select = query.select.replace(
            where=guard_matches(where) if self._context.is_write else where,
            groups=tuple(self._groups),
            group_sets=self._group_sets,
            having=having,
            qualify=self._condition(node.qualify, scope),
            distinct=node.distinct
            and tuple(map(self._distinct_target, self._repeat(node.distinct))),
            orders=self._orders(),
            limit=node.limit and tree.map_operands(node.limit, self._row_count),
        )
        self._write_select_list()
        if len(scope.tables) == 1:
            query.log_order = partial(_log_order, node, scope.tables[0])
        if not (self._closed or query.is_grouped):
            query.omitted = partial(find_omitted, node.items, scope)
        return query

    def _repeat(self, terms: Sequence[Expression]) -> list[Expression]:
        """The terms, each once for every column that its COLUMNS(…) selects."""
        return [each for term in terms for _, each in self._columns.repeat_for_columns(term)]

    def _expand(self) -> None:
        """Lists the items of the select list, with each `*` and COLUMNS written out."""
        aliases: list[tuple[str, Expression]] = []
        self._scope.aliases = aliases
        for item in self._node.items:
            if isinstance(item, Star) and not item.is_columns:
                found = expand(item, self._scope, self._expressions)
            else:
                found = unnest_item(item, self._scope, self._expressions) or [
                    Item(name or item.alias, one, is_alias=bool(item.alias))
                    for name, one in self._columns.repeat_for_columns(item)
                ]
            self._items += found
            aliases += [(one.name if one.is_alias else "", one.node) for one in found]
        if not self._items:
            raise AlderError(Reason.WRONG_TYPE, "the select list has no columns left; name one")

    def _item(self, position: int) -> Column:
        """Binds an item of the select list. It can use the aliases of the items before it."""
        if position not in self._bound:
            item, scope = self._items[position], self._scope
            if not isinstance(item.node, BoundColumn):
                scope = replace(scope, aliases=scope.aliases[:position])
            column = self._expressions.column(item.node, scope)
            is_merged = len(scope.tables) == 1 and scope.tables[0].is_scan
            own = "" if is_merged and isinstance(item.node, ColumnRef) else column.name
            name = item.name or own or default_name(item.node)
            is_field = item.is_field or (column.is_field and not item.name)
            self._bound[position] = Column(name, self._check_star(item, column.value), is_field)
        return self._bound[position]

    def _check_star(self, item: Item, value: Value) -> Value:
        """Makes a `*` fail on a row with a field that it leaves out, once the whole row is used."""
        if value.omission is None:
            return value
        is_used = self._closed or self._node.distinct is not None
        if item.table and not is_used:
            return value
        if not item.table or item.table in self._checked_stars:
            return replace(value, omission=None)
        self._checked_stars.add(item.table)
        return coercions.check_omission(self._context, value)

    def _position(self, term: Expression, columns_first: bool = False) -> int | None:
        """The position of the item that a term refers to by number or alias, if it does."""
        found = tree.literal(term)
        if isinstance(term, Position) and not columns_first:
            found = "INTEGER", str(term.index)
        if found is not None and found[0] == "INTEGER":
            if not 1 <= int(found[1]) <= len(self._items):
                raise AlderError(
                    Reason.WRONG_TYPE,
                    f"there is no column number {found[1]}; the select list has "
                    f"{len(self._items)} columns",
                )
            return int(found[1]) - 1
        names = tree.names_of(term)
        if len(names) != 1 or (columns_first and self._scope.find(names) is not None):
            return None
        position = self._scope.alias_position(names[0])
        if position is None and not columns_first:
            # As in DuckDB, the name of an output column wins over an ambiguous input column.
            named = [at for at, one in self._bound.items() if one.name == names[0]]
            return named[0] if len(named) == 1 else None
        return position

    def _reference(self, position: int) -> Expression:
        """A term that refers to an item, so that DuckDB evaluates the item only once."""
        column = self._bound[position]
        if self._closed:
            is_converted = self._is_json(column.value) or self._gets_own_types(column.value)
            return column.value.node if is_converted else tree.integer(position + 1)
        return tree.column(self._query.export(column.value.node, column.name, optional=False))

    def _is_json(self, value: Value) -> bool:
        """True for a value that a statement stores as JSON, because its SQL type would change it.

        A DOUBLE would make floats of its integers, and a VARIANT of long fractions in JSON.
        """
        rounds_json = value.type.sql == sql_types.VARIANT and sql_types.JSON in value.parts
        if not (self._node.is_stored and (rounds_json or coercions.has_hidden_forms(value))):
            return False
        return not value.type.sql.is_exact and coercions.can_repeat(value.node)

    def _gets_own_types(self, value: Value) -> bool:
        """True for members of lists in a result. A subquery and a write keep them as JSON."""
        is_written = self._node.is_stored or self._context.is_write
        is_result = self._scope.parent is None and not is_written
        return is_result and nested.has_typed_members(value.type)

    def _result_node(self, value: Value) -> Expression:
        if self._is_json(value):
            return coercions.json(value)
        if self._gets_own_types(value):
            return nested.with_own_types(self._context, value).node
        return instants.strip_conversion(value.node)

    def _group(self) -> list[Value]:
        """Binds the GROUP BY. From then on, a dynamic value that is grouped by means its key."""
        terms = self._repeat(self._node.groups)
        positions = [self._position(term, columns_first=True) for term in terms]
        groups = self._bind_groups(terms, positions)
        if self._keys and len(terms) > 1:
            # One key may contain another, and must then contain it as the select list does.
            self._bound.clear()
            groups = self._bind_groups(terms, positions)
        if len(self._node.group_sets) > 1:
            groups = self._separate_keys(groups, positions)
        self._groups = [
            self._group_term(value, position)
            for value, position in zip(groups, positions, strict=True)
        ]
        if self._is_plain_grouping():
            pairs = zip(self._groups, groups, strict=True)
            self._groups = [one for term, key in pairs for one in self._parts.get(key) or [term]]
        if len(self._groups) != len(self._node.groups):
            self._group_sets = (tuple(range(len(self._groups))),)
        return groups

    def _is_plain_grouping(self) -> bool:
        """True if other terms may stand for a group key, because nothing refers to it as such."""
        node = self._node
        if not any(self._parts.values()) or node.group_sets != (tuple(range(len(node.groups))),):
            return False
        return not any(tree.operands(one, "GROUPING") for one in tree.walk(node))

    def _group_term(self, key: Value, position: int | None) -> Expression:
        if key.typed:
            return key.typed
        if key.source and key.ratio and not is_volatile(key.node):
            return key.source.node
        return (
            instants.strip_conversion(key.node) if position is None else self._reference(position)
        )

    def _separate_keys(self, groups: list[Value], positions: list[int | None]) -> list[Value]:
        """Makes equal items different keys. The alias of such an item then means its own key."""
        keys, aliases = grouping_sets.separate_keys(groups, positions), list(self._scope.aliases)
        for key, group, at in zip(keys, groups, positions, strict=True):
            if at is not None and key is not group:
                self._bound[at] = replace(self._bound[at], value=key)
                aliases[at] = aliases[at][0], bound_node(self._bound[at])
        self._scope.aliases = aliases
        return keys

    def _bind_groups(self, terms: Sequence[Expression], positions: list[int | None]) -> list[Value]:
        values = [
            self._expressions.value(term, self._scope) if at is None else self._item(at).value
            for term, at in zip(terms, positions, strict=True)
        ]
        keys = [self._key(value) for value in values]
        for key, position in zip(keys, positions, strict=True):
            if position is not None:
                self._bound[position] = replace(self._bound[position], value=key)
        return keys

    def _key(self, value: Value) -> Value:
        """Makes a value a group key."""
        if value in self._keys.values():
            return value
        key = ordering.group_key(self._context, value)
        if key is not value:
            key = self._keys.setdefault(tree.identity(value.node), key)
            self._parts[key] = ordering.disjoint_parts(value)
            self._scope.keys = {**self._outer, **self._keys}
        return key

    def _with_implicit_keys(self, groups: list[Value]) -> list[Value]:
        """Makes keys of the items that GROUP BY ALL or DISTINCT groups by. Returns all groups."""
        positions, keys = range(len(self._items)), []
        if self._node.groups_by_all:
            tables = _aliases_in(self._query.select.source)
            keys = [at for at in positions if _is_key(self._bound[at].value.node, tables)]
        for at in positions if self._node.distinct == () else keys:
            self._bound[at] = replace(self._bound[at], value=self._key(self._bound[at].value))
        self._query.columns = [self._bound[at] for at in positions]
        # With GROUP BY ALL, DuckDB would not let a sort key be computed from a group key.
        if keys:
            self._groups = [self._group_term(self._bound[at].value, at) for at in keys]
            self._group_sets = (tuple(range(len(keys))),)
        return [*groups, *(self._bound[at].value for at in keys)]

    def _condition(self, node: Expression | None, scope: Scope) -> Expression | None:
        bound = [
            self._expressions.condition(each, scope)
            for each in self._repeat([node] if node else [])
        ]
        return tree.conjunction([*map(as_filter, bound)])

    def _where(self, node: Expression | None, scope: Scope) -> Expression | None:
        """In a view that hides rows, an unreadable value equals nothing, and so hides its row.

        Otherwise one row with an odd tenant id would fail the queries of all tenants.
        """
        if not self._expressions.outputs.bindings.hides_fields:
            return self._condition(node, scope)
        conditions = []
        for written in tree.conjuncts(node):
            operators = (one.operator for one in tree.find_all(Comparison, written))
            is_range = tree.contains(written, Between) or not all(map(is_equality, operators))
            if bound := self._condition(written, scope):
                conditions.append(bound if is_range else without_checks(bound))
        return tree.conjunction(conditions)

    def _row_count(self, node: Expression) -> Expression:
        outside = Scope(self._scope.parent, self._scope.ctes)
        return coercions.number(self._expressions.value(node, outside))

    def _term(self, term: Expression) -> tuple[Value, int | None]:
        position = self._position(term)
        if position is None:
            return time_zones.strip_conversion(self._expressions.value(term, self._scope)), None
        return self._bound[position].value, position

    def _distinct_target(self, term: Expression) -> Expression:
        value, position = self._term(term)
        key = ordering.group_key(self._context, value).node
        return key if position is None or key is not value.node else self._reference(position)

    def _orders(self) -> tuple[Order, ...]:
        found: list[Order] = []
        for order in self._node.orders:
            if tree.orders_by_all(self._node):
                terms = tree.positions(len(self._items))
            elif isinstance(order.expression, Star) and not order.expression.is_columns:
                terms = [
                    item.node for item in expand(order.expression, self._scope, self._expressions)
                ]
            else:
                terms = self._repeat([order.expression])
            for value, position in map(self._term, terms):
                made = ordering.orders(self._context, order, value)
                if position is not None and made[0].expression is value.node:
                    made = [order.replace(expression=self._reference(position))]
                found += made
        return tuple(found)

    def _write_select_list(self) -> None:
        node, query = self._query.select, self._query
        if self._closed:
            node.items[:] = [
                tree.named(self._result_node(one.value), one.name) for one in query.columns
            ]
            return
        is_grouped = query.is_grouped = bool(
            node.group_sets
            or node.having
            or node.distinct is not None
            or any(_aggregates(one.value.node) for one in query.columns)
        )
        for column in query.columns:
            if is_grouped or _decides_rows(column.value.node):
                for part in [column.value.node] if is_grouped else _row_sources(column.value):
                    query.export(part, column.name, optional=False)


def _log_order(node: Select, table: Table) -> list[Expression]:
    """A SELECT passes on the log positions of its table if it neither combines nor repeats rows."""
    own = node.replace(source=NoTable(), ctes=(), where=None)
    return table.log_order() if is_scan(own) else []


def _row_sources(value: Value) -> list[Expression]:
    """What an item must compute even if it is unused. For a stored element, that is no member."""
    calls = list[Expression](
        call for call in tree.find_all(Function, value.node) if call.name in CHANGING_ROWS
    )
    return calls if value.elements and calls else [value.node]


def _aggregates(node: Node) -> bool:
    """True if an expression has an aggregate of its own SELECT."""
    if isinstance(node, ColumnRef | Subquery):
        return False
    name = tree.function_name(node)
    if name in Catalog.of_engine().aggregates or name in AGGREGATE_MACROS:
        return True
    return any(map(_aggregates, tree.children(node)))


def _aliases_in(table: TableRef) -> set[str]:
    if isinstance(table, Join):
        return _aliases_in(table.left) | _aliases_in(table.right)
    return {table.alias}


def _is_key(node: Expression, tables: set[str]) -> bool:
    """True if GROUP BY ALL groups by an item: it has no aggregate, and differs between rows."""
    reads_row = any(names[0] in tables for names in tree.column_names(node))
    return not _aggregates(node) and (reads_row or is_volatile(node))


def _decides_rows(node: Expression) -> bool:
    """True if an item can change the number of rows. A subquery may hold an outer aggregate."""
    return not isinstance(node, ColumnRef) and any(
        isinstance(part, Subquery) or tree.function_name(part) in CHANGING_ROWS
        for part in tree.walk(node)
    )
