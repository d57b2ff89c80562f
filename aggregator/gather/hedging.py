"""Hedged requests: a late request is also sent to other replicas, and the first response wins.

In two cases a request can't be hedged. Either the budget for hedged requests is used up, or the
plan needs all shards of the request on one leaf and no other leaf has them all. In both cases the
slow leaf is probed. If that leaf hangs, the query restarts on other replicas.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from functools import partial

from aggregator.gather.coverage import LeafError, LeafHangs, leaf_of
from aggregator.gather.leaf_calls import HANGS_S, gather
from aggregator.gather.routing import Route, Router
from aggregator.gather.survey import Surveyor
from aggregator.protection.hedge_budget import HedgeBudget
from alder.errors import AlderError
from alder_common.telemetry.metrics import HEDGES, HEDGES_WON


@dataclass(frozen=True, slots=True)
class Call[T]:
    """A request that any replica can serve.

    ``send`` sends the request to a leaf for some shards. Requests of one ``kind`` have similar
    latency. ``cheap``: the request needs almost no work on the leaf. ``fits``: returns true if the
    given leaves together can replace the original leaf. ``delay_s_max``: the request counts as late
    after this time, regardless of the latency of its kind.
    """

    send: Callable[[str, list[int]], Awaitable[T]]
    kind: Hashable
    cheap: bool = False
    fits: Callable[[list[str]], bool] = lambda _: True
    delay_s_max: float = math.inf


class Hedger:
    """Sends requests to replicas, hedging the late ones. Use it on one event loop only."""

    def __init__(self, router: Router, surveyor: Surveyor, budget: HedgeBudget) -> None:
        self._router = router
        self._surveyor = surveyor
        self._budget = budget

    async def ask_all[T](self, route: Route, call: Call[T]) -> list[T]:
        """Returns responses that cover each shard of the route exactly once. Raises AlderError."""
        by_leaf = route.collection.shards_by_leaf()
        if not route.replicas:
            return await gather([call.send(*asked) for asked in by_leaf.items()])
        found = await gather([self.ask(route, *asked, call) for asked in by_leaf.items()])
        return [answer for answers in found for answer in answers]

    async def ask[T](self, route: Route, leaf: str, shards: list[int], call: Call[T]) -> list[T]:
        """Sends a request to a leaf, and to other replicas too if the leaf is late.

        Returns the leaf's response, or the responses of the other replicas if they finish first.
        Raises AlderError.
        """
        if not all(route.spares(shard, leaf) for shard in shards):
            return [await call.send(leaf, shards)]
        begun_s = time.monotonic()
        delay_s = min(self._budget.delay_s(call.kind, call.cheap), call.delay_s_max)
        tasks = [asyncio.create_task(self._counted(leaf, shards, call))]
        try:
            await asyncio.wait(tasks, timeout=min(delay_s, HANGS_S))
            if not tasks[0].done():
                wait_s = delay_s - HANGS_S
                tasks.append(asyncio.create_task(self._hedge(route, leaf, shards, call, wait_s)))
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            answers = next(task for task in tasks if task.done()).result()
        finally:
            for task in tasks:
                task.cancel()
                task.add_done_callback(_drop_error)
        self._budget.answered(call.kind, time.monotonic() - begun_s)
        return answers

    async def _counted[T](self, leaf: str, shards: list[int], call: Call[T]) -> list[T]:
        self._router.in_flight[leaf_of(leaf)] += 1
        try:
            return [await call.send(leaf, shards)]
        finally:
            self._router.in_flight[leaf_of(leaf)] -= 1

    async def _hedge[T](
        self, route: Route, leaf: str, shards: list[int], call: Call[T], wait_s: float
    ) -> list[T]:
        """Resends a slow request to other replicas after ``wait_s``, and returns their responses.

        Errors of the other replicas are not raised. Raises LeafHangs if the original leaf hangs.
        """
        collection = route.collection
        healthy = partial(self._router.is_healthy, collection.collection_id)
        overdue = False
        while True:
            detour = self._router.around(route, leaf, shards)
            others = detour.collection.shards_by_leaf()
            # A fast positions response from a lagging replica would give the query an old cut.
            staler = call.cheap and healthy({leaf: shards}) and not healthy(others)
            due = wait_s <= 0 and not staler and call.fits(list(others))
            # A replica that no longer receives rows can block a positions request without hanging,
            # so an overdue cheap request is hedged regardless of the budget.
            if (call.cheap and overdue) or (due and self._budget.take()):
                HEDGES.add(1)
                try:
                    answers = await self.ask_all(detour, call)
                except AlderError as error:
                    wait_s = math.inf  # The request may have crashed that leaf; don't risk another.
                    if isinstance(error, LeafError):
                        self._router.shun(error.collection_id, error.leaf, error.shards)
                else:
                    self._router.shun(collection.collection_id, leaf_of(leaf), shards)
                    HEDGES_WON.add(1)
                    return answers
            if leaf_of(leaf) not in route.suspects and await self._hangs(leaf, shards, detour):
                raise LeafHangs(collection, leaf, shards)
            await asyncio.sleep(HANGS_S)
            wait_s, overdue = wait_s - HANGS_S, True

    async def _hangs(self, leaf: str, shards: list[int], detour: Route) -> bool:
        """True if a leaf does not respond even to a positions request, but other replicas do."""
        ask = partial(self._surveyor.positions, detour.collection, timeout_s=HANGS_S)
        if await ask(leaf, shards):
            return False
        others = detour.collection.shards_by_leaf()
        return all(await gather([ask(leaf_of(name), own) for name, own in others.items()]))


def _drop_error[T](task: asyncio.Task[T]) -> None:
    """Retrieves the error of a request that lost the race, so that asyncio does not log it."""
    if not task.cancelled():
        task.exception()
