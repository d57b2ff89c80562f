"""Approximate aggregates run on the leaves, which send one sketch for each group."""

import random
from collections import Counter
from collections.abc import Iterator

import pytest
from aggregator_model import Cluster

from alder.errors import AlderError

_RANDOM = random.Random(2)
ROWS = [
    {"g": n % 2, "n": _RANDOM.randrange(10_000), "rank": -int(_RANDOM.paretovariate(0.7))}
    for n in range(1500)
]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster({"c": ROWS}, shards=3, leaves=3)
    yield made
    made.close()


def test_quantiles_of_one_value_are_merged_from_one_digest(cluster: Cluster) -> None:
    table, trailer = cluster.ask(
        "select g, approx_quantile(n, 0.5), approx_quantile(n, [0.1, 0.99]), "
        "approx_quantile(n, 0.5) filter (n < 1000) from c group by g"
    )
    assert (trailer.plan_class, trailer.references[0].rows) == ("a", 2 * 3)
    assert cluster.leaves["c-leaf-0"].requests[-1].fragment.sql.count("approx_quantile") == 2
    for group, median, ends, low in zip(*table.to_pydict().values(), strict=True):
        values = sorted(row["n"] for row in ROWS if row["g"] == group)
        for found, share in zip([median, *ends], [0.5, 0.1, 0.99], strict=True):
            assert found == pytest.approx(values[int(share * len(values))], abs=100)
        assert low == pytest.approx(500, abs=150)


@pytest.mark.parametrize("value", ["rank", "'é' || rank"])
def test_frequent_values_are_merged(cluster: Cluster, value: str) -> None:
    table, trailer = cluster.ask(f"select approx_top_k({value}, 3) from c")
    assert (trailer.plan_class, trailer.references[0].rows) == ("a", 3)
    frequent = [one for one, _ in Counter(row["rank"] for row in ROWS).most_common(3)]
    assert [int(str(one).lstrip("é")) for one in table[0][0].as_py()] == frequent


@pytest.mark.parametrize(
    "sql",
    [
        "select approx_quantile(n, 0.5), approx_top_k(n, 2) from c where n < 0",
        "select approx_quantile(_time, 1), approx_quantile((n / 8)::decimal(9, 2), 0) from c",
        "select approx_quantile(g::float, 1), approx_quantile(distinct g, 1) from c",
        "select g, approx_quantile(g, 1 - 0.75), count(distinct n) from c group by rollup (g)",
    ],
)
def test_sketches_have_the_types_and_extremes_of_the_gathered_plan(
    cluster: Cluster, sql: str
) -> None:
    sql += " order by all"
    assert cluster.ask(sql)[0].equals(cluster.ask(sql, "e")[0], check_metadata=True)


def test_a_quantile_out_of_range_is_refused(cluster: Cluster) -> None:
    with pytest.raises(AlderError, match="range"):
        cluster.rows("select approx_quantile(n, 2) from c")
