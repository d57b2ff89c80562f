"""Runs an aggregation on codes: gets the partials, merges them, and makes the table of groups.

Every part of a shard gives a partial whose keys are codes of dictionaries that the whole leaf
shares. So partials of segments, live tails and shards merge by grouping integers once more.
Partials of earlier queries are reused (:mod:`leaf.kernels.memoised`).

With ORDER BY and LIMIT, groups that can't be among the first ones are omitted. The result says so,
because whoever merges results of several leaves must know that groups may be missing.
"""

import secrets
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from operator import attrgetter
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from leaf.kernels.filters import MatchingRows
from leaf.kernels.grouping import (
    CodePartial,
    DistinctFlags,
    Numbers,
    Reducer,
    combinations_of,
    combined_codes,
    merged,
    shared_groups,
    some_groups,
    without_last_key,
)
from leaf.kernels.memoised import Derived, GrownTail, MemoisedPartials
from leaf.kernels.partials import PartialBuilder
from leaf.kernels.ranking import NO_RANKING, Ranking, ranking_of
from leaf.kernels.top_groups import RequestedGroups, aggregate_columns, order_of, top_groups
from leaf.kernels.unique_keys import first_groups, grouping_name
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported

FLAGS_MAX: Final = 1 << 26
"""The limit on one query's flags for a distinct count, which take a byte each."""
_RANKED_MIN: Final = 1 << 10
"""Fewer groups are sorted in less time than it takes to look for their ranking."""
_SEPARATE_MIN: Final = 1 << 12
"""For fewer groups, sending them again is cheaper than caching them in the aggregator."""
_NAME_BYTES: Final = 16
_SIZE: Final = attrgetter("size_bytes")
_NAMED: Final = "named"
_RANKING: Final = "ranking"
_COUNTED: Final = "counted"
_COUNTED_LIVE: Final = "counted with live tails"
_COMBINED: Final = "combined"


@dataclass(frozen=True, slots=True)
class OmittedGroups:
    """Says that groups are missing from a result.

    ``worst`` is the ordering value of the last of all groups, if known.
    """

    worst: int | None


@dataclass(frozen=True, slots=True)
class SealedGroups:
    """Says that the first ``rows`` rows of a result are groups of sealed segments only.

    They stay the same while the segments do, so the caller can keep them under ``name``. ``known``:
    the caller has them already, so they were not sent.
    """

    name: bytes
    rows: int
    known: bool


@dataclass(frozen=True, slots=True)
class Aggregated:
    """The table of groups, with notes on omitted groups and on those of sealed segments."""

    table: pa.Table
    omitted: OmittedGroups | None = None
    sealed_groups: SealedGroups | None = None
    is_final: bool = True
    """False if a state may differ from its result, as that of a sum of decimals does."""


@dataclass(frozen=True, slots=True)
class _LiveCounts:
    """Groups with counts of distinct values, over segments and the named rows of live tails."""

    tails: Sequence[Hashable]
    counted: CodePartial


