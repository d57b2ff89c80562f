"""TCP relays in front of a cluster's nodes, which count calls and bytes, and can add a delay.

The counts come from the wire, so they mean the same for every release.
"""

import asyncio
import threading
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from typing import Final

RELAY_HOST: Final = "127.0.0.2"
"""A node advertises this host, where its relay listens on the node's own port."""
_PREFACE_BYTES: Final = 24
_FRAME_HEADER_BYTES: Final = 9
_DATA: Final = 0
_MESSAGE_HEADER_BYTES: Final = 5


class CallCounter:
    """Counts the request messages that a gRPC client sends, as many calls may share a stream."""

    def __init__(self) -> None:
        self._frames, self._at = bytearray(), _PREFACE_BYTES
        self._streams: defaultdict[bytes, bytearray] = defaultdict(bytearray)

    def count(self, received: bytes) -> int:
        """The number of messages that end in the next bytes of the connection."""
        frames, at, calls = self._frames, self._at, 0
        frames += received
        while (body := at + _FRAME_HEADER_BYTES) <= len(frames):
            if (end := body + int.from_bytes(frames[at : at + 3])) > len(frames):
                break
            if frames[at + 3] == _DATA:
                calls += self._count_in(bytes(frames[at + 5 : body]), frames[body:end])
            at = end
        self._frames, self._at = frames[at:], max(at - len(frames), 0)
        return calls

    def _count_in(self, stream: bytes, received: bytearray) -> int:
        data, calls = self._streams[stream], 0
        data += received
        while len(data) >= (end := _MESSAGE_HEADER_BYTES + int.from_bytes(data[1:5])):
            del data[:end]
            calls += 1
        if not data:
            del self._streams[stream]
        return calls


class Relays:
    """Forwards connections until :meth:`close`. ``delay_s`` is added to each round trip."""

    def __init__(self, delay_s: float = 0.0) -> None:
        self.totals: Counter[tuple[str, str]] = Counter()
        """By the role that is called: its `calls`, and the bytes that it `received` and `sent`."""
        self._delay_s = delay_s / 2
        self._servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def add(self, role: str, address: str) -> str:
        """Starts a relay to a node, and returns the relay's address."""
        host, _, port = address.rpartition(":")
        start = asyncio.start_server(partial(self._serve, role, host, port), RELAY_HOST, port)
        self._servers.append(asyncio.run_coroutine_threadsafe(start, self._loop).result())
        return f"{RELAY_HOST}:{port}"

    def close(self) -> None:
        """Stops listening. Call it after the nodes have stopped."""
        for server in self._servers:
            self._loop.call_soon_threadsafe(server.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    async def _serve(
        self,
        role: str,
        host: str,
        port: str,
        from_caller: asyncio.StreamReader,
        to_caller: asyncio.StreamWriter,
    ) -> None:
        try:
            from_node, to_node = await asyncio.open_connection(host, port)
        except OSError:
            to_caller.close()
            return
        await asyncio.gather(
            self._copy(from_caller, to_node, (role, "received"), CallCounter()),
            self._copy(from_node, to_caller, (role, "sent"), None),
        )

    async def _copy(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        key: tuple[str, str],
        calls: CallCounter | None,
    ) -> None:
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                self.totals[key] += len(data)
                if calls:
                    self.totals[key[0], "calls"] += calls.count(data)
                if self._delay_s:
                    self._loop.call_later(self._delay_s, _write, writer, data)
                else:
                    writer.write(data)
                await writer.drain()
        await asyncio.sleep(self._delay_s)
        writer.close()


def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    if not writer.is_closing():
        writer.write(data)
