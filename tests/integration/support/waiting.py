"""Waits for what a server or a task comes to by itself.

A test waits for a state, never for a time: how long something takes is a matter of the machine.
The limit is there so that a test that waits in vain ends and says for what.
"""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from typing import Final

WAIT_S_MAX: Final = 240.0
"""Beyond what the slowest machine needs, and below the limit of a whole test."""


def eventually[Found](
    check: Callable[[], Found],
    what: str,
    not_yet: type[Exception] | tuple[type[Exception], ...] = (),
    wait_s_max: float = WAIT_S_MAX,
) -> Found:
    """What a check gives as soon as that is true; errors of the kind ``not_yet`` are waited out."""
    began_s = time.monotonic()
    while True:
        said: object
        try:
            if found := check():
                return found
            said = found
        except not_yet as error:
            said = error
        waited_s = time.monotonic() - began_s
        assert waited_s < wait_s_max, f"{what} did not come about: {said!r}"
        time.sleep(_pause_s(waited_s, 0.05))


async def until(check: Callable[[], object | Awaitable[object]], what: str = "it") -> None:
    """Lets other tasks run until a check is true, which may be a coroutine function."""
    began_s = time.monotonic()
    while True:
        found = check()
        if inspect.isawaitable(found):
            found = await found
        if found:
            return
        waited_s = time.monotonic() - began_s
        assert waited_s < WAIT_S_MAX, f"{what} did not come about: {found!r}"
        await asyncio.sleep(_pause_s(waited_s, 0.005))


def _pause_s(waited_s: float, first_s: float) -> float:
    """Long waits check less often, because a check takes processor time from what it waits for."""
    return min(max(first_s, waited_s / 8), 5 * first_s)
