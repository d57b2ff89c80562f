"""PostgreSQL protocol: who can log in, what each message may do, and who can cancel."""

import asyncio
import json
import socket
import threading
import time
from contextlib import AsyncExitStack
from types import SimpleNamespace
from unittest.mock import patch

import psycopg
import pytest
from joserfc import jwt
from joserfc.jwk import ECKey
from listening_server import listening
from postgres_client import RawClient, connected, fails_with
from pygwire import messages as m
from waiting import WAIT_S_MAX

from alder.auth.settings import AuthSettings, JwtSettings
from alder_server.commands.certs import write_certificates
from alder_server.gateways.postgres import server as gateway
from alder_server.gateways.postgres.session.protocol import REQUESTS
from alder_server.serve.standalone import StandaloneSettings
from leaf.service import Leaf

KEY, FOREIGN = (ECKey.generate_key("P-256", {"kid": "a"}) for _ in range(2))
ROLES = {right: (right, "t") for right in ("query", "append", "define", "operate")}
ROLES["other"] = ("query", "u")
READ = "SELECT n FROM t LIMIT 1"
PREPARE = m.Parse("s", READ), m.Bind("p", "s")
TABLE = [
    # The messages, the role that may send them (None: any role), and the response
    ([m.Query(READ)], "query", "T D C Z"),
    ([m.Query(f"DECLARE c CURSOR FOR {READ}; FETCH c")], "query", "C T D C Z"),
    ([m.Query(f"COPY ({READ}) TO STDOUT")], "query", "H d c C Z"),
    ([m.Query("COPY t (n) FROM STDIN"), m.CopyData(b"1\n"), m.CopyDone()], "append", "G C Z"),
    ([m.Query("SHOW timezone")], None, "T D C Z"),
    ([m.Parse("", READ), m.Sync()], None, "1 Z"),
    ([m.Bind("", "s"), m.Sync()], None, "2 Z"),
    ([m.Describe("S", "s"), m.Sync()], "query", "t T Z"),
    ([m.Describe("P", "p"), m.Sync()], "query", "T Z"),
    ([m.Execute("p"), m.Sync()], "query", "D C Z"),
    ([m.Close("S", "s"), m.Sync()], None, "3 Z"),
    ([m.FunctionCall()], None, "0A000 Z"),
]


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    with (
        patch.object(gateway, "serve", wraps=gateway.serve) as serve,
        listening(tmp_path_factory.mktemp("plain"), auth=True, http=False) as server,
        server.connect() as admin,
    ):
        admin.create_collection("t")
        admin.execute(READ, min_positions=admin.append("t", [{"n": 1}]))
        for role, (right, name) in ROLES.items():
            admin.access.grant(role, [right], name)
        server.access, server.backend = admin.access, serve.call_args.args[1]
        yield server


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    root = tmp_path_factory.mktemp("secure")
    (root / "keys").write_text(json.dumps({"keys": [KEY.as_dict(private=False)]}))
    auth = AuthSettings(jwt=JwtSettings("issuer", "alder", str(root / "keys")))
    settings = StandaloneSettings(auth=auth)
    with listening(root, auth=True, tls=True, http=False, settings=settings) as server:
        yield server


def signed(key=KEY, **changed):
    claims = {"iss": "issuer", "aud": "alder", "sub": "ana", "exp": time.time() + 1e4}
    return jwt.encode({"alg": "ES256", "kid": "a"}, claims | changed, key, algorithms=["ES256"])


def login(server, **options):
    """Logs in, and returns the user's name or the error."""
    if server.tls_files:
        options = {"sslmode": "verify-full", "sslrootcert": server.tls_files["tls_ca"]} | options
    try:
        with connected(server.pg_port, **options) as pg:
            return pg.execute("SHOW session_authorization").fetchone()[0]
    except psycopg.OperationalError as error:
        return str(error)


def prepared(server, user, token):
    client = RawClient(server.pg_port, user=user, password=token)
    assert client.ask(*PREPARE, m.Flush(), until="2") == "1 2"
    return client


