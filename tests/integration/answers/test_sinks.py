"""Sinks to collections and folders: what they have sent always rebuilds the query's result."""

import itertools
import random
import shutil

import pytest
from pyarrow import parquet
from simulated_time import restore, succeed, timed_server
from sink_models import replayed, state_of
from waiting import eventually

from alder.errors import AlderError

pytestmark = pytest.mark.slow
NUMBERS = itertools.count()
SUMS = "SELECT g, sum(v)::BIGINT AS total FROM {} GROUP BY g"


def new_server(root):
    server = timed_server(root, {"seal_rows": 40, "seal_age_s": 0.3, "merge_rest_s": 0.2})
    with (root / "serve.toml").open("a") as file:
        file.write(f'\n[aggregator]\nexport_to = "{root / "out"}"\n')
    return server


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = new_server(tmp_path_factory.mktemp("sinks"))
    with server.deployment.running():
        yield server


@pytest.fixture
def db(server):
    with server.deployment.connect() as connection:
        yield connection
        for name, *_ in connection.execute("SHOW SINKS").fetchall():
            connection.execute(f"DROP SINK {name}")


def new_table(db, options="key = 'id'"):
    name = f"t{next(NUMBERS)}"
    db.execute(f"CREATE TABLE {name} (id BIGINT, g VARCHAR, v BIGINT) WITH ({options})")
    return name


def change(db, name, chance):
    rows = [(chance.randrange(60), chance.choice("abcdef"), chance.randrange(9)) for _ in range(20)]
    db.execute(
        f"INSERT INTO {name} VALUES {', '.join(map(repr, {r[0]: r for r in rows}.values()))}"
    )
    db.execute(f"DELETE FROM {name} WHERE g = '{chance.choice('abcdef')}'")


def logged(db, name):
    return db.execute(f"FROM {name} ORDER BY _offset").fetch_arrow_table().to_pylist()


def filed(folder):
    paths = sorted(folder.glob("*.parquet"))
    return [row for path in paths for row in parquet.read_table(path).to_pylist()]


def rows(db, sql):
    return sorted(db.execute(sql).fetchall())


def test_all_targets_follow_through_kills_a_new_view_an_erasure_and_a_restore(tmp_path):
    server, chance = new_server(tmp_path), random.Random(1)
    deployment = server.deployment
    with deployment.running() as db:
        t = new_table(db)
        change(db, t, chance)  # A view of an empty table would change when it gets its fields.
        db.execute(f"CREATE VIEW sums AS {SUMS.format(t)}")
        db.execute("CREATE SINK a INTO latest KEY (g) AS FROM sums")
        db.execute("CREATE SINK b INTO changes AS FROM sums")
        db.execute("CREATE SINK c INTO 'sums/' EVERY '1 second' AS FROM sums")

        def is_current():
            expected, columns = rows(db, "FROM sums"), ("g", "total")
            return (
                rows(db, "SELECT g, total FROM latest") == expected
                and replayed(logged(db, "changes"), columns) == expected
                and replayed(filed(tmp_path / "out/sums"), columns) == expected
            )

        for step in range(12):
            for _ in range(4):
                change(db, t, chance)
            if step in (2, 4):
                deployment.restart("serve")
            elif step == 6:
                assert "reset" not in {row["_change"] for row in logged(db, "changes")}
                db.execute(f"CREATE OR REPLACE VIEW sums AS {SUMS.format(t)} HAVING g > 'b'")
            elif step == 8:
                receipt = db.execute(f"ERASE FROM {t} WHERE g = 'f' OR id < 9").fetchall()
                assert "the target of the sink c" in str(receipt)
            elif step == 10:
                restore(deployment, tmp_path)
                change(db, t, chance)
                eventually(lambda: state_of(db, "a")["state"] == "waiting", "the hold")
                succeed(deployment.alder("backup", "promote"))
            eventually(is_current, f"the sinks in step {step}", AlderError)


@pytest.mark.parametrize("cause", ["paused", "down"])
def test_a_sink_loses_nothing_while_the_history_passes(server, db, cause):
    t, chance = (
        new_table(db, "key = 'id', retain = '9 years', history = '1 minute'"),
        random.Random(2),
    )
    folder = server.path.parent / "out" / t
    change(db, t, chance)
    db.execute(f"CREATE SINK s INTO '{t}/' EVERY '1 second' AS SELECT id, v FROM {t}")
    first = eventually(lambda: filed(folder), "the first file")
    eventually(lambda: state_of(db, "s")["batches"], "the progress")
    if cause == "paused":
        db.execute("ALTER SINK s PAUSE")
    else:
        shutil.rmtree(folder)
        folder.write_text("in the way")
    for _ in range(6):
        change(db, t, chance)
        server.pass_time(days=3)
        server.wait_for_clock(db, t)
    shown = "paused" if cause == "paused" else "waiting"
    eventually(lambda: state_of(db, "s")["state"] == shown, shown)
    if cause == "paused":
        assert filed(folder) == first
        first = []
        db.execute("ALTER SINK s RESUME")
    else:
        assert "sink s" in server.deployment.alder("status").stdout
        folder.unlink()
    expected = rows(db, f"SELECT id, v FROM {t}")
    eventually(lambda: replayed(first + filed(folder), ("id", "v")) == expected, "the changes")
    assert "reset" not in {row["_change"] for row in filed(folder)}

    def has_only_live_rows():
        server.pass_time(days=3)
        return sum(one.rows_stored for one in db.status().shards(t)) <= 2 * len(expected)

    eventually(has_only_live_rows, "the hold to follow the sink")
    assert state_of(db, "s")["state"] == "ok"


