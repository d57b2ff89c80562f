"""A lookup is prepared once, and its later runs only bind values, but still see every change."""

import json
import random
from decimal import Decimal

import duckdb
import pyarrow as pa
import pytest
import volume
from asked_shard import calls_of
from listening_server import listening
from waiting import eventually

from aggregator.execution.unread_results import UnreadResults
from aggregator.gather.scatter import Scatter
from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from leaf.calls.fragment import FragmentCalls
from leaf.calls.lookups import Lookups
from leaf.settings import LeafSettings

NEWEST = "SELECT id, page FROM events WHERE u = ? ORDER BY n DESC, id LIMIT 3"


@pytest.fixture
def server(tmp_path):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=700, merge_factor=0))
    with listening(tmp_path, auth=True, http=False, postgres=False, settings=settings) as running:
        yield running


def append(admin, rows):
    token = admin.append("events", rows)
    admin.execute("SELECT count(*) FROM events", min_positions=token).fetchall()


def events(ids, n=0):
    return [{"id": at, "u": f"u{at % 10}", "n": n + at, "page": {"ms": at}} for at in ids]


def ids_of(connection, user):
    return [at for at, _ in connection.execute(NEWEST, [user]).fetchall()]


@pytest.mark.parametrize("shards", [1, 3])
def test_later_runs_send_no_fragment(server, monkeypatch, shards):
    with server.connect() as admin:
        admin.execute(f"CREATE TABLE events (id bigint PRIMARY KEY) WITH (shards = {shards})")
        append(admin, events(range(100)))
        assert ids_of(admin, "u0") == [90, 80, 70]
        fragments = calls_of(monkeypatch, Scatter, "look_up")
        monkeypatch.setattr(Scatter, "run", None)
        for user in range(1, 10):
            assert ids_of(admin, f"u{user}") == [90 + user, 80 + user, 70 + user]
        assert admin.execute(NEWEST.replace("3", "1"), ["u4"]).fetchall() == [(94, '{"ms":94}')]
        assert ids_of(admin, "nobody") == []
        assert len(fragments) == 11


def test_rows_without_a_key_are_found_by_their_ids_in_any_shard(server):
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint) WITH (shards = 3)")
        for first in range(0, 3_000, 500):
            append(admin, events(range(first, first + 500)))
        ids = admin.execute("SELECT _id, id FROM events WHERE id % 97 = 0").fetchall()
        for own, number in ids:
            found = admin.execute("SELECT id FROM events WHERE _id = ?", [own]).fetchall()
            assert found == [(number,)]
        for absent in ("log/0/99999", "other/0/1", "x"):
            assert admin.execute("SELECT id FROM events WHERE _id = ?", [absent]).fetchall() == []


