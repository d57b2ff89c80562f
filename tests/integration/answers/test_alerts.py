"""Alerts on one server, from the statements to the requests that a receiver gets."""

import asyncio
import json
import time
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from listening_server import listening
from waiting import eventually
from webhook_receiver import receiving, rows, shown

from aggregator.alerts import notifier, transitions, worker
from aggregator.service import AggregatorSettings
from aggregator.subscriptions import feeds
from alder.client import Error
from alder_common.sql.postgres_dialect import DATABASE
from alder_server.serve.standalone import StandaloneSettings
from controller.alerts import health

COUNTS = "AS SELECT g, count(*) AS n FROM t GROUP BY g HAVING count(*) >= 2"


@pytest.fixture(scope="module")
def hooks():
    with receiving() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def server(tmp_path_factory, hooks):
    settings = StandaloneSettings(aggregator=AggregatorSettings(webhook_hosts=hooks.url))
    with listening(tmp_path_factory.mktemp("alerts"), settings=settings) as running:
        yield running


@pytest.fixture
def db(server, hooks, monkeypatch):
    monkeypatch.setattr(worker, "RETRY_S", 0.02)
    monkeypatch.setattr(worker, "RETRY_S_MAX", 0.2)
    hooks.respond, hooks.requests = lambda: 204, []
    with server.connect() as connection:
        connection.create_collection("t", shards=2, log_partitions=1)
        connection.execute("INSERT INTO t (g, v) VALUES ('first', 0)")
        yield connection
        connection.execute("DROP ALERT IF EXISTS a")
        connection.execute("DROP TABLE IF EXISTS t CASCADE")


def reaches(db, **columns):
    eventually(lambda: columns.items() <= shown(db, "a").items(), f"an alert with {columns}")


@pytest.mark.smoke
def test_a_group_fires_once_names_its_causes_and_resolves(db, hooks):
    inbox = hooks.create(db, "a", COUNTS)
    db.append("t", [{"g": "x"}, {"g": "y"}, {"g": "x", "_time": "2001-01-01T00:00:00Z"}])
    first = inbox.next()
    assert (first["type"], rows(first)) == ("alert.fired", [{"g": "x", "n": 2}])
    assert first["fired"][0]["offsets"] == ["log/0/1", "log/0/3"]
    db.append("t", [{"g": "x"}, {"g": "y"}])
    second = inbox.next()
    assert (rows(second), second["resolved"], second["firing"]) == ([{"g": "y", "n": 2}], [], 2)
    db.execute("DELETE FROM t WHERE g = 'x'")
    assert inbox.next()["resolved"] == [
        {"id": first["fired"][0]["id"], "row": {"g": "x", "n": 3}, "offsets": ["log/0/6"]}
    ]
    reaches(db, state="firing", firing=1, pending=0, key=["g"], error=None)
    history = db.execute("SHOW ALERT HISTORY a").fetchall()
    sent = [(one["sequence"], one["type"], one["id"]) for one in inbox.attempts()]
    assert [(row[1], row[3], row[8]) for row in history] == sent


def test_rows_keep_their_ids_when_the_schema_changes_and_copies_fire_again(db, hooks):
    inbox = hooks.create(db, "a", "AS SELECT * FROM t WHERE v >= 0")
    assert rows(inbox.next())[0]["g"] == "first"
    for firing in 2, 3:
        db.append("t", [{"g": 7, "v": 0.5, "new": {"list": [1, "é"]}}])
        got = inbox.next()
        assert (len(got["fired"]), got["resolved"], got["firing"]) == (1, [], firing)
        assert rows(got)[0].items() >= {"g": 7, "v": 0.5, "new": {"list": [1, "é"]}}.items()


def test_values_of_any_type_are_sent_as_json(db, hooks):
    values = {
        "1.50": 1.5, "'nan'::DOUBLE": "NaN", "(10 ** 20)::HUGEINT": 10**20, "NULL": None,
        "DATE '2026-01-02'": "2026-01-02", "'a'::BLOB": "YQ==", "{'a b': [1]}": {"a b": [1]},
        "MAP {'k': 1}": {"k": 1}, "INTERVAL 1 DAY": "1 day", "'{\"a\":1}'::JSON": {"a": 1},
        "TIMESTAMPTZ '2026-01-02 03:00+01'": "2026-01-02T02:00:00Z",
    }  # fmt: skip
    items = ", ".join(f'{sql} AS "it\'s {at}"' for at, sql in enumerate(values))
    [row] = rows(hooks.create(db, "a", f"AS SELECT {items} FROM t -- comment").next())
    assert list(row.values()) == list(values.values())


