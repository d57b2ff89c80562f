"""A consumer of committed records rebuilds a view's result, with kills of Alder and the broker."""

import random
import time
from contextlib import closing

from deployment import standalone
from sink_models import TopicReader, replayed, state_of
from waiting import eventually

from alder.errors import AlderError

SUMS = "SELECT g, h, sum(v)::BIGINT AS total FROM t GROUP BY ALL"
COLUMNS = "g", "h", "total"


def new_deployment(root, kafka):
    deployment = standalone(root, {})
    with (root / "serve.toml").open("a") as file:
        file.write(f'\n[aggregator]\nsink_topics = "{kafka.url("events-*")}"\n')
    return deployment


def test_consumers_rebuild_the_result_with_kills_on_both_sides(tmp_path, kafka):
    deployment, chance = new_deployment(tmp_path, kafka), random.Random(4)
    compacted, plain = kafka.new_topic(3, cleanup_policy="compact"), kafka.new_topic()
    with (
        deployment.running() as db,
        closing(TopicReader(kafka, compacted, 3)) as by_key,
        closing(TopicReader(kafka, plain, 1)) as in_order,
    ):
        foreign = kafka.producer()
        foreign.produce(compacted, b"{}", b"foreign")
        foreign.flush()
        db.execute("CREATE TABLE t (id BIGINT, g BIGINT, h VARCHAR, v BIGINT) WITH (key = 'id')")
        db.execute("INSERT INTO t VALUES (0, 0, 'x', 0)")
        db.execute(f"CREATE VIEW sums AS {SUMS}")
        db.execute(f"CREATE SINK a INTO '{kafka.url(compacted)}' KEY (g, h) AS FROM sums")
        db.execute(f"CREATE SINK b INTO '{kafka.url(plain)}' AS FROM sums")

        def change():
            ids = chance.sample(range(20_000), 3_000)
            values = ({"g": chance.randrange(2_000), "h": chance.choice("xy")} for _ in ids)
            rows = [{"id": n, "v": n % 7} | own for n, own in zip(ids, values, strict=True)]
            db.append("t", rows)
            db.execute(f"DELETE FROM t WHERE g % 20 = {chance.randrange(20)}")

        def is_current():
            expected = sorted(db.execute("FROM sums").fetchall())
            return by_key.latest(COLUMNS) == expected == replayed(in_order.changes(), COLUMNS)

        for fault in "none", "server", "broker", "server", "both", "server", "view":
            change()
            change()
            time.sleep(chance.uniform(0, 0.2))  # So that some kills fall into a transaction.
            if fault in ("broker", "both") and kafka.broker:
                kafka.broker.kill()
                change()
                if fault == "both":
                    deployment.restart("serve")
                    eventually(lambda: state_of(db, "a")["state"] == "waiting", "the outage")
                kafka.broker.start()
            elif fault == "server":
                deployment.restart("serve")
            elif fault == "view":
                assert "reset" not in {one["_change"] for one in in_order.changes()}
                db.execute(f"CREATE OR REPLACE VIEW sums AS {SUMS} HAVING g % 2 = 0")
            change()
            eventually(is_current, f"the topics after the fault {fault}", AlderError)
        assert dict(by_key.records)[b"foreign"] == b"{}"
        eventually(lambda: state_of(db, "b")["rows"] == len(in_order.read()) - 1, "the count")


def test_a_topic_of_the_wrong_kind_is_not_written(tmp_path, kafka):
    with new_deployment(tmp_path, kafka).running() as db:
        db.execute("CREATE TABLE t AS SELECT 1 AS n")
        db.execute(f"CREATE SINK a INTO '{kafka.url(kafka.new_topic())}' KEY (n) AS FROM t")
        db.execute(f"CREATE SINK b INTO '{kafka.url('events-missing')}' AS FROM t")
        eventually(lambda: "cleanup.policy" in (state_of(db, "a")["error"] or ""), "the refusal")
        eventually(lambda: "no such topic" in (state_of(db, "b")["error"] or ""), "the wait")
        assert [state_of(db, name)["state"] for name in "ab"] == ["failed", "waiting"]
