"""Generated joins return the same rows, whichever tables are estimated to be the smallest."""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest
import volume
from aggregator_model import Cluster
from join_statements import Statements, tables

from aggregator.gather.estimates import Estimates, guessed


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster(tables(), shards=2)
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(volume.size(8, 1000))))
def test_reductions_in_any_order_keep_the_result(
    cluster: Cluster, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    sql, rng = Statements(seed).statement(), random.Random(seed)

    async def at_random(_, read, stored, call):
        return replace(guessed(read, stored), rows=rng.random() * 10)

    monkeypatch.setattr(Estimates, "of", at_random)
    expected = sorted(map(repr, cluster.rows(sql, "e")))
    for _ in range(int(volume.size(2, 3))):
        assert sorted(map(repr, cluster.rows(sql, join_strategy="reduce"))) == expected, sql