def test_without_a_snapshot_each_later_event_is_sent_once(server, db):
    t = new_table(db, "shards = 2")
    db.execute(f"INSERT INTO {t} (id) VALUES (0)")
    create = f"CREATE OR REPLACE SINK s INTO {t}_out WITHOUT SNAPSHOT AS FROM {t} WHERE id"
    db.execute(f"{create} >= 0")
    steps = [
        lambda: None,
        lambda: db.execute(f"ERASE FROM {t} WHERE id = 0"),
        lambda: db.execute(f"{create} > -1"),
        lambda: succeed(server.deployment.alder("rebuild", t)),
    ]
    for number, step in enumerate(steps, 1):
        step()
        db.append(t, [{"id": number, f"field{number}": True}])
        sent = [(n, "added") for n in range(1, number + 1)]
        sql = f"SELECT id, _change FROM {t}_out"
        eventually(lambda: rows(db, sql) == sent, f"event {number}", AlderError)  # noqa: B023
    db.execute(f"CREATE OR REPLACE TABLE {t} AS SELECT 7 AS id")
    eventually(lambda: "may be missing" in (state_of(db, "s")["error"] or ""), "the gap")


def test_without_a_snapshot_events_that_expire_during_a_pause_are_sent(server, db):
    t = new_table(db, "key = 'id', retain = '1 day'")
    db.execute(f"INSERT INTO {t} (id) VALUES (1), (2)")
    db.execute(f"CREATE SINK s INTO {t}_out WITHOUT SNAPSHOT AS SELECT id FROM {t}")
    db.execute("ALTER SINK s PAUSE")
    db.execute(f"INSERT INTO {t} (id) VALUES (3)")
    db.execute(f"DELETE FROM {t} WHERE id = 2")
    for _ in range(2):
        server.pass_time(days=3)
        server.wait_for_clock(db, t)
    db.execute("ALTER SINK s RESUME")
    sent, sql = [(2, "removed"), (3, "added")], f"SELECT id, _change FROM {t}_out"
    eventually(lambda: rows(db, sql) == sent, "the events", AlderError)


def test_a_key_that_is_not_unique_stops_the_sink(db):
    t = new_table(db)
    db.execute(f"INSERT INTO {t} VALUES (1, 'a', 1), (2, 'a', 2)")
    db.execute(f"CREATE SINK s INTO {t}_out KEY (g) AS FROM {t}")
    eventually(lambda: state_of(db, "s")["state"] == "failed", "the failure")
    assert "same KEY" in state_of(db, "s")["error"]
    assert db.execute(f"FROM {t}_out").fetchall() == []
    for is_restarted in False, True:
        db.execute(f"DELETE FROM {t} WHERE id = 2")
        eventually(lambda: state_of(db, "s")["state"] == "ok", "the recovery")
        if is_restarted:
            db.execute("ALTER SINK s PAUSE")
        db.execute(f"INSERT INTO {t} VALUES (2, 'a', 2)")
        if is_restarted:
            db.execute("ALTER SINK s RESUME")
        eventually(lambda: state_of(db, "s")["state"] == "failed", "the later failure")
        assert db.execute(f"SELECT id FROM {t}_out").fetchall() == [(1,)]


def test_mistakes_are_refused(db):
    t = new_table(db)
    db.execute(f"CREATE SINK s INTO 'taken/' AS FROM {t}")
    for sql, reason in {
        f"CREATE SINK s INTO 'other/' AS FROM {t}": "exists",
        f"CREATE SINK u INTO 'taken' AS FROM {t}": "same target",
        f"CREATE SINK u INTO '../up/' AS FROM {t}": "must be in",
        f"CREATE SINK u INTO 'kafka://127.0.0.1:1/x' AS FROM {t}": "sink_topics",
        f"CREATE SINK u INTO 'files/' KEY (id) AS FROM {t}": "leave KEY out",
        f"CREATE SINK u INTO {t} AS FROM {t}": "its own rows",
        f"CREATE SINK u INTO {t} AS SELECT 1 AS n": "plain collection",
        f"CREATE SINK u INTO x KEY (n) AS FROM {t}": "needs one column",
        f"CREATE SINK u INTO x AS SELECT random() FROM {t}": "at random",
        f"CREATE SINK u INTO x WITHOUT SNAPSHOT AS SELECT count(*) FROM {t}": "only filters",
        f"CREATE SINK u INTO x KEY (id) AS SELECT id, true AS __deleted FROM {t}": "rename it",
        "DROP ALERT s": "no alert",
        "ALTER SINK u PAUSE": "no sink",
    }.items():
        with pytest.raises(AlderError, match=reason):
            db.execute(sql)
    assert db.execute("SHOW ALERTS").fetchall() == []
