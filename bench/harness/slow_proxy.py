"""An HTTP proxy on loopback that makes a local object store slow, or makes it fail."""

import asyncio
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Final, NamedTuple

_LENGTH: Final = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_CHUNKED: Final = re.compile(rb"\r\ntransfer-encoding: *chunked", re.IGNORECASE)
_SLOW_DOWN: Final = b"<Error><Code>SlowDown</Code></Error>"
_PIECE_BYTES: Final = 1 << 20


class Fault(Enum):
    """What the proxy does to a request."""

    NONE = auto()
    THROTTLED = auto()
    """It answers 503, and the store does not get the request."""
    SILENT = auto()
    """It never answers, and the store does not get the request."""
    LOST = auto()
    """The store gets the request, and the connection is closed in place of the response."""
    TRUNCATED = auto()
    """The connection is closed in the middle of the response's body."""
    FLIPPED = auto()
    """A bit in the middle of the response's body is wrong."""


class Exchange(NamedTuple):
    """A request that the store has answered. ``size_bytes`` is that of both bodies."""

    method: str
    path: str
    begun_s: float
    ended_s: float
    size_bytes: int


class SlowProxy:
    """Forwards to a port of this machine until :meth:`close`. The attributes may be changed."""

    def __init__(self, port: int, delay_s: float = 0.0) -> None:
        self.delay_s = delay_s
        self.fault: Callable[[str, str], Fault] = lambda _method, _path: Fault.NONE
        self.exchanges: list[Exchange] = []
        self._target = port
        self._loop = asyncio.new_event_loop()
        start = asyncio.start_server(self._serve, "127.0.0.1", 0, limit=_PIECE_BYTES, backlog=1024)
        self._server = self._loop.run_until_complete(start)
        self.port: int = self._server.sockets[0].getsockname()[1]
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Closes all connections."""
        asyncio.run_coroutine_threadsafe(self._cancel_all(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def reads(self) -> list[Exchange]:
        """The requests for segments since the last call."""
        every, self.exchanges = self.exchanges, []
        return [one for one in every if one.method == "GET" and "/segments/" in one.path]

    async def _cancel_all(self) -> None:
        self._server.close()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        opened = [writer]
        try:
            with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
                store = await asyncio.open_connection("127.0.0.1", self._target, limit=_PIECE_BYTES)
                opened.append(store[1])
                while await self._exchange((reader, writer), store):
                    pass
        finally:
            for one in opened:
                one.close()

    async def _exchange(
        self,
        client: tuple[asyncio.StreamReader, asyncio.StreamWriter],
        store: tuple[asyncio.StreamReader, asyncio.StreamWriter],
    ) -> bool:
        """Forwards one request. Returns False if the connection must be closed."""
        head, begun_s = await client[0].readuntil(b"\r\n\r\n"), time.monotonic()
        method, path, _ = head.decode().split(" ", 2)
        body, fault = await _body(client[0], head), self.fault(method, path)
        await asyncio.sleep(self.delay_s)
        if fault is Fault.SILENT:
            await client[0].read()
            return False
        if fault is Fault.THROTTLED:
            status = b"HTTP/1.1 503 Slow Down\r\ncontent-length: %d\r\n\r\n" % len(_SLOW_DOWN)
            client[1].write(status + _SLOW_DOWN * (method != "HEAD"))
            return True
        await _send(store[1], [head, *body])
        head = await store[0].readuntil(b"\r\n\r\n")
        response = [] if method == "HEAD" else await _body(store[0], head)
        size_bytes = sum(map(len, (*body, *response)))
        self.exchanges.append(Exchange(method, path, begun_s, time.monotonic(), size_bytes))
        if fault in (Fault.TRUNCATED, Fault.FLIPPED) and (data := b"".join(response)):
            middle = len(data) // 2
            rest = bytes([data[middle] ^ 1]) + data[middle + 1 :] if fault is Fault.FLIPPED else b""
            response = [data[:middle], rest]
        if fault is not Fault.LOST:
            await _send(client[1], [head, *response])
        return fault in (Fault.NONE, Fault.FLIPPED)


def rounds(exchanges: list[Exchange]) -> int:
    """The length of the longest chain of requests in which each begins after the last has ended."""
    count, ended_s = 0, 0.0
    for one in sorted(exchanges, key=lambda one: one.ended_s):
        if one.begun_s >= ended_s:
            count, ended_s = count + 1, one.ended_s
    return count


async def _body(reader: asyncio.StreamReader, head: bytes) -> list[bytes]:
    """Reads the body of a message, as it is on the wire."""
    pieces = []
    if _CHUNKED.search(head):
        while True:
            pieces.append(await reader.readuntil(b"\r\n"))
            size_bytes = int(pieces[-1], 16)
            pieces.append(await reader.readexactly(size_bytes + 2))
            if not size_bytes:
                return pieces
    left = int(found[1]) if (found := _LENGTH.search(head)) else 0
    while left:
        pieces.append(await reader.readexactly(min(left, _PIECE_BYTES)))
        left -= len(pieces[-1])
    return pieces


async def _send(writer: asyncio.StreamWriter, pieces: list[bytes]) -> None:
    for piece in pieces:
        writer.write(piece)
        await writer.drain()
