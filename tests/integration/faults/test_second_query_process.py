"""On a small machine, the second query process starts only when several clients need it."""

import http.client
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import grpc
import psutil
import psycopg
import pytest
from deployment import has_ended, standalone
from jvm import free_port
from running_queries import ENDLESS
from waiting import WAIT_S_MAX, eventually

import alder
from alder.client import Error
from alder.errors import Reason
from alder.rpc.methods import CHANNEL_OPTIONS, methods
from alder.v1 import query_pb2
from alder_server.gateways.backend import CROWDED_CONNECTIONS
from alder_server.nodes.parts import QUERY
from alder_server.nodes.processes.demand import SWITCHES_MIN

# Without the time limits, the results don't depend on the speed of the machine.
ON_TWO_CORES = """
from alder.cli.main import main
from alder_server.guard import service
from alder_server.nodes import budget
from alder_server.nodes.processes import demand
from alder_server.serve import shares, standalone
from leaf.node import warmup
warmup.LARGE_ROWS_MIN = 100
standalone.MUCH_DATA_BYTES = 1 << 20
budget.usable_cores = shares.usable_cores = lambda: 2
service._SPREAD_S_MAX = demand.WAIT_S_MAX = demand.WINDOW_S = 1e6
main()
"""
CONNECTIONS = 48
"""A quarter of the connections move, so the chance that none does is one in a million."""
EXECUTE = next(one for one in methods(QUERY) if one.name == "execute")


class Server:
    def __init__(self, root):
        self.deployment = standalone(root, {})
        self.serve = self.deployment.processes["serve"]
        self.pg_port, self.http_port = free_port(), free_port()
        self.serve.program = "-c", ON_TWO_CORES
        self.serve.arguments[-2:] = ["--memory", "4GiB"]  # In place of --query-processes.
        self.serve.arguments += f"--pg-port {self.pg_port} --http-port {self.http_port}".split()

    def started(self, name):
        found = re.findall(rf"{name} is process (\d+)", self.serve.log_path.read_text())
        return [int(pid) for pid in found]

    def process(self, name):
        return psutil.Process(eventually(lambda: self.started(name), f"the start of {name}")[-1])

    def sockets(self, name, status):
        port = int(self.deployment.target.rpartition(":")[2])
        found = self.process(name).net_connections()
        return [one for one in found if one.status == status and one.laddr.port == port]


@pytest.fixture
def server(tmp_path):
    made = Server(tmp_path)
    try:
        made.deployment.start()
        yield made
        family = made.serve.family()
    finally:
        assert made.deployment.stop() == {"serve": 0}
    assert all(map(has_ended, family))
    assert "Traceback" not in made.serve.log_path.read_text()


@contextmanager
def suspended(process):
    process.suspend()
    try:
        yield
    finally:
        process.resume()


def take_turns(server):
    with server.deployment.connect() as one, server.deployment.connect() as other:
        for connection in (one, other) * SWITCHES_MIN:
            connection.execute("SELECT 1").fetchall()


def test_one_client_needs_no_second_process(server):
    with server.deployment.connect() as connection, ThreadPoolExecutor(1) as threads:
        for _ in range(10 * SWITCHES_MIN):
            connection.execute("SELECT 1").fetchall()
        endless = threads.submit(lambda: connection.execute(ENDLESS).fetchall())
        (listed,) = eventually(connection.queries, "the running query")
        connection.cancel(listed.query_id)
        assert endless.exception().reason is Reason.CANCELLED
        with pytest.raises(Error, match="query 'none' is not running here"):
            connection.cancel("none")
        assert not connection.status().unreachable
    assert server.started("query-2") == []


def test_a_query_of_one_client_starts_it_if_a_shard_is_large(server):
    with server.deployment.connect() as connection:
        connection.create_collection("large", shards=1)
        token = connection.append("large", [{"n": n} for n in range(100)])
        connection.execute("SELECT count(*) FROM large", min_positions=token).fetchall()
        assert server.process("query-2").is_running()


def test_after_a_restart_with_much_data_no_connection_has_to_move(server):
    for name, size_bytes, listeners in (("little", 10, [2]), ("much", 40_000, [1, 1])):
        with server.deployment.connect() as connection:
            connection.create_collection(name, shards=1)
            rows = [{"text": random.Random(n).randbytes(size_bytes).hex()} for n in range(50)]
            token = connection.append(name, rows)
            connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
        server.serve.stop()  # This stores the live tail.
        server.serve.start()
        # A second listener is the one whose connections must reconnect.
        started = filter(server.started, ("query-1", "query-2"))
        assert [len(server.sockets(one, psutil.CONN_LISTEN)) for one in started] == listeners


