"""Finds the top-N groups of keys that are nearly unique, on all cores.

Dictionaries and partials of such keys would be as large as the rows. So the rows are divided into
partitions by the hash of their keys, each small enough for the processor's cache. A thread groups
one partition at a time, and keeps only the groups that can be among the first.
"""

import secrets
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import prod
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import numbers_of
from leaf.compiled import loops
from leaf.format.pages import PAGE_ROWS, is_integral
from leaf.kernels.global_dictionaries import VALUES_MAX
from leaf.kernels.grouping import CodePartial, Mask, Numbers, Slot, grouped, some_groups
from leaf.kernels.partials import Chosen, PartialBuilder, joined_flags, joined_slots
from leaf.kernels.plan import KernelPlan
from leaf.kernels.states import Values, values_of
from leaf.kernels.top_groups import (
    RequestedGroups,
    aggregate_columns,
    best_groups,
    order_of,
    ordering_values,
    worst_of,
)
from leaf.scan.row_values import Rows, RowValue, ShardPart, ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported

GROUPS_MIN: Final = 1 << 18
"""The partial of fewer groups is worth caching."""
PARTITION_ROWS: Final = 1 << 17
TIES_MAX: Final = 1 << 15
"""DuckDB is faster if more groups than this have to be sent, because they tie with the last."""
_TOO_MANY: Final = "too many groups tie with the last one"
_PARTITIONS_MAX: Final = 255
_HASHED_ROWS: Final = 1 << 15
_DISTINCT_SHARE_MIN: Final = 0.75
_SEED: Final = np.uint64(secrets.randbits(64) | 1)
_MIXER: Final = np.uint64(0x9E3779B97F4A7C15)
_HALF: Final = np.uint64(32)


@dataclass(frozen=True, slots=True)
class FirstGroups:
    """The groups that can be among the first, and whether others were omitted.

    ``worst`` is the ordering value of the last of all groups, if known.
    """

    partial: CodePartial
    omits: bool
    worst: int | None


@dataclass(frozen=True, slots=True)
class _Kept:
    """The first of ``groups`` groups. Each key is two arrays: its numbers, and false for NULL.

    ``last`` is the ordering value of the last of them, if others were omitted. ``lacks_ties``: the
    groups with this value were too many, so they were omitted too.
    """

    partial: CodePartial
    groups: int
    last: float | None
    lacks_ties: bool
    worst: int | None


@dataclass(frozen=True, slots=True)
class _Partitioned:
    """The rows of a part. Those of partition ``n`` are ``order[ends[n]:ends[n + 1]]``."""

    keys: Sequence[Values]
    slots: Sequence[Slot]
    order: Rows
    ends: Rows


def grouping_name(plan: KernelPlan) -> Hashable:
    """Names the groups of an aggregation."""
    return tuple(one.key for one in plan.keys), tuple(one.value.key for one in plan.conditions)


def seem_unique(keys: Sequence[RowValue], part: ShardPart, reader: ValueReader) -> bool:
    """True if two pages of a large segment suggest that it has about as many groups as rows.

    Few keys repeat within each page, and so few occur in both that there must be many others.
    """
    total = part.data.rows
    begins = 0, total // 2 // PAGE_ROWS * PAGE_ROWS
    if total < max(GROUPS_MIN, 2 * PAGE_ROWS):
        return False
    rows = np.concatenate([np.arange(begin, begin + PAGE_ROWS) for begin in begins])
    columns = [reader.column(part, key, rows) for key in keys]
    numbers = [one if is_integral(one.type) else one.dictionary_encode().indices for one in columns]
    hashes = _hashes([values_of(one).numbers for one in numbers])
    own = [_distinct(one) for one in np.split(hashes, 2)]
    shared = sum(own) - _distinct(hashes)
    return min(own) >= _DISTINCT_SHARE_MIN * PAGE_ROWS and prod(own) >= shared * total


