"""Drives one operation (a move, split or merge) through its steps.

The driver polls the leaves, lets :mod:`controller.jobs.steps` decide the next step, and commits
that step to the catalog.
"""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector, cut
from alder.catalog.sources import Source
from alder.errors import AlderError
from alder.states.jobs import Step
from alder.v1 import leaf_pb2
from controller.catalog import Catalog
from controller.changes import CatalogState, Change
from controller.jobs.shard_map import collection_of, serving
from controller.jobs.steps import Observed, Running
from controller.jobs.stored_digests import difference
from controller.jobs.survey import Survey
from controller.placement.reports import Reports

PAUSE_S_MIN: Final = 0.02
PAUSE_S_MAX: Final = 1.0
"""The longest pause between two polls of the leaves.

The pause also bounds the lag of a new replica that counts as caught up: the replica must reach the
positions that the old replicas had at the previous poll.
"""
_BUILD_WAIT_MS: Final = 1_000
_WATCHING_BOTH: Final = Step.CATCHING_UP, Step.VERIFYING, Step.DRAINING


class StepDriver:
    """Advances one operation (a move, split or merge) from its current step to the next."""

    def __init__(
        self,
        catalog: Catalog,
        survey: Survey,
        grace_s: float,
        job_id: int,
        index: int,
        verified: set[int],
    ) -> None:
        """The drivers of a job share ``verified``; see :class:`Observed`."""
        self._verified = verified
        self._catalog = catalog
        self._survey = survey
        self._grace_s = grace_s
        self._job_id = job_id
        self._index = index
        self._step = catalog.state.jobs[job_id].operations[index].step
        self._revision = catalog.state.snapshot.revision
        self._earlier: PositionVector | None = None
        self._ends: tuple[tuple[Source, ...], PositionVector] | None = None
        self._answered_s = survey.monotonic_s()
        self._difference: str | None = None
        self.waits_for = ""

    async def run(self) -> None:
        """Polls the leaves and commits decisions until the operation has left its current step."""
        pause_s = PAUSE_S_MIN
        while running := self._running(self._catalog.state):
            began_s = time.monotonic()
            try:
                await self._decide(await self._observe(running))
            except AlderError as error:
                self.waits_for = error.message
                self._verified.discard(self._index)
            await asyncio.sleep(began_s + pause_s - time.monotonic())
            pause_s = min(pause_s * 1.5, PAUSE_S_MAX)

    def _running(self, state: CatalogState) -> Running | None:
        job = state.jobs.get(self._job_id)
        if job is None or job.operations[self._index].step is not self._step:
            return None
        collection = collection_of(state.snapshot, job.operations[self._index])
        return Running(state.snapshot, collection, job, self._index) if collection else None

    async def _decide(self, seen: Observed) -> None:
        seen = replace(seen, verified=self._verified)

        def decide(state: CatalogState) -> Sequence[Change]:
            if (running := self._running(state)) is None:
                return ()
            (self._verified.add if running.is_verified(seen) else self._verified.discard)(
                self._index
            )
            _, self.waits_for = running.next_step(seen)
            return running.changes(seen)

        await self._catalog.change(decide)

    async def _observe(self, running: Running) -> Observed:
        reports = await self._ask_leaves(running)
        if self._step not in _WATCHING_BOTH:
            return Observed(reports)
        orphaned = self._is_orphaned(running, reports)
        if self._step is Step.DRAINING:
            readers = self._survey.readers_before(running.snapshot, self._revision)
            return Observed(reports, orphaned=orphaned, readers=readers)
        if orphaned and not running.operation.reshards:
            return Observed(reports, await self._ends_of(running.collection), orphaned=True)
        is_due = self._step is Step.VERIFYING and self._difference is None
        if is_due and running.compares_rows(reports):
            self._difference = await self._compare_rows(running, reports)
            reports = await self._ask_leaves(running)
        return Observed(reports, await self._target(running, reports), difference=self._difference)

    async def _target(self, running: Running, reports: Reports) -> PositionVector | None:
        now = running.served_cut(reports)
        target, self._earlier = now and (self._earlier or now), now
        if target is None or set(running.operation.removed) <= set(running.answering(reports)):
            self._ends = None
            return target
        # The unresponsive replica may be the only one with records that a source no longer has.
        collection = running.collection
        logs = (one for one in collection.sources if one.kind.is_stream)
        read = replace(collection, sources=tuple(one for one in logs if not one.paused))
        return target.merged(await self._ends_of(read))

    async def _ends_of(self, collection: Collection) -> PositionVector:
        """Returns the end offsets of the sources. New replicas must catch up to these offsets.

        The offsets are fetched once and cached, so that the replicas don't have to chase a moving
        target.
        """
        if self._ends is None or self._ends[0] != collection.sources:
            self._ends = collection.sources, await self._survey.ends(collection)
        return self._ends[1]

    async def _ask_leaves(self, running: Running) -> Reports:
        operation = running.operation
        request = leaf_pb2.ReplicasRequest(
            collection_id=operation.collection_id,
            with_digests=self._step is Step.VERIFYING,
            wait_ms=_BUILD_WAIT_MS if self._step is Step.COPYING else 0,
        )
        asked = operation.removed if self._step is Step.DROPPING else operation.added
        if self._step in _WATCHING_BOTH:
            asked = *operation.replicas, *serving(running.collection, operation)
        return await self._survey.reports(running.snapshot, request, (one.leaf for one in asked))

    def _is_orphaned(self, running: Running, reports: Reports) -> bool:
        """True if the shard's serving replicas count as lost, so the operation stops waiting.

        The replicas count as lost when none of them has responded during the grace period. They
        count as lost at once if all their leaves were already down when the job was submitted.
        """
        now_s, operation = self._survey.monotonic_s(), running.operation
        if running.served_cut(reports) is not None:
            self._answered_s = now_s
            return False
        lost_after_s = 0 if operation.orphaned and operation.is_undecided else self._grace_s
        down_s = self._survey.down_s(self._catalog.state.snapshot)
        return now_s - self._answered_s >= self._grace_s or all(
            down_s.get(one.leaf, -1) >= lost_after_s
            for one in serving(running.collection, operation)
        )

    async def _compare_rows(self, running: Running, reports: Reports) -> str | None:
        """Compares the stored rows of the old and the new shards, using one replica of each shard.

        Returns a description of the difference, "" if the rows are equal, or None if the replicas
        can't be compared yet.
        """
        old = [*{one.shard: one for one in running.answering(reports)}.values()]
        new = [*{one.shard: one for one in reversed(running.operation.added)}.values()]
        collection = running.collection
        are_there = all(reports.answers(collection.collection_id, one) for one in new)
        if not are_there or running.served_cut(reports) is None:
            return None
        self.waits_for = "the rows of old and new replicas are being compared"
        at = cut(running.positions(reports, one) for one in (*old, *new))
        return await difference(self._survey.directory, collection, old, new, at)
