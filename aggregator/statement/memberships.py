"""List membership tests: ``value = ANY(list)``, ``value IN list`` and ``list_contains``.

A test against a list of literals is rewritten to ``value IN (literals)``. So it uses the same
comparison rules and indexes as any other condition. DuckDB's list functions would first need a
common type for the value and the elements.
"""

from collections.abc import Sequence
from typing import Final

from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Node, NoTable, Select, Subquery

CONTAINS: Final = frozenset(
    {"contains", "list_contains", "list_has", "array_contains", "array_has"}
)
"""Functions that take a list and an element. The parser turns ``x IN list`` into ``contains``."""
LIST: Final = "list_value"
"""The function that builds a list from its arguments."""


def is_list(node: Expression) -> bool:
    """True for a list constructor such as ``[a, b]``."""
    return tree.function_name(node) == LIST


def list_of(node: Node) -> Expression | None:
    """The list that a membership test searches; None for any other expression."""
    match node:
        case Subquery("ANY", operator="="):
            return find_unnested_list(node)
        case Function(name, [listed, _]) if name in CONTAINS:
            return listed
    return None


def without_any(node: Expression) -> Expression:
    """Rewrites ``value = ANY(list)``, which is parsed as a subquery, to ``list_contains``."""
    if isinstance(node, Subquery) and node.operand and (listed := list_of(node)):
        return tree.function("list_contains", listed, node.operand)
    return node


def in_elements(node: Expression, elements: Sequence[Expression]) -> Expression | None:
    """Rewrites a list membership test to ``value IN (elements)``.

    Returns None if the test is a function such as ``list_contains`` and all elements are NULL. The
    function then returns false for a non-NULL value, and NULL for a NULL value. No IN list behaves
    like that.
    """
    if isinstance(node, Subquery) and node.operand:
        return tree.named(tree.one_of(node.operand, elements), node.alias)
    present = [element for element in elements if element != tree.NULL]
    if elements and not present:
        return None
    return tree.named(tree.one_of(tree.arguments(node)[1], present), node.alias)


def find_unnested_list(node: Node) -> Expression | None:
    """The list in ``ANY(list)``, which is parsed as ``SELECT unnest(list)``; else None."""
    match node:
        case Subquery("ANY", Select([Function("unnest", [listed, *_])], NoTable(), None)):
            return listed
    return None
