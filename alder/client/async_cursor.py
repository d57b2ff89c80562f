"""Cursors for asyncio: a blocking cursor runs in a thread, and cancellation reaches the server."""

import asyncio
import secrets
import threading
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import Executor, Future, wait
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final, Self, TypeVar

import pyarrow as pa

from alder.client.connection import Connection
from alder.client.cursor import Cursor, Description
from alder.client.results import ResultInfo, ResultStream
from alder.client.settings import Change, Settings
from alder.conversion.parameters import Parameters
from alder.conversion.values import Row
from alder.dbapi_errors import Error
from alder.v1 import query_pb2

_Result = TypeVar("_Result")
_ROWS_PER_FETCH: Final = 1_000
_CANCEL_TIMEOUT_S: Final = 5.0
_CANCEL_EVERY_S: Final = 0.2


class _Query:
    """Stands between a cursor and its connection, so that another thread can stop the query."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._id = secrets.token_hex(16)
        self._result: ResultStream | None = None
        self._context = copy_context()  # It has the task's transaction.

    @property
    def settings(self) -> Settings:
        return self._connection.settings

    def change(self, changes: Iterable[Change]) -> None:
        self._connection.change(changes)

    def run(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> ResultStream:
        request.query_id = self._id
        self._result = self._context.run(self._connection.run, request, timeout_s)
        return self._result

    def stop(self, call: Future[Any], cursor: Cursor) -> None:
        """Ends the running call of a cursor, and then closes the cursor."""
        # The request is repeated, because it may reach the server before the query does.
        while self._result is None and not call.done():
            with suppress(Error):
                self._connection.cancel(self._id, _CANCEL_TIMEOUT_S)
            wait([call], _CANCEL_EVERY_S)
        if self._result is not None:
            self._result.close()
        wait([call])
        cursor.close()


class AsyncCursor:
    """The result of one statement. Its methods are those of :class:`Cursor`, but are awaited.

    Tasks must not share a cursor. Cancelling a call cancels the query and closes the cursor.
    """

    def __init__(self, connection: Connection, threads: Executor) -> None:
        self._query = _Query(connection)
        self._cursor = Cursor(self._query)
        self._threads = threads

    @classmethod
    async def start(
        cls, connection: Connection, threads: Executor, sql: str, params: Parameters, **options: Any
    ) -> Self:
        """Runs a statement. Programs use :meth:`AsyncConnection.execute`."""
        cursor = cls(connection, threads)
        await cursor._call(lambda: cursor._cursor.execute(sql, params, **options))
        return cursor

    @property
    def description(self) -> Description | None:
        """Describes the result's columns; None if there is no result."""
        return self._cursor.description

    @property
    def trailer(self) -> ResultInfo:
        """Reports which data the query read and how. Available once all rows have been fetched."""
        return self._cursor.trailer

    async def fetchone(self) -> Row | None:
        """Returns the next row; None after the last one."""
        return await self._call(self._cursor.fetchone)

    async def fetchmany(self, size: int) -> list[Row]:
        """Returns the next rows, at most ``size``."""
        return await self._call(lambda: self._cursor.fetchmany(size))

    async def fetchall(self) -> list[Row]:
        """Returns all rows that have not been fetched yet."""
        return await self._call(self._cursor.fetchall)

    async def fetch_arrow_table(self) -> pa.Table:
        """Returns the result as an Arrow table."""
        return await self._call(self._cursor.fetch_arrow_table)

    async def __aiter__(self) -> AsyncIterator[Row]:
        """Yields the rows. It reads ahead, so don't mix it with the fetch methods."""
        while rows := await self.fetchmany(_ROWS_PER_FETCH):
            for row in rows:
                yield row

    def close(self) -> None:
        """Cancels the query if it is still running, and closes the cursor. Never blocks."""
        self._cursor.close()

    async def _call(self, function: Callable[[], _Result]) -> _Result:
        call = self._threads.submit(function)
        try:
            return await asyncio.wrap_future(call)
        except asyncio.CancelledError:
            if call.cancel() or call.done():
                self.close()
            else:
                # Not in the pool, all of whose threads may be waiting for queries.
                stop = threading.Thread(
                    target=self._query.stop, args=(call, self._cursor), name="alder-cancel"
                )
                stop.daemon = True
                stop.start()
            raise
