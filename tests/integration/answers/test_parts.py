"""The parts of a result are disjoint, add up to it, and keep their rows whatever happens later."""

import asyncio
import pickle
import random
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from listening_server import listening
from waiting import WAIT_S_MAX, eventually

from aggregator.commands import parts as parts_command
from aggregator.engine.engine import EngineSettings
from aggregator.service import AggregatorSettings
from alder.catalog.model import CollectionSettings
from alder.client import Error, JobState
from alder.errors import Reason
from alder.v1 import catalog_pb2
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings
from tailer.settings import TailerSettings

SETTINGS = StandaloneSettings(leaf=LeafSettings(seal_rows=500, merge_factor=64))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("parts")
    with listening(
        root, auth=True, postgres=False, http=False, leaves=2, settings=SETTINGS
    ) as made:
        yield made


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        connection.create_collection("orders", key_path="id", shards=3, log_partitions=2)
        rng = random.Random(0)
        for first in (0, 1_500, 700):
            add(connection, "orders", [order(n, rng) for n in range(first, first + 1_500)])
        connection.execute("DELETE FROM orders WHERE id % 11 = 0")
        connection.execute("CREATE TABLE members AS SELECT 'ana' AS name, 't1' AS tenant")
        yield connection


def order(number, rng):
    return {
        "id": number,
        "tenant": f"t{number % 3}",
        "mixed": rng.choice([1, 2.5, "three", None]),
        "user": {"name": f"u{number % 7}"},
        "items": [{"qty": rng.randrange(9)} for _ in range(number % 3)],
        "note": rng.choice(["red fox", "red hen", "blue hen"]),
    }


def add(db, name, documents):
    token = db.append(name, documents)
    db.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def bag(cursor):
    return Counter(map(repr, cursor.fetchall()))


def read(db, parts):
    return [bag(db.read_part(part)) for part in parts]


def total(bags):
    return sum(bags, Counter())


def refused(reason, match, call, *arguments, **options):
    with pytest.raises(Error, match=match) as raised:
        call(*arguments, **options)
    assert raised.value.reason is reason


@pytest.mark.parametrize(
    "sql",
    [
        pytest.param("FROM orders", marks=pytest.mark.quick),
        "SELECT _id, _doc, _time, user.name FROM orders WHERE id > 100 AND tenant <> 't2'",
        "SELECT id FROM orders WHERE id IN (5, 800, 2999)",
        "SELECT 1 FROM orders WHERE tenant = 't1'",
        "SELECT id, i.qty FROM orders, unnest(items) t(i)",
        "SELECT id, round(score(), 6) FROM orders WHERE match(note, 'red')",
        "WITH a AS (SELECT id + 1 AS n FROM orders), b AS (FROM a) SELECT n FROM b WHERE n < 2500",
        "SELECT id, m.name FROM orders o LEFT JOIN members m ON m.tenant = o.tenant",
        "SELECT id FROM orders WHERE id > (SELECT count(*) FROM members)",
    ],
)
def test_parts_add_up_to_the_result(db, sql):
    parts = db.parts(sql, count=5)
    whole = db.execute(sql)
    assert len(parts) == 5
    assert total(read(db, parts)) == bag(whole)
    assert {db.read_part(one).fetch_arrow_table().schema for one in parts} == {parts[0].schema}


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT tenant, count(*) FROM orders GROUP BY 1",
        "SELECT DISTINCT tenant FROM orders",
        "SELECT id, rank() OVER (ORDER BY id) FROM orders",
        "SELECT id FROM (FROM orders ORDER BY id LIMIT 7)",
        "SELECT a.id FROM orders a JOIN orders b ON a.id = b.id + 1000",
        "SELECT id FROM orders WHERE id > (SELECT avg(id) FROM orders)",
        "SELECT m.name FROM orders o RIGHT JOIN members m ON m.tenant = o.note",
        "WITH a AS (FROM orders) SELECT id FROM a WHERE id + 1 IN (SELECT id FROM a)",
        "SELECT 1",
    ],
)
def test_rows_that_depend_on_each_other_are_one_part(db, sql):
    assert read(db, db.parts(sql)) == [bag(db.execute(sql))]
    refused(Reason.UNSUPPORTED, "can't be divided", db.parts, sql, count=2)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT random() FROM orders",
        "FROM orders USING SAMPLE 10%",
        "FROM orders POSITIONAL JOIN range(3)",
    ],
)
def test_random_rows_are_refused(db, sql):
    refused(Reason.UNSUPPORTED, "a retry would get other rows", db.parts, sql)


