"""Real processes with authentication and TLS, and one that is open to its network."""

import json
import ssl
import subprocess
import sys
from urllib.request import Request, urlopen

import psycopg
import pytest
from click.testing import CliRunner
from deployment import cluster
from jvm import free_port
from listening_server import listening
from manual import ROOT, commands, terminal
from waiting import WAIT_S_MAX, eventually

from alder.cli.main import cli
from alder.client import Error, JobState, connect
from alder.errors import Reason
from alder_server.commands.certs import write_certificates

OWN_NETWORK = ("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child")


def reason_of(call) -> Reason:
    with pytest.raises(Error) as refused:
        call()
    return refused.value.reason


@pytest.mark.smoke
def test_a_cluster_with_mutual_tls_appends_queries_moves_and_backs_up(
    tmp_path, monkeypatch, request
):
    def become(user: str) -> None:
        for name, file in {"CA": "ca.pem", "CERT": f"{user}.pem", "KEY": f"{user}.key"}.items():
            monkeypatch.setenv(f"ALDER_TLS_{name}", str(tmp_path / file))

    write_certificates(tmp_path, users=["admin", "ann"])
    tables = (ROOT / "docs/operate/tls.md").read_text().split("```toml\n")[1].split("```")[0]
    nodes = cluster(tmp_path, {}, leaves=2, tailers=1)
    request.addfinalizer(nodes.stop)
    for name in nodes.processes:
        with (tmp_path / f"{name}.toml").open("a") as file:
            file.write(tables.replace("/etc/alder", str(tmp_path)))
    nodes.start()
    become("admin")
    with terminal(tmp_path) as shell:
        [command] = commands("docs/operate/tls.md", "Mutual TLS in a cluster")
        shell.run(f"{command.replace('/etc/alder', str(tmp_path))} --server {nodes.target}")
    with nodes.connect() as admin:
        admin.access.grant("reader", "query", on="events")
        admin.access.assign("ann", "reader")
        eventually(lambda: len(admin.cluster.nodes()) == 4, "all nodes")
        admin.create_collection("events", shards=1)
        appended = admin.append("events", [{"n": n} for n in range(100)])
        total = "SELECT sum(n) FROM events"
        assert admin.execute(total, min_positions=appended).fetchall() == [(4950,)]
        (other,) = {"leaf-0", "leaf-1"} - set(admin.collections()[0].shards[0].leaves)
        move = admin.cluster.submit(admin.cluster.plan_move("events", 0, other))
        assert admin.cluster.wait(move).state is JobState.DONE
    backup = ["backup", "create", str(tmp_path / "backups"), "--server", nodes.target]
    taken = CliRunner().invoke(cli, backup)
    assert taken.exit_code == 0, taken.output
    verified = nodes.alder("verify", "events")
    assert verified.returncode == 0, verified.stderr
    become("ann")
    assert "lacks the privilege" in CliRunner().invoke(cli, backup).output
    with nodes.connect() as ann:
        assert ann.execute(total).fetchall() == [(4950,)]
        assert reason_of(lambda: ann.append("events", [{}])) is Reason.FORBIDDEN
    for user in ("admin", "ann"):
        become(user)
        with nodes.connect() as writer:
            if user == "admin":
                writer.access.grant("reader", "append", on="events")
            appended = writer.producer("events", "daily").append([{"n": 1}], 0)
            sums = writer.execute(total, min_positions=appended).fetchall()
    assert sums == [(4952,)]
    with connect(nodes.target, tls_cert="", tls_key="") as stranger:
        assert reason_of(stranger.status) is Reason.UNAVAILABLE


def test_a_node_that_cannot_join_says_why_and_can_be_stopped(tmp_path):
    with listening(tmp_path, auth=True, postgres=False, http=False) as server:
        line = [
            sys.executable,
            "-m",
            "alder",
            "tailer",
            "--node-id",
            "t",
            "--controller",
            server.target,
        ]
        with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as node:
            said = node.stderr.readline()
            node.terminate()
            assert "why it refuses this node" in node.communicate(timeout=100)[1]
    assert "same --secret-file" in said


