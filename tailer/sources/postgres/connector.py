"""Keeps collections equal to PostgreSQL tables, through one replication slot.

If ``synchronous_standby_names`` matches Alder, confirming changes would make commits wait for Alder
in place of a real standby. The connector then ends the stream now and then to advance the slot.
"""

import asyncio
import time
from collections import deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from alder.catalog.postgres_url import TableUrl
from alder.common_errors import unavailable
from alder.states.lag import US_PER_S
from alder.v1 import tailer_pb2
from alder_common.tasks.signal import Signal
from tailer.decode.model import DecodeLimits
from tailer.sources.connector import Connector, Target
from tailer.sources.model import ReadLimits
from tailer.sources.postgres.connections import connected
from tailer.sources.postgres.cursor import Cursor
from tailer.sources.postgres.database import Database
from tailer.sources.postgres.late_reads import LateReads
from tailer.sources.postgres.member import Member
from tailer.sources.postgres.pgoutput import ChangeReader
from tailer.sources.postgres.records import Batch, added_bytes
from tailer.sources.postgres.replication import Replication
from tailer.sources.postgres.roster import Roster, each

_CHECK_S: Final = 1.0
"""How often the definitions and the lag are read."""
_STORES_PER_S: Final = 20
"""How many idle tables store their LSN each second, so that the slot can advance."""
_ADVANCE_S: Final = 30.0
_ADVANCE_FACTOR: Final = 20
"""A stream that can't advance the slot ends after this time, or this multiple of the last advance.

Both the advance and the next stream decode the retained log again, which can take long.
"""
_LOCK_WAIT: Final = "2s"
_FLUSH_S: Final = 0.1
"""How long a query waits for a silent stream before the server is made to flush its log."""
_FETCH_BYTES: Final = 4_096
"""What a query for one row counts in a batch, so that the server gets its reply in time."""
_ROUND_S_MIN: Final = 0.02
"""The server sends a message for each commit to any table, so rounds must be spaced out."""
_PAUSE_FACTOR: Final = 6
_PAUSE_S_MAX: Final = 0.5
"""Indexing a small batch costs several times as much as appending it, whatever its size.

So a pause is a multiple of the last round, and batches grow when the machine is busy.
"""


class _Awaited(NamedTuple):
    target: Target
    lsn: int
    since_s: float


