"""Quotas on every port of a cluster. Each statement here is small enough to run without them."""

import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from unittest.mock import Mock

import callers
import pytest
from click.testing import CliRunner
from http_client import Http
from postgres_client import connected, fails_with
from waiting import eventually

from aggregator.protection import gather_pool
from alder.auth.quotas import Quotas
from alder.cli.main import cli
from alder.client import Error, producers
from alder.errors import Reason
from alder.v1.alert_pb2 import CreateAlertRequest
from alder.v1.query_pb2 import DescribeStatementRequest
from alder_common.sql import engine_errors
from alder_server.guard import append_quotas, storage_quotas

NUMBERS = count()
SLOW = "SELECT sum(hash(range)) FROM range(10000000000)"
"""Needs no memory, and ends by itself in about a minute."""
DOCUMENTS = "/v1/collections/sink/documents"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with callers.cluster(tmp_path_factory.mktemp("quotas")) as site:
        with site.connect() as admin:
            for name in "events", "sink":
                admin.create_collection(name, shards=1, log_partitions=1)
            appended = admin.append("events", [{"n": n, "pad": f"{n:5000}"} for n in range(1_000)])
            admin.execute("FROM events", min_positions=appended)
            admin.access.grant("all", ["query", "append"])
        yield site


def user_with(site, **quotas):
    name = f"user{next(NUMBERS)}"
    with site.connect() as admin:
        admin.access.set_quotas(name, **quotas)
        return admin.access.create_token(name, [name, "all"])


def postgres(site, token):
    return connected(site.pg_port, user=token.user, password=token.secret)


def alder(site, line, token=None):
    environment = {"ALDER_SERVER": site.nodes["aggregator"], "ALDER_TOKEN": token or site.secret}
    return CliRunner().invoke(cli, line, env=environment)


@contextmanager
def exceeds(quota, reason):
    with pytest.raises(Error, match=f"quota {quota}") as caught:
        yield caught
    assert (caught.value.reason, caught.value.metadata["quota"]) == (reason, quota)


def test_quotas_are_set_shown_and_combined(site):
    for line in [
        "role quota small --concurrent-queries 2 --query-time 1.5 --append-rate 5MB",
        "role quota small --query-memory 64MiB --append-rate 0",
        "role grant small query --on events",
        "role quota large --concurrent-queries 9 --query-time 1",
    ]:
        assert alder(site, line).exit_code == 0
    assert "concurrent_queries 9; query_time_s 1.0" in alder(site, "role list").stdout
    for wrong in "--query-time nan", "--query-memory 64", "--concurrent-queries -1":
        assert "or 0 for no quota" in alder(site, f"role quota small {wrong}").stderr
    with site.connect() as admin:
        assert admin.access.quotas()["small"] == Quotas(2, 1.5, 64 << 20, 0)
        token = admin.access.create_token("ana", ["small", "large", "all"]).secret
        shown = json.loads(alder(site, "whoami --format json", token).stdout)
        assert Quotas(**shown["quotas"]) == Quotas(9, 1.5, 64 << 20, 0)
        assert (
            "needs the role admin" in alder(site, "role quota small --query-time 0", token).stderr
        )
        admin.access.assign("ana", "admin")
    with site.connect(token) as ana:
        assert ana.access.whoami().quotas == Quotas()


def test_a_user_at_the_limit_can_only_list_and_cancel_queries(site):
    token = user_with(site, concurrent_queries=1)
    with site.connect() as admin:
        colleague = admin.access.create_token("colleague", [token.user]).secret
    with (
        ThreadPoolExecutor(1) as thread,
        site.connect(token.secret) as user,
        postgres(site, token) as session,
    ):
        slow = thread.submit(user.execute, SLOW, timeout_s=30)
        eventually(user.queries, "the slow query")
        with exceeds("concurrent_queries", Reason.OVERLOADED):
            user.execute("EXPLAIN ANALYZE FROM events", timeout_s=0.4)
        with fails_with("53000", "quota concurrent_queries"):
            session.execute("FROM events")
        refused = Http(site.http_port, token.secret)("POST", "/v1/query", {"sql": "FROM events"})
        assert (refused.status, refused.headers["retry-after"]) == (429, "1")
        assert Http(site.http_port, colleague).rows("SELECT 1") == [(1,)]
        describe = partial(user._open_channel().unary, "Query.describe_statement", timeout_s=30)
        assert describe(DescribeStatementRequest(sql="SHOW QUERIES")).arrow
        with exceeds("concurrent_queries", Reason.OVERLOADED):
            describe(DescribeStatementRequest(sql="FROM events"))
        query_id = session.execute("SHOW QUERIES").fetchone()[0]
        session.execute(f"CANCEL '{query_id}'")
        assert slow.exception().reason is Reason.CANCELLED
        assert user.execute("SELECT count(*) FROM events").fetchall() == [(1_000,)]


def test_the_time_quota_caps_any_timeout(site):
    token = user_with(site, query_time_s=0.2)
    with site.connect(token.secret) as user, postgres(site, token) as session:
        with exceeds("query_time_s", Reason.DEADLINE):
            user.execute(SLOW, timeout_s=10)
        session.execute("SET statement_timeout = 10000")
        with fails_with("57014", r"quota query_time_s \(0.2 s\)"):
            session.execute(SLOW)
        session.execute("SET statement_timeout = 50")
        with fails_with("57014", "^(?!.*quota)"):
            session.execute(SLOW)


WIDE = "repeat(md5(n::text), 600)"
"""19 MB for all rows."""
LARGE = {
    "aggregator": "SELECT len(list(range)) FROM range(5000000)",
    "leaf": f"SELECT n, length(max({WIDE} || {WIDE})) FROM events GROUP BY n",
    "gathered": " UNION ALL ".join(f"SELECT pad FROM events WHERE n <> {n}" for n in range(8)),
}


