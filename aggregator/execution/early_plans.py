"""Plans a query before any leaf is called, to skip shards and to save a round of calls.

The plan is made for the schemas that the leaves last reported. Its conditions tell which shards
the query needs (:mod:`aggregator.reads.shard_keys`). The usual query then sends its fragments at
once (:mod:`aggregator.gather.assumed_cut`). Any other asks only these shards for their positions.

A skipped shard may have a new field, which `SELECT *` would list with only NULL values. So all
shards are asked for their schemas about once a second, while queries skip some.
"""

import asyncio
import contextvars
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from aggregator.execution.cut import CutSelector
from aggregator.execution.model import Cut, Prepared, Run
from aggregator.gather.assumed_cut import AssumedCut
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.gather.scatter import Scatter
from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.prepared import PreparedStatement
from aggregator.reads.plan import State
from aggregator.reads.shard_keys import (
    Slots,
    has_slots,
    may_skip_shards,
    slots_for,
    slots_of_plan,
    with_slots,
)
from aggregator.statement.table_name import TableName
from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.errors import AlderError
from alder.v1 import query_pb2
from alder_common.fragments.assumed_state import outdated
from alder_common.tasks.at_once import at_once

SURVEY_EVERY_S: Final = 1.0
SURVEY_AGE_S_MAX: Final = 2.0
"""A query that skips shards waits for a new survey if the last one is older."""
RECENT_S: Final = 0.025
"""While rows arrive so fast that leaves rarely agree, positions of this age are used as the cut."""

PlanAlone = Callable[[Cut], Coroutine[Any, Any, BoundPlan | None]]
"""Plans the statement for some schemas; None if that needs the results of other queries."""


@dataclass(frozen=True, slots=True)
class Outline:
    """The shards that a query needs, by table name. ``prepared`` is the plan that said so.

    ``may_assume`` is false if a request for positions is likely to save more than it costs.
    """

    needed: Mapping[str, Collection]
    prepared: Prepared | None = None
    may_assume: bool = True

    def plan_for(self, at: Cut) -> BoundPlan | None:
        """The plan, if it was made for the same schemas and layout as a cut has."""
        if self.prepared is None:
            return None
        before, now = self.prepared.at.tables, at.tables
        is_same = all(one.schema is before.states[name].schema for name, one in now.states.items())
        is_same = is_same and (before.versions, before.layouts) == (now.versions, now.layouts)
        return self.prepared.bound if is_same else None


