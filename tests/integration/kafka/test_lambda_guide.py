"""The guide for replacing a Lambda stack, with Spark as the batch layer and a real Kafka."""

import json
import random
import re
import shlex
from contextlib import closing
from pathlib import Path

import local_spark
import pytest
from deployment import standalone
from kafka_cluster import Record
from sink_models import TopicReader
from waiting import eventually

pytestmark = pytest.mark.long
GUIDE = Path(__file__).parents[3] / "docs" / "start" / "from-lambda.md"
PARTITIONS = 3
BATCH_LAYER = """
import json, sys
from pyspark.sql import functions as F

archive = sys.argv[1]
spark.conf.set("spark.sql.sources.partitionOverwriteMode", "dynamic")
SCHEMA = "event_id long, happened_at timestamp, page string, country string, seq long"

def read(path):
    return spark.read.schema(SCHEMA).json(path).withColumn("dt", F.to_date("happened_at"))

for line in sys.stdin:
    step, *paths = json.loads(line)
    if step == "append":
        rows = read(paths[0]).repartition(6)
        rows.write.partitionBy("dt", "country").mode("append").parquet(archive)
    elif step == "rewrite":
        rows = spark.read.parquet(archive).where(paths[0]).localCheckpoint().coalesce(1)
        rows.write.partitionBy("dt", "country").mode("overwrite").parquet(archive)
    else:
        # The topic has the later records. A deletion is one without a page.
        spark.read.parquet(archive).unionByName(read(paths[0])).createOrReplaceTempView("e")
        spark.sql('''
            SELECT dt AS day, page, count(*) AS n
            FROM (SELECT *, row_number() OVER (PARTITION BY event_id ORDER BY seq DESC) AS r FROM e)
            WHERE r = 1 AND page IS NOT NULL GROUP BY ALL
        ''').toPandas().to_parquet(paths[1])
    print("done", flush=True)
"""


def steps(language):
    return re.findall(rf"^```{language}\n(.*?)^```", GUIDE.read_text(), re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("removed", ["delete", "keep"])
def test_the_view_equals_the_batch_result_of_spark(kafka, tmp_path, removed):
    rng, topic, archive = random.Random(4), kafka.new_topic(PARTITIONS), tmp_path / "archive"
    clock, streamed = iter(range(10**9)), []

    def event(number):
        return {
            "event_id": number,
            "happened_at": f"2026-03-{1 + number // 2_000:02}T{number % 24:02}:00:00Z",
            "page": rng.choice(["/", "/pricing", "/docs"]),
            "country": ["DE", "New Zealand", None][number % 3],
            "seq": next(clock),
        }

    def file_of(events):
        path = tmp_path / f"{next(clock)}.json"
        path.write_text("".join(json.dumps(one) + "\n" for one in events))
        return str(path)

    def stream(events):
        streamed.extend(events)
        for partition in range(PARTITIONS):
            records = [
                Record(json.dumps(one).encode() if one["page"] else None, b"%d" % one["event_id"])
                for one in events
                if one["event_id"] % PARTITIONS == partition
            ]
            kafka.produce(topic, records, partition)

    def run(commands):
        for line in commands.splitlines():
            line = line.replace("kafka://broker1:9092/visits", kafka.url(topic))
            line = line.replace("s3://archive/visits", f"file://{archive}")
            line = line.replace("batch-result.parquet", str(result))
            done = server.alder(*shlex.split(line)[1:])
            assert done.returncode == 0 or "status" in line, done.stdout + done.stderr

    def spark(*step, kills=0):
        print(json.dumps(step), file=job.stdin, flush=True)
        for _ in range(kills):
            server.restart("serve")
        assert job.stdout.readline() == "done\n", log.read_text()[-3_000:]

    def rows(sql):
        with server.connect() as connection:
            return connection.execute(sql).fetchall()

    create, add, ingest = steps("bash")
    view, compare, *later = steps("sql")
    result, log = tmp_path / "batch-result.parquet", tmp_path / "spark.log"
    server = standalone(tmp_path, {}, 2)
    daily = kafka.new_topic(cleanup_policy="compact")
    with (tmp_path / "serve.toml").open("a") as file:
        file.write(f'\n[aggregator]\nsink_topics = "{kafka.url(daily)}"\n')
    server.start()
    try:
        with local_spark.start_script(BATCH_LAYER, archive, log=log) as job:
            # The topic begins in the middle, and then changes events from before and after that.
            events = [event(number) for number in range(12_000)]
            stream(events[6_000:])
            stream([event(number) for number in rng.sample(range(12_000), 1_500)])
            stream([event(number) | {"page": None} for number in rng.sample(range(12_000), 900)])
            run(create)
            spark("append", file_of(events[:4_000]))
            run(f"{add}alder source visits set removed={removed}")
            spark("append", file_of(events[4_000:10_000]), kills=2)
            stream([event(number) for number in rng.sample(range(13_000), 500)])
            spark("rewrite", "true", kills=2)
            if removed == "delete":
                spark("rewrite", "dt = '2026-03-01' AND event_id % 5 != 0", kills=1)
            spark("result", file_of(streamed), str(result))
        run(ingest)
        rows(view)
        eventually(lambda: not rows(compare), "the same result", wait_s_max=180)
        assert rows("SELECT sum(n) > 10000, count(*) >= 18 FROM batch_result") == [(True, True)]
        assert rows(
            "SELECT count(DISTINCT country), max(country) FROM visits WHERE dt IS NOT NULL"
        ) == [(2, "New Zealand")]
        for statement in "".join(later).split(";\n")[:-1]:
            rows(statement.replace("kafka://broker1:9092/daily", kafka.url(daily)))
        assert not rows(compare)
        reported = rows("FROM visits_by_day ORDER BY ALL")
        stream([event(13_001)])
        eventually(lambda: rows("DIFF (FROM visits_by_day) FROM SNAPSHOT march"), "the late event")
        assert rows("FROM visits_by_day ORDER BY ALL AS OF SNAPSHOT march") == reported
        assert rows("SELECT count(*) FROM visits") == [(0,)]
        current = [(str(day), *rest) for day, *rest in rows("FROM visits_by_day ORDER BY ALL")]
        with closing(TopicReader(kafka, daily, 1)) as reader:
            eventually(lambda: reader.latest(("day", "page", "n")) == current, "the topic")
    finally:
        server.stop()