def test_silence_fires_by_the_clock(db, hooks):
    sql = "AS SELECT max(v) AS v FROM t HAVING make_timestamp(max(v)) < now() - INTERVAL 1 SECOND"
    db.execute("INSERT INTO t (v) VALUES (?)", [time.time_ns() // 1000])
    inbox = hooks.create(db, "a", sql)
    assert inbox.next()["fired"][0]["offsets"] == []
    db.append("t", [{"v": time.time_ns() // 500}])
    assert inbox.next()["resolved"][0]["offsets"] == ["log/0/2"]


def test_transitions_wait_for_a_receiver_up_to_a_limit(db, hooks, monkeypatch):
    monkeypatch.setattr(notifier, "PENDING_MAX", 2)
    hooks.respond = lambda: 503
    inbox = hooks.create(db, "a", "AS SELECT v FROM t")
    reaches(db, pending=1, delivery_error="the webhook responded with status 503")
    db.execute("DELETE FROM t WHERE v = 0")
    reaches(db, pending=2, state="ok")
    for value in 1, 2:
        db.execute("INSERT INTO t (v) VALUES (?)", [value])
        count = len(inbox.attempts()) + 2
        eventually(lambda count=count: len(inbox.attempts()) >= count, "two more attempts")
    assert all(one == inbox.attempts()[0] for one in inbox.attempts())
    assert shown(db, "a")["pending"] == 2
    hooks.respond = lambda: 200
    assert [inbox.next()["firing"] for _ in range(3)] == [1, 0, 2]
    reaches(db, pending=0, delivery_error=None)


def test_changes_without_a_transition_store_nothing(db, hooks, server):
    inbox = hooks.create(db, "a", "AS SELECT count(*) AS n FROM t")
    inbox.next()
    reaches(db, pending=0)
    [file] = server.certs.parent.glob("data/catalog.*[!l]")
    before, since = file.read_bytes(), datetime.now(UTC).replace(tzinfo=None)
    db.append("t", [{"v": 1}])
    eventually(lambda: (shown(db, "a")["evaluated"] or since) > since, "an evaluation")
    assert (file.read_bytes() == before, len(inbox.attempts())) == (True, 1)


def test_a_large_result_is_abbreviated_and_a_larger_one_fails_until_it_shrinks(db, hooks):
    inbox = hooks.create(db, "a", "AS SELECT g, v FROM t WHERE v > 0")
    db.append("t", [{"g": "x" * 10_000, "v": 1}])
    assert rows(inbox.next()) == [None]
    db.append("t", [{"v": 2}] * (transitions.ROWS_MAX - 1))
    while (got := inbox.next())["firing"] < transitions.ROWS_MAX:
        pass
    assert (sum(map(bool, rows(got))), len(got["fired"][0]["offsets"])) == (100, 20)
    ids = {one["id"] for each in inbox.notifications() for one in each["fired"]}
    assert len(ids) == transitions.ROWS_MAX
    db.append("t", [{"v": 3}])
    assert inbox.next().items() >= {"type": "alert.failed", "error": "LIMIT"}.items()
    assert "10,001 rows" in shown(db, "a")["error"]
    db.execute("DELETE FROM t WHERE v = 3")
    assert inbox.next()["type"] == "alert.recovered"
    reaches(db, state="firing", error=None)


def test_replacing_an_alert_or_its_collection_sends_only_the_difference(db, hooks):
    db.execute("INSERT INTO t (g) VALUES ('x'), ('x')")
    inbox = hooks.create(db, "a", COUNTS)
    inbox.next()
    with pytest.raises(Error, match="CREATE OR REPLACE ALERT"):
        db.execute(f"CREATE ALERT a WEBHOOK '{hooks.url}' {COUNTS}")
    assert hooks.create(db, "a", COUNTS.replace(">= 2", ">= 1")).secret == inbox.secret
    [first] = inbox.next()["fired"]
    assert first["row"] == {"g": "first", "n": 1}
    db.execute("DROP TABLE t")
    assert inbox.next()["error"] == "UNKNOWN_COLLECTION"
    db.execute("CREATE TABLE u AS SELECT 'x' AS g")
    db.execute("CREATE VIEW t AS FROM u")
    got = inbox.next()
    assert (got["fired"], [one["id"] for one in got["resolved"]]) == ([], [first["id"]])
    db.execute("DROP TABLE u CASCADE")


def test_erase_removes_pending_rows_from_the_files_of_the_catalog(db, hooks, server):
    def stored():
        return b"".join(one.read_bytes() for one in server.certs.parent.glob("data/catalog*"))

    hooks.respond = lambda: 500
    db.execute("CREATE VIEW people AS SELECT g, v FROM t WHERE v > 0")
    db.execute("INSERT INTO t (g, v) SELECT repeat('ann@example.com', 20), 1 FROM range(99)")
    inbox = hooks.create(db, "a", "AS FROM people")
    inbox.next()
    assert stored().count(b"ann@example")
    db.execute("ERASE FROM t WHERE v = 1")
    assert not stored().count(b"ann@example")
    reaches(db, pending=2, firing=0)
    hooks.respond = lambda: 200
    assert len(inbox.next()["resolved"]) == 99
    assert "ann@" not in json.dumps(inbox.notifications())


def test_a_replay_shows_when_an_alert_would_have_fired(db, hooks):
    db.execute("INSERT INTO t (g) VALUES ('x'), ('x')")
    [at] = db.execute("SELECT max(_log_time) FROM t").fetchone()
    second = timedelta(seconds=1)
    sql = COUNTS.replace("GROUP", "WHERE _log_time > now() - INTERVAL 500 MILLISECONDS GROUP")
    fired_id = hooks.create(db, "a", COUNTS).next()["fired"][0]["id"]
    eventually(lambda: db.execute("SELECT now() > ?", [at + second]).fetchone()[0], "a second")
    period = f"OVER '3 seconds' UNTIL '{at + second}' EVERY '1 second'"
    found = db.execute(f"TEST ALERT {period} {sql}").fetchall()
    row = '{"g":"x","n":2}'
    assert found == [(at, "fired", fired_id, row, 1), (at + second, "resolved", fired_id, row, 0)]
    assert db.execute(f"TEST ALERT a {period}").fetchall() == found[:1]
    assert [one[1:] for one in db.execute("TEST ALERT a").fetchall()] == [found[0][1:]]
    assert len(hooks.requests) == 1


def test_an_alert_keeps_its_dialect_and_time_zone(db, hooks, server):
    address = f"host=127.0.0.1 port={server.pg_port} user=u dbname={DATABASE}"
    with psycopg.connect(address, autocommit=True) as pg:
        pg.execute("SET TIME ZONE 'Asia/Tokyo'")
        hour = "extract(hour FROM TIMESTAMPTZ '2026-01-01 00:00Z')::int"
        sql = f"AS SELECT (v + 7) / 2 AS half, {hour} AS h FROM t"
        assert rows(hooks.create(pg, "a", sql).next()) == [{"half": 3, "h": 9}]
        assert pg.execute(f"TEST ALERT EVERY '1h' {sql}").fetchone()[3] == {"half": 3, "h": 9}
    assert db.execute("TEST ALERT a EVERY '1h'").fetchone()[3] == '{"half":3,"h":9}'


def test_mistakes_are_refused_with_advice(db, hooks):
    create = f"CREATE ALERT a WEBHOOK '{hooks.url}'"
    with receiving() as other:
        for sql, advice in {
            f"CREATE ALERT a WEBHOOK '{other.url}' AS FROM t": "webhook_hosts",
            f"CREATE ALERT \"a b\" WEBHOOK '{hooks.url}' AS FROM t": "valid alert name",
            "CREATE ALERT a AS FROM t": "expected WEBHOOK",
            f"{create} AS FROM missing": "missing",
            f"{create} KEY (n) AS SELECT g FROM t": "needs one column 'n'",
            f"{create} AS SELECT count(*) FROM t GROUP BY g": "add KEY",
            f"{create} AS FROM t WHERE v = $v": "parameters",
            f"{create} AS FROM t WHERE random() < 0.5": "random",
            f"{create} AS FROM t WHERE g = current_claim('g')": "claims",
            f"{create} AS FROM t; FROM t": "one SELECT",
            f"{create} AS FROM t WHERE g = '{'x' * 70_000}'": "the limit is",
            "DIFF (FROM t) BETWEEN POSITION '' AND '' OFFSETS x": "number of offsets",
            "DROP ALERT a": "no alert",
            "TEST ALERT a": "no alert",
            "TEST ALERT OVER '1 day' EVERY '1 second' AS FROM t": "at most 1,500 steps",
            "TEST ALERT UNTIL '0001-01-01' AS FROM t": "before 1970",
        }.items():
            with pytest.raises(Error, match=advice):
                db.execute(sql)
    assert db.execute("SHOW ALERTS").fetchall() == []


def test_subscriptions_cannot_use_up_the_capacity_of_alerts(db, hooks, monkeypatch):
    monkeypatch.setattr(feeds, "FEEDS_MAX", 1)
    monkeypatch.setattr(feeds, "SUBSCRIBERS_MAX", 1)
    with db.subscribe("SELECT 1"):
        assert rows(hooks.create(db, "a", "AS SELECT v FROM t").next()) == [{"v": 0}]


def test_status_reports_an_alert_that_notifies_nobody(db, hooks, monkeypatch):
    def reports(*states):
        expected = [("alert a", state) for state in states]
        eventually(lambda: [(p.part, p.state) for p in db.status().problems] == expected, "it")

    hooks.respond = lambda: 503
    hooks.create(db, "a", "AS SELECT CASE WHEN v = 1 THEN error('no') ELSE v END AS v FROM t")
    reports("undeliverable")
    hooks.respond = lambda: 204
    reports()
    db.append("t", [{"v": 1}])
    reports("failed")
    db.execute("DROP ALERT a")
    monkeypatch.setattr(health, "START_S_MAX", 0)
    monkeypatch.setattr(notifier.Notifier, "_follow", lambda _: asyncio.Event().wait())
    hooks.create(db, "a", "AS SELECT v FROM t")
    reports("stuck")
