"""A hung process is reported and restarted, a slow one keeps its lease, and a stop always ends."""

import re
import signal
import time
from contextlib import contextmanager

import impatient
import psutil
import pytest
from deployment import cluster, has_ended, standalone
from waiting import eventually

from alder import Error


@contextmanager
def running(deployment, monkeypatch, restart_s=2, stop_s=60):
    monkeypatch.setenv("TEST_RESTART_S", str(restart_s))
    monkeypatch.setenv("TEST_STOP_S_MAX", str(stop_s))
    for process in deployment.processes.values():
        process.program = impatient.PROGRAM
    try:
        deployment.start()
        yield deployment
    finally:
        for process in deployment.processes.values():
            process.kill()


def child(server, name):
    return psutil.Process(int(re.findall(rf"{name} is process (\d+)", output(server))[-1]))


def output(server):
    return server.log_path.read_text()


def hangs(deployment):
    with deployment.connect() as connection:
        machines = connection.status(timeout_s=3).machines
    return {hang.process: hang.is_over for one in machines for hang in one.hangs}


def check_works(deployment, name):
    def counts():
        with deployment.connect() as connection:
            connection.execute(f"CREATE TABLE IF NOT EXISTS {name} (n BIGINT)")
            token = connection.append(name, [{"n": 1}])
            return connection.execute(f"SELECT max(n) FROM {name}", min_positions=token).fetchall()

    assert eventually(counts, "an append and a query", Error) == [(1,)]


def test_every_kind_of_child_is_reported_and_restarted(tmp_path, monkeypatch):
    deployment = standalone(tmp_path, {}, query_processes=1)
    (server := deployment.processes["serve"]).arguments += ["--tailer-processes", "1"]
    stalls = {
        "query-1": signal.SIGSTOP,
        "log": signal.SIGUSR1,
        "applying": signal.SIGUSR1,
        "tailer-1": signal.SIGSTOP,
    }
    server.fresh = True
    with running(deployment, monkeypatch):
        for number, (name, stall) in enumerate(stalls.items()):
            (hung := child(server, name)).send_signal(stall)
            eventually(lambda hung=hung: has_ended(hung), f"the end of {name}")
            check_works(deployment, f"t{number}")
            assert eventually(lambda: hangs(deployment), "the status", Error)[name]
        assert "the process tailer-1 hung for" in deployment.alder("status").stdout

        for worker in (workers := child(server, "applying").children()):
            worker.suspend()
        assert workers
        eventually(lambda: "worker" in hangs(deployment), "the report", Error)
        eventually(lambda: all(one.status() != psutil.STATUS_STOPPED for one in workers), "them")
        assert server.stop() == 0


def test_a_hang_is_reported_while_it_lasts_and_a_stop_still_ends(tmp_path, monkeypatch):
    deployment = standalone(tmp_path, {}, query_processes=1)
    (server := deployment.processes["serve"]).arguments += ["--tailer-processes", "1"]
    with running(deployment, monkeypatch, restart_s=600, stop_s=4):
        child(server, "tailer-1").send_signal(signal.SIGUSR1)
        eventually(lambda: hangs(deployment) == {"tailer-1": False}, "the report", Error)
        child(server, "query-1").suspend()
        child(server, "log").send_signal(signal.SIGUSR1)
        family = server.family()
        assert server.stop() == 1
        assert all(map(has_ended, family[1:]))
    assert "tailer-1 did not stop in time and was killed" in output(server)
    assert re.search("alder: log did not stop in time .* start it again", output(server))


def test_a_process_without_a_supervisor_restarts_itself(tmp_path, monkeypatch):
    deployment = cluster(tmp_path, {}, leaves=1, tailers=1)
    with running(deployment, monkeypatch):
        for name in ("controller", "tailer-0"):
            (node := deployment.processes[name]).process.send_signal(signal.SIGUSR1)
            eventually(lambda node=node: output(node).count("started, version") == 2, name)
            assert "Its event loop is at" in output(node)
        check_works(deployment, "t")
        assert hangs(deployment) == {"main": True}

        # A stop signal is not lost in a restart.
        (leaf := deployment.processes["leaf-0"]).process.send_signal(signal.SIGUSR1)
        assert leaf.stop() == 1


@pytest.mark.parametrize("stalled", ["applying", "log"])
def test_a_stall_of_several_leases_ends_none(tmp_path, stalled):
    deployment = standalone(tmp_path, {}, query_processes=1)
    config, server = tmp_path / "serve.toml", deployment.processes["serve"]
    config.write_text(config.read_text() + "[controller]\nlease_s = 0.2\n")
    try:
        deployment.start()
        (process := child(server, stalled)).suspend()
        time.sleep(2.5)  # Longer than the timeout of a cluster's heartbeat.
        process.resume()
        check_works(deployment, "t")
        assert not re.search("lease|is down", output(server).replace(str(tmp_path), ""))
    finally:
        assert deployment.stop() == {"serve": 0}
