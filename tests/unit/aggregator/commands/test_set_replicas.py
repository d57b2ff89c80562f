"""ALTER COLLECTION, and the controller's problems in the status response."""

import random
from functools import partial

import pytest
from aggregator_model import Cluster

from aggregator.commands.registry import command_of
from aggregator.commands.replicas import SetReplicas
from aggregator.service import Aggregator
from alder.errors import AlderError, Reason, Unreachable
from alder.v1 import cluster_pb2, query_pb2


class Placement:
    def __init__(self) -> None:
        self.asked = []
        self.away = False

    async def set_replicas(self, request, timeout_s):
        self.asked.append((request.collection, request.replicas))
        return cluster_pb2.ClusterChanged(revision=1)

    async def describe_cluster(self, request, timeout_s):
        if self.away:
            raise Unreachable(Reason.UNAVAILABLE, "connection refused")
        return cluster_pb2.DescribeClusterResponse(problems=[{"part": "shard 0"}])


def test_the_controller_receives_the_count_and_reports_problems(monkeypatch) -> None:
    placement = Placement()
    monkeypatch.setattr("aggregator_model.Aggregator", partial(Aggregator, cluster=placement))
    cluster = Cluster({"ev": [{"n": 1}]})
    assert cluster.rows("alter collection EV set replicas 2;") == placement.asked == [("ev", 2)]
    for placement.away, parts in (False, ["shard 0"]), (True, []):
        status = cluster.run(cluster.aggregator.status(query_pb2.StatusRequest()))
        assert [one.part for one in status.problems] == parts
    cluster.close()


def test_the_replica_count_must_be_one_positive_integer() -> None:
    rng = random.Random(1)
    words = ["3", "=", "0", "-1", "1.5", "'2'", "two", "9" * 30, "٣", "("]
    for _ in range(500):
        rest = rng.choices(words, k=rng.randrange(4))
        sql = f'ALTER COLLECTION "a b" SET REPLICAS {" ".join(rest)}'
        if rest in (["3"], ["=", "3"]):
            assert command_of(sql) == SetReplicas("a b", 3)
        else:
            with pytest.raises(AlderError, match="write ALTER COLLECTION NAME SET REPLICAS N"):
                command_of(sql)
