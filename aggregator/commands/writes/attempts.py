"""Repeats a statement that has lost a race; see ``alder_log.statements`` for the log's part."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final

from aggregator.commands.model import Answer, Server
from aggregator.commands.writes.appending import ROWS_STORED, Stored, written
from aggregator.execution.model import Run
from alder.catalog.model import Collection
from alder.common_errors import conflict
from alder.errors import AlderError, Reason

ATTEMPTS_MAX: Final = 30
_PAUSE_S_MAX: Final = 0.005
"""A short random pause keeps two aggregators from racing in the same order again and again."""


def turn_of(server: Server, collection: Collection) -> asyncio.Lock:
    """The lock with which statements that read their own collection take turns in an aggregator.

    It only saves work: of statements that overlap, the log would accept just one.
    """
    return server.write_turns.setdefault(collection.collection_id, asyncio.Lock())


async def until_stored(
    run: Run,
    server: Server,
    name: str,
    attempt: Callable[[Collection], Awaitable[Stored]],
    takes_turns: bool = True,
) -> Answer:
    """Calls ``attempt`` until it has stored its records, and waits until queries see them."""
    collection, request = await server.queries.collection(name), run.request
    async with turn_of(server, collection) if takes_turns else nullcontext():
        for number in range(1, ATTEMPTS_MAX + 1):
            begun_s = time.monotonic()
            run.request, run.prepared, run.node = request, None, None
            collection = await server.queries.collection(name)
            run.writes_to = collection.name
            try:
                stored = await attempt(collection)
                break
            except AlderError as error:
                if error.reason is not Reason.CONFLICT or ROWS_STORED in error.metadata:
                    raise
                lacks_time = server.queries.left_s(run) < 2 * (time.monotonic() - begun_s)
                if number == ATTEMPTS_MAX or lacks_time:
                    raise conflict(
                        f"{error.message}; nothing was written in {number} attempts, so you can "
                        "repeat the statement"
                    ) from error
            await asyncio.sleep(random.uniform(0, _PAUSE_S_MAX))
    return await written(run, server, collection.name, stored)
