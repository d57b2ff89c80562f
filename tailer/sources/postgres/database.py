"""The ordinary SQL of a connector: the table's definition, its publication and its slot."""

import asyncio
import re
from dataclasses import dataclass, replace
from typing import Final

import psycopg
from psycopg import sql

from alder.catalog.postgres_url import TableUrl, lsn_text, parse_lsn
from alder.common_errors import conflict, invalid, unsupported
from alder.errors import AlderError, Reason
from tailer.sources.postgres.connections import APPLICATION, Connection, first_row, identifier
from tailer.sources.postgres.pgoutput import UNSENT, Row
from tailer.sources.postgres.state import Column, Table

_VERSION_MIN: Final = 13
_TABLE: Final = """
SELECT c.relkind, c.oid, quote_ident(n.nspname) || '.' || quote_ident(c.relname), c.relfilenode,
  coalesce((
    SELECT concat(p.oid, '/', p.xmin, '/', r.oid)
    FROM pg_publication p
    LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
    WHERE p.pubname = %s AND p.pubinsert AND p.pubtruncate AND (%s OR p.pubupdate AND p.pubdelete)
      AND (p.puballtables OR r.oid IS NOT NULL) AND NOT (p.pubviaroot AND c.relispartition)
      AND c.relpersistence = 'p' AND coalesce(to_jsonb(p) ->> 'pubgencols', 'n') = 'n'
      AND coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') IS NULL
  ), ''),
  (
    SELECT json_agg(json_build_array(
      a.attnum, a.attname, a.atttypid::int8, a.atttypmod, v.name, v.modifier, v.is_array,
      coalesce(a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]), false),
      a.atthasmissing, a.xmin::text
    ) ORDER BY a.attnum)
    FROM pg_attribute a, LATERAL (
      WITH RECURSIVE inside(id, modifier, is_array, depth) AS (
        SELECT a.atttypid, a.atttypmod, false, 0
        UNION ALL
        SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END,
          greatest(modifier, t.typtypmod), is_array OR t.typtype <> 'd', depth + 1
        FROM inside JOIN pg_type t ON t.oid = id
        WHERE t.typtype = 'd'
          OR t.typoutput = 'array_out'::regproc AND t.typdelim = ',' AND NOT is_array
      )
      SELECT CASE WHEN t.typnamespace = 'pg_catalog'::regnamespace THEN t.typname ELSE '' END
        AS name, modifier, is_array
      FROM inside JOIN pg_type t ON t.oid = id ORDER BY depth DESC LIMIT 1
    ) v
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
  ), i.indnkeyatts,
  c.relreplident = 'f' AND current_setting('server_version_num')::int >= 180000 AND EXISTS (
    SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> ''
  )
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
  AND CASE c.relreplident WHEN 'i' THEN i.indisreplident WHEN 'n' THEN false ELSE i.indisprimary END
WHERE c.oid = to_regclass(%s)
"""
_SLOT: Final = """
SELECT pg_current_wal_flush_lsn()::text, s.confirmed_flush_lsn::text, s.restart_lsn::text,
  current_setting('synchronous_standby_names')
FROM (SELECT) one LEFT JOIN pg_replication_slots s ON s.slot_name = %s AND s.wal_status <> 'lost'
"""
_IS_VISIBLE: Final = """
SELECT pg_visible_in_snapshot((n + (%s::int8 - n)::bit(32)::int4)::text::xid8, s)
FROM pg_current_snapshot() s, LATERAL (SELECT pg_snapshot_xmax(s)::text::int8 AS n) newest
"""
"""The stream has the lower 32 bits of a transaction id; the rest follows from the newest id."""
_IS_AWAITED: Final = """
SELECT true FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
WHERE relation = %s AND mode = 'AccessExclusiveLock' AND NOT granted
"""
_MATCHES_ALDER: Final = re.compile(rf'\*|(?<![^\s,("]){APPLICATION}(?![^\s,)"])', re.IGNORECASE)
_SLOT_ATTEMPTS: Final = 50


class BlocksWrites(AlderError):
    """PostgreSQL may refuse the table's updates and deletions for as long as it is published."""

    def __init__(self, message: str) -> None:
        super().__init__(Reason.INVALID_ARGUMENT, message)


