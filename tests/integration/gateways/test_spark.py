"""Real Spark reads all types and names, under privileges, and more than fits an aggregator."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import local_spark
import numpy as np
import pyarrow as pa
import pytest
from deployment import cluster, standalone
from jvm import ToolsMissing
from listening_server import listening
from waiting import WAIT_S_MAX

from alder.client import JobState

pytestmark = pytest.mark.long
MIB = 1 << 20
SESSION = """
import json, sys
import alder.spark
from pyspark.sql import functions as F

alder.spark.register(spark)

def load(table=None, **options):
    return spark.read.format("alder").options(server=sys.argv[1], **options).load(table)

def rows(frame):
    return sorted(frame.toJSON().collect())

for line in sys.stdin:
    try:
        print(json.dumps({"value": eval(json.loads(line))}))
    except Exception as error:
        print(json.dumps({"error": str(error)}))
"""
ODD_NAMES = ["a b", 'q"uote', "back`tick", "dot.ted", "_id", "x'; --", "é", "c0", "a\\b"]


class SparkError(Exception):
    pass


def evaluate(process, expression):
    """The value of a Python expression in a process that runs SESSION."""
    print(json.dumps(expression), file=process.stdin, flush=True)
    response = json.loads(process.stdout.readline())
    if "error" in response:
        raise SparkError(response["error"])
    return response["value"]


@pytest.fixture(scope="module", autouse=True)
def _installed():
    try:
        local_spark.installed()
    except ToolsMissing as error:
        pytest.skip(f"SPARK TESTS SKIPPED: {error}. Install Java 25.")


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return tmp_path_factory.mktemp("spark")


@pytest.fixture(scope="module")
def server(root):
    with listening(root, auth=True, postgres=False, http=False) as made:
        yield made


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        connection.execute(
            "CREATE TABLE numbers WITH (key = 'n') AS "
            "SELECT range AS n, 't' || range % 2 AS tenant FROM range(5000)"
        )
        yield connection


@pytest.fixture(scope="module")
def spark(root, server, db):
    """Evaluates expressions in Spark. Its processes have the administrator's token."""
    (root / "events").mkdir()
    settings = {
        "spark.log.level": "INFO",
        "spark.eventLog.enabled": "true",
        "spark.eventLog.compress": "false",
        "spark.eventLog.dir": str(root / "events"),
        "spark.sql.session.timeZone": "Asia/Tokyo",
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ALDER_TOKEN", server.token)
        log = root / "spark.log"
        with local_spark.start_script(
            SESSION, server.target, settings=settings, log=log
        ) as process:
            patch.undo()
            yield lambda expression: evaluate(process, expression)


def test_every_use_of_a_data_frame_reads_all_rows_of_its_cut(spark, db):
    spark("globals().update(frame=load('numbers', parts=3))")
    db.execute("INSERT INTO numbers VALUES (-1, 'late')")
    assert spark("frame.rdd.getNumPartitions()") == 3
    # Each of these would be wrong if the reader took part in Spark's filter pushdown.
    spark("spark.conf.set('spark.sql.python.filterPushdown.enabled', 'true')")
    assert spark("[frame.filter('n < 3').count(), frame.count()]") == [3, 5000]
    assert spark("frame.filter('n < 5').union(frame.filter('n < 3')).count()") == 8
    db.execute("DELETE FROM numbers WHERE n = -1")


def test_options_choose_columns_and_rows(spark):
    chosen = "load('numbers', columns='n * 2 AS twice -- why', where='n IN (1, 2) -- why')"
    assert spark(f"rows({chosen})") == ['{"twice":2}', '{"twice":4}']
    assert spark("rows(load(query='SELECT max(n) AS m FROM numbers;'))") == ['{"m":4999}']
    assert spark("load(query='FROM numbers', where='n < 0').count()") == 0


@pytest.mark.parametrize(
    ("expression", "match"),
    [
        ("load('numbers', wher='n < 3')", "there is no option wher"),
        ("load('numbers', parts='many')", "must be a positive integer"),
        ("load()", "pass either the name"),
        ("load('numbers; DROP TABLE numbers')", "there is no collection"),
        (
            "spark.read.format('alder').schema('n string').load('numbers', server=sys.argv[1])",
            "use the option `columns`",
        ),
    ],
)
def test_mistakes_are_refused(spark, expression, match):
    with pytest.raises(SparkError, match=match):
        spark(f"{expression}.count()")


@pytest.mark.parametrize(
    ("sql", "spark_type", "value"),
    [
        ("true", "boolean", True),
        ("1::TINYINT", "tinyint", 1),
        ("18446744073709551615::UBIGINT", "decimal(20,0)", 2**64 - 1),
        ("(2 ** 70)::HUGEINT", "decimal(38,0)", 2**70),
        ("'NaN'::DOUBLE", "double", "NaN"),
        ("1.25::DECIMAL(9, 2)", "decimal(9,2)", 1.25),
        ("'ab'::BLOB", "binary", "YWI="),
        ("DATE '2026-03-01'", "date", "2026-03-01"),
        ("TIMESTAMP '2026-03-01 10:00:00'", "timestamp", "2026-03-01T19:00:00.000+09:00"),
        ("TIMESTAMPTZ '2026-03-01 10:00:00+01'", "timestamp", "2026-03-01T18:00:00.000+09:00"),
        ("TIME '10:11:12'", "string", "10:11:12"),
        ("INTERVAL 3 MONTH", "string", "3 months"),
        (f"'{'a' * 32}'::UUID", "string", "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"),
        ("[1, NULL]", "array<int>", [1, None]),
        (
            "{'a': ['x'], 'j': '1'::JSON}",
            "struct<a:array<string>,j:string>",
            {"a": ["x"], "j": "1"},
        ),
        ("MAP {'k': 1}", "map<string,int>", {"k": 1}),
    ],
)
def test_types(spark, sql, spark_type, value):
    frame = f"load('numbers', columns={sql + ' AS v'!r}, where='n = 1')"
    [[(_, found_type)], [row]] = spark(f"[(one := {frame}).dtypes, rows(one)]")
    assert (found_type, json.loads(row)["v"]) == (spark_type, value)


def test_documents_with_odd_names_and_mixed_types(spark, db):
    db.create_collection("odd", shards=2)
    plain = dict.fromkeys(ODD_NAMES, "it's")
    documents = [
        {**plain, "mixed": 1, "object": {"a": 1}, "lists": [{"b": 2}], "tags": ["x"], "no": None},
        {"mixed": "one", "numbers": 1.5},
        {"mixed": [1], "numbers": 2},
    ]
    token = db.append("odd", documents)
    nested = {"object": '{"a":1}', "lists": '[{"b":2}]', "tags": ["x"]}
    expected = [
        [*plain.values(), "1", *nested.values(), None, None],
        [*[None] * len(plain), '"one"', None, None, None, None, 1.5],
        [*[None] * len(plain), "[1]", None, None, None, None, 2.0],
    ]
    names = db.execute("FROM odd", min_positions=token).fetch_arrow_table().column_names
    assert spark("load('odd').columns") == names
    assert sorted(spark("load('odd', parts=3).collect()"), key=str) == sorted(expected, key=str)
    # A time makes the source select all columns again.
    timed = spark("load('odd', parts=3, columns=\"*, TIME '10:00' AS t\").collect()")
    assert sorted((row[:-1] for row in timed), key=str) == sorted(expected, key=str)


def test_a_token_limits_the_rows_and_appears_in_no_plan_or_log(spark, db, root, server):
    db.execute("CREATE VIEW own AS SELECT n FROM numbers WHERE tenant = current_user")
    db.access.grant("t1", ["query"], on="own")
    token = db.access.create_token("t1", ["t1"]).secret
    spark(f"globals().update(frame=load('own', parts=4, token={token!r}))")
    assert spark("[frame.columns, frame.rdd.getNumPartitions()]") == [["n"], 4]
    assert spark("frame.selectExpr('count(*)', 'min(n % 2)').first()") == [2500, 1]
    shown = [spark("frame._jdf.queryExecution().toString()")]
    with pytest.raises(SparkError, match=r"query.*numbers") as raised:
        spark(f"load('numbers', token={token!r})")
    db.access.revoke("t1", ["query"], on="own")
    with pytest.raises(SparkError, match=r"query.*own") as revoked:
        spark("frame.count()")
    files = [
        root / "spark.log",
        *(one for one in (root / "events").rglob("events*") if one.is_file()),
    ]
    shown += [str(raised.value), str(revoked.value), *(one.read_text() for one in files)]
    assert all("alder" in text for text in shown)
    assert not any(secret[-20:] in text for secret in (token, server.token) for text in shown)


def peak_bytes(process):
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) << 10


