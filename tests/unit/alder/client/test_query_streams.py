"""Queries share streams that stay open, and behave as calls of their own do."""

import asyncio
import gc
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pyarrow as pa
import pytest
from gateway import Gateway
from waiting import WAIT_S_MAX, eventually

from alder.client import Error, connect, query_streams
from alder.conversion.plain_rows import whole_response
from alder.errors import AlderError, Reason
from alder.rpc.repeated_calls import join_request
from alder.v1 import query_pb2
from alder_common.logs.queries import QUERY_ID
from alder_common.rpc import server

WRITE = "INSERT INTO t VALUES (1)"
PIECES = 2_000
STATUS = query_pb2.StatusRequest()


class Site:
    """A server on a thread of its own. What a query does depends on its text."""

    def __init__(self):
        self.queries, self.tasks, self.timeouts_s = [], [], []
        self.pieces = 0
        self.started, self.ended = threading.Event(), threading.Event()
        self._may_end = asyncio.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self.address = "127.0.0.1:0"
        self.start()

    def __getattr__(self, name):
        return None

    def start(self):
        async def start():
            self._server = server.Server()
            self._server.add(query_pb2.DESCRIPTOR.services_by_name["Query"], self)
            self.address = f"127.0.0.1:{await self._server.start(self.address)}"

        asyncio.run_coroutine_threadsafe(start(), self._loop).result(WAIT_S_MAX)

    def stop(self, grace_s=10 * WAIT_S_MAX):
        return asyncio.run_coroutine_threadsafe(self._server.stop(grace_s), self._loop)

    def let_end(self):
        self._loop.call_soon_threadsafe(self._may_end.set)

    def close(self):
        self.stop(0).result(WAIT_S_MAX)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @property
    def streams(self):
        return len({*self.tasks})

    async def execute(self, request, timeout_s=None):
        self.queries.append(request.sql)
        self.tasks.append(asyncio.current_task())
        self.timeouts_s.append(timeout_s)
        if request.sql == "fails":
            QUERY_ID.set("earlier")
            raise AlderError(Reason.OVERLOADED, "busy", 2.0, key="value")
        if request.sql == "crashes":
            raise KeyError("secret")
        try:
            if request.sql == "waits":
                self.started.set()
                await self._may_end.wait()
            if request.sql == "large":
                batch = pa.record_batch({"text": ["x" * 100_000]})
                yield query_pb2.ExecuteResponse(arrow=batch.schema.serialize().to_pybytes())
                while self.pieces < PIECES:
                    self.pieces += 1
                    yield query_pb2.ExecuteResponse(arrow=batch.serialize().to_pybytes())
                yield query_pb2.ExecuteResponse(trailer={"rows": PIECES})
                return
        finally:
            if request.sql in ("waits", "large"):
                self.ended.set()
        response = whole_response(pa.table({"sql": [request.sql]}), request.plain_rows)
        response.trailer.rows = 1
        yield response


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(query_streams, "AGE_S_MAX", 1_000)
    monkeypatch.setattr(server, "SERVED_S_MAX", 1_000)
    with closing(Site()) as started:
        yield started


@pytest.fixture
def connection(site):
    with connect(site.address, timeout_s=80_000) as opened:
        yield opened


def echoes(connection, sql, **options):
    return connection.execute(sql, **options).fetchall() == [(sql,)]


def test_queries_and_writes_share_a_stream_and_need_no_thread(site, connection):
    threads = threading.active_count()
    unread = [connection.execute(sql) for sql in ("a", WRITE, "b")]
    assert [cursor.fetchall() for cursor in unread] == [[("a",)], [(WRITE,)], [("b",)]]
    unread[0].close()
    assert echoes(connection, "c")
    assert (site.streams, threading.active_count()) == (1, threads)


def test_threads_get_their_own_results(site, connection):
    with ThreadPoolExecutor(4) as threads:
        assert all(threads.map(lambda n: echoes(connection, str(n)), range(400)))
    assert site.streams <= 8


def test_an_error_ends_only_its_query(site, connection):
    with pytest.raises(Error, match="busy") as caught:
        connection.execute("fails")
    error = caught.value
    assert (error.reason, error.retry_s, error.metadata) == ("OVERLOADED", 2, {"key": "value"})
    with pytest.raises(Error, match="failed inside the server; the server log") as caught:
        connection.execute("crashes")
    assert not caught.value.metadata
    assert echoes(connection, "a")
    assert (site.queries, site.streams) == (["fails", "crashes", "a"], 1)


def test_each_query_has_its_own_timeout(site, connection):
    for timeout_s in 40_000, 80_000, 40_000, 80_000:
        assert echoes(connection, "a", timeout_s=timeout_s)
        assert site.timeouts_s[-1] == pytest.approx(timeout_s, abs=WAIT_S_MAX)
    assert site.streams == 2
    with pytest.raises(Error, match="deadline passed") as caught:
        connection.execute("waits", timeout_s=0.5)
    assert caught.value.metadata["query_id"]
    assert site.ended.wait(WAIT_S_MAX)
    assert echoes(connection, "b")


