"""Each query on a stream that stays open is checked as if it were a call of its own."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import callers
import pytest
from waiting import eventually

from aggregator.protection.admission import Gate
from alder.client import Error, query_streams
from alder.client.endpoint import Endpoint
from alder.errors import Reason
from alder_common.rpc import server
from alder_server.guard import service
from alder_server.guard.audit import AuditLog

NUMBERS = count()
COUNT = "SELECT count(*) FROM events"
SLOW = "SELECT sum(hash(range)) FROM range(10000000000)"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with callers.one_process(tmp_path_factory.mktemp("stream")) as site:
        with site.connect(callers.jwt_of("admin")) as admin:
            admin.create_collection("events", shards=1)
            appended = admin.append("events", [{"tenant": tenant} for tenant in "abb"])
            admin.execute("FROM events", min_positions=appended)
            admin.execute("CREATE VIEW own AS FROM events WHERE tenant = current_claim('tenant')")
            admin.access.grant("tenants", "query", on="own")
        yield site


@pytest.fixture
def admin(site):
    with site.connect() as connection:
        yield connection


@pytest.fixture(autouse=True)
def opened(monkeypatch):
    """Counts the streams that clients open. No stream is replaced for its age."""
    monkeypatch.setattr(query_streams, "AGE_S_MAX", 1_000)
    monkeypatch.setattr(query_streams, "LATE_SHARE", 10_000)
    monkeypatch.setattr(server, "SERVED_S_MAX", 1_000)
    counter, open_call = Mock(), Endpoint.open_call
    monkeypatch.setattr(Endpoint, "open_call", lambda *given: counter() and open_call(*given))
    return counter


def new_token(admin, lifetime_s=None, **quotas):
    name = f"user{next(NUMBERS)}"
    admin.access.grant(name, "query", on="events")
    if quotas:
        admin.access.set_quotas(name, **quotas)
    return admin.access.create_token(name, [name], lifetime_s=lifetime_s)


@contextmanager
def fails(reason, words=None):
    with pytest.raises(Error, match=words) as caught:
        yield
    assert caught.value.reason is reason


def test_a_revoked_token_is_refused_and_audited(site, admin, opened, monkeypatch):
    token = new_token(admin)
    with site.connect(token.secret) as user:
        assert user.execute(COUNT).fetchall() == [(3,)]
        admin.access.revoke_token(token.secret)
        monkeypatch.setattr(AuditLog, "record", record := Mock())
        for _ in range(2):
            with fails(Reason.UNAUTHENTICATED):
                user.execute(COUNT)
    events = [call.args[0] for call in record.call_args_list]
    assert [(one.action, one.refusal) for one in events] == [
        ("Query.Execute", "UNAUTHENTICATED")
    ] * 2
    assert opened.call_count == 1


@pytest.mark.parametrize("is_jwt", [False, True])
def test_an_expired_token_is_refused(site, admin, opened, monkeypatch, is_jwt):
    token = callers.jwt_of("admin") if is_jwt else new_token(admin, lifetime_s=86_400).secret
    with site.connect(token) as user:
        assert user.execute(COUNT).fetchall() == [(3,)]
        later = SimpleNamespace(time=lambda: time.time() + 30 * 86_400, monotonic=time.monotonic)
        monkeypatch.setattr(service, "time", later)
        with fails(Reason.UNAUTHENTICATED, "expired"):
            user.execute(COUNT)
    assert opened.call_count == 1


def test_privileges_apply_from_the_next_query(site, admin, opened):
    token = new_token(admin)
    with site.connect(token.secret) as user:
        assert user.execute(COUNT).fetchall() == [(3,)]
        admin.access.revoke(token.user, "query", on="events")
        with pytest.raises(Error, match="events"):
            user.execute(COUNT)
        admin.access.grant(token.user, "query", on="events")
        assert user.execute(COUNT).fetchall() == [(3,)]
    assert opened.call_count == 1


def test_revoking_a_token_ends_its_running_query(site, admin):
    token = new_token(admin)
    with site.connect(token.secret) as user, ThreadPoolExecutor(1) as thread:
        slow = thread.submit(user.execute, SLOW)
        eventually(admin.queries, "the slow query")
        admin.access.revoke_token(token.secret)
        assert slow.exception().reason is Reason.UNAUTHENTICATED


def test_a_timeout_or_a_cancellation_ends_only_its_query(site, admin, opened):
    with site.connect(new_token(admin).secret) as user, ThreadPoolExecutor(1) as thread:
        slow = thread.submit(user.execute, SLOW)
        eventually(admin.queries, "the slow query")
        admin.cancel(admin.queries()[0].query_id)
        assert slow.exception().reason is Reason.CANCELLED
        with fails(Reason.DEADLINE):
            user.execute(SLOW, timeout_s=0.2)
        assert user.execute(COUNT).fetchall() == [(3,)]
    assert (admin.queries(), opened.call_count) == ([], 1)


def test_quotas_apply_to_queries_and_not_to_idle_streams(site, admin, opened):
    token = new_token(admin, concurrent_queries=1)
    with site.connect(token.secret) as first, site.connect(token.secret) as second:
        assert [one.execute(COUNT).fetchall() for one in (first, second)] == [[(3,)]] * 2
        with ThreadPoolExecutor(1) as thread:
            slow = thread.submit(first.execute, SLOW)
            eventually(admin.queries, "the slow query")
            with fails(Reason.OVERLOADED, "quota concurrent_queries"):
                second.execute(COUNT)
            first.close()
            assert "closed" in str(slow.exception())
        eventually(lambda: not admin.queries(), "the cancellation")
        assert second.execute(COUNT).fetchall() == [(3,)]
        admin.access.set_quotas(token.user, query_time_s=0.2)
        with fails(Reason.DEADLINE, "quota query_time_s"):
            second.execute(SLOW)
    assert opened.call_count == 2


def test_tenants_get_only_their_own_rows(site, opened):
    tokens = [callers.jwt_of("app", roles=["tenants"], tenant=tenant) for tenant in "ab"]
    with site.connect(tokens[0]) as first, site.connect(tokens[1]) as second:
        for _ in range(3):
            results = [one.execute("SELECT tenant FROM own").fetchall() for one in (first, second)]
            assert results == [[("a",)], [("b",), ("b",)]]
            with pytest.raises(Error, match="events"):
                first.execute(COUNT)
    assert opened.call_count == 2


def test_a_prepared_query_takes_no_slot_but_keeps_all_checks(site, admin, monkeypatch):
    token, sql = (
        new_token(admin, concurrent_queries=1),
        "SELECT tenant FROM events WHERE tenant = ?",
    )
    with site.connect(token.secret) as user, site.connect(token.secret) as other:

        def run_prepared():
            for _ in range(2):
                user.execute(sql, ["b"]).fetchall()
            with monkeypatch.context() as patch:
                patch.setattr(Gate, "place", None)
                assert user.execute(sql, ["a"]).fetchall() == [("a",)]

        run_prepared()
        with ThreadPoolExecutor(1) as thread:
            slow = thread.submit(other.execute, SLOW)
            eventually(admin.queries, "the slow query")
            with fails(Reason.OVERLOADED, "quota concurrent_queries"):
                user.execute(sql, ["a"])
            admin.cancel(admin.queries()[0].query_id)
            assert slow.exception().reason is Reason.CANCELLED
        run_prepared()
        jwt = callers.jwt_of("app", roles=["tenants"], tenant="a")
        with site.connect(jwt) as tenant, fails(Reason.FORBIDDEN, "events"):
            tenant.execute(sql, ["a"])
        run_prepared()
        admin.access.revoke(token.user, "query", on="events")
        with fails(Reason.FORBIDDEN, "events"):
            user.execute(sql, ["a"])
