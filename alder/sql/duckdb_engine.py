"""Opens DuckDB with safe settings, for every part of the server that runs SQL.

Statements contain expressions from users. So a connection can't use files, the network, extensions
or Python variables, and can't change its settings. The time zone is UTC unless a query names
another one, so that stored data and query results don't depend on the machine.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Final

import duckdb

_SHUT_OFF: Final = (
    "SET enable_external_access = false; "
    # GLOBAL is necessary: otherwise cursors of the connection would use the machine's time zone.
    "SET GLOBAL TimeZone = 'UTC'; "
    "SET lock_configuration = true"
)
_ALLOW_ZONES: Final = "SET allowed_configs = ['TimeZone', 'enable_optimizer']; "
_INTERRUPTED: Final = ("Query interrupted", "failed: KeyboardInterrupt: ")
"""How DuckDB's messages end if Ctrl-C arrives in a query, or while DuckDB calls Python."""


def spilling(directory: Path | None, bytes_max: int) -> dict[str, str]:
    """The settings with which a database spills to a directory; with None it does not spill.

    DuckDB creates the directory when it needs it, and removes it when the database is closed.
    """
    limit = f"{bytes_max >> 20}MiB"
    return {"temp_directory": str(directory or ""), "max_temp_directory_size": limit}


def connect(
    threads: int = 1,
    memory_bytes: int | None = None,
    settings: Mapping[str, str | int] = MappingProxyType({}),
    zones: bool = False,
) -> duckdb.DuckDBPyConnection:
    """Opens a connection to a new in-memory DuckDB database.

    ``memory_bytes`` is the memory limit; None means DuckDB's default, which is most of the
    machine's memory. ``settings`` are additional DuckDB settings. DuckDB writes nothing to disk
    unless they include ``temp_directory``. ``zones``: the time zone may be set, and the
    optimizer turned off.
    """
    config: dict[str, str | bool | int | float | list[str]] = {
        "threads": threads,
        "autoinstall_known_extensions": False,
        "autoload_known_extensions": False,
        "python_enable_replacements": False,
        "temp_directory": "",
        **settings,
    }
    if memory_bytes is not None:
        config["memory_limit"] = f"{memory_bytes >> 20}MiB"
    connection = duckdb.connect(":memory:", config=config)
    connection.execute(_ALLOW_ZONES + _SHUT_OFF if zones else _SHUT_OFF).fetchall()
    return connection


@contextmanager
def client_connection() -> Iterator[duckdb.DuckDBPyConnection]:
    """Opens a connection that uses all cores, and with which Ctrl-C raises KeyboardInterrupt."""
    try:
        with connect(os.cpu_count() or 1) as connection:
            yield connection
    except (duckdb.Error, RuntimeError) as error:
        if isinstance(error, duckdb.InterruptException) or str(error).endswith(_INTERRUPTED):
            raise KeyboardInterrupt from error
        raise


def set_zone(connection: duckdb.DuckDBPyConnection, zone: str) -> None:
    """Sets the time zone of one connection or cursor; "" is UTC. Raises duckdb.Error."""
    name = (zone or "UTC").replace("'", "''")
    connection.execute(f"SET SESSION TimeZone = '{name}'").fetchall()
