"""Pre-aggregation over several leaves: what they are sent, what they return, and the estimates."""

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pytest
from aggregator_model import Cluster

from aggregator.gather.preaggregated import estimate_groups
from aggregator.reads.plan import ValueCounts
from aggregator.reads.value_counts import keep_near_quantiles

FORCED = {"join_strategy": "preaggregate"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    events = [{"n": n, "k": n % 5, "ms": n * n % 11 if n % 13 else None} for n in range(600)]
    made = Cluster({"events": events, "kinds": [{"k": n % 4, "team": n % 3} for n in range(6)]})
    yield made
    made.close()


@pytest.mark.parametrize(
    ("sql", "groups"),
    [
        ("SELECT team, sum(n), count(*) FROM events JOIN kinds USING (k) GROUP BY 1", 5),
        ("SELECT k, quantile_cont(ms, [0.37, 0.9]), median(ms) FROM events GROUP BY 1", 5 * 7),
    ],
)
def test_each_leaf_sends_one_row_for_each_group(cluster: Cluster, sql: str, groups: int) -> None:
    _, trailer = cluster.ask(sql, **FORCED)
    assert groups < trailer.references[0].rows <= 2 * groups
    assert sorted(cluster.rows(sql, **FORCED)) == sorted(cluster.rows(sql, "e"))


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT team, sum(ms) FROM events JOIN kinds USING (k) WHERE n > {} GROUP BY 1",
        "SELECT k, quantile_disc(ms, 0.95) FROM events WHERE n > {} GROUP BY 1",
    ],
)
def test_other_bounds_share_the_plan_and_reach_the_kernels(cluster, sql, monkeypatch):
    cluster.rows(sql.format(100), **FORCED)
    monkeypatch.setattr("aggregator.planning.planner.Planner.plan", None)
    cluster.rows(sql.format(234), **FORCED)
    fragment = cluster.leaves["events-leaf-0"].requests[-1].fragment
    [term], [condition] = fragment.terms, fragment.aggregation.conditions
    assert (term.path, term.operator, term.values_json) == ("n", ">", ["234"])
    assert "234" in condition.value.sql


def test_few_counts_remain_and_keep_the_values_at_their_ranks() -> None:
    rng = np.random.default_rng(1)
    values, counts = rng.integers(0, 3000, 5000), rng.integers(1, 4, 5000)
    keys = rng.integers(0, 3, 5000)
    table = pa.table({"k": keys, "v": pa.array(values, mask=keys == 2), "n": counts})
    fewer = keep_near_quantiles(table, "n", ValueCounts(("k",), "v", (0, 0.3, 0.95))).to_pydict()
    assert len(fewer["k"]) < 40
    assert fewer["k"].count(2) == 1
    for key in (0, 1):
        kept = [(v, n) for k, v, n in zip(*fewer.values(), strict=True) if k == key]
        found = np.repeat(*zip(*kept, strict=True))
        expected = np.repeat(values[keys == key], counts[keys == key])
        assert len(found) == len(expected)
        for method in ("lower", "higher", "inverted_cdf"):
            quantiles = [
                np.quantile(one, [0, 0.3, 0.95], method=method) for one in (found, expected)
            ]
            assert np.array_equal(*quantiles)


@pytest.mark.parametrize(
    ("bucket_rows", "values", "low", "high"),
    [
        (0, 27_000, 24_000, 30_000),
        (0, 10**12, 9_000_000, 10_000_000),
        (30_000, 900, 290_000, 500_000),
        (100_000, 27_000, 2_600_000, 5_000_000),
    ],
)
def test_a_sample_does_not_hide_the_groups_of_later_time_buckets(bucket_rows, values, low, high):
    keys = [np.random.default_rng(2).integers(0, values, 1 << 16).astype(np.uint64)]
    if bucket_rows:
        keys.append(np.arange(1 << 16, dtype=np.uint64) // np.uint64(bucket_rows))
    assert low <= estimate_groups(keys, 10_000_000) <= high
