"""What subscriptions send, what they cost, and how they resume and end."""

import asyncio
from collections import Counter
from itertools import count

import pytest
from listening_server import listening
from subscribers import Subscriber
from waiting import eventually

from aggregator.execution.queries import Queries
from aggregator.service import Aggregator
from aggregator.subscriptions import evaluation, feed, feeds, service
from alder.catalog.model import CollectionSettings
from alder.client import Error
from alder.errors import Reason
from alder.v1.query_pb2 import SubscribeRequest
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

NUMBERS = count()
STRATEGIES = ["SELECT k, v FROM {}", "SELECT g, sum(v) FROM {} GROUP BY g"]
STRATEGIES += ["SELECT k, v FROM {} ORDER BY v DESC LIMIT 3"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=80))
    made, start = [], Aggregator.start
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(feed, "IDLE_S", 0.1)
        patch.setattr(Aggregator, "start", lambda *own: (made.append(own[0]), start(*own))[1])
        with listening(tmp_path_factory.mktemp("server"), auth=True, settings=settings) as server:
            [server.aggregator] = made
            server.subscriptions = server.aggregator.subscriptions
            yield server


@pytest.fixture
def db(server):
    with server.connect() as connection:
        yield connection
    eventually(lambda: not server.subscriptions._feeds._tasks, "the end of all feeds")


@pytest.fixture
def t(db):
    name = f"t{next(NUMBERS)}"
    db.create_collection(name, key_path="k", shards=2, log_partitions=1)
    put(db, name, *(row(k, k) for k in range(200)))
    return name


def row(k, v, **more):
    return {"k": k, "g": k % 2, "v": v, "items": [{"n": 1}, {"n": 2}], **more}


def put(db, name, *documents):
    token = db.append(name, documents)
    db.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    return token


def news(subscription):
    return next(one for one in subscription if one.snapshot or one.table.num_rows)


def first(db, sql, **options):
    with db.subscribe(sql, **options) as subscription:
        return next(subscription)


def applied(snapshot, batch):
    rows = Counter(snapshot.added + batch.added)
    rows.subtract(batch.removed)
    assert not batch.snapshot
    return rows


def refusal(work):
    with pytest.raises(Error) as raised:
        work()
    return raised.value.reason


@pytest.fixture
def rows_read(monkeypatch):
    """The number of rows that each plan of a subscription had to look at."""
    found, run_plan = [], Queries.run_plan

    async def counted(self, run, prepared):
        answered = await run_plan(self, run, prepared)
        if asyncio.current_task().get_name() == "aggregator-feed":
            found.append(sum(scan.rows_total for one in answered.answers for scan in one.scans))
        return answered

    monkeypatch.setattr(Queries, "run_plan", counted)
    return found


@pytest.mark.quick
def test_the_result_comes_first_and_then_its_changes(db, t):
    sql = f"SELECT g, count(*) AS n FROM {t} WHERE v >= ? GROUP BY g ORDER BY g DESC"
    with db.subscribe(f"SUBSCRIBE ({sql})", [197]) as subscription:
        batch = next(subscription)
        assert (batch.snapshot, batch.added) == (True, [(1, 2), (0, 1)])
        assert batch.table.column_names == ["g", "n", "_change"]
        put(db, t, row(198, 0), row(1, 500))
        batch = news(subscription)
        assert (sorted(batch.removed), batch.added) == ([(0, 1), (1, 2)], [(1, 3)])
    assert db.execute(f"{sql} AS OF POSITION '{batch.position}'", [197]).fetchall() == [(1, 3)]
    assert list(subscription) == []
    assert refusal(lambda: db.execute(f"SUBSCRIBE ({sql})")) is Reason.UNSUPPORTED
    db.execute("SET as_of = 'log/0:1'")
    assert refusal(lambda: db.subscribe(sql, [197])) is Reason.UNSUPPORTED


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT k, v + 1 FROM {} WHERE v > 10",
        "SELECT v * i.n FROM {}, unnest(items) AS u(i)",
        "SELECT g, count(*), sum(v), avg(v), min(v), max(v), count(DISTINCT v) FROM {} GROUP BY g",
        "FROM (SELECT v, count(*) AS n FROM {} GROUP BY v) WHERE n > 1",
        "SELECT sum(v * i.n::INT) FROM {}, unnest(items) AS u(i)",
    ],
)
@pytest.mark.smoke
def test_equal_filters_and_aggregates_read_only_the_changed_rows_once(db, t, sql, rows_read):
    subscribers = [Subscriber(db, sql.format(t)) for _ in range(3)]
    rows_read.clear()
    token = put(db, t, row(50, 60), row(300, 70))
    for one in subscribers:
        one.wait_for(token)
        one.close()
    assert sum(rows_read) == 3


