"""No result is wrong while hosts are cut off and reconnected during appends and queries.

The test runs this file as a script in an isolated network. With ``--long`` each kind of host is cut
off alone and together with each other kind; ``-s`` prints the recovery times.
"""

import itertools
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import volume
from catalog_stores import SeaweedFS
from checked_load import PARTITIONS, QUESTIONS, CheckedLoad
from elections import ask_cluster, leader_among, shared_cluster
from hosts import HUB, ISOLATED, Network
from jvm import ToolsMissing
from kafka_broker import Broker, prepared_kafka
from waiting import eventually

from alder.catalog.positions import PositionVector
from alder.client import Error
from alder.v1 import cluster_pb2

KINDS = ("leaf", "leader", "tailer", "store")
BOTH_REPLICAS = "leaf+twin"
SHORT = ("leaf+leader", "tailer+store", BOTH_REPLICAS)
LONG = (*KINDS, *map("+".join, itertools.combinations(KINDS, 2)), BOTH_REPLICAS)
COUNTS = {"controller": 2, "leaf": 3, "tailer": 2}
NODES = (*(f"{role}-{n}" for role, count in COUNTS.items() for n in range(count)), "aggregator")
STRICT, TOLERANT = 0, 1


def test_no_wrong_result_while_hosts_are_cut_off(request, tmp_path, catalog_stores):
    try:
        prepared_kafka()
        bridge = [*ISOLATED, "ip", "link", "add", "type", "bridge"]
        subprocess.run(bridge, check=True, capture_output=True)
    except (ToolsMissing, OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"PARTITION TESTS SKIPPED: they need Kafka, ip and user namespaces: {error}")
    cases = LONG if request.config.getoption("--long") else SHORT
    environment = {key: text for key, text in os.environ.items() if "proxy" not in key.lower()}
    environment["PYTHONPATH"] = os.pathsep.join(sys.path)
    script = [sys.executable, "-u", __file__, str(tmp_path), *cases]
    subprocess.run([*ISOLATED, *script], env=environment, check=True)


class Cluster:
    """Each node and the object store have their own host. Kafka and the clients are on the hub."""

    def __init__(self, root: Path) -> None:
        self.network = Network([*NODES, "store"])
        hosts = self.network.addresses
        self.addresses = {name: f"{hosts[name]}:7700" for name in NODES}
        store = SeaweedFS(root / "store", host=hosts["store"])
        broker = Broker(root / "kafka", host=hosts[HUB])
        os.environ.update(store.environment)
        self._start({"store": store, HUB: broker})
        log = f"kafka://{broker.bootstrap}/alder"
        deployment = shared_cluster(root, self.addresses, f"{store.url}/catalog", log)
        self._start(deployment.processes)
        self.connection = deployment.connect()
        self.load = CheckedLoad(deployment.target, policies=(None, "COVERAGE >= 0.1"), timeout_s=5)
        self.views: set[str] = set()
        self._wait_until_whole()
        self.load.create(shards=3, replicas=2)
        (events,) = eventually(self.connection.collections, "the collection", Error)
        self.leaf, self.twin = events.shards[0].leaves

    def go_through(self, case: str) -> None:
        leader = eventually(lambda: leader_among(self.addresses), "a leader")
        hosts = {"leaf": self.leaf, "twin": self.twin, "leader": leader, "tailer": "tailer-0"}
        failed, cut_s = len(self.load.failures), time.monotonic()
        with self.network.cut_off([hosts.get(kind, kind) for kind in case.split("+")]):
            if case == BOTH_REPLICAS:
                self._wait_for_answers(TOLERANT, flagged=True)
                eventually(lambda: len(self.load.failures) > failed, "a strict question's failure")
            elif "store" in case:
                eventually(lambda: not leader_among(self.addresses), "the end of the term")
                with pytest.raises(Error):
                    self.connection.create_collection("refused", timeout_s=2)
                self._wait_for_answers(STRICT)
            else:
                self._wait_until_all_works()
        healed_s = time.monotonic()
        self._wait_until_whole()
        self._wait_until_all_works()
        print(
            f"{case}: went on after {healed_s - cut_s:.1f} s,",
            f"whole {time.monotonic() - healed_s:.1f} s after healing,",
            f"{len(self.load.failures) - failed} questions failed",
        )

    def check(self) -> None:
        self.load.check()
        known = eventually(lambda: self.connection.execute("SHOW VIEWS").fetchall(), "views", Error)
        assert {row[0] for row in known} == self.views
        print(self.load.summary())

    def _start(self, servers) -> None:
        def start(host: str) -> None:
            with self.network.on(host):
                servers[host].start()

        with ThreadPoolExecutor(2) as threads:
            list(threads.map(start, servers))

    def _wait_until_all_works(self) -> None:
        """Waits until the catalog accepts a change and complete results include new events."""
        view = f"view_{len(self.views)}"
        create = f"CREATE OR REPLACE VIEW {view} AS SELECT n FROM events"
        eventually(lambda: self.connection.execute(create), "a change of the catalog", Error)
        self.views.add(view)
        for _ in range(PARTITIONS + 1):
            before = self.load.acknowledged
            eventually(lambda before=before: self.load.acknowledged > before, "an append")
        self.load.wait_for_all()
        self._wait_for_answers(STRICT)
        self._wait_for_answers(TOLERANT)

    def _wait_for_answers(self, client: int, flagged: bool = False) -> None:
        first = len(self.load.answers)

        def count() -> int:
            answers = self.load.answers[first:]
            return sum((one.client, one.flagged) == (client, flagged) for one in answers)

        eventually(lambda: count() > len(QUESTIONS), f"answers for client {client}")

    def _describe(self) -> cluster_pb2.DescribeClusterResponse:
        request = cluster_pb2.DescribeClusterRequest()
        return ask_cluster(self.load.target, "describe_cluster", request)

    def _wait_until_whole(self) -> None:
        """Waits until all nodes are live and every replica has reached the newest position."""

        def replicas(now):
            return [one for leaf in now.leaves.values() for one in leaf.replicas]

        wanted = [PositionVector.from_proto(one.positions) for one in replicas(self._describe())]

        def is_whole() -> bool:
            now = self._describe()
            reached = [PositionVector.from_proto(one.positions) for one in replicas(now)]
            return (
                sum(node.live for node in now.catalog.nodes) == len(NODES) - COUNTS["controller"]
                and len(now.leaves) == COUNTS["leaf"]
                and not now.problems
                and not any(one.incomplete for one in replicas(now))
                and all(one.reaches(other) for one in reached for other in wanted)
            )

        eventually(is_whole, "all nodes and replicas")


if __name__ == "__main__":
    volume.IS_LONG = tuple(sys.argv[2:]) == LONG
    cluster = Cluster(Path(sys.argv[1]))
    with cluster.load:
        for case in sys.argv[2:]:
            cluster.go_through(case)
    cluster.check()
