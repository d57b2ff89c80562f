"""Combines the small appends of concurrent asyncio tasks, so that they share one thread."""

import asyncio
from collections import deque
from collections.abc import Iterable
from concurrent.futures import Executor
from typing import Final, NamedTuple

from alder.client.channel import deadline_of, left_s
from alder.client.connection import Connection
from alder.client.producers import InDoubt
from alder.client.token import Token, for_documents
from alder.client.write_buffer import Serialized, serialize, size_of
from alder.conversion.documents import MESSAGE_BYTES_MAX, SMALL_BYTES_MAX, Document, Target
from alder.conversion.tables import Table
from alder.dbapi_errors import Error, OperationalError
from alder.errors import Reason

SMALL_DOCUMENTS_MAX: Final = 256
"""A longer list is serialized in a thread, because that would hold up the event loop."""
_REFUSALS: Final = (Reason.INVALID_ARGUMENT, Reason.LIMIT)
"""The reasons with which the log rejects a whole message because of one bad record."""


class _Waiting(NamedTuple):
    """An append in a queue. ``token`` resolves to None if it must be resent separately."""

    documents: list[Serialized]
    size_bytes: int
    deadline_s: float
    token: asyncio.Future[Token | None]


class _Route(NamedTuple):
    """What combined appends have in common. Those without a timeout are retried differently."""

    target: Target
    has_timeout: bool


class AsyncAppends:
    """Sends the appends of one event loop. Those that arrive during a send form the next one."""

    def __init__(self, connection: Connection, threads: Executor) -> None:
        self._connection = connection
        self._threads = threads
        self._queues: dict[_Route, deque[_Waiting]] = {}
        self._senders: set[asyncio.Task[None]] = set()

    async def append(
        self, target: Target, docs: Iterable[Document] | Table, timeout_s: float | None
    ) -> Token:
        """Appends documents and waits until they are on the server's disk. Raises Error."""
        deadline_s = deadline_of(timeout_s)
        try:
            async with asyncio.timeout(timeout_s) as timer:
                if type(docs) is list and 0 < len(docs) <= SMALL_DOCUMENTS_MAX:
                    docs = serialized = list(map(serialize, docs))
                    route = _Route(target, timeout_s is not None)
                    if token := await self._combine(route, serialized, deadline_s):
                        return token
                return await self._send(target, docs, deadline_s)
        except TimeoutError:
            if not timer.expired():  # The caller's generator has raised it.
                raise
            raise OperationalError(
                Reason.DEADLINE,
                f"the append was not acknowledged within {timeout_s:g} s; the documents may be in "
                "the log",
            ) from None

    async def _combine(
        self, route: _Route, documents: list[Serialized], deadline_s: float
    ) -> Token | None:
        """Sends documents together with others. Returns None if they must be sent separately."""
        size_bytes = sum(map(size_of, documents))
        if size_bytes > SMALL_BYTES_MAX:
            return None
        if route not in self._queues:
            self._queues[route] = deque()
            sender = asyncio.create_task(self._send_queue(route))
            self._senders.add(sender)  # The event loop keeps only a weak reference.
            sender.add_done_callback(lambda _: self._end_sender(route, sender))
        token = asyncio.get_running_loop().create_future()
        self._queues[route].append(_Waiting(documents, size_bytes, deadline_s, token))
        result: Token | None = await token
        return result

    async def _send_queue(self, route: _Route) -> None:
        while group := _next_group(self._queues[route]):
            documents = [document for waiting in group for document in waiting.documents]
            deadline_s = max(waiting.deadline_s for waiting in group)
            try:
                token: Token | None = await self._send(route.target, documents, deadline_s)
            except asyncio.CancelledError:
                self._queues[route].extend(group)
                raise
            except Exception as error:  # noqa: BLE001 - the callers raise it
                token = None
                if len(group) == 1 or not _is_refusal(error):
                    for waiting in group:
                        if not waiting.token.done():
                            waiting.token.set_exception(error)
            begin = 0
            for waiting in group:
                end = begin + len(waiting.documents)
                if not waiting.token.done():
                    waiting.token.set_result(token and for_documents(token, begin, end))
                begin = end
        del self._queues[route]

    def _end_sender(self, route: _Route, sender: asyncio.Task[None]) -> None:
        """If a shutdown has cancelled the sender, cancels the appends that wait for it."""
        self._senders.discard(sender)
        if sender.cancelled():
            for waiting in self._queues.pop(route):
                waiting.token.cancel()

    async def _send(
        self, target: Target, docs: Iterable[Document] | Table, deadline_s: float
    ) -> Token:
        def send() -> Token:
            timeout_s = left_s(deadline_s)
            return self._connection.append(target.collection, docs, target.partition, timeout_s)

        return await asyncio.wrap_future(self._threads.submit(send))


def _next_group(queue: deque[_Waiting]) -> list[_Waiting]:
    """Dequeues as many appends as fit into one message, and drops the cancelled ones."""
    group = []
    free_bytes = MESSAGE_BYTES_MAX
    while queue and queue[0].size_bytes <= free_bytes:
        waiting = queue.popleft()
        if not waiting.token.done():
            group.append(waiting)
            free_bytes -= waiting.size_bytes
    return group


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, Error) and error.reason in _REFUSALS and not isinstance(error, InDoubt)
