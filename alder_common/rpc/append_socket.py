"""Both ends of a stream of appends on a Unix socket; see :mod:`alder.rpc.append_streams`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from alder.auth.model import Credentials
from alder.errors import AlderError, Reason, Unreachable
from alder.rpc.append_streams import FRAME_LENGTH, MESSAGE_BYTES, SILENCE_S_MAX, frame
from alder.v1 import log_pb2
from alder_common.rpc.append_server import AppendServer
from alder_common.rpc.caller import CALLER, CREDENTIALS
from alder_common.tasks.supervisor import Supervisor

HEARTBEAT_S: Final = 2.0
_FRAME_BYTES_MAX: Final = 2 * MESSAGE_BYTES
_BROKEN: Final = (OSError, EOFError, DecodeError)


class AppendListener:
    """Serves streams of appends on a Unix socket, between :meth:`start` and :meth:`close`."""

    def __init__(self, path: Path, appends: AppendServer, grace_s: float) -> None:
        self._path = path
        self._appends = appends
        self._grace_s = grace_s
        self._owed: dict[asyncio.StreamWriter, int] = {}
        """The number of appends without a result, for each connection."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._loops = Supervisor()

    async def start(self) -> None:
        """Listens on the socket, replacing a stale one. Raises OSError."""
        self._server = await asyncio.start_unix_server(self._accept, self._path, backlog=4_096)
        self._loops.supervise("append heartbeat", self._beat)

    async def close(self) -> None:
        """Answers the appends in progress, and closes all connections."""
        self._server.close()
        self._appends.close()
        await self._loops.close()
        if self._tasks:
            for task in (await asyncio.wait(self._tasks, timeout=self._grace_s))[1]:
                task.cancel()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._tasks.add(task := asyncio.create_task(self._serve(reader, writer)))
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def messages() -> AsyncIterator[log_pb2.AppendEntries]:
            CALLER.set("unix:")
            CREDENTIALS.set(Credentials((await _read_frame(reader)).decode(errors="replace")))
            while True:
                message = log_pb2.AppendEntries.FromString(await _read_frame(reader))
                self._owed[writer] += len(message.entries)
                yield message

        self._owed[writer] = 0
        try:
            with suppress(AlderError, *_BROKEN):
                async with aclosing(self._appends.stream(messages())) as stream:
                    async for results in stream:
                        self._owed[writer] -= len(results.results)
                        if writer.is_closing():
                            return
                        writer.write(frame(results.SerializeToString()))
                        await writer.drain()
        finally:
            del self._owed[writer]
            writer.close()

    async def _beat(self) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            for writer, owed in self._owed.items():
                if owed and not (writer.is_closing() or writer.transport.get_write_buffer_size()):
                    writer.write(frame(b""))


async def stream_at(
    path: Path, token: str, messages: AsyncIterator[log_pb2.AppendEntries]
) -> AsyncIterator[log_pb2.AppendResults]:
    """Sends messages to a listener, and yields its results. Always ends with Unreachable."""

    async def send(writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            writer.write(frame(token.encode()))
            async for message in messages:
                if writer.is_closing():
                    return
                writer.write(frame(message.SerializeToString()))
                await writer.drain()
            writer.close()

    try:
        reader, writer = await asyncio.open_unix_connection(path)
        sending = asyncio.create_task(send(writer))
        try:
            while True:
                async with asyncio.timeout(SILENCE_S_MAX):
                    data = await _read_frame(reader)
                yield log_pb2.AppendResults.FromString(data)
        finally:
            sending.cancel()
            writer.transport.abort()
    except _BROKEN as error:
        raise Unreachable(Reason.UNAVAILABLE, "the log did not answer; try again") from error


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    (size_bytes,) = FRAME_LENGTH.unpack(await reader.readexactly(FRAME_LENGTH.size))
    if size_bytes > _FRAME_BYTES_MAX:
        raise ConnectionError(f"a frame has {size_bytes} bytes")
    return await reader.readexactly(size_bytes)
