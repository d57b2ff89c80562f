"""Merges subqueries into their outer SELECT, so that views are planned as if written inline.

Two rewrites are applied after names are resolved, innermost subquery first:

1. A subquery that only selects columns and filters rows of one collection is flattened. Its columns
   are replaced by their expressions, and its condition is added to the outer one.
2. If a subquery aggregates, outer conditions that use only its group keys move into its WHERE, so
   that leaves read fewer rows. The conditions are not moved if leaves cache the subquery's
   partials.

If a name is ambiguous, the tree stays as it is. A condition that can raise an error must not see
the rows that a security barrier hides (:mod:`aggregator.statement.barriers`). Such a condition
either stays outside the barrier, or is wrapped in a CASE that tests the barrier's own conditions
first.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from aggregator.binding.binder import Bound
from aggregator.binding.select_list import default_name
from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.planning import inline_ctes
from aggregator.reads import index_terms, pushdown, scan
from aggregator.statement import barriers, tree
from aggregator.statement.aliases import explicit, unaliased
from aggregator.statement.scope import Bindings
from aggregator.statement.security import is_volatile
from aggregator.statement.syntax import Parser
from aggregator.values.families import spelled_time

_PLAIN_STAR = (
    "relation_name", "exclude_list", "qualified_exclude_list", "replace_list", "rename_list",
    "columns", "expr",
)  # fmt: skip
_PLAIN_TIME = re.compile(r"\d{4}-\d\d-\d\d( \d\d:\d\d:\d\d(\.\d{1,6})?)?", re.ASCII)
Columns = Mapping[str, tree.Node]
"""The expression behind each column of a subquery, by lowercase column name."""


class _AmbiguousNameError(Exception):
    """A name could resolve differently after inlining, so the subquery is not inlined."""


def _without_aliases(node: tree.Node, items: list[tree.Node]) -> tree.Node:
    """Expands the column aliases of a SELECT wherever they occur in an expression.

    The aliases are undefined outside that SELECT, but the expanded expression can be used there.
    Raises _AmbiguousNameError if an alias can't be replaced.
    """
    found = unaliased(node, items)
    if found is None:
        raise _AmbiguousNameError
    # Aliases inside lambdas were not expanded, and would resolve to names of the outer SELECT.
    left = {names[0].lower() for names in tree.column_names(found)}
    if any(item["alias"].lower() in left for item in items):
        raise _AmbiguousNameError
    return found


@dataclass(frozen=True, slots=True)
class Inliner:
    """Inlines the subqueries and CTEs of statements whose names are already resolved.

    If ``below_groups`` is true, conditions may move into subqueries that aggregate.
    """

    parser: Parser
    aggregates: frozenset[str]
    below_groups: bool = True

    def inlined(self, bound: Bound) -> Bound:
        """Merges the subqueries of a statement where that is possible.

        Columns that are then unused are removed from the table references, so that leaves don't
        read them.
        """
        node = self._inlined(bound.node, bound.bindings)
        for _ in range(inline_ctes.ENTRIES_MAX):
            placed = inline_ctes.in_place(node, bound.bindings)
            if placed is None:
                break
            node = self._inlined(placed, bound.bindings)
        gone = tree.last_names(bound.node) - tree.last_names(node)
        for reference in bound.bindings.references:
            for field, name in list(reference.columns.items()):
                if name in gone:
                    del reference.columns[field]
        return replace(bound, node=node)

    def _inlined(self, node: tree.Node, bindings: Bindings) -> tree.Node:
        node = tree.mapped(node, lambda child: self._inlined(child, bindings))
        if node.get("type") != "SELECT_NODE" or node["from_table"]["type"] != "SUBQUERY":
            return node
        table = node["from_table"]
        inner = table["subquery"]["node"]
        if table["sample"] is not None or node["sample"] is not None:
            return node
        if pushdown.lone_reference(inner, bindings) is None:
            return node
        try:
            names = self._names(inner, table["column_name_alias"])
            if not inner["modifiers"] and scan.is_scan(inner, self.aggregates):
                merged = self._dissolved(node, inner, names)
                return (
                    self._guarded(merged, inner, bindings) if barriers.is_marked(inner) else merged
                )
            if self.below_groups and _groups_plainly(inner):
                return self._filtered(node, inner, names, bindings)
        except _AmbiguousNameError:
            return node
        return node

    def _names(self, inner: tree.Node, renamed: list[str]) -> list[str]:
        """Returns a subquery's column names. Raises _AmbiguousNameError if two are equal."""
        items = inner["select_list"]
        if any(part.get("class") == "STAR" for item in items for part in tree.walk(item)):
            raise _AmbiguousNameError
        own = [item["alias"] or default_name(item, self.parser) for item in items]
        names = [*renamed, *own[len(renamed) :]]
        if len({name.lower() for name in names}) < len(names):
            raise _AmbiguousNameError
        return names

    def _dissolved(self, node: tree.Node, inner: tree.Node, names: list[str]) -> tree.Node:
        """Flattens a subquery: rewrites the outer SELECT to read the subquery's table directly."""
        if node["cte_map"]["map"]:
            raise _AmbiguousNameError
        within = inner["select_list"]
        bare = [_without_aliases(tree.named(item, ""), within) for item in within]
        columns = {name.lower(): item for name, item in zip(names, bare, strict=True)}
        aliases = {item["alias"].lower() for item in node["select_list"]} - {""}
        swap = _ColumnReplacer(node["from_table"]["alias"].lower(), columns, aliases)
        for part in ("having", "qualify"):
            if node[part] and any(
                len(name) == 1 and name[0].lower() in aliases & columns.keys()
                for name in tree.column_names(node[part])
            ):
                raise _AmbiguousNameError
        items: list[tree.Node] = []
        for item in node["select_list"]:
            if item["type"] == "STAR" and not any(item[key] for key in _PLAIN_STAR):
                items += [tree.named(one, name) for name, one in zip(names, bare, strict=True)]
            else:
                name = item["alias"] or default_name(item, self.parser)
                items.append(tree.named(swap.replaced(item), name))
        conditions = [
            _without_aliases(one, within) for one in tree.conjuncts(inner["where_clause"])
        ]
        conditions += [swap.replaced(one) for one in tree.conjuncts(node["where_clause"])]
        return {
            **node,
            "select_list": items,
            "from_table": inner["from_table"],
            "where_clause": tree.conjunction(conditions),
            "group_expressions": [swap.replaced(one) for one in node["group_expressions"]],
            "having": node["having"] and swap.replaced(node["having"]),
            "qualify": node["qualify"] and swap.replaced(node["qualify"]),
            "modifiers": [swap.modifier(one) for one in node["modifiers"]],
        }

    def _guarded(self, merged: tree.Node, inner: tree.Node, bindings: Bindings) -> tree.Node:
        """Marks a SELECT as a security barrier, after a barrier subquery was merged into it.

        Outer conditions that could raise an error are wrapped in a CASE, so that they see only rows
        that meet the subquery's own conditions. Raises _AmbiguousNameError if hidden rows can't be
        protected in this way.
        """
        items = merged["select_list"]
        having = merged["having"] and _without_aliases(merged["having"], items)
        # DuckDB moves conditions on group and window keys into the WHERE, where they would see the
        # rows that the barrier hides.
        if merged["qualify"] or (having and self._reads_keys(having)):
            raise _AmbiguousNameError
        # No alias may shadow a name in the view, or be mistaken for the leaf's table `rows`.
        taken = {pushdown.ROWS, *(names[0].lower() for names in tree.column_names(inner))}
        if any(item["alias"].lower() in taken for item in items):
            raise _AmbiguousNameError
        where = inner["where_clause"]
        own = tree.conjuncts(where and _without_aliases(where, inner["select_list"]))
        added = tree.conjuncts(merged["where_clause"])[len(own) :]
        safe = [one for one in added if _cannot_fail(one, bindings)]
        others = [one for one in added if not _cannot_fail(one, bindings)]
        if others and any(map(barriers.is_guarded, own)):
            raise _AmbiguousNameError  # Each further guard would double the condition.
        conditions = [*own, *safe, *barriers.guarded(own, others)]
        return barriers.marked({**merged, "where_clause": tree.conjunction(conditions)})

    def _reads_keys(self, node: tree.Node) -> bool:
        """True if an expression refers to a column anywhere except inside an aggregate call."""
        if str(node.get("function_name")).lower() in self.aggregates:
            return False
        return node.get("type") == "COLUMN_REF" or any(map(self._reads_keys, tree.children(node)))

    def _filtered(
        self, node: tree.Node, inner: tree.Node, names: list[str], bindings: Bindings
    ) -> tree.Node:
        """Moves the outer SELECT's conditions on group keys into the aggregating subquery."""
        items = inner["select_list"]
        keys = self._keys(inner)
        columns = {
            name.lower(): tree.named(item, "")
            for name, item in zip(names, items, strict=True)
            if tree.identity(item) in keys
        }
        swap = _ColumnReplacer(node["from_table"]["alias"].lower(), columns, set())
        rest, below = [], tree.conjuncts(inner["where_clause"])
        for condition in tree.conjuncts(node["where_clause"]):
            try:
                moved = swap.replaced(condition)
            except _AmbiguousNameError:
                rest.append(condition)
                continue
            barred = barriers.is_marked(inner) and not _cannot_fail(moved, bindings)
            if barred or is_volatile(condition) or not any(tree.column_names(condition)):
                rest.append(condition)
            else:
                below.append(moved)
        filtered = {**inner, "where_clause": tree.conjunction(below)}
        table = node["from_table"]
        subquery = {**table["subquery"], "node": filtered}
        return {
            **node,
            "from_table": {**table, "subquery": subquery},
            "where_clause": tree.conjunction(rest),
        }

    def _keys(self, inner: tree.Node) -> set[str]:
        """Returns the group keys, in the form of :func:`aggregator.statement.tree.identity`."""
        items = inner["select_list"]
        if inner["aggregate_handling"] == "FORCE_AGGREGATES":
            functions = self.aggregates | CHANGING_ROWS
            return {tree.identity(item) for item in items if not tree.calls(item, functions)}
        found = [explicit(group, items) for group in inner["group_expressions"]]
        return {tree.identity(one) for one in found if one is not None}


