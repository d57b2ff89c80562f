"""Starts one feed for each distinct subscribed query, and limits their number and memory."""

import asyncio
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import Final

from aggregator.execution.authorize import Authorized
from aggregator.execution.model import Run
from aggregator.subscriptions.evaluator import Evaluator, Resources, statement_id
from aggregator.subscriptions.feed import Feed
from alder.common_errors import over_limit, unavailable
from alder.errors import AlderError, Reason
from alder_common.rpc.caller import IDENTITY

FEEDS_MAX: Final = 256
SUBSCRIBERS_MAX: Final = 10_000
_STOPPING: Final = "the server is stopping; resume the subscription from its last position"


class Feeds:
    """The feeds of one process's subscribers, or of its alerts. Use it on one event loop only."""

    def __init__(self, resources: Resources, of_alerts: bool = False) -> None:
        """The number of alerts needs no limit here, because the controller has one."""
        self._resources = resources
        self._of_alerts = of_alerts
        self._feeds: dict[Hashable, tuple[Feed, asyncio.Task[None]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._subscribers = 0
        self._is_closed = False

    @contextmanager
    def joined(self, run: Run, allowed: Authorized) -> Iterator[Feed]:
        """The feed of a query. Raises AlderError: OVERLOADED, UNAVAILABLE."""
        if self._is_closed:
            raise unavailable(_STOPPING)
        if self._subscribers >= SUBSCRIBERS_MAX:
            raise _too_many(f"{SUBSCRIBERS_MAX:,} subscribers")
        key = feed_key(run, allowed)
        if key not in self._feeds or self._feeds[key][0].error:
            self._feeds[key] = self._started(run, allowed)
        feed, task = entry = self._feeds[key]
        feed.subscribers += 1
        self._subscribers += 1
        try:
            yield feed
        finally:
            feed.subscribers -= 1
            self._subscribers -= 1
            if not feed.subscribers:
                task.cancel()
                if self._feeds.get(key) is entry:
                    del self._feeds[key]

    async def close(self) -> None:
        """Ends all subscriptions with an error that makes clients resume them elsewhere."""
        self._is_closed = True
        for feed, task in self._feeds.values():
            feed.end(unavailable(_STOPPING))
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _started(self, run: Run, allowed: Authorized) -> tuple[Feed, asyncio.Task[None]]:
        if len(self._tasks) >= FEEDS_MAX and not self._of_alerts:
            raise _too_many(f"{FEEDS_MAX} different subscribed queries")
        feed = Feed(self._resources, Evaluator(self._resources, run, allowed), self._check_memory)
        # The feed may outlive this call, and needs only the caller's quotas.
        context = Context()
        context.run(IDENTITY.set, IDENTITY.get())
        task = asyncio.create_task(feed.run(), name="aggregator-feed", context=context)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return feed, task

    def _check_memory(self, feed: Feed) -> None:
        """Raises AlderError(LIMIT) for the largest feed if all feeds together are too large."""
        sizes = [one.size_bytes for one, _ in self._feeds.values()]
        bytes_max = self._resources.settings.engine.memory_bytes_max
        if sum(sizes) > bytes_max and feed.size_bytes >= max(sizes):
            what = "alerts" if self._of_alerts else "subscriptions"
            raise over_limit(
                f"the results of all {what} exceed {bytes_max >> 20} MiB, and this is the "
                "largest one; add a condition or a LIMIT"
            )


def feed_key(run: Run, allowed: Authorized) -> Hashable:
    """Subscriptions with equal keys share a feed."""
    quotas = IDENTITY.get().quotas
    limits = quotas.query_time_s, quotas.query_memory_bytes
    return statement_id(run, allowed), run.ignores_expiry, limits


def _too_many(limit: str) -> AlderError:
    message = f"this process has reached its limit of {limit}; end some, or add an aggregator"
    return AlderError(Reason.OVERLOADED, message, 5.0)
