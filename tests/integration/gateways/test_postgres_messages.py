"""The PostgreSQL protocol at message level: order, cancellation, bad input and limits."""

import random
from contextlib import ExitStack

import psycopg
import pyarrow as pa
import pytest
from listening_server import listening
from postgres_client import RawClient, connected
from pygwire import messages as m
from waiting import eventually

from alder_server.gateways.postgres import server as gateway
from alder_server.gateways.postgres.session.portals import PORTALS_MAX, STATEMENTS_MAX

LARGE = "SELECT n, repeat('x', 2000) FROM t"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("postgres")
    with listening(root, http=False) as server, server.connect() as alder:
        alder.create_collection("t")
        token = alder.append("t", pa.table({"n": range(20_000)}))
        alder.execute("SELECT count(*) FROM t", min_positions=token)
        yield server


@pytest.fixture
def client(server):
    with RawClient(server.pg_port) as client:
        yield client.start()


def stages(server):
    with connected(server.pg_port) as pg:
        return [row[1] for row in pg.execute("SHOW QUERIES") if "SHOW QUERIES" not in row]


def test_a_multi_statement_query_runs_up_to_its_first_error(client):
    assert client.ask(m.Query("SELECT 1; BEGIN; SELECT x; SELECT 2")) == "T D C C 42703 Z"
    assert client.ask(m.Query(" ; -- nothing")) == "I Z"


def test_a_portal_returns_its_rows_in_parts_until_sync(client):
    begin = m.Parse("s", "SELECT n FROM t WHERE n < $1 ORDER BY n"), m.Bind("p", "s", [], [b"3"])
    assert client.ask(*begin, m.Describe("P", "p"), m.Flush(), until="T") == "1 2 T"
    assert client.ask(*[m.Execute("p", 2)] * 3, m.Sync()) == "D D s D C C Z"
    assert client.rows == [[b"0"], [b"1"], [b"2"]]
    assert client.ask(m.Execute("p"), m.Sync()) == "34000 Z"


def test_after_an_error_messages_are_skipped_until_sync(client):
    assert client.ask(m.Parse("s", "SELECT $1", [23]), m.Sync()) == "1 Z"
    for wrong, state in [
        (m.Parse("s", "SELECT 1"), "42P05"),
        (m.Parse("", "SELECT 1; SELECT 2"), "42601"),
        (m.Parse("", "SELECT $999999999999"), "54000"),
        (m.Bind("", "s"), "08P01"),
        (m.Bind("", "s", [0], [b"x"]), "22P02"),
        (m.Bind("", "s", [1], [b"x"]), "22P03"),
    ]:
        assert client.ask(wrong, m.Execute(), m.Query("SELECT 1"), m.Sync()) == f"{state} Z"


def test_a_newer_client_gets_the_supported_protocol_version(server):
    with RawClient(server.pg_port) as client:
        assert client.ask(m.StartupMessage({"_pq_.x": "1"}, 0x30002)).startswith("v R")
    if psycopg.pq.version() >= 180_000:
        with connected(server.pg_port, max_protocol_version="latest") as pg:
            assert pg.execute("SELECT 1").fetchall() == [(1,)]


def test_a_client_that_does_not_read_blocks_only_its_own_query(server):
    with RawClient(server.pg_port) as client:
        client.start().ask(m.Query(LARGE), until="D")
        with connected(server.pg_port) as other:
            assert other.execute(LARGE).rowcount == 20_000
        assert stages(server) == ["sending"]
    eventually(lambda: not stages(server), "the end of the query")


def test_a_cancelled_cursor_does_not_resume_after_a_gap(server, client):
    client.ask(m.Query(f"DECLARE c CURSOR WITH HOLD FOR {LARGE}; FETCH ALL c"), until="D")
    with RawClient(server.pg_port) as other:
        other.ask(m.CancelRequest(client.key.process_id, client.key.secret_key))
    assert client.ask().endswith("D 57014 Z")
    assert client.ask(m.Query("FETCH c")) == "34000 Z"


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        ((1_000_000).to_bytes(4), "08P01 closed"),
        (bytes(4), "08P01 closed"),
        (b"GET / HTTP/1.1\r\n\r\n", "08P01 closed"),
        (m.StartupMessage({}, 0x20000), "0A000 closed"),
        (b"\0\0\0\x0a\0\3\0\0us", "08P01 closed"),
        (m.StartupMessage({"statement_timeout": "soon"}), "22023 closed"),
        (m.CancelRequest(1, b"none"), "closed"),
    ],
)
def test_a_bad_startup_message_is_refused_without_waiting_for_more(server, sent, answer):
    with RawClient(server.pg_port) as client:
        assert client.ask(sent) == answer


