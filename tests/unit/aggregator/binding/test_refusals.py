"""A statement whose result could be wrong fails, and says how to write what was meant."""

from contextlib import closing

import pytest
from aggregator_model import Cluster

from alder.errors import AlderError

EVENTS = [
    {"time": 1517875200000, "u": {"name": "ann", "home": {"city": "Chur"}}, "mixed": 1},
    {"ts": "2018-02-06", "mixed": "x", "p": {"lat": 47.0, "lon": 8.0}, "items": [{"a": 1}]},
]
ORDERS = [
    {"id": 1, "shop": "a", "price": 20, "day": "2026-01-15", "items": [{"price": "5"}], "_id": "x"},
    {"id": 2, "shop": "a", "price": "30.00", "day": "2026-02-01", "userId": 7},
    {"id": 3, "shop": "a", "price": "free", "day": "soon", "userId": 7, "userid": 8},
    {"id": 4, "shop": "b", "price": "1,200.50", "day": "12/31/2025", "userid": 9},
    {"id": 5, "shop": "b", "price": 1, "items": [{"price": "$7"}], "_source": "crm"},
]
SHOPS = [{"shop": "a", "open": True, "limit": 25}, {"shop": "b", "open": False, "limit": 25}]
MISSPELT = "c has no field u.nmae; did you mean u.name?"
PRICE, DAY = '"1,200.50" in price looks like a number', '"12/31/2025" in day looks like a date'


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"c": EVENTS, "orders": ORDERS, "shops": SHOPS})) as made:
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
        ("FROM c WHERE time = '1,500'", "numbers in time are compared with '1,500'"),
        ("FROM c WHERE ts < 'yesterday'", "times in ts are ordered against 'yesterday'"),
        ("FROM c WHERE ts < '31.12.2019'", "which is no time"),
        ("FROM c WHERE ts = '06/02/2018'", "times in ts are compared with '06/02/2018'"),
        ("FROM c WHERE ts IN ('x', '06/02/2018')", "times in ts are compared with '06/02/2018'"),
        ("FROM c WHERE (ts, 1) < ('z', 2)", "CAST(ts AS VARCHAR)"),
        ("FROM c WHERE ts < ANY (['z'])", "which is no time"),
        ("SELECT ts * 30 FROM c", "CAST(ts AS DATE)"),
        ("FROM c WHERE EXISTS (FROM (SELECT time FROM c) d WHERE ts IS NULL)", "d.ts or c.ts"),
        ("FROM c WHERE ts < '7 days ago'", "now() - INTERVAL"),
        ("FROM c WHERE ts IN (SELECT ts FROM (SELECT time FROM c) d)", "write d.ts or c.ts"),
        ("SELECT u.nmae FROM (SELECT * FROM c)", MISSPELT),
        ("WITH w AS (SELECT u AS v FROM c LIMIT 5) FROM w WHERE v['nmae'] = 'ann'", MISSPELT),
        ("SELECT u.home.town FROM (FROM c)", "write _doc.u.home.town"),
        ("FROM c WHERE items.a = 1", "write items[1].a for its first element"),
        ("FROM (FROM c) WHERE items.a = 1", "items is a list"),
        ("SELECT _source FROM orders", '"\\system"._source'),
        ("SELECT count(userId) FROM orders", "coalesce(userId, userid)"),
        ("SELECT sum(price) FROM orders", PRICE),
        ("SELECT sum(price)::BIGINT FROM orders", PRICE),
        ("SELECT price // 2 FROM orders", PRICE),
        ("SELECT median(price) FROM orders", PRICE),
        ("SELECT max(price) FROM orders", PRICE),
        ("SELECT id FROM orders ORDER BY price", PRICE),
        ("SELECT id FROM orders WHERE price > 100", PRICE),
        ("SELECT id FROM orders WHERE price IN (20, 1200.5)", PRICE),
        ("SELECT id FROM orders WHERE NOT price > 100 AND id > 3", PRICE),
        ("SELECT id FROM orders WHERE shop = 'a' OR price > 100", PRICE),
        ("SELECT id FROM orders JOIN shops USING (shop) WHERE price > 100 AND NOT open", PRICE),
        ('SELECT id FROM orders JOIN shops ON price = "limit"', PRICE),
        ('SELECT id FROM orders WHERE price IN (SELECT "limit" FROM shops)', PRICE),
        ("SELECT sum(upper(price::VARCHAR) * 1) FROM orders", "looks like a number"),
        ("SELECT sum(i.price) FROM orders, unnest(items) t(i)", '"$7"'),
        ("FROM orders WHERE len(list_filter(items, lambda i: i.price > 1)) > 0", '"$7"'),
        ("SELECT id FROM orders WHERE day > DATE '2026-01-01'", DAY),
        ("SELECT id FROM orders WHERE day > '2026-01-01'", DAY),
        ("SELECT year(day) FROM orders", DAY),
        ("SELECT day + 30 FROM orders", DAY),
    ],
)
def test_a_probable_mistake_is_refused_each_time(cluster, sql, words):
    for plan_class in ("", "", "e"):
        with pytest.raises(AlderError) as caught:
            cluster.ask(sql, plan_class)
        assert words in caught.value.message


