"""The ordinary SQL of a connector: its publication and its slot."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import psycopg

from alder.catalog.postgres_url import TableUrl, lsn_text, parse_lsn
from alder.common_errors import conflict, invalid, unsupported
from tailer.sources.postgres.connections import (
    APPLICATION,
    Connection,
    all_rows,
    first_row,
    message_of,
)
from tailer.sources.postgres.tables import Part, Table

_VERSION_MIN: Final = 13
_PUBLISHED: Final = """
SELECT prrelid, prrelid::regclass::text
FROM pg_publication p LEFT JOIN pg_publication_rel ON prpubid = p.oid WHERE pubname = %s
"""
_SLOT: Final = """
SELECT pg_current_wal_flush_lsn()::text, s.confirmed_flush_lsn::text, s.restart_lsn::text,
  current_setting('synchronous_standby_names'), pg_postmaster_start_time()::text
FROM (SELECT) one LEFT JOIN pg_replication_slots s ON s.slot_name = %s AND s.wal_status <> 'lost'
"""
_IS_VISIBLE: Final = """
SELECT pg_visible_in_snapshot((n + (%s::int8 - n)::bit(32)::int4)::text::xid8, s)
FROM pg_current_snapshot() s, LATERAL (SELECT pg_snapshot_xmax(s)::text::int8 AS n) newest
"""
"""The stream has the lower 32 bits of a transaction id; the rest follows from the newest id."""
_IS_AWAITED: Final = """
SELECT true FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
WHERE relation = ANY (%s::oid[]) AND mode = 'AccessExclusiveLock' AND NOT granted
"""
_FLUSH: Final = """
SELECT pg_logical_emit_message(true, 'alder', '') FROM pg_current_wal_insert_lsn() AS inserted
WHERE %s::pg_lsn <= inserted AND pg_current_wal_flush_lsn() < inserted
"""
_MATCHES_ALDER: Final = re.compile(rf'\*|(?<![^\s,("]){APPLICATION}(?![^\s,)"])', re.IGNORECASE)
_SLOT_ATTEMPTS: Final = 50


@dataclass(frozen=True, slots=True)
class Slot:
    """The end of the write-ahead log, and the slot's position; None if the slot is unusable.

    ``may_be_synchronous`` is true if ``synchronous_standby_names`` matches Alder's connection.
    ``started`` is when the server was started.
    """

    end: int
    confirmed: int | None
    retained_bytes: int | None
    may_be_synchronous: bool
    started: str


class Database:
    """Runs a connector's statements. Its own publication has the name of its slot."""

    def __init__(self, connection: Connection, url: TableUrl, slot: str) -> None:
        self._connection = connection
        self._url = url
        self._slot = slot
        self.publication = url.publication or slot

    async def check_server(self) -> None:
        """Raises AlderError if the server can't replicate."""
        if self._connection.info.server_version < _VERSION_MIN * 10_000:
            raise unsupported(f"a source needs PostgreSQL {_VERSION_MIN} or later")
        if await first_row(self._connection, "SHOW wal_level") != ("logical",):
            raise invalid(
                "PostgreSQL does not log changes for replication; run ALTER SYSTEM SET wal_level = "
                "logical there, and restart it"
            )

    async def published(self) -> dict[int, str] | None:
        """The names of the relations in the connector's own publication; None if it is absent."""
        found = await all_rows(self._connection, _PUBLISHED, [self._slot])
        return {oid: name for oid, name in found if oid} if found else None

    async def publish(self, names: Sequence[str], exists: bool) -> None:
        """Adds relations to the connector's own publication. Raises AlderError if it can't."""
        tables = ", ".join(f"ONLY {name}" for name in names)
        sent = "insert, truncate" + ("" if self._url.only_inserts else ", update, delete")
        statement = f"ALTER PUBLICATION {self._slot} ADD TABLE {tables}"
        if not exists:
            tables = tables and f"FOR TABLE {tables}"
            statement = f"CREATE PUBLICATION {self._slot} {tables} WITH (publish = '{sent}')"
        try:
            await self._connection.execute(statement, prepare=False)
        except psycopg.Error as error:
            if self._connection.broken:
                raise
            raise invalid(
                f"it can't be published: {message_of(error)}; the user needs CREATE on the "
                "database, or the option publication"
            ) from error

    async def unpublish(self, name: str) -> bool:
        """Removes a relation from that publication. Returns False if it is locked."""
        try:
            statement = f"ALTER PUBLICATION {self._slot} DROP TABLE ONLY {name}"
            await self._connection.execute(statement, prepare=False)
        except psycopg.errors.LockNotAvailable, psycopg.ProgrammingError:
            return False
        return True

    async def lsn_if_empty(self, parts: Sequence[Part]) -> int | None:
        """An LSN at which these relations had no rows, not even uncommitted ones; else None."""
        query = (
            "SELECT pg_current_wal_insert_lsn()::text FROM unnest(%s::oid[]) one "
            "HAVING sum(pg_relation_size(one)) = 0"
        )
        found = await first_row(self._connection, query, [one.oid for one in parts])
        return parse_lsn(found[0]) if found else None

    async def flush(self, lsn: int) -> None:
        """Makes the server flush its log, which an open transaction can delay for many seconds."""
        with suppress(psycopg.errors.InsufficientPrivilege, psycopg.errors.ReadOnlySqlTransaction):
            await self._connection.execute(_FLUSH, [lsn_text(lsn)])

    async def wait_until_visible(self, xid: int) -> None:
        """A commit is sent before other sessions see it, as while it waits for a standby."""
        while not await is_visible(self._connection, xid):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def slot(self) -> Slot:
        """Reads the state of the replication slot."""
        end, confirmed, restart, standbys, started = await first_row(
            self._connection, _SLOT, self._slot
        )
        matches = bool(_MATCHES_ALDER.search(standbys))
        if not (confirmed and restart):
            return Slot(parse_lsn(end), None, None, matches, started)
        retained_bytes = max(parse_lsn(end) - parse_lsn(restart), 0)
        return Slot(parse_lsn(end), parse_lsn(confirmed), retained_bytes, matches, started)

    async def is_awaited(self, table: Table) -> bool:
        """True if a session waits to lock the table, and all of its writers therefore wait too."""
        return bool(await first_row(self._connection, _IS_AWAITED, table.oids))

    async def advance_slot(self, lsn: int) -> None:
        """Advances the slot while nothing streams from it. Raises AlderError(CONFLICT)."""
        await self._with_slot(f"pg_replication_slot_advance(slot_name, '{lsn_text(lsn)}')")

    async def drop_slot(self) -> None:
        """Drops the slot if it exists. Raises AlderError(CONFLICT) if it stays in use."""
        await self._with_slot("pg_drop_replication_slot(slot_name)")

    async def with_free_slot(self, call: Callable[[], Awaitable[object]]) -> None:
        """Repeats a call while the slot is in use. Raises AlderError(CONFLICT) if it stays so."""
        for _ in range(_SLOT_ATTEMPTS):
            try:
                await call()
                return
            except psycopg.errors.ObjectInUse:
                # The server process of a closed connection needs a moment to end.
                await asyncio.sleep(0.1)
        raise conflict(
            f"the replication slot {self._slot} is in use, perhaps by a restored copy of this "
            "installation; see pg_stat_replication"
        )

    async def _with_slot(self, call: str) -> None:
        query = f"SELECT {call} FROM pg_replication_slots WHERE slot_name = %s"
        await self.with_free_slot(partial(self._connection.execute, query, [self._slot]))

    async def drop_publication(self) -> None:
        """Drops the connector's own publication, if it has one."""
        await self._connection.execute(f"DROP PUBLICATION IF EXISTS {self._slot}")


async def is_visible(connection: Connection, xid: int) -> bool:
    """True if the connection's snapshot sees a committed transaction."""
    return await first_row(connection, _IS_VISIBLE, xid) == (True,)
