"""On every route, an acknowledged append is stored once and passes the server's checks."""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path

import psutil
import pytest
import volume
from deployment import has_ended, standalone
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

import alder
from alder.auth.model import Principal
from alder.client import Error, append_route
from alder.client.append_route import SOCKET_VARIABLE
from alder.errors import Reason
from alder.v1 import log_pb2
from alder_common.records.erasures import ERASURE
from alder_common.records.row_deletions import MARKER
from alder_server.commands.certs import write_certificates
from alder_server.guard.authenticator import header_of
from alder_server.nodes.processes.socket_directory import SocketDirectory

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs query processes")


class Server:
    def __init__(self, root, *arguments):
        self.root, self.deployment = root, standalone(root, {}, query_processes=1)
        self.serve = self.deployment.processes["serve"]
        self.serve.arguments += arguments
        with (root / "serve.toml").open("a") as file:
            print(f'[auth]\nmode = "required"\naudit_file = "{root}/audit"', file=file)

    def process(self, name):
        started = re.findall(rf"{name} is process (\d+)", self.serve.log_path.read_text())
        return psutil.Process(int(started[-1]))

    @property
    def secret(self):
        return next(self.root.glob("data/*secret*")).read_text().strip()

    def connect(self, token=None):
        return alder.connect(self.deployment.target, token=token or self.secret)

    def audited(self, user):
        entries = map(json.loads, (self.root / "audit").read_text().splitlines())
        return [one for one in entries if one["user"] == user]


@contextmanager
def running(server):
    try:
        server.deployment.start()
        yield server
    finally:
        assert server.deployment.stop() == {"serve": 0}
    assert "Traceback" not in server.serve.log_path.read_text()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    options = "--tailer-processes", "1", "--append-port", str(free_port())
    with running(Server(tmp_path_factory.mktemp("routes"), *options)) as made:
        yield made


@pytest.fixture(params=["socket", "append_port", "port"])
def route(request, monkeypatch):
    monkeypatch.setenv(SOCKET_VARIABLE, "" if request.param == "socket" else "off")
    if request.param == "port":
        monkeypatch.setattr(append_route, "_log_process", lambda *_: append_route._LogProcess())
    return request.param


def numbers(connection, name):
    def query():
        return connection.execute(f"SELECT n FROM {name}", min_positions=connection.log_end(name))

    return sorted(n for (n,) in eventually(lambda: [query().fetchall()], "an answer", Error)[0])


@pytest.mark.parametrize("route", ["socket", "append_port"], indirect=True)
def test_a_direct_append_needs_no_other_process_than_the_log(server, route):
    with server.connect() as connection:
        connection.create_collection(name := f"direct_{route}")
        connection.append(name, [{"n": 0}])
        others = [server.process(name) for name in ("query-1", "applying", "tailer-1")]
        try:
            for process in others:
                process.suspend()
            connection.append(name, [{"n": 1}], timeout_s=5)
            connection.append(name, [{"n": 2, "text": "x" * 500_000}], timeout_s=5)
        finally:
            for process in others:
                process.resume()
        assert numbers(connection, name) == [0, 1, 2]


@pytest.mark.parametrize("size", [1, 500_000])
def test_a_client_that_can_not_reach_the_append_port_uses_the_usual_one(server, size, monkeypatch):
    closed = append_route._LogProcess(f"127.0.0.1:{free_port()}")
    monkeypatch.setattr(append_route, "_log_process", lambda *_: closed)
    with server.connect() as connection:
        connection.create_collection(name := f"firewall_{size}")
        for n in range(5):
            connection.append(name, [{"n": n, "text": "x" * size}])
        assert numbers(connection, name) == list(range(5))


