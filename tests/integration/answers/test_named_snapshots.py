"""A query at a named snapshot gives the same result until the snapshot is dropped."""

import random
from datetime import timedelta

import pytest
from simulated_time import restore, succeed, timed_server
from waiting import eventually

from alder.errors import AlderError

pytestmark = pytest.mark.slow
SETTINGS = {"seal_rows": 50, "seal_age_s": 0.3, "merge_rest_s": 0.2, "archive_tombstones": 16}
INVOICE = """CREATE OR REPLACE VIEW invoice AS
SELECT customer, sum(units) * any_value(price) * {} AS due FROM daily JOIN prices USING (customer)
GROUP BY ALL"""
QUERIES = ["FROM invoice", "FROM daily", "FROM prices", "FROM usage", "SELECT now() FROM prices"]


def rows_of(db, sql):
    result = db.execute(sql)
    return result.description, sorted(result.fetchall(), key=repr)


def stored(db, name):
    return sum(one.rows_stored for one in db.status().shards(name))


@pytest.mark.parametrize("key", [", key = 'id'", ""], ids=["keyed", "appended"])
def test_an_invoice_is_identical_after_corrections_expiry_a_split_and_a_restore(tmp_path, key):
    server, chance = timed_server(tmp_path, SETTINGS | {"archive_wait_s": 0.1}), random.Random(3)
    deployment, sent = server.deployment, []

    def step(db, **fields):
        events = [
            {"id": len(sent) + n, "ts": server.now - timedelta(chance.uniform(0, 40))}
            for n in range(50)
        ]
        sent.extend(events)
        events += chance.sample(sent, 20)
        values = ({"customer": chance.choice("abc"), "units": chance.randrange(99)} for _ in events)
        rows = [event | own | fields for event, own in zip(events, values, strict=True)]
        db.execute("FROM usage LIMIT 1", min_positions=db.append("usage", rows)).fetchall()
        db.execute(f"DELETE FROM usage WHERE id % 50 = {chance.randrange(50)}")
        server.pass_time(days=8)
        server.wait_for_clock(db, "usage")

    with deployment.running() as db:
        options = f"time = 'ts', retain = '30 days', history = '1 day', shards = 1{key}"
        db.execute(f"CREATE TABLE usage WITH ({options}, partitions = 2)")
        db.execute("CREATE TABLE prices WITH (key = 'customer', history = '1 minute')")
        db.execute("INSERT INTO prices (customer, price) VALUES ('a', 1), ('b', 2), ('c', 3)")
        db.execute(
            "CREATE MATERIALIZED VIEW daily WITH (retain = '7 years') AS "
            "SELECT ts::DATE AS day, customer, sum(units) AS units FROM usage GROUP BY ALL"
        )
        db.execute(INVOICE.format(1))
        expected = {}

        def check():
            for sql, rows in expected.items():
                assert rows_of(db, sql) == rows, sql

        for name, steps in ("january", 9), ("february", 3):
            for _ in range(steps):
                step(db)
                check()
            eventually(lambda: db.execute("FROM daily_totals").fetchall(), "a fold")
            [row] = db.execute(f"CREATE SNAPSHOT {name} OF invoice").fetchall()
            assert row[2] == ["daily_totals", "prices", "usage"]
            for sql in QUERIES:
                at = f"{sql} AS OF SNAPSHOT {name}"
                expected[at] = rows_of(db, at)
                assert "now" in sql or expected[at] == rows_of(db, sql)
        db.execute("UPDATE prices SET price = 2.5 WHERE customer = 'a'")
        db.execute(INVOICE.format(2))
        db.execute("ALTER VIEW daily SET (retain = '100 days')")
        for number in range(14):
            step(db, region="north", units=0.5)
            db.execute(f"UPDATE prices SET price = {number} WHERE customer = 'b'")
            if number == 3:
                succeed(deployment.alder("split", "usage/0", "--wait"))
            elif number == 6:
                deployment.restart("serve")
            elif number == 9:
                restore(deployment, tmp_path)
            check()
        eventually(lambda: check() or stored(db, "usage") < len(sent), "the removal of other rows")
        succeed(deployment.alder("verify", "usage"))

        changes = db.execute("DIFF (FROM invoice) FROM SNAPSHOT january").fetchall()
        removed = [row[:2] for row in changes if row[2] == "removed"]
        assert removed == expected["FROM invoice AS OF SNAPSHOT january"][1]
        assert [row[:2] for row in changes if row[2] == "added"] == rows_of(db, "FROM invoice")[1]
        ids = "SELECT id, ts FROM usage"
        old, new = (rows_of(db, f"{ids} AS OF SNAPSHOT {n}")[1] for n in ("january", "february"))
        diff = db.execute(f"DIFF ({ids}) FROM SNAPSHOT january TO SNAPSHOT february").fetchall()
        gone, added = ([row[:2] for row in diff if row[2] == one] for one in ("removed", "added"))
        assert sorted(old + added) == sorted(new + gone)

        db.execute("DROP SNAPSHOT january")
        expected = {sql: rows for sql, rows in expected.items() if "february" in sql}
        step(db)
        check()
        db.execute("DROP SNAPSHOT february")

        def is_empty():
            server.pass_time(days=16)
            return not stored(db, "usage")

        eventually(is_empty, "the removal of all rows")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = timed_server(tmp_path_factory.mktemp("snapshots"), SETTINGS)
    with server.deployment.running():
        yield server


