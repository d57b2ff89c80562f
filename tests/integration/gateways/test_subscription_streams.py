"""Subscriptions as server-sent events and as COPY TO STDOUT."""

import itertools
import json
import os
import pty
import shutil
import signal
import socket
import subprocess
from contextlib import ExitStack, closing, contextmanager
from unittest.mock import Mock

import pytest
import volume
from http_client import OPENAPI, Http
from listening_server import listening
from postgres_client import RawClient, connected, fails_with
from pygwire import messages
from waiting import WAIT_S_MAX, eventually

from alder_server.gateways import small_batches
from alder_server.gateways.http import connections, subscription
from alder_server.gateways.postgres import server as postgres_server

AWKWARD = 'a\n\nid: 1\r\t"\\,é'
NAMES = (f"t{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("streams"), auth=True) as started:
        yield started


@pytest.fixture
def db(server, caplog):
    """Afterwards, checks that disconnecting has ended the test's subscriptions."""
    with server.connect() as connection:
        yield connection
        eventually(lambda: not running(server), "the end of all subscriptions")
    assert [one.message for one in caplog.get_records("call") if one.levelname == "ERROR"] == []


@pytest.fixture
def table(db):
    name = next(NAMES)
    db.create_collection(name, key_path="k", shards=1, log_partitions=1)
    db.execute(f"INSERT INTO {name} (k, v) VALUES (1, 'one')")
    return name


@pytest.fixture
def http(server):
    return Http(server.http_port, server.token)


def running(server):
    return Http(server.http_port, server.token)("GET", "/v1/queries")["queries"]


@contextmanager
def events(http, sql, last_id="", **members):
    """Yields an iterator over the data of the first event, and of those that are no heartbeat."""

    def read(response):
        fields, is_first = {}, True
        for line in response:
            assert b"\r" not in line
            if line != b"\n":
                name, _, fields[name] = line[:-1].decode().partition(": ")
                continue
            data = json.loads(fields.pop("data"))
            assert fields == ({"event": "error"} if "error" in data else {"id": data["position"]})
            if is_first or any(map(data.get, ("error", "snapshot", "added", "removed"))):
                yield data
            fields, is_first = {}, False

    headers = {"authorization": f"Bearer {http.token}", "last-event-id": last_id}
    with closing(http.connection()) as connection:
        connection.request("POST", "/v1/subscribe", json.dumps({"sql": sql, **members}), headers)
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        response = connection.getresponse()
        assert response.headers["content-type"] == "text/event-stream", response.read()
        yield read(response)


def test_events_have_the_result_then_its_changes_and_can_be_resumed(http, db, table):
    sql = f"SELECT k, v FROM {table} WHERE k < ?"
    with events(http, sql, parameters=[9]) as stream:
        first = next(stream)
        assert first["columns"] == [
            {"name": "k", "type": "BIGINT"},
            {"name": "v", "type": "VARCHAR"},
        ]
        assert (first["snapshot"], first["added"]) == (True, [{"k": 1, "v": "one"}])
        db.append(table, [{"k": 1, "v": AWKWARD}, {"k": 9}])
        second = next(stream)
        assert (second["removed"], second["added"]) == (first["added"], [{"k": 1, "v": AWKWARD}])
    db.execute(f"DELETE FROM {table}")
    for last_id, seen in (("", first), (second["position"], second)):
        with events(http, sql, last_id, parameters=[9], position=first["position"]) as stream:
            one = next(stream)
            assert (one["snapshot"], one["removed"], one["added"]) == (False, seen["added"], [])


def test_a_batch_of_many_messages_is_one_event(http, db, table):
    sql = f"SELECT range AS n, repeat(v, 20) AS v FROM {table}, range(70000) ORDER BY n DESC"
    with events(http, sql) as stream:
        assert [row["n"] for row in next(stream)["added"]] == list(range(70000))[::-1]
        db.append(table, [{"k": 1, "v": "two"}])
        change = next(stream)
    assert [row["v"] for row in change["removed"]] == ["one" * 20] * 70000
    assert [row["v"] for row in change["added"]] == ["two" * 20] * 70000


def test_errors_before_and_after_the_first_event(http, db, table):
    body = OPENAPI["paths"]["/v1/subscribe"]["post"]["requestBody"]["content"]
    assert body["application/json"]["schema"]["properties"].keys() == subscription.MEMBERS.keys()
    sql = f"FROM {table}"
    assert http("POST", "/v1/subscribe", "FROM missing").status == 404
    assert http("POST", "/v1/subscribe", f"DELETE {sql}").status == 400
    assert http("POST", "/v1/subscribe", sql, last_event_id="\xff").status == 400
    for setting in ("as_of = 'log/0:0'", "policy = 'STALENESS <= 5s'", "min_lsn = '0/1'"):
        assert b"reset them" in http("POST", "/v1/subscribe", f"SET {setting}; {sql}").body
    with events(http, f"SUBSCRIBE ({sql});", query_id="mine", snapshot=False) as stream:
        assert next(stream)["added"] == []
        http("DELETE", "/v1/queries/mine")
        assert [one["error"]["reason"] for one in stream] == ["CANCELLED"]


def test_a_revoked_token_ends_the_streams_of_a_views_reader(server, db, table):
    db.execute(f"CREATE VIEW shown AS SELECT k FROM {table}")
    db.access.grant("viewer", ["query"], on="shown")
    token = db.access.create_token("eva", roles=["viewer"])
    with (
        events(Http(server.http_port, token.secret), "FROM shown") as stream,
        RawClient(server.pg_port, user="eva", password=token.secret) as pg,
    ):
        assert next(stream)["position"].startswith("opaque:")
        assert pg.ask(messages.Query(f"COPY (SUBSCRIBE (FROM {table})) TO STDOUT")) == "42501 Z"
        assert pg.ask(messages.Query("COPY (SUBSCRIBE (FROM shown)) TO STDOUT"), until="H") == "H"
        db.access.revoke_token(token.token_id)
        assert [one["error"]["reason"] for one in stream] == ["UNAUTHENTICATED"]
        assert pg.ask().endswith("28000 closed")


def test_many_streams_share_their_formatting_and_have_their_own_limit(http, db, table, monkeypatch):
    count = volume.size(connections.WORKING_MAX + 1, 1000)
    json_rows = Mock(wraps=small_batches.json_rows)
    monkeypatch.setattr(connections, "STREAMS_MAX", count)
    monkeypatch.setattr("aggregator.subscriptions.feed.PAUSE_S", 0)
    with ExitStack() as stack:
        streams = [stack.enter_context(events(http, f"FROM {table}")) for _ in range(count)]
        assert http("POST", "/v1/subscribe", f"FROM {table}").status == 429
        assert http.rows("SELECT 1") == [(1,)]
        monkeypatch.setattr(small_batches, "json_rows", json_rows)
        db.append(table, [{"k": 2, "v": table}])
        for stream in streams:
            assert [next(stream)["added"][0]["v"] for _ in range(2)] == ["one", table]
        assert sum(call.args[0].num_rows for call in json_rows.call_args_list) == 1


def test_slow_readers_get_one_difference_instead_of_a_queue(server, http, db, table):
    sql, updates = f"SELECT v, repeat('x', 20000) FROM {table}", 40
    with (
        connected(server.pg_port, password=server.token) as pg,
        socket.socket(fileno=os.dup(pg.fileno())) as pg_socket,
        copied(pg, f"({sql})") as copy,
        events(http, sql) as slow,
        events(http, sql) as fast,
    ):
        pg_socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        next(fast)
        for number in range(updates, 0, -1):
            db.append(table, [{"k": 1, "v": f"v{number}"}])
            assert next(fast)["added"][0]["v"] == f"v{number}"
        for values in (
            (one["added"][0]["v"] for one in slow),
            (row[0] for row in copy.rows() if row[2] == "added"),
        ):
            assert len(list(iter(values.__next__, "v1"))) < updates / 3


def test_open_streams_do_not_delay_a_shutdown(tmp_path, monkeypatch):
    monkeypatch.setattr(connections, "GRACE_S", 2 * WAIT_S_MAX)
    monkeypatch.setattr("alder_server.gateways.http.connections.SEND_S", 2 * WAIT_S_MAX)
    unread = "SELECT repeat('x', 1000) FROM range(5000)"
    with ExitStack() as stack:
        with listening(tmp_path) as server:
            stream = stack.enter_context(events(Http(server.http_port), unread))
            pg = stack.enter_context(RawClient(server.pg_port)).start()
            pg.ask(messages.Query("COPY (SUBSCRIBE (SELECT 1)) TO STDOUT"), until="H")
        assert pg.ask(until="never").endswith("closed")
        with pytest.raises(ConnectionError):
            next(stream)


@contextmanager
def copied(pg, subscribed, options=""):
    """A COPY that ends with a cancel request."""
    sql = f"COPY (SUBSCRIBE {subscribed}) TO STDOUT {options}"
    with fails_with("57014"), pg.cursor().copy(sql) as copy:
        yield copy
        pg.cancel_safe()
        list(copy)


def batch(copy):
    """The rows of the next batch, its kind and its position."""
    rows = []
    while (row := copy.read_row())[-1] is None:
        rows.append(row[:-1])
    assert not any(row[:-2])
    return rows, *row[-2:]


@pytest.mark.parametrize(("database", "options"), [("alder", ""), ("alder_pg", "(FORMAT binary)")])
def test_copy_sends_batches_and_can_be_cancelled_and_resumed(server, db, table, database, options):
    sql, types = f"(SELECT (k / 2)::float8, v FROM {table})", ["float8", "text", "text", "text"]
    half = 0 if database == "alder_pg" else 0.5
    with connected(server.pg_port, password=server.token, dbname=database) as pg:
        with copied(pg, sql, options) as copy:
            copy.set_types(types)
            assert batch(copy)[:2] == ([(half, "one", "added")], "snapshot")
            db.append(table, [{"k": 1, "v": AWKWARD}])
            rows, _, position = batch(copy)
            assert rows == [(half, "one", "removed"), (half, AWKWARD, "added")]
        assert not running(server)
        pg.execute(f"INSERT INTO {table} (k) VALUES (4)")
        with copied(pg, f"{sql} FROM POSITION '{position}'", options) as copy:
            copy.set_types(types)
            assert batch(copy)[:2] == ([(2, None, "added")], "progress")
        with copied(pg, f"(SELECT range::text FROM {table}, range(40000))", options) as copy:
            assert len(batch(copy)[0]) == 80000
        with fails_with("0A000", "COPY"):
            pg.execute(f"SUBSCRIBE {sql}")


def test_a_prepared_copy_ends_when_its_columns_change(server, db, table):
    with RawClient(server.pg_port, password=server.token) as pg:
        parse = messages.Parse("", f"COPY (SUBSCRIBE (FROM {table} WHERE k < $1)) TO STDOUT")
        run = messages.Bind(param_values=[b"5"]), messages.Execute(), messages.Sync()
        assert pg.ask(parse, messages.Describe("S", ""), *run, until="H") == "1 t n 2 H"
        db.append(table, [{"k": 2, "new": True}])
        assert pg.ask() == "d d 0A000 Z"
        assert "columns have changed" in pg.error


def test_subscribed_sessions_have_their_own_limit(server, db, monkeypatch):
    monkeypatch.setattr(postgres_server, "SESSIONS_MAX", 1)
    monkeypatch.setattr(postgres_server, "STREAMS_MAX", 2)
    with ExitStack() as stack:
        for _ in range(3):
            pg = stack.enter_context(RawClient(server.pg_port, password=server.token))
            assert pg.ask(messages.Query("COPY (SUBSCRIBE (SELECT 1)) TO STDOUT"), until="H") == "H"
        with fails_with(None, "too many connections"):
            connected(server.pg_port, password=server.token)


def test_psql_prints_changes_until_ctrl_c(server, db, table):
    if shutil.which("psql") is None:
        pytest.skip("PSQL TESTS SKIPPED: there is no psql. Install postgresql-client.")
    login = f"host=127.0.0.1 port={server.pg_port} user=admin gssencmode=disable"
    command = ["psql", login, "-Xc", f"COPY (SUBSCRIBE (FROM {table})) TO STDOUT CSV HEADER"]
    environment = os.environ | {"PGPASSWORD": server.token}
    ours, theirs = pty.openpty()
    with (
        os.fdopen(ours) as screen,
        subprocess.Popen(command, stdout=theirs, stderr=subprocess.PIPE, env=environment) as psql,
    ):
        os.close(theirs)
        try:
            assert [next(screen), next(screen)] == ["k,v,_change,_position\n", "1,one,added,\n"]
            assert next(screen).startswith(f",,snapshot,{table}=log/0:1#")
            db.append(table, [{"k": 2, "v": "a,b"}])
            assert next(screen) == '2,"a,b",added,\n'
        finally:
            psql.send_signal(signal.SIGINT)
        assert b"cancelled" in psql.stderr.read()