def test_streams_check_privileges_quotas_and_tokens_for_each_append(server, route):
    name, user = f"guarded_{route}", f"user_{route}"
    with server.connect() as admin:
        for one in (name, f"other_{route}"):
            admin.create_collection(one)
        admin.access.grant(user, ["append"], on=name)
        token = admin.access.create_token(user, roles=[user])
        with server.connect(token.secret) as connection:

            def refusal(collection, document):
                with pytest.raises(Error) as caught:
                    connection.append(collection, [document], timeout_s=2)
                return caught.value.reason

            for n in range(3):
                connection.append(name, [{"n": n}])
            assert refusal(f"other_{route}", {"n": 0}) is Reason.FORBIDDEN
            assert refusal(name, MARKER + b'["log",0,[0]]') is Reason.FORBIDDEN
            assert refusal(name, ERASURE) is Reason.FORBIDDEN
            admin.access.set_quotas(user, append_bytes_per_s=1_000)
            connection.append(name, [{"n": 3, "text": "x" * 50_000}])
            assert refusal(name, {"n": 4}) is Reason.OVERLOADED
            admin.access.revoke_token(token.secret)
            assert refusal(name, {"n": 5}) is Reason.UNAUTHENTICATED
        assert numbers(admin, name) == [0, 1, 2, 3]

    def is_audited():
        return f"other_{route}" in json.dumps(server.audited(user))

    eventually(is_audited, "the refusal in the audit log")


def test_a_user_can_not_append_on_behalf_of_another(server):
    with server.connect() as admin:
        admin.create_collection("posed")
        idle, other = (
            admin.access.create_token(user, roles=roles)
            for user, roles in (("idle", []), ("boss", ["admin"]))
        )
    request = log_pb2.AppendRequest(topic="posed", documents=[b"{}"])
    posed = header_of(Principal("boss", other.token_id), [], "")
    message = log_pb2.AppendEntries(entries=[{"request": request, "on_behalf_of": posed}])
    for secret, is_stored in ((idle.secret, False), (server.secret, True)):
        with server.connect(secret) as connection:
            [endpoint] = connection._open_channel()._endpoints
            [answer] = endpoint.exchange("Appends.stream", iter([message]))[0]
        assert answer.results[0].HasField("response") == is_stored, answer


FORKING = """
import os, sys, alder
connection = alder.connect(sys.argv[1], token=sys.argv[2])
for n in range(3):
    connection.append(sys.argv[3], [{"n": n}])
child = os.fork()
for n in range(3):
    connection.append(sys.argv[3], [{"n": n + (3 if child else 6)}], timeout_s=20)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) if child else 0)
"""


@pytest.mark.parametrize("route", ["socket", "append_port"], indirect=True)
def test_a_program_can_fork_and_exit_with_an_open_stream(server, route):
    with server.connect() as connection:
        connection.create_collection(name := f"forked_{route}")
        command = [sys.executable, "-c", FORKING, server.deployment.target, server.secret, name]
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX)
        assert (done.returncode, numbers(connection, name)) == (0, list(range(9))), done.stderr


