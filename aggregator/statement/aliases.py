"""Replaces aliases and column numbers with the expressions of the select list."""

from collections.abc import Sequence
from typing import Final

from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef, Constant, Expression, Lambda, Star

_ALIAS_DEPTH_MAX: Final = 16


class _TooDeep(Exception):
    """Raised if a chain of aliases, each referring to the next, is too long."""


def resolve_term(term: Expression, items: Sequence[Expression]) -> Expression | None:
    """Replaces the column number or aliases in a GROUP BY or ORDER BY term with expressions.

    Returns None if the term refers to no single expression, as with a column number that is out of
    range, or `*`.
    """
    if isinstance(term, Constant) and term.kind == "INTEGER":
        if not 1 <= int(term.text) <= len(items):
            return None
        term = items[int(term.text) - 1]
    return None if isinstance(term, Star) else expand_aliases(term, items)


def expand_aliases(node: Expression, items: Sequence[Expression]) -> Expression | None:
    """Replaces the select-list aliases in an expression with the expressions that they stand for.

    Returns None if aliases refer to other aliases too deeply. Lambda bodies are unchanged, because
    a lambda parameter may have the same name as an alias.
    """
    try:
        return _expand_aliases(node, items, _ALIAS_DEPTH_MAX)
    except _TooDeep:
        return None


def _expand_aliases(node: Expression, items: Sequence[Expression], depth: int) -> Expression:
    if isinstance(node, Lambda):
        return node
    if isinstance(node, ColumnRef) and len(node.names) == 1:
        for item in items:
            if item.alias.lower() == node.names[0].lower():
                if depth == 0:
                    raise _TooDeep
                return _expand_aliases(tree.named(item, ""), items, depth - 1)
    return tree.map_operands(node, lambda child: _expand_aliases(child, items, depth))
