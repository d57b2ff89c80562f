"""The aggregation of a lookup, which the compiled search computes as it finds the rows.

Keys are stored columns, or steps of a number or a time. Aggregates are counts, sums, averages and
extremes of stored columns (:mod:`leaf.compiled.group_source`). The result has the states that
DuckDB would export, with one row for each group.
"""

from array import array
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from leaf.compiled import group_source as loop
from leaf.compiled.page_loops import zeros
from leaf.kernels.aggregation import OmittedGroups
from leaf.kernels.states import State, state_of
from leaf.kernels.top_groups import best_groups, ordering_values, worst_of
from leaf.query.key_steps import KeyStep, find_key_step
from leaf.query.prepared import InputColumns
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import number_of

Words = NDArray[np.int64]
_INTEGERS: Final = pa.int64(), pa.timestamp("us"), pa.date32()
_KEY_TYPES: Final = *_INTEGERS, pa.bool_(), pa.string()
_EXACT_SUM: Final = pa.decimal128(38, 0)
_FUNCTIONS: Final = {
    **{("count", kind): loop.COUNT_NUMBERS for kind in (*_INTEGERS, pa.bool_(), pa.float64())},
    ("count", pa.string()): loop.COUNT_STRINGS,
    **{(name, pa.int64()): loop.SUM_INTEGERS for name in ("sum", "avg")},
    **{(name, pa.float64()): loop.SUM_FLOATS for name in ("sum", "avg")},
    **{("min", kind): loop.MIN_INTEGER for kind in _INTEGERS},
    **{("max", kind): loop.MAX_INTEGER for kind in _INTEGERS},
    ("min", pa.float64()): loop.MIN_FLOAT,
    ("max", pa.float64()): loop.MAX_FLOAT,
}
_FLOAT_FUNCTIONS: Final = loop.SUM_FLOATS, loop.MIN_FLOAT, loop.MAX_FLOAT
_GROUPS_FEW: Final = 64
"""Sending so many groups costs less than choosing the first ones."""


class _Key(NamedTuple):
    kind: pa.DataType
    step: KeyStep | None


class _Call(NamedTuple):
    state: State
    function: int


