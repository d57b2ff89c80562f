"""Narrow events in time order, with users and tenants in no order, and short traces."""

from pathlib import Path
from typing import Final

import duckdb

TENANTS: Final = 500
TRACE_EVENTS: Final = 8
FIRST_MS: Final = 1_700_000_000_000
STEP_MS: Final = 10
_MIX: Final = 0x9E3779B1
"""An odd factor, so that multiplying by it modulo a power of two keeps numbers distinct."""

_EVENTS: Final = f"""
    SELECT printf('e%010x', n * {_MIX} % (1::BIGINT << 40)) AS event,
           make_timestamp(({FIRST_MS} + n * {STEP_MS}) * 1000) AS ts,
           printf('user-%06d', hash(n, 1) % $users) AS "user",
           (hash(n, 2) % {TENANTS})::BIGINT AS tenant,
           ['view', 'click', 'buy', 'search', 'error'][1 + (hash(n, 3) % 5)::BIGINT] AS kind,
           printf('t%010x', n // {TRACE_EVENTS} * {_MIX} % (1::BIGINT << 40)) AS trace,
           (hash(n, 4) % 1000)::BIGINT AS amount
    FROM range($rows) AS numbers(n)
"""


def write(path: Path, rows: int, users: int) -> Path:
    """Writes the events as Parquet, unless the file exists."""
    if not path.exists():
        partial = path.with_suffix(".partial")
        with duckdb.connect(config={"memory_limit": "2GB"}) as engine:
            sql = _EVENTS.replace("$rows", str(rows)).replace("$users", str(users))
            engine.sql(sql).write_parquet(str(partial), compression="zstd")
        partial.rename(path)
    return path


def event(number: int) -> str:
    """The unique string of an event."""
    return f"e{number * _MIX % (1 << 40):010x}"


def trace(number: int) -> str:
    """The trace of an event."""
    return f"t{number // TRACE_EVENTS * _MIX % (1 << 40):010x}"


def user(number: int) -> str:
    """The user with this number."""
    return f"user-{number:06d}"