def test_the_table_has_every_request():
    assert {sent[0].identifier for sent, _, _ in TABLE} == set(REQUESTS)


@pytest.mark.parametrize("role", ROLES)
def test_each_message_by_role(plain, role):
    token = plain.access.create_token(role, [role]).secret
    for sent, needed, answer in TABLE:
        with prepared(plain, role, token) as client:
            assert client.ask(*sent) == (answer if needed in (None, role) else "42501 Z"), sent


def test_no_message_is_answered_before_a_login(plain):
    for sent, _, _ in TABLE:
        with RawClient(plain.pg_port) as client:
            assert client.start(until="R").ask(*sent) == "28000 closed"


@pytest.mark.parametrize("how", ["revoked", "expired"])
def test_no_message_is_answered_once_the_token_is_invalid(plain, how, monkeypatch):
    token = plain.access.create_token(how, ["admin"], 3_600).secret
    clients = [prepared(plain, how, token) for _ in TABLE]
    if how == "revoked":
        plain.access.revoke_token(token)
    else:
        later = SimpleNamespace(time=lambda: time.time() + 3_601, monotonic=time.monotonic)
        monkeypatch.setattr("alder_server.guard.service.time", later)
    for client, (sent, _, _) in zip(clients, TABLE, strict=True):
        with client:
            assert client.ask(*sent) == "28000 closed"
    assert login(plain, user=how, password=token) == login(plain, password="wrong")


def test_a_revoked_privilege_closes_cursors(plain):
    token = plain.access.create_token("bo", ["query"]).secret
    with connected(plain.pg_port, user="bo", password=token) as pg:
        pg.execute(f"DECLARE c CURSOR WITH HOLD FOR {READ}")
        plain.access.unassign("bo", ["query"])
        with fails_with("34000"):
            pg.execute("FETCH c")


@pytest.mark.parametrize("statement", ["FROM shared", "EXECUTE shared_query"])
def test_a_cursor_is_closed_when_the_publisher_loses_the_privilege(plain, statement):
    plain.access.grant("publisher", ["query", "define"], "*")
    plain.access.grant("shared", ["query"], "shared*")
    with plain.connect(token=plain.access.create_token("di", ["publisher"]).secret) as di:
        di.execute("CREATE OR REPLACE VIEW shared AS SELECT n FROM t, range(3)")
        di.execute("CREATE OR REPLACE QUERY shared_query AS SELECT n FROM t, range(3)")
    with RawClient(
        plain.pg_port, user="ed", password=plain.access.create_token("ed", ["shared"]).secret
    ) as client:
        client.ask(m.Query("BEGIN; DECLARE own CURSOR FOR FROM range(3); FETCH own"))
        fetch = m.Execute("p", 1), m.Sync()
        assert client.ask(m.Parse("s", statement), m.Bind("p", "s"), *fetch) == "1 2 D s Z"
        plain.access.grant("unrelated", ["query"], "t")
        plain.access.revoke("unrelated", ["query"], "t")
        assert client.ask(*fetch) == "D s Z"
        plain.access.revoke("publisher", ["query"], "*")
        assert client.ask(m.Query("FETCH own")) == "T D C Z"
        assert client.ask(*fetch) == "34000 Z"


def test_each_token_of_a_user_logs_in_and_all_failures_look_alike(plain):
    tokens = [plain.access.create_token("cy").secret for _ in range(2)]
    assert [login(plain, user="cy", password=token) for token in tokens] == ["cy", "cy"]
    wrong = [("cy", "wrong"), ("cy", plain.token), ("cy", plain.secret), ("nobody", tokens[0])]
    wrong += [("cy'; DROP VIEW v; --", tokens[0]), (tokens[0], "cy")]
    [error] = {login(plain, user=user, password=password) for user, password in wrong}
    assert "password authentication failed" in error


