"""What an operator of `alder serve` sees: its errors, and a log that has only news."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from deployment import ManagedProcess, standalone
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

from alder.client import connect


def refusal(data: Path, *arguments: str) -> str:
    command = [sys.executable, "-m", "alder", "serve", "--data", str(data), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)
    assert done.returncode == 1
    [line] = done.stderr.splitlines()
    return line


@pytest.mark.slow
@pytest.mark.parametrize("address", ["127.0.0.1:80000", "17722"])
def test_a_wrong_address_is_refused_before_anything_is_written(address, tmp_path: Path) -> None:
    data = tmp_path / "data"
    assert f"can't listen on '{address}': write host:port" in refusal(data, "--listen", address)
    assert not data.exists()


@pytest.mark.slow
@pytest.mark.parametrize("options", ["127.0.0.1:{}", "127.0.0.1:0 --metrics-port {}"])
def test_a_taken_port_leaves_no_directory(options: str, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        said = refusal(tmp_path / "data", "--listen", *options.format(port).split())
    assert said.startswith(f"alder: can't listen on 127.0.0.1:{port}: the port is taken")
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
def test_a_server_beside_modules_with_the_names_of_its_tiers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("aggregator", "controller", "leaf", "tailer"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the module of the user')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)
    server = standalone(tmp_path, {"seal_rows": 1}, query_processes=1)
    process = server.processes["serve"]
    process.arguments += ["--log-format", "json", "--memory", "1GiB"]
    try:
        server.start()
        with server.connect() as connection:
            connection.create_collection("events")
            connection.append("events", [{"n": 1}])
            eventually(
                lambda: any(one.segments for one in connection.status().shards("events")),
                "a segment, which a worker process makes",
            )
        second = refusal(tmp_path / "data", "--listen", "127.0.0.1:0", "--log-format", "json")
    finally:
        assert process.stop() == 0
    assert str(tmp_path / "data") in json.loads(second)["message"]
    assert "memory budget: 1024 MiB" in process.log_path.read_text()
    lines = map(json.loads, process.log_path.read_text().splitlines())
    assert {line["process"] for line in lines} == {"main", "log", "applying", "query-1"}


def test_a_drop_and_an_orderly_stop_warn_of_nothing(tmp_path: Path) -> None:
    target, log = f"127.0.0.1:{free_port()}", tmp_path / "log"
    arguments = ["serve", "--data", str(tmp_path / "data"), "--listen", target]
    server = ManagedProcess("serve", arguments, log, program=("-m", "alder"))
    try:
        server.start()
        with connect(target) as connection:
            connection.create_collection("events")
            token = connection.append("events", [{"n": 1}])
            assert connection.execute(
                "SELECT count(*) FROM events", min_positions=token
            ).fetchall() == [(1,)]
            connection.drop_collection("events")
        eventually(lambda: "no longer places here" in log.read_text(), "the removed shard")
    finally:
        assert server.stop() == 0
    lines = log.read_text().splitlines()
    assert [line for line in lines if " INFO " not in line or "closed" in line] == []
