"""Dashboard queries on the JSONBench events: four panels with varying filters, and a scan."""

from itertools import product
from typing import Final

from bench.generators.jsonbench import FIRST_EVENT_US, INTERVAL_US, KINDS

STATEMENTS: Final = 200
_EVENTS: Final = tuple(name for name in KINDS if name)[:10]
_OPERATIONS: Final = ("create", "delete")
_WINDOWS: Final = 10
_PANELS: Final = (
    "SELECT hour(make_timestamp(time_us)) AS hour, count(*) AS n FROM {table} "
    "WHERE commit.collection = '{event}' AND commit.operation = '{operation}' "
    "GROUP BY hour ORDER BY hour",
    "SELECT commit.collection AS event, count(*) AS n FROM {table} "
    "WHERE commit.operation = '{operation}' AND time_us >= {begin} AND time_us < {end} "
    "GROUP BY event ORDER BY n DESC, event LIMIT 10",
    "SELECT count(*) AS n, min(time_us) AS first, max(time_us) AS last FROM {table} "
    "WHERE commit.collection = '{event}' AND time_us >= {begin} AND time_us < {end}",
    "SELECT commit.operation AS operation, count(*) AS n FROM {table} "
    "WHERE commit.collection = '{event}' AND time_us < {end} GROUP BY operation ORDER BY n DESC",
)


def groupings(table: str, first: int, count: int) -> list[str]:
    """Returns groupings over all events. Each has its own literal, so no cached partial helps."""
    return [
        f"SELECT commit.collection AS event, count(*) AS n FROM {table} "
        f"WHERE time_us % 1000003 <> {number} GROUP BY event ORDER BY n DESC"
        for number in range(first, first + count)
    ]


def statements(table: str, events: int) -> list[str]:
    """Returns 200 different statements for a table that has ``events`` events."""
    width = events * INTERVAL_US // _WINDOWS
    made = [
        panel.format(
            table=table,
            event=event,
            operation=operation,
            begin=FIRST_EVENT_US + window * width,
            end=FIRST_EVENT_US + (window + 1) * width,
        )
        for window, event, operation, panel in product(
            range(_WINDOWS), _EVENTS, _OPERATIONS, _PANELS
        )
    ]
    return list(dict.fromkeys(made))[:STATEMENTS]
