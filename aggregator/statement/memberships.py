"""List membership tests: ``value = ANY(list)``, ``value IN list`` and ``list_contains``.

A test against a list of literals is rewritten to ``value IN (literals)``. So it uses the same
comparison rules and indexes as any other condition. DuckDB's list functions would first need a
common type for the value and the elements.
"""

from typing import Final

from aggregator.statement import tree

CONTAINS: Final = frozenset(
    {"contains", "list_contains", "list_has", "array_contains", "array_has"}
)
"""Functions that take a list and an element. The parser turns ``x IN list`` into ``contains``."""
LIST: Final = "list_value"
"""The function that builds a list from its arguments."""
_NULL: Final = ("NULL_LITERAL", "")


def is_list(node: tree.Node) -> bool:
    """True for a list constructor such as ``[a, b]``."""
    return node.get("function_name") == LIST


def list_of(node: tree.Node) -> tree.Node | None:
    """The list that a membership test searches; None for any other expression."""
    if _is_any(node):
        return unnested(node)
    return tree.arguments(node)[0] if _is_contains(node) else None


def without_any(node: tree.Node) -> tree.Node:
    """Rewrites ``value = ANY(list)``, which is parsed as a subquery, to ``list_contains``."""
    listed = unnested(node) if _is_any(node) else None
    return node if listed is None else tree.function("list_contains", listed, node["child"])


def in_elements(node: tree.Node, elements: list[tree.Node]) -> tree.Node | None:
    """Rewrites a list membership test to ``value IN (elements)``.

    Returns None if the test is a function such as ``list_contains`` and all elements are NULL. The
    function then returns false for a non-NULL value, and NULL for a NULL value. No IN list behaves
    like that.
    """
    if _is_any(node):
        return tree.named(tree.one_of(node["child"], elements), node["alias"])
    present = [one for one in elements if tree.literal(one) != _NULL]
    if elements and not present:
        return None
    return tree.named(tree.one_of(tree.arguments(node)[1], present), node["alias"])


def _is_any(node: tree.Node) -> bool:
    return node.get("subquery_type") == "ANY" and node["comparison_type"] == "COMPARE_EQUAL"


def _is_contains(node: tree.Node) -> bool:
    name = str(node.get("function_name", "")).lower()
    return name in CONTAINS and len(tree.arguments(node)) == 2


def unnested(node: tree.Node) -> tree.Node | None:
    """The list in ``ANY(list)``, which is parsed as ``SELECT unnest(list)``; else None."""
    query = node["subquery"]["node"]
    items = query.get("select_list", [])
    if len(items) != 1 or items[0].get("function_name") != "unnest":
        return None
    if query["from_table"]["type"] != "EMPTY" or query["where_clause"] is not None:
        return None
    listed: tree.Node = tree.arguments(items[0])[0]
    return listed