def test_parameters_the_time_zone_and_the_clock_are_those_of_the_plan(server, db):
    with server.connect() as planner:
        planner.execute("SET timezone = 'Asia/Tokyo'")
        sql = "SELECT now()::VARCHAR FROM orders WHERE tenant = ?"
        parts = planner.parts(sql, ["t1"], count=3)
    [(now, count)] = total(read(db, pickle.loads(pickle.dumps(parts)))).items()
    assert "+09" in now
    assert [(count,)] == db.execute("SELECT count(*) FROM orders WHERE tenant = 't1'").fetchall()
    assert server.token.encode() not in pickle.dumps(parts)


def test_an_empty_collection_has_one_empty_part(db):
    db.execute("CREATE TABLE vacant (a bigint, b text)")
    [part] = db.parts("FROM vacant", count=4)
    db.execute("INSERT INTO vacant VALUES (1, 'one')")
    assert part.schema.names == ["a", "b"]
    assert db.read_part(part).fetchall() == []


@pytest.mark.parametrize("replaced", [False, True])
def test_a_part_costs_its_share_of_the_rows_and_segments(db, replaced):
    name, rows, count = f"share_{replaced}".lower(), 8_000, 8
    db.create_collection(name, key_path="n" * replaced, shards=1, log_partitions=1)
    for begin in [*range(0, rows, 500)] * (1 + replaced):
        add(db, name, pa.table({"n": np.arange(begin, begin + 500)}))
    visited = 0
    for part in db.parts(f"SELECT n FROM {name}", count=count):
        cursor = db.read_part(part)
        assert len(cursor.fetchall()) == pytest.approx(rows / count, rel=0.1)
        [scan] = cursor.trailer.collections
        assert scan.rows_scanned <= 1.1 * rows / count
        visited += scan.segments_total - scan.segments_pruned
    assert scan.segments_total >= count
    assert visited <= scan.segments_total + 2 * count


def test_leaves_apply_filters_and_send_only_the_selected_columns(db):
    sent = []
    for part in db.parts("SELECT id FROM orders WHERE id = 1234 OR id = 1235", count=4):
        cursor = db.read_part(part)
        sent += [(len(cursor.fetchall()), cursor.trailer.references[0].rows)]
        assert cursor.trailer.references[0].size_bytes < 2_000
    assert [sum(column) for column in zip(*sent, strict=True)] == [2, 2]


def test_later_writes_fields_and_types_change_no_part(db):
    db.create_collection("drifting", key_path="id", shards=2)
    add(db, "drifting", [{"id": n, "v": n, "o": {"a": n}, "unset": None} for n in range(1_200)])
    parts = db.parts("SELECT *, v // 2 AS half FROM drifting", count=3)
    before = read(db, parts)
    add(db, "drifting", [{"id": 1, "v": 0.5, "new": 1, "unset": 2}, {"id": 2, "v": "x", "o": 5}])
    db.execute("DELETE FROM drifting WHERE id > 600")
    assert read(db, parts) == before
    assert total(before).total() == 1_200


def test_a_type_that_later_rows_widen_is_an_error(db):
    db.execute("CREATE TABLE widened")
    add(db, "widened", [{"v": 1}, {"v": 0.5}])
    [part] = db.parts("FROM widened")
    add(db, "widened", [{"v": 2**60 + 1}])
    refused(Reason.CONFLICT, "changed the types", db.read_part, part)


def test_one_cut_covers_several_collections(db):
    db.execute("CREATE TABLE one AS SELECT 1 AS a")
    db.execute("CREATE TABLE two AS SELECT 1 AS b")
    cut = db.cut("one", "TWO")
    earlier = db.execute("FROM one, two")
    earlier.fetchall()
    db.execute("INSERT INTO one VALUES (2)")
    db.execute("INSERT INTO two VALUES (2)")
    for name in ("one", "two"):
        assert read(db, db.parts(f"FROM {name}", cut=cut)) == [{"(1,)": 1}]
        assert read(db, db.parts(f"FROM {name}", as_of=earlier.positions)) == [{"(1,)": 1}]
        sql = f"FROM {name} AS OF POSITION '{earlier.positions}'"
        assert total(read(db, db.parts(sql, count=2))) == {"(1,)": 1}
    refused(Reason.INVALID_ARGUMENT, "does not cover", db.parts, "FROM orders", cut=cut)
    refused(Reason.INVALID_ARGUMENT, "damaged", db.parts, "FROM one", cut=cut[:-9])


