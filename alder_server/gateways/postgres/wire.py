"""Message framing for one connection: reads whole messages of limited size, and buffers writes."""

import asyncio
import ssl
import struct
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Final, cast

from pygwire.exceptions import PygwireError
from pygwire.messages import PGMessage

from alder_server.gateways.postgres.errors import Fatal, PgError, State
from alder_server.gateways.silence import Silence

LOGIN_BYTES_MAX: Final = 17 << 10
"""The maximum message size before the client has logged in."""
MESSAGE_BYTES_MAX: Final = 17 << 20
"""The maximum message size after login. The largest allowed document fits."""
BUFFER_BYTES: Final = 64 << 10
CLOSING_S_MAX: Final = 1.0
_MESSAGES_PER_TURN: Final = 64
_CACHED_BYTES_MAX: Final = 64


class Wire(asyncio.Protocol):
    """The connection to one PostgreSQL client, with methods to read and write messages.

    Each connection runs a task that serves the client. The task is cancelled as soon as the client
    disconnects. With asyncio's streams instead of this class, a task that is waiting for a query
    would not notice a disconnect.
    """

    def __init__(self, serve: Callable[[Wire], Coroutine[None, None, None]]) -> None:
        self.ends_with_client = True
        self.is_streaming = False
        self.silence = Silence()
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
        """The type byte of the next message, or empty if that byte has not arrived yet."""
        return bytes(self._received[:1])

    async def is_sync_next(self) -> bool:
        """True if the next message is Sync, or a Flush that has arrived together with a Sync.

        It waits for that message, which a client must send before it can expect a response.
        """
        await self._wait_for(1)
        return self._received.startswith((b"S", b"H\0\0\0\4S"))

    def peek(self, size_bytes_max: int) -> bytes:
        """The beginning of what has arrived and is still unread. It may end inside a message."""
        return bytes(self._received[:size_bytes_max])

    def skip(self, end: int) -> None:
        """Discards the messages up to an end in the result of :meth:`peek`."""
        del self._received[:end]

    async def first_message(self) -> bytes:
        """Reads a startup-phase message, which has a 4-byte request code instead of a type byte."""
        return (await self._take(0, LOGIN_BYTES_MAX))[1]

    async def message(self, size_bytes_max: int = MESSAGE_BYTES_MAX) -> tuple[bytes, bytes]:
        """Reads the next message, and returns its type byte and payload."""
        await self.take_turns()
        return await self._take(1, size_bytes_max)

    async def take_turns(self) -> None:
        """Flushes the send buffer if it is full, and regularly yields to the event loop.

        Without this, a client that pipelines many requests could fill the server's memory or starve
        other connections.
        """
        self._messages += 1
        if len(self._unsent) > BUFFER_BYTES:
            await self.flush()
        if self._messages % _MESSAGES_PER_TURN == 0:
            await asyncio.sleep(0)

    def send(self, message: PGMessage) -> None:
        """Buffers a message until the next :meth:`flush`."""
        self._unsent += message.to_wire()

    def send_small(self, data: bytes) -> None:
        """Like :meth:`send`, for a message that is already encoded."""
        self._unsent += data

    async def send_encoded(self, data: bytes | memoryview) -> None:
        """Buffers messages that are already encoded.

        If the messages don't fit into the send buffer, this method waits until the client has read
        earlier data and then sends everything.
        """
        if len(self._unsent) + len(data) <= BUFFER_BYTES:
            self._unsent += data
        else:
            await self.flush()
            self._write(data)

    async def flush(self) -> None:
        """Waits until the client has read the earlier data, then sends the buffered messages."""
        if not self._writable.is_set():
            with self.silence:
                await self._writable.wait()
        self._write(self._unsent)
        self._unsent = bytearray()

    async def drain(self) -> None:
        """Sends the buffered messages, and waits until more can be sent."""
        await self.flush()
        with self.silence:
            await self._writable.wait()

    @contextmanager
    def streaming(self) -> Iterator[None]:
        """Marks the connection as one that serves a subscription."""
        self.is_streaming = True
        try:
            yield
        finally:
            self.is_streaming = False

    async def start_tls(self, context: ssl.SSLContext) -> None:
        """Accepts the client's TLS request. Raises OSError if the handshake fails."""
        if self._received:
            # A man in the middle could have injected these bytes, which would count as encrypted.
            raise Fatal(
                State.PROTOCOL_VIOLATION, "received unencrypted data before the TLS handshake"
            )
        self.transport.write(b"S")
        loop = asyncio.get_running_loop()
        secured = await loop.start_tls(self.transport, self, context, server_side=True)
        if secured is None or self._paused:
            raise ConnectionResetError
        self.transport = secured

    def close(self) -> None:
        """Closes the connection, after waiting briefly for the client to read buffered messages."""
        self._write(self._unsent)
        self._received.clear()
        self.transport.close()
        asyncio.get_running_loop().call_later(CLOSING_S_MAX, self.transport.abort)

    def _write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self.transport.is_closing():
            self.transport.write(data)

    async def _take(self, kind_bytes: int, size_bytes_max: int) -> tuple[bytes, bytes]:
        """Reads one message, and returns its type byte and payload.

        No bytes are consumed until the whole message has arrived, so cancelling the call is safe.
        """
        received, begin = self._received, kind_bytes + 4
        if len(received) < begin:
            await self._wait_for(begin)
        size_bytes = int.from_bytes(received[kind_bytes:begin]) - 4
        if not 0 <= size_bytes <= size_bytes_max:
            raise Fatal(
                State.PROTOCOL_VIOLATION,
                "invalid message length; this port expects PostgreSQL protocol messages of up to "
                f"{size_bytes_max} bytes",
            )
        end = begin + size_bytes
        if len(received) < end:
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
            with self.silence:
                await self._arrived.wait()


@lru_cache(maxsize=1_024)
def encoded(kind: Callable[..., PGMessage], *fields: object) -> bytes:
    """Encodes a short message that is sent again and again, such as ReadyForQuery."""
    return kind(*fields).to_wire()


def decoded_usual[Message: PGMessage](kind: type[Message], payload: bytes) -> Message:
    """Like :func:`decoded`, for a message that is received again and again. Don't change it."""
    decode = _decoded_once if len(payload) <= _CACHED_BYTES_MAX else decoded
    return cast(Message, decode(kind, payload))


def decoded[Message: PGMessage](kind: type[Message], payload: bytes) -> Message:
    """Decodes a payload as the given message type. Raises PgError if it is malformed."""
    try:
        return kind.decode(memoryview(payload))
    except (PygwireError, struct.error, IndexError, ValueError) as error:
        if isinstance(error.__context__, UnicodeDecodeError):
            raise PgError(State.NOT_UTF8, "a string in the message is not valid UTF-8") from error
        raise Fatal(State.PROTOCOL_VIOLATION, f"a {kind.__name__} message is malformed") from error


_decoded_once: Final[Callable[..., PGMessage]] = lru_cache(maxsize=256)(decoded)
