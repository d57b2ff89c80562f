"""Backpressure for appends: limits the bytes that are waiting to be written to disk."""

import asyncio
import sys


class ByteBudget:
    """A semaphore that counts bytes.

    A request that is larger than the limit is admitted once no bytes are in use.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._used_bytes = 0
        self._freed = asyncio.Event()

    async def take(self, size_bytes: int) -> None:
        """Waits until the bytes fit into the budget, then reserves them."""
        while self._used_bytes > 0 and self._used_bytes + size_bytes > self._limit_bytes:
            await self._wait()
        self._used_bytes += size_bytes

    def give_back(self, size_bytes: int) -> None:
        """Releases bytes that :meth:`take` reserved."""
        self._used_bytes -= size_bytes
        self._freed.set()

    def give_up(self) -> None:
        """Ends all waits, now and later."""
        self.give_back(sys.maxsize)

    async def emptied(self) -> None:
        """Waits until all reserved bytes have been released."""
        while self._used_bytes > 0:
            await self._wait()

    async def _wait(self) -> None:
        self._freed.clear()
        await self._freed.wait()