FORKING_BESIDE_CALLS = """
import alder, os, signal, socket, sys, threading
connection = alder.connect(sys.argv[1], token=sys.argv[2])
silent = socket.create_server(("127.0.0.1", 0))
writer = connection.writer(sys.argv[3])

def query():
    while True:
        connection.execute("SELECT 1").fetchall()

def wait_for_silent(timeout_s):
    alder.connect("127.0.0.1:%d" % silent.getsockname()[1]).status(timeout_s=timeout_s)

def subscribe():
    for changes in connection.subscribe(f"SELECT count(*) FROM {sys.argv[3]}"):
        if changes.added == [(16,)]:
            return

threading.Thread(target=query, daemon=True).start()
(subscriber := threading.Thread(target=subscribe, daemon=True)).start()
for n in range(0, 16, 2):
    writer.write({"n": n})
    if not (child := os.fork()):
        writer.write({"n": n + 1})
        writer.flush()
        signal.alarm(30)
        try:
            wait_for_silent(0.05)
        except alder.Error:
            os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
writer.flush()
subscriber.join()
alder.client.forks.WAIT_S_MAX = 0.01
silent = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=wait_for_silent, args=(60,), daemon=True).start()
accepted = silent.accept()
if not (child := os.fork()):
    try:
        connection.status()
    except alder.InterfaceError as error:
        os._exit("spawn" not in str(error))
    os._exit(1)
os._exit(os.waitpid(child, 0)[1] != 0)
"""
POOL = """
import alder, functools, multiprocessing, sys, threading

@functools.cache
def writer():
    return alder.connect(sys.argv[1], token=sys.argv[2]).writer(sys.argv[3])

def write(n):
    writer().write({"n": n})

def write_in_thread(n):
    thread = threading.Thread(target=write, args=(n,))
    thread.start()
    thread.join()

if __name__ == "__main__":
    pools = ("spawn", write), ("fork", write), ("fork", write_in_thread)
    for number, (method, task) in enumerate(pools):
        with multiprocessing.get_context(method).Pool(2) as pool:
            pool.map(task, range(50 * number, 50 * number + 50))
"""


@pytest.mark.parametrize("route", ["append_port"], indirect=True)
@pytest.mark.parametrize(
    ("name", "program", "documents"),
    [("beside_calls", FORKING_BESIDE_CALLS, 16), ("pooled", POOL, 150)],
    ids=["fork", "pool"],
)
def test_the_writes_of_child_processes_arrive(server, route, tmp_path, name, program, documents):
    (tmp_path / "program.py").write_text(program)
    command = [sys.executable, tmp_path / "program.py", server.deployment.target, server.secret]
    with server.connect() as connection:
        connection.create_collection(name)
        done = subprocess.run([*command, name], capture_output=True, text=True, timeout=WAIT_S_MAX)
        assert (done.returncode, numbers(connection, name)) == (0, [*range(documents)]), done.stderr
    if program is POOL:
        done = subprocess.run([*command, "missing"], capture_output=True, timeout=WAIT_S_MAX)
        assert (done.returncode, b"has stopped" in done.stderr) == (1, True)


def test_killing_any_process_beside_full_streams_loses_and_repeats_nothing(server, route):
    name, made, stop = f"killed_{route}", count(), threading.Event()
    with server.connect() as connection:
        connection.create_collection(name, log_partitions=3)

    def append(connection, partition):
        while not stop.is_set():
            connection.append(name, [{"n": next(made)}], partition, timeout_s=WAIT_S_MAX)

    def write():
        with server.connect() as connection, connection.writer(name) as writer:
            while not stop.wait(0.001):
                writer.write({"n": next(made)})

    rng = random.Random(os.getpid())
    victims = ["log", "query-1", "applying", "tailer-1"] * int(volume.size(1, 4))
    rng.shuffle(victims)
    with server.connect() as one, server.connect() as other, ThreadPoolExecutor(9) as threads:
        work = [threads.submit(append, c, p) for c in (one, other) for p in (None, 0, 1, 2)]
        work.append(threads.submit(write))
        try:
            for victim in victims:
                end = eventually(lambda: one.log_end(name), "the log", Error)
                eventually(lambda end=end: one.log_end(name) != end, "appends", Error)
                time.sleep(rng.uniform(0, 0.5))
                (process := server.process(victim)).kill()
                eventually(lambda p=process: has_ended(p), f"the end of {victim}")
                eventually(lambda v=victim: server.process(v), "its restart", psutil.NoSuchProcess)
        finally:
            stop.set()
        for done in work:
            done.result()
        assert numbers(one, name) == list(range(next(made))), victims


