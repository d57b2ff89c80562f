"""Every background loop survives an unexpected error, which is logged, counted and shown."""

import ast
import re
from urllib.request import Request, urlopen

import failing_loops
import pytest
from deployment import standalone
from failing_loops import (
    NEED_CLUSTER,
    NEED_KAFKA,
    calls,
    loop_names,
    name_of,
    recovered,
    server_modules,
)
from jvm import free_port
from waiting import eventually

from alder.client import connect

pytestmark = pytest.mark.smoke
TOKEN = "a token for the metrics port"
NOT_SUPERVISED = {
    # These end with one request, connection or command.
    "aggregator/gather/hedging.py: _hedge",
    "aggregator/gone_files/settler.py: _keep_claim",
    "aggregator/subscriptions/feeds.py: run",
    "alder_common/rpc/append_server.py: _read",
    "alder_common/rpc/append_socket.py: _serve",
    "alder_common/tasks/watchdog.py: _relieve",
    "alder_common/tasks/watchdog.py: _restart_for",
    "alder_server/gateways/http/connections.py: run",
    "alder_server/verify/log_hold.py: renew",
    # These pass each error on to whoever waits for the work.
    "alder_common/tasks/daemon_threads.py: _work",
    "alder_server/saving/turns.py: run",
    # This only waits until a client can be destroyed.
    "alder_common/kafka/client_lifetime.py: own",
    # This is a client of the server, and a restart would append its events again.
    "alder_server/serve/demo_stream.py: _feed",
}


def test_every_supervised_loop_runs_again_after_an_error(tmp_path, monkeypatch):
    deployment = standalone(tmp_path, {"sync_interval_s": 0.05}, query_processes=1)
    server, port, config = deployment.processes["serve"], free_port(), tmp_path / "serve.toml"
    (tmp_path / "token").write_text(TOKEN)
    config.write_text(
        f'storage = "{tmp_path}/storage"\n{config.read_text()}\n'
        f'[auth]\nmode = "required"\nmetrics_token_file = "{tmp_path}/token"\n'
        f'audit_file = "{tmp_path}/audit"\n'
        '[aggregator]\nwebhook_hosts = "http://127.0.0.1:9"\n'
    )
    server.program = failing_loops.PROGRAM
    server.arguments += ["--metrics-port", str(port), "--http-port", str(free_port())]
    (tmp_path / "files").mkdir()
    for name in ("static.jsonl", "followed.jsonl"):
        (tmp_path / "files" / name).write_text('{"n": 1}\n')
    deployment.start()
    try:
        secret = str(tmp_path / "data/node-secret")
        token = deployment.alder("token", "create", "a", "--role", "admin", "--secret-file", secret)
        monkeypatch.setenv("ALDER_TOKEN", token.stdout.strip())
        with connect(deployment.target) as connection:
            use_every_feature(connection, tmp_path / "files")
            expected = loop_names() - NEED_KAFKA - NEED_CLUSTER
            eventually(
                lambda: check_recovered(expected, server.log_path.read_text()),
                "the restart of every loop",
                AssertionError,
                wait_s_max=60,
            )
        shown = deployment.alder("status").stdout
        assert re.search(r"warning: .* loop '[^']+' failed .*KeyError: 'injected into", shown)
        assert re.search(r"warning: .* loop '[^']+' in query process 1 failed", shown)
        scrape = Request(f"http://127.0.0.1:{port}/", headers={"Authorization": f"Bearer {TOKEN}"})
        with urlopen(scrape) as response:
            [count] = re.findall(r"\nalder_loop_failures_total (.*)", response.read().decode())
        assert float(count) >= len(expected)
    finally:
        codes = deployment.stop()
    assert codes == {"serve": 0}
    errors = re.findall(r".* ERROR .*", server.log_path.read_text())
    assert [line for line in errors if "injected into" not in line] == []


def use_every_feature(connection, files):
    """Starts the loops that run only on demand, and checks that restarted loops still work."""

    def count(name):
        return connection.execute(f"SELECT count(*) FROM {name}").fetchall()[0][0]

    urls = [f"file://{files}/static.jsonl", f"file://{files}/followed.jsonl?follow=true"]
    connection.create_collection("files", shards=1, source_urls=urls)
    connection.create_collection("events", shards=1, log_partitions=1)
    connection.append("events", [{"n": 1}, {"n": 2}])
    eventually(lambda: (count("files"), count("events")) == (2, 2), "the rows")
    connection.change_sources("files", paused=True)
    connection.execute(
        "CREATE ALERT quiet WEBHOOK 'http://127.0.0.1:9/' AS SELECT n FROM events WHERE n > 9"
    ).fetchall()
    cluster = connection.cluster
    cluster.wait(cluster.submit(cluster.plan_split("events", 0)))
    assert len(cluster.shards("events")) == 2


def check_recovered(expected, log):
    assert expected - recovered(log) == set()
    return True


def test_no_loop_gets_a_task_or_thread_outside_the_supervisor():
    """Tasks of a task group are not listed, because their errors reach the group's owner."""
    found = set()
    for path, tree in server_modules().items():
        if path.startswith(
            (
                "alder_common/tasks/supervisor",
                "alder/cli/",
                "alder/client/",
                "alder_server/commands/",
            )
        ):
            continue
        loops = {
            function.name
            for function in ast.walk(tree)
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
            and any(isinstance(node, ast.While) for node in ast.walk(function))
        }
        for call in calls(tree, "create_task", "ensure_future", "Thread"):
            targets = [one.value for one in call.keywords if one.arg == "target"]
            for work in (*call.args, *targets):
                name = name_of(getattr(work, "func", work))
                is_loop = name in loops or name == "run" or "forever" in name
                if is_loop and ast.unparse(call.func) != "tasks.create_task":
                    found.add(f"{path}: {name}")
    assert not found - NOT_SUPERVISED, f"supervise these, or list them: {found - NOT_SUPERVISED}"
