"""The controller's part of an upgrade, which runs in the background while queries continue.

It looks after each collection that has a baseline:

- Replicas that stopped at different positions have decoded the records between them by different
  rules, and so has a replica that was refilled from the log. So replicas with another baseline
  than the rest are replaced by copies.
- If earlier rules have lost or misread data, the collection is rebuilt, one at a time. The rebuilt
  collection has no baseline. If that is not possible or not safe (:mod:`upgrade.obstacles`), the
  catalog gets the reason, which `alder status` shows.

All state is in the catalog, so any controller can resume the work.
"""

import asyncio
import logging
import math
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Final

from alder.catalog.baseline import Baseline
from alder.catalog.model import Collection, next_name
from alder.catalog.positions import PositionVector, cut
from alder.catalog.shards import Replica, Shard
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.logs.repeats import ALWAYS
from alder_common.tasks.supervisor import Supervisor
from controller.changes import CatalogState, Change, PutCollection
from controller.jobs import divergence
from controller.jobs.survey import Survey
from controller.placement.reports import Reports
from controller.service import Controller
from upgrade.obstacles import collection_obstacle, count_quarantined, lack_of_space

logger = logging.getLogger(__name__)
BUSY_INTERVAL_S: Final = 1.0
IDLE_INTERVAL_S: Final = 10.0
RETRY_S: Final = 60.0
"""How often a rebuild that could not begin is tried again. Checking the sources may be costly."""
BEGIN_TIMEOUT_S: Final = 60.0
_TRANSIENT: Final = frozenset({Reason.UNAVAILABLE, Reason.DEADLINE, Reason.OVERLOADED})


