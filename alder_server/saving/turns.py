"""Runs the saves of many collections side by side, so that a long one holds up no other."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Final
from weakref import WeakValueDictionary

_AT_ONCE_MAX: Final = 16


class Turns:
    """The work on one topic takes turns. Use it on one event loop."""

    def __init__(self) -> None:
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._slots = asyncio.Semaphore(_AT_ONCE_MAX)
        self._waiting: set[tuple[str, Hashable]] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def of(self, topic_id: str) -> asyncio.Lock:
        """The lock that all work on a topic holds."""
        return self._locks.setdefault(topic_id, asyncio.Lock())

    def start(self, topic_id: str, kind: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        """Runs work in the background, unless some of its kind still waits for its turn."""

        async def run() -> None:
            async with self.of(topic_id), self._slots:
                self._waiting.remove((topic_id, kind))
                await work()

        if (topic_id, kind) not in self._waiting:
            self._waiting.add((topic_id, kind))
            self._tasks.add(asyncio.create_task(run()))

    async def wait(self, timeout_s: float | None) -> None:
        """Waits for the work in the background, and raises the error of any that has failed."""
        if self._tasks:
            for task in (await asyncio.wait(self._tasks, timeout=timeout_s))[0]:
                self._tasks.remove(task)
                task.result()

    async def close(self) -> None:
        """Cancels the work in the background."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
