"""One key is one row, in every spelling of its declared type and on every way in.

A dict is the model. Seeded histories write each key in random spellings by random routes.
"""

import json
import random
import shutil
from itertools import count

import psycopg
import pytest
from deployment import standalone
from listening_server import listening
from waiting import eventually

from alder.cli.commands.rebuild import building
from alder.client import Error
from alder.states.jobs import JobState

UUID = "6f1c2b9e-44d0-4a7b-9c31-0e5d7a8b21f"
SPELLINGS = {
    "bigint": lambda n: [n, float(n), f"{n}", f"{n}.0", f"{n}.00"],
    "double": lambda n: [n + 0.5, f"{n}.5", f"{n}.50", f"{n}5e-1"],
    "decimal(9,2)": lambda n: [n + 0.5, f"{n}.5", f"{n}.50", f"+{n}.500"],
    "uuid": lambda n: [f"{UUID}{n}", f"{UUID}{n}".upper(), f"{UUID}{n}".replace("-", "")],
    "date": lambda n: [f"2026-03-1{n}", f"2026-03-1{n}T00:00:00Z", f"2026-03-1{n} 00:00:00"],
    "timestamp": lambda n: [
        f"2026-03-01T10:00:0{n}Z",
        f"2026-03-01 10:00:0{n}.000",
        f"2026-03-01T12:00:0{n}+02:00",
    ],
    "interval": lambda n: [f"{n + 1} days", f"{24 * (n + 1)} hours", f"{n} days 24:00:00"],
    "boolean": lambda n: [[False, "false", "FALSE", 0], [True, "true", "t", 1]][n],
}
"""For each type, the spellings of its key number ``n``. The first is also a SQL literal's text."""
LAYOUTS = {
    "plain": "key = 'id'",
    "patches": "key = 'id', merge = true",
    "versions": "key = 'id', version = 'v', partitions = 3",
    "versioned patches": "key = 'id', version = 'v', merge = true",
    "pair": "key = 'id', shard_by = 'tenant'",
    "shard key": "key = 'tenant', shard_by = 'id'",
}
NUMBERS = count()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("keys"), http=False) as started:
        yield started


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        yield connection


def create(db, columns, options):
    name = f"keys{next(NUMBERS)}"
    db.execute(f"CREATE TABLE {name} {columns} WITH ({options})")
    return name


def append(db, name, documents, partition=None):
    token = db.append(name, map(json.dumps, documents), partition)
    db.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def rows(db, sql):
    return sorted(db.execute(sql).fetchall())


def split(db, name):
    job = db.cluster.submit(db.cluster.plan_split(name, 0))
    assert db.cluster.wait(job).state is JobState.DONE


def rebuild(db, name):
    list(building(db, name, None))


@pytest.mark.parametrize("layout", [name for name in LAYOUTS if name != "versioned patches"])
@pytest.mark.parametrize("sql_type", SPELLINGS)
def test_every_spelling_and_route_reaches_the_same_row(db, sql_type, layout):
    rng, spellings = random.Random(f"{sql_type} {layout}"), SPELLINGS[sql_type]
    name = create(db, f"(id {sql_type}, n int, v int)", f"{LAYOUTS[layout]}, shards = 3")
    model = {}
    for version in range(14):
        n = rng.randrange(2 if sql_type == "boolean" else 3)
        document = {"id": rng.choice(spellings(n)), "tenant": "a", "n": n, "v": version}
        literal = f"'{spellings(n)[0]}'::{sql_type}"
        route = rng.choice(["append"] * 3 + ["insert", "document", "flag", "delete", "update"])
        if route in {"append", "flag"}:
            append(db, name, [document | {"__deleted": str(route == "flag").lower()}])
        elif route == "insert":
            values = f"{literal}, 'a', {n}, {version}"
            db.execute(f"INSERT INTO {name} (id, tenant, n, v) VALUES ({values})")
        elif route == "document":
            db.execute(f"INSERT INTO {name} (_doc) VALUES (?)", [json.dumps(document)])
        elif route == "delete":
            db.execute(f"DELETE FROM {name} WHERE id = {literal}")
        else:
            db.execute(f"UPDATE {name} SET v = {version} WHERE id = {literal}")
        if route in {"flag", "delete"}:
            model.pop(n, None)
        elif route != "update" or n in model:
            model[n] = version
        found = rows(db, f"SELECT v FROM {name} WHERE id = {literal}")
        assert found == ([(model[n],)] if n in model else []), (route, document)
        if version == 7 and layout == "plain":
            split(db, name)
    assert rows(db, f"SELECT n, v FROM {name}") == sorted(model.items())


def test_keys_that_their_type_keeps_apart_stay_apart(db):
    for sql_type, keys in {"varchar": ["3", "3.0", "A", "a"], "bigint": [3, "x", "X", 4]}.items():
        name = create(db, f"(id {sql_type})", "key = 'id', shards = 2")
        append(db, name, [{"id": key} for key in keys])
        assert rows(db, f"SELECT count(*) FROM {name}") == [(4,)]


