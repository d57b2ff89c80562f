"""Decodes JSON documents one by one in Python, and learns their keys.

Only this way of decoding can find a new path. The faster ones accept only rows whose paths are all
known.
"""

from collections.abc import Iterator

import duckdb
import numpy as np
import pyarrow as pa

from tailer.decode.engine import Engine
from tailer.decode.json.cells import LongCells
from tailer.decode.json.key_tree import Node, Structure
from tailer.decode.json.strict_parser import (
    Members,
    RefusedError,
    RepairableError,
    StrictParser,
    text_of,
)
from tailer.decode.json.texts import text_type
from tailer.decode.json.typed_columns import type_cells
from tailer.decode.model import NewPath, RowIndices
from tailer.decode.parts import NOTHING, Part, interleave


class StrictRows:
    """Decodes chosen rows of one batch, ``values``, and adds the invalid ones to ``refused``.

    ``count`` is the number of rows so far, ``first_seen`` has their new paths, and ``repaired`` the
    new text of each row that was repaired.
    """

    def __init__(
        self,
        parser: StrictParser,
        structure: Structure,
        engine: Engine,
        values: pa.Array,
        refused: dict[int, str],
        repairs: bool,
    ) -> None:
        self._parser = parser
        self._structure = structure
        self._engine = engine
        self._values = values
        self._refused = refused
        self._repairs = repairs
        self.count = 0
        self.first_seen: list[NewPath] = []
        self.repaired: dict[int, str] = {}

    def decode(self, rows: RowIndices) -> Part:
        """Returns the columns of the valid ones among these rows."""
        if not len(rows):
            return NOTHING
        self.count += len(rows)
        found = _Cells()
        good: list[int] = []
        documents = self._values.take(rows).cast(text_type(self._values)).to_pylist()
        for row, document in zip(rows.tolist(), documents, strict=True):
            try:
                members = self._parse(document, row)
            except RefusedError as error:
                self._refused[row] = str(error)
                continue
            new = self._walk(self._structure.root, members, len(good), found)
            if new:
                places = enumerate(_paths(self._structure.root, members))
                self.first_seen += (NewPath(path, row, at) for at, path in places if path in new)
            good.append(row)
        self._structure.observe(len(rows))
        return self._columns_of(np.asarray(good, dtype=np.int64), found.collected())

    def _parse(self, document: str, row: int) -> Members:
        try:
            return self._parser.parse(document)
        except RepairableError:
            if not self._repairs:
                raise
        members = self._parser.repair(document)
        self.repaired[row] = text_of(members)
        return members

    def _walk(self, parent: Node, members: Members, place: int, found: "_Cells") -> set[str]:
        """Adds the values of a JSON object to ``found``, and returns the paths that are new."""
        new: set[str] = set()
        for key, value in members:
            node = self._structure.child(parent, key)
            if node is None:
                continue
            if isinstance(value, Members) and value:
                new |= self._walk(node, value, place, found)
            elif self._structure.admit(node):
                node.atoms += 1
                if not node.seen:
                    node.seen = True
                    new.add(node.path)
                if value is not None:
                    found.add(place, node, text_of(value))
        return new

    def _columns_of(self, rows: RowIndices, cells: LongCells) -> Part:
        """Converts the JSON texts of all paths to typed columns in one step.

        If DuckDB fails, the rows are bisected to find the bad row, which is refused.
        """
        try:
            typed = type_cells(cells.texts, self._engine, null_marks=False)
            return Part(rows, cells.columns(typed, len(rows), self._structure.is_sparse))
        except duckdb.Error as error:
            self._engine.reset()
            if len(rows) == 1:
                self._refused[int(rows[0])] = f"DuckDB cannot read it: {str(error).splitlines()[0]}"
                return NOTHING
        half = len(rows) // 2
        nodes, slots, places, values = cells
        at = int(places.searchsorted(half))
        first = LongCells(nodes, slots[:at], places[:at], values[:at])
        second = LongCells(nodes, slots[at:], places[at:] - half, values[at:])
        return interleave(
            [
                self._columns_of(rows[:half], first),
                self._columns_of(rows[half:], second),
            ]
        )


class _Cells:
    """Collects the values of documents that are parsed row by row."""

    def __init__(self) -> None:
        self._nodes: dict[Node, int] = {}
        self._slots: list[int] = []
        self._rows: list[int] = []
        self._texts: list[str] = []

    def add(self, row: int, node: Node, text: str) -> None:
        self._slots.append(self._nodes.setdefault(node, len(self._nodes)))
        self._rows.append(row)
        self._texts.append(text)

    def collected(self) -> LongCells:
        slots, rows = np.asarray(self._slots, np.int64), np.asarray(self._rows, np.int64)
        return LongCells(list(self._nodes), slots, rows, pa.array(self._texts, pa.string()))


def _paths(parent: Node | None, members: Members) -> Iterator[str | None]:
    """The paths of the values of an object, in order; None for one that the key tree lacks."""
    for key, value in members:
        node = parent.children.get(key) if parent else None
        if isinstance(value, Members) and value:
            yield from _paths(node, value)
        else:
            yield node.path if node else None