def test_the_example_of_the_manual_works_on_all_ports_of_query_processes(tmp_path):
    pg, http, metrics, ca = free_port(), free_port(), free_port(), tmp_path / "certs/ca.pem"
    more = f" --query-processes 2 --pg-port {pg} --http-port {http} --metrics-port {metrics} &"
    with terminal(tmp_path) as shell:
        ran = [
            shell.run(one.replace(" &", more)) for one in commands("docs/operate/tls.md", "Try it")
        ]
        assert ran[-1].stdout == "answer\n42\n"
        assert (
            f"(PostgreSQL on 127.0.0.1:{pg}, database alder_pg, "
            f"HTTP on https://127.0.0.1:{http})\n" in ran[1].stdout
        )
        token = shell.run("echo $ALDER_TOKEN").stdout.strip()
        with connect(shell.target, tls_ca=ca, token=token) as ann:
            ann.create_collection("events")
            appended = ann.append("events", [{"n": 7}])
            assert ann.execute("SELECT n FROM events", min_positions=appended).fetchall() == [(7,)]
            idle = ann.access.create_token("bob").secret
        with connect(shell.target, tls_ca=ca) as stranger:
            assert reason_of(stranger.collections) is Reason.UNAUTHENTICATED
        with connect(shell.target, tls_ca=ca, token=idle) as bob:
            assert bob.collections() == []
        place = f"host=127.0.0.1 port={pg} user=ann sslmode=verify-full sslrootcert={ca}"
        with psycopg.connect(place, password=token) as postgres:
            assert postgres.execute("SELECT n FROM events").fetchall() == [(7,)]
        asked = Request(
            f"https://127.0.0.1:{http}/v1/query",
            json.dumps({"sql": "SELECT n FROM events"}).encode(),
            {
                "Authorization": f"Bearer {token}",
                "Content-Type": "application/json",
                "Accept": "text/csv",
            },
        )
        assert urlopen(asked, context=ssl.create_default_context(cafile=ca)).read() == b"n\n7\n"
        with connect(shell.target, tls_ca=ca, token=token) as ann:
            ann.access.assign("bob", "admin")
            ann.producer("events", "daily").append([{"n": 10}], 0)
        with connect(shell.target, tls_ca=ca, token=idle) as bob:
            assert bob.producer("events", "daily").progress().documents == 0
            appended = bob.producer("events", "daily").append([{"n": 100}], 0)
            assert bob.execute("FROM events WHERE n = 100", min_positions=appended).fetchall()
        assert urlopen(f"http://127.0.0.1:{metrics}/live").read() == b"ok\n"
        shell.stop_server()
        said = ran[1].stdout + ran[1].stderr
        assert token not in said
        assert (tmp_path / "alder-data/node-secret").read_text().strip() not in said


def test_a_server_that_is_open_to_its_network_works_and_warns_how_to_secure_it(tmp_path):
    if subprocess.run([*OWN_NETWORK, "ip", "link"], capture_output=True).returncode:
        pytest.skip("NETWORK TESTS SKIPPED: no network namespace can be made")
    script = """ip link set lo up; unset ALDER_PG_PORT ALDER_SERVER
        "$0" -m alder serve --listen 0.0.0.0:7700 --auth off --query-processes 0 >out 2>log &
        until [ -s out ]; do kill -0 $!; sleep 0.1; done
        "$0" -m alder status >status"""
    line = [*OWN_NETWORK, "bash", "-ec", script, sys.executable]
    subprocess.run(line, cwd=tmp_path, check=True, timeout=WAIT_S_MAX)
    assert (tmp_path / "out").read_text().splitlines()[0] == (
        "alder ready on 0.0.0.0:7700 (data in alder-data, 1 leaf) "
        "(PostgreSQL on 127.0.0.1:5433, database alder_pg)"
    )
    for name in ("out", "log", "status"):
        assert "start it with --auth required" in (tmp_path / name).read_text(), name