@dataclass(eq=False, repr=False)
class EarlyPlans:
    """Finds the shards and the cut of queries from remembered state. Use from one event loop."""

    scatter: Scatter
    cuts: CutSelector
    _surveys: dict[int, asyncio.Task[None]] = field(default_factory=dict, init=False)

    async def close(self) -> None:
        """Cancels the running surveys."""
        for task in self._surveys.values():
            task.cancel()
        await asyncio.gather(*self._surveys.values(), return_exceptions=True)

    async def outline(
        self,
        run: Run,
        collections: Mapping[str, Collection],
        prepared: PreparedStatement,
        plan: PlanAlone,
        is_retry: bool,
    ) -> Outline | None:
        """Finds the shards that a query needs; None if it must ask all shards for their state."""
        whole, policy = collections.values(), run.coverage.policy
        may_lack_shards = policy.tolerant and (run.coverage.failed or run.coverage.suspects)
        if run.writes_to or may_lack_shards or policy.staleness_us_max is not None:
            return None
        if run.snapshot or OWN_CHANGES.get():
            return None
        if all(map(self.scatter.shares_memory, whole)):
            return None  # Their state costs no call.
        skipping = [one for one in whole if may_skip_shards(one)]
        if not skipping:
            return Outline(collections)
        is_new = is_retry or not all(map(self._is_seen, skipping))
        if is_new:
            await self._survey(whole, 0.0)
        while True:
            outline = await self._try_outline(collections, prepared, plan)
            # The keys of one table may let another skip shards.
            is_whole = outline and outline.needed == collections and len(collections) == 1
            if is_new or is_whole:
                return outline
            is_new = await self._survey(whole, SURVEY_AGE_S_MAX if outline else 0.0)
            if not is_new:
                return outline

    def assume_cut(
        self, run: Run, collections: Mapping[str, Collection], needed: Mapping[str, Collection]
    ) -> Cut | None:
        """A cut that the query's first fragments confirm; None if positions must be fetched."""
        request, coverage = run.request, run.coverage
        is_latest = request.consistency == query_pb2.CONSISTENCY_LATEST
        if request.as_of or request.min_lsn or is_latest or coverage.failed or coverage.suspects:
            return None
        if any(
            TableName.decode(name).as_of or one.has_lake_sources or one.diverged_shards
            for name, one in needed.items()
        ):
            return None
        if any(one.changing_sources or one.has_commits for one in needed.values()):
            return None
        if any(one.table and one.table.end is None for one in needed.values()):
            return None  # Its first snapshot is still being read.
        routes = self.scatter.router.routes(needed.values(), coverage)
        chosen = {name: routes[one.collection_id].collection for name, one in needed.items()}
        positions: dict[str, PositionVector] = {}
        assumed = {}
        for name, one in chosen.items():
            if (found := self._assume(run, one, partial(positions.__setitem__, name))) is None:
                return None
            assumed[one.collection_id], positions[name] = found, found.at
        states = {one.collection_id: self.scatter.seen_state(one) for one in chosen.values()}
        at = Cut(chosen, routes, states, positions, assumed=assumed)
        return self.cuts.begin(run, narrowed(at, collections))

    def _assume(
        self, run: Run, collection: Collection, report: Callable[[PositionVector], None]
    ) -> AssumedCut | None:
        key, shards = collection.collection_id, [one.shard for one in collection.shards]
        seen = self.scatter.last_seen[key]
        fingerprints = seen.schemas.fingerprints
        if not all(map(fingerprints.__contains__, shards)):
            return None
        least, at = self.cuts.least_positions(run, collection), None
        if len(collection.shards_by_leaf()) > 1:
            # With an open cut, the leaves that turn out to be ahead do their work twice.
            is_safe = seen.is_quiet or (key, run.shape_id) in self.scatter.brief_shapes
            if seen.is_skewed or not is_safe:
                since_s = min(run.begun_s, time.monotonic() - RECENT_S * seen.is_skewed)
                at = seen.cut_since(shards, since_s)
                if at is None or not at.reaches(least):
                    return None

        def confirm(cut: PositionVector, read: Set[int]) -> None:
            if self.cuts.whole_cuts.with_commits([collection]):
                raise outdated("the collection has got a commit")
            own = tuple(one for one in collection.shards if one.shard in read)
            asked = collection if len(own) == len(shards) else replace(collection, shards=own)
            self.scatter.served[key] = self.scatter.served[key].with_cut(asked, cut)
            self.cuts.poison_statements.answered(one.leaf for one in own)
            report(cut)

        return AssumedCut(fingerprints, least if at is None else at, at is None, confirm)

    def _is_seen(self, collection: Collection) -> bool:
        return bool(self.scatter.last_seen[collection.collection_id].schemas.parts)

    async def _try_outline(
        self, collections: Mapping[str, Collection], prepared: PreparedStatement, plan: PlanAlone
    ) -> Outline | None:
        whole = collections.values()
        seen = [self.scatter.last_seen[one.collection_id] for one in whole]
        if not all(one.schemas.parts for one in seen):
            return None
        planned = None
        try:
            if prepared.needs_one_shard:  # All single shards have one plan, which then runs too.
                at = self._seen({n: with_slots(one, set()) for n, one in collections.items()})
                planned = at_once(plan(at))
            if planned is None and (planned := await plan(at := self._seen(collections))) is None:
                return None
        except AlderError:
            return None  # A newer schema may have the missing field.
        slots = _slots(planned, collections, at.states)
        needed = {
            name: with_slots(one, slots.get(one.collection_id)) for name, one in collections.items()
        }
        prepared.needs_one_shard = all(len(one.shards) == 1 for one in needed.values())
        # If keys are hashed as text, a number skips shards only if they are known to lack strings.
        hashes_text = any(one.key_form is not KeyForm.NORMAL for one in whole)
        gains = hashes_text and slots != _slots(planned, collections, at.states, True)
        return Outline(needed, Prepared(planned, at), not gains)

    def _seen(self, collections: Mapping[str, Collection]) -> Cut:
        """A cut without positions, for the planner."""
        states = {one.collection_id: self.scatter.seen_state(one) for one in collections.values()}
        return Cut(collections, {}, states, {})

    async def _survey(self, collections: Iterable[Collection], age_s_max: float) -> bool:
        """Starts the surveys that are due. True if it has waited for some, as they were too old."""
        awaited = []
        for one in collections:
            key = one.collection_id
            age_s = time.monotonic() - self.scatter.last_seen[key].surveyed_s
            if age_s > min(SURVEY_EVERY_S, age_s_max) and key not in self._surveys:
                work = self._run_survey(one)
                self._surveys[key] = asyncio.create_task(work, context=contextvars.Context())
            if age_s > age_s_max:
                awaited.append(self._surveys[key])
        if awaited:
            await asyncio.wait(awaited)
        return bool(awaited)

    async def _run_survey(self, collection: Collection) -> None:
        try:
            await self.scatter.survey(collection)
        finally:
            del self._surveys[collection.collection_id]


def _slots(
    bound: BoundPlan,
    collections: Mapping[str, Collection],
    states: Mapping[int, State],
    is_current: bool = False,
) -> dict[int, Slots]:
    if bound.lookup is None:
        return slots_of_plan(bound.plan, collections, states, is_current)
    key = (collection := collections[bound.outline.reads[0].collection]).collection_id
    return {key: slots_for(bound.lookup_terms(), collection, states[key].schema, is_current)}


def narrowed(at: Cut, collections: Mapping[str, Collection]) -> Cut:
    """Marks the collections of which a cut skips shards. ``collections`` have all shards."""
    skipping = {
        one.collection_id: len(one.shards)
        for name, one in collections.items()
        if len(at.collections[name].shards) < len(one.shards)
        and not at.missing.get(one.collection_id)
    }
    return replace(at, narrowed=skipping) if skipping else at


def check_plan(prepared: Prepared, is_helper: bool) -> None:
    """Raises the error :func:`outdated` unless a plan can run at its cut.

    It may differ from the outline, because of a newer schema. ``is_helper``: the statement itself
    runs later, at the same cut.
    """
    plan, at = prepared.outline, prepared.at
    if at.narrowed and not prepared.is_outlined:
        needed, chosen = _slots(prepared.bound, at.collections, at.states), at.by_id()
        if not all(has_slots(chosen[key], needed[key]) for key in needed.keys() & at.narrowed):
            raise outdated("the plan needs more shards")
    if at.assumed:
        # The first fragment fixes the cut, so it must read all shards that later ones do.
        reads = sorted([at.collections[one.collection].collection_id for one in plan.reads])
        is_once = reads == sorted(at.assumed) and len(reads) == len(at.collections)
        if is_helper or plan.colocated or not is_once:
            raise outdated("the plan needs its cut first")
