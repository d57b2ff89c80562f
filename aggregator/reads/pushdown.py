"""Predicate pushdown: finds the conditions that leaves can apply while they read a table.

A condition can be pushed down if it reads only that table, is deterministic, and no row that fails
it can affect the result. So the condition must be in one of two places. One is the WHERE of the
SELECT that reads the table, provided that no outer join fills the table's columns with NULLs. The
other is the ON of a join that drops unmatched rows of that table. The statement then no longer
needs the condition. If an OR reads several tables, the conditions that all its branches put on one
table are pushed down, and the OR also stays in the statement.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from aggregator.statement import memberships
from aggregator.statement.aliases import expand_aliases
from aggregator.statement.scope import CLOCK_COLUMNS, Bindings, Reference
from aggregator.statement.security import is_volatile
from aggregator.values.coercions import can_repeat
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    DerivedTable,
    Expression,
    Join,
    Lambda,
    Node,
    Or,
    Query,
    Select,
    Star,
    Subquery,
    TableRef,
    Window,
)

ROWS = "rows"
_DROPPED_BY_ON: Final[Mapping[str, tuple[bool, bool]]] = {
    "INNER": (True, True),
    "LEFT": (False, True),
    "RIGHT": (True, False),
    "SEMI": (True, True),
    "ANTI": (False, True),
}
"""For each join type, whether its ON can drop rows of the left table and of the right table."""


@dataclass(frozen=True, slots=True)
class Pushed:
    """A statement without its pushed-down conditions, and those conditions by table alias.

    The conditions refer to the leaf's table `rows`.
    """

    rest: Query
    conditions: Mapping[str, list[Expression]]


def push_down_conditions(query: Query, bindings: Bindings, only_where: bool = False) -> Pushed:
    """Separates the conditions that can be pushed down from the statement.

    If ``only_where`` is true, only the WHERE terms on a single table are pushed down.
    """
    aliases = {reference.alias for reference in bindings.references}
    found: dict[str, list[Expression]] = {alias: [] for alias in aliases}

    def change(node: Node) -> Node:
        if isinstance(node, Select) and node.where and node.sample is None:
            rest = _rest_of_where(node, aliases, found)
            if not only_where:
                _push_of_branches(rest, kept_whole(node.source, aliases), aliases, found)
            node = node.replace(where=tree.conjunction(rest))
        elif isinstance(node, Join) and node.form == "REGULAR" and not only_where:
            node = _without_terms_of_on(node, aliases, found)
        return tree.map_children(node, change)

    return Pushed(tree.replace_outermost(query, Node, change), found)


def _rest_of_where(
    node: Select, aliases: set[str], found: Mapping[str, list[Expression]]
) -> list[Expression]:
    """Returns the WHERE terms that can't be pushed down. The other terms are added to ``found``."""
    alone = isinstance(node.source, BaseTable)
    reachable = kept_whole(node.source, aliases)
    rest = []
    for condition in tree.conjuncts(node.where):
        plain = expand_aliases(condition, node.items) if alone else condition
        plain = plain and memberships.without_any(plain)
        alias = only_alias(plain, aliases) if plain is not None else None
        if alone and condition == tree.FALSE:
            alias = node.source.alias
        if plain is not None and alias in reachable and not is_volatile(plain):
            found[str(alias)].append(over_rows(plain))
        else:
            rest.append(condition)
    return rest


def _push_of_branches(
    conditions: list[Expression],
    reachable: set[str],
    aliases: set[str],
    found: Mapping[str, list[Expression]],
) -> None:
    """Derives single-table filters from conditions with OR, and adds them to ``found``.

    If every branch of an OR has a filter on the same table, the OR of these filters can be pushed
    down to that table.
    """
    for condition in conditions:
        if not isinstance(condition, Or) or is_volatile(condition):
            continue
        branches = [tree.conjuncts(branch) for branch in condition.operands]
        for alias in sorted(reachable):
            own = [
                tree.conjunction([term for term in terms if only_alias(term, aliases) == alias])
                for terms in branches
            ]
            if all(own):
                found[alias].append(over_rows(condition.replace(operands=tuple(filter(None, own)))))


def _without_terms_of_on(
    join: Join, aliases: set[str], found: Mapping[str, list[Expression]]
) -> Join:
    """Returns the join without those ON terms that can be pushed down.

    The removed terms are added to ``found``.
    """
    left, right = _DROPPED_BY_ON.get(join.kind, (False, False))
    reachable = kept_whole(join.left, aliases) if left else set()
    reachable |= kept_whole(join.right, aliases) if right else set()
    rest = []
    for condition in tree.conjuncts(join.condition):
        alias = only_alias(condition, aliases)
        if alias in reachable and not is_volatile(condition):
            found[str(alias)].append(over_rows(condition))
        else:
            rest.append(condition)
    if join.condition and not rest:
        rest = [tree.TRUE]
    return join.replace(condition=tree.conjunction(rest))


def only_alias(condition: Expression, aliases: set[str]) -> str | None:
    """The alias of the one table that an expression reads; None if it reads anything else."""
    parts = tree.walk(condition)
    if not {Subquery, Star, Window}.isdisjoint(map(type, parts)):
        return None
    heads = [part.head for part in parts if isinstance(part, Lambda)]
    parameters = {names[0].lower() for head in heads for names in tree.column_names(head)}
    of_no_table = parameters | CLOCK_COLUMNS
    tables = {
        part.names[0] if len(part.names) == 2 else ""
        for part in parts
        if isinstance(part, ColumnRef) and part.names[0].lower() not in of_no_table
    }
    return tables.pop() if len(tables) == 1 and tables <= aliases else None


def over_rows[E: Expression](expression: E) -> E:
    """Rewrites an expression over one table so that it refers to the leaf's table `rows`."""

    def unqualify(column: ColumnRef) -> ColumnRef:
        return ColumnRef(column.names[1:], alias=column.alias) if len(column.names) == 2 else column

    return tree.replace_outermost(expression, ColumnRef, unqualify)


def lone_reference(query: Node, bindings: Bindings) -> Reference | None:
    """Returns the table reference of a deterministic query that reads exactly one table.

    Returns None for any other query.
    """
    if not isinstance(query, Select) or not isinstance(source := query.source, BaseTable):
        return None
    if source.sample or query.sample or query.ctes or not can_repeat(query):
        return None
    return next((one for one in bindings.references if one.table == source.name), None)


def kept_whole(node: TableRef, aliases: set[str]) -> set[str]:
    """Returns the tables of a FROM for which a WHERE condition can be applied before the joins.

    This excludes sampled tables, and tables that an outer join fills with NULLs.
    """
    if isinstance(node, BaseTable | DerivedTable) and node.alias in aliases:
        return {node.alias} if node.sample is None else set()
    if not isinstance(node, Join) or node.form == "POSITIONAL":
        return set()
    left = kept_whole(node.left, aliases)
    right = kept_whole(node.right, aliases)
    if node.form == "ASOF":
        return left if node.kind in {"INNER", "LEFT"} else set()
    match node.kind:
        case "INNER":
            return left | right
        case "LEFT" | "SEMI" | "ANTI":
            return left
        case "RIGHT":
            return right
        case _:
            return set()