def test_a_type_is_declared_and_taken_back_while_the_rows_stay(db):
    name, key = create(db, "", "key = 'id', shards = 3"), f"{UUID}0"
    append(db, name, [{"id": key.upper(), "v": 1}, {"id": f"{UUID}1", "v": 2}])
    db.execute(f"ALTER TABLE {name} ALTER COLUMN id TYPE uuid")
    db.execute(f"ALTER TABLE {name} ALTER COLUMN id TYPE varchar")
    db.execute(f"ALTER TABLE {name} ALTER COLUMN id TYPE uuid, ADD COLUMN note text")
    append(db, name, [{"id": key, "v": 3}])
    assert rows(db, f"SELECT v, note FROM {name}") == [(2, None), (3, None)]
    with pytest.raises(Error, match="3 rows instead of 2"):  # The replaced row would return.
        db.execute(f"ALTER TABLE {name} ALTER COLUMN id TYPE VARIANT")
    assert rows(db, f"SELECT v FROM {name}") == [(2,), (3,)]


def test_a_type_that_would_join_two_rows_is_refused(db):
    name = create(db, "", "key = 'id'")
    db.append(name, [{"id": 3}, {"id": "3.0"}])
    with pytest.raises(Error, match="1 rows instead of 2"):
        db.execute(f"ALTER TABLE {name} ADD COLUMN id bigint")
    assert rows(db, f"SELECT count(*) FROM {name}") == [(2,)]
    assert f"{name}#next" not in db.status().catalog.collections
    db.execute(f"ERASE FROM {name} WHERE _id = '3.0'")
    db.execute(f"ALTER TABLE {name} ADD COLUMN id bigint")
    assert rows(db, f"SELECT id FROM {name}") == [(3,)]


def test_erase_finds_all_versions_by_any_spelling(db):
    name = create(db, "(id uuid)", "key = 'id', shards = 2")
    append(db, name, [{"id": f"{UUID}0", "v": 1}, {"id": f"{UUID}0".upper(), "__deleted": True}])
    db.execute(f"ERASE FROM {name} WHERE id = '{UUID.upper()}0'")
    assert rows(db, f"SELECT count(*) FROM {name} AS OF POSITION 'log/0:1'") == [(0,)]


def test_a_primary_key_must_include_the_shard_key(db):
    refused = {
        "(id int PRIMARY KEY, t int) WITH (shard_by = 't')": r"write PRIMARY KEY \(id, t\)",
        "(id int, t int, PRIMARY KEY (id, t))": "one column, or one and the shard key",
        "WITH (key = 'id', shard_by = 't', envelope = 'debezium')": "would leave two rows",
        "WITH (key = 'id', shard_by = 't', deleted = '__deleted')": "would leave two rows",
    }
    for definition, message in refused.items():
        with pytest.raises(Error, match=message):
            db.execute(f"CREATE TABLE refused {definition}")
    name = create(db, "(id int, t int, v int, PRIMARY KEY (t, id))", "shard_by = 't', shards = 2")
    db.execute(f"INSERT INTO {name} VALUES (1, 1, 1), (1, 2, 2), (1, 1, 3)")
    assert rows(db, f"SELECT t, v FROM {name}") == [(1, 3), (2, 2)]


@pytest.mark.parametrize("layout", ["versions", "versioned patches"])
@pytest.mark.parametrize("seed", range(3))
def test_truncate_forgets_versions(db, layout, seed):
    rng, is_patched = random.Random(seed), layout != "versions"
    name = create(db, "", f"{LAYOUTS[layout]}, shards = 2")
    versions, fields = {}, {}

    def check():
        found = db.execute(f"SELECT _doc::VARCHAR FROM {name}").fetchall()
        documents = {one["id"]: one for one in (json.loads(text) for [text] in found)}
        assert (documents, len(found)) == (fields, len(fields))

    unused = rng.sample(range(1_000), 1_000)
    for step in range(24):
        if step % 6 == 5:
            assert db.execute(f"TRUNCATE {name}").fetchone()[0] == len(fields)
            versions, fields = {}, {}
        documents = [{"id": rng.randrange(6), "v": unused.pop(), f"f{step}": 1} for _ in range(3)]
        documents[0] |= {"__deleted": True} if step % 4 == 3 else {}
        append(db, name, documents, 0 if is_patched else rng.randrange(3))
        for document in documents:
            if document["v"] > versions.get(key := document["id"], -1):
                versions[key], earlier = document["v"], fields.pop(key, {})
                if "__deleted" not in document:
                    fields[key] = (earlier if is_patched else {}) | document
        check()
        if step in (8, 15):
            (split if step == 8 else rebuild)(db, name)
            check()


