"""Decides whether to aggregate a large table first, and gathers its partials if so.

That pays if the table has far fewer groups than rows (:mod:`aggregator.planning.preaggregation`),
and mostly when the statement comes again and finds its partials cached. So each statement shape
starts with the usual plan. Once that has read many rows, a sample of the rows decides. A result
with too many groups reverses the decision. A wrong decision makes a query slower, but never changes
its result.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from aggregator.engine.engine import Input
from aggregator.gather.answers import Gathered
from aggregator.gather.leaf_calls import gather
from aggregator.gather.stages import Call, Combine, StagedAnswers
from aggregator.planning import preaggregation
from aggregator.planning.join_strategy import AUTO, PREAGGREGATE
from aggregator.reads import value_counts
from aggregator.reads.plan import PartialsInput, Plan, Preaggregation
from alder.errors import AlderError, Reason
from alder_common.engine.spill_files import is_in_file
from alder_common.lru import LruCache

ROWS_PER_GROUP_MIN: Final = 16
"""A group costs the aggregator about as much as this many rows do."""
_ROWS_PER_COUNT_MIN: Final = 8
"""The same for the count of a value, because the rows of a quantile cost more."""
_ROWS_PER_JOINED_COUNT_MIN: Final = 32
"""After a join, DuckDB must sort all counts."""
GROUPS_FEW: Final = 1 << 16
"""So many groups take little time, even if a narrow time range leaves them few rows each."""
SELECTIVE_SHARE: Final = 1 / 64
"""Keys that leave a smaller share of the rows are better looked up in an index."""
_DOMINANT_SHARE: Final = 3 / 4
_DECISIONS_MAX: Final = 1024
_USES_MAX: Final = 256
_HASH_FACTOR: Final = np.uint64(0x9E3779B97F4A7C15)
_FAILURES: Final = frozenset(
    {Reason.INVALID_ARGUMENT, Reason.WRONG_TYPE, Reason.OUT_OF_RANGE, Reason.LIMIT}
)
"""Leaves also evaluate expressions for rows that the join drops, which must not fail the query."""


class _Verdict(Enum):
    FEW_ROWS = auto()
    """The usual plan has not read many rows so far."""
    NEEDS_SAMPLE = auto()
    PAYS = auto()
    LOSES = auto()


@dataclass(slots=True)
class _Decision:
    """What is known about one shape of a statement. ``uses`` counts the runs since its sample."""

    verdict: _Verdict = _Verdict.FEW_ROWS
    uses: int = 0


@dataclass(frozen=True, slots=True)
class Attempt:
    """One query that may be pre-aggregated. ``stored``: the rows of each collection, at most."""

    plan: Plan
    other: Preaggregation
    call: Call
    combine: Combine
    stored: Mapping[str, int]

    @property
    def large_rows(self) -> int:
        """The stored rows of the table that would be aggregated."""
        return self.stored[self.other.sample.collection]


class Preaggregator:
    """Remembers for which statements pre-aggregation pays. Use from one event loop only."""

    def __init__(self) -> None:
        self._decisions: LruCache[Hashable, _Decision] = LruCache(_DECISIONS_MAX)

    async def gather(
        self,
        attempt: Attempt,
        shape_id: int,
        forced: str,
        gather_usual: Callable[[], Awaitable[StagedAnswers]],
    ) -> StagedAnswers:
        """Gathers the tables of the pre-aggregation, or else the usual ones. Raises AlderError."""
        if forced in AUTO:
            decision = self._find_decision(attempt.other, shape_id)
        else:
            decision = _Decision(_Verdict.PAYS if forced == PREAGGREGATE else _Verdict.LOSES)
        try:
            if decision.verdict is _Verdict.NEEDS_SAMPLE:
                pays = await _has_few_groups(attempt)
                decision.verdict, decision.uses = _Verdict.PAYS if pays else _Verdict.LOSES, 0
            if decision.verdict is _Verdict.PAYS:
                return await _preaggregate(attempt, decision)
        except AlderError as error:
            if error.reason not in _FAILURES:
                raise
            decision.verdict, decision.uses = _Verdict.LOSES, 0
        usual = await gather_usual()
        if decision.verdict is _Verdict.FEW_ROWS and _has_read_many_rows(attempt, usual):
            decision.verdict = _Verdict.NEEDS_SAMPLE
        return usual

    def _find_decision(self, other: Preaggregation, shape_id: int) -> _Decision:
        # A shape ignores literals, such as the width of a time bucket.
        key = other.sample.collection, shape_id, *(one.hashes_sql for one in other.inputs)
        if (decision := self._decisions.get(key)) is None:
            self._decisions.put(key, decision := _Decision())
        decision.uses += 1
        if decision.verdict is _Verdict.LOSES and decision.uses > _USES_MAX:
            decision.verdict = _Verdict.FEW_ROWS  # The data may have changed.
        return decision


def _has_read_many_rows(attempt: Attempt, usual: StagedAnswers) -> bool:
    """False if indexes left few rows of the large table, perhaps with the keys of other tables."""
    table, other = attempt.other.sample.table, attempt.other
    scans = usual.answers[[read.table for read in usual.plan.reads].index(table)].scans
    filtered = {read.table for read in other.reads if read.join.is_filtered}
    rows_min: float = preaggregation.LARGE_ROWS // 2
    if any(one.target == table and one.source in filtered for one in attempt.plan.reductions):
        rows_min = max(rows_min, attempt.large_rows * SELECTIVE_SHARE)
    # The rows of a cached partial are not counted.
    return (
        sum(one.rows_total if one.partials_hits else one.rows_candidate for one in scans) > rows_min
    )


async def _preaggregate(attempt: Attempt, decision: _Decision) -> StagedAnswers:
    answers = await _gather_tables(attempt)
    for number, partials in enumerate(attempt.other.inputs):
        if _has_too_many_groups(partials, answers[number].rows, attempt.large_rows):
            decision.verdict = _Verdict.LOSES
        answers[number] = await _shrink(partials, answers[number])
    return StagedAnswers(attempt.plan.with_preaggregation(), tuple(answers))


async def _gather_tables(attempt: Attempt) -> list[Gathered]:
    """Gathers all tables. The first fragment of a collection may fix its cut, so others wait."""
    reads, count = attempt.other.reads, len(attempt.other.inputs)
    first, *small = await gather(
        [attempt.call(one, None, False) for one in (reads[0], *reads[count:])]
    )
    later = await gather([attempt.call(one, None, False) for one in reads[1:count]])
    return [first, *later, *small]


async def _shrink(partials: PartialsInput, answer: Gathered) -> Gathered:
    """Adds a note for EXPLAIN, and drops the counts of values that no quantile needs."""
    rows, wanted = answer.rows, partials.value_counts
    what = "counts of values" if partials.has_quantiles else "partials"
    answer = replace(answer, notes=(*answer.notes, f"pre-aggregated: {len(rows)} {what}"))
    if wanted is None or len(rows) < value_counts.ROWS_MIN or is_in_file(rows):
        return answer
    shrink = value_counts.keep_near_quantiles
    fewer = await asyncio.to_thread(shrink, rows, partials.count_column, wanted)
    return replace(answer, finished=fewer)


def _rows_per_group_min(partials: PartialsInput) -> int:
    if not partials.has_quantiles:
        return ROWS_PER_GROUP_MIN
    return _ROWS_PER_COUNT_MIN if partials.value_counts else _ROWS_PER_JOINED_COUNT_MIN


def _has_too_many_groups(partials: PartialsInput, groups: pa.Table, stored: int) -> bool:
    if len(groups) <= GROUPS_FEW:
        return False
    rows = pc.sum(groups[partials.count_column]).as_py() if partials.count_column else stored
    return bool(2 * rows < len(groups) * _rows_per_group_min(partials))


async def _has_few_groups(attempt: Attempt) -> bool:
    other, stored = attempt.other, attempt.large_rows
    answer = await attempt.call(other.sample, None, False)
    # The rows of one leaf are in the order of their arrival, on which the estimate depends.
    sizes = [leaf.rows for leaf in answer.leaves]
    fullest = sizes.index(max(sizes))
    rows = answer.rows.slice(sum(sizes[:fullest]), sizes[fullest])
    sample = Input(other.sample.table, other.sample.columns, rows)
    for partials in other.inputs:
        if partials.hashes_sql and len(rows):
            hashes = await attempt.combine(partials.hashes_sql, [sample])
            keys = [np.asarray(column) for column in hashes.columns]
            own = stored // len(sizes)
            groups = await asyncio.to_thread(estimate_groups, keys, own)
            if groups * _rows_per_group_min(partials) > own:
                return False
    return True


def estimate_groups(keys: Sequence[NDArray[np.uint64]], rows: int) -> float:
    """Estimates the groups of a table with ``rows`` rows, from the hashed keys of its first rows.

    If the sample's first and last quarter share groups, their overlap gives the size of the whole
    population (capture and recapture). But a key that hardly changes in the sample, such as an
    hour, may have any number of values later. Then new groups are taken to appear at the same rate.
    """
    size, combined = len(keys[0]), keys[0]
    for key in keys[1:]:
        combined = combined * _HASH_FACTOR + key
    at_same_rate = len(_distinct(combined)) * max(rows / size, 1)
    quarter = size // 4
    if not quarter or any(_most_frequent(key) > size * _DOMINANT_SHARE for key in keys):
        return at_same_rate
    first, last = _distinct(combined[:quarter]), _distinct(combined[-quarter:])
    shared = len(np.intersect1d(first, last, assume_unique=True))
    return min(at_same_rate, len(first) * len(last) / shared) if shared else at_same_rate


def _distinct(hashes: NDArray[np.uint64]) -> NDArray[np.uint64]:
    ordered = np.sort(hashes)
    return np.delete(ordered, np.flatnonzero(ordered[1:] == ordered[:-1]))


def _most_frequent(hashes: NDArray[np.uint64]) -> int:
    """How often the median occurs. A value that most rows have is the median."""
    middle = len(hashes) // 2
    return int(np.count_nonzero(hashes == np.partition(hashes, middle)[middle]))