class Recovery:
    """Use between :meth:`start` and :meth:`close`, on the controller's event loop."""

    def __init__(self, controller: Controller, survey: Survey) -> None:
        self._controller = controller
        self._survey = survey
        self._resting_until_s: dict[int, float] = {}
        """When each collection is next due for a rebuild; infinite if it needs or can have none."""
        self._loops = Supervisor()

    async def start(self) -> None:
        """Starts the background task."""
        self._loops.supervise("recovery after an upgrade", self._run)

    async def close(self) -> None:
        """Stops the background task. A running rebuild stays in the catalog."""
        await self._loops.close()

    async def _run(self) -> None:
        """Ends once no collection has a baseline, because only a start can bring one."""
        while self._with_baselines():
            is_busy = await self.round()
            await asyncio.sleep(BUSY_INTERVAL_S if is_busy else IDLE_INTERVAL_S)

    async def round(self) -> bool:
        """Does what can be done now. Returns True if there is more to do soon."""
        watched = [one for one in self._with_baselines() if one.replicas > 1 or self._is_due(one)]
        if not watched:
            return False
        reports = await self._survey.reports(self._controller.snapshot)
        is_busy = False
        for collection in watched:
            try:
                await self._align_replicas(collection, reports)
                if self._is_due(collection):
                    is_busy |= await self._recover(collection, reports)
            except AlderError as error:
                logger.warning("the upgrade of %s has to wait: %s", collection.name, error)
        return is_busy

    def _with_baselines(self) -> list[Collection]:
        return [one for one in self._controller.snapshot.collections.values() if one.baseline]

    def _is_due(self, collection: Collection) -> bool:
        """The copy of a rebuild that began before the upgrade is due only once it serves."""
        until_s = self._resting_until_s.get(collection.collection_id, -math.inf)
        return not collection.topic and until_s <= time.monotonic()

    async def _align_replicas(self, collection: Collection, reports: Reports) -> None:
        for shard in collection.shards:
            kept, others = split_by_baseline(collection.collection_id, shard, reports)
            if others:
                which = collection.name, collection.collection_id, shard.shard
                await self._controller.change(partial(_discard, which, others, kept))
                message = "the replicas of %s/%d on %s were upgraded at other positions, and are "
                leaves = ", ".join(sorted(others))
                logger.warning(message + "replaced by copies", collection.name, shard.shard, leaves)

    async def _recover(self, collection: Collection, reports: Reports) -> bool:
        """Takes the next step of a collection's rebuild. Returns True if another is due soon."""
        baseline, owner = collection.baseline, collection.collection_id
        assert baseline is not None
        if baseline.rebuild_id:
            return await self._finish(collection, baseline, reports)
        if not all(reports.answers(owner, replica) for replica in _replicas(collection)):
            return True
        stored = [reports.of(owner, replica).baseline for replica in _replicas(collection)]
        faults = {*baseline.faults, *(fault for replica in stored for fault in replica.faults)}
        baseline = replace(baseline, faults=tuple(sorted(faults)))
        await self._store(collection, baseline)
        if not faults:
            self._resting_until_s[owner] = math.inf
            return False
        if any(map(self._is_rebuilding, self._with_baselines())) or self._has_job(owner):
            return True
        if obstacle := (
            max(replica.obstacle for replica in stored)
            or collection_obstacle(collection, faults, reports)
            or lack_of_space(collection, reports)
        ):
            await self._give_up(collection, baseline, obstacle, 0.0)
            return False
        return await self._begin(collection, baseline)

    async def _begin(self, collection: Collection, baseline: Baseline) -> bool:
        request = catalog_pb2.RebuildRequest(
            name=collection.name, step=catalog_pb2.REBUILD_STEP_BEGIN
        )
        try:
            response = await self._controller.rebuild(request, BEGIN_TIMEOUT_S)
        except AlderError as error:
            if error.reason in _TRANSIENT:
                raise
            if error.reason is Reason.OUT_OF_RANGE:
                # The error's own advice is about giving up rows, which nobody has asked for.
                why = "its log or its other sources no longer have all of its records"
                await self._give_up(collection, baseline, why, math.inf)
            else:
                await self._give_up(collection, baseline, error.message, RETRY_S)
            return False
        copy_id = response.collection.collection_id
        await self._store(collection, replace(baseline, unrecoverable="", rebuild_id=copy_id))
        faults = "; ".join(baseline.faults)
        logger.info("rebuilding %s, because %s", collection.name, faults, extra=ALWAYS)
        return True

    async def _finish(self, collection: Collection, baseline: Baseline, reports: Reports) -> bool:
        """Lets the copy serve once it has all that queries may have seen."""
        if not self._is_rebuilding(collection):
            why = baseline.unrecoverable or "its rebuild was aborted"
            await self._give_up(collection, baseline, why, math.inf)
            return False
        target = _served_cut(collection, reports)
        # The target comes first, so that a copy can reach it while records keep arriving.
        later = await self._survey.reports(self._controller.snapshot)
        if not self._is_rebuilding(collection):
            return True
        entries = self._controller.snapshot.collections
        collection, copy = entries[collection.name], entries[next_name(collection.name)]
        if obstacle := collection_obstacle(collection, set(baseline.faults), later):
            await self._end_rebuild(collection, copy, catalog_pb2.REBUILD_STEP_ABORT)
            await self._give_up(collection, replace(baseline, rebuild_id=0), obstacle, 0.0)
            return False
        if target is None or not all(later.answers(copy.collection_id, r) for r in _replicas(copy)):
            return True
        reached = [later.positions(copy.collection_id, replica) for replica in _replicas(copy)]
        if not cut(reached).reaches(copy.still_read(target)):
            return True
        if count_quarantined(copy, later) <= count_quarantined(collection, later):
            await self._end_rebuild(collection, copy, catalog_pb2.REBUILD_STEP_FINISH)
            logger.info("%s is rebuilt by today's rules", collection.name, extra=ALWAYS)
        # A copy that is ahead may just have seen new invalid records first.
        elif (served := _served_cut(collection, later)) and all(map(served.reaches, reached)):
            await self._end_rebuild(collection, copy, catalog_pb2.REBUILD_STEP_ABORT)
            why = "today's rules or limits would move some of its rows to quarantine"
            await self._give_up(collection, baseline, why, math.inf)
        return True

    async def _end_rebuild(
        self, collection: Collection, copy: Collection, step: catalog_pb2.RebuildStep
    ) -> None:
        await self._controller.rebuild(
            catalog_pb2.RebuildRequest(
                name=collection.name, step=step, collection_id=copy.collection_id
            )
        )

    def _has_job(self, collection_id: int) -> bool:
        """A rebuild would make the collection's split or merge fail."""
        return any(
            operation.collection_id == collection_id and not operation.has_ended
            for job in self._controller.state.jobs.values()
            if not job.has_ended
            for operation in job.operations
        )

    def _is_rebuilding(self, collection: Collection) -> bool:
        copy = self._controller.snapshot.collections.get(next_name(collection.name))
        baseline = collection.baseline
        return bool(copy and baseline and copy.collection_id == baseline.rebuild_id)

    async def _give_up(
        self, collection: Collection, baseline: Baseline, why: str, rest_s: float
    ) -> None:
        self._resting_until_s[collection.collection_id] = time.monotonic() + rest_s
        if why != baseline.unrecoverable:
            await self._store(collection, replace(baseline, unrecoverable=why))
            message = "%s is not rebuilt (%s), although under earlier rules %s"
            logger.warning(message, collection.name, why, "; ".join(baseline.faults), extra=ALWAYS)

    async def _store(self, seen: Collection, baseline: Baseline) -> None:
        def decide(state: CatalogState) -> Sequence[Change]:
            now = state.snapshot.collections.get(seen.name)
            if now is None or now.collection_id != seen.collection_id or now.baseline == baseline:
                return ()
            return (PutCollection(replace(now, baseline=baseline)),)

        await self._controller.change(decide)


def split_by_baseline(owner: int, shard: Shard, reports: Reports) -> tuple[set[str], set[str]]:
    """Returns the leaves whose replicas of a shard stay, and those with another baseline.

    The largest group stays. Among equals it is the one with the most old rows, because queries have
    seen those. Replicas that can't serve now are in neither set.
    """
    groups: dict[tuple[int, str], set[str]] = defaultdict(set)
    for replica in map(shard.on, shard.leaves):
        if reports.answers(owner, replica):
            at = PositionVector.from_proto(reports.of(owner, replica).baseline.positions)
            groups[sum(at.offsets.values()), str(at)].add(replica.leaf)
    ranked = [groups[key] for key in sorted(groups, key=lambda key: (len(groups[key]), key))]
    return ranked.pop() if ranked else set(), set().union(*ranked)


def _replicas(collection: Collection) -> Iterator[Replica]:
    return (shard.on(leaf) for shard in collection.shards for leaf in shard.leaves)


def _served_cut(collection: Collection, reports: Reports) -> PositionVector | None:
    """The newest cut that a query can read; None if no replica of some shard can serve."""
    owner, newest = collection.collection_id, []
    for shard in collection.shards:
        serving = [one for one in map(shard.on, shard.leaves) if reports.answers(owner, one)]
        if not serving:
            return None
        newest.append(reduce(PositionVector.merged, (reports.positions(owner, r) for r in serving)))
    return cut(newest)


def _discard(
    shard: tuple[str, int, int], wrong: set[str], right: set[str], state: CatalogState
) -> Sequence[Change]:
    return divergence.discard(state, *shard, wrong, right)
