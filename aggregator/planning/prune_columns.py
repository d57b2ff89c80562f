"""Removes the unused columns of inner queries, so that leaves need not send these columns.

``SELECT *`` in a subquery, a CTE or an EXISTS selects every field. If no other part of the
statement mentions a select item's name, the item is replaced by NULL, which keeps the positions of
the other items. Names are compared across the whole statement, whatever they refer to. So some
unused items may be kept, but no used item is removed. Nothing is removed from a statement in which
a `*` or a whole-row reference could use any column.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from aggregator.reads.scan import is_scan
from aggregator.statement import tree

_ROUNDS_MAX: Final = 16
"""Each round finds the unused names of one more level of nested queries."""


@dataclass(frozen=True, slots=True)
class ColumnPruner:
    """Removes unused columns from a statement.

    ``aggregates`` contains the names of the aggregate functions. ``tables`` contains the names of
    the tables that are gathered from the leaves.
    """

    aggregates: frozenset[str]
    tables: frozenset[str]

    def pruned(self, query: tree.Node) -> tree.Node:
        """Returns the statement without unused columns."""
        query = self._without_lists(query)
        for _ in range(_ROUNDS_MAX):
            names = self._names(query)
            found = query if names is None else self._without_items(query, names)
            if found == query:
                break
            query = found
        return query

    def _without_lists(self, query: tree.Node) -> tree.Node:
        """Removes the select lists of EXISTS subqueries, which only test whether rows exist."""

        def change(node: tree.Node) -> tree.Node:
            node = tree.mapped(node, change)
            if node.get("subquery_type") != "EXISTS":
                return node
            inner = node["subquery"]["node"]
            if not self._is_plain(inner) or _reads_alias(tree.walk(inner), inner["select_list"]):
                return node
            one = {**inner, "select_list": [tree.constant("INTEGER", "1")]}
            return {**node, "subquery": {**node["subquery"], "node": one}}

        return change(query)

    def _without_items(self, query: tree.Node, names: Counter[str]) -> tree.Node:
        """Replaces the unused select items of subqueries and CTEs by NULL."""

        def change(node: tree.Node) -> tree.Node:
            node = tree.mapped(node, change)
            if node.get("type") == "SUBQUERY" and node.get("column_name_alias") == []:
                inner = self._emptied(node["subquery"]["node"], names)
                return {**node, "subquery": {**node["subquery"], "node": inner}}
            if "query_node" in node and not node.get("aliases"):
                return {**node, "query_node": self._emptied(node["query_node"], names)}
            return node

        return change(query)

    def _emptied(self, select: tree.Node, names: Counter[str]) -> tree.Node:
        if not self._is_plain(select):
            return select
        items = select["select_list"]
        if _reads_alias((part for item in items for part in _inside(item)), items):
            return select
        own = Counter(name for item in items for name in _names_in(item))
        return {
            **select,
            "select_list": [
                tree.named(tree.constant("NULL_LITERAL", ""), _name(item))
                if _name(item) and names[_name(item).lower()] <= own[_name(item).lower()]
                else item
                for item in items
            ],
        }

    def _is_plain(self, node: tree.Node) -> bool:
        """True if a SELECT's select list has no effect on which rows it returns, or their order."""
        return (
            node["type"] == "SELECT_NODE"
            and not node["modifiers"]
            and is_scan(node, self.aggregates)
            and all(item["type"] != "STAR" for item in node["select_list"])
        )

    def _names(self, query: tree.Node) -> Counter[str] | None:
        """Counts how often a query mentions each column name, in lowercase.

        Returns None if a `*` or a whole-row reference could use any column.
        """
        names: Counter[str] = Counter()
        stars = 0
        tables: set[str] = set()
        alone: set[str] = set()
        for part in tree.walk(query):
            match part.get("type"):
                case "STAR" | "POSITIONAL_REFERENCE":
                    stars += 1
                case "SELECT_NODE" if self._has_no_names(part["from_table"]):
                    stars -= sum(item["type"] == "STAR" for item in part["select_list"])
                case "JOIN":
                    names.update(name.lower() for name in part["using_columns"])
                    stars += part["ref_type"] == "NATURAL"
                case "COLUMN_REF":
                    names.update(_names_in(part))
                    if len(part["column_names"]) == 1:
                        alone.add(part["column_names"][0].lower())
                case "SET_OPERATION_NODE":
                    stars += part["setop_type"] == "UNION_BY_NAME"
                case "BASE_TABLE":
                    tables.update((part["alias"].lower(), part["table_name"].lower()))
                case "SUBQUERY" | "TABLE_FUNCTION" | "EXPRESSION_LIST":
                    tables.add(str(part.get("alias", "")).lower())
        return None if stars or alone & tables else names

    def _has_no_names(self, source: tree.Node) -> bool:
        """True if a `*` over this table can't use a select item of a subquery.

        That holds for VALUES, and for a table gathered from the leaves, whose column names are
        generated.
        """
        return source["type"] == "EXPRESSION_LIST" or source.get("table_name") in self.tables


def _names_in(node: tree.Node) -> list[str]:
    """Returns the column names and qualifiers in an expression, in lowercase."""
    return [name.lower() for names in tree.column_names(node) for name in names]


def _reads_alias(parts: Iterable[tree.Node], items: Iterable[tree.Node]) -> bool:
    aliases = {item["alias"].lower() for item in items}
    return any(
        part.get("type") == "COLUMN_REF" and part["column_names"][0].lower() in aliases
        for part in parts
    )


def _inside(item: tree.Node) -> Iterable[tree.Node]:
    """Returns the syntax tree nodes of a select item; empty if the item is just a column."""
    return () if item["type"] == "COLUMN_REF" else tree.walk(item)


def _name(item: tree.Node) -> str:
    if item["alias"] or item["type"] != "COLUMN_REF":
        return str(item["alias"])
    return str(item["column_names"][-1])
