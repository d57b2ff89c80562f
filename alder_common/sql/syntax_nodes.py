"""Reads DuckDB's syntax trees in JSON, for programs written against release 0.2.0.

Alder itself uses :mod:`alder_common.syntax`.
"""

from collections.abc import Iterator
from typing import Any

Node = dict[str, Any]
"""A node of the syntax tree. DuckDB defines its values, hence Any."""


def walk(node: Node) -> Iterator[Node]:
    """The node and all nodes below it, without recursion."""
    waiting: list[object] = [node]
    while waiting:
        current = waiting.pop()
        if isinstance(current, dict):
            yield current
            waiting.extend(current.values())
        elif isinstance(current, list):
            waiting.extend(current)


def conjuncts(node: Node | None) -> list[Node]:
    """Splits a condition into the terms that are joined by AND."""
    if node is not None and node.get("type") == "CONJUNCTION_AND":
        return [term for child in node["children"] for term in conjuncts(child)]
    return [] if node is None else [node]
