"""A statement that runs, but probably does not mean what its author meant, gets a warning."""

from contextlib import closing

import pytest
from aggregator_model import Cluster

EVENTS = [
    {"time": 1517875200000, "u": {"name": "ann", "home": {"city": "Chur"}}, "mixed": 1},
    {"ts": "2018-02-06", "mixed": "x", "p": {"lat": 47.0, "lon": 8.0}, "items": [{"a": 1}]},
]
MISSPELT = "c has no field u.nmae, so it is NULL; did you mean u.name?"


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"c": EVENTS})) as made:
        yield made


@pytest.mark.parametrize(
    ("sql", "words"),
    [
        ("SELECT count(*) FROM c WHERE time > '2018-02-05'", "write epoch_ms(time) for milli"),
        ("FROM c WHERE '2018-02-05 10:00' <= time", "numbers in time are compared with '2018"),
        ("FROM c WHERE time BETWEEN '2018-02-05' AND '2018-02-05'", "epoch_ms(time)"),
        ("FROM c WHERE time IN ('2018-02-05', '2018-02-06')", "epoch_ms(time)"),
        ("FROM (SELECT time AS t FROM c) WHERE t > '2018-02-05'", "epoch_ms(t)"),
        ("SELECT max(time) > '2018-02-05' FROM c", "epoch_ms(<expression>)"),
        ("FROM c WHERE mixed > '2018-02-05'", "epoch_ms(mixed)"),
        ("FROM c WHERE time < 'recent'", "numbers in time are ordered against 'recent'"),
        ("FROM c WHERE ts < 'yesterday'", "times in ts are ordered against 'yesterday'"),
        ("FROM c WHERE ts < '31.12.2019'", "which is no time"),
        ("FROM c WHERE ts < 'z'", "CAST(ts AS VARCHAR)"),
        ("SELECT ts * 30 FROM c", "CAST(ts AS DATE)"),
        ("FROM c WHERE EXISTS (FROM (SELECT time FROM c) d WHERE ts IS NULL)", "d.ts or c.ts"),
        ("FROM c WHERE ts < '7 days ago'", "now() - INTERVAL"),
        ("FROM c WHERE ts IN (SELECT ts FROM (SELECT time FROM c) d)", "write d.ts or c.ts"),
        ("SELECT u.nmae FROM (SELECT * FROM c)", MISSPELT),
        ("WITH w AS (SELECT u AS v FROM c LIMIT 5) FROM w WHERE v['nmae'] = 'ann'", MISSPELT),
        ("SELECT u.home.town FROM (FROM c)", "c has no field u.home.town, so it is NULL"),
    ],
)
def test_a_probable_mistake_gets_one_warning_each_time(cluster, sql, words):
    for _ in ("planned", "cached"):
        [warning] = cluster.ask(sql)[1].warnings
        assert words in warning


@pytest.mark.parametrize(
    "sql",
    [
        "FROM c WHERE epoch_ms(time) > '2018-02-05' AND time > '1517875200000'",
        "FROM c WHERE ts > '2018-02-05' OR time = 'unknown'",
        "SELECT u.NAME, u.home.city, items[1].A, _doc.other FROM (SELECT *, _doc FROM c)",
        "FROM c WHERE ts::VARCHAR < 'z' OR ts = 'now' OR u.name < 'now'",
        "FROM c WHERE time IN (SELECT time FROM (SELECT time FROM c) d WHERE c.ts IS NULL)",
        "SELECT 1 FROM (SELECT u.nmae FROM (FROM c))",
        "SELECT geo_distance(p, 47, 8) FROM (FROM c)",
    ],
)
def test_other_statements_get_none(cluster, sql):
    assert not cluster.ask(sql)[1].warnings