def test_a_decimal_type_that_the_segments_of_the_rows_lack_is_null_there(server):
    prices = [Decimal("1.25"), Decimal("123456.125")]
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint) WITH (shards = 1)")
        for first, price in zip((0, 700), prices, strict=True):
            rows = [{"id": first + at, "k": first + at // 3, "price": price} for at in range(700)]
            append(admin, pa.Table.from_pylist(rows))
        eventually(lambda: admin.status().shards("events")[0].segments == 2, "sealed segments")
        for k, price in zip((7, 707), prices, strict=True):
            found = admin.execute(f"SELECT price FROM events WHERE k = {k}").fetchall()
            assert found == [(price,)] * 3


def test_later_runs_see_changes_of_rows_types_and_tables(server):
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint PRIMARY KEY)")
        append(admin, events(range(100)))
        assert [ids_of(admin, "u1") for _ in range(2)] == [[91, 81, 71]] * 2
        append(admin, events([11], n=1_000))
        assert ids_of(admin, "u1") == [11, 91, 81]
        admin.execute("DELETE FROM events WHERE id = 91")
        assert ids_of(admin, "u1") == [11, 81, 71]
        admin.execute("INSERT INTO events (id, u, n) VALUES (101, 'u1', 5000)")
        assert ids_of(admin, "u1") == [101, 11, 81]
        with admin.transaction():
            admin.execute("DELETE FROM events WHERE id = 11")
            assert [ids_of(admin, "u1") for _ in range(2)] == [[101, 81, 71]] * 2
        append(admin, [{"id": 111, "u": "u1", "n": 4999.5}])
        assert [ids_of(admin, "u1") for _ in range(2)] == [[101, 111, 81]] * 2
        admin.execute("DROP TABLE events")
        with pytest.raises(Error, match="events"):
            ids_of(admin, "u1")
        admin.execute("CREATE TABLE events (id bigint PRIMARY KEY)")
        append(admin, events(range(15)))
        assert [ids_of(admin, "u1") for _ in range(2)] == [[11, 1]] * 2


def test_a_prepared_query_waits_only_for_positions_that_its_cut_lacks(server, monkeypatch):
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint PRIMARY KEY)")
        for newest in range(1, 200, 10):
            token = admin.append("events", events([newest]))
            for _ in range(3):
                assert admin.execute(NEWEST, ["u1"], min_positions=token).fetchone()[0] == newest
        states = calls_of(monkeypatch, Scatter, "state")
        for _ in range(20):
            admin.execute(NEWEST, ["u1"], min_positions=token).fetchall()
        assert len(states) < 10  # The leaf's clock may advance meanwhile.


def test_later_runs_see_a_replaced_view(server):
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint PRIMARY KEY)")
        append(admin, events(range(30)))
        for least, expected in ((10, [(11,), (21,)]), (20, [(21,)])):
            admin.execute(f"CREATE OR REPLACE VIEW late AS FROM events WHERE n >= {least}")
            for _ in range(4):
                found = admin.execute("SELECT id FROM late WHERE u = ? ORDER BY id", ["u1"])
                assert found.fetchall() == expected


def test_a_large_result_of_a_prepared_query_comes_in_pieces(server, monkeypatch):
    with server.connect() as admin:
        admin.execute("CREATE TABLE events (id bigint PRIMARY KEY)")
        append(admin, [*events(range(2_000)), {"id": -1, "u": "rare"}])
        sql = f"SELECT '{'x' * 20_000}' AS long, id FROM events WHERE u = ?"
        divided = calls_of(monkeypatch, UnreadResults, "pieces")
        for user, count in [("rare", 1)] * 3 + [("u1", 200)]:
            assert len(admin.execute(sql, [user]).fetchall()) == count
        assert len(divided) == 1


@pytest.mark.parametrize("shard_by", ["u", "id"])
def test_a_remote_leaf_gets_only_the_values(server, monkeypatch, shard_by):
    monkeypatch.setattr(Scatter, "shares_memory", lambda *_: False)
    monkeypatch.setattr(Scatter, "stamp", lambda *_: None)
    with server.connect() as admin:
        admin.create_collection("events", shards=3, shard_by_path=shard_by)
        append(admin, events(range(100)))
        calls = calls_of(monkeypatch, FragmentCalls, "run")
        for _ in range(2):
            calls.clear()
            for user in range(10):
                assert ids_of(admin, f"u{user}") == [90 + user, 80 + user, 70 + user]
        requests = [request for _, request, *_ in calls]
        assert [one.HasField("fragment") for one in requests] == [False] * 10
        assert max(one.ByteSize() for one in requests) < 250
        # The leaf no longer has the lookup.
        monkeypatch.setattr(Lookups, "run", lambda *_: None)
        assert ids_of(admin, "u1") == [91, 81, 71]


