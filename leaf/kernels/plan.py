"""Translates the aggregation of a fragment for the kernels, or refuses it."""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

import pyarrow as pa

from alder.catalog.field_types import column_name
from alder.v1 import leaf_pb2
from alder_common.sql import geo_points, text_search
from leaf.format.segment_meta import Index
from leaf.indexes import ngrams
from leaf.kernels.grouping import Reducer
from leaf.kernels.states import State, state_of
from leaf.scan.row_filter import RowCondition
from leaf.scan.row_values import RowValue, ValueReader
from leaf.scan.unsupported import Unsupported

_AGGREGATES_MAX: Final = 8
_SEARCHED: Final[Mapping[str, tuple[tuple[str, Index], ...]]] = {
    text_search.OPERATOR: (("string", Index.TEXT),),
    ngrams.OPERATOR: (("string", Index.NGRAM),),
    geo_points.OPERATOR: (("list<float>", Index.GEO), ("list<int>", Index.GEO)),
}
"""For each search operator, the column types and the kinds of index that serve it."""


@dataclass(frozen=True, slots=True)
class Call:
    """An aggregate: its state, its argument unless it counts rows, and which rows it takes."""

    state: State
    argument: RowValue | None
    only: RowCondition | None = None

    @property
    def counts_rows(self) -> bool:
        """True for count(*) without a filter."""
        return self.state.function == "count_star" and self.only is None


@dataclass(frozen=True)
class KernelPlan:
    """What to group by, what to aggregate, what to filter by.

    ``distinct`` is the value whose distinct ones are counted, grouped by like one more key.
    ``calls`` has None in the place of each aggregate that counts them. ``searched`` are stored
    columns and the kinds of index that tell which rows meet a condition on them. ``extra`` are
    aggregates that partials have and the result lacks. If the result must have other types than
    ``schema``, these are in ``cast_to``.
    """

    keys: tuple[RowValue, ...]
    distinct: RowValue | None
    calls: tuple[Call | None, ...]
    conditions: tuple[RowCondition, ...]
    schema: pa.Schema
    top: leaf_pb2.TopGroups | None
    searched: tuple[tuple[str, Index], ...] = ()
    zone: str = ""
    extra: tuple[Call, ...] = ()
    cast_to: pa.Schema | None = None

    @cached_property
    def grouped_by(self) -> tuple[RowValue, ...]:
        """The keys, followed by the argument of COUNT(DISTINCT)."""
        return self.keys if self.distinct is None else (*self.keys, self.distinct)

    @cached_property
    def states(self) -> tuple[Call, ...]:
        """The aggregates that have a state."""
        return tuple(call for call in (*self.calls, *self.extra) if call is not None)

    @cached_property
    def reducers(self) -> Sequence[Reducer]:
        """How the slots of all states reduce, in order."""
        return [reducer for call in self.states for reducer in call.state.reducers]


def is_too_wide(aggregation: leaf_pb2.Aggregation) -> bool:
    """True if DuckDB is faster, because the kernels pass over all rows once for each aggregate."""
    return len(aggregation.aggregates) > _AGGREGATES_MAX


def for_reuse(plan: KernelPlan, applied: Set[str], loses_rows: bool) -> KernelPlan:
    """The plan for cached partials, over rows that meet the conditions whose SQL is ``applied``.

    If the collection loses rows, those of each group are counted, to see when the last has gone.
    """
    counts = loses_rows and plan.grouped_by and not any(call.counts_rows for call in plan.states)
    return replace(
        plan,
        conditions=tuple(one for one in plan.conditions if one.value.sql not in applied),
        extra=(Call(state_of("count_star", pa.int64()), None),) if counts else (),
    )


def with_integers(plan: KernelPlan, reader: ValueReader) -> KernelPlan:
    """The plan with integers in the place of summed decimals, and of keys that are floats.

    DuckDB is faster at these, but only the kernels can subtract updated rows. Its states hold the
    digits of a decimal too. A key fails unless it is whole, as ``floor(epoch(ts) / 60)`` is.
    Raises Unsupported.
    """

    def summed(call: Call | None) -> Call | None:
        if not (call and (value := call.argument) and call.state.function in {"sum", "avg"}):
            return call
        if not pa.types.is_decimal(kind := reader.kind(value)):
            return call
        sql = f"CAST(({value.expression}) * {10**kind.scale} AS BIGINT)"
        return replace(call, argument=RowValue(value.bindings, sql, plan.zone))

    calls, keys, schema = tuple(map(summed, plan.calls)), [*plan.keys], plan.schema
    for at, key in enumerate(plan.keys):
        if key.sql and schema.field(at).type == pa.float64():
            is_whole = f"({key.sql}) IS NOT DISTINCT FROM trunc({key.sql})"
            sql = f"CASE WHEN {is_whole} THEN CAST({key.sql} AS BIGINT) ELSE error('not whole') END"
            keys[at] = RowValue(key.bindings, sql, key.zone)
            schema = schema.set(at, schema.field(at).with_type(pa.int64()))
    if (calls, schema) == (plan.calls, plan.schema):
        return plan
    # An expression that orders the groups would misread such states.
    return replace(plan, calls=calls, keys=(*keys,), schema=schema, top=None, cast_to=plan.schema)


def kernel_plan(fragment: leaf_pb2.Fragment, schema: pa.Schema, keyed: bool) -> KernelPlan:
    """The plan for a fragment whose result has this schema.

    Raises Unsupported for what the kernels don't do.
    """
    bindings = {binding.name: binding for binding in fragment.columns}

    def value(message: leaf_pb2.RowValue) -> RowValue:
        if not message.columns or not set(message.columns) <= set(bindings):
            raise Unsupported
        if len(message.columns) > 1 and not message.sql:
            raise Unsupported
        read = tuple(bindings[name] for name in message.columns)
        return RowValue(read, message.sql, fragment.time_zone)

    def condition(message: leaf_pb2.RowCondition) -> RowCondition:
        return RowCondition.of(message, bindings, fragment.time_zone, keyed)

    wanted = fragment.aggregation
    names = [entry.name for entry in wanted.keys] + [entry.name for entry in wanted.aggregates]
    if names != schema.names:
        raise Unsupported
    kinds = schema.types[len(wanted.keys) :]
    distinct: RowValue | None = None
    calls: list[Call | None] = []
    for entry, kind in zip(wanted.aggregates, kinds, strict=True):
        argument = value(entry.argument) if entry.HasField("argument") else None
        only = condition(entry.filter) if entry.HasField("filter") else None
        if not entry.distinct:
            calls.append(Call(state_of(entry.function, kind), argument, only))
            continue
        if entry.function != "count" or argument is None or only or kind != pa.int64():
            raise Unsupported
        if distinct is not None and distinct.key != argument.key:
            raise Unsupported("several values are counted with DISTINCT")
        distinct = argument
        calls.append(None)
    conditions = tuple(sorted(map(condition, wanted.conditions), key=RowCondition.cost))
    # The kernels use the text index of a field, unless DuckDB must evaluate a condition on it.
    for_engine = {own.path for one in conditions if not one.words for own in one.value.bindings}
    return KernelPlan(
        keys=tuple(value(entry.value) for entry in wanted.keys),
        distinct=distinct,
        calls=tuple(calls),
        conditions=conditions,
        schema=schema,
        top=wanted.top if wanted.HasField("top") else None,
        searched=tuple(
            (column_name(tag, term.path), index)
            for term in fragment.terms
            if term.operator != text_search.OPERATOR or term.path in for_engine
            for tag, index in _SEARCHED.get(term.operator, ())
        ),
        zone=fragment.time_zone,
    )
