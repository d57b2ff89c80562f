"""The commands of the gRPC guide, and its Go and Node examples through crashes of the server."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import conda_forge
import jvm
import pytest
from deployment import standalone
from listening_server import listening
from manual import ROOT, commands, terminal
from waiting import WAIT_S_MAX, eventually

from alder.defaults import DEFAULT_ADDRESS

EXAMPLES = Path("client/examples")
FIRST_ID = 2**60
EVENTS = 100_050


def from_conda_forge(package: str, version: str) -> Path:
    try:
        return conda_forge.installed(package, version)
    except jvm.ToolsMissing as error:
        pytest.skip(f"GRPC TESTS SKIPPED: there is no {package}: {error}. Install it.")


def test_the_grpcurl_commands_of_the_guide(tmp_path):
    programs = from_conda_forge("grpcurl", "1.9.3")
    with terminal(tmp_path) as shell:
        shell.run(f"PATH={programs}:$PATH")
        shell.run("alder serve --data data &")
        *finite, subscribe = (
            one.replace(DEFAULT_ADDRESS, shell.target) for one in commands("docs/connect/grpc.md")
        )
        for repeated in None, "2":
            _, _, appended, queried, progress, in_tokyo = (shell.run(one).stdout for one in finite)
            assert json.loads(appended).get("repeated") == repeated
            assert queried == '{"id":9007199254740993,"city":"Oslo"}\n'
            assert json.loads(progress)["next_sequence"] == "2"
            assert in_tokyo == '{"hour":9}\n'
        following = shell.run(f"{subscribe} &")
        eventually(lambda: '"snapshot": true' in following.stdout, "the first batch")
        first, _ = json.JSONDecoder().raw_decode(following.stdout)
        assert sorted(first["added"]) == [
            '{"city":"Lima","orders":1}',
            '{"city":"Oslo","orders":1}',
        ]
        refused = shell.run("""call Execute <<<'{"sql": "FROM missing"}'""", check=False)
        assert "NotFound" in refused.stderr
        assert '"reason": "UNKNOWN_COLLECTION"' in refused.stderr


def test_grpcurl_with_tls_and_an_access_token(tmp_path):
    grpcurl = from_conda_forge("grpcurl", "1.9.3") / "grpcurl"
    with listening(tmp_path, auth=True, tls=True, postgres=False, http=False) as server:

        def call(*options):
            command = [grpcurl, "-cacert", server.tls_files["tls_ca"], *options]
            command += ["-d", '{"sql": "SELECT 1 AS n"}', server.target, "alder.v1.Json/Execute"]
            return subprocess.run(command, capture_output=True, text=True, check=False)

        allowed = call("-H", f"authorization: Bearer {server.token}")
        assert json.loads(allowed.stdout)["rows"] == ['{"n":1}']
        assert "Unauthenticated" in call().stderr


def copy_example(language: str, root: Path) -> Path:
    """Building it must leave no files in the repository."""
    shutil.copytree(ROOT / "protos", root / "protos")
    return shutil.copytree(ROOT / EXAMPLES / language, root / EXAMPLES / language)


def go_example(root: Path) -> list[str]:
    if not shutil.which("go"):
        pytest.skip("GRPC TESTS SKIPPED: go is missing")
    folder = copy_example("go", root)
    environment = os.environ | {
        "PROTOC": f"{sys.executable} -m grpc_tools.protoc",
        "CGO_ENABLED": "0",
        # Without optimization, gRPC compiles much faster.
        "GOFLAGS": "-buildvcs=false '-gcflags=all=-N -l -dwarf=false'",
    }
    for command in ["go", "generate"], ["go", "build", "-o", "example"]:
        subprocess.run(command, cwd=folder, env=environment, check=True)
    return [str(folder / "example")]


def node_example(root: Path) -> list[str]:
    if not shutil.which("npm"):
        pytest.skip("JAVASCRIPT TESTS SKIPPED: npm is missing")
    folder = copy_example("node", root)
    install = ["npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(install, cwd=folder, check=True)
    return ["node", str(folder / "main.js")]


def test_the_examples_append_exactly_once_through_crashes(tmp_path):
    programs = {"go": go_example(tmp_path / "go"), "node": node_example(tmp_path / "node")}
    server = standalone(tmp_path, {})
    with ExitStack() as stack:
        stack.callback(server.stop)
        server.start()
        db = stack.enter_context(server.connect())
        db.create_collection("events")

        def start(name):
            errors = stack.enter_context((tmp_path / f"{name}.log").open("a"))
            command = [*programs[name], server.target, name, str(EVENTS)]
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        def stored(name):
            return db.producer("events", name).progress().documents

        def retries(name):
            return (tmp_path / f"{name}.log").read_text().count("retrying")

        def pause_after_progress(name):
            """So that the faster example can't finish while the test waits for the slower one."""
            before = stored(name)
            running[name].send_signal(signal.SIGCONT)
            eventually(lambda: stored(name) > before + 200, f"appends of {name}")
            running[name].send_signal(signal.SIGSTOP)

        def crash_server_during_appends():
            before = {name: retries(name) for name in programs}
            for process in running.values():
                process.send_signal(signal.SIGCONT)
            server.processes["serve"].kill()
            eventually(lambda: all(retries(one) > before[one] for one in before), "failed calls")
            for process in running.values():
                process.send_signal(signal.SIGSTOP)
            server.start()

        running = {}
        for name in programs:
            running[name] = start(name)
            pause_after_progress(name)
        for _ in range(2):
            crash_server_during_appends()
            for name in programs:
                pause_after_progress(name)
        for name in programs:
            running[name].kill()
            running[name].wait()
            assert stored(name) < EVENTS
            running[name] = start(name)
        for process in running.values():
            printed, _ = process.communicate(timeout=WAIT_S_MAX)
            assert process.returncode == 0
            assert json.loads(printed) == {"events": EVENTS, "last_id": FIRST_ID + EVENTS - 1}
        sql = "SELECT producer, count(*), count(DISTINCT id), min(id) FROM events GROUP BY ALL"
        assert sorted(db.execute(sql).fetchall()) == [
            (name, EVENTS, EVENTS, FIRST_ID) for name in programs
        ]
