"""Tokens, roles and users on a server, and the privileges that each command needs."""

import json
import re
import shlex
import subprocess
from itertools import count
from types import SimpleNamespace

import fork_server
import grpc
import pytest
from click.testing import CliRunner
from listening_server import listening
from manual import ROOT, terminal
from waiting import eventually

from alder.auth.model import FIRST_RIGHTS, Grant, Right
from alder.auth.settings import AuthSettings
from alder.cli.main import cli
from alder.client import Error
from alder.protocol import numbered_path
from alder.v1 import catalog_pb2
from alder_server.serve.standalone import StandaloneSettings

NUMBERS = count()
PAGE = "docs/operate/security.md"


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return tmp_path_factory.mktemp("access")


@pytest.fixture(scope="module")
def server(root):
    settings = StandaloneSettings(auth=AuthSettings(audit_file=f"{root}/audit"))
    (root / "in.jsonl").write_text('{"k": 1}\n{"no key": 2}\n')
    with listening(root, auth=True, postgres=False, http=False, settings=settings) as server:
        with server.connect() as admin:
            for name in "events", "salaries":
                admin.create_collection(name, key_path="k", shards=1, log_partitions=1)
                admin.execute(f"FROM {name}", min_positions=admin.append(name, [{"k": 0}]))
            admin.execute("CREATE VIEW events_paid AS SELECT k FROM salaries")
        yield server


def token_with(server, rights, on="events*"):
    name = f"user{next(NUMBERS)}"
    with server.connect() as admin:
        admin.access.grant(name, rights, on)
        return admin.access.create_token(name, [name])


def alder(server, line, token=None):
    environment = server.environment() | ({"ALDER_TOKEN": token} if token else {})
    if line.startswith(("verify", "backup create")):
        # gRPC's asynchronous API is not made for a second event loop beside the server's.
        command = [*fork_server.alder(), *shlex.split(line)]
        ran = subprocess.run(command, env=environment, capture_output=True, text=True)
        return SimpleNamespace(exit_code=ran.returncode, output=ran.stdout, stderr=ran.stderr)
    return CliRunner().invoke(cli, shlex.split(line), env=environment)


def answer(server, line, token=None):
    ran = alder(server, f"{line} --format json", token)
    assert ran.exit_code == 0, ran.output
    return json.loads(ran.stdout)


def test_the_life_cycle_of_a_user(server, root):
    name = "o'neil; DROP--"
    answer(server, "role grant staff query append --on 'ev*'")
    made = answer(server, f'token create "{name}" --role staff --expires 2d --note laptop')
    secret = made.pop("secret")
    assert made in answer(server, "token list")
    assert {"user": name, "roles": ["staff"]} in answer(server, "user list")
    assert "append, query on ev*" in alder(server, "role list").stdout
    assert "laptop" in alder(server, "token list").stdout
    answer(server, "role revoke staff append --on 'ev*'")
    assert answer(server, "whoami", secret)["grants"] == [{"right": "query", "pattern": "ev*"}]
    answer(server, "role drop staff")
    answer(server, "role grant staff query --on '*'")
    answer(server, f'user assign "{name}" admin')
    assert answer(server, "whoami", secret)["roles"] == ["admin"]
    answer(server, f'user unassign "{name}" admin')
    assert "needs the role admin" in alder(server, "token list", secret).stderr
    answer(server, f"token revoke {made['token_id']}")
    assert "not valid" in alder(server, "whoami", secret).stderr
    back_in = f'token create "{name}" --secret-file {root}/data/node-secret'
    secret = alder(server, back_in, secret).stdout.strip()
    assert name in alder(server, "whoami", secret).stdout
    answer(server, f'user drop "{name}"')
    assert "not valid" in alder(server, "whoami", secret).stderr


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("token create x --role typo", "no role 'typo'"),
        ("token create ''", "printable"),
        ("token create x --expires 0d", "above 0"),
        ("token create x --expires soon", "not a period"),
        (f"token create x --note {'n' * 256}", "limit is 255"),
        ("token revoke 12", "no token has this id"),
        ("role grant x query --on '?'", "not a pattern"),
        ("role revoke wide query --on events", "has no grant"),
        ("role drop admin", "built in"),
        ("user unassign x admin", "does not have"),
        ("user drop x", "no user"),
    ],
)
def test_a_mistake_is_explained_and_changes_nothing(server, line, said):
    with server.connect() as admin:
        access = admin.access
        access.grant("wide", "query")
        before = access.users(), access.roles(), access.tokens()
        assert said in alder(server, line).stderr
        assert (access.users(), access.roles(), access.tokens()) == before


