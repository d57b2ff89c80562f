"""A shop's dashboard of the last 24 hours, and 30 hours of page views for it."""

from datetime import datetime, timedelta
from typing import Final

TABLE: Final = "views"
START: Final = datetime(2026, 5, 4)
HISTORY: Final = timedelta(hours=30)
WINDOW: Final = timedelta(hours=24)
STORES: Final = "SELECT 'store-' || n AS store, 'region-' || n % 7 AS region FROM range(40) t(n)"
SECTIONS: Final = (
    f"SELECT ts, upper(split_part(page, '/', 2)) AS section FROM {TABLE} WHERE code < 400"
)
PANELS: Final = {
    "views in 10 minutes": "SELECT time_bucket(INTERVAL 10 MINUTES, ts) AS slot, count(*) "
    "FROM views WHERE {} GROUP BY slot ORDER BY slot",
    "share of errors by store": "SELECT store, avg(CASE WHEN code >= 400 THEN 1 ELSE 0 END) "
    "FROM views WHERE {} GROUP BY store ORDER BY store",
    "load time by hour and store": "SELECT date_trunc('hour', ts) AS slot, store, avg(load_ms), "
    "max(load_ms) FROM views WHERE {} GROUP BY slot, store ORDER BY slot, store",
    "exact p95 by store": "SELECT store, quantile_cont(load_ms, 0.95) FROM views WHERE {} "
    "GROUP BY store ORDER BY store",
    "top pages": "SELECT page, count(*) AS n FROM views WHERE {} GROUP BY page "
    "ORDER BY n DESC, page LIMIT 10",
    "distinct visitors": "SELECT count(DISTINCT visitor) FROM views WHERE {}",
    "cents by region, joined": "SELECT region, sum(cents) FROM views JOIN stores USING (store) "
    "WHERE {} GROUP BY region ORDER BY region",
    "sections, through a view": "SELECT section, count(*) FROM sections WHERE {} "
    "GROUP BY section ORDER BY section",
}


def events_sql(numbers: range, step_us: int, late_share: float) -> str:
    """Events that are ``step_us`` apart. They are up to a second late, and some up to a day."""

    def drawn(salt: int, count: int) -> str:
        return f"(hash(n * 16 + {salt}) % {count})::BIGINT"

    is_late = f"{drawn(0, 10**6)} < {round(late_share * 10**6)}"
    delay_us = f"if({is_late}, {drawn(1, 86_400 * 10**6)}, {drawn(1, 10**6)})"
    return (
        f"SELECT TIMESTAMP '{START}' + to_microseconds(n * {step_us} - {delay_us}) AS ts, "
        f"'store-' || {drawn(2, 40)} AS store, 'v' || {drawn(3, 150_000)} AS visitor, "
        f"'/s' || {drawn(4, 15)} || '/' || {drawn(5, 300)} AS page, "
        f"if({drawn(6, 50)} = 0, 503, 200)::BIGINT AS code, {drawn(7, 800)} AS load_ms, "
        f"{drawn(8, 20_000)} AS cents FROM range({numbers.start}, {numbers.stop}) t(n)"
    )


def window(now: datetime) -> str:
    """The condition for the last 24 hours, with literals as dashboards send them."""
    return f"ts BETWEEN '{now - WINDOW:%F %T.%f}' AND '{now:%F %T.%f}'"
