"""Keeps the tables of one slot ready for its stream: their states, definitions and snapshots.

The server may discard its log only up to an LSN that all tables have stored in Alder's log. So a
slot that is ahead of a table shows that changes are missing, for example after a restore.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import replace

from alder.catalog.postgres_url import TableUrl
from alder.common_errors import invalid
from alder.errors import AlderError
from alder.states.lag import EndsSeen
from tailer.sources.connector import Target
from tailer.sources.model import ReadLimits
from tailer.sources.postgres.connections import Connection
from tailer.sources.postgres.database import Database, Slot
from tailer.sources.postgres.definitions import Definitions, not_published
from tailer.sources.postgres.member import Member
from tailer.sources.postgres.migrations import continued
from tailer.sources.postgres.snapshot import Snapshot
from tailer.sources.postgres.tables import NeedsSnapshot


class Roster:
    """The members of a connector. ``on_copied`` is called when a snapshot has ended."""

    def __init__(
        self,
        connection: Connection,
        url: TableUrl,
        slot: str,
        targets: Collection[Target],
        limits: ReadLimits,
        on_copied: Callable[[], None],
    ) -> None:
        self.database = Database(connection, url, slot)
        self.members: dict[Target, Member] = {}
        self.slot = Slot(0, None, None, False, "")
        self.ends = EndsSeen()
        self._definitions = Definitions(connection, self.database.publication)
        self._url, self._slot_name = url, slot
        self._targets, self._limits, self._on_copied = targets, limits, on_copied
        self._snapshot: Snapshot | None = None
        self._is_published = False

    @property
    def settled(self) -> list[Member]:
        """The members whose state is known, and not being changed by a snapshot."""
        copied = self._snapshot.tables if self._snapshot else {}
        return [one for one in self.members.values() if one.is_loaded and one not in copied]

    @property
    def streamed(self) -> list[Member]:
        """The members that take changes now."""
        return [one for one in self.settled if one.cursor and not one.target.source.paused]

    @property
    def stored_lsn(self) -> int:
        """The LSN to which the slot may advance; 0 if that is unknown."""
        lsns = [self._snapshot.lsn] if self._snapshot else []
        for one in self.members.values():
            if not one.is_loaded or one.needs_replay(self.slot.started):
                return 0
            lsns += [one.state.lsn] * one.state.is_current
        return min(lsns, default=0)

    async def close(self) -> None:
        """Stops the snapshot."""
        if self._snapshot:
            await self._snapshot.cancel()

    async def check(self) -> None:
        """Reacts to all that has changed in Alder's catalog and in the database."""
        if self.members.keys() != set(self._targets):
            old, self._is_published = self.members, False
            self.members = {t: old.get(t) or Member(t, self._limits) for t in self._targets}
        await self._watch_snapshot()
        copied = self._snapshot.tables if self._snapshot else {}
        unloaded = (m for m in self.members.values() if not (m.is_loaded or m in copied))
        await each((one for one in unloaded if one.may_retry), Member.load)
        await self.check_definitions()
        members, asked_s = self.settled, time.monotonic()
        self.slot = await self.database.slot()
        self.ends.saw(self.slot.end, asked_s)
        for target in self._targets:
            target.backlog_bytes = self.slot.retained_bytes
        await each(members, self._check_state)
        await each((one for one in self.members.values() if one.cursor), Member.declare)
        if not self._snapshot:
            await self._start_snapshot()

    async def check_definitions(self) -> None:
        """Follows migrations. Raises AlderError only for what concerns all members."""
        oids = {m: m.definition.table.oids if m.definition else [] for m in self.members.values()}
        found = await self._definitions.versions([oid for own in oids.values() for oid in own])
        versions = {one: [found.get(oid) for oid in (0, *own)] for one, own in oids.items()}
        for member in oids:
            # No version changes when another table takes the name that this one has given up.
            if member.new_name and not await self._definitions.new_name(member.url, member.state):
                member.versions = []
        changed = [m for m in oids if (m.versions != versions[m] if m.definition else m.may_retry)]
        for member in changed:
            member.versions = versions[member]
            await self._read(member)
        if not self._url.publication and (changed or not self._is_published):
            await self._publish()
        settled = self.settled
        for member in dict.fromkeys([*changed, *(one for one in settled if one.state.new_labels)]):
            if member.definition and not member.definition.is_published and member.is_loaded:
                if self._url.publication:
                    member.fail(not_published(self._url.publication, member.url.table).message)
                member.definition = None
            if member in settled:
                with member.failing_alone():
                    await self._migrate(member)

    async def _read(self, member: Member) -> None:
        try:
            member.new_name = await self._definitions.new_name(member.url, member.state)
            member.definition = await self._definitions.read(member.current_url, member.state.table)
            if member.is_loaded and not member.state.table:
                _check_excluded(member)
        except AlderError as error:
            member.definition = None
            member.fail(error.message)

    async def _publish(self) -> None:
        """Makes the publication list the tables that can be followed, and no others."""
        published = await self.database.published()
        defined = {m: m.definition.to_publish for m in self.members.values() if m.definition}
        wanted = {oid for own in defined.values() for oid in own}
        self._is_published = True
        is_altered = any(
            one.definition
            and not one.definition.is_published
            and own.keys() <= {*(published or ())}
            for one, own in defined.items()
        )
        if published is not None and (is_altered or not defined):
            await self.database.drop_publication()
            published = None
        for oid, name in (published or {}).items():
            if oid not in wanted:
                self._is_published &= await self.database.unpublish(name)
        for member, own in defined.items():
            new = {oid: name for oid, name in own.items() if oid not in (published or ())}
            if member.is_loaded and (new or published is None):
                try:
                    await self.database.publish(list(new.values()), published is not None)
                    published = (published or {}) | new
                    await self._read(member)
                except AlderError as error:
                    member.fail(error.message)

    async def _migrate(self, member: Member) -> None:
        now, cursor = member.definition, member.cursor
        if cursor is None:
            return
        if now is None:
            await member.invalidate(member.target.problem)
            return
        try:
            table = continued(now, cursor.table, member.end)
            if cursor.doubts and table.dropped != cursor.table.dropped:
                raise NeedsSnapshot("a column was dropped while long values were read again")
            if parts := now.unseen_parts(cursor.table):
                if (lsn := await self.database.lsn_if_empty(parts)) is None:
                    raise NeedsSnapshot(f"{parts[0].name} may have rows that were not replicated")
                cursor.exact_from, cursor.exact_before = max(cursor.exact_from, lsn), range(0)
            for column in table.columns:
                if not {*member.state.new_labels.get(column.name, ())} <= {*column.labels}:
                    raise NeedsSnapshot(f"a value of the enum in {column.name} was renamed")
        except NeedsSnapshot as why:
            await member.invalidate(str(why))
            return
        if table != cursor.table or member.state.new_labels:
            state = replace(member.state, table=table, exact_from=cursor.sure_from, new_labels={})
            await member.store(state)
            cursor.table = table

    async def _check_state(self, member: Member) -> None:
        if member.target.source.copies_requested != member.state.copies_requested:
            await member.invalidate("a user has asked for that")
        elif self.slot.confirmed is None:
            await member.invalidate("its replication slot is lost")
        elif self.slot.end < member.state.lsn:
            await member.invalidate("the database has failed over or was restored")
        elif self.slot.confirmed > member.state.lsn:
            # This fails if another tailer has appended meanwhile, and so has advanced the slot.
            await member.invalidate("the log lacks changes that the replication slot has passed")

    async def _watch_snapshot(self) -> None:
        if not (snapshot := self._snapshot):
            return
        if member := snapshot.current:
            is_stopped = member.target not in self.members or member.target.source.paused
            if is_stopped or await self.database.is_awaited(snapshot.tables[member]):
                await snapshot.cancel()
                member.fail("" if is_stopped else "the snapshot gave way to a lock; trying again")
        elif all(one.target not in self.members for one in snapshot.tables):
            await snapshot.cancel()
        if snapshot.task.done():
            self._snapshot = None
            for member in snapshot.tables:
                member.versions = []
            if not snapshot.task.cancelled():
                snapshot.task.result()

    async def _start_snapshot(self) -> None:
        members = self.members.values()
        is_needed = any(one.state.is_current or not one.is_loaded for one in members)
        due = [
            one
            for one in self.settled
            if one.definition and one.may_retry and not (one.cursor or one.target.source.paused)
        ]
        # An append fails if another tailer has taken over, whose slot must not be dropped.
        await each(due, lambda one: one.store(one.state))
        if due := [one for one in due if one.is_loaded]:
            slot = "" if is_needed and self.slot.confirmed is not None else self._slot_name
            self._snapshot = Snapshot(due, self._targets, slot, self.database.publication)
            self._snapshot.task.add_done_callback(lambda _: self._on_copied())
        elif not is_needed and self.slot.confirmed is not None:
            await self.database.drop_slot()


async def each(members: Iterable[Member], call: Callable[[Member], Awaitable[object]]) -> None:
    """Runs a call for members at once, so that the log syncs their appends together."""

    async def alone(member: Member) -> None:
        with member.failing_alone():
            await call(member)

    await asyncio.gather(*map(alone, members))


def _check_excluded(member: Member) -> None:
    """A misspelt name must not let a secret in."""
    assert member.definition is not None
    if unknown := set(member.url.excluded) - set(member.definition.table.sent):
        raise invalid(f"{member.url.table} has no column {min(unknown)} to exclude")
