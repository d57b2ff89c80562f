"""Nodes that reach only some of the others.

The test runs this file as a script in an isolated network.
"""

import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest
from deployment import Deployment, node
from hosts import HUB, ISOLATED, Network
from waiting import eventually

import alder

TAILERS = "tailer-0", "tailer-1"
PARTITIONS = 4
TOTAL = "SELECT (SELECT count(*) FROM a) + (SELECT count(*) FROM b)"


def test_a_tailer_that_reaches_no_leaf_gives_up_its_partitions(tmp_path):
    run_isolated(cut_off_tailer, tmp_path)


def test_an_aggregator_that_reaches_no_controller_divides_no_commit(tmp_path):
    run_isolated(cut_off_aggregator, tmp_path)


def test_a_leaf_that_reaches_no_controller_takes_no_part_of_a_commit(tmp_path):
    run_isolated(cut_off_leaf_and_aggregator, tmp_path)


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


@contextmanager
def commit_unknown_to(root: Path, *hosts: str):
    """Commits to a and b while the hosts are cut off from the controller. b indexes nothing."""
    network = Network(["controller", "leaf", *TAILERS, "far"])
    address = f"{network.addresses['far']}:7700"
    deployment = start(root, network, ("aggregator", "far", "far", address))
    near, far = deployment.connect(), alder.connect(address)
    for name in "ab":
        near.create_collection(name)
        position = near.append(name, [{"n": 1}])
        eventually(
            partial(far.execute, f"SELECT n FROM {name}", min_positions=position), name, alder.Error
        )
    assert deployment.alder("source", "b", "pause").returncode == 0
    assert far.execute(TOTAL).fetchall() == [(2,)]

    with ExitStack() as cuts:
        for host in hosts:
            cuts.enter_context(network.cut_between(host, "controller"))
            cuts.enter_context(network.cut_between("controller", host))
            # Tailers push to a leaf until its lease ends, so the commit must not wait for "far".
            eventually(partial(is_down, root, "far"), "the end of the lease")
        with near.transaction():
            for name in "ab":
                near.append(name, [{"n": 2}, {"n": 3}])
        yield deployment, far
    assert deployment.alder("source", "b", "resume").returncode == 0
    eventually(lambda: far.execute(TOTAL).fetchall() == [(6,)], "the whole commit", alder.Error)


def is_down(root: Path, name: str) -> bool:
    return f"node {name} is down" in (root / "controller.log").read_text()


def cut_off_aggregator(root: Path) -> None:
    with commit_unknown_to(root, "far") as (deployment, far):
        near = deployment.connect()
        eventually(lambda: near.execute("SELECT count(*) FROM a").fetchall() == [(3,)], "one part")
        with pytest.raises(alder.Error, match="only the log knows"):
            far.execute(TOTAL, timeout_s=3)
        cursor = far.execute("SELECT count(*) FROM a")
        assert cursor.fetchall() == [(1,)]
        assert "the log can't be reached" in "".join(cursor.trailer.warnings)


def cut_off_leaf_and_aggregator(root: Path) -> None:
    with commit_unknown_to(root, "far", "leaf") as (_, far):
        eventually(partial(is_down, root, "leaf"), "the end of the pushes")
        assert far.execute(TOTAL).fetchall() == [(2,)]


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
