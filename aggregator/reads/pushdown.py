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

from aggregator.statement import memberships, tree
from aggregator.statement.aliases import unaliased
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.security import is_volatile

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

    rest: tree.Node
    conditions: Mapping[str, list[tree.Node]]


def pushed(query: tree.Node, bindings: Bindings, only_where: bool = False) -> Pushed:
    """Separates the conditions that can be pushed down from the statement.

    If ``only_where`` is true, only the WHERE terms on a single table are pushed down.
    """
    aliases = {reference.alias for reference in bindings.references}
    found: dict[str, list[tree.Node]] = {alias: [] for alias in aliases}

    def change(node: tree.Node) -> tree.Node:
        if node.get("type") == "SELECT_NODE" and node["where_clause"] and node["sample"] is None:
            rest = _rest_of_where(node, aliases, found)
            if not only_where:
                _push_of_branches(rest, kept_whole(node["from_table"], aliases), aliases, found)
            node = {**node, "where_clause": tree.conjunction(rest)}
        elif node.get("type") == "JOIN" and node["ref_type"] == "REGULAR" and not only_where:
            node = _without_terms_of_on(node, aliases, found)
        return tree.mapped(node, change)

    return Pushed(change(query), found)


def _rest_of_where(
    node: tree.Node, aliases: set[str], found: Mapping[str, list[tree.Node]]
) -> list[tree.Node]:
    """Returns the WHERE terms that can't be pushed down. The other terms are added to ``found``."""
    alone = node["from_table"]["type"] == "BASE_TABLE"
    reachable = kept_whole(node["from_table"], aliases)
    rest = []
    for condition in tree.conjuncts(node["where_clause"]):
        plain = unaliased(condition, node["select_list"]) if alone else condition
        plain = plain and memberships.without_any(plain)
        alias = only_alias(plain, aliases) if plain is not None else None
        if alone and tree.literal(condition) == ("BOOLEAN", "false"):
            alias = node["from_table"]["alias"]
        if plain is not None and alias in reachable and not is_volatile(plain):
            found[str(alias)].append(over_rows(plain))
        else:
            rest.append(condition)
    return rest


def _push_of_branches(
    conditions: list[tree.Node],
    reachable: set[str],
    aliases: set[str],
    found: Mapping[str, list[tree.Node]],
) -> None:
    """Derives single-table filters from conditions with OR, and adds them to ``found``.

    If every branch of an OR has a filter on the same table, the OR of these filters can be pushed
    down to that table.
    """
    for condition in conditions:
        if condition.get("type") != "CONJUNCTION_OR" or is_volatile(condition):
            continue
        branches = [tree.conjuncts(branch) for branch in condition["children"]]
        for alias in sorted(reachable):
            own = [
                tree.conjunction([term for term in terms if only_alias(term, aliases) == alias])
                for terms in branches
            ]
            if all(term is not None for term in own):
                found[alias].append(over_rows({**condition, "children": own}))


def _without_terms_of_on(
    join: tree.Node, aliases: set[str], found: Mapping[str, list[tree.Node]]
) -> tree.Node:
    """Returns the join without those ON terms that can be pushed down.

    The removed terms are added to ``found``.
    """
    left, right = _DROPPED_BY_ON.get(join["join_type"], (False, False))
    reachable = kept_whole(join["left"], aliases) if left else set()
    reachable |= kept_whole(join["right"], aliases) if right else set()
    rest = []
    for condition in tree.conjuncts(join["condition"]):
        alias = only_alias(condition, aliases)
        if alias in reachable and not is_volatile(condition):
            found[str(alias)].append(over_rows(condition))
        else:
            rest.append(condition)
    if join["condition"] and not rest:
        rest = [tree.constant("BOOLEAN", "true")]
    return {**join, "condition": tree.conjunction(rest)}


def only_alias(condition: tree.Node, aliases: set[str]) -> str | None:
    """The alias of the one table that an expression reads; None if it reads anything else."""
    found: set[str] = set()
    parameters = _lambda_parameters(condition)
    for part in tree.walk(condition):
        if part.get("type") in {"SUBQUERY", "STAR", "WINDOW"} or part.get("class") == "WINDOW":
            return None
        if part.get("type") == "COLUMN_REF" and part["column_names"][0].lower() not in parameters:
            names = part["column_names"]
            if len(names) != 2 or names[0] not in aliases:
                return None
            found.add(names[0])
    return found.pop() if len(found) == 1 else None


def _lambda_parameters(within: tree.Node) -> set[str]:
    return {
        names[0].lower()
        for part in tree.walk(within)
        if part.get("type") == "LAMBDA"
        for names in tree.column_names(part["lhs"])
    }


def over_rows(expression: tree.Node) -> tree.Node:
    """Rewrites an expression over one table so that it refers to the leaf's table `rows`."""

    def change(node: tree.Node) -> tree.Node:
        if node.get("type") == "COLUMN_REF" and len(node["column_names"]) == 2:
            return {**node, "column_names": node["column_names"][1:]}
        return tree.mapped(node, change)

    return change(expression)


def lone_reference(query: tree.Node, bindings: Bindings) -> Reference | None:
    """Returns the table reference of a deterministic query that reads exactly one table.

    Returns None for any other query.
    """
    if query.get("type") != "SELECT_NODE" or query["from_table"]["type"] != "BASE_TABLE":
        return None
    source = query["from_table"]
    if source["sample"] is not None or query["sample"] is not None or query["cte_map"]["map"]:
        return None
    if any(part.get("type") == "SUBQUERY" for part in tree.walk(query)):
        return None
    known = {reference.table: reference for reference in bindings.references}
    return None if is_volatile(query) else known.get(source["table_name"])


def kept_whole(node: tree.Node, aliases: set[str]) -> set[str]:
    """Returns the tables of a FROM for which a WHERE condition can be applied before the joins.

    This excludes sampled tables, and tables that an outer join fills with NULLs.
    """
    if node["type"] in {"BASE_TABLE", "SUBQUERY"} and node["alias"] in aliases:
        return {node["alias"]} if node["sample"] is None else set()
    if node["type"] != "JOIN" or node["ref_type"] == "POSITIONAL":
        return set()
    left = kept_whole(node["left"], aliases)
    right = kept_whole(node["right"], aliases)
    if node["ref_type"] == "ASOF":
        return left if node["join_type"] in {"INNER", "LEFT"} else set()
    match node["join_type"]:
        case "INNER":
            return left | right
        case "LEFT" | "SEMI" | "ANTI":
            return left
        case "RIGHT":
            return right
        case _:
            return set()