def test_a_disk_that_takes_no_writes_fails_appends_clearly_until_it_does(server, route):
    with server.connect() as connection:
        connection.create_collection(name := f"full_{route}")
        for n in range(2):
            connection.append(name, [{"n": n}])
        producer = connection.producer(name, "retrying")
        producer.append([{"n": 2}], 0)
        log = server.process("log")
        before = log.rlimit(psutil.RLIMIT_FSIZE)
        log.rlimit(psutil.RLIMIT_FSIZE, (1, before[1]))
        try:
            with pytest.raises(Error, match="File too large") as caught:
                producer.append([{"n": 3}], 1, timeout_s=3)
        finally:
            log.rlimit(psutil.RLIMIT_FSIZE, before)
        assert caught.value.reason is Reason.UNAVAILABLE
        producer.append([{"n": 3}], 1, timeout_s=WAIT_S_MAX)
        assert numbers(connection, name) == [0, 1, 2, 3]
        assert server.process("log") == log


def test_the_append_port_requires_the_same_certificates_as_the_usual_one(tmp_path, monkeypatch):
    write_certificates(tmp_path)
    files = {"ca": "ca.pem", "cert": "node.pem", "key": "node.key"}
    for name, file in files.items():
        monkeypatch.setenv(f"ALDER_TLS_{name.upper()}", str(tmp_path / file))
    options = [f"--tls-{name}={tmp_path / file}" for name, file in files.items()]
    server = Server(tmp_path, *options, "--tls-mutual", "--append-port", str(port := free_port()))
    with running(server), server.connect() as connection:
        connection.create_collection("secured")
        connection.append("secured", [{"n": 0}])
        (query := server.process("query-1")).suspend()
        try:
            connection.append("secured", [{"n": 1}], timeout_s=20)
        finally:
            query.resume()
        address, secret = f"127.0.0.1:{port}", server.secret
        with alder.connect(address, token=secret) as known:
            known.append("secured", [{"n": 2}])
        for missing in ({"tls_cert": "", "tls_key": ""}, {f"tls_{name}": "" for name in files}):
            with alder.connect(address, token=secret, **missing) as stranger:
                with pytest.raises(Error) as caught:
                    stranger.append("secured", [{"n": -1}], timeout_s=2)
                assert caught.value.reason is Reason.UNAVAILABLE
        assert numbers(connection, "secured") == [0, 1, 2]


def test_a_restart_with_fewer_tailer_processes_forgets_the_others(tmp_path):
    server = Server(tmp_path, "--tailer-processes", "2")
    with running(server), server.connect() as connection:
        connection.create_collection("spread", log_partitions=12)
        for n in range(12):
            connection.append("spread", [{"n": n}], n)
        assert numbers(connection, "spread") == list(range(12))
        assert {"tailer-1", "tailer-2"} < set(connection.status().catalog.nodes)
    server.serve.arguments[-1] = "0"
    with running(server), server.connect() as connection:
        for n in range(12):
            connection.append("spread", [{"n": 12 + n}], n)
        assert numbers(connection, "spread") == list(range(24))
        assert set(connection.status().catalog.nodes) == {"leaf-0", "tailer-0"}


def test_a_server_recovers_when_its_sockets_are_cleaned_away(tmp_path):
    with running(Server(tmp_path)) as server, server.connect() as connection:
        connection.create_collection("cleaned")
        connection.append("cleaned", [{"n": 0}])
        [(route, _)] = connection._open_channel()._routes.values()
        sockets, log = Path(route._log.stream_socket).parent, server.process("log")
        shutil.rmtree(sockets)
        log.kill()
        for n in (1, 2):
            connection.append("cleaned", [{"n": n}], timeout_s=WAIT_S_MAX)
        assert numbers(connection, "cleaned") == [0, 1, 2]
        assert sockets.stat().st_mode & 0o777 == 0o700
    assert not sockets.exists()


def test_a_long_temporary_directory_is_not_used_for_sockets(tmp_path, monkeypatch):
    (long := tmp_path / ("x" * 120)).mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(long))
    with closing(SocketDirectory()) as sockets:
        assert (sockets.is_intact(), list(long.iterdir())) == (True, [])
