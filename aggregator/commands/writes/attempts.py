"""Repeats a statement that has lost a race; the log's commit finds that out."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final

from aggregator.commands.model import Answer, Server
from aggregator.commands.writes.appending import Stored, written
from aggregator.execution.model import Run
from aggregator.transactions.transaction import TRANSACTION
from alder.catalog.model import Collection
from alder.common_errors import conflict
from alder.errors import AlderError, Reason

ATTEMPTS_MAX: Final = 30
RACES: Final = frozenset({Reason.CONFLICT, Reason.IDENTITY_CHANGED})
_PAUSE_S_MAX: Final = 0.005
"""A short random pause keeps two aggregators from racing in the same order again and again."""


def turn_of(server: Server, name: str) -> asyncio.Lock:
    """The lock with which statements that read their own collection take turns in an aggregator.

    It only saves work: of statements that overlap, the log would accept just one.
    """
    return server.write_turns.setdefault(name, asyncio.Lock())


async def until_stored(
    run: Run,
    server: Server,
    name: str,
    attempt: Callable[[Collection], Awaitable[Stored]],
    takes_turns: bool = True,
) -> Answer:
    """Calls ``attempt`` until it has stored its records, and waits until queries see them."""
    name = (await server.queries.collection(name)).name

    async def on_newest() -> Stored:
        return await attempt(await server.queries.collection(name))

    return await written(
        run, server, name, await repeated(run, server, name, on_newest, takes_turns)
    )


async def repeated(
    run: Run, server: Server, name: str, attempt: Callable[[], Awaitable[Stored]], takes_turns: bool
) -> Stored:
    """Calls ``attempt`` again while it loses races with other writes to ``name``."""
    request, run.writes_to, number = run.request, name, 0
    transaction = TRANSACTION.get()
    async with turn_of(server, name) if takes_turns and not transaction else nullcontext():
        while True:
            begun_s, number = time.monotonic(), number + 1
            run.request, run.prepared, run.node = request, None, None
            try:
                return await attempt()
            except AlderError as error:
                if error.reason not in RACES:
                    raise
                if transaction and transaction.has_one_cut:
                    raise conflict(error.message) from error  # Its cut would stay the same.
                lacks_time = server.queries.left_s(run) < 2 * (time.monotonic() - begun_s)
                if number == ATTEMPTS_MAX or lacks_time:
                    raise conflict(
                        f"{error.message}; nothing was written in {number} attempts, so you can "
                        "repeat the statement"
                    ) from error
            await asyncio.sleep(random.uniform(0, _PAUSE_S_MAX))
