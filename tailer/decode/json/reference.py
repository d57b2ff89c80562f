"""The reference decoder, which defines the columns of each document in plain Python.

It decodes the documents that the compiled loops leave.
Only it adds paths to the key tree, repairs documents, and says why one is rejected.

No value is coerced: "5" stays a string, 1.0 stays a float, and a number that fits no numeric type
stays text with the type ``json``.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa

from alder.catalog import paths
from alder.catalog.field_types import EMPTY_LIST, arrow_type, column_name
from alder_common.records.sparse_columns import RARE_COLUMNS_MIN, Entries, is_rare, spread
from tailer.decode.json.columns import Columns
from tailer.decode.json.key_tree import KeyTree, Node
from tailer.decode.json.stored_text import stored_text
from tailer.decode.json.strict_parser import (
    Infinity,
    Members,
    Number,
    RefusedError,
    RepairableError,
    StrictParser,
    text_of,
)
from tailer.decode.model import NewPath, RowIndices


class Reference:
    """Decodes rows of one piece of input, in order. ``start`` is the index of its first row."""

    def __init__(
        self, parser: StrictParser, tree: KeyTree, documents: pa.Array, start: int, repairs: bool
    ) -> None:
        self.reasons: dict[int, str] = {}
        self.repaired: dict[int, str] = {}
        self.float_paths: dict[int, dict[str, str]] = {}
        self.first_seen: list[NewPath] = []
        self._parser = parser
        self._tree = tree
        self._documents = documents
        self._start = start
        self._repairs = repairs
        self._values: defaultdict[tuple[str, Node], dict[int, Any]] = defaultdict(dict)

    def decode(self, rows: list[int]) -> None:
        """Keeps the values of some documents, or the reasons why they are rejected."""
        root, documents = self._tree.nodes[0], self._documents
        for row in rows:
            try:
                members = self._parse(documents[row].as_py(), self._start + row)
            except RefusedError as error:
                self.reasons[self._start + row] = str(error)
                continue
            new: set[Node] = set()
            self._walk(root, members, row, new)
            if new:
                self.first_seen += (
                    NewPath(node.path, self._start + row, place)
                    for place, node in enumerate(_leaves(root, members))
                    if node in new and node
                )

    def add_to(self, columns: Columns, places: RowIndices) -> None:
        """Builds the arrays. ``places`` has the row in ``columns`` of each document."""
        rare: defaultdict[str, list[Node]] = defaultdict(list)
        named = []
        packs = columns.packs and (columns.packed or len(self._values) >= RARE_COLUMNS_MIN)
        for (tag, node), own in self._values.items():
            name = column_name(tag, node.path)
            if packs and is_rare(len(own), columns.rows) and name not in columns.ordinary:
                rare[tag].append(node)
                continue
            values = pa.array([*own.values()], arrow_type(tag))
            if len(own) < columns.rows:
                values = spread(places[[*own]], values, columns.rows)
            named.append((name, values))
        columns.add(named)
        for tag, nodes in rare.items():
            every = [self._values[tag, node] for node in nodes]
            numbers = np.arange(len(nodes)).repeat([*map(len, every)])
            entries = Entries(
                pa.array([node.path for node in nodes]).take(numbers),
                places[[row for own in every for row in own]],
                pa.array([value for own in every for value in own.values()], arrow_type(tag)),
            )
            columns.packed[tag].append(entries)

    def _parse(self, document: bytes, index: int) -> Members:
        text = self._parser.check(document)
        try:
            return self._parser.parse(text)
        except RepairableError:
            if not self._repairs:
                raise
        members = self._parser.repair(text)
        self.repaired[index] = repaired = text_of(members)
        if 'Infinity"' not in repaired:
            return members
        if declared := dict(_infinite_paths(members, "")):
            self.float_paths[index] = declared
        return self._parser.parse(repaired)

    def _walk(self, parent: Node, members: Members, row: int, new: set[Node]) -> None:
        """Keeps the values of an object, and adds the paths that have their first to ``new``."""
        for key, value in members:
            node = parent.children.get(key) or self._tree.child(parent, key)
            if node is None:
                continue
            if type(value) is Members and value:
                self._walk(node, value, row, new)
                continue
            if not node.is_seen:
                if not self._tree.admit(node):
                    continue
                node.is_seen = True
                new.add(node)
            if value is not None:
                tag, typed = ("string", value) if type(value) is str else _typed(value)
                self._values[tag, node][row] = typed


def _infinite_paths(members: Members, parent: str) -> Iterator[tuple[str, str]]:
    """Yields the paths whose infinities are floats, each with the type to declare for it."""
    for key, value in members:
        if type(value) is Members:
            yield from _infinite_paths(value, paths.child(parent, key))
        elif type(value) is Infinity:
            yield paths.child(parent, key), "float"
        elif type(value) is list and Infinity in map(type, value):
            others: list[Any] = [one for one in value if type(one) is not Infinity]
            if {Number, type(None)}.issuperset(map(type, others)) and _numbers([b"0.0", *others]):
                yield paths.child(parent, key), "list<float>"


def _leaves(parent: Node | None, members: Members) -> Iterator[Node | None]:
    """The nodes of the values of an object, in order; None for one that the key tree lacks."""
    for key, value in members:
        node = parent.children.get(key) if parent else None
        if isinstance(value, Members) and value:
            yield from _leaves(node, value)
        else:
            yield node


def _typed(value: Any) -> tuple[str, Any]:
    """The type and the value of anything but null, a string or an object with members."""
    if type(value) is Number:
        if not (digits := value.removeprefix(b"-")).isdigit():
            return ("float", real) if math.isfinite(real := float(value)) else ("json", value)
        if len(digits) > 38:
            return "json", value
        whole = int(value)
        return ("int", whole) if -(2**63) <= whole < 2**63 else ("decimal(38,0)", Decimal(whole))
    if type(value) is bool:
        return "bool", value
    if type(value) is Members:
        return "json", "{}"
    kinds = set(map(type, value)) - {type(None)}
    if not kinds:
        return EMPTY_LIST, text_of(value)
    if kinds in ({str}, {bool}):
        return "list<string>" if str in kinds else "list<bool>", value
    return (kinds == {Number} and _numbers(value)) or ("json", stored_text(value))


def _numbers(texts: list[Number | None]) -> tuple[str, Any] | None:
    """The type and the value of a list of numbers; None if any would overflow or lose digits."""
    wholes = [text for text in texts if text and text.removeprefix(b"-").isdigit()]
    if len(wholes) == len(texts) - texts.count(None):
        if any(len(text) > 20 or not -(2**63) <= int(text) < 2**63 for text in wholes):
            return None
        return "list<int>", [text and int(text) for text in texts]
    reals = [None if text is None else 0.0 if text == b"-0" else float(text) for text in texts]
    is_finite = all(math.isfinite(real or 0) for real in reals)
    return ("list<float>", reals) if is_finite and all(float(w) == int(w) for w in wholes) else None