class SlotConnector(Connector):
    """The connector of the tables that share a slot."""

    def __init__(
        self, targets: Collection[Target], slot: str, limits: ReadLimits, documents: DecodeLimits
    ) -> None:
        self._targets = targets
        self._url = TableUrl.parse(next(iter(targets)).source.url)
        self._slot = slot
        self._limits, self._documents = limits, documents
        self._roster: Roster | None = None
        self._check_s = 0.0
        self._awaited: list[_Awaited] = []
        self._wake = asyncio.Event()
        self._asked = Signal()
        self._progressed = Signal()

    def notify(self) -> None:
        self._check_s = 0.0
        self._wake.set()
        self._asked.notify()

    async def run(self) -> None:
        async with connected(self._url, lock_timeout=_LOCK_WAIT) as plain:
            roster = Roster(plain, self._url, self._slot, self._targets, self._limits, self.notify)
            await roster.database.check_server()
            self._roster = roster
            try:
                while True:
                    await self._check(roster)
                    if roster.streamed:
                        async with LateReads(plain, self._url, _LOCK_WAIT) as late:
                            await self._follow(roster, late)
                    elif (wait_s := self._check_s - time.monotonic()) > 0:
                        await self._sleep(wait_s)
            finally:
                self._roster = None
                await roster.close()

    async def release(self) -> None:
        async with connected(self._url) as connection:
            database = Database(connection, self._url, self._slot)
            await database.drop_slot()
            await database.drop_publication()

    async def find_commit(
        self, target: Target, request: tailer_pb2.FindCommitRequest
    ) -> tailer_pb2.FindCommitResponse:
        self._awaited.append(awaited := _Awaited(target, request.lsn, time.monotonic()))
        self._wake.set()
        if self._roster and self._roster.streamed:
            self._asked.notify()
        try:
            while True:
                member = self._roster.members.get(target) if self._roster else None
                if member and (found := member.find(request)):
                    return found
                await self._progressed.wait()
        finally:
            self._awaited.remove(awaited)

    async def _check(self, roster: Roster) -> None:
        now_s = time.monotonic()
        self._check_s = now_s + _CHECK_S
        await roster.check()
        # The longer a new copy has been indexed, the less often the leaves are asked about it.
        for member in (one for one in roster.settled if one.cursor and not one.is_served):
            wait_s = max((now_s - member.copied_s) / 4, _ROUND_S_MIN)
            self._check_s = min(self._check_s, time.monotonic() + wait_s)
            member.target.activity = "indexing the new copy"

    async def _follow(self, roster: Roster, late: LateReads) -> None:
        """Appends changes. Returns if the stream must start at another LSN, or the slot advance."""
        is_typed = all(cursor.table.is_typed for cursor in _cursors(roster.streamed))
        style = {} if is_typed else {"IntervalStyle": "iso_8601"}
        async with connected(self._url, True, **style) as special:
            replication, database = Replication(special, self._wake), roster.database
            server, started = await replication.server()
            others = (one for one in roster.streamed if one.state.server != server)
            await each(
                others, lambda one: one.invalidate("the database has failed over or was restored")
            )
            if not (members := roster.streamed):
                return
            lsn, begun_s = _start_of(members, started, roster.slot.confirmed or 0), time.monotonic()
            if roster.slot.may_be_synchronous and (roster.slot.confirmed or 0) < roster.stored_lsn:
                await database.advance_slot(roster.stored_lsn)
            stream_s = max(_ADVANCE_S, _ADVANCE_FACTOR * (time.monotonic() - begun_s))
            start = partial(replication.stream, self._slot, lsn, database.publication)
            await database.with_free_slot(start)
            reader = ChangeReader(_cursors(members), lsn, self._documents)
            advance_at_s = time.monotonic() + stream_s
            await self._stream(roster, replication, reader, late, started, advance_at_s)

    async def _stream(
        self,
        roster: Roster,
        replication: Replication,
        reader: ChangeReader,
        late: LateReads,
        started: str,
        advance_at_s: float,
    ) -> None:
        messages: deque[bytes] = deque()
        store_s = heard_s = 0.0
        added = max(map(added_bytes, reader.tables.values()))
        while (members := roster.streamed) and reader.tables.keys() >= set(_cursors(members)):
            reader.follow(_cursors(members))
            if not messages:
                wait_s = min(
                    self._check_s - time.monotonic(), _FLUSH_S if self._awaited else _CHECK_S
                )
                messages += await replication.receive(added, wait_s)
                if not replication.is_copying:
                    raise unavailable("PostgreSQL has ended the replication; reconnecting")
            begun_s, before = time.monotonic(), reader.lsn
            await self._read(roster.database, replication, reader, late, messages)
            if is_due := begun_s >= store_s or reader.wants_reply:
                store_s = begun_s + max(_CHECK_S, len(members) / _STORES_PER_S)
            has_appended = await self._store(members, started, is_due)
            await self._check_migrations(roster, replication, reader, members)
            self._progressed.notify()
            if has_appended or is_due:
                flushed = 0 if roster.slot.may_be_synchronous else roster.stored_lsn
                replication.confirm(reader.lsn, flushed)
                if reader.wants_reply and flushed < reader.lsn:
                    # A server that shuts down waits for the flush position, if there is one.
                    replication.confirm(reader.lsn, 0)
                reader.wants_reply = False
            is_behind = (roster.slot.confirmed or 0) < roster.stored_lsn
            if roster.slot.may_be_synchronous and is_behind and begun_s >= advance_at_s:
                return
            _note_progress(roster)
            heard_s = begun_s if reader.lsn > before else heard_s
            if replication.is_drained and not messages:
                if stuck := self._stuck_at(roster, heard_s):
                    await roster.database.flush(stuck)
                    heard_s = time.monotonic()
                await self._pause(time.monotonic() - begun_s)

    async def _read(
        self,
        database: Database,
        replication: Replication,
        reader: ChangeReader,
        late: LateReads,
        messages: deque[bytes],
    ) -> None:
        """Moves up to a batch of changes into the cursors."""
        reader.added_bytes, reader.is_described, is_idle = 0, False, not messages
        while messages and not (reader.is_full or reader.is_described):
            await asyncio.to_thread(reader.read, messages)
            if reader.unfilled:
                await _wait_until_visible(database, replication, reader)
            for one in reader.unfilled:
                read = await late.fill_in(one.cursor.table, one.part, one.row, reader.xid)
                reader.note_filled(one, *read)
                reader.added_bytes += _FETCH_BYTES + sum(map(len, filter(None, one.row)))
        # An idle server may never report that LSN, so a round without messages also ends it.
        if is_idle or reader.lsn >= late.snapshot_lsn:
            await late.release_snapshot()

    async def _store(self, members: Sequence[Member], started: str, is_due: bool) -> bool:
        """Appends the cursors' changes. Returns whether there were any."""

        awaited = {one.target for one in self._awaited}
        members = [one for one in members if is_due or one.target in awaited or one.has_news]

        def build() -> dict[Member, Batch]:
            return {one: one.batch(started) for one in members}

        has_rows = any(one.changes.rows for one in _cursors(members))
        batches = await asyncio.to_thread(build) if has_rows else build()

        async def advance(member: Member) -> None:
            batch = batches[member]
            await member.advance(
                batch, member.target in awaited or (is_due and batch.state != member.state)
            )
            if batch.records and member.cursor:
                member.succeed()

        await each(members, advance)
        return has_rows

    async def _check_migrations(
        self,
        roster: Roster,
        replication: Replication,
        reader: ChangeReader,
        members: Sequence[Member],
    ) -> None:
        """Reads the definitions if the stream, a query or the clock calls for that."""
        lsns = {one.target: (one, one.cursor.lsn) for one in members if one.cursor}
        asked = ((*lsns[one.target], one.lsn) for one in self._awaited if one.target in lsns)
        is_asked = any(one.checked_lsn < wanted <= lsn for one, lsn, wanted in asked)
        if reader.is_described:
            await _wait_until_visible(roster.database, replication, reader)
        if time.monotonic() >= self._check_s or len(lsns) < len(members):
            await self._check(roster)
        elif is_asked or reader.is_described or any(one.state.new_labels for one in members):
            await roster.check_definitions()
        else:
            return
        for member, lsn in lsns.values():
            member.checked_lsn = lsn if member.cursor in reader.tables else 0

    def _stuck_at(self, roster: Roster, heard_s: float) -> int:
        """An LSN for which a query has waited in vain for some time; 0 if there is none."""
        for target, lsn, since_s in self._awaited:
            member = roster.members.get(target)
            cursor = member.cursor if member else None
            is_late = time.monotonic() - max(since_s, heard_s) >= _FLUSH_S
            if cursor and is_late and (wanted := max(lsn, cursor.sure_from)) > cursor.lsn:
                return wanted
        return 0

    async def _pause(self, round_s: float) -> None:
        """Lets changes accumulate, unless a query waits for them."""
        await asyncio.sleep(_ROUND_S_MIN - round_s)
        if not self._awaited:
            await self._sleep(min(_PAUSE_FACTOR * round_s, _PAUSE_S_MAX))

    async def _sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._asked.wait()


