"""Alerts use their publisher's privileges, keep their secrets, and call only allowed hosts."""

import asyncio
import base64
import ssl

import pytest
import trustme
from click.testing import CliRunner
from deployment import standalone
from listening_server import listening
from sink_models import state_of
from waiting import eventually
from webhook_receiver import Inbox, receiving, rows, shown

import alder
from aggregator.alerts import webhooks
from aggregator.service import AggregatorSettings
from alder.cli.main import cli
from alder.client import Error
from alder.errors import AlderError
from alder.rpc.security import ChannelSecurity
from alder.v1 import alert_pb2, catalog_pb2, query_pb2
from alder_common.backup.store import BackupStore
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import catalog_client, query_client
from alder_server.restoring import Request, restore
from alder_server.serve.standalone import StandaloneSettings


@pytest.fixture(scope="module")
def hooks():
    with receiving() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def server(tmp_path_factory, hooks):
    """Two query processes with authentication. The alert `old` is from before it was turned on."""
    root = tmp_path_factory.mktemp("alerts")
    with listening(root, settings=allowing(hooks)) as unprotected, unprotected.connect() as db:
        db.execute("CREATE TABLE t AS SELECT 'ana' AS owner, 1 AS n")
        old = hooks.create(db, "old", "AS FROM t WHERE n > 1")
        token = db.access.create_token("admin", ["admin"]).secret
    server = standalone(root, {}, query_processes=2)
    (root / "serve.toml").write_text(f'aggregator.webhook_hosts = "{hooks.url}"')
    server.processes["serve"].arguments += ["--auth", "required", "--log-level", "debug"]
    server.start()
    with alder.connect(server.target, token=token) as server.admin:
        server.token, server.old = token, old
        yield server
    assert server.stop() == {"serve": 0}


def allowing(receiver):
    return StandaloneSettings(aggregator=AggregatorSettings(webhook_hosts=receiver.url))


def token_of(server, user, **grants):
    for right, pattern in grants.items():
        server.admin.access.grant(user, [right], on=pattern)
    return server.admin.access.create_token(user, [user]).secret


def login(server, user, **grants):
    return alder.connect(server.target, token=token_of(server, user, **grants))


def test_an_alert_from_before_authentication_fails(server):
    server.admin.append("t", [{"n": 2}])
    assert server.old.next()["error"] == "FORBIDDEN"
    assert "without authentication" in shown(server.admin, "old")["error"]


def test_a_reader_of_a_view_gets_its_own_rows_and_no_offsets(server, hooks):
    server.admin.execute("CREATE VIEW own AS SELECT n FROM t WHERE owner = current_user")
    with login(server, "ana", query="own", define="ana_*") as ana:
        with pytest.raises(Error, match="lacks the privilege query"):
            hooks.create(ana, "ana_all", "AS FROM t")
        inbox = hooks.create(ana, "ana_own", "AS FROM own")
        assert rows(inbox.next()) == [{"n": 1}]
        server.admin.append("t", [{"owner": "bob", "n": 3}, {"owner": "ana", "n": 4}])
        assert rows(inbox.next()) == [{"n": 4}]
        history = ana.execute("SHOW ALERT HISTORY").fetchall()
        assert len(history) == 2
        assert "log/" not in str([history, inbox.attempts()])
        with pytest.raises(Error, match="AS OF needs the query privilege"):
            ana.execute("TEST ALERT ana_own")
    with login(server, "bob", query="own", define="ana_own") as bob:
        assert [set(row) for row in bob.execute("SHOW ALERTS").fetchall()] == [{"ana_own", None}]
        assert bob.execute("SHOW ALERT HISTORY").fetchall() == []