@pytest.mark.parametrize(
    ("rights", "on", "lines"),
    [
        ("", "events", ["status", "collection list", "whoami"]),
        ("query", "events", ["sql 'FROM events'", "collection show events"]),
        ("append", "events", ["ingest events ROOT/in.jsonl", "log status events"]),
        ("append query", "events", ["ingest events ROOT/in.jsonl --wait --start-over"]),
        ("define", "new", ["collection create new", "rebuild new", "collection drop new --yes"]),
        ("operate", "events", ["source events pause", "source events resume", "rebuild events"]),
        ("operate query", "events", ["quarantine events list", "quarantine events redrive"]),
        ("operate query", "events", ["verify events"]),
        ("operate", "*", ["shards", "nodes", "jobs list", "rebalance --dry-run"]),
        ("operate query", "*", ["backup create ROOT/store"]),
        (" ".join(FIRST_RIGHTS), "*", ["collection create files --source file://ROOT/in.jsonl"]),
        (" ".join(FIRST_RIGHTS), "*", ["source salaries add file://ROOT/in.jsonl"]),
    ],
)
def test_commands_work_with_their_privileges_and_the_first_needs_all_of_them(
    server, root, rights, on, lines
):
    lines = [line.replace("ROOT", str(root)) for line in lines]
    for lacking in rights.split():
        refused = alder(server, lines[0], token_with(server, set(Right) - {lacking}, on).secret)
        assert refused.exit_code
        assert re.search("lacks the privilege|needs the role", refused.stderr), refused.stderr
    token = token_with(server, rights.split(), on).secret
    for line in lines:
        ran = alder(server, line, token)
        assert ran.exit_code == 0, (line, ran.output)


def test_a_writer_is_notified_of_its_quarantined_records(server, root):
    writer = token_with(server, ["append", "query"]).secret
    ran = alder(server, f"ingest events {root}/in.jsonl --wait", writer)
    assert "1 of 2 records" in ran.stderr


def raw(channel, rpc, token):
    """The raw bytes of the responses to an empty request."""
    call = channel.unary_stream(numbered_path(f"/alder.v1.{rpc}"))
    return call(b"", metadata=[("authorization", f"Bearer {token}")])


def test_responses_contain_no_hashes_and_no_names_that_the_caller_may_not_see(server):
    reader = token_with(server, ["query"]).secret
    with grpc.insecure_channel(server.target) as channel:
        for rpc in "Catalog/Watch", "Query/Status":
            sent = next(raw(channel, rpc, reader))
            assert (b"events_paid" in sent, b"salaries" in sent) == (True, False)
        of_nodes = next(raw(channel, "Catalog/Watch", server.secret))
        access = catalog_pb2.CatalogSnapshot.FromString(of_nodes).access
        hidden = [access.salt_seed, *(one.hashes.server_key for one in access.tokens.values())]
        for rpc in (
            "Catalog/Watch",
            "Query/Status",
            "Cluster/DescribeCluster",
            "Access/DescribeAccess",
        ):
            sent = next(raw(channel, rpc, server.token))
            assert not any(one in sent for one in hidden), rpc
    owner = token_with(server, ["define"], "salarie").secret
    assert "salaries" not in alder(server, "collection drop salarie --yes", owner).stderr


def test_the_audit_log_records_who_did_what_up_to_the_revocation(server, root):
    made = token_with(server, ["query"])
    with server.connect(token=made.secret) as user, grpc.insecure_channel(server.target) as channel:
        user.execute("FROM events").fetchall()
        with pytest.raises(Error):
            user.execute("FROM salaries")
        with pytest.raises(Error):
            user.drop_collection("events")
        next(watch := raw(channel, "Catalog/Watch", made.secret))
        answer(server, f"token revoke {made.token_id}")
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            list(watch)

    def lines():
        found = [one for one in (root / "audit").read_text().splitlines() if made.token_id in one]
        return len(found) >= 6 and list(map(json.loads, found))

    found = eventually(lines, "the audit log")
    assert [(one["user"], one["action"], one["about"], one["allowed"]) for one in found] == [
        (made.user, "Query.Execute", "events", True),
        (made.user, "Query.Execute", "salaries", False),
        (made.user, "Catalog.DropCollection", "events", False),
        (made.user, "Catalog.Watch", "", True),
        ("admin", "Access.RevokeToken", f'token_id: "{made.token_id}"', True),
        (made.user, "Catalog.Watch", "", False),
    ]
    assert {one["client"] for one in found} == {"ipv4:127.0.0.1"}


