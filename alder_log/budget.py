"""A limit on the bytes that wait for the disk. Writers above it have to wait (backpressure)."""

import asyncio


class ByteBudget:
    """Counts bytes in use up to a limit. An oversized request is admitted if nothing is in use."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._used_bytes = 0
        self._freed = asyncio.Event()

    async def take(self, size_bytes: int) -> None:
        """Waits until the bytes fit into the budget, then reserves them."""
        while self._used_bytes and self._used_bytes + size_bytes > self._limit_bytes:
            await self._wait()
        self._used_bytes += size_bytes

    def give_back(self, size_bytes: int) -> None:
        """Frees bytes that were taken."""
        self._used_bytes -= size_bytes
        self._freed.set()

    async def emptied(self) -> None:
        """Waits until nothing is in use."""
        while self._used_bytes:
            await self._wait()

    async def _wait(self) -> None:
        self._freed.clear()
        await self._freed.wait()
