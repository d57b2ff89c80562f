"""The special values of a collection's time path, and the usual names of time fields.

Rows depend on these names and their order, so a change needs a migration.
"""

from collections.abc import Collection, Iterable
from typing import Final

AUTO: Final = "auto"
"""Each document's time is in the first of the usual fields that has a plausible time."""
LOG_TIME: Final = "_log_time"
"""Asks for the time of arrival, which is stored as an empty path. No field has this path."""
_USUAL_NAMES: Final = (
    AUTO,  # Before this word had a meaning, a user could give it as the name of a field.
    "@timestamp", "timestamp", "time", "ts", "time_ns", "eventtime", "event_time", "@t", "datetime",
    "asctime", "timemillis", "time_iso8601", "time_local", "__realtime_timestamp", "created_at",
    "container_timestamp", "container_time",
)  # fmt: skip
PARTS: Final = ("date", "time")
"""The names, in any letter case, of the fields of a date and of a time of day."""
_RANKS: Final = {name: rank for rank, name in enumerate(_USUAL_NAMES)}


def stored_time_path(requested: str) -> str:
    """The time path that the catalog stores for a requested one."""
    return "" if requested == LOG_TIME else requested


def is_usual(path: str) -> bool:
    """True if a path is a usual name of a time field, in any letter case."""
    return path.lower() in _RANKS


def joins_parts(time_path: str) -> bool:
    """True if an event time may be in two fields, which have the names of :data:`PARTS`."""
    return time_path == AUTO or time_path.lower() in PARTS


def time_sources(time_path: str, paths: Collection[str]) -> list[str]:
    """Those of ``paths``, other than the time path itself, that may hold an event time."""
    usual = usual_paths(paths) if time_path == AUTO else []
    parts = PARTS if joins_parts(time_path) else ()
    return usual + [path for path in paths if path.lower() in parts]


def usual_paths(paths: Iterable[str]) -> list[str]:
    """Those of ``paths`` that are usual names of time fields, the preferred one first."""
    return sorted(set(filter(is_usual, paths)), key=lambda path: (_RANKS[path.lower()], path))
