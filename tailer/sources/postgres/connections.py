"""Opens connections to PostgreSQL, with settings that fix the text of values."""

from collections.abc import AsyncIterator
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
    "IntervalStyle": "iso_8601",
    "extra_float_digits": "3",
    "bytea_output": "hex",
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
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
async def connected(url: TableUrl, **parameters: str) -> AsyncIterator[Connection]:
    """Yields a connection. Errors of the driver, also within the block, become AlderError."""
    try:
        connection = await Connection.connect(
            make_conninfo(**_PARAMETERS, **url.connection, **parameters), autocommit=True
        )
        try:
            await connection.execute("; ".join(f"SET {k} = '{v}'" for k, v in _SETTINGS.items()))
            yield connection
        finally:
            await connection.close()
    except psycopg.Error as error:
        text = " ".join(str(error).split())
        if "password" in text:
            text += "; the password belongs in ~/.pgpass, or in the file of the option passfile"
        raise unavailable(f"PostgreSQL at {url.connection['host']}: {text}") from error


async def first_row(connection: Connection, query: str, *values: object) -> tuple[Any, ...]:
    """Runs a query and returns its first row, which is empty if there is none."""
    return await (await connection.execute(query, values or None)).fetchone() or ()


def identifier(name: str) -> str:
    """Quotes a name for SQL."""
    return '"' + name.replace('"', '""') + '"'