@pytest.mark.parametrize(("right", "on", "n"), [("query", "t", 10), ("define", "cy_*", 20)])
def test_a_lost_privilege_stops_evaluation_and_delivery(server, hooks, right, on, n):
    admin, name = server.admin, f"cy_{right}"
    hooks.respond = lambda: 500
    with login(server, "cy", query="t", define="cy_*") as cy:
        inbox = hooks.create(cy, name, f"AS SELECT n FROM t WHERE n IN (1, {n})")
    inbox.next()
    admin.access.revoke("cy", [right], on=on)
    for column in "error", "delivery_error":
        eventually(lambda at=column: "cy lacks" in str(shown(admin, name)[at]), column)
    hooks.respond = lambda: 200
    admin.execute("INSERT INTO t (n) VALUES (?)", [n])
    assert len(inbox.notifications()) == 1
    admin.access.grant("cy", [right], on=on)
    assert inbox.next()["error"] == "FORBIDDEN"
    assert rows(inbox.next()) == [{"n": n}]


@pytest.mark.parametrize(
    ("user", "may_read", "error"), [("di", "u", "FORBIDDEN"), ("ed", "t", "INVALID_ARGUMENT")]
)
def test_a_publisher_and_tables_can_not_be_forged(server, hooks, user, may_read, error):
    security = ChannelSecurity(token_of(server, user, define=user, query=may_read))
    definition = alert_pb2.AlertDefinition(
        sql="FROM t", webhook=f"{hooks.url}/hook-of-{user}", publisher={"user": "admin"}
    )

    async def create():
        async with open_channel(server.target, security=security) as channel:
            request = alert_pb2.CreateAlertRequest(name=user, definition=definition)
            return (await catalog_client(channel).create_alert(request)).secret

    assert Inbox(hooks, user, webhooks.secret_text(asyncio.run(create()))).next()["error"] == error


def test_the_secret_and_the_path_stay_with_the_publisher(server, hooks):
    inbox = hooks.create(server.admin, "kept", "AS SELECT DISTINCT 1 AS one FROM t")
    inbox.next()
    with pytest.raises(Error, match="expected AS"):
        hooks.create(server.admin, "kept", "")
    security = ChannelSecurity(token_of(server, "fay", query="*", operate="*"))

    async def responses():
        async with open_channel(server.target, security=security) as channel:
            return [
                await catalog_client(channel).list_alerts(alert_pb2.ListAlertsRequest()),
                await query_client(channel).status(query_pb2.StatusRequest()),
                await anext(catalog_client(channel).watch(catalog_pb2.WatchRequest())),
            ]

    seen = b"".join(one.SerializeToString() for one in asyncio.run(responses()))
    assert b"DISTINCT 1" in seen
    seen += server.processes["serve"].log_path.read_bytes()
    text = inbox.secret.removeprefix("whsec_").encode()
    assert [one for one in (text, base64.b64decode(text), b"hook-of-") if one in seen] == []
    with login(server, "gus", define="kept") as gus:
        assert hooks.create(gus, "kept", "AS SELECT 1 WHERE false").secret != inbox.secret
        assert gus.execute("SHOW ALERT HISTORY kept").fetchall() == []


def test_a_restored_alert_keeps_its_notifications_until_the_promotion(
    server, hooks, tmp_path, monkeypatch
):
    inbox = hooks.create(server.admin, "saved", "AS SELECT n FROM t WHERE n IN (1, 30, 31)")
    inbox.next()
    eventually(lambda: not shown(server.admin, "saved")["pending"], "the delivery")
    monkeypatch.setenv("ALDER_TOKEN", server.token)
    server.alder("backup", "create", str(tmp_path / "store")).check_returncode()
    server.admin.append("t", [{"n": 30}])
    assert inbox.next()["sequence"] == 2
    restore(BackupStore(str(tmp_path / "store")), tmp_path / "data", Request(), print)
    with listening(tmp_path, auth=True, settings=allowing(hooks)) as copy, copy.connect() as db:
        db.append("t", [{"n": 31}])
        eventually(lambda: "alder backup promote" in str(shown(db, "saved")), "the hold")
    with listening(tmp_path, auth=True) as copy, copy.connect() as db:
        assert not CliRunner().invoke(cli, ["backup", "promote"], env=copy.environment()).exit_code
        eventually(lambda: "webhook_hosts" in str(shown(db, "saved")), "the refusal")
    assert len(inbox.notifications()) == 2
    with listening(tmp_path, auth=True, settings=allowing(hooks)):
        got = inbox.next()
    assert (got["sequence"], rows(got), got["resolved"]) == (2, [{"n": 31}], [])