def test_a_query_gets_no_more_time_than_its_client_still_waits(site, connection, monkeypatch):
    monkeypatch.setattr(query_streams, "join_request", lambda _, one: join_request(80_000, one))
    assert echoes(connection, "a", timeout_s=1_000)
    assert 500 < site.timeouts_s[0] < 1_100


def test_a_large_result_waits_for_its_reader(site, connection):
    cursor = connection.execute("large")
    assert cursor.fetchone()
    assert echoes(connection, "a")
    assert site.pieces < PIECES / 2
    assert sum(1 for _ in cursor) == PIECES - 1
    assert echoes(connection, "b")
    assert site.tasks[-1] is site.tasks[0]


@pytest.mark.parametrize("how", ["cursor", "connection", "forgotten", "timeout"])
def test_an_unfinished_result_is_cancelled(site, connection, how):
    cursor = connection.execute("large", timeout_s=2 if how == "timeout" else None)
    if how == "forgotten":
        del cursor
        gc.collect()
    elif how != "timeout":
        (cursor if how == "cursor" else connection).close()
    assert site.ended.wait(WAIT_S_MAX)
    assert site.pieces < PIECES
    if how in ("connection", "timeout"):
        with pytest.raises(Error, match=r"connection was closed|deadline passed"):
            cursor.fetchall()


def test_ctrl_c_cancels_the_query(site, connection):
    def interrupt():
        site.started.wait(WAIT_S_MAX)
        os.kill(os.getpid(), signal.SIGINT)

    assert echoes(connection, "a")
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with ThreadPoolExecutor(1) as thread, pytest.raises(KeyboardInterrupt):
            thread.submit(interrupt), connection.execute("waits")
    finally:
        signal.signal(signal.SIGINT, previous)
    assert site.ended.wait(WAIT_S_MAX)
    assert echoes(connection, "b")


def test_the_client_replaces_an_old_stream(site, connection, monkeypatch):
    monkeypatch.setattr(query_streams, "AGE_S_MAX", 0)
    assert all(echoes(connection, sql) for sql in "abc")
    assert site.streams == 3
    eventually(lambda: site.tasks[0].done() and site.tasks[1].done(), "the end of the old streams")


@pytest.mark.parametrize("age_s", [0, 0.002])
def test_a_write_runs_once_although_the_server_ends_streams(site, connection, monkeypatch, age_s):
    monkeypatch.setattr(server, "SERVED_S_MAX", age_s)
    writes = [f"{WRITE} -- {n}" for n in range(200)]
    assert all(echoes(connection, sql) for sql in writes)
    assert site.queries == writes
    assert site.streams > 1


@pytest.mark.parametrize("sql", ["SELECT 1", WRITE])
def test_a_statement_runs_once_after_its_idle_stream_broke(site, sql):
    with closing(Gateway(site.address)) as gateway:
        gateway.open()
        with connect(f"{gateway.address},{site.address}", timeout_s=80_000) as connection:
            assert echoes(connection, "a")
            gateway.cut()
            eventually(site.tasks[0].done, "the end of the stream")
            with pytest.raises(Error):  # After this call, gRPC knows that the connection broke.
                connection._open_channel()._endpoints[0].unary("Query.status", STATUS, WAIT_S_MAX)
            assert echoes(connection, sql)
    assert site.queries == ["a", sql]


def test_a_server_stops_without_waiting_for_idle_streams_and_restarts(site, connection):
    assert echoes(connection, "a")
    site.stop().result(WAIT_S_MAX)
    with pytest.raises(Error, match="no server answers"):
        connection.execute(WRITE)
    site.start()
    assert echoes(connection, "b")
    assert site.queries == ["a", "b"]


def test_a_stopping_server_finishes_the_running_query(site, connection):
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(echoes, connection, "waits")
        assert site.started.wait(WAIT_S_MAX)
        assert echoes(connection, "a")
        stopping = site.stop()
        eventually(site.tasks[1].done, "the end of the idle stream")
        site.let_end()
        assert running.result()
    stopping.result(WAIT_S_MAX)


@pytest.mark.slow
@pytest.mark.parametrize("variables", [{}, {"GRPC_ENABLE_FORK_SUPPORT": "1"}])
def test_a_program_forks_and_exits_with_open_streams(site, variables):
    program = f"""
import alder, os, signal, sys
connection, closed = alder.connect("{site.address}"), alder.connect("{site.address}")
connection.execute("before").fetch_arrow_table()
assert "pandas" not in sys.modules
if os.fork() == 0:
    signal.alarm({WAIT_S_MAX:.0f})
    connection.execute("child")
    os._exit(0)
assert os.wait()[1] == 0
connection.execute("parent")
unread = closed.execute("large"), connection.execute("large")
closed.close()
connection.execute("last")
"""
    done = subprocess.run(
        [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program],
        env=os.environ | variables | {"GRPC_VERBOSITY": "NONE"},
        capture_output=True,
        check=False,
        timeout=WAIT_S_MAX,
    )
    assert (done.returncode, done.stderr) == (0, b"")
    assert site.queries == ["before", "child", "parent", "large", "large", "last"]