@pytest.mark.parametrize("where", LARGE)
def test_the_memory_quota_lowers_each_limit_for_its_user_only(site, where, monkeypatch):
    module, limit = {
        "aggregator": (engine_errors, "more memory than the server"),
        "leaf": (engine_errors, "more memory than a leaf"),
        "gathered": (gather_pool, "gathers more data"),
    }[where]
    monkeypatch.setattr(module, "over_memory", Mock(wraps=module.over_memory))
    token = user_with(site, query_memory_bytes=32 << 20)
    with site.connect(token.secret) as user, site.connect() as admin:
        user.execute("SET code_kernels = false")
        with exceeds("query_memory_bytes", Reason.LIMIT):
            user.execute(LARGE[where], timeout_s=30)
        assert limit in str(module.over_memory.call_args), "another limit stopped the query"
        assert admin.execute(LARGE[where], timeout_s=30).fetchall()
        joined = "SELECT count(*) FROM events a JOIN events b USING (n)"
        assert user.execute(joined).fetchall() == [(1_000,)]


def test_an_append_that_cannot_pass_in_time_is_refused_on_every_node(site):
    token = user_with(site, append_bytes_per_s=1_000)
    controller = callers.Site({"controller": site.nodes["controller"]}, 0, 0, token.secret)
    with (
        postgres(site, token) as session,
        session.cursor().copy("COPY sink (a) FROM STDIN") as copy,
    ):
        copy.write_row(["x" * 900_000])
    for node in site, controller:
        with node.connect(token.secret) as user:
            with exceeds("append_bytes_per_s", Reason.OVERLOADED) as caught:
                user.append("sink", [{}], timeout_s=30)
            assert 600 < caught.value.retry_s < 901
    refused = Http(site.http_port, token.secret)("POST", DOCUMENTS, "{}")
    assert refused.status == 429
    assert int(refused.headers["retry-after"]) > 600


def test_a_load_above_the_quota_stores_every_document_once(site, tmp_path):
    token, file = user_with(site, append_bytes_per_s=2_000_000), tmp_path / "in.jsonl"
    file.write_text("".join(json.dumps({"i": i, "a": "x" * 10_000}) + "\n" for i in range(400)))
    ran = alder(site, f"ingest sink {file} --wait", token.secret)
    assert ran.exit_code == 0, ran.output
    counts = "SELECT count(i), count(DISTINCT i) FROM sink"
    assert Http(site.http_port, token.secret).rows(counts) == [(400, 400)]


def test_the_client_outwaits_refusals_beyond_its_usual_retry_time(site, monkeypatch):
    monkeypatch.setattr(append_quotas, "DELAYED_CALLS_MAX", 0)
    monkeypatch.setattr(producers, "RETRY_S", 0.01)
    with site.connect(user_with(site, append_bytes_per_s=10_000).secret) as user:
        user.append("sink", [{"j": 1, "a": "x" * 15_000}])
        last = user.append("sink", [{"j": 2}])
        assert user.execute("SELECT sum(j) FROM sink", min_positions=last).fetchall() == [(3,)]


def tenant_with(site, flags):
    """A user whose only role has quotas, and privileges on the names that begin with the user's."""
    name = f"tenant{next(NUMBERS)}_"
    assert alder(site, f"role quota {name} {flags}").exit_code == 0
    with site.connect() as admin:
        admin.access.grant(name, ["query", "append", "define"], on=f"{name}*")
        return admin.access.create_token(name, [name])


def test_the_collections_of_a_tenant_are_limited(site):
    token = tenant_with(site, "--collections 1")
    with site.connect(token.secret) as user:
        user.create_collection(f"{token.user}a", shards=1)
        with exceeds("collections", Reason.LIMIT):
            user.execute(f"CREATE TABLE {token.user}b (n INTEGER)")
        user.drop_collection(f"{token.user}a")
        user.create_collection(f"{token.user}b", shards=1)


def test_the_alerts_of_a_tenant_are_limited(site):
    token = tenant_with(site, "--alerts 1")
    with site.connect(token.secret) as user:

        def create(name):
            request = CreateAlertRequest(name=token.user + name, or_replace=True)
            request.definition.sql = "SELECT 1 WHERE false"
            user._open_channel().unary("Catalog.create_alert", request, 30)

        create("a")
        create("a")
        with exceeds("alerts", Reason.LIMIT):
            create("b")
        user.execute(f"DROP ALERT {token.user}a")


def test_appends_stop_when_a_tenant_stores_too_much(site, monkeypatch):
    monkeypatch.setattr(storage_quotas, "MEASURE_EVERY_S", 0)
    token = tenant_with(site, "--stored 2MB")
    large, small = f"{token.user}large", f"{token.user}small"
    controller = callers.Site({"controller": site.nodes["controller"]}, 0, 0, token.secret)
    with site.connect(token.secret) as user, controller.connect(token.secret) as direct:
        for name in large, small:
            user.create_collection(name, shards=1)
        written = user.append(large, [{"a": secrets.token_hex(3_000_000)}])
        user.execute(f"SELECT count(*) FROM {large}", min_positions=written)

        def is_refused(connection):
            try:
                connection.append(small, [{}])
            except Error as error:
                return (error.reason, error.metadata["quota"]) == (Reason.LIMIT, "stored_bytes")

        for connection in user, direct:
            eventually(partial(is_refused, connection), "a refusal")
        user.drop_collection(large)
        eventually(lambda: user.append(small, [{}]), "an append", Error)
