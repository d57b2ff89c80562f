"""The names of time zones that the setting ``TimeZone`` accepts, and the SQL that it affects."""

import re
from functools import cache
from typing import Final

from alder.common_errors import invalid
from alder.sql import duckdb_engine

MAKES_ZONED_VALUES: Final = re.compile("time|from_json|json_transform", re.IGNORECASE)
"""Occurs in the name of every type with a time zone, and of every function that can create one."""


def checked_zone(name: str) -> str:
    """DuckDB's spelling of a zone's name, which is safe inside an SQL string; "" for UTC.

    Raises AlderError(INVALID_ARGUMENT) for an unknown zone.
    """
    if name.lower().removeprefix("etc/") in {"", "utc", "gmt", "uct", "z", "zulu", "universal"}:
        return ""
    found = _zones().get(name.lower())
    if found is None:
        raise invalid(f"there is no time zone {name[:80]!r}; use a name such as 'Europe/Berlin'")
    return found


@cache
def _zones() -> dict[str, str]:
    with duckdb_engine.connect() as connection:
        rows = connection.execute("SELECT name FROM pg_timezone_names()").fetchall()
    return {name.lower(): name for (name,) in rows if re.fullmatch(r"[\w/+-]+", name)}
