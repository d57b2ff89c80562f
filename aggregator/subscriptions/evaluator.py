"""Runs the evaluations of one subscribed query, under the same limits as any other query."""

import asyncio
import hashlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import pyarrow as pa

from aggregator.execution.authorize import Authorized
from aggregator.execution.model import AggregatorSettings, Prepared, Run
from aggregator.execution.queries import Queries
from aggregator.protection.admission import Gate
from aggregator.protection.query_quotas import time_limit_s
from aggregator.statement import published
from aggregator.subscriptions import changes
from aggregator.subscriptions.evaluation import Evaluation, NotIncremental, State, off_loop
from aggregator.subscriptions.position import Position
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.rpc.caller import IDENTITY
from alder_common.tasks.watchdog import WATCHDOG, Owner

TURN_S: Final = 0.05
"""How long an evaluation makes the next one wait."""
_CLIENT: Final = "subscriptions"
"""All evaluations queue as one client, so that other clients get their turns."""


class Outdated(Exception):
    """The result at a state's cut has changed since, so a newer state is needed."""


@dataclass(frozen=True, slots=True)
class Resources:
    """What the evaluations of one process share. ``revisions``: the catalog revisions in use."""

    queries: Queries
    follower: CatalogFollower
    directory: NodeDirectory
    gate: Gate
    settings: AggregatorSettings
    wall_clock_us: Callable[[], int]
    revisions: list[int] = field(default_factory=list)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Lets short evaluations run one by one.

        They need the same interpreter, so running them together would only let their cuts age.
        """
        await self._turn.acquire()

        def release() -> None:
            if not timer.cancelled():
                timer.cancel()
                self._turn.release()

        timer = asyncio.get_running_loop().call_later(TURN_S, release)
        self.revisions.append(revision := self.follower.snapshot.revision)
        try:
            yield
        finally:
            self.revisions.remove(revision)
            release()


def statement_id(run: Run, allowed: Authorized) -> str:
    """A hash that is equal for two callers only if they get the same results and errors.

    It is part of the positions that subscribers store. If it changes, they get a new snapshot.
    """
    parsed, request = allowed.statement, run.request
    parameters = [one.SerializeToString(deterministic=True) for one in request.parameters]
    marks = published.list_marks(parsed.statement.node)
    views = marks, sorted(parsed.barriers), tuple(value for _, value in parsed.reader), run.lent_by
    text = repr((parsed.sql, parsed.tables, views, parameters, run.zone))
    return hashlib.sha256(text.encode()).hexdigest()


class Evaluator:
    """Evaluates a statement that has passed the privilege check. Methods raise AlderError.

    ``took_s`` is the duration of the last :meth:`advance`, without the time that it was queued.
    """

    def __init__(self, resources: Resources, run: Run, allowed: Authorized) -> None:
        self._resources = resources
        self._first = run
        self._allowed = allowed
        self._id = statement_id(run, allowed)
        self._incremental = True
        self.took_s = 0.0

    async def advance(self, previous: State | None) -> State:
        """Computes the state at the newest cut."""

        async def step(evaluation: Evaluation) -> State:
            begun_s = time.monotonic() - evaluation.plan_s
            try:
                return await evaluation.advance(previous)
            finally:
                self.took_s = time.monotonic() - begun_s

        try:
            state = await self._evaluate(step, None, self._incremental)
        except NotIncremental:
            self._incremental = False
        except AlderError as error:
            if BEFORE_HISTORY_KEY not in error.metadata or previous is None:
                raise
            previous = None
        else:
            if previous and previous.basis != state.basis:
                self._incremental = True  # The new types may allow it.
            return state
        return await self.advance(previous)

    async def result(self, state: State) -> pa.Table:
        """The whole result of a state. Raises Outdated."""
        return await self._at(state, Evaluation.result) if state.is_filter else state.result

    async def change(self, earlier: Position, state: State, has_rows: bool) -> pa.Table | None:
        """The change from any earlier position to a state. Raises Outdated.

        Returns None if the result at that position can't be reproduced. ``has_rows``: the
        subscriber has that result, and not only changes.
        """
        if earlier.origin not in ("", state.position.origin):
            return None
        try:
            if state.is_filter:
                if has_rows and earlier.content not in ("", state.basis):
                    return None
                return await self._at(state, lambda one: one.change_since(earlier))
            if earlier.content == state.position.content:
                return state.no_change()
            before = await self._evaluate(lambda one: one.advance(None), earlier, False)
        except AlderError as error:
            if BEFORE_HISTORY_KEY in error.metadata or (has_rows and error.reason is Reason.LIMIT):
                return None
            raise
        is_same = earlier.content in ("", before.position.content)
        if not is_same or before.result.schema != state.result.schema:
            return None
        results = before.result, state.result
        work = partial(changes.difference, *results, (before.keys, state.keys))
        return await off_loop(work, *results)

    async def _at[T](self, state: State, step: Callable[[Evaluation], Awaitable[T]]) -> T:
        async def checked(evaluation: Evaluation) -> T:
            if evaluation.basis != state.basis:
                raise Outdated
            return await step(evaluation)

        return await self._evaluate(checked, state.position, True)

    async def _evaluate[T](
        self, step: Callable[[Evaluation], Awaitable[T]], at: Position | None, incremental: bool
    ) -> T:
        resources, first = self._resources, self._first
        limit_s = time_limit_s(resources.settings.timeout_s_default)
        request = query_pb2.ExecuteRequest()
        request.CopyFrom(first.request)
        for name, vector in at.cut.items() if at else ():
            request.as_of.add(collection=name, positions=vector.to_proto())

        async def attempt() -> T:
            run = Run(first.query_id, request, first.sql, time.monotonic() + limit_s)
            run.lent_by, run.incremental = first.lent_by, incremental
            run.ignores_expiry = first.ignores_expiry
            run.waits_for_loads = False  # Other subscriptions need this turn meanwhile.
            run.now_us = (at.now_us if at else None) or resources.wall_clock_us()

            def planned(prepared: Prepared) -> Awaitable[T]:
                return step(Evaluation(resources.queries, run, prepared, self._id))

            return await resources.queries.with_plan(run, self._allowed, planned)

        owner = Owner(IDENTITY.get().user, first.sql, first.query_id)
        with suppress(TimeoutError), WATCHDOG.owned_by(owner):
            async with resources.turn(), asyncio.timeout(limit_s):
                with resources.gate.place(_CLIENT, limit_s) as place:
                    return await place.run(attempt)
        raise AlderError(
            Reason.DEADLINE,
            f"one evaluation of the subscribed query took more than {limit_s:g} s; read fewer rows",
        )
