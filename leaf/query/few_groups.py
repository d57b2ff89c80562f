"""Aggregates the few rows of a lookup in plain Python, which takes less than starting any engine.

The result has the final value of each group, in the types that DuckDB would give.
"""

from typing import Final

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.evaluator.select import CompiledSelect
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function
from leaf.query.prepared import InputColumns
from leaf.scan.unsupported import Unsupported

_ROWS: Final = "rows"
_STATE_IS_RESULT: Final = frozenset({"count", "count_star", "max", "min", "sum"})


class FewGroups:
    """Raises Unsupported unless the keys and arguments are columns, and the functions are simple.

    ``names`` are the input columns that :meth:`table` needs.
    """

    def __init__(self, aggregation: leaf_pb2.Aggregation, columns: InputColumns) -> None:
        items = [tree.named(_column(key.value), key.name) for key in aggregation.keys]
        groups = tree.positions(len(items))
        for call in aggregation.aggregates:
            if call.distinct or call.HasField("filter") or call.function not in _STATE_IS_RESULT:
                raise Unsupported
            arguments = (_column(call.argument),) if call.HasField("argument") else ()
            items.append(Function(call.function, arguments, alias=call.name))
        self.names: Final = sorted(tree.last_names(*items))
        inputs = pa.schema([(name, columns.reader(name).kind) for name in self.names])
        query = tree.select(items, tree.table(_ROWS), None, groups)
        try:
            self._select = CompiledSelect(query, {_ROWS: inputs})
        except ValueError as error:
            raise Unsupported from error
        self._schema = pa.schema([field.remove_metadata() for field in self._select.schema])

    def table(self, rows: pa.Table, count: int) -> pa.Table:
        """The groups of ``count`` rows. Raises Unsupported for NaN, infinities and overflows."""
        if not self.names:  # The search has only counted the rows.
            columns = [pa.array([count], pa.int64())] * len(self._schema)
        elif (groups := self._select.run([rows], {})) is not None:
            columns = groups.columns
        else:
            raise Unsupported
        return pa.Table.from_arrays(columns, schema=self._schema)


def _column(value: leaf_pb2.RowValue) -> Expression:
    if value.sql or len(value.columns) != 1:
        raise Unsupported
    return tree.column(value.columns[0])