@pytest.mark.parametrize("call", ["max(v)", "sum(v / 3)", "sum(v) FILTER (v > 999)"])
def test_a_removed_value_leaves_no_trace(db, t, call):
    subscriber = Subscriber(db, f"SELECT {call} FROM {t}")
    for value in 10**18, 5:
        subscriber.wait_for(put(db, t, row(0, value)))
    subscriber.close()
    subscriber.check_each_position()


def test_a_collection_may_be_empty_at_first(db, rows_read):
    db.create_collection("fresh", shards=1)
    subscriber = Subscriber(db, "SELECT g, max(v) FROM fresh GROUP BY g")
    for value in range(4):
        subscriber.wait_for(put(db, "fresh", row(0, value)))
    subscriber.close()
    assert [one for one in rows_read if one][-1] == 1


def test_large_partials_are_not_kept(db, t, monkeypatch, rows_read):
    monkeypatch.setattr(evaluation, "PARTIALS_BYTES_MAX", 100)
    with db.subscribe(f"SELECT count(DISTINCT v) FROM {t}") as subscription:
        assert next(subscription).added == [(200,)]
        put(db, t, row(0, 1))
        assert (news(subscription).added, rows_read[-1]) == ([(199,)], 200)


@pytest.mark.parametrize("sql", STRATEGIES)
@pytest.mark.smoke
def test_a_position_is_enough_to_resume(db, t, sql):
    sql = sql.format(t)
    before = first(db, sql)
    put(db, t, row(199, 7), row(500, 900))
    db.execute(f"DELETE FROM {t} WHERE k = 198")
    for position in before.position, before.position.partition("#")[0]:
        batch = first(db, f"SUBSCRIBE ({sql}) FROM POSITION '{position}'")
        assert applied(before, batch) == Counter(db.execute(sql))
    assert first(db, sql + " ", position=before.position).snapshot


@pytest.mark.parametrize("sql", STRATEGIES)
@pytest.mark.parametrize("kept_bytes", [feed.RECENT_BYTES_MAX, 0])
def test_a_slow_reader_gets_one_difference(server, db, t, sql, kept_bytes, monkeypatch):
    monkeypatch.setattr(feed, "RECENT_BYTES_MAX", kept_bytes)
    sql = sql.format(t)
    slow = server.subscriptions.batches(SubscribeRequest(sql=sql))

    async def awaited(step):
        return await step

    server.run(awaited(anext(slow)))
    with db.subscribe(sql) as quick:
        next(quick)
        batches = [(put(db, t, row(199, value)), news(quick))[1] for value in (300, 400, 500)]
    rows = server.run(awaited(anext(slow))).rows.to_pylist()
    server.run(awaited(slow.aclose()))
    assert [tuple(one.values())[:-1] for one in rows] == batches[0].removed + batches[-1].added


def test_the_connection_of_a_slow_reader_is_no_queue(db, t):
    sql = f"SELECT sum(v), repeat('x', 500) FROM {t}"
    with db.subscribe(sql) as slow, db.subscribe(sql) as quick:
        next(quick)
        for value in range(1, 31):
            put(db, t, row(0, value))
            last = news(quick)
        assert next(n for n, batch in enumerate(slow) if batch.added == last.added) < 10