def send(hosts, receiver):
    asyncio.run(webhooks.Webhooks(hosts).send(receiver.url, b"key", "msg_1", b"{}"))


@pytest.mark.quick
def test_neither_a_url_nor_a_redirect_nor_a_proxy_reaches_another_host(monkeypatch):
    with receiving() as allowed, receiving() as other:
        monkeypatch.setenv("http_proxy", other.url)
        monkeypatch.setenv("no_proxy", "")
        for hosts in None, allowed.url, other.url.removeprefix("http://"):
            with pytest.raises(AlderError, match="not allowed"):
                send(hosts, other)
        allowed.respond, allowed.location = lambda: 307, other.url
        with pytest.raises(AlderError, match="redirects are not followed"):
            send(allowed.url, allowed)
        assert (len(allowed.requests), other.requests) == (1, [])


def test_a_receiver_needs_a_trusted_certificate_and_must_respond(tmp_path, monkeypatch):
    authority, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    with receiving(tls) as receiver:
        with pytest.raises(AlderError, match="CERTIFICATE_VERIFY_FAILED"):
            send(receiver.url, receiver)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        send(receiver.url, receiver)
        assert len(receiver.requests) == 1
        receiver.shutdown()
        monkeypatch.setattr(webhooks, "TIMEOUT_S", 0.05)
        with pytest.raises(AlderError, match="did not respond"):
            send(receiver.url, receiver)


def test_a_sink_needs_its_privileges_for_as_long_as_it_runs(server):
    admin = server.admin
    admin.execute("CREATE TABLE sunk_in AS SELECT 1 AS n")
    admin.execute("CREATE TABLE sunk_out (n BIGINT)")
    create = "CREATE SINK feed INTO sunk_out AS FROM sunk_in"
    with login(server, "sam", define="feed") as sam, login(server, "eve", query="feed") as eve:
        for right, name in ("append", "sunk_out"), ("query", "sunk_in"), ("define", "sunk_in"):
            with pytest.raises(Error, match=right):
                sam.execute(create)
            admin.access.grant("sam", [right], on=name)
        eventually(lambda: sam.execute(create), "the sink", Error)
        eventually(lambda: admin.execute("SELECT n FROM sunk_out").fetchall() == [(1,)], "the row")
        assert eve.execute("SHOW SINKS").fetchall() == [("feed", *[None] * 11)]
        for sql in "ALTER SINK feed PAUSE", "DROP SINK feed", "CREATE SNAPSHOT s OF sunk_in":
            with pytest.raises(Error, match="define"):
                eve.execute(sql)
        admin.access.revoke("sam", ["query"], on="sunk_in")
        eventually(lambda: state_of(admin, "feed")["state"] == "failed", "the failure")
        admin.execute("INSERT INTO sunk_in VALUES (2)")
        assert admin.execute("SELECT n FROM sunk_out").fetchall() == [(1,)]
        sam.execute("DROP SINK feed")


def test_a_snapshot_shows_no_more_than_a_user_may_see(server):
    admin = server.admin
    admin.execute("CREATE TABLE pinned AS SELECT 'pat' AS owner, 1 AS n")
    admin.execute("CREATE VIEW pinned_own AS SELECT n FROM pinned WHERE owner = current_user")
    admin.execute("CREATE SNAPSHOT closed OF pinned_own")
    with login(server, "pat", query="pinned_own") as pat, login(server, "nob", query="x") as nob:
        with pytest.raises(Error, match="needs the query privilege"):
            pat.execute("FROM pinned_own AS OF SNAPSHOT closed")
        assert [row[2:] for row in pat.execute("SHOW SNAPSHOTS")] == [([], ["pinned_own@1"], "")]
        with pytest.raises(Error, match="define"):
            pat.execute("DROP SNAPSHOT closed")
        assert nob.execute("SHOW SNAPSHOTS").fetchall() == []
    admin.execute("DROP SNAPSHOT closed")