@dataclass(frozen=True, slots=True)
class Slot:
    """The end of the write-ahead log, and the slot's position; None if the slot is unusable.

    ``may_be_synchronous`` is true if ``synchronous_standby_names`` matches Alder's connection.
    """

    end: int
    confirmed: int | None
    retained_bytes: int | None
    may_be_synchronous: bool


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

    async def table(self) -> Table:
        """Reads the table's definition. Raises AlderError if it can't be followed."""
        url = self._url
        given = self.publication, url.only_inserts, url.table
        if not (found := await first_row(self._connection, _TABLE, *given)):
            raise invalid(
                f"the database {url.connection['dbname']} has no table {url.table}; write its "
                "name as in SQL, with its schema"
            )
        kind, oid, name, file, published, listed, key_width, has_generated_identity = found
        if kind != "r" or not listed:
            raise unsupported(
                f"{name} is not an ordinary table with columns; of a partitioned table, follow "
                "each partition in a collection of its own"
            )
        columns = tuple(Column(*one) for one in listed)
        if url.only_inserts:
            columns = tuple(replace(one, is_key=False) for one in columns)
        elif sum(one.is_key for one in columns) != key_width:
            raise BlocksWrites(
                f"{name} has no key that replication can use; give it a primary key that is not "
                "deferrable or generated and the default replica identity, or add "
                "&changes=inserts to the URL"
            )
        elif has_generated_identity:
            raise BlocksWrites(
                f"{name} has REPLICA IDENTITY FULL and a generated column, so PostgreSQL would "
                f"refuse its updates and deletions if it were published; run ALTER TABLE {name} "
                "REPLICA IDENTITY DEFAULT, which is enough for Alder"
            )
        return Table(oid, name, file, published, columns)

    async def published_table(self) -> Table:
        """Reads the table's definition, after creating its publication if necessary."""
        if (table := await self.table()).published:
            return table
        if self._url.publication:
            raise invalid(
                f"the publication {self.publication} must exist, and publish all changes, rows "
                f"and columns of {table.name}, by FOR TABLE or FOR ALL TABLES"
            )
        sent = "insert, truncate" + ("" if self._url.only_inserts else ", update, delete")
        try:
            await self._connection.execute(
                f"DROP PUBLICATION IF EXISTS {self._slot}; CREATE PUBLICATION {self._slot} "
                f"FOR TABLE ONLY {table.name} WITH (publish = '{sent}')"
            )
        except psycopg.errors.InsufficientPrivilege as error:
            raise invalid(
                f"the user may not publish {table.name}; let its owner run CREATE PUBLICATION "
                f"alder FOR TABLE {table.name} WITH (publish = '{sent}'), and add "
                "&publication=alder to the URL"
            ) from error
        return await self.table()

    async def slot(self) -> Slot:
        """Reads the state of the replication slot."""
        end, confirmed, restart, standbys = await first_row(self._connection, _SLOT, self._slot)
        matches = bool(_MATCHES_ALDER.search(standbys))
        if not (confirmed and restart):
            return Slot(parse_lsn(end), None, None, matches)
        retained_bytes = max(parse_lsn(end) - parse_lsn(restart), 0)
        return Slot(parse_lsn(end), parse_lsn(confirmed), retained_bytes, matches)

    async def is_awaited(self, table: Table) -> bool:
        """True if a session waits to lock the table, and all of its writers therefore wait too."""
        return bool(await first_row(self._connection, _IS_AWAITED, table.oid))

    async def advance_slot(self, lsn: int) -> None:
        """Advances the slot while nothing streams from it. Raises AlderError(CONFLICT)."""
        await self._with_slot(f"pg_replication_slot_advance(slot_name, '{lsn_text(lsn)}')")

    async def drop_slot(self) -> None:
        """Drops the slot if it exists. Raises AlderError(CONFLICT) if it stays in use."""
        await self._with_slot("pg_drop_replication_slot(slot_name)")

    async def _with_slot(self, call: str) -> None:
        for _ in range(_SLOT_ATTEMPTS):
            try:
                await self._connection.execute(
                    f"SELECT {call} FROM pg_replication_slots WHERE slot_name = %s", [self._slot]
                )
                return
            except psycopg.errors.ObjectInUse:
                # The server process of a closed connection needs a moment to end.
                await asyncio.sleep(0.1)
        raise conflict(
            f"the replication slot {self._slot} is in use, perhaps by a restored copy of this "
            "installation; see pg_stat_replication"
        )

    async def drop_publication(self) -> None:
        """Drops the connector's own publication, if it has one."""
        await self._connection.execute(f"DROP PUBLICATION IF EXISTS {self._slot}")

    async def fill_in(self, table: Table, row: Row, xid: int) -> int:
        """Reads the unsent values of a row whose key the transaction ``xid`` has changed.

        Leaves can't supply them, because the old key may be in another shard. If the row has
        changed again, this reads later values, and returns the LSN from which they are right.
        Otherwise it returns 0.
        """
        # A commit is sent before other sessions see it, for example while it waits for a standby.
        while await first_row(self._connection, _IS_VISIBLE, xid) != (True,):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        unsent = [at for at, value in enumerate(row) if value is UNSENT]
        wanted = ", ".join(identifier(table.columns[at].name) for at in unsent)
        key = " AND ".join(
            f"{identifier(column.name)} = {sql.quote((value or b'').decode(), self._connection)}"
            for column, value in zip(table.columns, row, strict=True)
            if column.is_key
        )
        query = f"SELECT xmin, {wanted} FROM ONLY {table.name} WHERE {key}"
        found = (await self._connection.execute(query, prepare=False)).pgresult
        assert found is not None
        for number, at in enumerate(unsent, 1):
            row[at] = found.get_value(0, number) if found.ntuples else None
        if found.ntuples and found.get_value(0, 0) == b"%d" % xid:
            return 0
        (end,) = await first_row(self._connection, "SELECT pg_current_wal_insert_lsn()::text")
        return parse_lsn(end)
