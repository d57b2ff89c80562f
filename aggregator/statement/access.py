"""Member and index accesses, such as ``value.key[1]['key']``."""

from collections.abc import Sequence

from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Node


def steps(node: Expression) -> tuple[Expression, list[Expression]]:
    """Splits ``value.key[1].key`` into the leftmost value and its keys and indexes in order."""
    keys: list[Expression] = []
    while operands := tree.operands(node, "MEMBER", "INDEX"):
        node, key = operands
        keys.append(key)
    return node, keys[::-1]


def leading_keys(keys: Sequence[Expression]) -> list[str]:
    """The names of the members before the first index or computed key."""
    texts = [*map(tree.string_value, keys), None]
    return [*map(str, texts[: texts.index(None)])]


class MemberRead(Expression, frozen=True):
    """The member column ``name`` of an element of a stored list."""

    element: Expression
    name: str

    def lower(self) -> Node:
        return tree.function("struct_extract", self.element, tree.string(self.name))
