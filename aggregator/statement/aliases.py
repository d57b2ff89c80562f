"""Replaces aliases and column numbers with the expressions of the select list."""

from typing import Final

from aggregator.statement import tree

_ALIAS_DEPTH_MAX: Final = 16


class _TooDeep(Exception):
    """Raised if a chain of aliases, each referring to the next, is too long."""


def explicit(term: tree.Node, items: list[tree.Node]) -> tree.Node | None:
    """Replaces the column number or aliases in a GROUP BY or ORDER BY term with expressions.

    Returns None if the term refers to no single expression, as with a column number that is out of
    range, or `*`.
    """
    found = tree.literal(term)
    if found is not None and found[0] == "INTEGER":
        position = int(found[1])
        item = items[position - 1] if 1 <= position <= len(items) else None
        return unaliased(item, items) if item is not None and item["type"] != "STAR" else None
    return None if term.get("type") == "STAR" else unaliased(term, items)


def unaliased(node: tree.Node, items: list[tree.Node]) -> tree.Node | None:
    """Replaces the select-list aliases in an expression with the expressions that they stand for.

    Returns None if aliases refer to other aliases too deeply. Lambda bodies are unchanged, because
    a lambda parameter may have the same name as an alias.
    """
    try:
        return _unaliased(node, items, _ALIAS_DEPTH_MAX)
    except _TooDeep:
        return None


def _unaliased(node: tree.Node, items: list[tree.Node], depth: int) -> tree.Node:
    if node.get("type") == "LAMBDA":
        return node
    if node.get("type") == "COLUMN_REF" and len(node["column_names"]) == 1:
        name = node["column_names"][0].lower()
        for item in items:
            if item["alias"].lower() == name:
                if depth == 0:
                    raise _TooDeep
                return tree.named(_unaliased(tree.named(item, ""), items, depth - 1), "")
    return tree.mapped(node, lambda child: _unaliased(child, items, depth))
