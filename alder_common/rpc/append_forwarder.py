"""Sends a node's small appends to the log on one open stream, all that wait in one message.

The first append is an ordinary call, so that a lone append opens no stream. Its response shows
whether the process takes streams. The same happens after a stream has ended.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import Context
from itertools import count
from typing import Final

from alder.conversion.log_records import request_bytes
from alder.errors import AlderError, Reason, Unreachable, from_details
from alder.rpc.append_streams import APPEND_BYTES_MAX, ENTRIES_MAX, IDLE_S, MESSAGE_BYTES
from alder.v1 import log_pb2
from alder_common.rpc.caller import on_behalf_of

_APPEND: Final = "/alder.v1.Log/Append"
Call = Callable[[log_pb2.AppendRequest, float | None], Awaitable[log_pb2.AppendResponse]]
OpenStream = Callable[[AsyncIterator[log_pb2.AppendEntries]], AsyncIterator[log_pb2.AppendResults]]


class AppendForwarder:
    """Sends appends of one message over one channel. Use it on one event loop."""

    def __init__(self, call: Call, open_stream: OpenStream) -> None:
        self._call = call
        self._open_stream = open_stream
        self._has_streams = False
        self._stream: _Stream | None = None

    async def send(
        self, request: log_pb2.AppendRequest, timeout_s: float | None
    ) -> log_pb2.AppendResponse:
        """Returns once the records are on disk. Raises the errors of the log's ``append``."""
        if self._stream and self._stream.has_ended:
            self._stream, self._has_streams = None, False
        if self._has_streams and request_bytes(request) <= APPEND_BYTES_MAX:
            self._stream = self._stream or _Stream(self._open_stream)
            return await self._stream.send(request, timeout_s)
        response = await self._call(request, timeout_s)
        self._has_streams = response.HasField("route")
        return response


class _Stream:
    def __init__(self, open_stream: OpenStream) -> None:
        self.has_ended = False
        self._ids = count()
        self._unsent: dict[int, log_pb2.AppendEntry] = {}
        self._waiting: dict[int, asyncio.Future[log_pb2.AppendResult]] = {}
        self._has_unsent = asyncio.Event()
        # The stream belongs to the node, not to the user whose append has opened it.
        self._receiving = asyncio.create_task(self._receive(open_stream), context=Context())

    async def send(
        self, request: log_pb2.AppendRequest, timeout_s: float | None
    ) -> log_pb2.AppendResponse:
        number = next(self._ids)
        self._unsent[number] = log_pb2.AppendEntry(
            id=number, request=request, timeout_s=timeout_s, on_behalf_of=on_behalf_of(_APPEND)
        )
        loop = asyncio.get_running_loop()
        waiting = self._waiting[number] = loop.create_future()
        timer = None if timeout_s is None else loop.call_later(timeout_s, _time_out, waiting)
        self._has_unsent.set()
        try:
            result: log_pb2.AppendResult = await waiting
        finally:
            if timer:
                timer.cancel()
            self._unsent.pop(number, None)
            del self._waiting[number]
        if result.error:
            raise from_details(result.error) or AlderError(Reason.INTERNAL, "the append failed")
        return result.response

    async def _messages(self) -> AsyncIterator[log_pb2.AppendEntries]:
        while not self.has_ended:
            if self._unsent:
                yield self._take_unsent()
                continue
            self._has_unsent.clear()
            timer = asyncio.get_running_loop().call_later(IDLE_S, self._end_if_idle)
            try:
                await self._has_unsent.wait()
            finally:
                timer.cancel()

    def _end_if_idle(self) -> None:
        self.has_ended |= not self._waiting
        self._has_unsent.set()

    def _take_unsent(self) -> log_pb2.AppendEntries:
        message, size_bytes = log_pb2.AppendEntries(), 0
        while self._unsent and size_bytes < MESSAGE_BYTES and len(message.entries) < ENTRIES_MAX:
            entry = self._unsent.pop(next(iter(self._unsent)))
            message.entries.append(entry)
            size_bytes += entry.ByteSize()
        return message

    async def _receive(self, open_stream: OpenStream) -> None:
        failure: AlderError = Unreachable(
            Reason.UNAVAILABLE, "the log stopped before it answered; try again"
        )
        try:
            async for message in open_stream(self._messages()):
                for result in message.results:
                    if (waiting := self._waiting.get(result.id)) and not waiting.done():
                        waiting.set_result(result)
        except AlderError as error:
            failure = error
        finally:
            self.has_ended = True
            self._has_unsent.set()
            for waiting in self._waiting.values():
                if not waiting.done():
                    waiting.set_exception(failure)


def _time_out(waiting: asyncio.Future[log_pb2.AppendResult]) -> None:
    if not waiting.done():
        message = (
            "the log did not answer before the deadline, so it may be stuck or overloaded; the "
            "records may be in the log"
        )
        waiting.set_exception(AlderError(Reason.DEADLINE, message))
