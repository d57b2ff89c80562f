"""The tree of JSON keys that a decoder has seen in the documents of its collection.

*Fields* are the paths that have columns. Paths become fields in the order in which they are first
seen, up to a limit, and stay fields.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from alder.catalog import paths

# A path repeats the keys of its parents, so one long key above many members would take gigabytes in
# every schema. Paths beyond the first length therefore share the second as a budget.
_SHORT_PATH_CHARACTERS_MAX: Final = 1 << 10
_LONG_PATHS_CHARACTERS_MAX: Final = 4 << 20


@dataclass(slots=True, eq=False, repr=False)
class Node:
    """A JSON key at one path. ``number`` and ``parent`` are indexes into ``KeyTree.nodes``.

    ``is_field``: the path has a column. ``is_seen``: this decoder has also seen a value there.
    """

    number: int
    parent: int
    key: str
    path: str
    children: dict[str, Node] = field(default_factory=dict)
    is_field: bool = False
    is_seen: bool = False


class KeyTree:
    """The key tree of one decoder. ``overflow`` is set when a limit keeps a path from a column.

    ``changed`` collects the nodes that are new or have new flags, for the scanner's copy.
    """

    def __init__(self, fields_max: int, known_paths: Iterable[str]) -> None:
        self.nodes = [Node(0, 0, "", "")]
        self.changed = {self.nodes[0]: None}
        self.overflow = False
        self._free = fields_max
        self._long_characters = 0
        for path in known_paths:
            node: Node | None = self.nodes[0]
            for key in paths.split(path):
                node = self.child(node, key, is_known=True) if node else None
            if node:
                self.admit(node)

    @property
    def is_full(self) -> bool:
        """True if no further path can become a field."""
        return self._free <= 0

    def child(self, parent: Node, key: str, *, is_known: bool = False) -> Node | None:
        """The node of a key, which is created if necessary; None if a limit forbids that.

        A path that already has a column (``is_known``) may have any length.
        """
        node = parent.children.get(key)
        if node is None:
            length = len(parent.path) + len(key)
            cost = length if length > _SHORT_PATH_CHARACTERS_MAX else 0
            is_too_long = cost and self._long_characters + cost > _LONG_PATHS_CHARACTERS_MAX
            if self.is_full or (is_too_long and not is_known):
                self.overflow = True
                return None
            self._long_characters += cost
            node = Node(len(self.nodes), parent.number, key, paths.child(parent.path, key))
            parent.children[key], self.changed[node] = node, None
            self.nodes.append(node)
        return node

    def admit(self, node: Node) -> bool:
        """Makes a path a field. False if the limit on fields forbids that."""
        if not node.is_field:
            if self.is_full:
                self.overflow = True
                return False
            node.is_field = True
            self._free -= 1
        self.changed[node] = None
        return True
