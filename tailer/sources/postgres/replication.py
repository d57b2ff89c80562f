"""The replication connection: creates a slot and copies its snapshot, or streams changes.

See https://www.postgresql.org/docs/current/protocol-replication.html. psycopg has no interface for
the stream, so this module calls libpq through it.
"""

import asyncio
import secrets
import struct
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

import psycopg
import pyarrow as pa
from psycopg.pq import ExecStatus

from alder.catalog.postgres_url import lsn_text, parse_lsn
from tailer.sources.connector import BATCH_BYTES
from tailer.sources.postgres import decimals
from tailer.sources.postgres.connections import Connection, first_row, identifier
from tailer.sources.postgres.records import added_bytes, columns_of_csv
from tailer.sources.postgres.tables import Table

_STATUS: Final = struct.Struct(">cQQQq?")
_YEAR_2000_S: Final = 946_684_800


class Replication:
    """One replication connection. Setting ``wake`` ends the wait in :meth:`receive`."""

    def __init__(self, connection: Connection, wake: asyncio.Event | None = None) -> None:
        self._connection = connection
        self._libpq = connection.pgconn
        self._wake = wake or asyncio.Event()
        self.is_copying = False
        self.is_drained = False
        """Whether the last batch had all messages that had arrived."""

    async def server(self) -> tuple[str, str]:
        """Identifies the history that LSNs belong to, and the server's start.

        A failover or a restore changes the first. A copy of the disk changes only the second.
        """
        system, timeline, *_ = await first_row(self._connection, "IDENTIFY_SYSTEM")
        (started,) = await first_row(self._connection, "SELECT pg_postmaster_start_time()::text")
        return f"{system}/{timeline}", started

    async def begin_snapshot(self, slot: str = "") -> int:
        """Creates a slot, and begins a transaction as of the slot's LSN, which it returns.

        Without a name, the slot is dropped again at once. PostgreSQL first waits for the
        transactions that are writing.
        """
        name = slot or f"alder_snapshot_{secrets.token_hex(8)}"
        await self._connection.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")
        create = f"CREATE_REPLICATION_SLOT {name} {'' if slot else 'TEMPORARY'} LOGICAL pgoutput"
        _, lsn, *_ = await first_row(self._connection, f"{create} USE_SNAPSHOT")
        if not slot:
            await self._connection.execute(f"DROP_REPLICATION_SLOT {name}")
        await self._connection.execute("SAVEPOINT unlocked")
        return parse_lsn(lsn)

    async def lock(self, table: Table) -> None:
        """Keeps migrations away from a table. To an older snapshot, a rewritten one seems empty."""
        await self._connection.execute(f"{_select(table)} LIMIT 0", prepare=False)

    async def unlock(self) -> None:
        """Releases the snapshot's locks, and recovers from an error."""
        await self._connection.execute("ROLLBACK TO unlocked", prepare=False)

    async def with_scales(self, table: Table, before: Table | None) -> Table:
        """Chooses scales for the snapshot's numbers, and for those that needed this copy."""
        columns = list(table.columns)
        if not (places := [at for at, one in enumerate(columns) if decimals.is_unbounded(one)]):
            return table
        maxima = []
        for name in (identifier(columns[at].name) for at in places):
            digits = f"length(trunc(abs({name}))::text)", f"min_scale({name})"
            is_held = f"{' + '.join(digits)} <= {decimals.DIGITS_MAX}"
            maxima += [f"coalesce(max({one}) FILTER (WHERE {is_held}), 0)" for one in digits]
        found = await first_row(self._connection, f"SELECT {', '.join(maxima)} FROM {table.name}")
        earlier = {one.name: one.digits for one in before.columns} if before else {}
        for at, *seen in zip(places, found[::2], found[1::2], strict=True):
            columns[at] = decimals.with_digits(
                columns[at], seen, earlier.get(columns[at].name, (0, 0))
            )
        return replace(table, columns=tuple(columns))

    async def copy(self, table: Table) -> AsyncIterator[list[pa.Array]]:
        """Yields the snapshot's rows in batches; see :mod:`tailer.sources.postgres.records`."""
        await self._start(f"COPY ({_select(table)}) TO STDOUT (FORMAT csv, FORCE_QUOTE *)")
        width, added = len(table.columns) + 1, added_bytes(table)
        while self.is_copying:
            if lines := await self.receive(added, 1.0):
                yield await asyncio.to_thread(columns_of_csv, b"".join(lines), width)

    async def stream(self, slot: str, lsn: int, publication: str) -> None:
        """Starts the stream with the first transaction that was committed after ``lsn``."""
        names = identifier(publication).replace("'", "''")
        await self._start(
            f"START_REPLICATION SLOT {slot} LOGICAL {lsn_text(lsn)} "
            f"(proto_version '1', publication_names '{names}')"
        )

    async def receive(self, added_bytes: int, wait_s: float) -> list[bytes]:
        """Returns up to a batch of lines or messages, counting ``added_bytes`` more for each."""
        messages = self._received(added_bytes)
        if not messages and self.is_copying:
            await self._wait(wait_s)
            messages = self._received(added_bytes)
        while not self.is_copying and await self._result() is not None:
            pass
        return messages

    def confirm(self, lsn: int, flushed: int) -> None:
        """Reports the changes that Alder has received, and those that it has stored.

        Only the second advances the slot. If it is 0, PostgreSQL never chooses this connection as a
        synchronous standby (see SyncRepGetCandidateStandbys in its source).
        """
        now_us = int((time.time() - _YEAR_2000_S) * 1e6)
        self._libpq.put_copy_data(_STATUS.pack(b"r", lsn, flushed, flushed, now_us, False))
        self._libpq.flush()

    def _received(self, added_bytes: int) -> list[bytes]:
        messages: list[bytes] = []
        libpq, left = self._libpq, BATCH_BYTES
        while left > 0:
            size, data = libpq.get_copy_data(1)
            if not size:
                libpq.consume_input()
                size, data = libpq.get_copy_data(1)
            if size <= 0:
                self.is_copying = size == 0
                break
            messages.append(bytes(data))
            left -= size + added_bytes
        self.is_drained = left > 0
        return messages

    async def _start(self, command: str) -> None:
        self._libpq.send_query(command.encode())
        while self._libpq.flush():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        await self._result()
        self.is_copying = True

    async def _result(self) -> object:
        while self._libpq.is_busy():
            await self._wait(1.0)
            self._libpq.consume_input()
        result = self._libpq.get_result()
        if result is not None and result.status == ExecStatus.FATAL_ERROR:
            await self._result()  # The connection is usable again after the last result.
            raise psycopg.errors.error_from_result(result)
        return result

    async def _wait(self, wait_s: float) -> None:
        loop, socket = asyncio.get_running_loop(), self._libpq.socket
        loop.add_reader(socket, self._wake.set)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._wake.wait()
        finally:
            loop.remove_reader(socket)
            self._wake.clear()


def _select(table: Table) -> str:
    names = ", ".join(identifier(one.name) for one in table.columns)
    return f"SELECT {names}, tableoid FROM {table.name}"
