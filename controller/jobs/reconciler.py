"""The reconciler starts automatic jobs that replace lost replicas and rebalance the leaves."""

import asyncio
import secrets
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Snapshot
from alder.catalog.shards import ReplicaState
from alder.states.jobs import Job, JobKind, JobState, Step
from alder.v1 import catalog_pb2
from controller.catalog import Catalog
from controller.changes import CatalogState, Change, PutCollection, RemoveNode
from controller.jobs.runner import after_each_change
from controller.jobs.shard_map import without
from controller.jobs.submission import submitted
from controller.jobs.survey import Survey
from controller.placement.automatic import align, balance, lost_leaves, replicate
from controller.placement.colocation import strays
from controller.placement.forecast import forecast
from controller.placement.layout import Layout
from controller.placement.new_shards import open_leaves
from controller.settings import PlacementSettings

REPLAN_S: Final = 5.0
"""How often the reconciler plans again while replicas are missing and nothing else changes."""
_OPERATIONS_MAX: Final = 1_000
"""The maximum number of operations in an automatic job. Further operations go into a later job."""


class Reconciler:
    """Starts jobs that restore the desired number and placement of replicas.

    While the placement already matches the desired state, the reconciler makes no calls to leaves.
    """

    def __init__(self, catalog: Catalog, survey: Survey, settings: PlacementSettings) -> None:
        self._catalog = catalog
        self._survey = survey
        self._settings = settings
        self._planned_for: object = None
        self._aligned_for: object = None
        self._quiet_since_s = survey.monotonic_s()

    async def run_forever(self) -> None:
        """Reconciles after each change of the catalog, until cancelled."""
        await after_each_change(self._catalog, self._reconcile)

    async def _reconcile(self) -> None:
        await self._catalog.change(self._without_departed)
        await self._forget_deleted(self._catalog.state)
        await self._replicate(self._catalog.state)
        await self._align(self._catalog.state)
        await self._balance(self._catalog.state)

    def _without_departed(self, state: CatalogState) -> Sequence[Change]:
        """Returns the catalog changes that remove tailers and aggregators that stay down.

        Such a node is removed after the grace period. It stores no data, and under Kubernetes it
        restarts with a new name, so its old entry would never be used again.
        """
        return [
            RemoveNode(name)
            for name, down_s in self._survey.down_s(state.snapshot).items()
            if down_s >= self._settings.grace_s
            if state.snapshot.nodes[name].role != catalog_pb2.NODE_ROLE_LEAF
        ]

    async def _replicate(self, state: CatalogState) -> None:
        snapshot = state.snapshot
        lost = lost_leaves(snapshot, self._survey.down_s(snapshot), self._settings.grace_s)
        uneven = _with_wrong_count(snapshot)
        situation = lost, uneven, open_leaves(snapshot), self._survey.monotonic_s() // REPLAN_S
        before, self._planned_for = self._planned_for, situation
        if not (lost or uneven) or situation == before:
            return
        reports = await self._survey.reports(snapshot)
        layout = await asyncio.to_thread(Layout, state, reports, self._settings)
        await asyncio.to_thread(replicate, layout, lost, self._resting(state))
        del layout.operations[_OPERATIONS_MAX:]
        await self._submit(forecast(layout, JobKind.REPLICATE))

    async def _align(self, state: CatalogState) -> None:
        """Brings back the collections that have left the shard map of their colocation group."""
        situation = state.snapshot.revision, self._survey.monotonic_s() // REPLAN_S
        before, self._aligned_for = self._aligned_for, situation
        if situation == before or not strays(state.snapshot):
            return
        reports = await self._survey.reports(state.snapshot)
        layout = await asyncio.to_thread(Layout, state, reports, self._settings)
        kind = await asyncio.to_thread(align, layout, self._resting(state))
        del layout.operations[_OPERATIONS_MAX:]
        await self._submit(forecast(layout, kind))

    async def _balance(self, state: CatalogState) -> None:
        """Starts an automatic rebalance, but only after no job has run for a while.

        The wait is needed because the load of a replica that has just moved is not known yet.
        """
        auto, now_s = state.auto_balance, self._survey.monotonic_s()
        if any(job.state is JobState.RUNNING for job in state.jobs.values()):
            self._quiet_since_s = now_s
        if not auto.enabled or now_s - self._quiet_since_s <= self._settings.auto_interval_s:
            return
        self._quiet_since_s = now_s
        reports = await self._survey.reports(state.snapshot)
        layout = await asyncio.to_thread(Layout, state, reports, self._settings, auto.by)
        if layout.on_leaf.keys() <= reports.by_leaf.keys():
            kind = await asyncio.to_thread(balance, layout, self._resting(state))
            del layout.operations[_OPERATIONS_MAX:]
            await self._submit(forecast(layout, kind, auto.min_serving, auto.max_concurrent))

    async def _submit(self, plan: Job) -> None:
        if plan.operations:
            plan = replace(plan, plan_id=secrets.token_hex(8), automatic=True)
            await self._catalog.change(lambda now: submitted(now, plan, time.time_ns() // 1_000))

    def _resting(self, state: CatalogState) -> set[tuple[int, int]]:
        """The shards whose last job failed recently, and those whose right replica is unknown."""
        since_us = (time.time() - self._settings.retry_s) * 1e6
        collections = state.snapshot.collections.values()
        diverged = {(one.collection_id, at) for one in collections for at in one.diverged_shards}
        return diverged | {
            (operation.collection_id, replica.shard)
            for job in state.jobs.values()
            if job.automatic and (job.ended_us or job.created_us) > since_us
            for operation in job.operations
            if operation.step in (Step.UNDOING, Step.UNDONE)
            for replica in operation.replicas
        }

    async def _forget_deleted(self, state: CatalogState) -> None:
        """Removes each dropped replica from the catalog once its leaf has deleted the data.

        Such replicas remain in the catalog if their leaf was down when the job ended.
        """
        snapshot = state.snapshot
        dropped = {
            name: [one for one in collection.in_transit if one.state is ReplicaState.DROPPED]
            for name, collection in snapshot.collections.items()
        }
        leaves = {one.leaf for replicas in dropped.values() for one in replicas}
        for job in state.jobs.values() if leaves else ():
            dropping = (o for o in job.operations if o.step in (Step.DROPPING, Step.UNDOING))
            leaves -= {one.leaf for operation in dropping for one in operation.replicas}
        if not leaves:
            return
        reports = await self._survey.reports(snapshot, leaves=leaves)

        def decide(now: CatalogState) -> Sequence[Change]:
            return [
                PutCollection(without(one, gone))
                for name, one in snapshot.collections.items()
                if now.snapshot.collections.get(name) is one
                if (gone := [r for r in dropped[name] if reports.is_deleted(one.collection_id, r)])
            ]

        await self._catalog.change(decide)


def _with_wrong_count(snapshot: Snapshot) -> dict[str, int]:
    """Finds the collections in which a shard has too few or too many replicas.

    Returns a mapping from the name of each such collection to its desired number of replicas.
    """
    return {
        name: one.replicas
        for name, one in snapshot.collections.items()
        if any(len(shard.leaves) != one.replicas for shard in one.shards)
    }