def test_readers_that_never_read_are_limited_and_leave_quietly(server, db, t, monkeypatch, caplog):
    monkeypatch.setattr(server.aggregator._unread, "_memory_bytes_max", 1 << 20)
    sql, stalled = f"SELECT k, repeat('x', 10000) FROM {t}", []

    def add_readers():
        stalled.extend(db.subscribe(sql) for _ in range(10))

    assert refusal(add_readers) is Reason.OVERLOADED
    assert len(next(stalled[0]).added) == 200
    for one in stalled:
        one.close()
    eventually(lambda: not db.queries(), "the end of the subscriptions")
    assert len(first(db, sql).added) == 200
    assert [one for one in caplog.records if one.levelname == "ERROR"] == []


def test_a_result_that_cannot_be_reproduced_is_sent_again(db, t):
    sql = f"SELECT count(*), random() FROM {t}"
    before = first(db, sql)
    put(db, t, row(500, 0))
    assert first(db, sql, position=before.position).snapshot


@pytest.mark.parametrize("sql", STRATEGIES[:2])
def test_erased_rows_leave_the_result(db, t, sql):
    before, subscriber = first(db, sql.format(t)), Subscriber(db, sql.format(t))
    db.execute(f"ERASE FROM {t} WHERE k = 199")
    eventually(lambda: subscriber.snapshots > 1, "a new snapshot")
    subscriber.wait_for(put(db, t, row(0, 1)))
    subscriber.close()
    assert first(db, sql.format(t), position=before.position).snapshot


def test_a_new_field_brings_a_snapshot_unless_only_changes_are_wanted(db, t):
    with db.subscribe(f"FROM {t}") as whole, db.subscribe(f"FROM {t}", snapshot=False) as tail:
        assert (len(next(whole).added), next(tail).added) == (200, [])
        put(db, t, row(500, 0, extra="x" * 100_000))
        batch = news(whole)
        assert (batch.snapshot, batch.table.column_names[-2]) == (True, "extra")
        assert len(batch.added) >= 200
        assert [one[0] for one in news(tail).added] == [500]


@pytest.mark.parametrize("groups", ["", "GROUP BY k"])
@pytest.mark.parametrize("recent", ["_time > now() - INTERVAL 2 SECOND", "search('_time:>now-2s')"])
def test_the_clock_changes_a_result_without_new_records(db, t, recent, groups):
    put(db, t, row(0, 0))
    sql = f"SELECT k FROM {t} WHERE k = 0 AND {recent} {groups}"
    with db.subscribe(sql) as subscription:
        before = next(subscription)
        assert before.added == news(subscription).removed == [(0,)]
    assert first(db, sql, position=before.position).removed == [(0,)]


def test_rows_expire_and_a_position_leaves_the_history(db, monkeypatch):
    monkeypatch.setattr("controller.collections.requests.PERIOD_US_MIN", 1)
    db.create_collection("brief", shards=1, settings=CollectionSettings(retain_us=1_000_000))
    put(db, "brief", {"n": 0})
    sql = "SELECT n FROM brief WHERE n = 0"
    before, subscriber = first(db, sql), Subscriber(db, sql)
    assert before.added == [(0,)]
    eventually(lambda: put(db, "brief", {"n": 1}) and not subscriber.states[-1][1], "expiry")
    subscriber.close()
    eventually(
        lambda: put(db, "brief", {"n": 1}) and first(db, sql, position=before.position).snapshot,
        "the end of the history",
    )


@pytest.mark.parametrize("sql", ["SELECT 1", "SELECT count(*) FROM {} AS OF POSITION 'log/0:1'"])
def test_a_result_that_never_changes_has_heartbeats(db, t, sql, monkeypatch):
    monkeypatch.setattr(feed, "HEARTBEAT_S", 0)
    with db.subscribe(sql.format(t)) as subscription:
        assert next(subscription).added == [(1,)]
        put(db, t, row(500, 0))
        batch = next(subscription)
        assert (batch.snapshot, batch.added) == (False, [])
    assert first(db, sql.format(t), position=batch.position).added == []


