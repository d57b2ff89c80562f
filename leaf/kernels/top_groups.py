"""ORDER BY and LIMIT on groups: finds those that can be among the first ones.

Fewer groups are then read, sent and sorted. Groups equal to the last one all stay, so that the
aggregator may break ties as it likes. If an expression orders the groups, the engine evaluates it
here, and its values are sent with them.

With several leaves, each has only a part of every group. The aggregator compares what they sent,
and asks again for the groups that it still needs (:class:`RequestedGroups`).
"""

from collections.abc import Container
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import quote
from alder.conversion.arrow_ipc import from_bytes
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array
from leaf.engine.projection import TABLE, engine_names
from leaf.format.sorting import nth_value
from leaf.kernels.grouping import CodePartial, Numbers
from leaf.kernels.plan import KernelPlan
from leaf.kernels.states import Values, values_of
from leaf.scan.row_values import RowValue, ValueReader
from leaf.scan.unsupported import Unsupported

SUM_MAX: Final = 1 << 53
_SELECTED_MIN: Final = 256


@dataclass(frozen=True, slots=True)
class RequestedGroups:
    """Groups that the aggregator needs, whether or not they are among the first ones.

    Those are the groups whose ordering value is as good as ``threshold``, and those with these
    ``keys`` (a table with a column per key). ``all_groups``: none may be omitted.

    ``separate_sealed``: groups of sealed segments come first, so that the aggregator can keep them.
    It has those whose names are ``known``, and does not get them again.
    """

    threshold: int | None = None
    keys: pa.Table | None = None
    all_groups: bool = False
    separate_sealed: bool = False
    known: frozenset[bytes] = frozenset()

    @classmethod
    def from_proto(cls, message: leaf_pb2.WantedGroups) -> RequestedGroups:
        """Raises AlderError(CORRUPT) if the keys are not an Arrow stream."""
        threshold = message.threshold if message.HasField("threshold") else None
        keys = from_bytes(message.keys) if message.keys else None
        return cls(threshold, keys, message.all, message.apart, frozenset(message.known))


NONE_REQUESTED: Final = RequestedGroups()


@dataclass(frozen=True, slots=True)
class ChosenGroups:
    """The indexes of the groups to send (None: all), and the ordering values, if computed.

    ``worst`` is the ordering value of the last of all groups, if that is an integer.
    """

    groups: NDArray[np.intp] | None = None
    order: pa.Array | None = None
    worst: int | None = None


def aggregate_columns(
    plan: KernelPlan,
    groups: CodePartial,
    counts: Numbers | None,
    names: Container[str] | None = None,
) -> pa.Table:
    """The columns of some aggregates (None: all); ``counts`` are those of distinct values."""
    columns, end = {}, 0
    for name, call in zip(plan.schema.names[len(plan.keys) :], plan.calls, strict=True):
        begin, end = end, end + (len(call.state.reducers) if call else 0)
        if names is None or name in names:
            slots = groups.slots[begin:end]
            columns[name] = call.state.column(slots) if call else pa.array(counts, pa.int64())
    return pa.table(columns)


def top_groups(
    top: leaf_pb2.TopGroups,
    columns: pa.Table,
    reader: ValueReader,
    zone: str,
    threshold: int | None,
) -> ChosenGroups:
    """The first groups, and those up to a threshold. ``columns`` has the aggregates of all groups.

    Raises AlderError(DEADLINE).
    """
    few = columns.num_rows <= max(top.rows, _SELECTED_MIN)
    if not columns.num_rows or (few and not top.result):
        return ChosenGroups()
    try:
        order = order_of(top, columns, reader, zone)
        if few:
            return ChosenGroups(None, order)
        values = ordering_values(order)
        return ChosenGroups(
            best_groups(top, threshold, values), order, worst_of(values, top.descending)
        )
    except Unsupported:
        return ChosenGroups()


def worst_of(values: Values, descending: bool) -> int | None:
    """The integer that comes last; None for other numbers and where there is none."""
    numbers = values.numbers if values.valid is None else values.numbers[values.valid]
    if not len(numbers) or not np.issubdtype(numbers.dtype, np.integer):
        return None
    return int(numbers.min() if descending else numbers.max())


def ordering_values(order: pa.Array) -> Values:
    """Ordering values as numbers, also sums of integers. Raises Unsupported for other types.

    It is also raised for sums so large that those of several leaves may not add up in 64 bits.
    """
    if not pa.types.is_decimal(order.type) or order.type.scale:
        return values_of(order)
    try:
        values = values_of(order.cast(pa.int64()))
    except pa.ArrowInvalid as error:
        raise Unsupported from error
    if len(values.numbers) and np.abs(values.numbers).max() > SUM_MAX:
        raise Unsupported
    return values


def best_groups(
    top: leaf_pb2.TopGroups, threshold: int | None, order: Values
) -> NDArray[np.intp] | None:
    """The ascending indexes of the first groups and of those up to a threshold; None for all."""
    numbers, valid = order.numbers, order.valid
    present = numbers if valid is None else numbers[valid]
    if len(present) <= top.rows:
        return None
    if not top.rows:
        return np.empty(0, np.intp)
    last = nth_value(present, top.rows, top.descending)
    if threshold is not None:
        last = min(last, threshold) if top.descending else max(last, threshold)
    chosen: NDArray[np.bool_] = numbers >= last if top.descending else numbers <= last
    return np.flatnonzero(chosen if valid is None else chosen & valid)


def order_of(
    top: leaf_pb2.TopGroups, columns: pa.Table, reader: ValueReader, zone: str
) -> pa.Array:
    """The ordering values of groups. An expression is evaluated by the engine, in the time zone.

    Raises Unsupported, AlderError(DEADLINE).
    """
    if not set(top.columns) <= set(columns.column_names):
        raise Unsupported
    read = columns.select(list(top.columns))
    if not top.sql:
        return single_array(read.column(0))
    items = []
    for own, known_as in zip(read.schema, engine_names(read.num_columns), strict=True):
        value = f"{known_as}::HUGEINT" if pa.types.is_decimal(own.type) else known_as
        items.append(f"{value} AS {quote(own.name)}")
    return reader.run(read, f"SELECT {', '.join(items)} FROM {TABLE}", RowValue((), top.sql, zone))
