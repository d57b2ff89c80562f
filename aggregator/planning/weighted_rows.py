"""Rewrites the FROM and WHERE of a SELECT to read partials in place of one table's rows."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.planning.aggregate_splitter import Aggregate
from aggregator.reads import pushdown
from aggregator.statement.scope import Reference
from aggregator.statement.security import Catalog
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Expression,
    Function,
    Join,
    Select,
    TableRef,
)

COUNT_ROWS: Final = Function("count_star")
_JOIN_KINDS: Final = frozenset({"INNER", "LEFT", "RIGHT", "FULL", "SEMI", "ANTI"})
_STRICT: Final = frozenset(
    {"+", "-", "*", "/", "//", "%", "date_trunc", "time_bucket", "lower", "upper"}
)


def list_joined(source: TableRef) -> list[TableRef]:
    """The tables of a FROM clause in which equal rows always get equal partners."""
    if source.sample or (isinstance(source, BaseTable | Join) and source.column_aliases):
        return []
    if not isinstance(source, Join):
        return [source]
    if source.form not in {"REGULAR", "CROSS"} or source.kind not in _JOIN_KINDS or source.using:
        return []
    return [*list_joined(source.left), *list_joined(source.right)]


def is_strict(node: Expression) -> bool:
    """True if an expression is known to be NULL whenever all its columns are."""
    match node:
        case ColumnRef():
            return True
        case Cast(child) | Between(child):
            return is_strict(child)
        case Comparison(operator, left, right) if "DISTINCT" not in operator:
            return is_strict(left) or is_strict(right)
        case Function(name, arguments) if name in _STRICT:
            return any(map(is_strict, arguments))
    return False


@dataclass(eq=False, repr=False)
class WeightedRows:
    """The rows of ``node`` before it groups them, with partials ``table`` in place of ``large``.

    ``keys`` and ``calls``: what the leaves must compute, with the name of each column. ``items``:
    the select list. ``states`` and ``argument_types`` are set once the fragment is planned.
    """

    node: Select
    large: Reference
    table: str
    prefix: str
    keys: dict[Expression, str] = field(default_factory=dict)
    calls: dict[Function, str] = field(default_factory=dict)
    items: list[Expression] = field(default_factory=list)
    states: Mapping[str, Aggregate] = field(default_factory=dict)
    argument_types: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        alias = self.large.alias
        self.is_nullable = alias not in pushdown.kept_whole(self.node.source, {alias})
        """An outer join may put NULL into all columns of the partials."""
        source = tree.map_operands(self.node.source, self.over_keys)
        self._source = tree.replace_all(source, BaseTable, self._rename)
        self._where = self.node.where and self.over_keys(self.node.where)

    def _rename(self, table: BaseTable) -> BaseTable:
        return table.replace(name=self.table) if table.name == self.large.table else table

    def is_own(self, node: Expression) -> bool:
        """True if an expression reads only the large table, so that its leaves can evaluate it."""
        return pushdown.only_alias(node, {self.large.alias}) is not None and not tree.calls(
            node, Catalog.of_engine().aggregates | CHANGING_ROWS
        )

    def over_keys(self, node: Expression) -> Expression:
        """Replaces the largest parts of an expression that read only the large table by keys."""
        if not self.is_own(node) or (self.is_nullable and not is_strict(node)):
            return tree.map_operands(node, self.over_keys)
        name = self.keys.setdefault(tree.identity(node), f"{self.prefix}k{len(self.keys)}")
        return ColumnRef((self.large.alias, name), alias=node.alias)

    def add_state(self, call: Function) -> str:
        """Lets the leaves compute an aggregate, and returns the column of its state."""
        return self.calls.setdefault(call, f"{self.prefix}a{len(self.calls)}")

    def add_weight(self) -> Expression:
        """The number of rows that a row stands for."""
        count = tree.column(self.large.alias, self.add_state(COUNT_ROWS))
        return tree.first_of([count, tree.integer(1)]) if self.is_nullable else count

    @property
    def count_column(self) -> str:
        """The column of the partials with their number of rows; "" if none is needed."""
        return self.calls.get(COUNT_ROWS, "")

    def build_query(self) -> Select:
        """The SELECT of ``items``."""
        return tree.select(self.items, self._source, self._where)
