"""Types the values of many paths together, as one column of cells (JSON texts of values).

A value's type depends on the value alone, so the cells of all rare paths can be typed in one call
and separated afterwards. Each call has a fixed cost. With one call per path, that would be most of
the work for documents with hundreds of rare fields, for small batches and on the strict path.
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
    """Cells of several nodes. The three lists have one entry per node, and each node only once.

    ``rows`` has the indices of the rows with a value, ``texts`` their cells (string, no nulls).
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
        """Returns columns by physical name, and a mask of the rows with an invalid JSON cell.

        Each column has ``row_count`` rows. The mask is None if all cells are valid. Raises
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
    """For each row, the index of its value, null for a row without one."""
    indices = np.zeros(row_count, dtype=np.int64)
    absent = np.ones(row_count, dtype=np.bool_)
    indices[rows] = group
    absent[rows] = False
    return pa.array(indices, mask=absent)