@dataclass(frozen=True, slots=True)
class _ColumnReplacer:
    """Replaces the columns of a subquery by their expressions. Raises _AmbiguousNameError."""

    alias: str
    columns: Columns
    aliases: set[str]

    def replaced(self, node: tree.Node) -> tree.Node:
        """Rewrites an expression to read the subquery's table, keeping the expression's alias."""
        if node.get("type") == "COLUMN_REF":
            return tree.named(self._replacement(node), node["alias"])
        if tree.is_kind(node, "SUBQUERY", "LAMBDA", "STAR", "POSITIONAL_REFERENCE"):
            raise _AmbiguousNameError
        return tree.mapped(node, self.replaced)

    def modifier(self, node: tree.Node) -> tree.Node:
        """Rewrites an ORDER BY, LIMIT or DISTINCT. A sort term that is an alias is unchanged."""
        if node["type"] != "ORDER_MODIFIER":
            return self.replaced(node)
        if tree.orders_by_all(node):
            return node
        return {**node, "orders": [self._order(order) for order in node["orders"]]}

    def _order(self, order: tree.Node) -> tree.Node:
        term = order["expression"]
        names = term["column_names"] if term["type"] == "COLUMN_REF" else []
        if len(names) == 1 and names[0].lower() in self.aliases:
            return order
        return {**order, "expression": self.replaced(term)}

    def _replacement(self, node: tree.Node) -> tree.Node:
        names = [name.lower() for name in node["column_names"]]
        if len(names) == 2 and names[0] == self.alias and names[1] in self.columns:
            if self.alias in self.columns:
                raise _AmbiguousNameError
            return self.columns[names[1]]
        if len(names) != 1:
            raise _AmbiguousNameError
        if names[0] in self.columns:
            return self.columns[names[0]]
        if names[0] in self.aliases:
            return node
        raise _AmbiguousNameError


def _cannot_fail(condition: tree.Node, bindings: Bindings) -> bool:
    """True if a condition can't raise an error: it compares a column with literals of its type."""
    terms = index_terms.exact(condition, bindings.field_of)
    fields = [bindings.field_of(name) for name in tree.last_names(condition)]
    if terms and any(one and one.sql_type.startswith("TIMESTAMP") for one in fields):
        # An invalid timestamp string raises an error only when a row reaches this condition.
        texts = [value.strip('"') for term in terms for value in term.values_json]
        return all(_PLAIN_TIME.fullmatch(text) and spelled_time(text) for text in texts)
    return bool(terms)


def _groups_plainly(inner: tree.Node) -> bool:
    """True if a subquery has a plain GROUP BY and returns its groups as they are.

    That excludes window functions, QUALIFY, DISTINCT, ORDER BY and LIMIT.
    """
    if inner["qualify"] or inner["modifiers"] or tree.has_window(inner):
        return False
    if inner["aggregate_handling"] == "FORCE_AGGREGATES":
        return True
    groups = inner["group_expressions"]
    return bool(groups) and inner["group_sets"] == [list(range(len(groups)))]