def run_job(db, plan):
    job = db.cluster.submit(eventually(plan, "a plan", Error))
    assert db.cluster.wait(job, WAIT_S_MAX).state is JobState.DONE


def test_a_part_keeps_its_rows_when_shards_move_split_and_merge(tmp_path):
    options = {"postgres": False, "http": False, "leaves": 2, "settings": SETTINGS}
    with listening(tmp_path, **options) as first, first.connect() as db:
        db.create_collection("t", key_path="id", shards=2)
        add(db, "t", [{"id": n, "v": 0} for n in range(2_000)])
        db.execute("ERASE FROM t WHERE id = 7")
        parts = db.parts("FROM t", count=4)
        before = read(db, parts)
        assert total(before) == {f"({n}, 0)": 1 for n in range(2_000) if n != 7}
        calls = db.cluster
        a, b = calls.shards("t")
        for plan in (
            lambda: calls.plan_move("t", a.shard, b.replicas[0].leaf),
            lambda: calls.plan_split("t", a.shard),
            lambda: calls.plan_merge("t", *(one.shard for one in calls.shards("t")[1:])),
        ):
            add(db, "t", [{"id": n, "v": 1} for n in range(0, 3_000, 3)])
            run_job(db, plan)
            assert read(db, parts) == before
    with listening(tmp_path, **options) as second, second.connect() as db:
        assert read(db, parts) == before


def rebuild(db, name):
    copy = db.rebuild(name, catalog_pb2.REBUILD_STEP_BEGIN)
    step, key = catalog_pb2.REBUILD_STEP_FINISH, copy.collection_id
    eventually(lambda: db.rebuild(name, step, collection_id=key), "the new copy", Error)


@pytest.mark.parametrize(
    ("change", "match"),
    [
        (rebuild, "rebuilt"),
        ("CREATE OR REPLACE TABLE {} AS SELECT 1 AS n", "replaced"),
        ("ALTER TABLE {} ALTER COLUMN n TYPE text", "altered"),
        ("ERASE FROM {} WHERE n = 3", "erased"),
        ("CREATE OR REPLACE VIEW {0}_view AS FROM {0} WHERE n > 5", "a view"),
    ],
)
def test_a_change_of_the_rows_at_the_cut_is_an_error(db, change, match):
    name = match.split()[-1] + "_rows"
    db.execute(f"CREATE TABLE {name} AS SELECT range AS n FROM range(10)")
    db.execute(f"CREATE VIEW {name}_view AS FROM {name}")
    parts = db.parts(f"FROM {name}_view", count=2)
    assert total(read(db, parts)).total() == 10
    if callable(change):
        change(db, name)
    else:
        db.execute(change.format(name))
    for part in parts:
        refused(Reason.CONFLICT, match, db.read_part, part)


def test_a_redrive_is_an_error(tmp_path):
    decode = replace(TailerSettings().decode, document_size_bytes_max=100)
    strict = StandaloneSettings(tailer=TailerSettings(decode=decode))
    with (
        listening(tmp_path, postgres=False, http=False, settings=strict) as first,
        first.connect() as db,
    ):
        db.create_collection("t", shards=2)
        add(db, "t", [{"s": "short"}, {"s": "long" * 50}])
        [part] = db.parts("FROM t")
    with listening(tmp_path, postgres=False, http=False) as second, second.connect() as db:
        assert db.read_part(part).fetchall() == [("short",)]
        assert [one.reason for one in db.redrive("t")] == [""]
        refused(Reason.CONFLICT, "redriven", db.read_part, part)


def test_an_erasure_during_the_read_is_an_error(db, monkeypatch):
    db.execute("CREATE TABLE raced AS SELECT range AS n FROM range(10)")
    [part] = db.parts("FROM raced")
    run_checked = parts_command._run_checked

    async def erase_first(*arguments):
        with ThreadPoolExecutor(1) as thread:
            await asyncio.wrap_future(thread.submit(db.execute, "ERASE FROM raced WHERE n = 3"))
        return await run_checked(*arguments)

    monkeypatch.setattr(parts_command, "_run_checked", erase_first)
    refused(Reason.CONFLICT, "erased", db.read_part, part)


