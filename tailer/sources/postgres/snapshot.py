"""Copies tables as of one LSN, while the other tables of the slot go on."""

import asyncio
from collections.abc import Container, Sequence

import psycopg

from alder.errors import AlderError
from tailer.sources.connector import Target
from tailer.sources.postgres.connections import connected, message_of
from tailer.sources.postgres.database import Database
from tailer.sources.postgres.definitions import Definitions
from tailer.sources.postgres.member import Member
from tailer.sources.postgres.replication import Replication
from tailer.sources.postgres.tables import Table


class Snapshot:
    """A running snapshot. Until its ``task`` has ended, nothing else may append for its members.

    It creates the connector's ``slot``, if one is named. ``lsn`` is 0 until it is known.
    """

    def __init__(
        self, members: Sequence[Member], targets: Container[Target], slot: str, publication: str
    ) -> None:
        # These definitions are older than the snapshot, so an equal one is also that at its LSN.
        self.tables = {one: one.definition.table for one in members if one.definition}
        self.lsn = 0
        self.current: Member | None = None
        self._targets = targets
        self.task = asyncio.create_task(self._run(slot, publication))

    async def cancel(self) -> None:
        """Stops the snapshot. The tables that are complete stay so."""
        self.task.cancel()
        await asyncio.wait([self.task])

    async def _run(self, slot: str, publication: str) -> None:
        url = next(iter(self.tables)).url
        try:
            async with connected(url) as plain, connected(url, replicates=True) as special:
                replication, definitions = Replication(special), Definitions(plain, publication)
                self._report("waiting for open transactions in PostgreSQL")
                server = await replication.server()
                if slot:
                    await Database(plain, url, slot).drop_slot()
                self.lsn = await replication.begin_snapshot(slot)
                self._report("snapshot: waiting for other tables")
                for member, table in self.tables.items():
                    if member.target in self._targets and not member.target.source.paused:
                        self.current = member
                        try:
                            with member.failing_alone():
                                await self._copy(member, table, replication, definitions, server)
                        except psycopg.ProgrammingError as error:
                            member.fail(f"{table.name} can't be copied: {message_of(error)}")
                        self.current = None
                        if replication.is_copying:
                            return
                        await replication.unlock()
        except AlderError as error:
            for member in [self.current] if self.current else self.tables:
                if not member.state.is_current:
                    member.fail(error.message)
        finally:
            if self.current:
                self.current.unload()
            self._report("")

    async def _copy(
        self,
        member: Member,
        table: Table,
        replication: Replication,
        definitions: Definitions,
        server: tuple[str, str],
    ) -> None:
        await replication.lock(table)
        if (await definitions.read(member.current_url, member.state.table)).table != table:
            member.fail("it was altered while the snapshot began; trying again")
            return
        member.target.problem, member.target.activity = "", "snapshot: 0 rows so far"
        await member.begin_copy(table := await replication.with_scales(table, member.state.table))
        copied = 0
        async for texts in replication.copy(table):
            await member.copy(texts)
            copied += len(texts[0])
            member.target.activity = f"snapshot: {copied:,} rows so far"
        await member.end_copy(*server, self.lsn)
        member.target.activity = f"snapshot: {copied:,} rows, waiting for other tables"
        member.succeed()

    def _report(self, activity: str) -> None:
        for member in self.tables:
            member.target.activity = activity
