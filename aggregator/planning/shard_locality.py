"""Finds out whether a part of a statement is *local*, so that each leaf can run it over its rows.

A query is local if its result is the union of its results on all leaves. That holds for filters and
projections. It holds for windows, groups, DISTINCT and joins if they are partitioned by the shard
key, because all rows with one value of that key are on one leaf. If one leaf has all rows, every
deterministic query is local.

Rows whose key is NULL are on any leaf, but form one partition. The analysis only reports whether
that matters; the caller must then bring these rows together.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Final

from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.planning.finishing_sql import FinalGroups
from aggregator.statement.aliases import resolve_term
from aggregator.statement.barriers import Barrier
from aggregator.statement.security import Catalog, is_volatile
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Collate,
    Comparison,
    Constant,
    DerivedTable,
    Expression,
    Join,
    Node,
    NoTable,
    Query,
    Select,
    Star,
    Subquery,
    TableRef,
    Window,
)

_KEEPS_LEFT: Final = frozenset({"LEFT", "ANTI"})
"""The joins that return rows of their left side that have no match."""


@dataclass(frozen=True, slots=True)
class Local:
    """What is known about a local query or FROM clause."""

    tables: frozenset[str]
    """The gathered tables of which each leaf reads its own rows."""
    keys: frozenset[tuple[str, ...]] = frozenset()
    """The columns that hold the shard key: qualified in a FROM clause, bare in a query."""
    is_worthwhile: bool = False
    """It does more than select columns, so running it on the leaves saves bytes or time."""
    is_ordered: bool = False
    """Its rows have an order on which an outer query may rely, and which a union would lose."""
    has_null_keys: bool = True
    needs_null_keys: bool = False
    """Its result is right only if all rows with a NULL key are in one place."""


@dataclass(frozen=True, slots=True)
class Locality:
    """The analysis for some tables that are sharded alike.

    ``tables`` describes each of them. ``is_sole``: one leaf has all their rows. ``broadcast``:
    gathered tables that can be sent whole to every leaf.
    """

    tables: Mapping[str, Local]
    is_sole: bool = False
    broadcast: Set[str] = frozenset()

    def of_query(self, query: Query) -> Local | None:
        """Describes a query; None if it is not local."""
        match query:
            case Barrier(inner):
                return self.of_query(inner)
            case FinalGroups(table):
                return self.tables.get(table)
            case Select() if self.is_sole or not query.limit:
                return self.of_select(query)
        return None

    def of_select(self, select: Select) -> Local | None:
        """Describes a SELECT as if it had no LIMIT; None if it is not local."""
        source = self.of_table(select.source, tree.conjuncts(select.where))
        own = select.replace(source=NoTable())
        if source is None or select.ctes or select.sample or not can_move(own):
            return None

        def has_key(terms: Sequence[Expression]) -> bool:
            found = (resolve_term(term, select.items) for term in terms)
            return any(tree.names_of(term) in source.keys for term in found)

        partitions = list_window_keys(own)
        is_grouped = is_aggregate(select)
        if is_grouped:
            partitions.append(() if select.has_grouping_sets else select.groups)
        if select.distinct is not None:
            partitions.append(select.distinct or tuple(select.items))
        if not (self.is_sole or all(map(has_key, partitions))):
            return None
        keys = [(item.alias,) for item in select.items if tree.names_of(item) in source.keys]
        splits_nulls = bool(partitions) and source.has_null_keys and not self.is_sole
        return replace(
            source,
            keys=frozenset(keys),
            is_worthwhile=source.is_worthwhile or bool(partitions or select.limit or select.where),
            is_ordered=bool(select.orders) or (source.is_ordered and not is_grouped),
            needs_null_keys=source.needs_null_keys or splits_nulls,
        )

    def of_table(self, table: TableRef, where: Sequence[Expression] = ()) -> Local | None:
        """Describes a FROM clause whose rows must also meet ``where``; None if it is not local."""
        if table.sample or table.column_aliases:
            return None
        match table:
            case Join():
                return self._of_join(table, where)
            case BaseTable(name):
                found = self.tables.get(name)
            case DerivedTable(query):
                found = self.of_query(query)
            case _:
                return None
        return found and replace(found, keys=frozenset((table.alias, *key) for key in found.keys))

    def _of_join(self, join: Join, where: Sequence[Expression]) -> Local | None:
        if join.form not in {"REGULAR", "CROSS", "ASOF"}:
            return None
        conditions = tree.conjuncts(join.condition)
        if not all(map(can_move, conditions)):
            return None
        if join.kind == "RIGHT" and join.form == "REGULAR":
            join = join.replace(left=join.right, right=join.left, kind="LEFT")
        if join.kind not in {"INNER", "SEMI", *_KEEPS_LEFT}:
            return None
        is_plain = join.kind == "INNER" and join.form != "ASOF"
        where = where if is_plain else ()
        left, right = self.of_table(join.left, where), self.of_table(join.right, where)
        if left is None or right is None:
            if left is not None:
                return left if self._is_everywhere(join.right) else None
            return right if is_plain and self._is_everywhere(join.left) else None
        if not (self.is_sole or any(_equates(one, left, right) for one in (*conditions, *where))):
            return None
        # A NULL key has no match, so only a join that keeps such rows can show them.
        keeps = join.kind in _KEEPS_LEFT
        return Local(
            left.tables | right.tables,
            left.keys | right.keys if join.kind == "INNER" else left.keys,
            left.is_worthwhile or right.is_worthwhile or join.kind in {"SEMI", "ANTI"},
            left.is_ordered or right.is_ordered,
            keeps and left.has_null_keys,
            keeps and left.needs_null_keys,
        )

    def _is_everywhere(self, table: TableRef) -> bool:
        """True if every leaf can compute all rows of a table, and they are the same."""
        if isinstance(table, NoTable) or is_volatile(table):
            return False
        for node in tree.walk(table):
            if isinstance(node, FinalGroups) or (isinstance(node, Select) and node.limit):
                return False
            if isinstance(node, Select | TableRef) and node.sample:
                return False
            if isinstance(node, BaseTable) and node.name not in self.broadcast:
                return False
            # Ties may be broken in another way on each leaf.
            if isinstance(node, Window) or (isinstance(node, Select) and node.distinct):
                return False
            if isinstance(node, Select) and is_aggregate(node):
                return False
        return True


def can_move(node: Node) -> bool:
    """True if the expressions of a node read no other table, and mean the same on a leaf.

    A collation is lost when a column is sent.
    """
    return not (tree.contains(node, Subquery, Star, Collate) or is_volatile(node))


def list_window_keys(select: Select) -> list[tuple[Expression, ...]]:
    """The PARTITION BY of each window, without constants: a number there names no column."""
    return [
        tuple(term for term in window.partitions if not isinstance(term, Constant))
        for window in tree.find_all(Window, select.replace(source=NoTable()))
    ]


def is_aggregate(select: Select) -> bool:
    """True if a SELECT groups its rows, perhaps into a single group."""
    if select.groups or select.group_sets or select.groups_by_all or select.having:
        return True
    functions = Catalog.of_engine().aggregates | AGGREGATE_MACROS
    return tree.calls(select.replace(source=NoTable()), functions)


def _equates(condition: Expression, left: Local, right: Local) -> bool:
    if not isinstance(condition, Comparison) or condition.operator != "=":
        return False
    sides = {tree.names_of(condition.left), tree.names_of(condition.right)}
    return bool(sides & left.keys and sides & right.keys)