TEXTS = pa.array([f"{number:04}" * 125 for number in range(997)])
ROW_BYTES = 16 + 504
JOIN = """
def fail_once(batches):
    from pyspark import TaskContext
    for batch in batches:
        yield batch
        if TaskContext.get().partitionId() == 1 and not TaskContext.get().attemptNumber():
            raise RuntimeError("a failure on purpose")

def join(a, b):
    joined = a.alias("a").join(b.mapInArrow(fail_once, b.schema).alias("b"), "id")
    return joined.selectExpr("count(*)", "sum(a.v * b.v)", "count_if(a.text = b.text)").first()
"""


def wide_rows(ids, step, version=0):
    return pa.table({"id": ids, "v": ids % 100 + version, "text": TEXTS.take(ids * step % 997)})


def test_a_task_waits_for_a_server_that_restarts(tmp_path, request):
    deployment = standalone(tmp_path, {})
    request.addfinalizer(deployment.stop)
    deployment.start()
    with deployment.connect() as db:
        db.execute("CREATE TABLE t AS FROM range(10)")
    with local_spark.start_script(
        SESSION, deployment.target, log=tmp_path / "spark.log"
    ) as process:
        assert evaluate(process, "globals().update(frame=load('t')) or frame.count()") == 10
        deployment.stop()
        (starter := threading.Timer(3, deployment.start)).start()
        assert evaluate(process, "frame.count()") == 10
        starter.join()


