"""The tree of JSON keys that a decoder has seen in the documents of its collection.

The tree tracks two things. *Fields* are the paths that have columns. Paths become fields in the
order in which they are first seen, up to a limit, and stay fields. *Heat* is how often a path
occurred recently. The hot paths form the *plan*, which DuckDB extracts from whole batches. A row
with any other key is decoded in a slower way. If most rows have some of many rare paths, the
documents are *sparse*, and there is no plan. All ways give the same values, so heat affects only
the speed.
"""

import dataclasses
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from alder.catalog import paths
from alder_common.records.sparse_columns import RARE_COLUMNS_MIN, is_rare

# The share of rows above which a path becomes hot, and below which it becomes cold again. A path in
# the plan costs a few nanoseconds per row; a row with another path costs about 10 microseconds.
_HOT_SHARE: Final = 0.004
_COLD_SHARE: Final = 0.001
# Above this share of strings a path is read as text; a row with another value there is read twice.
_TEXTUAL_SHARE: Final = 0.95
_WINDOW_ROWS: Final = 8_192
# With more values at rare paths per row than this, the plan would be large and serve few rows.
_SPARSE_VALUES_MIN: Final = 0.25
# The heat of a large tree is updated after this many rows per field, so that it costs little.
_ROWS_PER_FIELD: Final = 1 / 16
# DuckDB refuses keys in one structure that differ in case only; they go to further structures.
_LAYERS_MAX: Final = 4
# A path repeats the keys of its parents, so one long key above many members would take gigabytes in
# every schema. Paths beyond the first length therefore share the second as a budget.
_SHORT_PATH_CHARACTERS_MAX: Final = 1 << 10
_LONG_PATHS_CHARACTERS_MAX: Final = 4 << 20


@dataclass(slots=True, eq=False, repr=False)
class Node:
    """One node of the key tree: a JSON key at one path in the documents.

    The flag ``field`` is true if the path has a column. The flag ``seen`` is true if this decoder
    has seen the path. ``atoms`` counts the recent values at the path, except for non-empty objects.
    ``strings`` counts the strings among those values. ``textual`` is true if nearly all of the
    values are strings. ``is_rare`` is true if few of the recent rows have a value.
    """

    key: str
    path: str
    children: "dict[str, Node]" = dataclasses.field(default_factory=dict)
    field: bool = False
    seen: bool = False
    atoms: float = 0.0
    strings: float = 0.0
    textual: bool = False
    is_rare: bool = True
    hot_atom: bool = False
    hot_object: bool = False
    plan: "Plan | None" = None

    def walk(self) -> Iterator["Node"]:
        """Yields this node and all its descendants."""
        yield self
        for child in self.children.values():
            yield from child.walk()


@dataclass(frozen=True, slots=True)
class Slot:
    """One key in the structure argument of DuckDB's ``from_json``.

    If ``inner`` is empty, the key's value is extracted whole. Otherwise the value is an object, and
    ``inner`` has the keys to extract from it.
    """

    node: Node
    inner: "dict[str, Slot]"


@dataclass(frozen=True, slots=True)
class Plan:
    """The frequent paths below one node of the key tree, as ``from_json`` structures.

    DuckDB rejects a structure with two keys that differ only in case, so there may be several
    structures (``layers``). Each path is in only one structure.
    """

    layers: list[dict[str, Slot]]


