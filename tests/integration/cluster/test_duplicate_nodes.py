"""Two processes with one node_id, and a node that restarts at another address."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from deployment import Deployment, cluster, node
from jvm import free_port
from waiting import WAIT_S_MAX, eventually


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Deployment]:
    """A running cluster with one leaf. ``twin`` has the id of that leaf, and is not started."""
    made = cluster(tmp_path, {}, leaves=1, tailers=0)
    try:
        made.start()
        with made.connect() as connection:
            controller = connection.status().controllers[0].address
        (tmp_path / "twin").mkdir()
        listen = f"127.0.0.1:{free_port()}"
        made.processes["twin"] = node(tmp_path / "twin", "leaf", "leaf-0", listen, controller, {})
        yield made
    finally:
        for process in made.processes.values():
            process.kill()


def test_the_process_that_holds_an_id_keeps_it_and_the_other_one_stops(nodes: Deployment) -> None:
    first, twin = nodes.processes["leaf-0"], nodes.processes["twin"]
    with nodes.connect() as connection:

        def leaf():
            return connection.status().catalog.nodes["leaf-0"]

        before = eventually(leaf, "the leaf", KeyError)
        with pytest.raises(AssertionError, match="give each process its own node_id"):
            twin.start()
        assert (twin.process.poll(), leaf()) == (1, before)
        assert nodes.alder("status").stdout.startswith("leaf-0: duplicate: ")

        first.pause()
        twin.start()
        eventually(lambda: leaf().live and leaf().address != before.address, "the takeover")
        after = leaf()
        first.resume()
        assert (first.process.wait(WAIT_S_MAX), leaf()) == (1, after)
        assert "give each process its own node_id" in first.log_path.read_text()
