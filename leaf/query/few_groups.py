"""Aggregates the few rows of a lookup in plain Python, which takes less than starting any engine.

The result has the final value of each group, in the types that DuckDB would give.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any, Final

import pyarrow as pa

from alder.v1 import leaf_pb2
from leaf.query.prepared import InputColumns
from leaf.scan.unsupported import Unsupported

_COUNT: Final = pa.int64()
_NUMBERS: Final = {
    pa.int64(): pa.int64(),
    pa.timestamp("us"): pa.int64(),
    pa.date32(): pa.int32(),
}
"""Times are read as numbers, because Python lacks some of their years."""
_KEYS: Final = {*_NUMBERS, pa.string(), pa.bool_()}
_SUMS: Final = {pa.int64(): pa.decimal128(38, 0), pa.float64(): pa.float64()}
_REDUCERS: Final[Mapping[str, Callable[..., Any]]] = {"sum": sum, "min": min, "max": max}


class FewGroups:
    """Raises Unsupported unless the keys and arguments are columns, and the functions are simple.

    ``names`` are the input columns that :meth:`table` needs.
    """

    def __init__(self, aggregation: leaf_pb2.Aggregation, columns: InputColumns) -> None:
        self.names: Final[list[str]] = []
        self._kinds: list[pa.DataType] = []

        def place_of(value: leaf_pb2.RowValue) -> int:
            if value.sql or len(value.columns) != 1:
                raise Unsupported
            if (name := value.columns[0]) not in self.names:
                self.names.append(name)
                self._kinds.append(columns.reader(name).kind)
            return self.names.index(name)

        self._keys = [place_of(one.value) for one in aggregation.keys]
        kinds = [self._kinds[place] for place in self._keys]
        if not _KEYS.issuperset(kinds):
            raise Unsupported
        self._calls: list[tuple[str, int | None]] = []
        for call in aggregation.aggregates:
            place = place_of(call.argument) if call.HasField("argument") else None
            self._calls.append((call.function, place))
            kinds.append(_result_type(call, None if place is None else self._kinds[place]))
        names = [one.name for own in (aggregation.keys, aggregation.aggregates) for one in own]
        self._schema = pa.schema(zip(names, kinds, strict=True))
        self._types = kinds
        self._views = [*map(_NUMBERS.get, self._kinds)]
        self._floats = [place for place, kind in enumerate(self._kinds) if kind == pa.float64()]

    def table(self, rows: pa.Table, count: int) -> pa.Table:
        """The groups of ``count`` rows. Raises Unsupported for NaN, infinities and overflows."""
        values = [*map(_listed, rows.columns, self._views, strict=True)] if self.names else []
        groups: dict[tuple[Any, ...], Any] = {} if self._keys else {(): range(count)}
        for row, key in enumerate(zip(*map(values.__getitem__, self._keys), strict=True)):
            groups.setdefault(key, []).append(row)
        if not all(math.isfinite(sum(map(abs, filter(None, values[at])))) for at in self._floats):
            raise Unsupported
        results = [[key[at] for key in groups] for at in range(len(self._keys))]
        for function, place in self._calls:
            if place is None:
                results.append([*map(len, groups.values())])
                continue
            own = values[place]
            present = ([own[at] for at in one if own[at] is not None] for one in groups.values())
            if reduce := _REDUCERS.get(function):
                results.append([reduce(one) if one else None for one in present])
            else:
                results.append([*map(len, present)])
        return pa.Table.from_arrays(
            [*map(pa.array, results, self._types, strict=True)], schema=self._schema
        )


def _listed(column: pa.ChunkedArray, view: pa.DataType | None) -> list[Any]:
    return [one for own in column.chunks for one in (own.view(view) if view else own).to_pylist()]


def _result_type(call: leaf_pb2.AggregateCall, argument: pa.DataType | None) -> pa.DataType:
    if call.distinct or call.HasField("filter"):
        raise Unsupported
    if call.function == "count_star" or (call.function == "count" and argument in _KEYS | {*_SUMS}):
        return _COUNT
    if call.function == "sum" and argument in _SUMS:
        return _SUMS[argument]
    if call.function in ("min", "max") and (argument in _NUMBERS or argument in _SUMS):
        return argument
    raise Unsupported