def test_a_jwt_with_many_groups_works_on_both_protocols(secure):
    token = signed(roles=["admin", *(f"{number:036}" for number in range(309))])
    assert 16_300 < len(token) <= 16_384
    assert login(secure, user="jwt", password=token) == "ana"
    with secure.connect(token=token) as ana:
        # Above its soft limit on headers, gRPC rejects only a random share of the calls.
        assert [ana.execute("SELECT 1").fetchall() for _ in range(10)] == [[(1,)]] * 10


def test_a_jwt_logs_in_over_tls_only(plain, secure):
    assert login(secure, user="jwt", password=signed()) == "ana"
    for wrong in (signed(FOREIGN), signed(aud="other"), signed(exp=1), secure.secret):
        assert login(secure, user="jwt", password=wrong) == login(secure, password="wrong")
    with RawClient(plain.pg_port) as client:
        assert client.ask(m.StartupMessage({"user": "jwt"})) == "28000 closed"


def test_a_certificate_logs_in_as_its_own_user(tmp_path):
    def files(folder):
        return {"sslcert": f"{folder}/admin.pem", "sslkey": f"{folder}/admin.key"}

    write_certificates(tmp_path / "foreign")
    with listening(tmp_path, auth=True, mutual=True, http=False) as server:
        own = files(server.certs)
        assert login(server, **own) == "admin"
        assert "authentication failed" in login(server, user="ana", password="none", **own)
        assert "failed" in login(server, **files(tmp_path / "foreign"))
        assert "failed" in login(server, password=server.token)


def test_tls_is_required_and_carries_large_messages(secure):
    assert "needs TLS" in login(secure, password=secure.token, sslmode="disable")
    with connected(secure.pg_port, password=secure.token) as pg:
        long = "x" * 500_000
        assert (
            pg.execute("SELECT %s FROM (VALUES (1), (2), (3))", [long]).fetchall() == [(long,)] * 3
        )


def test_malformed_tls_negotiation(secure, monkeypatch):
    with RawClient(secure.pg_port) as client:
        assert client.ask(m.SSLRequest(), m.StartupMessage({})) == "08P01 closed"
    monkeypatch.setattr(gateway, "LOGIN_S_MAX", 0.2)
    for sent in (b"\x16\3\1", b"no handshake"):
        with RawClient(secure.pg_port) as client:
            client.send(m.SSLRequest())
            client.socket.recv(1)
            assert client.ask(sent).endswith("closed")


@pytest.fixture
def held_leaf(monkeypatch):
    """Makes fragments hang until cancelled, with events that signal their start and end."""
    begun, ended = threading.Event(), threading.Event()

    async def answer(*_, **__):
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    monkeypatch.setattr(Leaf, "answer", answer)
    return begun, ended


@pytest.fixture
def other_port(plain):
    """The port of a second gateway that shares no sessions, as in another query process."""
    stack, listener = AsyncExitStack(), socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    plain.run(gateway.serve(stack, plain.backend, listener))
    yield port
    plain.run(stack.aclose())


@pytest.mark.parametrize("way", ["same gateway", "other gateway", "client vanishes"])
def test_cancelling_reaches_the_leaf(plain, held_leaf, other_port, way):
    (begun, ended), port = held_leaf, other_port if way == "other gateway" else plain.pg_port
    with patch.object(gateway, "_session_id", wraps=gateway._session_id) as spy:
        client = RawClient(plain.pg_port, password=plain.token, options="-c timeout_s=3600")
    [key] = spy.call_args.args
    with client:
        client.send(m.Query(READ))
        assert begun.wait(WAIT_S_MAX)
        with RawClient(port) as stranger:
            assert stranger.ask(m.CancelRequest(key.process_id, b"guess")) == "closed"
        assert not ended.is_set()
        if way != "client vanishes":
            with RawClient(port) as other:
                other.send(m.CancelRequest(key.process_id, key.secret_key))
            assert client.ask() == "57014 Z"
            assert client.ask(m.Query("SELECT 1")) == "T D C Z"
    assert ended.wait(WAIT_S_MAX)
