"""A bound query, and how an outer query reads its columns.

The select list of a subquery stays open while the outer query is bound. Whatever the outer query
needs is added to it under a generated name: a column, but also one stored type of a mixed column,
or one member of an object. So ``u.age`` reads its stored column through any number of subqueries.
Items that nothing reads are removed at the end.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace

from aggregator.binding import utc_views
from aggregator.binding.scope import Column, Found
from aggregator.statement import instants, reader_values
from aggregator.statement.access import MemberRead
from aggregator.statement.barriers import Barrier
from aggregator.statement.checked import Checked
from aggregator.statement.instants import Instant
from aggregator.statement.scope import Bindings
from aggregator.values import coercions, nested, types
from aggregator.values.context import Context
from aggregator.values.value import Value
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    DerivedTable,
    Expression,
    Node,
    Query,
    Select,
    TableRef,
)


@dataclass(eq=False)
class Outputs:
    """The generated columns of a statement's subqueries.

    ``optional``: those that can be removed without changing the rows of their subquery.
    ``gap_fills``: the type of the time and the constants of each ``time_bucket_gapfill``.
    ``user``: the name of the reader, if that is a user.
    """

    bindings: Bindings
    context: Context
    user: reader_values.Value = None
    optional: set[str] = field(default_factory=set)
    gap_fills: list[tuple[str, dict[str, Expression]]] = field(default_factory=list)

    def add(self, label: str, example: Value) -> str:
        """Generates the name of a column. ``label`` is the name that messages show instead."""
        name = self.bindings.generated_name("v", label)
        self.context.define(name, example)
        return name

    def remove_unused(self, statement: Query) -> None:
        """Removes the select items, stored columns and references that a statement never reads.

        Raises AlderError: LIMIT if the statement is too large, UNSUPPORTED for an unbound table.
        """
        used: set[str] = set()
        waiting, deferred, lists = list[Node]([statement]), dict[str, list[Node]](), []
        while waiting:
            node = waiting.pop()
            self.context.spend(1)
            name = ""
            match node:
                case ColumnRef([*_, name]):
                    pass
                case BaseTable(name) if not self.bindings.is_table(name):
                    # In a place that is not bound, it would be looked up among DuckDB's own tables.
                    raise unsupported(
                        "a subquery can't read a table in this place; move it into a WITH"
                    )
                case BaseTable(name) | MemberRead(_, name):
                    pass
                case Select(items):
                    lists.append(items)
                    for item in items:
                        is_unused = item.alias in self.optional and item.alias not in used
                        (deferred.setdefault(item.alias, []) if is_unused else waiting).append(item)
                    node = node.replace(items=[])
            if name and name not in used:
                used.add(name)
                waiting += deferred.pop(name, ())
            waiting += tree.children(node)
        for items in lists:
            kept = [item for item in items if item.alias not in deferred]
            items[:] = kept or [tree.named(tree.TRUE, "__row")]
        self.bindings.keep_only(used)


@dataclass(eq=False)
class BoundQuery:
    """A bound SELECT. The values of ``columns`` are expressions over its FROM clause."""

    select: Select
    outputs: Outputs
    columns: Sequence[Column] = ()
    log_order: Callable[[], list[Expression]] = list
    omitted: Callable[[Sequence[str]], Found | None] = lambda _: None
    is_barrier: bool = False
    is_in_utc: bool = False
    """The query was bound without the statement's time zone."""
    is_grouped: bool = False
    _exported: dict[Hashable, tuple[str, Expression]] = field(default_factory=dict)

    @property
    def node(self) -> Query:
        """The query, for use in a tree."""
        return Barrier(self.select) if self.is_barrier else self.select

    def export(self, node: Expression, label: str, optional: bool = True) -> str:
        """Adds an expression to the select list unless it is there already; returns its name.

        A stored timestamp is added without its conversion (:mod:`aggregator.statement.instants`).
        """
        node = instants.strip_conversion(node)
        key = node.names if isinstance(node, ColumnRef) else id(node)
        if key not in self._exported:
            name = self.outputs.add(label, Value(node, types.OTHER))
            self.select.items.append(tree.named(node, name))
            self._exported[key] = name, node
            self.outputs.optional.add(name)
        name = self._exported[key][0]
        if not optional:
            self.outputs.optional.discard(name)
        return name

    def read(self, alias: str) -> list[Column]:
        """The columns as an outer query sees them, where the query is the table ``alias``."""
        return [self._read_column(alias, column) for column in self.columns]

    def read_omitted(self, alias: str, parts: Sequence[str]) -> Found | None:
        """Like :meth:`read`, for a field beyond the column limit, which a `*` has left out."""
        found = self.omitted(parts) if parts else None
        return found and (self._read_column(alias, found[0]), found[1])

    def _read_column(self, alias: str, column: Column) -> Column:
        value = column.value
        node = value.node.value if isinstance(value.node, Checked) else value.node
        if not isinstance(node, ColumnRef) and value.elements is None:
            # Evaluating one member again could give another value, as with random().
            value = replace(value, member=None)
        if self.is_grouped:
            value = replace(value, stored=None)

        def move(node: Expression) -> Expression:
            exported = tree.column(alias, self.export(node, column.name))
            return instants.converted_like(node, exported)

        value = value.moved(move)
        if self.is_in_utc and self.outputs.context.zone:
            value = utc_views.for_reader(self.outputs.context, value)
        return replace(column, value=value)

    def read_log_order(self, alias: str) -> list[Expression]:
        """The sort keys of a row's log position, as an outer query sees them."""
        return [tree.column(alias, self.export(one, "position")) for one in self.log_order()]

    def convert_times(self, typed: bool = False) -> Query:
        """A closed query as a SELECT in which stored timestamps are converted, too.

        Members of lists get their own types. ``typed``: so do mixed values that are all numbers.
        """

        def outside(value: Value, column: Expression) -> Expression:
            node = instants.converted_like(value.node, column)
            own = nested.with_own_types(self.outputs.context, Value(node, value.type))
            return coercions.number(own) if typed and own.type.numeric else own.node

        values = (one.value for one in self.columns)
        if not any(
            isinstance(one.node, Instant) or one.type.numeric or nested.has_typed_members(one.type)
            for one in values
        ):
            return self.node
        alias = self.outputs.bindings.generated_name("t", "subquery")
        names = [self.outputs.bindings.generated_name("v", one.name) for one in self.columns]
        items = [
            tree.named(outside(one.value, tree.column(alias, name)), one.name)
            for one, name in zip(self.columns, names, strict=True)
        ]
        table = DerivedTable(self.node, alias=alias, column_aliases=tuple(names))
        return tree.select(items, table)

    def as_table(self) -> tuple[TableRef, list[Column]]:
        """The query as a subquery in a FROM clause, and its columns."""
        alias = self.outputs.bindings.generated_name("t", "subquery")
        return tree.subquery_table(self.node, alias), self.read(alias)


def rename_columns(
    columns: Iterable[Column], aliases: Sequence[str], table: str = ""
) -> list[Column]:
    """The columns of a table, of which the first ones have aliases, with distinct names.

    Raises AlderError(WRONG_TYPE) if ``table`` is set and has fewer columns than aliases.
    """
    found: list[Column] = []
    taken: dict[str, list[Column]] = {}
    for position, column in enumerate(columns):
        if position < len(aliases):
            column = Column(aliases[position], column.value)
        name, number = column.name, 0
        # As in DuckDB, except that fields whose names differ only by case stay as they are.
        while any(
            one.name == name or not (one.is_field and column.is_field)
            for one in taken.get(name.lower(), ())
        ):
            number += 1
            name = f"{column.name}_{number}"
        found.append(replace(column, name=name) if number else column)
        taken.setdefault(name.lower(), []).append(found[-1])
    if table and len(aliases) > len(found):
        raise AlderError(
            Reason.WRONG_TYPE,
            f"{table} has {len(found)} columns, but {len(aliases)} column aliases are given",
        )
    return found
