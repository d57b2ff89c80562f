"""A fragment carries the time zone if it may depend on it. Model leaves ignore that field."""

from contextlib import closing

import pytest
from aggregator_model import Cluster

from aggregator.functions.engine_functions import engine_functions
from aggregator.reads.fragments import may_depend_on_zone
from aggregator.statement.security import CLOCK
from alder.v1 import leaf_pb2


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"c": [{"s": 0, "k": "a"}, {"s": 3600, "k": "a"}]})) as made:
        yield made


def test_a_fragment_without_times_is_the_same_in_every_zone(cluster):
    sql, sent = "SELECT k, hour(to_timestamp(max(s))) FROM c GROUP BY k", []
    for zone, hour in ("UTC", 1), ("Asia/Tokyo", 10):
        assert cluster.rows(sql, time_zone=zone) == [("a", hour)]
        sent.append(cluster.leaves["c-leaf-0"].requests[-1].fragment)
    assert sent[0] == sent[1]


def test_every_function_that_creates_a_zoned_value_is_recognized():
    def is_zoned(sql_type):
        return "ZONE" in (sql_type or "") or "TZ" in (sql_type or "")

    creating = {
        one.name
        for one in engine_functions()
        if is_zoned(one.result) and not any(map(is_zoned, one.parameters))
    }
    assert "to_timestamp" in creating
    missed = {one for one in creating if not may_depend_on_zone(leaf_pb2.Fragment(sql=one))}
    assert missed <= CLOCK.keys(), "only the clock is replaced before a fragment is built"


def test_planning_and_the_final_step_return_to_utc(cluster):
    noon = "epoch(TIMESTAMPTZ '1970-01-01 12:00')::BIGINT"
    sql = f"SELECT {noon}, count(*) FROM c WHERE s < {noon} - 39000"
    for number, (zone, expected) in enumerate([("Asia/Tokyo", (10800, 0)), ("", (43200, 2))] * 2):
        assert cluster.rows(f"{sql} LIMIT {number + 1}", time_zone=zone) == [expected]
