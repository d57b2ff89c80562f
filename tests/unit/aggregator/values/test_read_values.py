"""Each value is read as its place asks for it; statements that need none of it stay as written."""

import pytest
from aggregator_model import Cluster

MIXED = [
    {"id": 1, "ms": 12, "zip": 80010, "ts": "2026-03-01T08:00:00Z", "l": [{"p": 9.5, "s": "A"}]},
    {"id": 2, "ms": 12.5, "zip": "08001", "ts": "2026-03-01 12:00", "l": [{"p": 100, "s": "B"}]},
    {"id": 3, "ms": 250, "zip": "x1", "ts": "2026-03-01T14:30:00+01:00", "l": [{"p": "7"}]},
    {"id": 4, "ms": 250.0, "zip": 8001, "ts": "soon", "l": []},
    {"id": 5, "ms": "timeout", "zip": True, "ts": "epoch", "l": [{"p": "nan", "s": None}]},
    {"id": 6, "ms": "30", "u": {"name": "eve"}, "n": 9007199254740993, "plain": "2026"},
    {"id": 7, "u": "ann", "n": 1.5, "plain": "abc"},
    {"id": 8, "u": "30", "n": 9007199254740992, "plain": "15"},
]
IDS = {
    "ms > 100": [3, 4],
    "ms = 250": [3, 4],
    "ms = '250'": [3, 4],
    "ms = '30'": [6],
    "ms = 30": [6],
    "ms = 'timeout'": [5],
    "ms <> 'timeout'": [1, 2, 3, 4, 6],
    "NOT ms = 'timeout'": [1, 2, 3, 4, 6],
    "ms IN (12, 30)": [1, 6],
    "ms IN ('12', 'timeout')": [1, 5],
    "ms BETWEEN 12 AND 30": [1, 2, 6],
    "ms LIKE '25%'": [3, 4],
    "100 < ms": [3, 4],
    "zip = '08001'": [2, 4],
    "zip = '8001'": [4],
    "zip = 8001": [2, 4],
    "zip = true": [5],
    "length(zip) = 5": [1, 2],
    "ts = '2026-03-01 08:00:00'": [1],
    "ts >= '2026-03-01T12' AND ts < '2026-03-02'": [2, 3],
    "ts BETWEEN '2026-03-01 13:00:00' AND '2026-03-01T14:00Z'": [3],
    "ts IN ('2026-03-01T13:30:00Z', 'soon')": [3, 4],
    "ts > TIMESTAMP '2026-03-01 12:30:00'": [3],
    "ts::DATE = DATE '2026-03-01' AND id < 4": [1, 2, 3],
    "ts::VARCHAR > 'r'": [4],
    "ts = 'epoch'": [5],
    "hour(ts) = 13": [3],
    "ts + INTERVAL 1 DAY > TIMESTAMP '2026-03-02 12:30:00'": [3],
    "l[1].p > 8": [1, 2],
    "l[1].p = '7'": [3],
    "l[1].s = 'A'": [1],
    "l[1].p || '' = '100'": [2],
    "l[1].s NOT LIKE 'A%'": [2],
    "l || '' = '[{\"p\": \"7\"}]'": [3],
    "l[1].s IS NULL": [3, 4, 5, 6, 7, 8],
    "ms > ANY (SELECT 100)": [3, 4],
    "ms > (SELECT avg(ms) FROM c)": [3, 4],
    "greatest(ms, 100) = 100 AND ms IS NOT NULL": [1, 2, 5, 6],
    "coalesce(ms, 'none') = 'none'": [7, 8],
    "CASE WHEN id < 3 THEN ms ELSE 0 END = 12": [1],
    "length(id) = 1 AND id < 3": [1, 2],
    "id = 'abc' OR id = '2.0' OR id > '7.5'": [2, 8],
    "nullif(l[1].p, 100) IS NULL AND l[1].s IS NOT NULL": [2],
    "coalesce(ms, 0) = 0": [7, 8],
    "id IN (SELECT l[1].p FROM c)": [7],
    "u IN (SELECT ms FROM c)": [8],
    "ms IN (SELECT ms FROM c WHERE id = 3)": [3, 4],
    "(id, 1) IN (SELECT ms, 1 FROM c)": [],
    "try_cast(zip AS BIGINT) = 1": [5],
    "n::BIGINT = 9007199254740992": [8],
    "l[1].s LIKE 'B%'": [2],
    "u = 'ann'": [7],
    "u IN ('ann', '30')": [7, 8],
    "u.name = 'eve'": [6],
    "u > 20": [8],
    "n = 9007199254740993": [6],
    "n > 9007199254740992": [6],
    "n IN (9007199254740992, 3)": [8],
    "plain > 100": [6],
    "plain = '15'": [8],
    "_time > '1900-01-01T00:00:00+01:00'": [1, 2, 3, 4, 5, 6, 7, 8],
}
ANSWERS = {
    "sum(ms)": 554.5,
    "median(ms)": 30,
    "avg(l[1].p)": (9.5 + 100 + 7) / 3,
    "sum(ms * 2)": 1109,
    "count(DISTINCT ms)": 5,
    "count(DISTINCT n)": 3,
    "max(ms)::DOUBLE": 250,
    "max(ms) * 2": 500,
    "min(l[1].p) + 0": 7,
    "max(l[1].s)": "B",
    "max(plain)": "abc",
    "sum(plain)": 2041,
    "CAST(max(n::BIGINT) AS VARCHAR)": "9007199254740993",
    "count(*) FILTER (WHERE ms > 100)": 2,
    "arg_min(id, ms)": 1,
    "max(date_trunc('hour', ts))::VARCHAR": "2026-03-01 13:00:00",
}
ORDERS = {
    "ms": [1, 2, 6, 3, 4, 5, 7, 8],
    "ms DESC": [3, 4, 6, 2, 1, 5, 7, 8],
    "ms NULLS FIRST": [7, 8, 1, 2, 6, 3, 4, 5],
    "l[1].p DESC": [2, 1, 3, 5, 4, 6, 7, 8],
}


