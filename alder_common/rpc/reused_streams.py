"""Makes a node's calls on streams that stay open (:mod:`alder.rpc.repeated_calls`)."""

import asyncio
import math
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Any, Final

import grpc
import grpc.aio

from alder.errors import AlderError, Reason
from alder.rpc.repeated_calls import join_request

IDLE_S: Final = 0.5
"""A stream is opened only for calls that follow each other this closely, and is closed then."""
AGE_S_MAX: Final = 5.0
"""Streams are replaced so often, so that they move to new connections and certificates."""
WRITE_FAILED: Final = "Internal error from Core"
"""The text that replaces the real status if a call ends while gRPC is sending a request."""


@dataclass(slots=True)
class _Stream:
    call: Any
    opened_s: float = field(default_factory=time.monotonic)
    timer: asyncio.TimerHandle | None = None
    has_timed_out: bool = False

    def time_out(self) -> None:
        self.has_timed_out = True
        self.call.cancel()


class ReusedStreams:
    """Makes the calls of one method to one node. Use it on one event loop only.

    ``single`` makes an ordinary call. ``open_stream`` opens a stream of serialized requests.
    ``convert`` turns gRPC's errors into ours.
    """

    def __init__(
        self,
        single: Callable[[Any, float | None], AsyncGenerator[Any]],
        open_stream: Callable[[], Any],
        convert: Callable[[grpc.aio.AioRpcError], AlderError],
        timed_out: str,
    ) -> None:
        self._single, self._open_stream = single, open_stream
        self._convert, self._timed_out = convert, timed_out
        self._idle: dict[int, _Stream] = {}
        self._last_s = -math.inf

    async def call(self, request: Any, timeout_s: float | None = None) -> AsyncIterator[Any]:
        """Yields the responses to a request. Raises AlderError."""
        now_s = time.monotonic()
        is_frequent, self._last_s = now_s - self._last_s < IDLE_S, now_s
        if is_frequent:
            stream, is_answered, is_complete = self._take(), False, False
            loop = asyncio.get_running_loop()
            timer = None if timeout_s is None else loop.call_later(timeout_s, stream.time_out)
            try:
                # If the stream has ended, the read says how.
                with suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):
                    await stream.call.write(join_request(timeout_s, request))
                while not is_complete and (one := await stream.call.read()) is not grpc.aio.EOF:
                    is_answered, is_complete = True, one.HasField("trailer")
                    yield one
            except asyncio.CancelledError:
                task = asyncio.current_task()
                if stream.has_timed_out and not (task and task.cancelling()):
                    raise AlderError(Reason.DEADLINE, self._timed_out) from None
                raise
            except grpc.aio.AioRpcError as error:
                if error.details() != WRITE_FAILED:
                    raise self._convert(error) from error
            finally:
                if timer:
                    timer.cancel()
                self._release(stream, is_complete)
            if is_answered:
                return
        # A node that is stopping ends its streams without a response. If a node refuses a stream
        # during the write, gRPC loses the reason. An ordinary call gets it in both cases.
        async with aclosing(self._single(request, timeout_s)) as responses:
            async for response in responses:
                yield response

    def _take(self) -> _Stream:
        while self._idle:
            _, stream = self._idle.popitem()
            if stream.timer:
                stream.timer.cancel()
            if not stream.call.done():
                return stream
        return _Stream(self._open_stream())

    def _release(self, stream: _Stream, is_complete: bool) -> None:
        if is_complete and time.monotonic() - stream.opened_s < AGE_S_MAX:
            stream.timer = asyncio.get_running_loop().call_later(IDLE_S, self._close, stream)
            self._idle[id(stream)] = stream
        else:
            stream.call.cancel()

    def _close(self, stream: _Stream) -> None:
        del self._idle[id(stream)]
        stream.call.cancel()
