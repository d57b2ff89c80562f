"""Serves streams of appends, by running each entry as a call of the log's ``append``.

An entry therefore passes the same checks as a call: authentication, privileges, quotas and the
audit log. Only gRPC's cost is shared.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import replace
from typing import Any, Final

from alder.common_errors import over_limit
from alder.conversion.log_records import request_bytes
from alder.errors import AlderError, Reason
from alder.rpc.append_streams import ENTRIES_MAX
from alder.v1 import log_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.rpc.caller import CREDENTIALS
from alder_common.rpc.uploads import as_stream

logger = logging.getLogger(__name__)
RUNNING_BYTES_MAX: Final = 32 << 20
"""A stream is not read while its appends in progress are this large."""


class AppendServer:
    """Implements the service ``Appends``, and ``Log`` with responses that tell clients about it."""

    def __init__(self, log: LogClient) -> None:
        self.route = log_pb2.AppendRoute()
        self._log = log
        self._streams: set[_Stream] = set()
        self._is_closed = False

    def __getattr__(self, method: str) -> Any:
        return getattr(self._log, method)

    async def append(
        self, requests: AsyncIterator[log_pb2.AppendRequest], timeout_s: float | None = None
    ) -> log_pb2.AppendResponse:
        """Calls the log, and adds the route to its response."""
        response = await self._log.append(requests, timeout_s=timeout_s)
        response.route.CopyFrom(self.route)
        return response

    async def producer(
        self, request: log_pb2.ProducerRequest, timeout_s: float | None = None
    ) -> log_pb2.ProducerResponse:
        """Calls the log, and adds the route to its response."""
        response = await self._log.producer(request, timeout_s=timeout_s)
        response.route.CopyFrom(self.route)
        return response

    async def stream(
        self, messages: AsyncIterator[log_pb2.AppendEntries], timeout_s: float | None = None
    ) -> AsyncGenerator[log_pb2.AppendResults]:
        """Yields the results of the entries, all that are ready in one message."""
        if self._is_closed:
            return
        stream = _Stream(self._log, messages)
        self._streams.add(stream)
        try:
            while results := await stream.take_results():
                yield results
        finally:
            self._streams.discard(stream)
            stream.cancel()

    def close(self) -> None:
        """Ends each stream after its appends in progress. Otherwise it would delay the shutdown."""
        self._is_closed = True
        for stream in self._streams:
            stream.reading.cancel()


class _Stream:
    """The appends of one stream, from when they are read until their results are taken."""

    def __init__(self, log: LogClient, messages: AsyncIterator[log_pb2.AppendEntries]) -> None:
        self._log = log
        self._running: set[asyncio.Task[None]] = set()
        self._running_bytes = 0
        self._results = log_pb2.AppendResults()
        self._has_news = asyncio.Event()
        self._has_space = asyncio.Event()
        self.reading = asyncio.create_task(self._read(messages))
        self.reading.add_done_callback(self._note_end)

    async def take_results(self) -> log_pb2.AppendResults | None:
        """Waits for results. Returns None at the end of the stream."""
        while not self._results.results:
            if self.reading.done():
                if not self.reading.cancelled():
                    self.reading.result()  # Nobody waits for results if the connection has broken.
                if not self._running:
                    return None
            self._has_news.clear()
            await self._has_news.wait()
        results, self._results = self._results, log_pb2.AppendResults()
        self._has_space.set()
        return results

    def cancel(self) -> None:
        """Abandons the appends in progress, as if their calls had been cancelled."""
        for task in (self.reading, *self._running):
            task.cancel()

    async def _read(self, messages: AsyncIterator[log_pb2.AppendEntries]) -> None:
        async for message in messages:
            if len(message.entries) > ENTRIES_MAX:
                raise over_limit(
                    f"a message has {len(message.entries)} appends, the limit is {ENTRIES_MAX}"
                )
            for entry in message.entries:
                while self._is_full():
                    self._has_space.clear()
                    await self._has_space.wait()
                size_bytes = request_bytes(entry.request)
                self._running_bytes += size_bytes
                self._running.add(asyncio.create_task(self._append(entry, size_bytes)))

    def _note_end(self, reading: asyncio.Task[None]) -> None:
        if not reading.cancelled():
            reading.exception()  # asyncio would log it if the stream is closed before it is raised.
        self._has_news.set()

    def _is_full(self) -> bool:
        count = len(self._running) + len(self._results.results)
        return count >= ENTRIES_MAX or self._running_bytes >= RUNNING_BYTES_MAX

    async def _append(self, entry: log_pb2.AppendEntry, size_bytes: int) -> None:
        if entry.on_behalf_of:  # The guard ignores it unless the stream's caller is a node.
            CREDENTIALS.set(replace(CREDENTIALS.get(), on_behalf_of=entry.on_behalf_of))
        timeout_s = entry.timeout_s if entry.HasField("timeout_s") else None
        try:
            response = await self._log.append(as_stream(entry.request), timeout_s=timeout_s)
            response.ClearField("route")
            self._results.results.add(id=entry.id, response=response)
        except Exception as error:  # noqa: BLE001 - the sender gets it
            self._results.results.add(id=entry.id, error=_status_of(error))
        finally:
            self._running.discard(asyncio.current_task())
            self._running_bytes -= size_bytes
            self._has_news.set()


def _status_of(error: Exception) -> bytes:
    if not isinstance(error, AlderError):
        logger.error("an append failed", exc_info=error)
        message = "the append failed inside the server; the server log says why"
        error = AlderError(Reason.INTERNAL, message)
    return bytes(error.to_status().SerializeToString())
