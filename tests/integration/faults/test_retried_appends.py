"""Every row is stored once although servers die, responses are lost or ingest is killed."""

import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path

import fork_server
import pytest
from deployment import Deployment, node
from gateway import PIECE_BYTES, Gateway
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

from alder.client import Connection, Error, connect


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """A cluster whose target names the aggregators ``a`` and ``b``."""
    root = tmp_path_factory.mktemp("cluster")
    roles = {"log": "controller", "leaf": "leaf", "tailer": "tailer"}
    roles |= {"a": "aggregator", "b": "aggregator"}
    at = {name: f"127.0.0.1:{free_port()}" for name in roles}
    nodes = {name: node(root, role, name, at[name], at["log"], {}) for name, role in roles.items()}
    deployment = Deployment(f"{at['a']},{at['b']}", nodes)
    try:
        deployment.start()
        yield deployment
    finally:
        deployment.stop()


def create(connection: Connection, name: str) -> None:
    eventually(lambda: connection.create_collection(name, log_partitions=3), "a collection", Error)


def in_log(connection: Connection, name: str) -> int:
    ends = eventually(lambda: connection.log_end(name), "the end of the log", Error)
    return sum(ends.positions[name].offsets.values())


def assert_each_once(connection: Connection, name: str, rows: int) -> None:
    def counts() -> object:
        sql = f"SELECT count(*), count(DISTINCT n), max(n) + 1 FROM {name}"
        return connection.execute(sql, min_positions=connection.log_end(name)).fetchone()

    assert eventually(counts, "an answer", Error) == (rows, rows, rows)


def filtered(monkeypatch: pytest.MonkeyPatch, passes: Callable[[str, bytes], bool]) -> None:
    """Makes gateways forward data only if ``passes(sender_address, data)`` is true."""

    def forward(source: socket.socket, sink: socket.socket) -> None:
        try:
            sender = "{}:{}".format(*source.getpeername())
            while data := source.recv(PIECE_BYTES):
                if passes(sender, data):
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)
        except OSError:
            return

    monkeypatch.setattr("gateway._forward", forward)


def test_an_append_whose_response_is_lost(
    servers: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = servers.target.split(",")
    is_deaf = threading.Event()
    filtered(monkeypatch, lambda sender, _: sender != a or not is_deaf.is_set())
    with (
        ThreadPoolExecutor(1) as threads,
        closing(Gateway(a)) as gateway,
        connect(f"{gateway.address},{b}") as connection,
        servers.connect() as direct,
    ):
        gateway.open()
        create(direct, "lost")
        first = connection.append("lost", [{"n": 0}], partition=0)
        is_deaf.set()
        second = threads.submit(connection.append, "lost", [{"n": 1}, {"n": 2}], partition=1)
        eventually(lambda: in_log(direct, "lost") == 3, "the first try")
        gateway.cut()
        assert (str(first), str(second.result())) == ("lost=log/0:1", "lost=log/1:2")
        assert_each_once(connection, "lost", 3)


def test_a_recreated_collection_accepts_the_same_append_again(servers: Deployment) -> None:
    with servers.connect() as connection:
        for _ in range(2):
            create(connection, "again")
            connection.append("again", [{"n": 0}])
            assert in_log(connection, "again") == 1
            connection.drop_collection("again")


def test_an_ingest_that_is_killed_partway_through_its_files(
    servers: Deployment, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = [tmp_path / f"{number}.jsonl" for number in range(3)]
    for number, file in enumerate(files):
        file.write_text("".join(f'{{"n":{n}}}\n' for n in range(number, 90_000, 3)))
    sizes: list[int] = []
    # The command gets stuck in its second file.
    filtered(monkeypatch, lambda _, data: sizes.append(len(data)) or sum(sizes) < 700_000)
    arguments = ["ingest", "files", *map(str, files)]
    with closing(Gateway(servers.target.split(",")[0])) as gateway, servers.connect() as connection:
        gateway.open()
        create(connection, "files")
        command = [*fork_server.alder(), *arguments, "--server", gateway.address]
        with subprocess.Popen(command) as process:
            try:
                eventually(lambda: in_log(connection, "files") > 30_000, "the second file")
            finally:
                process.kill()
        servers.restart("log")
        assert in_log(connection, "files") == 40_000
        resumed = servers.alder(*arguments)
        assert "1.jsonl: resuming after 10,000 events" in resumed.stderr
        assert_each_once(connection, "files", 90_000)
        assert servers.alder(*arguments).stderr.startswith("90,000 events")
        assert in_log(connection, "files") == 180_000


def test_servers_that_are_killed_during_appends(
    servers: Deployment, pytestconfig: pytest.Config
) -> None:
    numbers, ended, acknowledged = count(), threading.Event(), []

    def small() -> None:
        while not ended.wait(0.01):
            documents = [{"n": next(numbers)} for _ in range(5)]
            acknowledged.append(connection.append("kills", documents, timeout_s=WAIT_S_MAX))

    def endless() -> Iterator[dict[str, object]]:
        while not ended.wait(0.05):
            yield {"n": next(numbers), "text": " " * 200_000}

    def go_on() -> None:
        goal = len(acknowledged) + 150
        eventually(lambda: len(acknowledged) > goal or any(w.done() for w in writers), "appends")

    with servers.connect() as connection, ThreadPoolExecutor(5) as threads:
        create(connection, "kills")
        writers = [threads.submit(small) for _ in range(4)]
        writers.append(threads.submit(connection.append, "kills", endless(), timeout_s=3_600))
        try:
            for name in ["a", "b", "log"] * (10 if pytestconfig.getoption("--long") else 1):
                go_on()
                servers.processes[name].kill()
                if name == "a":
                    go_on()
                    assert connection.execute("SELECT 1").fetchall() == [(1,)]
                servers.processes[name].start()
            go_on()
        finally:
            ended.set()
        for writer in writers:
            writer.result()
        assert_each_once(connection, "kills", next(numbers))