def test_erase_reaches_a_snapshot_and_its_receipt_says_so(server, tmp_path_factory):
    with server.deployment.connect() as db:
        db.execute("CREATE TABLE people WITH (key = 'id', retain = '1 day')")
        db.execute("CREATE SNAPSHOT nobody OF people")
        db.append("people", [{"id": n, "name": f"name{n}"} for n in range(100)])
        db.execute("CREATE SNAPSHOT everybody OF people")
        server.pass_time(days=9)
        server.wait_for_clock(db, "people")
        assert db.execute("FROM people").fetchall() == []
        receipt = db.execute("ERASE FROM people WHERE name = 'name7'").fetch_arrow_table()
        assert receipt.select(["state", "snapshots"]).to_pylist() == [
            {"state": "finished", "snapshots": ["everybody"]}
        ]
        left = db.execute("SELECT id FROM people AS OF SNAPSHOT everybody").fetchall()
        assert sorted(left) == [(n,) for n in range(100) if n != 7]
        assert stored(db, "people") == 99


def test_the_parts_of_a_snapshot_stay(server):
    with server.deployment.connect() as db:
        db.execute("CREATE TABLE t AS SELECT 1 AS n")
        db.execute("CREATE TABLE other AS SELECT 1 AS n")
        db.execute("CREATE VIEW v AS SELECT n FROM t")
        db.execute("CREATE SNAPSHOT Kept OF v")
        db.execute("CREATE VIEW sent AS FROM v AS OF SNAPSHOT kept")
        db.execute("CREATE OR REPLACE VIEW v AS SELECT n + 1 AS n FROM t")
        db.execute("INSERT INTO t VALUES (5)")
        both = "SELECT a.n, b.n FROM v AS OF SNAPSHOT kept a, v b ORDER BY ALL"
        assert db.execute(both).fetchall() == [(1, 2), (1, 6)]
        assert db.execute("FROM sent").fetchall() == [(1,)]
        for sql, reason in {
            "DROP TABLE t CASCADE": "in the snapshot kept",
            "DROP VIEW v CASCADE": "in the snapshot kept",
            "ALTER TABLE t RENAME TO u": "in the snapshot kept",
            "ALTER VIEW v RENAME TO u": "in the snapshot kept",
            "CREATE OR REPLACE TABLE t AS SELECT 2 AS n": "in the snapshot kept",
            "CREATE SNAPSHOT kept OF other": "exists already",
            "FROM other AS OF SNAPSHOT kept": "no snapshot kept that has other",
            "FROM v AS OF SNAPSHOT lost": "no snapshot lost",
            "DROP SNAPSHOT kept": "sent@1 reads the snapshot",
            "DROP SNAPSHOT lost": "no snapshot lost",
        }.items():
            with pytest.raises(AlderError, match=reason):
                db.execute(sql)
        assert "in the snapshot kept" in server.deployment.alder("rebuild", "t").stderr
        assert db.execute("FROM sent").fetchall() == [(1,)]
        [shown] = db.execute("CREATE SNAPSHOT IF NOT EXISTS kept").fetchall()
        assert shown[2:4] == (["t"], ["v@1"])
        assert shown in db.execute("SHOW SNAPSHOTS").fetchall()
        [everything] = db.execute("CREATE SNAPSHOT everything").fetchall()
        assert {"t", "other", "v@2", "sent@1"} <= {*everything[2], *everything[3]}
        for what in "SNAPSHOT everything", "VIEW sent", "SNAPSHOT kept", "TABLE t CASCADE":
            db.execute(f"DROP {what}")