def first_groups(
    builder: PartialBuilder, tasks: Sequence[ScanTask], requested: RequestedGroups
) -> FirstGroups:
    """Groups the rows of some tasks. Raises Unsupported, and AlderError: CORRUPT, DEADLINE."""
    if requested.keys is not None or requested.all_groups or requested.separate_sealed:
        raise Unsupported("most rows are in a group of their own")
    plan, reader, chosen = builder.plan, builder.reader, builder.matching(tasks)
    if not (rows := sum(matches.count for _, matches in chosen)):
        return FirstGroups(builder.merged(builder.build([])), False, None)
    count = min(-(-rows // PARTITION_ROWS), _PARTITIONS_MAX)
    are_numbers = [is_integral(one.kind) for one in builder.dictionaries]
    codes = {at: builder.codes(at, chosen) for at, one in enumerate(are_numbers) if not one}

    def partitioned(place: int) -> _Partitioned:
        part, matches = chosen[place]
        keys = [
            Values(cast(Numbers, codes[at][place]), None)
            if at in codes
            else builder.columns.numbers(part, key, matches.rows)
            for at, key in enumerate(plan.keys)
        ]
        return _partitioned(builder, chosen[place], keys, count)

    parts = reader.map(partitioned, range(len(chosen)), rows)
    found = reader.map(partial(_of_partition, builder, parts, requested), range(count), rows)
    groups = sum(one.groups for one in found)
    # Later queries cache partials, unless these would be too large.
    is_unique = groups > GROUPS_MIN and 2 * groups > rows
    builder.columns.caches.are_unique.put(
        grouping_name(plan), is_unique and (len(plan.keys) > 1 or groups > VALUES_MAX)
    )
    kept = _first(builder, _concatenated([one.partial for one in found]), requested)
    sign = -1 if plan.top and plan.top.descending else 1
    for tie in (one.last for one in (*found, kept) if one.lacks_ties):
        if kept.last is None or tie is None or sign * kept.last >= sign * tie:
            raise Unsupported(_TOO_MANY)
    worsts = [sign * one.worst for one in found if one.worst is not None]
    encoded = _encoded(builder, kept.partial, are_numbers)
    return FirstGroups(encoded, encoded.groups < groups, sign * max(worsts) if worsts else None)


def _partitioned(
    builder: PartialBuilder, chosen: Chosen, keys: Sequence[Values], count: int
) -> _Partitioned:
    builder.reader.cancellation.check()
    part, matches = chosen
    numbers = np.empty(len(keys[0].numbers), np.uint8)
    for begin in range(0, len(numbers), _HASHED_ROWS):
        some = slice(begin, begin + _HASHED_ROWS)
        hashes = _hashes([key.numbers[some] for key in keys])
        numbers[some] = (hashes >> _HALF) * np.uint64(count) >> _HALF
    if matches.mask is not None:
        numbers[~matches.mask] = count
    ends = np.append(0, loops.count_by_group(numbers, count + 1).cumsum())
    slots = builder.slots_of(part, matches.rows)
    return _Partitioned(keys, slots, numbers.argsort(kind="stable"), ends)


def _of_partition(
    builder: PartialBuilder, parts: Sequence[_Partitioned], requested: RequestedGroups, number: int
) -> _Kept:
    """Groups a partition by the hashes of its keys, and then verifies the keys themselves."""
    builder.reader.cancellation.check()
    rows = [one.order[one.ends[number] : one.ends[number + 1]] for one in parts]
    counts = list(map(len, rows))
    columns: list[NDArray[np.integer] | Mask | None] = []
    for own in zip(*(one.keys for one in parts), strict=True):
        taken = [*map(Values.taken, own, rows, strict=True)]
        columns.append(np.concatenate([one.numbers for one in taken], dtype=np.int64))
        columns.append(joined_flags([one.valid for one in taken], counts))
    known = [one for one in columns if one is not None]
    encoded = loops.dictionary_encode(pa.array(_hashes(known).view(np.int64)))
    codes, size = numbers_of(encoded.indices), len(encoded.dictionary)
    places, keys = codes.astype(np.intp), []
    for column in columns:
        keys.append(key := np.ones(size, np.bool_ if column is None else column.dtype))
        if column is not None:
            key[places] = column
            if (key.take(places) != column).any():
                raise Unsupported("two keys have the same hash")
    every = zip(*(one.slots for one in parts), strict=True)
    slots = [joined_slots([*map(Slot.part, own, rows, strict=True)], counts) for own in every]
    reduced = replace(grouped([codes], [max(size, 1)], slots, len(codes)), keys=tuple(keys))
    return _first(builder, reduced, requested)


def _first(builder: PartialBuilder, groups: CodePartial, requested: RequestedGroups) -> _Kept:
    """Omits the groups that can't be among the first. Raises Unsupported if many are left."""
    plan, top = builder.plan, cast(leaf_pb2.TopGroups, builder.plan.top)
    columns = aggregate_columns(plan, groups, None, top.columns)
    order = ordering_values(order_of(top, columns, builder.reader, plan.zone))
    best, last, lacks_ties = best_groups(top, requested.threshold, order), None, False
    if best is None:
        best = np.arange(groups.groups)
    elif len(best):
        numbers = order.numbers[best]
        last = (numbers.min() if top.descending else numbers.max()).item()
        if lacks_ties := len(best) > top.rows + TIES_MAX and requested.threshold is None:
            best = best[numbers != last]
    if top.with_null_keys:
        best = np.union1d(best, np.flatnonzero(_have_null(builder, groups)))
    if len(best) > top.rows + TIES_MAX:
        raise Unsupported(_TOO_MANY)
    worst = worst_of(order, top.descending)
    return _Kept(some_groups(groups, best), groups.groups, last, lacks_ties, worst)


def _have_null(builder: PartialBuilder, groups: CodePartial) -> Mask:
    pairs = zip(builder.dictionaries, groups.keys[::2], groups.keys[1::2], strict=True)
    nulls = [~valid if is_integral(one.kind) else codes == 0 for one, codes, valid in pairs]
    return cast(Mask, np.logical_or.reduce(nulls))


def _concatenated(partials: Sequence[CodePartial]) -> CodePartial:
    keys = map(np.concatenate, zip(*(one.keys for one in partials), strict=True))
    slots = map(np.concatenate, zip(*(one.slots for one in partials), strict=True))
    return CodePartial(tuple(keys), tuple(slots), sum(one.groups for one in partials))


def _encoded(
    builder: PartialBuilder, groups: CodePartial, are_numbers: Sequence[bool]
) -> CodePartial:
    """The same groups, in any order, with codes of the builder's dictionaries for their keys.

    Numbers get new dictionaries, because the first lookup in a large one has to sort it.
    """
    keys = list(groups.keys[::2])
    for at, dictionary in enumerate(builder.dictionaries):
        if are_numbers[at]:
            numbers = keys[at].astype(f"<i{dictionary.kind.byte_width}")
            values = pa.array(numbers, mask=~groups.keys[2 * at + 1]).view(dictionary.kind)
            builder.dictionaries[at] = own = builder.columns.caches.dictionaries.private(
                values.type
            )
            keys[at] = own.codes_of_rows(values)
    return replace(groups, keys=tuple(keys))


def _hashes(columns: Sequence[NDArray[np.generic]]) -> NDArray[np.uint64]:
    """Hashes rows of integers, whatever their width. A single column has no collisions."""
    hashes = np.zeros(len(columns[0]), np.uint64)
    for column in columns:
        hashes ^= column.astype(np.int64, copy=False).view(np.uint64)
        hashes *= _SEED
        hashes ^= hashes >> _HALF
        hashes *= _MIXER
    return hashes


def _distinct(hashes: NDArray[np.uint64]) -> int:
    return 1 + int(np.count_nonzero(np.diff(np.sort(hashes))))