class SearchGroups:
    """Thread-safe. Raises Unsupported for an aggregation that needs the kernels or DuckDB.

    ``words`` describe it to the loop.
    """

    def __init__(self, fragment: leaf_pb2.Fragment, columns: InputColumns) -> None:
        wanted = fragment.aggregation
        keys, calls = len(wanted.keys), len(wanted.aggregates)
        if keys > loop.KEYS_MAX or calls > loop.CALLS_MAX or not keys + calls:
            raise Unsupported
        self._columns, self._group_words = columns, keys + 1 + calls * loop.STATE_WORDS
        self.words: Final = zeros(loop.HEAD_WORDS)
        self.words[loop.KEYS], self.words[loop.CALLS] = keys, calls
        self.words[loop.GROUP_WORDS] = self._group_words
        self._keys = [self._add_key(key.value, fragment.time_zone) for key in wanted.keys]
        self._calls = [*map(self._add_call, wanted.aggregates)]
        self.has_strings: Final = any(key.kind == pa.string() for key in self._keys)
        names = [key.name for key in wanted.keys] + [call.name for call in wanted.aggregates]
        kinds = [key.kind for key in self._keys] + [call.state.kind for call in self._calls]
        self._schema = pa.schema(zip(names, kinds, strict=True))
        top, self._ordering = wanted.top, None
        if wanted.HasField("top") and not (top.sql or top.with_null_keys):
            self._ordering, self._descending = names.index(top.columns[0]) - keys, top.descending

    def _add_input(self, function: int, *sources: str) -> array[int]:
        words = zeros(loop.INPUT_WORDS)
        words[loop.FUNCTION] = function
        for at, source in enumerate(sources, loop.SOURCE):
            words[at] = number_of(source)
        return words

    def _add_key(self, value: leaf_pb2.RowValue, zone: str) -> _Key:
        column = self._columns.reader(value.columns[0])
        if len(value.columns) > 1 or not column.stored or column.kind not in _KEY_TYPES:
            raise Unsupported
        step = find_key_step(value.sql, column.kind, zone) if value.sql else None
        function = loop.STRING if column.kind == pa.string() else loop.NUMBER
        words = self._add_input(function, column.stored)
        if step:
            words[loop.FUNCTION] = loop.FLOORED if step.is_floored else loop.TRUNCATED
            words[loop.STEP], words[loop.ORIGIN] = step.width, step.origin
        self.words.extend(words)
        return _Key(step.kind if step else column.kind, step)

    def _add_call(self, call: leaf_pb2.AggregateCall) -> _Call:
        if call.distinct or call.HasField("filter") or call.argument.sql:
            raise Unsupported
        if call.function == "count_star":
            self.words.extend(self._add_input(loop.COUNT_ROWS))
            return _Call(state_of(call.function, pa.int64()), loop.COUNT_ROWS)
        column = self._columns.reader(call.argument.columns[0])
        is_mixed = [name.partition(":")[0] for name in column.needed] == ["float", "int"]
        function = _FUNCTIONS.get((call.function, column.kind))
        if function is None or not (column.stored or is_mixed):
            raise Unsupported
        self.words.extend(self._add_input(function, *column.needed))
        return _Call(state_of(call.function, _state_type(call.function, column.kind)), function)

    def table(
        self, head: array[int], memory: Words, first: int | None
    ) -> tuple[pa.Table, OmittedGroups | None]:
        """The groups of a finished search: all, or at least the ``first`` ones of a top-N.

        Raises Unsupported for NaN, infinities and times that are out of range.
        """
        size = self._group_words
        groups = memory[loop.TABLE : loop.TABLE + head[loop.GROUPS] * size].reshape(-1, size)
        if not (self._keys or len(groups)):
            groups = np.zeros((1, size), np.int64)
        omitted = None
        if first and self._ordering is not None and len(groups) > max(first, _GROUPS_FEW):
            order = ordering_values(self._state_column(self._ordering, groups.T))
            top = leaf_pb2.TopGroups(rows=first, descending=self._descending)
            if (best := best_groups(top, None, order)) is not None and len(best) < len(groups):
                groups, omitted = groups[best], OmittedGroups(worst_of(order, self._descending))
        words = groups.T.copy()  # The next search reuses the memory.
        strings = _strings_of(memory, head[loop.STRINGS]) if self.has_strings else None
        arrays = [self._key_column(at, words, strings) for at in range(len(self._keys))]
        arrays += [self._state_column(at, words) for at in range(len(self._calls))]
        return pa.Table.from_arrays(arrays, schema=self._schema), omitted

    def _key_column(self, number: int, words: Words, strings: pa.Array | None) -> pa.Array:
        (kind, step), values = self._keys[number], words[number]
        nulls = words[len(self._keys)]
        is_null = (nulls >> number & 1).astype(np.bool_) if nulls.any() else None
        if strings is not None and kind == pa.string():
            return strings.take(pa.array(values, mask=is_null)).cast(kind)
        if step:
            values = step.values_of(values)
        if kind == pa.bool_():
            return pa.array(values.astype(np.bool_), mask=is_null)
        return pa.array(values.astype(f"i{kind.byte_width}", copy=False), mask=is_null).view(kind)

    def _state_column(self, number: int, words: Words) -> pa.Array:
        state, function = self._calls[number]
        first = len(self._keys) + 1 + number * loop.STATE_WORDS
        slots = [*words[first : first + loop.STATE_WORDS]]
        if function in _FLOAT_FUNCTIONS:
            slots[1] = slots[1].view(np.float64)
            if not np.isfinite(slots[1]).all():
                raise Unsupported
        return state.column(slots)


def _state_type(function: str, argument: pa.DataType) -> pa.DataType:
    if function in ("count", "min", "max"):
        return pa.int64() if function == "count" else argument
    total = _EXACT_SUM if argument == pa.int64() else argument
    return total if function == "sum" else pa.struct([("count", pa.uint64()), ("value", total)])


def _strings_of(memory: Words, count: int) -> pa.Array:
    """The strings of a search, in its memory."""
    offsets, text = memory[loop.STRING_OFFSETS :], memory[loop.TEXT :]
    return pa.Array.from_buffers(
        pa.large_string(), count, [None, pa.py_buffer(offsets), pa.py_buffer(text)]
    )
