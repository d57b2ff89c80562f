"""A tailer that reaches the controller but no leaf hands its partitions over.

The test runs this file as a script in an isolated network.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from deployment import Deployment, node
from hosts import HUB, ISOLATED, Network
from waiting import eventually

TAILERS = "tailer-0", "tailer-1"
PARTITIONS = 4


def test_a_tailer_that_reaches_no_leaf_gives_up_its_partitions(tmp_path):
    try:
        bridge = [*ISOLATED, "ip", "link", "add", "type", "bridge"]
        subprocess.run(bridge, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"PARTITION TESTS SKIPPED: they need ip and user namespaces: {error}")
    environment = {key: text for key, text in os.environ.items() if "proxy" not in key.lower()}
    environment["PYTHONPATH"] = os.pathsep.join(sys.path)
    script = [sys.executable, "-u", __file__, str(tmp_path)]
    subprocess.run([*ISOLATED, *script], env=environment, check=True)


def start(root: Path, network: Network) -> Deployment:
    hosts = network.addresses
    controller, deployment = f"{hosts[HUB]}:7700", Deployment(f"{hosts[HUB]}:7701")
    for role, name, host, listen in [
        ("controller", "controller", HUB, controller),
        ("leaf", "leaf", "leaf", f"{hosts['leaf']}:7700"),
        *(("tailer", name, name, f"{hosts[name]}:7700") for name in TAILERS),
        ("aggregator", "aggregator", HUB, deployment.target),
    ]:
        settings = {"slow_leaf_s": 1.0} if role == "tailer" else {}
        deployment.processes[name] = node(root, role, name, listen, controller, settings)
        with network.on(host):
            deployment.processes[name].start()
    return deployment


def main(root: Path) -> None:
    network = Network(["leaf", *TAILERS])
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


if __name__ == "__main__":
    main(Path(sys.argv[1]))
