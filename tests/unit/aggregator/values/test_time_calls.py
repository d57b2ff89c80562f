"""Times of day in strings, and functions that read the clock without naming it."""

from contextlib import closing
from datetime import datetime, timedelta

import pytest
from aggregator_model import NOW_US, Cluster

NOW = datetime(1970, 1, 1) + timedelta(microseconds=NOW_US)
LAPS = [
    {"n": 1, "t": "00:02:29.094", "mixed": "9:05", "ts": str(NOW - timedelta(days=3))},
    {"n": 2, "t": "13:15:00", "mixed": "2026-03-01T08:30:00Z", "ts": str(NOW)},
    {"n": 3, "mixed": 7},
    {"n": 4, "mixed": "25:61"},
]


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"c": LAPS})) as made:
        yield made


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("minute(t)", [2, 15, None, None]),
        ("millisecond(t)", [29094, 0, None, None]),
        ("extract(HOUR FROM t)", [0, 13, None, None]),
        ("hour(mixed)", [9, 8, None, None]),
        ("hour(substr(t, 1, 5))", [0, 13, None, None]),
        ("extract(year FROM mixed)", [None, 2026, None, None]),
        ("datediff('minute', '00:00', t)", [2, 795, None, None]),
        ("date_sub('hours', t, TIME '23:00')", [22, 9, None, None]),
        ("date_diff('minute', min(t) OVER (), max(t) OVER ())", [793] * 4),
        ("t BETWEEN TIME '13:00' AND TIME '14:00'", [False, True, None, None]),
        ("t IN (TIME '13:15', TIME '14:00')", [False, True, None, None]),
    ],
)
def test_times_of_day(cluster, expression, expected):
    assert [one for (one,) in cluster.rows(f"SELECT {expression} FROM c ORDER BY n")] == expected


@pytest.mark.parametrize("age", ["age(ts::TIMESTAMP)", "age(ts)", "(ts::DATE).age()"])
def test_age_counts_from_the_day_of_the_query(cluster, age):
    """A leaf that used its own clock would keep the partial, and return it on the next day too."""
    [(days,)] = cluster.rows(f"SELECT day(max({age})) FROM c")
    assert days == (3 if "DATE" in age else 2)
    assert str(NOW.date()) in cluster.leaves["c-leaf-0"].requests[-1].fragment.sql


def test_ago_counts_from_the_time_of_the_query(cluster):
    assert cluster.rows("SELECT ago(INTERVAL 1 HOUR), ago('2 days') AS x") == [
        (NOW - timedelta(hours=1), NOW - timedelta(days=2))
    ]
    assert cluster.rows("SELECT n FROM c WHERE ts > ago(INTERVAL 1 DAY)") == [(2,)]
    assert cluster.leaves["c-leaf-0"].requests[-1].fragment.terms


def test_json_that_the_statement_made_keeps_its_quotes_in_a_cast(cluster):
    sql = "SELECT to_json(t)::VARCHAR, t::TIME::JSON::VARCHAR FROM c WHERE n = 2"
    assert cluster.rows(sql) == [('"13:15:00"', '"13:15:00"')]