def test_a_revocation_does_not_wait_for_the_absent_process_and_holds_there(server):
    with server.deployment.connect() as connection:
        secret = connection.access.create_token("admin", ["admin"]).secret
    server.serve.arguments += ["--auth", "required"]
    server.deployment.restart("serve")
    target = server.deployment.target
    with alder.connect(target, token=secret) as one, alder.connect(target, token=secret) as other:
        revoked = one.access.create_token("former", ["admin"])
        one.access.revoke_token(revoked.token_id)
        assert server.started("query-2") == []
        for connection in (one, other) * SWITCHES_MIN:
            connection.execute("SELECT 1").fetchall()
    eventually(lambda: server.sockets("query-2", psutil.CONN_LISTEN), "the second process")
    for _ in range(20):
        with pytest.raises(Error) as caught, alder.connect(target, token=revoked.secret) as former:
            former.execute("SELECT 1")
        assert caught.value.reason is Reason.UNAUTHENTICATED


def test_busy_connections_move_and_no_call_fails_or_runs_twice(server):
    """The clients are plain gRPC channels, because Alder's client would hide failures."""
    stop, target = threading.Event(), server.deployment.target

    def insert(client, call):
        count = 0
        while not stop.is_set() or not count:
            request = query_pb2.ExecuteRequest(sql=f"INSERT INTO t VALUES ({client}, {count})")
            list(call(request, timeout=WAIT_S_MAX))
            count += 1
        return count

    with ExitStack() as stack:
        connection = stack.enter_context(server.deployment.connect())
        connection.execute("CREATE TABLE t (client int, n int)")
        threads = stack.enter_context(ThreadPoolExecutor(CONNECTIONS))
        stack.callback(stop.set)
        with ExitStack() as first_paused:
            with suspended(psutil.Process(server.serve.process.pid)):
                take_turns(server)
                channels = [
                    stack.enter_context(grpc.insecure_channel(target, CHANNEL_OPTIONS))
                    for _ in range(CONNECTIONS)
                ]
                calls = [EXECUTE.on(channel) for channel in channels]
                first = query_pb2.ExecuteRequest(sql="SELECT 1")
                streams = [call(first, timeout=WAIT_S_MAX) for call in calls]
                assert all(map(list, streams))
                counts = [threads.submit(insert, *one) for one in enumerate(calls)]
                # No connection reconnects while the second process starts, however long that takes.
                first_paused.enter_context(suspended(server.process("query-1")))
            eventually(lambda: server.sockets("query-2", psutil.CONN_LISTEN), "the second process")
        eventually(lambda: server.sockets("query-2", psutil.CONN_ESTABLISHED), "a moved connection")
        stop.set()
        expected = [(client, one.result(), one.result()) for client, one in enumerate(counts)]
        sql = "SELECT client, count(*), count(DISTINCT n) FROM t GROUP BY 1 ORDER BY 1"
        assert connection.execute(sql, min_positions=connection.log_end("t")).fetchall() == expected


def test_streams_continue_when_their_clients_reconnect(server):
    def address(connection):
        return connection.execute("SHOW QUERIES").fetchall()[-1][3]

    with ExitStack() as stack:
        clients = [stack.enter_context(server.deployment.connect()) for _ in range(20)]
        clients[0].execute("CREATE TABLE t (n int)")
        streams = [stack.enter_context(one.subscribe("FROM t")) for one in clients]
        assert all(next(one).snapshot for one in streams)
        before = {(one.query_id, one.client) for one in clients[0].queries()}
        first = {client for _, client in before}
        eventually(lambda: set(map(address, clients)) - first, "a new connection")
        clients[0].execute("INSERT INTO t VALUES (1)")
        assert [next(one).added for one in streams] == [[(1,)]] * len(clients)
        assert {(one.query_id, one.client) for one in clients[0].queries()} == before


@pytest.mark.parametrize("protocol", ["postgres", "http"])
def test_further_sessions_wait_for_the_second_process(server, protocol):
    def session():
        if protocol == "postgres":
            opened = psycopg.connect(host="127.0.0.1", port=server.pg_port, dbname="alder")
            assert opened.execute("SELECT 1").fetchall() == [(1,)]
        else:
            opened = http.client.HTTPConnection("127.0.0.1", server.http_port)
            opened.request("GET", "/v1/status")
            assert opened.getresponse().read()
        return closing(opened)

    with ExitStack() as stack:
        for _ in range(CROWDED_CONNECTIONS):
            assert server.started("query-2") == []
            stack.enter_context(session())
        stack.enter_context(session())
        assert server.started("query-2")
        eventually(lambda: len(server.sockets("query-2", psutil.CONN_LISTEN)) == 2, "its port")
        stack.enter_context(session())


def test_the_second_process_is_restarted_like_the_first(server):
    take_turns(server)
    server.process("query-2").kill()
    eventually(lambda: len(server.started("query-2")) == 2, "the restart")
    eventually(lambda: server.sockets("query-2", psutil.CONN_LISTEN), "its port")