def test_truncate_keeps_history_and_delete_keeps_versions(db):
    name = create(db, "", "key = 'id', version = 'v'")
    append(db, name, [{"id": 1, "v": 5}])
    db.execute(f"DELETE FROM {name}")
    assert db.execute(f"INSERT INTO {name} (id, v) VALUES (1, 1)").fetchone()[0] == 0
    db.execute(f"TRUNCATE {name}")
    assert db.execute(f"INSERT INTO {name} (id, v) VALUES (1, 1)").fetchone()[0] == 1
    assert rows(db, f"SELECT v FROM {name} AS OF POSITION 'log/0:1'") == [(5,)]
    twice = "SELECT unnest([1, 2]) AS id, (_doc->>'v')::INT AS v FROM _input"
    list(building(db, name, twice))
    assert rows(db, f"SELECT id, v FROM {name}") == [(1, 1), (2, 1)]


def test_versions_are_forgotten_only_where_the_log_is_the_sole_source(db, tmp_path):
    (path := tmp_path / "rows.jsonl").write_text('{"id": 1, "v": 5}\n')
    name = create(db, "", f"key = 'id', version = 'v', source = '{path.as_uri()}'")
    with pytest.raises(Error, match="use DELETE FROM"):
        db.execute(f"TRUNCATE {name}")
    name = create(db, "", "key = 'id', version = 'v'")
    append(db, name, [{"id": 1, "v": 9}])
    db.execute(f"TRUNCATE {name}")
    with pytest.raises(Error, match="can't get another source"):
        db.change_sources(name, add_urls=[path.as_uri()])


def test_an_insert_counts_only_the_rows_that_took_effect(db):
    name = create(db, "(id int, v int)", "key = 'id', version = 'v', shards = 2")
    append(db, name, [{"id": 1, "v": 5}])
    for number, source in enumerate(
        ["VALUES (1, 1), ({}, 1)", "VALUES (1, 0 + 1), ({}, 1)", "SELECT unnest([1, {}]), 1"]
    ):
        cursor = db.execute(f"INSERT INTO {name} {source.format(number + 2)}")
        assert cursor.fetchall()[0][0] == 1
        assert "1 of 2 rows are not in" in cursor.trailer.warnings[0]
    cursor = db.cursor()
    cursor.executemany(f"INSERT INTO {name} VALUES (?, ?)", [(1, 4), (7, 1), (8, 1)])
    assert rows(db, f"SELECT id, v FROM {name} WHERE id IN (1, 7, 8)") == [(1, 5), (7, 1), (8, 1)]
    cursor = db.execute(f"INSERT INTO {name} VALUES (1, 6)")
    assert (cursor.fetchall()[0][0], list(cursor.trailer.warnings)) == (1, [])


def test_a_new_table_counts_only_the_rows_that_took_effect(db):
    source = "SELECT 1 AS id, unnest([5, 1]) AS v"
    for _ in range(2):
        sql = f"CREATE OR REPLACE TABLE newest WITH (key = 'id', version = 'v') AS {source}"
        assert db.execute(sql).fetchone()[0] == 1
        assert rows(db, "SELECT v FROM newest") == [(5,)]


def test_each_insert_of_a_pipeline_has_its_own_count(server, db):
    name = create(db, "(id int, v int)", "key = 'id', version = 'v'")
    append(db, name, [{"id": n, "v": 5} for n in range(0, 40, 4)])
    with psycopg.connect(host="127.0.0.1", port=server.pg_port, dbname="alder") as pg:
        cursor = pg.cursor()
        cursor.executemany(f"INSERT INTO {name} VALUES (%s, 1)", [(n,) for n in range(40)])
        assert cursor.rowcount == 30


def test_versions_stay_forgotten_after_a_restart_and_on_a_refilled_leaf(tmp_path):
    deployment = standalone(tmp_path, {}, leaves=2)
    for version in (9, 5, 1):
        try:
            deployment.start()
            with deployment.connect() as db:
                options = "key = 'id', version = 'v', shards = 2, replicas = 2, partitions = 2"
                db.execute(f"CREATE TABLE IF NOT EXISTS t WITH ({options})")
                token = db.append("t", [{"id": n, "v": version} for n in range(20)], version // 5)

                def count_rows(db=db, token=token):
                    sql = "SELECT v, count(*) FROM t GROUP BY v"
                    return [db.execute(sql, min_positions=token).fetchall()]

                assert eventually(count_rows, "shards that serve", Error) == [[(version, 20)]]
                if version == 1:
                    report = json.loads(deployment.alder("verify", "t", "--format", "json").stdout)
                    assert report["verdict"] == "equal", report
                else:
                    db.execute("TRUNCATE t")
        finally:
            deployment.stop()
        if version == 5:
            shutil.rmtree(tmp_path / "data" / "leaf-1")
