"""Encodes the batches of subscriptions, once for all subscribers that get the same rows."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Any, Final, Protocol, cast

import pyarrow as pa

from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import SubscribeResponse
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from alder_server.gateways.pieces import Pieces

CACHE_BYTES_MAX: Final = 4 << 20


class Encoded(Protocol):
    """Rows in the format of a gateway."""

    @property
    def size_bytes(self) -> int: ...


class SharedBatches:
    """Caches encoded batches by their content, so a hit reveals nothing that its reader lacks."""

    def __init__(self) -> None:
        self._cache: LruCache[tuple[object, bytes], asyncio.Future[Any]] = LruCache(
            CACHE_BYTES_MAX, Cache.BATCHES
        )

    async def encoded[T: Encoded](
        self, responses: AsyncIterator[SubscribeResponse], encode: Callable[[pa.Table], T]
    ) -> AsyncGenerator[tuple[T, SubscribeResponse]]:
        """Yields each part of a batch with its message, and closes ``responses`` at the end.

        Subscribers share the work if their ``encode`` is equal. Raises AlderError.
        """
        pieces = None
        async with aclosing(cast("AsyncGenerator[SubscribeResponse]", responses)):
            async for response in responses:
                is_last = bool(response.position)
                if is_last and pieces is None:
                    yield await self._shared(response.arrow, encode), response
                    continue
                pieces = pieces or Pieces()
                table = await asyncio.to_thread(pieces.add, response.arrow, is_last)
                pieces = None if is_last else pieces
                if table is not None:
                    yield await asyncio.to_thread(encode, table), response
                del table  # The next batch may be long in coming.
        raise AlderError(Reason.UNAVAILABLE, "the subscription ended; resume it from its position")

    async def _shared[T: Encoded](self, arrow: bytes, encode: Callable[[pa.Table], T]) -> T:
        key = encode, arrow
        future: asyncio.Future[T] | None = self._cache.get(key)
        if future is None or (future.done() and future.exception()):
            future = asyncio.get_running_loop().run_in_executor(
                None, lambda: encode(pa.ipc.open_stream(arrow).read_all())
            )

            def count_size(done: asyncio.Future[T]) -> None:
                if not (done.cancelled() or done.exception()):
                    self._cache.put(key, done, len(arrow) + done.result().size_bytes)

            self._cache.put(key, future, len(arrow))
            future.add_done_callback(count_size)
        # A subscriber that disconnects must not cancel the work for the others.
        return await asyncio.shield(future)
