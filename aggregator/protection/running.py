"""The registry of running queries, for SHOW QUERIES and CANCEL.

A caller without the `operate` privilege can't see or cancel the queries of other users.
"""

import asyncio
import enum
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from alder.auth.model import Right
from alder.common_errors import invalid
from alder.errors import AlderError, Reason, without_secrets
from alder.v1 import query_pb2
from alder_common.interfaces.tiers import QueryService
from alder_common.rpc.caller import IDENTITY

SIBLING_S_MAX: Final = 10.0
SQL_CHARACTERS_MAX: Final = 4_000
"""Longer SQL text is truncated in the list of queries."""


class Stage(enum.StrEnum):
    """The execution stage of a query."""

    WAITING = "waiting"
    PLANNING = "planning"
    GATHERING = "gathering"
    FINISHING = "finishing"
    SENDING = "sending"


@dataclass(slots=True)
class Progress:
    """The progress of a query, including how much data leaves have sent for it so far.

    ``revision``: the catalog revision when the query began; the query uses no older revision.
    ``lag_us``: a function that fetches how far the query's cut is behind the sources; it is called
    only on demand, because it needs extra requests. ``concealed``: the row and byte counts must not
    be shown, because they include rows that a view hides.
    """

    stage: Stage = Stage.WAITING
    rows_gathered: int = 0
    size_bytes_gathered: int = 0
    revision: int = 0
    shards_done: int = 0
    shards_total: int = 0
    rows_read: int = 0
    concealed: bool = False
    lag_us: Callable[[], Awaitable[int | None]] | None = None

    def begin_attempt(self) -> None:
        """Resets the shard and row counters, so that they count only the query's new attempt."""
        self.shards_done = self.shards_total = self.rows_read = 0


@dataclass(slots=True)
class RunningQuery:
    """A running query. ``started_us`` is microseconds since 1970 UTC."""

    query_id: str
    sql: str
    client: str
    started_us: int
    progress: Progress
    user: str
    _cancelled: bool = False
    _deadline: asyncio.Timeout | None = field(default=None)

    def runs_until(self, deadline: asyncio.Timeout | None) -> None:
        """Registers the query's asyncio timeout, so that :meth:`cancel` can stop the query.

        Pass None once the result is computed and only has to be sent.
        """
        self._deadline = deadline
        if self._cancelled:
            self.cancel()

    async def unless_cancelled[T](self, work: Awaitable[T]) -> T:
        """Awaits work without a deadline. Raises AlderError(CANCELLED) after :meth:`cancel`."""
        try:
            async with asyncio.timeout(None) as deadline:
                self.runs_until(deadline)
                return await work
        finally:
            self._deadline = None
            self.check()

    def cancel(self) -> None:
        """Cancels the query by making its deadline expire now."""
        self._cancelled = True
        if self._deadline is not None:
            self._deadline.reschedule(asyncio.get_running_loop().time())

    def check(self) -> None:
        """Raises AlderError(CANCELLED) if the query has been cancelled."""
        if self._cancelled:
            raise AlderError(Reason.CANCELLED, f"query {self.query_id} was cancelled by CANCEL")

    def to_proto(self) -> query_pb2.RunningQuery:
        """Converts the query to its protobuf message, without the counts that must be hidden."""
        counted = Progress() if self.progress.concealed else self.progress
        sql = without_secrets(self.sql)
        return query_pb2.RunningQuery(
            query_id=self.query_id,
            sql=sql if len(sql) <= SQL_CHARACTERS_MAX else sql[: SQL_CHARACTERS_MAX - 1] + "…",
            client=self.client,
            started_us=self.started_us,
            stage=self.progress.stage.value,
            rows_gathered=counted.rows_gathered,
            size_bytes_gathered=counted.size_bytes_gathered,
            user=self.user,
            shards_done=self.progress.shards_done,
            shards_total=self.progress.shards_total,
            rows_read=counted.rows_read,
        )


class Running:
    """The queries that are running in this process. Use it on one event loop only."""

    def __init__(self, wall_clock_us: Callable[[], int], siblings: Sequence[QueryService]) -> None:
        """``siblings`` are the other query processes of the server."""
        self._siblings = siblings
        self._wall_clock_us = wall_clock_us
        self._queries: dict[str, RunningQuery] = {}

    @contextmanager
    def listed(
        self, query_id: str, sql: str, client: str, progress: Progress
    ) -> Iterator[RunningQuery]:
        """Registers a query as running for the duration of the ``with`` block."""
        query = RunningQuery(
            query_id, sql, client, self._wall_clock_us(), progress, IDENTITY.get().user
        )
        self._queries[query_id] = query
        try:
            yield query
        finally:
            self._queries.pop(query_id, None)

    def __contains__(self, query_id: str) -> bool:
        return query_id in self._queries

    def all(self) -> list[RunningQuery]:
        """Returns the running queries, oldest first."""
        return list(self._queries.values())

    def cancel(self, query_id: str) -> None:
        """Cancels a query. Raises AlderError(INVALID_ARGUMENT) if it is not running here."""
        query = self._queries.get(query_id)
        if query is None or not _is_visible(query.user):
            raise invalid(
                f"query {query_id!r} is not running here; SHOW QUERIES lists the running queries"
            )
        query.cancel()

    async def of_process(self, query_id: str = "") -> list[query_pb2.RunningQuery]:
        """Lists the queries that are running in this process, oldest first.

        If ``query_id`` is given, the method returns only that query, and also fetches its lag.
        """
        if not query_id:
            return [query.to_proto() for query in self.all() if _is_visible(query.user)]
        query = self._queries.get(query_id)
        if query is None or not _is_visible(query.user):
            return []
        found, ask = query.to_proto(), query.progress.lag_us
        if ask is not None and (lag_us := await ask()) is not None:
            found.lag_us = lag_us
        return [found]

    async def of_server(self, query_id: str = "") -> list[query_pb2.RunningQuery]:
        """Like :meth:`of_process`, but for all query processes of the server that respond."""
        found = await self.of_process(query_id)
        for sibling in self._siblings:
            found += await _of_sibling(sibling, query_id)
        return sorted(found, key=lambda query: query.started_us)

    async def cancel_on_server(self, query_id: str) -> None:
        """Cancels a query in whichever process it runs. Raises the errors of :meth:`cancel`."""
        request = query_pb2.CancelQueryRequest(query_id=query_id, this_process=True)
        for sibling in () if query_id in self._queries else self._siblings:
            if any(one.query_id == query_id for one in await _of_sibling(sibling, "")):
                await sibling.cancel_query(request, SIBLING_S_MAX)
                return
        self.cancel(query_id)


async def _of_sibling(sibling: QueryService, query_id: str) -> list[query_pb2.RunningQuery]:
    """Lists the queries in another query process, limited to what the current user may see.

    The list is filtered here, because the request to that process does not carry the user's
    identity.
    """
    request = query_pb2.ListQueriesRequest(this_process=True, query_id=query_id)
    try:
        answer = await sibling.list_queries(request, SIBLING_S_MAX)
    except AlderError:
        return []
    return [query for query in answer.queries if _is_visible(query.user)]


def _is_visible(user: str) -> bool:
    caller = IDENTITY.get()
    return caller.user == user or caller.may(Right.OPERATE)
