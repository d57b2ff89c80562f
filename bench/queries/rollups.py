"""A week of requests to some services, one rollup of them, and a dashboard that never names it."""

from pathlib import Path
from typing import Final

from bench.generators import tables

FIRST_EVENTS: Final = 1_000
_SERVICES: Final = tables.choices(["search", "cart", "login", "images", "billing", "mail"])
_REGIONS: Final = tables.choices(["europe", "america", "asia"])
_WEEK_US: Final = 7 * 86_400 * 10**6

ROLLUP: Final = (
    "SELECT date_trunc('hour', time) AS hour, service, region, status, count(*) AS requests, "
    "sum(bytes) AS bytes, sum(latency_ms) AS total_ms, max(latency_ms) AS slowest_ms, "
    "approx_count_distinct(user_id) AS users, approx_quantile(latency_ms, 0.5) AS median_ms "
    "FROM requests GROUP BY ALL"
)
_LAST_DAY: Final = "time >= TIMESTAMP '2026-03-07 23:41:17'"
"""Like ``now() - INTERVAL 1 DAY``, it begins inside one of the rollup's hours."""
DASHBOARD: Final = {
    "totals": "SELECT count(*), sum(bytes), avg(latency_ms) FROM requests",
    "requests by hour": "SELECT date_trunc('hour', time), count(*) FROM requests "
    "GROUP BY 1 ORDER BY 1",
    "traffic by day and region": "SELECT date_trunc('day', time), region, sum(bytes) FROM requests "
    "GROUP BY ALL ORDER BY ALL",
    "error rate": "SELECT service, count(*) FILTER (status >= 500) / count(*) FROM requests "
    "GROUP BY 1 ORDER BY 1",
    "status classes": "SELECT status // 100, count(*) FROM requests GROUP BY 1 ORDER BY 1",
    "slowest services": "SELECT service, region, avg(latency_ms), max(latency_ms) FROM requests "
    "GROUP BY ALL ORDER BY 3 DESC LIMIT 5",
    "one service by 6 hours": "SELECT time_bucket(INTERVAL 6 HOUR, time), avg(latency_ms) "
    "FROM requests WHERE service = 'search' GROUP BY 1 ORDER BY 1",
    "heat map": "SELECT dayofweek(time), hour(time), count(*) FROM requests "
    "GROUP BY ALL ORDER BY ALL",
    "the last day": f"SELECT service, count(*), avg(bytes) FROM requests WHERE {_LAST_DAY} "
    "GROUP BY 1 ORDER BY 1",
    "errors by day": "SELECT time::DATE, service, count(*) FROM requests "
    "WHERE status >= 400 AND region IN ('europe', 'asia') GROUP BY ALL ORDER BY ALL",
    "users by day": "SELECT time::DATE, approx_count_distinct(user_id) FROM requests "
    "GROUP BY 1 ORDER BY 1",
    "p95 by service": "SELECT service, approx_quantile(latency_ms, 0.95) FROM requests "
    "GROUP BY 1 ORDER BY 1",
}


def write(folder: Path, events: int, seed: int) -> dict[str, Path]:
    """Writes the requests in time order: a small file `first`, and the `rest`."""
    select = (
        f"SELECT TIMESTAMP '2026-03-02' + to_microseconds(n * {_WEEK_US // events}) AS time, "
        f"one_of(n, 1, {_SERVICES}) AS service, one_of(n, 2, {_REGIONS}) AS region, "
        "[200, 404, 500][1 + skewed(n, 3, 3, 16)] AS status, skewed(n, 4, 500000, 2) AS user_id, "
        "'/' || some_word(n, 5) AS path, 200 + skewed(n, 6, 90000, 3) AS bytes, "
        "2 + skewed(n, 7, 2000, 4) AS latency_ms"
    )
    ranges = {"first": (0, FIRST_EVENTS), "rest": (FIRST_EVENTS, events)}
    queries = {name: f"{select} FROM range{ends} t(n)" for name, ends in ranges.items()}
    return tables.write(folder, queries, seed)
