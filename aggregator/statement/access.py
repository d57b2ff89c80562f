"""Helpers for chains of member and index accesses, such as ``value.key[1]['key']``."""

from aggregator.statement import tree


def steps(node: tree.Node) -> tuple[tree.Node, list[tree.Node]]:
    """Splits ``value.key[1].key`` into the leftmost value and its accesses in order."""
    found: list[tree.Node] = []
    while node.get("type") in {"STRUCT_EXTRACT", "ARRAY_EXTRACT"}:
        found.append(node)
        node = node["children"][0]
    return node, found[::-1]


def key_of(step: tree.Node) -> str | None:
    """The constant key of a member access; None for an index or a computed key."""
    found = tree.literal(step["children"][1])
    return found[1] if found is not None and found[0] == "STRING" else None
