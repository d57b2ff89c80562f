"""Reports the stored views and saved queries that fail because a name in them is ambiguous."""

import asyncio
import time
from contextlib import suppress
from contextvars import Context
from typing import Final

from aggregator.commands.ambiguous_names import advice_for
from aggregator.commands.model import Server
from aggregator.commands.saved_queries import example_request
from aggregator.execution.model import Run
from aggregator.statement import privileges
from alder.catalog.definitions import Definition, Version
from alder.errors import AlderError
from alder.states.health import State
from alder.v1 import common_pb2
from alder_common.rpc.caller import IDENTITY

WAIT_S_MAX: Final = 1.0
"""Status does not wait longer for the checks. The next call continues with the other views."""


class AmbiguousViews:
    """Checks the newest version of each view and saved query. Use it from one event loop only."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._advice: dict[Version, str] = {}

    async def problems(self) -> list[common_pb2.Problem]:
        """A problem for each ambiguous definition whose text the caller may see."""
        definitions = list(self._server.follower.snapshot.definitions.values())
        known = self._advice
        # A bound version keeps the meaning of its names, so it is checked only once.
        self._advice = {one.newest: known[one.newest] for one in definitions if one.newest in known}
        waiting = [one for one in definitions if one.newest not in known or not one.newest.is_bound]
        if waiting:
            # A new context, because this is the node's own work and not the caller's.
            await asyncio.create_task(self._check(waiting), context=Context())
        caller = IDENTITY.get()
        return [
            common_pb2.Problem(
                collection=one.name,
                part="view" if one.is_view else "saved query",
                state=State.AMBIGUOUS,
                message=f"{advice}, and publish it again with CREATE OR REPLACE",
            )
            for one in definitions
            if (advice := self._advice.get(one.newest))
            and caller.sees(one.name)
            and privileges.may_see_text(caller, one.name, one.newest)
        ]

    async def _check(self, definitions: list[Definition]) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S_MAX):
                for one in sorted(definitions, key=lambda one: one.newest in self._advice):
                    # A definition that can't be planned fails for its readers, so shows no rows.
                    with suppress(AlderError):
                        self._advice[one.newest] = await self._advice_for(one.newest, one.is_view)

    async def _advice_for(self, version: Version, is_view: bool) -> str:
        server = self._server
        request = await server.queries.with_evaluator(
            lambda evaluator: example_request(evaluator, version)
        )
        run = Run("status", request, version.sql, time.monotonic() + WAIT_S_MAX)
        return (await advice_for(run, server, version, is_view))[0]