def test_a_backup_keeps_users_but_their_tokens_wait_for_the_promotion(server, tmp_path):
    reader, leaked = token_with(server, ["query"]).secret, token_with(server, ["query"])
    for line in f"create {tmp_path}/store", f"restore {tmp_path}/store --data {tmp_path}/data":
        assert alder(server, f"backup {line}").exit_code == 0
    with server.connect() as admin:
        eventually(lambda: admin.status().catalog.collections["events"].backed_up_us, "its time")
    with (
        listening(tmp_path, auth=True, postgres=False, http=False) as restored,
        restored.connect(token=reader) as user,
    ):
        assert restored.secret != server.secret
        with pytest.raises(Error, match="alder backup promote"):
            user.access.whoami()
        assert "alder backup promote" in alder(restored, "status").output
        # Whoever has an old token can't bring it back, and a new token needs the role admin.
        for token in (
            server.environment()["ALDER_TOKEN"],
            token_with(restored, ["operate"], "*").secret,
        ):
            assert alder(restored, "backup promote", token).exit_code == 1
        secret = f"--secret-file {tmp_path}/data/node-secret"
        for line in f"token revoke {leaked.token_id}", "backup promote":
            assert alder(restored, f"{line} {secret}", reader).exit_code == 0
        assert "promote" not in alder(restored, "status").output
        assert alder(restored, "sql 'SELECT 1'", leaked.secret).exit_code == 1
        assert user.access.whoami().grants == {Grant(Right.QUERY, "events*")}
        sql = "SELECT min(k) FROM events_paid"
        assert eventually(lambda: user.execute(sql).fetchall(), "an answer", Error) == [(0,)]


def test_the_manual_sets_a_server_up(tmp_path):
    with terminal(tmp_path) as shell:
        server, *_, asked = shell.follow(PAGE, "Set it up")
        assert "click" in asked.stdout
        refused = shell.run("ALDER_TOKEN=$ANA alder sql 'FROM events'", check=False)
        assert "lacks the privilege" in refused.stderr
        shell.stop_server()
        assert '"user":"ana"' in server.stderr
        for secret in shell.run("echo $ANA $ALDER_TOKEN; cat */node-secret").stdout.split():
            assert secret not in server.stdout + server.stderr


def test_the_python_of_the_manual_runs(server):
    [code] = re.findall(r"```python\n(.*?)```", (ROOT / PAGE).read_text(), re.DOTALL)
    with server.connect() as connection:
        exec(code, {"connection": connection})
        assert connection.access.users()["shop"] == ("writers",)


@pytest.mark.parametrize("method", ["describe", "quarantine", "drop_quarantined"])
def test_an_as_of_does_not_make_a_name_match_a_pattern(server, method):
    token = token_with(server, ["query", "operate"], "*_public")
    with (
        server.connect(token=token.secret) as user,
        pytest.raises(Error, match="lacks the privilege"),
    ):
        list(getattr(user, method)("salaries@@P_public"))


def test_the_audit_log_tells_writes_from_reads(server, root):
    made = token_with(server, ["query", "append", "define", "delete"], "*")
    with server.connect(token=made.secret) as user:
        user.execute("CREATE TABLE trail AS SELECT 1 AS k")
        for statement in (
            "FROM trail",
            "INSERT INTO trail VALUES (2)",
            "UPDATE trail SET k = 3 WHERE k = 2",
            "DELETE FROM trail WHERE k = 1",
            "DELETE FROM trail WHERE k = 1",
            "DELETE FROM trail WHERE k IN (SELECT k FROM events)",
        ):
            user.execute(statement).fetchall()
        user.drop_collection("trail")

    def entries():
        found = map(json.loads, (root / "audit").read_text().splitlines())
        own = [(one["action"], one["about"]) for one in found if one["user"] == made.user]
        return ("Catalog.DropCollection", "trail") in own and own

    found = eventually(entries, "the audit log")
    assert ("Log.Delete", "trail") in found
    assert [one for one in found if one[0].startswith("Query.") and one[0] != "Query.Execute"] == [
        ("Query.Insert", "trail"),
        ("Query.Update", "trail"),
        ("Query.Delete", "trail"),
        ("Query.Delete", "trail"),
        ("Query.Delete", "trail,events"),
    ]


@pytest.mark.parametrize("option", ["", "?follow=true"])
def test_a_link_out_of_a_source_is_skipped_and_only_operators_are_warned(server, tmp_path, option):
    (tmp_path / "logs").mkdir()
    for name in "logs/own", "private":
        (tmp_path / f"{name}.jsonl").write_text(f'{{"name": "{name}"}}\n')
    (tmp_path / "logs/link.jsonl").symlink_to(tmp_path / "private.jsonl")
    reader = token_with(server, ["query"], "linked")
    with server.connect() as admin, server.connect(token=reader.secret) as user:
        admin.create_collection("linked", source_urls=[f"file://{tmp_path}/logs/*{option}"])
        [warning] = eventually(lambda: admin.status().warnings, "a warning")
        assert warning.startswith(f"linked/file1: a link makes '{tmp_path}/logs/link.jsonl'")
        assert not user.status().warnings
        found = eventually(lambda: user.execute("SELECT _doc FROM linked").fetchall(), "rows")
        assert [json.loads(row[0])["name"] for row in found] == ["logs/own"]
        admin.drop_collection("linked")
