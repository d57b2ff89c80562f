"""Keeps apart the keys of ROLLUP, CUBE and GROUPING SETS that have the same bound expression.

Two aliases or subquery columns with one definition are two keys: a grouping set can have one, while
the other is NULL. The planner and DuckDB identify a key by its expression, so such keys get
different expressions with the same value.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from aggregator.binding.scope import Column, Scope
from aggregator.statement.aliases import resolve_term
from aggregator.values.value import Value
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Select, Star


@dataclass(slots=True)
class _Copies:
    """Gives each owner of an expression its own form of it. The first keeps the original."""

    _owners: dict[Expression, list[Hashable]] = field(default_factory=dict)

    def of(self, owner: Hashable, node: Expression) -> Expression:
        owners = self._owners.setdefault(tree.identity(node), [])
        if owner not in owners:
            owners.append(owner)
        for _ in range(owners.index(owner)):
            node = tree.when(tree.TRUE, node)
        return node


def separate_columns(select: Select, scope: Scope) -> None:
    """Gives different expressions to the columns in the scope that the grouping sets read."""
    if len(select.group_sets) < 2:
        return
    terms, items = select.groups, select.items
    read = [*terms, *(resolve_term(term, items) or term for term in terms)]
    names = {part.lower() for one in read for parts in tree.column_names(one) for part in parts}
    # A `*` is not expanded yet, so a column number could mean any column.
    reads_any = bool(tree.find_all(Star, *items))
    copies = _Copies()

    def separated(column: Column) -> Column:
        if not reads_any and column.name.lower() not in names:
            return column
        return replace(column, value=column.value.moved(partial(copies.of, column.name)))

    scope.joined[:] = [replace(one, column=separated(one.column)) for one in scope.joined]
    for table in scope.tables:
        table.listed = [separated(column) for column in table.listed]


def separate_keys(keys: Sequence[Value], positions: Sequence[int | None]) -> list[Value]:
    """The keys, with different expressions for different items of the select list.

    ``positions``: the item that each key refers to, if any. The last of equal keys keeps the
    expression, because in DuckDB any other occurrence of the expression means that key.
    """
    copies, found = _Copies(), []
    for key, position in zip(reversed(keys), reversed(positions), strict=True):
        node = copies.of(position, key.node)
        found.append(key if node is key.node else Value(node, key.type))
    return found[::-1]