@pytest.mark.parametrize("sent", [b"Q\x7f\0\0\0", b"?\0\0\0\4", b"B\0\0\0\5\0"])
def test_a_bad_message_ends_the_session(client, sent):
    assert client.ask(sent) == "08P01 closed"


def test_a_statement_that_is_not_utf8_is_an_error(client):
    assert client.ask(b"Q\0\0\0\6\xe4\0") == "22021 Z"


def test_damaged_messages_cause_no_internal_error(server, caplog):
    rng = random.Random(1)
    good = [m.Parse("s", "SELECT $1", [1700]), m.Describe("S", "s")]
    good += [m.Bind("p", "s", [1], [b"\0\1" + bytes(7) + b"\5"], [1]), m.Execute("p", 1)]
    for _ in range(100):
        sent = [bytearray(one.to_wire()) for one in good]
        victim = rng.choice(sent)
        victim[rng.randrange(5, len(victim))] = rng.choice([0, 1, 255, rng.randrange(256)])
        with RawClient(server.pg_port) as client:
            assert "XX000" not in client.start().ask(*map(bytes, sent), m.Sync())
    assert not [one for one in caplog.records if one.exc_info]


def test_idle_connections_do_not_lock_out_other_clients(server, client, monkeypatch):
    monkeypatch.setattr(gateway, "LOGIN_S_MAX", None)
    with ExitStack() as stack:
        silent = []
        for _ in range(1_000):
            silent.append(stack.enter_context(RawClient(server.pg_port)))
            if len(silent) > gateway.LOGINS_MAX + 50:
                with silent.pop(0) as oldest:
                    assert oldest.ask() == "closed"
        assert stages(server) == []
        assert client.ask(m.Query("SELECT 1")) == "T D C Z"
    monkeypatch.setattr(gateway, "LOGIN_S_MAX", 0.01)
    with RawClient(server.pg_port) as slow:
        assert slow.ask(b"\0\0") == "closed"


def test_an_idle_session_makes_way_when_the_server_is_full(server, client, monkeypatch):
    monkeypatch.setattr(gateway, "SESSIONS_MAX", 1)
    monkeypatch.setattr("alder_server.gateways.silence.SILENT_S_MIN", 0)
    with RawClient(server.pg_port) as other:
        assert other.start().ask(m.Query("SELECT 1")) == "T D C Z"
    assert client.ask() == "57P05 closed"


def test_session_resources_are_limited(server, client, monkeypatch):
    many = [m.Parse(f"s{n}", "SELECT 1") for n in range(STATEMENTS_MAX + 1)]
    assert client.ask(*many, m.Sync()) == "1 " * STATEMENTS_MAX + "54000 Z"
    many = [m.Bind(f"p{n}", "s0") for n in range(PORTALS_MAX + 1)]
    assert client.ask(*many, m.Sync()) == "2 " * PORTALS_MAX + "54000 Z"
    assert client.ask(m.Query("DEALLOCATE ALL")) == "C Z"
    many = [m.Parse(str(n) * 500_000, "SELECT 1") for n in range(10)]
    assert client.ask(*many, m.Sync()).endswith("1 54000 Z")
    assert client.ask(m.Query("".join(f"SET a.b{n} = 1;" for n in range(101)))).endswith("54000 Z")
    row = [m.CopyData(b"x" * (9 << 20))] * 2
    assert client.ask(m.Query("COPY t FROM STDIN"), *row) == "G 54000 Z"
    monkeypatch.setattr(gateway, "SESSIONS_MAX", 1)
    with RawClient(server.pg_port) as other:
        assert other.ask(m.StartupMessage({})) == "53300 closed"
