"""Nodes that reach only some of the others.

The test runs this file as a script in an isolated network.
"""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from deployment import Deployment, node
from hosts import HUB, ISOLATED, Network
from waiting import eventually

import alder

TAILERS = "tailer-0", "tailer-1"
PARTITIONS = 4


def test_a_tailer_that_reaches_no_leaf_gives_up_its_partitions(tmp_path):
    run_isolated(cut_off_tailer, tmp_path)


def test_an_aggregator_that_reaches_no_controller_divides_no_commit(tmp_path):
    run_isolated(cut_off_aggregator, tmp_path)


def run_isolated(scenario, root):
    try:
        bridge = [*ISOLATED, "ip", "link", "add", "type", "bridge"]
        subprocess.run(bridge, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"PARTITION TESTS SKIPPED: they need ip and user namespaces: {error}")
    environment = {key: text for key, text in os.environ.items() if "proxy" not in key.lower()}
    environment["PYTHONPATH"] = os.pathsep.join(sys.path)
    script = [sys.executable, "-u", __file__, scenario.__name__, str(root)]
    subprocess.run([*ISOLATED, *script], env=environment, check=True)


def start(root: Path, network: Network, *others: tuple[str, str, str, str]) -> Deployment:
    hosts = network.addresses
    controller, deployment = f"{hosts['controller']}:7700", Deployment(f"{hosts[HUB]}:7701")
    for role, name, host, listen in [
        ("controller", "controller", "controller", controller),
        ("leaf", "leaf", "leaf", f"{hosts['leaf']}:7700"),
        *(("tailer", name, name, f"{hosts[name]}:7700") for name in TAILERS),
        ("aggregator", "aggregator", HUB, deployment.target),
        *others,
    ]:
        settings = {"slow_leaf_s": 1.0} if role == "tailer" else {}
        deployment.processes[name] = node(root, role, name, listen, controller, settings)
        with network.on(host):
            deployment.processes[name].start()
    return deployment


def cut_off_tailer(root: Path) -> None:
    network = Network(["controller", "leaf", *TAILERS])
    connection = start(root, network).connect()
    connection.create_collection("events", log_partitions=PARTITIONS)

    def append() -> None:
        for partition in range(PARTITIONS):
            connection.append("events", [{"n": 1}], partition=partition)

    def read() -> tuple[int, tuple[str, ...]]:
        cursor = connection.execute("SELECT count(*) FROM events")
        return cursor.fetchall()[0][0] // PARTITIONS, cursor.trailer.warnings

    def live() -> set[str]:
        return {one.node_id for one in connection.cluster.nodes() if one.live} & set(TAILERS)

    append()
    eventually(lambda: read() == (1, ()), "the first rows")
    with network.cut_between("tailer-0", "leaf"):
        append()
        eventually(lambda: read() == (2, ()), "rows from the other tailer")
        assert live() == {"tailer-1"}
        assert "reaches no leaf" in str(connection.cluster.describe().problems)
        with network.cut_between("tailer-1", "leaf"):
            append()
            eventually(lambda: live() == set(TAILERS), "both tailers, since neither is better")

            def is_flagged() -> bool:
                assert live() == set(TAILERS)
                rounds, warnings = read()
                assert rounds == 2
                return "s behind the log" in "".join(warnings)

            eventually(is_flagged, "a warning")
        eventually(lambda: read() == (3, ()), "the rows, and the end of the warning")
    eventually(lambda: live() == set(TAILERS), "the return of the tailer")
    append()
    eventually(lambda: read() == (4, ()), "rows from both tailers")


def cut_off_aggregator(root: Path) -> None:
    network = Network(["controller", "leaf", *TAILERS, "far"])
    address = f"{network.addresses['far']}:7700"
    deployment = start(root, network, ("aggregator", "far", "far", address))
    near, far = deployment.connect(), alder.connect(address)
    total = "SELECT (SELECT count(*) FROM a) + (SELECT count(*) FROM b)"
    for name in "ab":
        near.create_collection(name)
        position = near.append(name, [{"n": 1}])
        eventually(
            partial(far.execute, f"SELECT n FROM {name}", min_positions=position), name, alder.Error
        )
    assert deployment.alder("source", "b", "pause").returncode == 0
    assert far.execute(total).fetchall() == [(2,)]

    with network.cut_between("far", "controller"):
        with near.transaction():
            for name in "ab":
                near.append(name, [{"n": 2}, {"n": 3}])
        eventually(lambda: near.execute("SELECT count(*) FROM a").fetchall() == [(3,)], "one part")
        with pytest.raises(alder.Error, match="only the log knows"):
            far.execute(total, timeout_s=3)
        cursor = far.execute("SELECT count(*) FROM a")
        assert cursor.fetchall() == [(1,)]
        assert "the log can't be reached" in "".join(cursor.trailer.warnings)
    assert deployment.alder("source", "b", "resume").returncode == 0
    eventually(lambda: far.execute(total).fetchall() == [(6,)], "the whole commit", alder.Error)


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
