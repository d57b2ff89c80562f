"""Opens connections to PostgreSQL, with settings that fix the text of values."""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

import psycopg
from psycopg.conninfo import make_conninfo

from alder.catalog.postgres_url import TableUrl
from alder.common_errors import unavailable

Connection = psycopg.AsyncConnection[tuple[Any, ...]]
APPLICATION: Final = "alder"
_SETTINGS: Final = {
    "DateStyle": "ISO",
    "TimeZone": "UTC",
    "IntervalStyle": "postgres",
    "extra_float_digits": "3",
    "bytea_output": "hex",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "lock_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "synchronous_commit": "local",
    "jit": "off",
    # Replication ignores row policies, so a snapshot must fail rather than leave rows out.
    "row_security": "off",
}
_PARAMETERS: Final = {
    "application_name": APPLICATION,
    "client_encoding": "UTF8",
    "connect_timeout": "10",
    "keepalives_idle": "20",
    "keepalives_interval": "5",
    "keepalives_count": "4",
    "tcp_user_timeout": "40000",
}


@asynccontextmanager
async def connected(
    url: TableUrl, replicates: bool = False, **settings: str
) -> AsyncIterator[Connection]:
    """Yields a connection. Errors of the driver, also within the block, become AlderError."""
    parameters = {"replication": "database"} if replicates else {}
    pairs = ", ".join(f"('{name}', '{value}')" for name, value in (_SETTINGS | settings).items())
    try:
        connection = await Connection.connect(
            make_conninfo(**_PARAMETERS, **url.connection, **parameters), autocommit=True
        )
        try:
            # Older servers lack some of the settings.
            await connection.execute(
                f"SELECT set_config(name, value, false) FROM (VALUES {pairs}) given(name, value) "
                "WHERE current_setting(name, true) IS NOT NULL"
            )
            yield connection
        finally:
            await connection.close()
    except psycopg.Error as error:
        text = message_of(error)
        if "password" in text:
            text += "; the password belongs in ~/.pgpass, or in the file of the option passfile"
        raise unavailable(f"PostgreSQL at {url.connection['host']}: {text}") from error


def message_of(error: psycopg.Error) -> str:
    """The text of an error, on one line."""
    return " ".join(str(error).split())


async def all_rows(
    connection: Connection, query: str, values: Sequence[object] | Mapping[str, object]
) -> list[Any]:
    """Runs a query and returns its rows."""
    return await (await connection.execute(query, values)).fetchall()


async def first_row(connection: Connection, query: str, *values: object) -> tuple[Any, ...]:
    """Runs a query and returns its first row, which is empty if there is none."""
    return await (await connection.execute(query, values or None)).fetchone() or ()


def identifier(name: str) -> str:
    """Quotes a name for SQL."""
    return '"' + name.replace('"', '""') + '"'
