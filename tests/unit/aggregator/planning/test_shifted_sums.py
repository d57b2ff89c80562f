"""Sums of one integer column plus different constants share one sum and one count."""

import random

import pytest
from aggregator_model import Cluster

_RANDOM = random.Random(3)
ROWS = [
    {"g": n % 4, "f": n / 8, "mixed": _RANDOM.choice([1, 2.5, "3"])}
    | ({"n": _RANDOM.randrange(-(1 << 61), 1 << 62)} if n % 4 and n % 7 else {})
    for n in range(600)
]
SUMS = "sum(x + 1), sum(2 + x), sum(x - 999999999), sum(x + -4), sum(x - 0) as last"


@pytest.fixture(scope="module")
def cluster():
    made = Cluster({"c": ROWS}, shards=3, leaves=3)
    yield made
    made.close()


@pytest.mark.parametrize(
    ("sql", "column", "sums"),
    [
        (f"select {SUMS} from c", "n", 1),
        (f"select {SUMS} from c where g < 0", "n", 1),
        (f"select g, {SUMS} from c group by rollup (g) having last is null or g > 1", "n", 1),
        (f"select g, {SUMS}, sum(5 - x), sum(x + 1) filter (g = 1) from c group by g", "n", 3),
        (f"select {SUMS.replace('),', ') filter (g > 1),')} from c", "n", 2),
        (f"select {SUMS}, sum(x + 0.5), sum(x + 9999999999), sum(x + null) from c", "g", 4),
        (f"select {SUMS} from c", "f", 5),
        (f"select {SUMS} from c", "mixed", 5),
    ],
)
def test_the_result_is_that_of_the_gathered_plan(cluster, sql, column, sums):
    sql = sql.replace("(x ", f"({column} ").replace(" x)", f" {column})") + " order by all"
    table, trailer = cluster.ask(sql)
    assert trailer.plan_class == "a"
    assert cluster.leaves["c-leaf-0"].requests[-1].fragment.sql.count("sum(") == sums
    assert table == cluster.ask(sql, plan_class="e")[0]
