"""Serves one subscriber: checks its privileges, and sends it what it lacks of its feed."""

import asyncio
import time
from collections.abc import AsyncGenerator
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from aggregator.execution.authorize import Authorized
from aggregator.execution.model import Run
from aggregator.protection.admission import Gate
from aggregator.statement.privileges import needs_own_privileges
from aggregator.subscriptions import changes
from aggregator.subscriptions.evaluation import off_loop
from aggregator.subscriptions.evaluator import Outdated, Resources
from aggregator.subscriptions.feed import RETRY_S, Batch, Feed
from aggregator.subscriptions.feeds import Feeds, feed_key
from aggregator.subscriptions.position import OPAQUE, Position, PositionCipher
from aggregator.subscriptions.syntax import with_plain_select
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.rpc.caller import IDENTITY, RECHECKS
from alder_common.syntax.parsing import check_size

__all__ = ["Batch", "Resources", "Subscriptions"]
CATCH_UP_S: Final = 10.0
"""How long a subscriber waits for the shards to reach the position from which it resumes."""


class Subscriptions:
    """The subscriptions of one process. Use it on one event loop only."""

    def __init__(self, resources: Resources) -> None:
        self.resources = resources
        self._feeds = Feeds(resources)
        # Alerts share no limit or queue with users, who could otherwise keep them from running.
        gate = Gate(resources.settings.admission, time.monotonic)
        self._alert_feeds = Feeds(
            replace(resources, gate=gate, _turn=asyncio.Lock()), of_alerts=True
        )

    async def close(self) -> None:
        """Ends all subscriptions, and refuses new ones."""
        await asyncio.gather(self._feeds.close(), self._alert_feeds.close())

    async def batches(
        self, request: query_pb2.SubscribeRequest, for_alert: bool = False
    ) -> AsyncGenerator[Batch]:
        """Yields the batches of a subscription, with the caller's privileges. Raises AlderError."""
        check_size(request.sql)
        check_size(request.position)
        request, follower = with_plain_select(request), self.resources.follower
        revision = follower.snapshot.revision
        run, allowed = await self._authorized(request, for_alert)
        position = self._position(request.position, run)
        feeds = self._alert_feeds if for_alert else self._feeds
        while True:
            with feeds.joined(run, allowed) as feed:
                key, cipher = feed_key(run, allowed), self._cipher() if run.lent_by else None
                reader = _Reader(feed, position, not request.without_snapshot)
                while True:
                    # In a list, so that a subscriber that stops reading leaves no reference here.
                    ready = [await reader.next_batch()]
                    if revision != follower.snapshot.revision:
                        revision = follower.snapshot.revision
                        run, allowed = await self._authorized(request, for_alert)
                        if feed_key(run, allowed) != key:
                            break  # A view was redefined, and may now hide rows of this batch.
                    if ready[0] is not None:
                        position = reader.position
                        yield _for_user(ready.pop(), cipher)

    async def _authorized(
        self, request: query_pb2.SubscribeRequest, for_alert: bool
    ) -> tuple[Run, Authorized]:
        query = query_pb2.ExecuteRequest(parameters=request.parameters, time_zone=request.time_zone)
        limit_s = self.resources.settings.timeout_s_default
        run = Run(request.query_id, query, request.sql, time.monotonic() + limit_s)
        # A sink that forwards events must also send those that have expired while it waited.
        run.ignores_expiry = for_alert and request.without_snapshot
        allowed = await self.resources.queries.authorize(run)
        if rechecks := RECHECKS.get():
            del rechecks[:-1]  # Each catalog change would add another one.
        return run, allowed

    def _position(self, text: str, run: Run) -> Position | None:
        if text.startswith(OPAQUE):
            text = self._cipher().decrypt(text)
        elif text and run.lent_by:
            raise needs_own_privileges("a position that is not opaque", run.lent_by)
        return Position.from_text(text) if text else None

    def _cipher(self) -> PositionCipher:
        secret = self.resources.follower.snapshot.access.message.salt_seed
        if not secret:
            raise unsupported(
                "the server has no key for opaque positions yet; it is created as soon as an "
                "administrator grants a privilege or creates a token"
            )
        return PositionCipher(secret, IDENTITY.get().user)


def _for_user(batch: Batch | None, cipher: PositionCipher | None) -> Batch:
    assert batch is not None
    return replace(batch, position=cipher.encrypt(batch.position)) if cipher else batch


@dataclass(slots=True)
class _Reader:
    """How far a subscriber has read a feed. ``number`` is that of the feed's batch; 0 for none."""

    feed: Feed
    position: Position | None
    wants_snapshot: bool
    number: int = 0

    async def next_batch(self) -> Batch | None:
        """Waits for news, and returns all that the subscriber lacks; None if that is nothing."""
        feed = self.feed
        if self.number and self.number == feed.number and not feed.error:
            await feed.changed.wait()
        feed.check()
        if self.number and self.number == feed.number:
            return None
        missed = feed.since(self.number) if self.number else []
        if not missed:
            try:
                return await self._caught_up()
            except Outdated:
                return None
        self.number, self.position = feed.number, feed.position
        if len(missed) == 1:
            return missed[0]
        tables = [one.rows for one in missed]
        rows = await off_loop(partial(changes.combined, tables), *tables)
        return Batch(rows, missed[-1].position)

    async def _caught_up(self) -> Batch:
        """The batch that leads from any position to the feed's state. Raises Outdated."""
        feed, earlier, give_up_s = self.feed, self.position, time.monotonic() + CATCH_UP_S
        state = await feed.fresh_state()
        while earlier and _is_ahead(earlier, state.position):
            if time.monotonic() > give_up_s:
                raise AlderError(
                    Reason.UNAVAILABLE,
                    "the shards have not reached the position of the subscription; try again "
                    "later, or subscribe without a position",
                )
            await asyncio.sleep(RETRY_S)
            state = await feed.fresh_state()
        number = feed.number
        rows = await feed.evaluator.change(earlier, state, self.wants_snapshot) if earlier else None
        is_snapshot = rows is None
        if is_snapshot and self.wants_snapshot:
            result = await feed.evaluator.result(state)
            rows = await off_loop(partial(changes.labelled, result), result)
        self.number, self.position = number, state.position
        return Batch(state.no_change() if rows is None else rows, str(state.position), is_snapshot)


def _is_ahead(position: Position, current: Position) -> bool:
    return position.origin in ("", current.origin) and not current.reaches(position)