class Aggregation:
    """One aggregation over some parts of shards. Not thread-safe: made for one query."""

    def __init__(self, builder: PartialBuilder, requested: RequestedGroups) -> None:
        self._plan = builder.plan
        self._requested = requested
        self._omitted: OmittedGroups | None = None
        self._sealed_groups: SealedGroups | None = None
        self._reader = builder.reader
        self._builder = builder
        self._dictionaries = self._builder.dictionaries

    def run(self, tasks: Sequence[ScanTask], memoised: MemoisedPartials | None) -> Aggregated:
        """The result, in the plan's schema. Raises Unsupported, CORRUPT, DEADLINE, LIMIT."""
        if self._reader.unique_keys and grouping_name(self._plan) in self._reader.unique_keys:
            table = self._of_unique_keys(tasks)
        elif memoised is not None:
            table = self._from_cache(memoised)
        elif self._plan.distinct is not None:
            table = self._count_distinct_by_flags(tasks)
        else:
            table = self._merge_to_table(self._builder.build(tasks))
        return Aggregated(table, self._omitted, self._sealed_groups)

    def _of_unique_keys(self, tasks: Sequence[ScanTask]) -> pa.Table:
        found = first_groups(self._builder, tasks, self._requested)
        self._omitted = OmittedGroups(found.worst) if found.omits else None
        return self._table(found.partial, None)

    def _from_cache(self, memoised: MemoisedPartials) -> pa.Table:
        sealed, edges, tails = memoised.of_segments(), memoised.of_edges(), memoised.of_tails()
        rest = [*edges, *(tail.whole for tail in tails)]
        if sealed is None:
            return self._merge_to_table(rest or self._builder.build([]))
        kept, cache = sealed.partial, Derived(memoised.cache, sealed)
        if self._plan.distinct is not None and kept.groups:
            counted = self._with_values_of_tails(kept, tails, cache)
            seen = [tail.whole for tail in tails]
            return self._with_counts(self._with_new_values(counted, edges, kept, seen, cache))
        if self._requested.separate_sealed and kept.groups >= _SEPARATE_MIN:
            return self._with_sealed_separate(kept, rest, cache)
        return self._merge_to_table(self._possible_top_groups(kept, rest, cache))

    def _merge_to_table(self, partials: Sequence[CodePartial]) -> pa.Table:
        partial = self._builder.merged(partials)
        self._reader.cancellation.will_process(partial.groups)
        if self._plan.distinct is None:
            return self._table(partial, None)
        return self._with_counts(without_last_key(partial, self._plan.reducers))

    def _with_sealed_separate(
        self, kept: CodePartial, rest: Sequence[CodePartial], cache: Derived
    ) -> pa.Table:
        """First the groups of sealed segments, unless the caller has them, then the others."""
        called = cache.get_or_load(_NAMED, lambda: secrets.token_bytes(_NAME_BYTES), len)
        known = called in self._requested.known
        self._sealed_groups = SealedGroups(called, 0 if known else kept.groups, known)
        parts = [] if known else [self._merge_to_table([kept])]
        parts.append(self._merge_to_table(rest or self._builder.build([])))
        return pa.concat_tables(parts)

    def _with_counts(self, partial: CodePartial) -> pa.Table:
        """The table of groups; the last slot of the partial has the counts of distinct values."""
        self._reader.cancellation.will_process(partial.groups)
        return self._table(replace(partial, slots=partial.slots[:-1]), partial.slots[-1])

    def _with_values_of_tails(
        self, kept: CodePartial, tails: Sequence[GrownTail], cache: Derived
    ) -> CodePartial:
        """Groups with counts of distinct values. Only newly appended values are looked up."""
        last = cache.get(_COUNTED_LIVE)
        if isinstance(last, _LiveCounts) and last.tails == [tail.name_before for tail in tails]:
            counted = last.counted
            seen = [one for tail in tails for one in tail.before]
            new = [one for tail in tails for one in tail.added]
        else:
            counted = self._derived(
                cache, _COUNTED, kept, lambda: without_last_key(kept, self._plan.reducers), _SIZE
            )
            seen, new = [], [tail.whole for tail in tails]
        if new:
            counted = self._with_new_values(counted, new, kept, seen, cache)
            live = _LiveCounts([tail.name for tail in tails], counted)
            cache.put(_COUNTED_LIVE, live, counted.size_bytes)
        return counted

    def _with_new_values(
        self,
        counted: CodePartial,
        new: Sequence[CodePartial],
        kept: CodePartial,
        seen: Sequence[CodePartial],
        cache: Derived,
    ) -> CodePartial:
        """Adds partials to the counts of the distinct values in ``kept`` and ``seen``."""
        if not new or not (other := self._builder.merged(new)).groups:
            return counted
        reducers, sizes = self._plan.reducers, self._builder.sizes()
        _, known = self._shared(kept, other, cache)
        codes = combined_codes(other.keys, sizes)
        for one in seen:
            known |= shared_groups(combined_codes(one.keys, sizes), codes)[1]
        added = without_last_key(other, reducers, ~known)
        return merged([counted, added], sizes[:-1], [*reducers, Reducer.SUM])

    def _shared(
        self, kept: CodePartial, other: CodePartial, cache: Derived
    ) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
        """The groups of ``kept`` that ``other`` has, and which groups of ``other`` those are.

        Combined codes depend on the sizes of the dictionaries, which grow all the time. These are
        rounded up to a power of two, so that the combined codes of ``kept`` can be cached.
        """
        sizes = [1 << size.bit_length() for size in self._builder.sizes()]
        own = self._derived(
            cache,
            (_COMBINED, *sizes[1:]),
            kept,
            lambda: combined_codes(kept.keys, sizes),
            lambda one: one.nbytes,
        )
        return shared_groups(own, combined_codes(other.keys, sizes))

    def _derived[T](
        self,
        cache: Derived,
        key: Hashable,
        kept: CodePartial,
        load: Callable[[], T],
        size: Callable[[T], int],
    ) -> T:
        """A cached value that takes a pass over all groups of ``kept`` to compute."""
        if key not in cache:
            self._reader.cancellation.will_process(kept.groups)
        return cache.get_or_load(key, load, size)

    def _count_distinct_by_flags(self, tasks: Sequence[ScanTask]) -> pa.Table:
        """Counts distinct values with a flag per pair of group and value, if all flags fit."""
        self._reader.cancellation.may_take_long()
        parts = [task.shard_part for task in tasks if not task.pruned]
        for number in range(len(self._dictionaries)):
            self._builder.codes(number, [(one, MatchingRows(one.data.rows)) for one in parts])
        sizes = self._builder.sizes()
        if combinations_of(sizes) > FLAGS_MAX:
            return self._merge_to_table(self._builder.build(tasks))
        distinct = DistinctFlags(sizes)
        partials = self._builder.build(tasks, distinct)
        partial = merged(partials, sizes[:-1], self._plan.reducers)
        return self._table(partial, distinct.counts(partial))

    def _possible_top_groups(
        self, kept: CodePartial, rest: Sequence[CodePartial], cache: Derived
    ) -> list[CodePartial]:
        """The partials, with ``kept`` narrowed to the groups that can be in the top N."""
        top = None if self._requested.all_groups else self._plan.top
        if top is None or self._plan.distinct is not None or kept.groups < _RANKED_MIN:
            return [kept, *rest]
        ranking = self._derived(cache, _RANKING, kept, lambda: self._ranking(kept, top), _SIZE)
        others = [self._builder.merged(rest)] if rest else []
        chosen = np.zeros(kept.groups, dtype=bool)
        for other in others:
            chosen[self._shared(kept, other, cache)[0]] = True
        best = ranking.best_unchanged(top.rows, chosen)
        threshold = self._requested.threshold
        if best is not None and threshold is not None:
            up_to = ranking.up_to(threshold, top.descending)
            best = None if up_to is None else max(best, up_to, key=len)
        if best is None:
            return [kept, *others]
        asked = [self._shared(kept, one, cache)[0] for one in self._requested_here()]
        for groups in (best, *asked, self._null_groups(kept)):
            chosen[groups] = True
        if not chosen.all():
            self._omit(ranking.worst, top.descending)
        return [some_groups(kept, np.flatnonzero(chosen)), *others]

    def _omit(self, worst: int | None, descending: bool) -> None:
        """Notes that groups are omitted; ``worst`` is the ordering value of the last of all."""
        worsts = [worst] if self._omitted is None else [worst, self._omitted.worst]
        known = [one for one in worsts if one is not None]
        if len(known) < len(worsts):
            self._omitted = OmittedGroups(None)
        else:
            self._omitted = OmittedGroups(min(known) if descending else max(known))

    def _with_requested(self, partial: CodePartial, best: NDArray[np.intp]) -> NDArray[np.intp]:
        """The numbers of the best groups and of those that are requested, ascending."""
        sizes = self._builder.sizes()[: len(partial.keys)]
        asked = [
            shared_groups(combined_codes(partial.keys, sizes), combined_codes(one.keys, sizes))[0]
            for one in self._requested_here()
        ]
        return reduce(np.union1d, [*asked, self._null_groups(partial)], best).astype(np.intp)

    def _requested_here(self) -> list[CodePartial]:
        """The groups with requested keys, without keys that no dictionary here has."""
        if self._requested.keys is None:
            return []
        columns = self._requested.keys.columns
        codes = [
            dictionary.found_codes(column.combine_chunks().cast(dictionary.kind))
            for dictionary, column in zip(
                self._dictionaries[: len(self._plan.keys)], columns, strict=True
            )
        ]
        here = np.logical_and.reduce([one >= 0 for one in codes])
        keys = tuple(one[here] for one in codes)
        return [CodePartial(keys, (), int(here.sum()))]

    def _null_groups(self, partial: CodePartial) -> NDArray[np.intp]:
        """The groups that have a NULL among their keys, if the query needs them."""
        if self._plan.top is None or not self._plan.top.with_null_keys:
            return np.empty(0, dtype=np.intp)
        return np.flatnonzero(np.logical_or.reduce([codes == 0 for codes in partial.keys]))

    def _ranking(self, partial: CodePartial, top: leaf_pb2.TopGroups) -> Ranking:
        columns = aggregate_columns(self._plan, partial, None, top.columns)
        try:
            order = order_of(top, columns, self._reader, self._plan.zone)
            return ranking_of(order, top.descending)
        except Unsupported:
            return NO_RANKING

    def _table(self, partial: CodePartial, counts: Numbers | None) -> pa.Table:
        """The table of groups, with their ordering values if the query needs them."""
        plan, schema, order = self._plan, self._plan.schema, None
        if plan.top is not None and not self._requested.all_groups:
            columns = aggregate_columns(plan, partial, counts, plan.top.columns)
            found = top_groups(
                plan.top, columns, self._reader, plan.zone, self._requested.threshold
            )
            if plan.top.result and found.order is not None:
                schema = schema.append(pa.field(plan.top.result, found.order.type))
                order = found.order
            if found.groups is not None:
                chosen = self._with_requested(partial, found.groups)
                if len(chosen) < partial.groups:
                    self._omit(found.worst, plan.top.descending)
                partial = some_groups(partial, chosen)
                counts = None if counts is None else counts[chosen]
                order = None if order is None else order.take(pa.array(chosen))
        values = [
            dictionary.taken(codes)
            for codes, dictionary in zip(partial.keys, self._dictionaries, strict=False)
        ]
        values += aggregate_columns(plan, partial, counts).columns
        return pa.Table.from_arrays(values if order is None else [*values, order], schema=schema)
