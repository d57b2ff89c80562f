"""Reads the large values that the stream omits when the key of a row changes.

Leaves can't supply them, because the old key may be in another shard. The table may be ahead of the
stream, so a value can be too new, or its row can have another key by now.
"""

from contextlib import AsyncExitStack, suppress
from typing import Final

from psycopg import sql

from alder.catalog.postgres_url import TableUrl, parse_lsn
from alder.errors import AlderError
from tailer.sources.postgres.connections import Connection, connected, first_row, identifier
from tailer.sources.postgres.cursor import UNSENT, Row
from tailer.sources.postgres.database import is_visible
from tailer.sources.postgres.tables import Part, Table

_END: Final = "SELECT pg_current_wal_insert_lsn()::text"


class LateReads(AsyncExitStack):
    """Reads the values of moved rows, for one stream.

    A row whose key keeps changing would always be ahead of the stream. So after a read has come too
    late, a second connection holds a snapshot, in which the rows keep their keys until the stream
    has caught up with it.
    """

    def __init__(self, plain: Connection, url: TableUrl, lock_timeout: str) -> None:
        super().__init__()
        self._plain, self._url, self._lock_timeout = plain, url, lock_timeout
        self._second: Connection | None = None
        self._may_connect = True
        self.snapshot_lsn = 0
        """An LSN after all commits that the held snapshot sees; 0 if none is held."""

    async def fill_in(self, table: Table, part: Part, row: Row, xid: int) -> tuple[int, bool]:
        """Reads the unsent values of a row that the visible transaction ``xid`` has moved.

        If the row has changed again, this reads later values, and returns the LSN from which they
        are surely right; otherwise 0. It also returns whether the row still has its key.
        """
        if self._second and self.snapshot_lsn and not await is_visible(self._second, xid):
            await self.release_snapshot()
        unsent = [at for at, value in enumerate(row) if value is UNSENT]
        wanted = ", ".join(identifier(table.columns[at].name) for at in unsent)
        key = " AND ".join(
            f"{identifier(name)} = {sql.quote((row[at] or b'').decode(), self._plain)}"
            for name, at in zip(part.key, table.places(part.key), strict=True)
        )
        query = f"SELECT xmin, {wanted} FROM {table.name} WHERE {key} AND tableoid = {part.oid}"
        connection = self._plain
        if self._second and self.snapshot_lsn:
            # This releases the table's lock, which would block migrations.
            connection, query = self._second, f"{query}; ROLLBACK TO unlocked"
        found = (await connection.execute(query, prepare=False)).pgresult
        assert found is not None
        for number, at in enumerate(unsent, 1):
            row[at] = found.get_value(0, number) if found.ntuples else None
        if found.ntuples and found.get_value(0, 0) == b"%d" % xid:
            return 0, True
        return self.snapshot_lsn or await self._hold_snapshot(), bool(found.ntuples)

    async def release_snapshot(self) -> None:
        """Ends the snapshot, if one is held, because it keeps VACUUM from removing rows."""
        if self._second and self.snapshot_lsn:
            self.snapshot_lsn = 0
            await self._second.execute("ROLLBACK")

    async def _hold_snapshot(self) -> int:
        """Returns the end of the write-ahead log."""
        if self._may_connect:
            self._may_connect = False
            # A limit on connections may delay min_lsn, but must not stop the stream.
            with suppress(AlderError):
                opening = connected(self._url, lock_timeout=self._lock_timeout)
                self._second = await self.enter_async_context(opening)
        if self._second is None:
            return parse_lsn((await first_row(self._plain, _END))[0])
        await self._second.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        self.snapshot_lsn = parse_lsn((await first_row(self._second, _END))[0])
        await self._second.execute("SAVEPOINT unlocked")
        return self.snapshot_lsn