def test_a_cut_before_the_history_is_an_error(db, monkeypatch):
    monkeypatch.setattr("controller.collections.requests.PERIOD_US_MIN", 1)
    db.create_collection("brief", key_path="id", settings=CollectionSettings(history_us=1_000))
    add(db, "brief", [{"id": n, "v": 0} for n in range(50)])
    [part] = db.parts("FROM brief")
    before = bag(db.read_part(part))

    def is_refused():
        add(db, "brief", [{"id": n, "v": 1} for n in range(50)])
        try:
            assert bag(db.read_part(part)) == before
        except Error as error:
            return error.reason is Reason.OUT_OF_RANGE and "--history" in error.message

    eventually(is_refused, "the end of the history")


def login(server, db, user, *tables):
    for table in tables:
        db.access.grant(user, ["query"], on=table)
    return server.connect(token=db.access.create_token(user, [user]).secret)


def test_each_read_checks_the_privileges_of_its_reader(server, db):
    with login(server, db, "rita", "orders") as rita, login(server, db, "sam", "members") as sam:
        parts = rita.parts("SELECT id FROM orders", count=2)
        assert total(read(rita, parts)) == bag(db.execute("SELECT id FROM orders"))
        refused(Reason.FORBIDDEN, "orders", sam.read_part, parts[0])
        refused(Reason.FORBIDDEN, "orders", sam.parts, "FROM orders")
        db.access.revoke("rita", ["query"], on="orders")
        refused(Reason.FORBIDDEN, "orders", rita.read_part, parts[0])


@pytest.fixture(scope="module")
def ana(server, db):
    db.execute(
        "CREATE VIEW own AS SELECT id, left(note, 3) AS note FROM orders "
        "WHERE orders.tenant IN (SELECT m.tenant FROM members m WHERE m.name = current_user)"
    )
    db.execute("CREATE VIEW ids AS SELECT id FROM orders")
    with login(server, db, "ana", "own", "ids") as connection:
        yield connection


def test_a_view_hides_rows_and_columns_in_parts(db, ana):
    parts = ana.parts("FROM own", count=3_000)
    assert 2 <= len(parts) <= 4
    expected = bag(db.execute("SELECT id, left(note, 3) FROM orders WHERE tenant = 't1'"))
    assert total(read(ana, parts)) == expected
    db.execute("UPDATE members SET tenant = 't2'")
    assert total(read(ana, parts)) == expected
    cursor = ana.read_part(parts[0])
    cursor.fetchall()
    assert not cursor.trailer.collections


def test_the_reader_of_a_view_cannot_choose_another_past(server, db, ana, monkeypatch):
    [part] = ana.parts("FROM own")
    assert part.cut.startswith("opaque:")
    refused(Reason.FORBIDDEN, "not opaque", ana.parts, "FROM own", cut=db.cut("own"))
    refused(Reason.FORBIDDEN, "as_of", ana.parts, "FROM own", as_of="log/0:1")
    refused(Reason.INVALID_ARGUMENT, "does not cover", ana.parts, "FROM ids", cut=part.cut)
    forged = replace(part, _text=db.parts("FROM own", count=2)[0]._text)
    refused(Reason.FORBIDDEN, "not opaque", ana.read_part, forged)
    with login(server, db, "bo", "own") as bo:
        refused(Reason.INVALID_ARGUMENT, "another user", bo.read_part, part)
    monkeypatch.setattr(parts_command, "LENT_CUT_HOURS", 0)
    refused(Reason.OUT_OF_RANGE, "is valid for", ana.read_part, part)


def test_tasks_wait_for_their_turn_under_a_quota(server, db):
    with login(server, db, "tom", "orders") as tom, ThreadPoolExecutor(4) as tasks:
        db.access.set_quotas("tom", concurrent_queries=1)
        parts = tom.parts("SELECT id FROM orders", count=4)
        bags = tasks.map(lambda part: bag(tom.read_part(part)), parts)
        assert total(bags) == bag(db.execute("SELECT id FROM orders"))


def test_the_error_of_too_large_a_sort_names_spark(tmp_path):
    engine = EngineSettings(result_bytes_max=1 << 16)
    small = StandaloneSettings(aggregator=AggregatorSettings(engine, gathered_bytes_max=1 << 16))
    with (
        listening(tmp_path, postgres=False, http=False, settings=small) as server,
        server.connect() as db,
    ):
        db.create_collection("t")
        add(db, "t", pa.table({"n": np.arange(40_000)}))
        refused(Reason.LIMIT, "with Spark", db.execute, "FROM t ORDER BY n")
        assert total(read(db, db.parts("FROM t", count=8))).total() == 40_000


def test_without_pyspark_the_error_names_the_extra():
    script = "import sys; sys.modules['pyspark'] = None; import alder.client, alder.spark"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert "with the extra `spark`" in done.stderr