def _cursors(members: Sequence[Member]) -> list[Cursor]:
    return [one.cursor for one in members if one.cursor]


def _start_of(members: Sequence[Member], started: str, confirmed: int) -> int:
    """Where the stream starts. After a restart of the server, it repeats what the slot retains."""
    for member in members:
        if member.cursor and member.needs_replay(started):
            member.cursor.replay(confirmed)
    return min(confirmed if one.is_replaying else one.lsn for one in _cursors(members))


async def _wait_until_visible(
    database: Database, replication: Replication, reader: ChangeReader
) -> None:
    # The commit must not wait for Alder in turn, if synchronous_standby_names has just changed.
    replication.confirm(reader.lsn, 0)
    await database.wait_until_visible(reader.xid)


def _note_progress(roster: Roster) -> None:
    now_s = time.monotonic()
    polls = roster.ends.ages_us(now_s)
    for member in roster.streamed:
        if member.cursor and member.is_served and not member.cursor.is_replaying:
            member.target.activity = ""
            if ages_us := [age_us for end, age_us in polls if end <= member.cursor.lsn]:
                member.target.current_at_s = now_s - min(ages_us) / US_PER_S
            # A connection alone does not clear the problem, because the same change may fail again.
            if len(ages_us) == len(polls):
                member.succeed()