@pytest.mark.parametrize(
    "sql",
    [
        "FROM c WHERE epoch_ms(time) > '2018-02-05' AND time > '1517875200000'",
        "FROM c WHERE ts > '2018-02-05' OR time = 'unknown' OR time <> 'timeout'",
        "SELECT u.NAME, u.home.city, items[1].A, _doc.other FROM (SELECT *, _doc FROM c)",
        "FROM c WHERE ts::VARCHAR < 'z' OR ts = 'now' OR u.name < 'now'",
        "FROM c WHERE time IN (SELECT time FROM (SELECT time FROM c) d WHERE c.ts IS NULL)",
        "FROM c WHERE mixed < 'y' AND ts IS NOT NULL",
        "SELECT 1 FROM (SELECT u.nmae FROM (FROM c))",
        "SELECT geo_distance(p, 47, 8) FROM (FROM c)",
        "SELECT price, day, count(*) FROM orders WHERE price <> 'free' GROUP BY ALL",
    ],
)
def test_other_statements_run_without_a_warning(cluster, sql):
    assert not cluster.ask(sql)[1].warnings


@pytest.mark.parametrize(
    ("sql", "wanted"),
    [
        ("SELECT sum(price) FROM orders WHERE shop = 'a'", 50),
        ("SELECT sum(price) FILTER (shop = 'a') FROM orders", 50),
        ("SELECT sum(CASE WHEN shop = 'a' THEN price * 1 END) FROM orders", 50),
        ("SELECT sum(price) FROM orders JOIN shops USING (shop) WHERE open", 50),
        ("SELECT sum(price) FROM orders WHERE shop IN (SELECT shop FROM shops WHERE open)", 50),
        ("SELECT sum(x) FROM (SELECT price * 1 AS x, shop FROM orders) WHERE shop = 'a'", 50),
        ("SELECT x FROM (SELECT shop, sum(price) x FROM orders GROUP BY 1) WHERE shop = 'a'", 50),
        ("SELECT sum(TRY_CAST(price AS DOUBLE)) FROM orders", 51),
        ("SELECT sum(try(price * 1)) FROM orders", 51),
        ("SELECT count(*) FROM orders WHERE price > 25 AND shop = 'a'", 1),
        ("SELECT count(*) FROM orders WHERE price > 25 AND lower(shop) || '' = 'a'", 1),
        ("SELECT count(*) FROM orders WHERE shop = 'b' OR price > 25", 3),
        ("SELECT count(*) FROM orders WHERE NOT (shop = 'b' OR price > 25)", 1),
        ("SELECT count(*) FROM orders WHERE CASE WHEN shop = 'a' THEN price > 25 END", 1),
        ("SELECT count(*) FROM orders JOIN shops USING (shop) WHERE price > 25 AND open", 1),
        (
            "SELECT count(*) FROM orders o JOIN shops s ON o.shop = s.shop AND open AND price > 25",
            1,
        ),
        ('SELECT count(*) FROM orders JOIN shops USING (shop) WHERE price > "limit" AND open', 1),
        ("SELECT count(*) FROM orders WHERE price > 25 AND shop IN (FROM (VALUES ('a')))", 1),
        ("SELECT count(*) FROM orders WHERE day > '2026-01-20' AND id < 3", 1),
        ("SELECT count(*) FROM orders WHERE [i.price > 1 FOR i IN items][1] AND id < 5", 1),
        ("SELECT sum(userId) FROM orders WHERE shop = 'a'", 14),
        ("SELECT sum(coalesce(userId, userid)) FROM orders", 23),
        ("SELECT sum(_doc.userid) FROM orders", 17),
        ("SELECT string_agg(_id, ' ' ORDER BY id) FROM orders WHERE id < 3", "x log/0/1"),
    ],
)
@pytest.mark.parametrize("plan_class", ["", "e"])
def test_rows_that_a_query_excludes_do_not_fail_it(cluster, sql, wanted, plan_class):
    assert cluster.rows(sql, plan_class) == [(wanted,)]
