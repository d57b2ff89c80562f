"""The bytes of one connection: whole messages in, with limits, and buffered messages out."""

import asyncio
import ssl
import struct
from collections.abc import Callable, Coroutine
from typing import Final, TypeVar, cast

from pygwire.exceptions import PygwireError
from pygwire.messages import PGMessage

from alder_server.gateways.postgres.errors import Fatal, PgError, State

LOGIN_BYTES_MAX: Final = 16 << 10
"""The longest message before a login."""
MESSAGE_BYTES_MAX: Final = 17 << 20
"""The longest message after it: the largest document fits."""
BUFFER_BYTES: Final = 64 << 10
CLOSING_S_MAX: Final = 1.0
_MESSAGES_PER_TURN: Final = 64
Message = TypeVar("Message", bound=PGMessage)


class Wire(asyncio.Protocol):
    """Runs a task for a connection, and cancels it as soon as the client is gone.

    With asyncio's streams, a task that waits for a query would not learn of that.
    """

    def __init__(self, serve: Callable[["Wire"], Coroutine[None, None, None]]) -> None:
        self.ends_with_client = True
        self._serve = serve
        self._received = bytearray()
        self._wanted = 0
        self._paused = False
        self._arrived = asyncio.Event()
        self._unsent = bytearray()
        self._writable = asyncio.Event()
        self._writable.set()
        self._messages = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.task = asyncio.create_task(self._serve(self), name="postgres-connection")

    def connection_lost(self, exc: Exception | None) -> None:
        if self.ends_with_client:
            self.task.cancel()

    def data_received(self, data: bytes) -> None:
        self._received += data
        if len(self._received) >= self._wanted:
            self._arrived.set()
            if len(self._received) > self._wanted + BUFFER_BYTES and not self._paused:
                self._paused = True
                self.transport.pause_reading()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    @property
    def next_kind(self) -> bytes:
        """The kind of the next message; empty if nothing of it has arrived."""
        return bytes(self._received[:1])

    async def first_message(self) -> bytes:
        """A message at the start of a connection, which has a code in the place of a kind."""
        return (await self._take(0, LOGIN_BYTES_MAX))[1]

    async def message(self, size_bytes_max: int = MESSAGE_BYTES_MAX) -> tuple[bytes, bytes]:
        """The kind and the payload of the next message."""
        await self.take_turns()
        return await self._take(1, size_bytes_max)

    async def take_turns(self) -> None:
        """Keeps a client that asks without a pause from filling memory or holding up others."""
        self._messages += 1
        if len(self._unsent) > BUFFER_BYTES:
            await self.flush()
        if self._messages % _MESSAGES_PER_TURN == 0:
            await asyncio.sleep(0)

    def send(self, message: PGMessage) -> None:
        """Adds a message to what :meth:`flush` sends."""
        self._unsent += message.to_wire()

    async def send_encoded(self, data: bytes | memoryview) -> None:
        """Adds whole messages; waits if they are many and the client is slow."""
        if len(self._unsent) + len(data) <= BUFFER_BYTES:
            self._unsent += data
        else:
            await self.flush()
            self._write(data)

    async def flush(self) -> None:
        """Waits until the client has taken what was sent before, then sends the rest."""
        await self._writable.wait()
        self._write(self._unsent)
        self._unsent = bytearray()

    async def start_tls(self, context: ssl.SSLContext) -> None:
        """Agrees to TLS. Raises OSError if the handshake fails."""
        if self._received:
            # Anyone on the way could have added these bytes, and they would count as encrypted.
            raise Fatal(State.PROTOCOL_VIOLATION, "data came before the TLS handshake")
        self.transport.write(b"S")
        loop = asyncio.get_running_loop()
        secured = await loop.start_tls(self.transport, self, context, server_side=True)
        if secured is None or self._paused:
            raise ConnectionResetError
        self.transport = secured

    def close(self) -> None:
        """Sends what is left, if the client takes it soon, and closes the connection."""
        self._write(self._unsent)
        self._received.clear()
        self.transport.close()
        asyncio.get_running_loop().call_later(CLOSING_S_MAX, self.transport.abort)

    def _write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self.transport.is_closing():
            self.transport.write(data)

    async def _take(self, kind_bytes: int, size_bytes_max: int) -> tuple[bytes, bytes]:
        """Takes nothing until the whole message is there, so the wait may be cancelled."""
        received, begin = self._received, kind_bytes + 4
        await self._wait_for(begin)
        size_bytes = int.from_bytes(received[kind_bytes:begin]) - 4
        if not 0 <= size_bytes <= size_bytes_max:
            raise Fatal(
                State.PROTOCOL_VIOLATION,
                f"this port takes messages of PostgreSQL's protocol, here of up to "
                f"{size_bytes_max} bytes",
            )
        end = begin + size_bytes
        await self._wait_for(end)
        message = bytes(received[:kind_bytes]), bytes(received[begin:end])
        del received[:end]
        return message

    async def _wait_for(self, count: int) -> None:
        while len(self._received) < count:
            self._wanted = count
            self._arrived.clear()
            if self._paused:
                self._paused = False
                self.transport.resume_reading()
            await self._arrived.wait()


def decoded(kind: type[Message], payload: bytes) -> Message:
    """The message in a payload. Raises PgError if there is none of this kind."""
    try:
        return kind.decode(memoryview(payload))
    except (PygwireError, struct.error, IndexError, ValueError) as error:
        if isinstance(error.__context__, UnicodeDecodeError):
            raise PgError(State.NOT_UTF8, "a text is not valid UTF-8") from error
        raise Fatal(State.PROTOCOL_VIOLATION, f"a {kind.__name__} message is malformed") from error
