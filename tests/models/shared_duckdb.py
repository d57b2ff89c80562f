"""Lets the parts that tests create by the thousand share their DuckDB databases.

Opening a database takes 40 ms, more than most tests need otherwise. These parts keep only temporary
objects, which belong to a connection, so a new connection to an open database is as good as a new
database. The processes of servers and commands open their own.
"""

import sys
import threading
from contextlib import ExitStack, suppress
from types import SimpleNamespace
from unittest.mock import patch

import duckdb

from alder.sql import duckdb_engine

_USERS = (
    "aggregator.planning.finishing_sql",
    "aggregator.statement.evaluator",
    "alder_common.engine.duckdb_pool",
    "tailer.decode.engine",
)
_DATABASES: dict[str, duckdb.DuckDBPyConnection] = {}
_LOCK = threading.Lock()


def _connect(**options: object) -> duckdb.DuckDBPyConnection:
    if options.get("settings"):  # Each of these has its own directory to spill to.
        return duckdb_engine.connect(**options)
    key = repr(options)
    with _LOCK:
        # After an internal error a database refuses all statements, and has to be replaced.
        with suppress(KeyError, duckdb.Error):
            _DATABASES[key].execute("SELECT 1").fetchall()
            return _DATABASES[key].cursor()
        _DATABASES[key] = duckdb_engine.connect(**options)
        return _DATABASES[key].cursor()


def shared_databases() -> ExitStack:
    """A context in which the imported modules share a database for each set of options."""
    stack = ExitStack()
    sharing = SimpleNamespace(**vars(duckdb_engine) | {"connect": _connect})
    for module in filter(sys.modules.__contains__, _USERS):
        stack.enter_context(patch(f"{module}.duckdb_engine", sharing))
    return stack
