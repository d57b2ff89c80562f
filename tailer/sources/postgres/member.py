"""One table of a connector: its state in the log, and its declaration in the catalog."""

import asyncio
import logging
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

import pyarrow as pa

from alder.catalog.postgres_url import TableUrl
from alder.catalog.table_copy import TableCopy
from alder.errors import AlderError
from alder.v1 import tailer_pb2
from tailer.sources.connector import Target
from tailer.sources.model import ReadLimits
from tailer.sources.postgres import values
from tailer.sources.postgres.commits import Commits
from tailer.sources.postgres.cursor import Changes, Cursor
from tailer.sources.postgres.migrations import Definition
from tailer.sources.postgres.records import Batch, batch_of, columns_of_rows
from tailer.sources.postgres.state import State
from tailer.sources.postgres.tables import Table

logger = logging.getLogger(__name__)

_RETRY_S: Final = 0.25
_RETRY_S_MAX: Final = 10.0


class Member:
    """A followed table. A failure of one member must not stop the others.

    ``state`` is the stored one only if ``is_loaded``. ``cursor`` is set while changes can follow
    it. ``definition`` is the current one if the table can be followed, as of the catalog's
    ``versions``. No migration up to ``checked_lsn`` has changed rows without events.
    """

    def __init__(self, target: Target, limits: ReadLimits) -> None:
        self.target = target
        self.url = TableUrl.parse(target.source.url)
        self.state, self.is_loaded = State(), False
        self.cursor: Cursor | None = None
        self.definition: Definition | None = None
        self.new_name = ""
        """The name of the table, if no table has the name in the URL any more."""
        self.versions: list[str | None] = []
        self.checked_lsn = self.end = 0
        self.copied_s = time.monotonic()
        self._limits = limits
        self._commits = Commits()
        self._declaration: TableCopy | None = None
        self._served: TableCopy | None = None
        self._retry_at_s, self._delay_s = 0.0, _RETRY_S

    @property
    def current_url(self) -> TableUrl:
        """The URL with the name that the table has now."""
        return replace(self.url, table=self.new_name or self.url.table)

    @property
    def may_retry(self) -> bool:
        """False for a while after a failure."""
        return time.monotonic() >= self._retry_at_s

    @property
    def served(self) -> TableCopy | None:
        """What the catalog says about the serving collection, which this tailer may hear late."""
        known = filter(None, (self.target.collection.table, self._served))
        return max(known, key=lambda one: one.version, default=None)

    @property
    def is_served(self) -> bool:
        """True if queries read the copy that this member appends to."""
        return self._declaration is None or self._declaration.declares_same(self.served)

    @property
    def has_news(self) -> bool:
        """True if the cursor has something for :meth:`advance`, apart from its LSN."""
        cursor = self.cursor
        return bool(cursor and (cursor.changes.rows or cursor.changes.commits or cursor.stale))

    def needs_replay(self, started: str) -> bool:
        """True until the stream has shown that a restarted server has the history that it had."""
        state = self.state
        return state.is_current and bool(state.commit) and state.started != started

    def fail(self, problem: str) -> None:
        """Reports a problem, and delays the next attempt."""
        self.target.problem, self.target.activity = problem, ""
        self._retry_at_s = time.monotonic() + self._delay_s
        self._delay_s = min(2 * self._delay_s, _RETRY_S_MAX)

    def succeed(self) -> None:
        """Clears the problem."""
        self.target.problem, self._delay_s = "", _RETRY_S

    @contextmanager
    def failing_alone(self) -> Iterator[None]:
        """Turns an error of the log or the catalog into this member's problem."""
        try:
            yield
        except AlderError as error:
            self.unload()
            self.fail(error.message)

    def unload(self) -> None:
        """Forgets the state, because the outcome of an append is unknown."""
        self.is_loaded, self.cursor = False, None

    async def load(self) -> None:
        """Fetches the state. Raises AlderError, also if another tailer has appended meanwhile."""
        await self.target.log.load()
        self.state = State.decode(self.target.log.state)
        self._declaration = _declaration(self.state) if self.state.is_current else None
        # From here on, removing the source has to release it.
        await self.store(self.state)
        if self.state.table and not self.state.is_current:
            await self._declare_outdated()
        self.is_loaded, self.versions = True, []
        self._open()

    async def store(self, state: State, records: pa.Table | None = None) -> None:
        """Appends. Queries first learn of columns that the records need. Raises AlderError."""
        if state.is_current and _declared_by(state) != _declared_by(self.state):
            self._declaration = _declaration(state)
            await self.declare()
        self.end = await self.target.log.append(records, state.encode())
        self.state = state

    async def declare(self) -> None:
        """Makes the catalog agree with the state, and a new copy serve if it is ready."""
        if self._declaration is not None and not self.is_served:
            reader = await self.target.declare(self._declaration)
            self._served = self._served if reader.topic else reader.table

    async def invalidate(self, why: str, table: Table | None = None) -> None:
        """Notes that changes can't continue from the state."""
        if self.state.is_current:
            await self.store(replace(self.state, is_current=False, table=table or self.state.table))
            self.cursor = None
            logger.warning("copying the table %s again, because %s", self.url.table, why)
            await self._declare_outdated()

    async def begin_copy(self, table: Table) -> None:
        """Starts a new copy at the end of the log."""
        await self.store(self.state)
        requested = self.target.source.copies_requested
        state = State(table, records=self.state.records, copies_requested=requested, begin=self.end)
        self._declaration = _declaration(state)
        await self.declare()
        await self.store(state)

    async def copy(self, texts: Sequence[pa.Array]) -> None:
        """Appends rows of the snapshot."""
        given = self.state, texts, ["r"] * len(texts[0]), self._limits
        records, state = await asyncio.to_thread(batch_of, *given)
        await self.store(state, records)

    async def end_copy(self, server: str, started: str, lsn: int) -> None:
        """Completes the copy, whose snapshot was taken at ``lsn``."""
        state = replace(self.state, server=server, started=started, lsn=lsn, commit=(lsn - 1, 0))
        await self.store(replace(state, is_current=True, end=self.end))
        self.copied_s = time.monotonic()
        self._open()

    def batch(self, started: str) -> Batch:
        """The records of the changes that the cursor has collected. It may block."""
        cursor = self.cursor
        assert cursor is not None
        state = replace(
            self.state,
            started=self.state.started if cursor.is_replaying else started,
            lsn=cursor.lsn,
            partial=cursor.partial,
            commit=cursor.commit,
            exact_from=cursor.sure_from,
        )
        if cursor.stale or not cursor.changes.rows:
            return Batch(None, state)
        texts = columns_of_rows(cursor.changes.rows)
        return batch_of(state, texts, cursor.changes.operations, self._limits)

    async def advance(self, batch: Batch, must_store: bool) -> None:
        """Appends a result of :meth:`batch`, and offers its commits to queries."""
        cursor = self.cursor
        assert cursor is not None
        if cursor.stale or not batch.state.is_current:
            await self.invalidate(cursor.stale or "a number needs another scale", batch.state.table)
            return
        if batch.records or must_store:
            await self.store(batch.state, batch.records)
        changes, cursor.changes = cursor.changes, Changes()
        begin = self.end - len(changes.rows)
        self._commits.add((lsn, begin + count) for lsn, count in changes.commits)
        if not cursor.partial:
            # Others may append too, so the offset of the newest LSN can grow without a commit.
            self._commits.add([(cursor.lsn, self.end)])

    def find(self, request: tailer_pb2.FindCommitRequest) -> tailer_pb2.FindCommitResponse | None:
        """A point between two transactions; None if there is none yet."""
        cursor, served = self.cursor, self.served
        if (
            not cursor
            or cursor.is_replaying
            or self.checked_lsn < request.lsn
            or not self.is_served
        ):
            return None
        find = partial(self._commits.find, request.lsn, request.next_offset, request.earliest)
        # On a busy table, the next wrong value may arrive before a query has seen an exact point.
        ranges = cursor.exact, cursor.exact_before
        found = next(
            filter(None, map(find, reversed(ranges) if request.earliest else ranges)), None
        )
        if not found or self.target.source.copies_requested != self.state.copies_requested:
            return None
        return tailer_pb2.FindCommitResponse(
            lsn=found[0],
            next_offset=found[1],
            server=self.state.server,
            table_version=served.version if served else 0,
        )

    async def _declare_outdated(self) -> None:
        self._served = (await self.target.declare(TableCopy(is_outdated=True))).table

    def _open(self) -> None:
        state, self._commits, self.checked_lsn = self.state, Commits(), 0
        if state.table and state.is_current:
            self.cursor = Cursor(
                state.table, state.lsn, state.partial, state.commit, state.exact_from
            )
            self._commits.add([(state.lsn, self.end)] * (not state.partial))


def _declared_by(state: State) -> object:
    return state.table, state.begin, state.end, state.near_infinity, state.shifted_arrays


def _declaration(state: State) -> TableCopy | None:
    if not (state.table and state.table.is_typed):
        return None
    name = state.table.name.removeprefix("public.")
    columns = tuple(
        values.declared(one, name, state.near_infinity, state.shifted_arrays)
        for one in state.table.columns
    )
    return TableCopy(state.begin, state.end, columns, dropped=state.table.dropped)
