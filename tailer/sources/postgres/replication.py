"""The replication connection: creates the slot, copies the snapshot, and streams changes.

See https://www.postgresql.org/docs/current/protocol-replication.html. psycopg has no interface for
the stream, so this module calls libpq through it.
"""

import asyncio
import struct
import time
from contextlib import suppress
from typing import Final

import psycopg
from psycopg.pq import ExecStatus

from alder.catalog.postgres_url import lsn_text, parse_lsn
from tailer.sources.connector import BATCH_BYTES
from tailer.sources.postgres.connections import Connection, first_row, identifier
from tailer.sources.postgres.state import Table

_STATUS: Final = struct.Struct(">cQQQq?")
_YEAR_2000_S: Final = 946_684_800


class Replication:
    """One replication connection. Setting ``wake`` ends the wait in :meth:`receive`."""

    def __init__(self, connection: Connection, slot: str, wake: asyncio.Event) -> None:
        self._connection = connection
        self._libpq = connection.pgconn
        self._slot = slot
        self._wake = wake
        self.is_copying = False
        self.is_drained = False
        """Whether the last batch had all messages that had arrived."""

    async def server(self) -> str:
        """Identifies the history that LSNs belong to. A failover or a restore changes it."""
        system, timeline, *_ = await first_row(self._connection, "IDENTIFY_SYSTEM")
        return f"{system}/{timeline}"

    async def begin_snapshot(self, table: Table) -> int:
        """Creates the slot, and starts to copy the table as of the slot's LSN, which it returns.

        PostgreSQL first waits for the transactions that are writing.
        """
        await self._connection.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")
        create = f"CREATE_REPLICATION_SLOT {self._slot} LOGICAL pgoutput USE_SNAPSHOT"
        _, lsn, *_ = await first_row(self._connection, create)
        names = ", ".join(identifier(one.name) for one in table.columns)
        await self._start(f"COPY {table.name} ({names}) TO STDOUT (FORMAT csv, FORCE_QUOTE *)")
        return parse_lsn(lsn)

    async def end_snapshot(self) -> None:
        """Ends the snapshot's transaction."""
        await self._connection.execute("COMMIT")

    async def stream(self, lsn: int, publication: str) -> None:
        """Starts the stream with the first transaction that was committed after ``lsn``."""
        names = identifier(publication).replace("'", "''")
        await self._start(
            f"START_REPLICATION SLOT {self._slot} LOGICAL {lsn_text(lsn)} "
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

    def confirm(self, lsn: int, advances_slot: bool) -> None:
        """Reports that Alder has the changes up to ``lsn``.

        Only a flush position advances the slot. Without one, PostgreSQL never chooses this
        connection as a synchronous standby (see SyncRepGetCandidateStandbys in its source).
        """
        flushed = lsn if advances_slot else 0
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