class Structure:
    """The key tree of one decoder, with its limit on the number of fields."""

    def __init__(self, fields_max: int, known_paths: Iterable[str]) -> None:
        self.root = Node("", "")
        self.overflow = False
        self.is_sparse = False
        self._fields_max = fields_max
        self._fields = self._long_characters = 0
        self._rows = self._unheeded_rows = 0.0
        for path in known_paths:
            node: Node | None = self.root
            for key in paths.split(path):
                node = self.child(node, key, is_known=True) if node else None
            if node:
                self.admit(node)

    def child(self, parent: Node, key: str, *, is_known: bool = False) -> Node | None:
        """Returns the child node for a key, and creates it if necessary.

        If a new node is needed but a limit is reached, sets ``overflow`` and returns None. A path
        that already has a column (``is_known``) may have any length.
        """
        node = parent.children.get(key)
        if node is None:
            length = len(parent.path) + len(key)
            cost = length if length > _SHORT_PATH_CHARACTERS_MAX else 0
            is_too_long = cost and self._long_characters + cost > _LONG_PATHS_CHARACTERS_MAX
            if self._fields >= self._fields_max or (is_too_long and not is_known):
                self.overflow = True
                return None
            self._long_characters += cost
            node = Node(key, paths.child(parent.path, key))
            parent.children[key] = node
        return node

    def admit(self, node: Node) -> bool:
        """Marks a path as a field, which means that the path gets a column.

        If the limit on fields is already reached, sets ``overflow`` and returns False instead.
        """
        if not node.field:
            if self._fields >= self._fields_max:
                self.overflow = True
                return False
            node.field = True
            self._fields += 1
        return True

    def observe(self, row_count: int) -> None:
        """Adds ``row_count`` to the number of rows seen, and determines which paths are frequent.

        Rebuilds the extraction plan if the frequent paths have changed.
        """
        self._rows += row_count
        self._unheeded_rows += row_count
        if self.is_sparse and self._unheeded_rows < _ROWS_PER_FIELD * self._fields:
            return
        self._unheeded_rows = 0
        rare: list[float] = []
        changed = _heat(self.root, self._rows, rare)
        self.is_sparse = (
            len(rare) >= RARE_COLUMNS_MIN and sum(rare) > _SPARSE_VALUES_MIN * self._rows
        )
        if self._rows > _WINDOW_ROWS:
            self._rows /= 2
            for node in self.root.walk():
                node.atoms /= 2
                node.strings /= 2
        if self.is_sparse:
            self.root.plan = None
        elif changed or self.root.plan is None:
            self.root.plan = make_plan(self.root)


def make_plan(node: Node) -> Plan:
    """Builds the plan that extracts the frequent paths from the objects at ``node``.

    A descendant that holds both objects and other values gets a separate plan.
    """
    layers: list[dict[str, Slot]] = []
    for chain in _hot_chains(node):
        for layer in layers:
            if _insert(layer, chain):
                break
        else:
            if len(layers) < _LAYERS_MAX:
                layers.append({})
                _insert(layers[-1], chain)
    return Plan(layers)


def _hot_chains(top: Node) -> Iterator[list[Node]]:
    for child in top.children.values():
        if not _extractable(child.key):
            continue
        child.plan = make_plan(child) if child.hot_atom and child.hot_object else None
        if child.hot_atom:
            yield [child]
        elif child.hot_object:
            for chain in _hot_chains(child):
                yield [child, *chain]


def _insert(layer: dict[str, Slot], chain: list[Node]) -> bool:
    """Adds a path to a ``from_json`` structure.

    Returns False, and adds nothing, if a key of the path differs only in case from an existing key.
    """
    level = layer
    for node in chain:
        slot = level.get(node.key.casefold())
        if slot is None:
            break
        if slot.node is not node:
            return False
        level = slot.inner
    level = layer
    for node in chain:
        level = level.setdefault(node.key.casefold(), Slot(node, {})).inner
    return True


def _extractable(key: str) -> bool:
    """Whether DuckDB can extract this key: it rejects empty keys, and truncates keys at NUL."""
    return bool(key) and "\0" not in key


def _heat(node: Node, rows: float, rare: list[float]) -> bool:
    """Updates the flags of a subtree, and adds the ``atoms`` of its rare fields to ``rare``."""
    changed = False
    hot_object = False
    for child in node.children.values():
        changed |= _heat(child, rows, rare)
        hot_object |= child.hot_atom or child.hot_object
    node.is_rare = is_rare(node.atoms, rows)
    if node.is_rare and node.atoms > 0:
        rare.append(node.atoms)
    share = _COLD_SHARE if node.hot_atom else _HOT_SHARE
    hot_atom = node.field and node.atoms > share * rows
    changed |= hot_atom != node.hot_atom or hot_object != node.hot_object
    node.hot_atom, node.hot_object = hot_atom, hot_object
    node.textual = not hot_object and node.strings > _TEXTUAL_SHARE * node.atoms
    return changed
