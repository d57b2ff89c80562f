"""Builds partials: filters rows, groups their codes, and reduces the states of aggregates.

Codes are those of dictionaries that the whole leaf shares, so all partials merge by grouping
integers once more. Rows are grouped in batches across segments, so that a query over many segments
needs memory for a few batches and their groups only.
"""

import copy
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from math import prod
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.kernels.column_codes import NUMBERS, PRESENCE, ColumnCodes
from leaf.kernels.filters import MatchingRows, is_cached, mask_of, matching_rows
from leaf.kernels.global_dictionaries import GlobalDictionary
from leaf.kernels.grouping import (
    CodePartial,
    Codes,
    DistinctFlags,
    Slot,
    both,
    grouped,
    is_dense,
    merged,
)
from leaf.kernels.plan import Call, KernelPlan
from leaf.kernels.states import Values
from leaf.scan.row_values import Rows, RowValue, ShardPart
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment

Chosen = tuple[ShardPart, MatchingRows]
_SORTED_ROWS_MAX: Final = 1 << 18
BATCH_ROWS: Final = 1 << 18
"""A thread groups at least this many rows at once."""
_WAVE_ROWS: Final = 1 << 23
"""About this many rows are filtered before they are grouped, which bounds a query's memory."""


class PartialBuilder:
    """Builds the partials of one aggregation. Not thread-safe: made for one query."""

    def __init__(self, plan: KernelPlan, columns: ColumnCodes) -> None:
        """Raises Unsupported where a key has no dictionary."""
        self.plan = plan
        self.columns: Final = columns
        self.reader: Final = columns.reader
        self.dictionaries = [self._dictionary(number) for number in range(len(plan.grouped_by))]
        if any(one.may_block for one in self.dictionaries):
            self.reader.cancellation.may_take_long()

    def with_plan(self, plan: KernelPlan) -> PartialBuilder:
        """A builder for other aggregates of the same groups, with the same dictionaries."""
        other = copy.copy(self)
        other.plan = plan
        return other

    def sizes(self) -> list[int]:
        """The sizes of the dictionaries. Call this after reading codes, which may add values."""
        return [dictionary.size for dictionary in self.dictionaries]

    def build(
        self, tasks: Sequence[ScanTask], distinct: DistinctFlags | None = None
    ) -> list[CodePartial]:
        """The partials of some parts of shards; at least one.

        ``distinct``: notes distinct values there, and does not group by them.

        Raises Unsupported, CORRUPT, DEADLINE, LIMIT.
        """
        partials: list[CodePartial] = []
        left = [task for task in tasks if not task.pruned]
        self._announce(left)
        for wave in _runs([task.shard_part.data.rows for task in left], _WAVE_ROWS):
            partials += self._of_wave(left[wave], distinct).values()
        return partials or [self._grouped([], [], distinct)]

    def build_each(self, tasks: Sequence[ScanTask]) -> Iterator[CodePartial]:
        """One partial for each part, so that they can be cached apart. Raises like build."""
        self._announce(tasks)
        # A build in the background has only one core, and may be refused at any part.
        rows_min = 0 if self.reader.builds else _WAVE_ROWS
        for wave in _runs([task.shard_part.data.rows for task in tasks], rows_min):
            left = [task for task in tasks[wave] if not task.pruned]
            found = self._of_wave(left, None, apart=True)
            partials = {id(left[place]): partial for place, partial in found.items()}
            yield from (partials.get(id(one)) or self._grouped([], [], None) for one in tasks[wave])

    def matching(self, tasks: Sequence[ScanTask]) -> list[Chosen]:
        """The parts that have matching rows, with these rows. Raises like build."""
        self._announce(left := [task for task in tasks if not task.pruned])
        pairs = zip(left, self._all_matching(left), strict=True)
        return [(task.shard_part, matches) for task, matches in pairs if matches.count]

    def _all_matching(self, tasks: Sequence[ScanTask]) -> list[MatchingRows]:
        rows = sum(task.shard_part.data.rows for task in tasks)
        return self.reader.map(self._matching, tasks, rows if self.plan.conditions else 0)

    def _announce(self, tasks: Sequence[ScanTask]) -> None:
        parts = [task.shard_part.data for task in tasks]
        is_search = any(one.words for one in self.plan.conditions)
        if is_search or Segment in map(type, parts):
            self.reader.cancellation.may_take_long()
        self.reader.cancellation.will_process(sum([part.rows for part in parts]))

    def _prepare_counts(self, tasks: Sequence[ScanTask], found: Sequence[MatchingRows]) -> None:
        """Encodes the keys of the parts that are counted whole, on all cores and in one lookup."""
        uncounted = [
            (task.shard_part, matches)
            for task, matches in zip(tasks, found, strict=True)
            if matches.count == task.shard_part.data.rows and self._lacks_counts(task.shard_part)
        ]
        if len(uncounted) > 1:
            self.codes(0, uncounted)

    def _of_wave(
        self, tasks: Sequence[ScanTask], distinct: DistinctFlags | None, apart: bool = False
    ) -> dict[int, CodePartial]:
        """Filters some parts, looks up the codes of all their keys together, and groups them.

        Returns each partial by the index of its first task. ``apart``: it has no other task.
        """
        found = self._all_matching(tasks)
        self._prepare_counts(tasks, found)
        partials, chosen, places = {}, list[Chosen](), []
        for place, (task, matches) in enumerate(zip(tasks, found, strict=True)):
            part, known = task.shard_part, None
            if matches.count == part.data.rows and distinct is None:
                known = self._of_metadata(part) or self._counted(part)
            if known is not None:
                partials[place] = known
            elif matches.count:
                chosen.append((part, matches))
                places.append(place)
        if not chosen:
            return partials
        codes = [self.codes(number, chosen) for number in range(len(self.dictionaries))]
        counts = [_considered(*one) for one in chosen]
        # Each run fills an array for all groups, so there are only two runs if these are many.
        sizes = self.sizes()[: len(self.plan.keys if distinct else self.dictionaries)]
        groups = prod(sizes) if prod(sizes) <= sum(counts) else 0
        rows_min = max(BATCH_ROWS, min(4 * groups, sum(counts) * 2 // 5))
        runs = _runs(counts, 0 if apart else rows_min)
        if len(runs) == 1 or sum(counts) < BATCH_ROWS:
            self._read_arguments([one for one in chosen if isinstance(one[0].data, Segment)])
        made = self.reader.map(
            lambda run: self._grouped(chosen[run], [own[run] for own in codes], distinct),
            runs,
            sum(counts),
        )
        return partials | {places[run.start]: one for run, one in zip(runs, made, strict=True)}

    def _read_arguments(self, chosen: Sequence[Chosen]) -> None:
        """Caches stored numbers on all cores, if a single thread is going to group them."""
        columns = self.columns
        missing = {
            (id(part), value.key): (part, value, matches.rows)
            for part, matches in chosen
            for call in self.plan.states
            if (value := call.argument) and call.state.function != "count" and not value.sql
            if not columns.has(part, value, NUMBERS)
        }.values()
        rows = sum(part.data.rows for part, _, _ in missing)
        # Each value takes 8 bytes, and all of them must fit into half of the cache.
        if len(missing) > 1 and 16 * rows <= columns.caches.segments.size_max:
            self.reader.map(lambda one: columns.numbers(*one), list(missing), rows)

    def _matching(self, task: ScanTask) -> MatchingRows:
        self.reader.cancellation.check()
        part, rows = task.shard_part, task.selected.rows
        self._leave_searches_to_their_index(part)
        matches = matching_rows(part, rows, self.plan.conditions, self.columns)
        task.rows_matched = matches.count
        return matches

    def missing_inputs(self, task: ScanTask) -> list[Hashable]:
        """Names the inputs for a segment's partial that are not cached. Raises Unsupported."""
        part, plan, columns = task.shard_part, self.plan, self.columns
        self._leave_searches_to_their_index(part)
        is_whole = not plan.conditions and task.selected.is_whole
        if task.pruned or (is_whole and self._of_metadata(part)):
            return []
        if is_whole and self._only_counts(part) and not self._lacks_counts(part):
            return []
        inputs: list[tuple[RowValue, int | str]] = [
            (value, dictionary.scope)
            for value, dictionary in zip(plan.grouped_by, self.dictionaries, strict=True)
        ]
        inputs += [
            (call.argument, PRESENCE if call.state.function == "count" else NUMBERS)
            for call in plan.states
            if call.argument is not None
        ]
        conditions = [*plan.conditions, *(call.only for call in plan.states if call.only)]
        values = [one for one, form in inputs if not columns.has(part, one, form)]
        values += [one.value.column for one in conditions if not is_cached(part, one, columns)]
        return [one.key for one in values]

    def codes(self, number: int, chosen: Sequence[Chosen]) -> list[Codes]:
        """The codes of one key, for the rows that are grouped."""
        wanted = [(part, one.rows) for part, one in chosen]
        value, dictionary = self.plan.grouped_by[number], self.dictionaries[number]
        return self.columns.codes(wanted, value, dictionary)

    def merged(self, partials: Sequence[CodePartial]) -> CodePartial:
        """Merges partials of this aggregation."""
        if len(partials) > 1:
            # The largest partial is usually just copied, which is quick.
            groups = [one.groups for one in partials]
            self.reader.cancellation.will_process(sum(groups) - max(groups) * 7 // 8)
        return merged(partials, self.sizes(), self.plan.reducers)

    def _dictionary(self, number: int) -> GlobalDictionary:
        value = self.plan.grouped_by[number]
        if number < len(self.plan.keys):
            kind = self.plan.schema.field(number).type
        else:
            kind = self.reader.kind(value)
        return self.columns.caches.dictionaries.get(value.key, kind)

    def _leave_searches_to_their_index(self, part: ShardPart) -> None:
        """Raises Unsupported where an index finds the rows of a text or geo search faster."""
        segment = part.data
        if isinstance(segment, Segment) and any(
            segment.has(column) and segment.has_index(column, kind)
            for column, kind in self.plan.searched
        ):
            raise Unsupported("an index finds the rows faster")

    def _of_metadata(self, part: ShardPart) -> CodePartial | None:
        """The counts, minima and maxima of a whole segment, if its zone maps have all of them."""
        segment, numbers = part.data, list[object]()
        if self.plan.grouped_by or not isinstance(segment, Segment):
            return None
        for call in self.plan.states:
            function, value = call.state.function, call.argument
            if call.only or function in {"sum", "avg"}:
                return None
            if value is None:
                numbers.append(segment.rows)
                continue
            if value.sql or value.stored is None or not segment.has(value.stored):
                return None
            zone = segment.bounds(value.stored)
            numbers.append(segment.rows - zone.nulls)
            if function != "count":
                numbers.append(zone.low if function == "min" else zone.high)
        if not all(isinstance(one, int | float) for one in numbers):
            return None
        return CodePartial((), tuple(np.asarray([one]) for one in numbers), 1)

    def _only_counts(self, part: ShardPart) -> bool:
        """True if the partial of all rows follows from the number of rows with each code."""
        counts = all(
            one.state.function == "count_star" and not one.only for one in self.plan.states
        )
        return counts and len(self.plan.grouped_by) == 1 and not part.temporary

    def _lacks_counts(self, part: ShardPart) -> bool:
        """True if :meth:`_counted` would have to read the key of every row."""
        return self._only_counts(part) and not self.columns.has_counts(
            part, self.plan.grouped_by[0], self.dictionaries[0]
        )

    def _counted(self, part: ShardPart) -> CodePartial | None:
        """The partial of all rows, from the row count of each code; None if it needs more."""
        plan = self.plan
        if not self._only_counts(part):
            return None
        (value,), (dictionary,) = plan.grouped_by, self.dictionaries
        counts = self.columns.counts(part, value, dictionary)
        codes = np.flatnonzero(counts)
        slots = tuple(counts[codes].astype(np.int64) for _ in plan.states)
        return CodePartial((codes.astype(np.int32),), slots, len(codes))

    def slots_of(self, part: ShardPart, rows: Rows | None) -> list[Slot]:
        """The inputs of all states for some rows of a part (None: all)."""
        return [slot for call in self.plan.states for slot in self._slots(call, part, rows)]

    def _slots(self, call: Call, part: ShardPart, rows: Rows | None) -> list[Slot]:
        argument, only = call.argument, None
        if call.only is not None:
            only = mask_of(part, call.only, self.columns)
            only = only if rows is None else only.take(rows)
        if argument is None:
            return call.state.slots(None, only)
        if call.state.function == "count":
            valid = self.columns.presence(part, argument)
            valid = valid if rows is None or valid is None else valid[rows]
            return call.state.slots(None, both(valid, only))
        values = self.columns.numbers(part, argument, rows)
        return call.state.slots(values, both(values.valid, only))

    def _grouped(
        self,
        chosen: Sequence[Chosen],
        codes: Sequence[Sequence[Codes]],
        distinct: DistinctFlags | None,
    ) -> CodePartial:
        self.reader.cancellation.check()
        plan, counts = self.plan, [_considered(part, one) for part, one in chosen]
        if chosen:
            keys: list[Codes] = [own[0] if len(own) == 1 else np.concatenate(own) for own in codes]
            parts = [self.slots_of(part, one.rows) for part, one in chosen]
            slots = [joined_slots(own, counts) for own in zip(*parts, strict=True)]
            kept = joined_flags([one.mask for _, one in chosen], counts)
        else:
            keys = [np.empty(0, dtype=np.int32) for _ in plan.grouped_by]
            slots, kept = [slot for call in plan.states for slot in _no_slots(call)], None
        sizes = self.sizes()
        if distinct is not None:
            distinct.add(keys, sum(counts), kept)
            keys, sizes = keys[:-1], sizes[:-1]
        rows = sum(counts)
        partial = grouped(keys, sizes, slots, rows, kept)
        # Such groups are merged by sorting, and DuckDB's hash table is faster and can spill.
        is_sparse = len(keys) > 1 and rows > _SORTED_ROWS_MAX and not is_dense(sizes, rows)
        if is_sparse and 2 * partial.groups > rows:
            raise Unsupported("most rows are in a group of their own")
        return partial


def _runs(counts: Sequence[int], rows_min: int) -> list[slice]:
    """Divides parts with these row counts into runs that have ``rows_min`` rows, but the last."""
    runs, begin, rows = [], 0, 0
    for end, count in enumerate(counts, 1):
        rows += count
        if rows >= rows_min or end == len(counts):
            runs.append(slice(begin, end))
            begin, rows = end, 0
    return runs


def _considered(part: ShardPart, matches: MatchingRows) -> int:
    """How many rows are grouped: with a mask all are, also those that don't match."""
    return part.data.rows if matches.rows is None else len(matches.rows)


def joined_slots(parts: Sequence[Slot], counts: Sequence[int]) -> Slot:
    """The slots of several parts as one; ``counts`` are their rows."""
    if len(parts) == 1:
        return parts[0]
    valid = joined_flags([part.valid for part in parts], counts)
    if all(part.values is None for part in parts):
        return replace(parts[0], valid=valid)
    values = [
        np.full(count, part.each, dtype=np.int8) if part.values is None else part.values
        for part, count in zip(parts, counts, strict=True)
    ]
    return Slot(parts[0].reducer, np.concatenate(values), valid)


def joined_flags(
    parts: Sequence[NDArray[np.bool_] | None], counts: Sequence[int]
) -> NDArray[np.bool_] | None:
    """The flags of several parts as one array. None stands for true everywhere."""
    if len(parts) == 1 or all(part is None for part in parts):
        return parts[0]
    return np.concatenate(
        [
            np.ones(count, dtype=bool) if part is None else part
            for part, count in zip(parts, counts, strict=True)
        ]
    )


def _no_slots(call: Call) -> list[Slot]:
    kind = call.state.kind
    floats = pa.types.is_floating(kind) or (
        pa.types.is_struct(kind) and pa.types.is_floating(kind.field(1).type)
    )
    none = np.empty(0, np.float64) if floats else np.empty(0, np.int64)
    return call.state.slots(Values(none, None), None)
