"""Connections for asyncio: appends, writers and queries that don't block the event loop."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Any, Final, Self

from alder.client.async_appends import AsyncAppends
from alder.client.async_cursor import AsyncCursor
from alder.client.connection import Connection, connect
from alder.client.token import Token
from alder.client.transactions import Transaction
from alder.client.writer import AsyncWriter
from alder.conversion.documents import Document, Target
from alder.conversion.parameters import Parameters
from alder.conversion.tables import Table

THREADS_MAX: Final = 32
"""How many queries of a connection run at once, and how many sends. Further ones wait."""


def connect_async(target: str | None = None, **options: Any) -> "AsyncConnection":
    """Returns a connection for asyncio. Takes the arguments of :func:`connect`."""
    return AsyncConnection(connect(target, **options))


class AsyncConnection:
    """A connection for the tasks of one event loop.

    ``blocking`` is the underlying :class:`Connection`. Call its other methods, such as
    ``create_collection``, through ``asyncio.to_thread``.
    """

    def __init__(self, blocking: Connection) -> None:
        self.blocking = blocking
        # Two pools, so that appends never wait for queries. Their threads start on demand, and end
        # when this object is garbage collected.
        self._query_threads = ThreadPoolExecutor(THREADS_MAX, "alder-query")
        self._appends = AsyncAppends(blocking, ThreadPoolExecutor(THREADS_MAX, "alder-append"))

    async def execute(self, sql: str, params: Parameters = None, **options: Any) -> AsyncCursor:
        """Runs one statement. Takes the arguments of :meth:`Cursor.execute`.

        Cancelling the call cancels the statement on the server. A write may still take effect.
        """
        return await AsyncCursor.start(self.blocking, self._query_threads, sql, params, **options)

    async def append(
        self,
        collection: str,
        docs: Iterable[Document] | Table,
        partition: int | None = None,
        timeout_s: float | None = None,
    ) -> Token:
        """See :meth:`Connection.append`. Short lists from concurrent tasks are sent together.

        A cancelled append is dropped if it is still queued. Otherwise it may be stored.
        """
        if self.blocking.open_transaction.get():
            return await asyncio.to_thread(self.blocking.append, collection, docs, partition)
        return await self._appends.append(Target(collection, partition), docs, timeout_s)

    @asynccontextmanager
    async def transaction(
        self, isolation: str = "read committed", *, read_only: bool = False
    ) -> AsyncIterator[Transaction]:
        """See :meth:`Connection.transaction`. It includes this task, and those that it starts."""
        blocking = self.blocking
        transaction, end = await asyncio.to_thread(blocking.enter_transaction, isolation, read_only)
        has_failed = True
        token = blocking.open_transaction.set(transaction)
        try:
            yield transaction
            has_failed = False
        finally:
            blocking.open_transaction.reset(token)
            await asyncio.shield(asyncio.to_thread(end, has_failed))

    def writer(self, collection: str, partition: int | None = None, **options: Any) -> AsyncWriter:
        """Returns a buffered writer. Takes the arguments of :meth:`Connection.writer`."""
        return AsyncWriter(self.blocking.writer(collection, partition, **options).buffer)

    async def close(self) -> None:
        """See :meth:`Connection.close`. Closing continues if the call is cancelled."""
        await asyncio.shield(asyncio.to_thread(self.blocking.close))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
