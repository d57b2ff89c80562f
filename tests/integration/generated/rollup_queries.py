"""Generates events, and aggregations that mostly follow from the accelerated views over them."""

import random
from datetime import datetime, timedelta

import awkward

BEGIN = datetime(2025, 10, 24)
"""Berlin's clocks are set back two days later."""
MINUTES = 4 * 24 * 60
ZONES = ("UTC", "UTC", "UTC", "Europe/Berlin", "Asia/Kolkata")
VIEWS = {
    "hourly": "SELECT date_trunc('hour', _time) AS h, kind, status, sum(n) AS s, avg(f) AS a, "
    "sum(n::DECIMAL(12, 2)) AS d, min(n) AS lo, max(word) AS hi, stddev(f) AS dev, "
    "approx_count_distinct(word) AS words, approx_quantile(f, 0.9) AS p90, "
    "count(*) FILTER (n > 0) AS positive FROM {} GROUP BY ALL",
    "failed": "SELECT time_bucket(INTERVAL 30 MINUTE, _time) AS t, upper(word) AS w, avg(n) AS a "
    "FROM {} WHERE status = 500 GROUP BY ALL",
    "tenants": "SELECT tenant, kind, count(*) AS c, sum(n) AS s FROM {} GROUP BY ALL",
    "totals": "SELECT count(word) AS words, sum(n) AS s FROM {}",
}
KEYS = (
    "kind", "status", "status // 100", "coalesce(upper(kind), 'none')", "kind || status",
    "date_trunc('hour', _time)", "date_trunc('day', _time)", "date_trunc('week', _time)",
    "_time::DATE", "hour(_time)", "extract(dow FROM _time)", "time_bucket(INTERVAL 6 HOUR, _time)",
    "time_bucket(INTERVAL 450 MINUTE, _time)", "_time < '2025-10-25 07:20:00'",
    "{'k': kind, 's': status}",
)  # fmt: skip
SUBTRACTED = (
    "count(*)", "count(1)", "count(n)", "sum(n)", "avg(n)", "avg(n::DECIMAL(12, 2))", "count(f)",
    "sum(n::DECIMAL(12, 2))", "count(*) FILTER (n > 0)", "sum(n) FILTER (kind = 'a')",
    "count(*) FILTER (status = 404)", "count(kind)", "count_if(status >= 500)", "sum(status)",
    "sum(CASE WHEN kind = 'b' THEN 1 ELSE 0 END)", "min(kind)", "max(status) FILTER (kind = 'a')",
    "approx_count_distinct(kind)",
)  # fmt: skip
RECOMPUTED = (
    "sum(f)", "avg(f)", "min(n)", "max(word)", "round(stddev(f), 5)", "max(_time)", "min(_time)",
    "approx_count_distinct(word)",
)  # fmt: skip
_CONDITIONS = (
    "kind = 'a'", "kind IN ('b', 'it''s')", "kind IS NULL", "status <> 200", "status = 500",
    "(kind = 'b' OR status = 404)", "kind LIKE '%s'", "kind = 'absent'", "_time >= '{0}'",
    "_time > '{0}'", "_time < '{1}'", "_time <= TIMESTAMP '{1}'", "_time BETWEEN '{0}' AND '{1}'",
    "(_time < '{0}' OR kind = 'a')", "_time NOT BETWEEN '{0}' AND '{1}'", "hour(_time) < 12",
)  # fmt: skip
_RARE_KEYS = ("upper(word)", "word", "minute(_time)", "date_trunc('minute', _time)", "n % 2")
_RARE_CALLS = ("max(n)", "sum(n + 1)", "count(word)", "count(DISTINCT kind)", "sum(DISTINCT n)")
_RARE_CONDITIONS = ("n > 0", "_time = '{0}'", "upper(word) = 'W1'")


def event(chance: random.Random, key: int, minute: int) -> dict:
    """An event in which most fields may be null. Many times lie exactly on the hour."""

    def some(value):
        return None if chance.random() < 0.2 else value

    time = f"{(BEGIN + timedelta(minutes=minute - minute % 10)).isoformat()}Z"
    return {
        "id": key,
        "t": None if key % 53 == 7 else time,
        "kind": some(chance.choice(["a", "b", "it's"])),
        "status": some(chance.choice([200, 404, 500])),
        "word": some(f"w{chance.randrange(30)}"),
        "tenant": awkward.tenant(key, late=True),
        "n": some(chance.randrange(-3, 4)),
        "f": some(chance.randrange(4000) / 4 + 0.125),
    }


def query(chance: random.Random, table: str) -> str:
    """An aggregation. The rare parts are those that the view `hourly` can't serve, or only just."""

    def drawn(usual, rare, count):
        return chance.sample(usual, count) + [chance.choice(rare)] * (chance.random() < 0.08)

    step = chance.choice([10, 60])
    times = sorted(BEGIN + timedelta(minutes=chance.randrange(0, MINUTES, step)) for _ in "ab")
    keys = drawn(KEYS, _RARE_KEYS, chance.randrange(3))
    usual = SUBTRACTED if chance.random() < 0.6 else SUBTRACTED + RECOMPUTED
    calls = drawn(usual, _RARE_CALLS, chance.randint(1, 3))
    where = " AND ".join(drawn(_CONDITIONS, _RARE_CONDITIONS, chance.randrange(3)))
    sql = f"SELECT {', '.join(keys + calls)} FROM {table}"
    sql += f" WHERE {where.format(*times)}" if where else ""
    if not keys:
        return sql
    places = ", ".join(str(place + 1) for place in range(len(keys)))
    top = f"{places} ORDER BY count(*) DESC, {places} LIMIT 3"
    endings = [places, places, top, f"ROLLUP ({places})", f"{places} HAVING count(*) > 2"]
    return f"{sql} GROUP BY {chance.choice(endings)}"
