"""Selective queries over narrow events, as an application sends them."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final, NamedTuple

from bench.generators import narrow

TABLE: Final = "narrow"
COUNT: Final = "count of one user"
EXCLUDED: Final = f"SELECT count(*) FROM {TABLE} WHERE kind = $1 AND ts < '1999-01-01'"
"""A count for which the summaries exclude every segment."""


class Query(NamedTuple):
    """``value`` gives the parameter for an event's number. ``index`` suits it in PostgreSQL."""

    sql: str
    value: Callable[[int], object]
    index: str


def queries(events: int, users: int) -> dict[str, Query]:
    """The six queries for a table of this size, by name."""
    tenth = datetime.fromtimestamp((narrow.FIRST_MS + events * 0.9 * narrow.STEP_MS) // 1e3, UTC)

    def user(number: int) -> str:
        return narrow.user(number % users)

    def tenant(number: int) -> int:
        return number % narrow.TENANTS

    return {
        "one event by a unique string": Query(
            f"SELECT amount FROM {TABLE} WHERE event = $1", narrow.event, "event"
        ),
        COUNT: Query(f'SELECT count(*) FROM {TABLE} WHERE "user" = $1', user, '"user", ts'),
        "newest 20 of one user": Query(
            f'SELECT ts, kind, amount FROM {TABLE} WHERE "user" = $1 ORDER BY ts DESC LIMIT 20',
            user,
            '"user", ts',
        ),
        "newest 100 errors of a tenant": Query(
            f"SELECT ts, event FROM {TABLE} WHERE tenant = $1 AND kind = 'error' "
            "ORDER BY ts DESC LIMIT 100",
            tenant,
            "tenant, kind, ts",
        ),
        "a tenant's totals by kind, over the newest tenth": Query(
            f"SELECT kind, count(*), sum(amount) FROM {TABLE} "
            f"WHERE tenant = $1 AND ts >= '{tenth:%Y-%m-%d %H:%M:%S}' GROUP BY 1 ORDER BY 1",
            tenant,
            "tenant, ts",
        ),
        "one trace": Query(
            f"SELECT ts, event FROM {TABLE} WHERE trace = $1 ORDER BY ts", narrow.trace, "trace"
        ),
    }