def test_errors_end_a_subscription(db, t):
    failing, cancelled, dropped = (
        db.subscribe(f"SELECT {item} FROM {t}") for item in ("v::UTINYINT", "k", "k")
    )
    overflowing = db.subscribe(f"SELECT v * {10**16} FROM {t}", snapshot=False)
    put(db, t, row(0, 1000))
    assert refusal(lambda: list(overflowing)) is Reason.OUT_OF_RANGE
    assert refusal(lambda: list(failing)) is Reason.WRONG_TYPE
    db.cancel(cancelled.query_id)
    assert refusal(lambda: list(cancelled)) is Reason.CANCELLED
    db.drop_collection(t)
    assert refusal(lambda: list(dropped)) is Reason.UNKNOWN_COLLECTION


def test_limits_refuse_a_subscription(db, t, monkeypatch):
    monkeypatch.setattr(evaluation, "RESULT_BYTES_MAX", 100_000)
    assert refusal(lambda: first(db, f"SELECT repeat('x', 999) FROM {t} LIMIT 150")) is Reason.LIMIT
    monkeypatch.setattr(service, "CATCH_UP_S", 0)
    assert refusal(lambda: first(db, f"FROM {t}", position="log/0:999")) is Reason.UNAVAILABLE
    monkeypatch.setattr(feeds, "FEEDS_MAX", 1)
    monkeypatch.setattr(feeds, "SUBSCRIBERS_MAX", 2)
    with db.subscribe("SELECT 1"):
        assert refusal(lambda: db.subscribe("SELECT 2")) is Reason.OVERLOADED
        with db.subscribe("SELECT 1"):
            assert refusal(lambda: db.subscribe("SELECT 1")) is Reason.OVERLOADED


@pytest.fixture
def readers(server, db, t):
    """Two users who may read only the view ``own_NAME``."""
    put(db, t, row(1, 1, owner="ana"), row(2, 2, owner="ben"))
    db.execute(f"CREATE VIEW own_{t} AS SELECT v FROM {t} WHERE owner = current_user")
    db.access.grant("readers", "query", on=f"own_{t}")
    tokens = [db.access.create_token(user, ["readers"]).secret for user in ("ana", "ben")]
    with server.connect(token=tokens[0]) as ana, server.connect(token=tokens[1]) as ben:
        yield ana, ben


@pytest.mark.quick
def test_readers_of_a_view_get_their_own_rows_and_opaque_positions(db, t, readers, rows_read):
    (ana, ben), sql = readers, f"SELECT sum(v) FROM own_{t}"
    with ana.subscribe(sql) as hers, ben.subscribe(sql) as his, db.subscribe(f"FROM {t}"):
        before = next(hers)
        assert (before.added, next(his).added) == ([(1,)], [(2,)])
        assert refusal(lambda: ana.subscribe(f"FROM {t}")) is Reason.FORBIDDEN
        assert first(ana, sql).position != before.position
        rows_read.clear()
        put(db, t, row(500, 10, owner="ana"))
        assert (news(hers).added, max(rows_read)) == ([(11,)], 1)
    assert "log/" not in before.position
    assert first(ana, sql, position=before.position).removed == [(1,)]
    assert first(ana, f"FROM own_{t}", position=before.position).snapshot
    assert refusal(lambda: first(ben, sql, position=before.position)) is Reason.INVALID_ARGUMENT
    assert refusal(lambda: first(ana, sql, position="log/0:1")) is Reason.FORBIDDEN


def test_a_subscription_follows_its_view_and_its_privileges(db, t, readers):
    with readers[0].subscribe(f"FROM own_{t}") as subscription:
        assert next(subscription).added == [(1,)]
        db.execute(f"CREATE OR REPLACE VIEW own_{t} AS SELECT v FROM {t} WHERE k = 7")
        put(db, t, row(500, 10, owner="ana"))
        batch = news(subscription)
        assert (batch.snapshot, batch.added) == (True, [(7,)])
        db.access.revoke("readers", "query", on=f"own_{t}")
        assert refusal(lambda: list(subscription)) is Reason.FORBIDDEN
