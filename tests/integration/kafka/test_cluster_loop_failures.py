"""The loops of a cluster with a Kafka log survive an error, and status names each node."""

import secrets
from pathlib import Path

import failing_loops
from catalog_stores import Etcd
from elections import shared_cluster
from failing_loops import NEED_CLUSTER, NEED_KAFKA, recovered
from jvm import free_port
from waiting import eventually

from alder.client import Error


def test_every_kind_of_node_restarts_its_loops_and_reports_them(tmp_path, kafka, catalog_stores):
    etcd = Etcd(tmp_path / "etcd", [free_port()])
    names = "controller", "leaf", "tailer", "aggregator"
    addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
    log = f"kafka://{kafka.bootstrap}/{secrets.token_hex(4)}"
    deployment = shared_cluster(tmp_path, addresses, f"{etcd.url}/catalog", log)
    for process in deployment.processes.values():
        process.program = failing_loops.PROGRAM
    for name in ("leaf", "aggregator"):
        deployment.processes[name].arguments += ["--query-processes", "1"]
    try:
        etcd.start()
        deployment.start()
        with deployment.connect() as connection:
            eventually(lambda: connection.create_collection("t"), "the collection", Error)
            token = connection.append("t", [{"n": 1}])
            assert connection.execute("SELECT n FROM t", min_positions=token).fetchall() == [(1,)]
            machines = connection.status().machines
        assert {one.node for one in machines if one.loop_failures} == set(names)
        paths = [one.log_path for one in deployment.processes.values()]
        expected = NEED_KAFKA | NEED_CLUSTER
        eventually(lambda: recovered("".join(map(Path.read_text, paths))) >= expected, "restarts")
    finally:
        for process in deployment.processes.values():
            process.kill()
        etcd.kill()
