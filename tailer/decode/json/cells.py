"""Converts the JSON values of many paths to typed columns in one call.

A cell is the JSON text of one value. A value's type depends only on its own text, so the cells of
all rare paths can be concatenated, typed together and separated afterwards.

Each typing call has a fixed cost. With one call per path, that cost would dominate for documents
with hundreds of rare fields, for small batches, and for rows that are parsed one by one.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from alder.arrow_take import take_rows
from alder.catalog.field_types import column_name
from alder_common.arrays.buffers import validity
from alder_common.arrays.json_tokens import stable_order
from alder_common.records.sparse_columns import Entries, packed_column, packed_name, spread
from tailer.decode.json.key_tree import Node
from tailer.decode.json.typed_columns import Typed
from tailer.decode.model import Mask, RowIndices


class LongCells(NamedTuple):
    """The JSON values of several paths.

    The value ``texts[i]`` is in the row ``rows[i]``, at the path of the node ``nodes[slots[i]]``.
    """

    nodes: Sequence[Node]
    slots: RowIndices
    rows: RowIndices
    texts: pa.Array

    @classmethod
    def of_columns(cls, columns: Sequence[tuple[Node, pa.Array]]) -> "LongCells":
        """Concatenates the values of at least one column of cells."""
        rows = [np.flatnonzero(validity(column)) for _, column in columns]
        return cls(
            [node for node, _ in columns],
            np.arange(len(rows)).repeat(list(map(len, rows))),
            np.concatenate(rows),
            pa.concat_arrays([column.drop_null() for _, column in columns]),
        )

    def columns(
        self, typed: Typed, row_count: int, packs: bool, kept: Mask | bool = True
    ) -> dict[str, pa.Array]:
        """Separates the typed values that are ``kept`` by path. ``packs``: rare ones are packed."""
        columns: dict[str, pa.Array] = {}
        is_packed = np.fromiter((packs and node.is_rare for node in self.nodes), np.bool_)
        paths = pa.array([node.path for node in self.nodes]) if is_packed.any() else None
        for tag, values in typed.columns.items():
            at = np.flatnonzero(validity(values) & kept)
            if tag == "string":
                counts = np.bincount(self.slots[at]).tolist()
                for node, count in zip(self.nodes, counts, strict=False):
                    node.strings += count
            if paths is not None and len(rare := at[is_packed[self.slots[at]]]):
                entries = Entries(
                    take_rows(paths, self.slots[rare]), self.rows[rare], values.take(rare)
                )
                columns[packed_name(tag)] = packed_column(tag, entries, row_count)
                at = at[~is_packed[self.slots[at]]]
            at = at[stable_order(self.slots[at])]
            for own in np.split(at, np.flatnonzero(np.diff(self.slots[at])) + 1) if len(at) else ():
                name = column_name(tag, self.nodes[self.slots[own[0]]].path)
                columns[name] = spread(self.rows[own], values, row_count, own)
        return columns