def test_two_executors_join_ten_times_the_memory_of_the_aggregator(tmp_path):
    """Each collection has ten times that memory. Rows change, a shard moves and a task fails."""
    budget_bytes = 256 * MIB
    ids = np.arange(10 * budget_bytes // ROW_BYTES + 1)
    nodes = cluster(tmp_path, {}, leaves=2, tailers=1)
    config = tmp_path / "aggregator.toml"
    config.write_text(f"memory_bytes = {budget_bytes}\n{config.read_text()}")
    stop, log = threading.Event(), tmp_path / "spark.log"

    def ingest(db):
        rng, batches = np.random.default_rng(0), 0
        while not stop.wait(0.2):
            for name in ("a", "b"):
                db.append(name, wide_rows(rng.integers(0, 2 * len(ids), 200), 3, version=1000))
            batches += 1
        return batches

    nodes.start()
    try:
        with (
            nodes.connect() as db,
            ThreadPoolExecutor(1) as thread,
            local_spark.start_script(
                JOIN + SESSION, nodes.target, master=local_spark.TWO_EXECUTORS, log=log
            ) as process,
        ):
            for name, step in (("a", 1), ("b", 2)):
                db.create_collection(name, key_path="id", shards=2)
                for some in np.array_split(ids, 100):
                    token = db.append(name, wide_rows(some, step))
                db.execute(f"SELECT count(*) FROM {name}", min_positions=token, timeout_s=3600)
            aggregator = nodes.processes["aggregator"].family()[0]
            idle_bytes, cut = peak_bytes(aggregator), db.cut("a", "b")
            ingesting = thread.submit(ingest, db)
            try:
                db.execute("DELETE FROM a WHERE id < 1000")
                frames = f"left=load('a', cut={cut!r}), right=load('b', cut={cut!r})"
                evaluate(process, f"globals().update({frames})")
                first, second = db.cluster.shards("b")
                plan = db.cluster.plan_move("b", first.shard, second.replicas[0].leaf)
                move = db.cluster.submit(plan)
                found = evaluate(process, "join(left, right)")
            finally:
                stop.set()
            assert found == [len(ids), int(((ids % 100) ** 2).sum()), int((ids % 997 == 0).sum())]
            assert ingesting.result() > 10
            assert db.cluster.wait(move, WAIT_S_MAX).state is JobState.DONE
            assert "a failure on purpose" in log.read_text()
            executors = "spark.sparkContext._jsc.sc().getExecutorMemoryStatus().size() - 1"
            assert evaluate(process, executors) == 2
            print(
                f"aggregator: {idle_bytes >> 20} MiB idle, {peak_bytes(aggregator) >> 20} at most"
            )
            assert peak_bytes(aggregator) < idle_bytes + budget_bytes
    finally:
        nodes.stop()