USERS = [f"u{number}" for number in range(12)]
CONDITIONS = {
    "u = ?": lambda rng: [f"u{rng.randrange(12)}"],
    "k IN (?, NULL)": lambda rng: [rng.randrange(40)],
    "id = ?": lambda rng: [rng.randrange(1_500)],
    "u IN (?, ?) AND n >= ?": lambda rng: [
        *(f"u{rng.randrange(9)}" for _ in "ab"),
        rng.random() * 50,
    ],
    "k = ? AND f < ?": lambda rng: [rng.randrange(40), rng.randrange(-5, 5)],
    "u = ? AND k <> ? AND f IS NOT NULL": lambda rng: [f"u{rng.randrange(9)}", rng.randrange(40)],
}
ENDINGS = (
    "ORDER BY id",
    "ORDER BY n DESC, id LIMIT {limit}",
    "ORDER BY f, id DESC LIMIT {limit} OFFSET {offset}",
    "ORDER BY u DESC, id LIMIT {limit}",
)
STATEMENTS = (
    *(f"SELECT id, u, f, tags, page FROM events WHERE {{where}} {one}" for one in ENDINGS),
    "SELECT count(*) FROM events WHERE {where}",
    "SELECT 1 FROM events WHERE {where} LIMIT {limit}",
    "SELECT 7 AS c, 'x''y', true, -5, id, 2147483647, 3000000000 FROM events WHERE {where} "
    "ORDER BY id LIMIT {limit} OFFSET {offset}",
    "SELECT EXISTS (SELECT 1 FROM events WHERE {where})",
    "SELECT id + n, upper(u) FROM events WHERE {where} AND id % 3 > 0 ORDER BY id LIMIT {limit}",
    "SELECT k % 2, avg(n), count(DISTINCT u) FROM events WHERE {where} GROUP BY 1 ORDER BY 1",
    "SELECT id, sum(n) OVER (ORDER BY id) FROM events WHERE {where} ORDER BY id",
    "SELECT count(f), sum(n), min(f), max(id), count(*) FROM events WHERE {where}",
    "SELECT u, k, count(*), sum(id), max(f) FROM events WHERE {where} GROUP BY ALL ORDER BY 1, 2",
    "SELECT n, count(f) FROM events WHERE {where} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {limit}",
)


@pytest.mark.parametrize("shards", [1, 2])
def test_generated_lookups_beside_upserts_equal_duckdb(server, shards):
    rng = random.Random(shards)
    with server.connect() as admin, duckdb.connect() as reference:
        admin.execute(f"CREATE TABLE events (id bigint PRIMARY KEY) WITH (shards = {shards})")
        columns = "id BIGINT, u VARCHAR, k BIGINT, n BIGINT, f DOUBLE, tags VARCHAR[], page JSON"
        reference.execute(f"CREATE TABLE events ({columns}, PRIMARY KEY (id))")
        for round_number in range(volume.cases(20)):
            rows = [
                {"id": at, "u": f"u{rng.randrange(11)}", "k": rng.randrange(40)}
                | {
                    "n": rng.randrange(50),
                    "f": rng.choice([None, rng.random() * 9 - 4]),
                }
                | {"tags": rng.sample(["a", "é", ""], rng.randrange(3)), "page": {"ms": -at}}
                for at in rng.sample(range(1_500), 900 if round_number % 2 == 0 else 40)
            ]
            append(admin, rows)
            page = (json.dumps(row["page"], separators=",:") for row in rows)
            listed = [[*[*row.values()][:-1], text] for row, text in zip(rows, page, strict=True)]
            marks = ", ".join(["(?, ?, ?, ?, ?, ?, ?)"] * len(rows))
            values = [value for row in listed for value in row]
            reference.execute(f"INSERT OR REPLACE INTO events VALUES {marks}", values)
            for condition, draw in CONDITIONS.items():
                for text in STATEMENTS:
                    limit, offset = rng.randrange(1, 9), rng.randrange(3)
                    sql = text.format(where=condition, limit=limit, offset=offset)
                    expected = reference.execute(sql, given := draw(rng)).fetchall()
                    assert admin.execute(sql, given).fetchall() == expected, (sql, given)
