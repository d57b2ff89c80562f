"""Makes a client-streaming call, or the cheaper unary call if there is only one request.

Both look the same on the wire. But for a stream, gRPC returns to the event loop after the headers,
after each request and after the end, and on a busy loop each of these steps waits behind queries.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final, Self

from alder.errors import AlderError

READ_AHEAD_S: Final = 0.02
"""How long the first request is held back, to see whether the stream ends after it."""
Call = Callable[[Any, float | None], Awaitable[Any]]


@dataclass(frozen=True, slots=True)
class Upload:
    """The two ways to call one client-streaming method."""

    unary: Call
    streaming: Call

    async def send(self, requests: AsyncIterator[Any], timeout_s: float | None = None) -> Any:
        """Sends the requests, and returns the response.

        An exception of the iterator reaches the caller. gRPC would only report a cancelled call.
        """
        if isinstance(requests, Single):
            return await self.unary(requests.request, timeout_s)
        first = asyncio.ensure_future(anext(requests, None))
        failures: list[Exception] = []

        async def after_first() -> Any:
            return None if await first is None else await anext(requests, None)

        async def everything() -> AsyncIterator[Any]:
            try:
                for ahead in (first, second):
                    if (request := await ahead) is None:
                        return
                    yield request
                async for request in requests:
                    yield request
            except Exception as error:
                failures.append(error)
                raise

        second = asyncio.create_task(after_first())
        try:
            await asyncio.wait([second], timeout=READ_AHEAD_S)
            has_ended = second.done() and not second.exception() and second.result() is None
            if has_ended and first.result() is not None:
                return await self.unary(first.result(), timeout_s)
            return await self.streaming(everything(), timeout_s)
        except AlderError, asyncio.CancelledError:
            task = asyncio.current_task()
            if failures and not (task and task.cancelling()):
                raise failures[0] from None
            raise
        finally:
            # This also keeps asyncio from logging an exception that nobody has retrieved.
            first.cancel()
            second.cancel()


class Single[T]:
    """A stream of one request. Its receiver can tell that without waiting for the stream's end."""

    def __init__(self, request: T) -> None:
        self.request = request
        self._is_read = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if self._is_read:
            raise StopAsyncIteration
        self._is_read = True
        return self.request


def as_stream[T](request: T) -> AsyncIterator[T]:
    """A stream of one request, for a call such as the log's ``append``."""
    return Single(request)
