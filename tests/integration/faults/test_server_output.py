"""The log lines of a cluster's nodes, and the errors that users get, during failures."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest
from deployment import Deployment, cluster
from waiting import eventually

from alder.cli.commands.rebuild import building
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, query_pb2

ROWS = 2_000
COUNT = "SELECT count(*) FROM events"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    root = tmp_path_factory.mktemp("output")
    made = cluster(root, {}, leaves=1, tailers=1, controller_settings={"lease_s": 3})
    for process in made.processes.values():
        process.arguments += ["--log-format", "json"]
    made.processes["leaf-0"].arguments += ["--log-level", "debug"]
    try:
        made.start()
        with made.connect() as connection:
            connection.create_collection("events")
            token = connection.append("events", [{"n": n} for n in range(ROWS)])
            assert connection.execute(COUNT, min_positions=token).fetchall() == [(ROWS,)]
        yield made
    finally:
        made.stop()
    for name in made.processes:
        assert [line for line in lines(made, name) if "traceback" in line] == []
        assert lines(made, name)[-1]["message"] == "stopped"


def lines(nodes: Deployment, name: str, having: str = "") -> list[dict]:
    whole = nodes.processes[name].log_path.read_text().split("\n")[:-1]
    return [json.loads(line) for line in whole if having in line]


def failure(nodes: Deployment, sql: str, timeout_s: float = 60, query_id: str = "") -> AlderError:
    with nodes.connect() as connection, pytest.raises(AlderError) as raised:
        connection.run(query_pb2.ExecuteRequest(sql=sql, query_id=query_id), timeout_s)
    return raised.value


@contextmanager
def hanging_leaf(nodes: Deployment) -> Iterator[None]:
    nodes.processes["leaf-0"].pause()
    try:
        yield
    finally:
        nodes.processes["leaf-0"].resume()
    with nodes.connect() as connection:
        eventually(lambda: connection.execute(COUNT).fetchall(), "an answer", AlderError)


def test_the_id_of_a_query_goes_from_the_client_to_the_leaf(nodes: Deployment) -> None:
    error = failure(nodes, "SELECT sum(('x' || n)::INT) FROM events", query_id="report-7")
    assert error.metadata["query_id"] == "report-7"
    [line] = lines(nodes, "leaf-0", "report-7")
    assert (line["query_id"], line["level"], line["node"]) == ("report-7", "DEBUG", "leaf-0")
    assert lines(nodes, "aggregator", "report-7") == [], "a user's mistake is no event"
    assert failure(nodes, COUNT, query_id="a\nb").reason is Reason.INVALID_ARGUMENT


def test_a_query_past_its_deadline_logs_one_line(nodes: Deployment) -> None:
    sql = "SELECT sum(a.n * b.n + c.n * d.n) FROM events a, events b, events c, events d"
    assert failure(nodes, sql, 2, "endless").reason is Reason.DEADLINE
    [line] = eventually(lambda: lines(nodes, "aggregator", "endless"), "its line")
    assert line["sql"] == sql


def test_a_leaf_that_hangs_is_named_in_the_error(nodes: Deployment) -> None:
    def named() -> AlderError | None:
        """On a busy machine the client may give up before the error has reached it."""
        error = failure(nodes, COUNT, 2)
        return error if "the leaf is unresponsive or overloaded" in error.message else None

    with nodes.connect() as connection:
        connection.rebuild("events", catalog_pb2.REBUILD_STEP_BEGIN)
        with hanging_leaf(nodes):
            error = eventually(named, "an error of the aggregator")
            rebuild = building(connection, "events", None)
            assert next(rebuild).startswith("waiting for leaf-0: no answer")
            eventually(lambda: lines(nodes, "controller", "node leaf-0 is down"), "its lease's end")
        list(rebuild)
        assert connection.execute(COUNT).fetchall() == [(ROWS,)]
    assert error.message.startswith("leaf leaf-0 (")
    assert "longer timeout" not in error.message
    [line] = lines(nodes, "aggregator", error.metadata["query_id"])
    assert (line["level"], line["reason"]) == ("WARNING", "DEADLINE")
    eventually(lambda: lines(nodes, "controller", "node leaf-0 is back"), "its return")


def test_a_controller_outage_logs_two_lines(nodes: Deployment) -> None:
    def outage(name: str, start: int = 0) -> list[dict]:
        return lines(nodes, name, "membership")[start:]

    def has_recovered(name: str, start: int) -> bool:
        return any("the catalog works again" in line["message"] for line in outage(name, start))

    # A leaf that hung in an earlier test may have lost its connection too, and logged that.
    eventually(lambda: len(lines(nodes, "leaf-0", "following the catalog")) % 2 == 0, "its return")
    earlier = {name: len(outage(name)) for name in ("leaf-0", "tailer-0", "aggregator")}
    nodes.restart("controller")
    for name, start in earlier.items():
        eventually(partial(has_recovered, name, start), "its return")
        logged = [line["message"] for line in outage(name, start)]
        lost, _ = [message for message in logged if "following the catalog" in message]
        assert "the controller can't be reached" in lost
        assert [message for message in logged if "reached" in message] == [lost]
