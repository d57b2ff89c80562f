"""Converts the JSON values of many paths to typed columns in one call.

A cell is the JSON text of one value. A value's type depends only on its own text, so the cells of
all rare paths can be concatenated, typed together and separated afterwards.

Each typing call has a fixed cost. With one call per path, that cost would dominate for documents
with hundreds of rare fields, for small batches, and for rows that are parsed one by one.
"""

from dataclasses import dataclass, field

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from alder.catalog.field_types import column_name
from tailer.decode.engine import Engine
from tailer.decode.json.key_tree import Node
from tailer.decode.json.typed_columns import type_cells
from tailer.decode.model import Mask, RowIndices


@dataclass(frozen=True, slots=True)
class LongCells:
    """The JSON values of several paths, collected so that one call can type them all.

    The three lists are parallel, with one entry per path. ``nodes`` has the path's node in the key
    tree, ``rows`` the indices of the rows that have a value there, and ``texts`` the JSON texts of
    those values (strings, no nulls).
    """

    nodes: list[Node] = field(default_factory=list)
    rows: list[RowIndices] = field(default_factory=list)
    texts: list[pa.Array] = field(default_factory=list)

    def add(self, node: Node, rows: RowIndices, texts: pa.Array) -> None:
        self.nodes.append(node)
        self.rows.append(rows)
        self.texts.append(texts)

    def columns(
        self, row_count: int, engine: Engine, *, null_marks: bool
    ) -> tuple[dict[str, pa.Array], Mask | None]:
        """Returns the typed columns by name, and a mask of the rows that have invalid JSON.

        Each column has ``row_count`` rows. The mask is None if all values are valid. Raises
        duckdb.Error.
        """
        if not self.nodes:
            return {}, None
        texts = pa.concat_arrays(self.texts)
        rows = np.concatenate(self.rows)
        slots = np.repeat(np.arange(len(self.nodes)), [len(piece) for piece in self.rows])
        typed = type_cells(texts, engine, null_marks=null_marks)
        columns: dict[str, pa.Array] = {}
        for tag, values in typed.columns.items():
            at = np.flatnonzero(values.is_valid().to_numpy(zero_copy_only=False))
            for group in np.split(at, np.flatnonzero(np.diff(slots[at])) + 1):
                node = self.nodes[slots[group[0]]]
                if tag == "string":
                    node.strings += len(group)
                name = column_name(tag, node.path)
                columns[name] = values.take(_places(rows[group], group, row_count))
        if typed.refused is None:
            return columns, None
        refused = np.zeros(row_count, dtype=np.bool_)
        refused[rows[typed.refused]] = True
        return columns, refused


def _places(rows: RowIndices, group: npt.NDArray[np.intp], row_count: int) -> pa.Array:
    """Builds ``take`` indices that put value ``group[i]`` in row ``rows[i]``; null elsewhere."""
    indices = np.zeros(row_count, dtype=np.int64)
    absent = np.ones(row_count, dtype=np.bool_)
    indices[rows] = group
    absent[rows] = False
    return pa.array(indices, mask=absent)