@pytest.fixture(scope="module")
def cluster():
    made = Cluster({"c": MIXED}, shards=3)
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("plan_class", ["", "e"])
@pytest.mark.parametrize("condition", IDS)
def test_conditions(cluster, condition, plan_class):
    rows = cluster.rows(f"SELECT id FROM c WHERE {condition} ORDER BY id", plan_class)
    assert [row[0] for row in rows] == IDS[condition]


@pytest.mark.slow
@pytest.mark.parametrize("plan_class", ["", "e"])
@pytest.mark.parametrize("expression", ANSWERS)
def test_aggregates(cluster, expression, plan_class):
    assert cluster.rows(f"SELECT {expression} FROM c", plan_class) == [(ANSWERS[expression],)]


@pytest.mark.parametrize("plan_class", ["", "e"])
@pytest.mark.parametrize("order", ORDERS)
def test_orders(cluster, order, plan_class):
    rows = cluster.rows(f"SELECT id FROM c ORDER BY {order}, id", plan_class)
    assert [row[0] for row in rows] == ORDERS[order]


def test_groups(cluster):
    """Equal numbers are one value, however they were sent."""
    groups = "SELECT ms, count(*) FROM c WHERE ms > 12.5 GROUP BY ms ORDER BY 2 DESC, ms"
    assert cluster.rows(groups) == cluster.rows(groups, "e") == [("250", 2), ('"30"', 1)]
    assert len(cluster.rows("SELECT DISTINCT ms FROM c")) == 6
    assert cluster.rows("SELECT length(ms) FROM c GROUP BY ms ORDER BY 1 DESC LIMIT 1") == [(7,)]


def test_windows(cluster):
    sql = (
        "SELECT id, sum(ms) OVER (ORDER BY ms ROWS UNBOUNDED PRECEDING) FROM c ORDER BY ms LIMIT 3"
    )
    assert cluster.rows(sql) == [(1, 12), (2, 24.5), (6, 54.5)]


def test_subqueries_and_joins(cluster):
    """What a subquery gives is read as well."""
    assert cluster.rows(
        "SELECT a.id FROM (SELECT id, ms AS m FROM c) a WHERE m > 100 ORDER BY 1"
    ) == [(3,), (4,)]
    assert cluster.rows(
        "WITH t AS (SELECT id, ts AS moment FROM c LIMIT 9) SELECT sum(hour(moment)) FROM t"
    ) == [(33,)]
    assert cluster.rows("SELECT a.id, b.id FROM c a JOIN c b ON a.ms = b.u ORDER BY 1, 2") == [
        (6, 8)
    ]
