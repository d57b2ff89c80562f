"""Decides which tables of a join are gathered first, so that their keys narrow the other scans.

A table that is gathered first is a *source*. It costs a stage, and its rows are held in memory, so
it must save more than that in the tables that it narrows, directly or through further sources. The
decision is made again after each stage, with the real sizes of the sources so far.

Costs are counted in rows read. Keys are assumed to be equally frequent, and conditions to be
independent. A wrong estimate makes a query slower, but never changes its result.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from math import inf, prod, sqrt
from typing import Final

from aggregator.reads.join_reduction import Reduction

GUESSED_SHARE: Final = 0.1
"""The share of rows or groups that is assumed to meet conditions about which nothing is known."""


@dataclass(frozen=True, slots=True)
class Costs:
    """``stage_rows``: the fixed cost of a source. ``source_row``: the added cost of each of its
    rows. ``share_max``: keys are sent only if they leave at most this share of a table's rows.
    ``stages_min``: stages are considered only if reading some table costs more than this many.
    """

    stage_rows: float
    source_row: float
    share_max: float
    stages_min: int = 1


SHARED_MEMORY: Final = Costs(200_000, 16, 0.3, 5)
"""Leaves in this process stream a table into the join, unless it is a source.

Tables of up to a million rows join faster as the engine's cached copies, which can't be narrowed.
"""
NETWORK: Final = Costs(15_000, 0, 0.5)
"""Other leaves send every table, which makes each row about ten times as costly."""
FORCED: Final = Costs(-inf, 0, 1)
"""Every possible reduction is used."""


@dataclass(frozen=True, slots=True)
class Estimate:
    """What is expected of a table before any reduction.

    ``stored``: the rows of its collection. ``scanned``: those that indexes leave. ``rows``: those
    that meet its conditions. ``distinct``: for some columns, a lower bound for the number of stored
    values. ``limit``: its LIMIT. ``groups_share``: for an aggregate, the share of groups that it
    keeps; None for other tables. ``row_cost``: what reading one row costs.
    """

    stored: int
    scanned: float
    rows: float
    distinct: Mapping[str, int] = field(default_factory=dict)
    limit: float = inf
    groups_share: float | None = None
    row_cost: int = 1


@dataclass(frozen=True, slots=True)
class Source:
    """A gathered table: its rows, the share of its collection that they stand for, and the number
    of distinct keys by column. Columns that are not listed have no keys to send.
    """

    rows: float
    share: float
    keys: Mapping[str, float]


_Shares = dict[str, dict[str, float]]
"""By table and column, the share of rows that the best keys so far leave."""


class JoinOrder:
    """Chooses the sources of one query, stage by stage."""

    def __init__(
        self,
        reductions: Iterable[Reduction],
        estimates: Mapping[str, Estimate],
        costs: Costs,
        keys_max: int,
    ) -> None:
        self._estimates = estimates
        self._costs = costs
        self._keys_max = keys_max
        self._from: dict[str, list[Reduction]] = {table: [] for table in estimates}
        self._domains: dict[tuple[str, str], int] = {}
        """For each target column, the rows of the smallest collection that must have its keys."""
        for one in reductions:
            self._from[one.source].append(one)
            known = self._domains.get((one.target, one.column), estimates[one.target].stored)
            self._domains[one.target, one.column] = min(known, estimates[one.source].stored)
        self._waiting = dict.fromkeys(estimates)
        self._shares: _Shares = {table: {} for table in estimates}
        self.filters: dict[str, list[Reduction]] = defaultdict(list)
        """By target, the reductions from gathered sources whose keys are worth sending."""

    def expected(self, table: str) -> Source:
        """What a table is expected to return, with the filters that are known so far."""
        return self._expected(table, self._shares)

    def key_columns(self, table: str) -> set[str]:
        """The columns of a table whose keys can narrow a table that is not gathered yet."""
        return {one.source_column for one in self._from[table] if one.target in self._waiting}

    def add(self, table: str, source: Source) -> None:
        """Records the real size of a gathered table."""
        del self._waiting[table]
        for one, share in self._narrowing(table, source, self._waiting):
            self.filters[one.target].append(one)
            _lower(self._shares, one, share)

    def next_stage(self, excluded: Collection[str] = ()) -> list[str]:
        """The sources to gather now; none if the remaining tables should be read at once.

        It starts with all tables that narrow another one, and drops those that don't pay.
        """
        allowed = [table for table in self._waiting if table not in excluded]
        cost, sources = self._simulated(allowed)
        if self._costs is not FORCED and sources:
            for table in reversed(sources):
                if table in sources:
                    other = self._simulated([one for one in sources if one != table])
                    cost, sources = other if other[0] <= cost else (cost, sources)
            if self._simulated([])[0] <= cost:
                return []
        return [table for table, waits in sources.items() if not waits]

    def _simulated(self, allowed: list[str]) -> tuple[float, dict[str, bool]]:
        """The cost of reading the remaining tables with these sources, the smallest first.

        Also returns the sources that narrow a table, in order, and whether each must wait for an
        earlier one.
        """
        shares = {table: dict(own) for table, own in self._shares.items()}
        waiting, narrowed = dict(self._waiting), set[str]()
        sources: dict[str, bool] = {}
        cost = 0.0
        untried = {table: self._expected(table, shares) for table in allowed if self._from[table]}
        while untried:
            table = min(untried, key=lambda one: untried[one].rows)
            source = untried.pop(table)
            for one, share in self._narrowing(table, source, waiting):
                if _lower(shares, one, share):
                    sources[table] = table in narrowed
                    narrowed.add(one.target)
                    if one.target in allowed and self._from[one.target]:
                        untried[one.target] = self._expected(one.target, shares)
            if table in sources:
                del waiting[table]
                cost += self._costs.stage_rows + source.rows * self._costs.source_row
        for table in self._waiting:
            # Rows are scattered, so a share of them lies in a larger share of the pages.
            estimate = self._estimates[table]
            rows = sqrt(estimate.stored * estimate.scanned * prod(shares[table].values()))
            cost += rows * estimate.row_cost
        return cost, sources

    def _expected(self, table: str, shares: _Shares) -> Source:
        estimate = self._estimates[table]
        rows = estimate.rows * prod(shares[table].values())
        share = rows / max(estimate.stored, 1)
        if estimate.groups_share is not None:
            domains = (self._domains[one.target, one.column] for one in self._from[table])
            rows = min(rows, max(domains, default=rows)) * estimate.groups_share
            share *= estimate.groups_share
        if rows > estimate.limit:
            rows, share = estimate.limit, share * estimate.limit / rows
        columns = self._from[table] if rows <= self._keys_max else ()
        return Source(rows, share, {one.source_column: rows for one in columns})

    def _narrowing(
        self, table: str, source: Source, waiting: Collection[str]
    ) -> Iterable[tuple[Reduction, float]]:
        """Yields the reductions by a source that are worth using, with the share that each leaves.

        Keys are taken to leave the share that the source has of its own collection, as those of a
        filtered dimension do. They leave more if they are most of the possible keys, as those of a
        filtered fact table may be. They leave less if the target is known to have far more values.
        """
        for one in self._from[table]:
            keys = source.keys.get(one.source_column)
            if keys is None or one.target not in waiting:
                continue
            distinct = self._estimates[one.target].distinct.get(one.column, 0)
            domain = max(self._domains[one.target, one.column], distinct, 1)
            share = min(max(source.share, keys / domain), keys / distinct if distinct else 1, 1)
            if share <= self._costs.share_max:
                yield one, share


def _lower(shares: _Shares, reduction: Reduction, share: float) -> bool:
    """Notes the share that a reduction leaves. True if no other keys for its column leave less."""
    own = shares[reduction.target]
    is_lower = share < own.get(reduction.column, inf)
    if is_lower:
        own[reduction.column] = share
    return is_lower
