"""A cluster of two controllers with its log in Kafka, tested through its client interfaces."""

import json
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from shutil import rmtree

import pyarrow as pa
import pytest
from catalog_stores import Etcd
from deployment import Deployment
from elections import leader_among, shared_cluster
from jvm import free_port
from kafka_cluster import KafkaCluster
from waiting import WAIT_S_MAX, eventually
from write_histories import run_history

from alder.catalog.model import CollectionSettings
from alder.client import Connection, Error, Token

CONTROLLERS = ("controller-0", "controller-1")


@pytest.fixture(scope="module")
def addresses() -> dict[str, str]:
    names = (*CONTROLLERS, "leaf-0", "tailer-0", "aggregator")
    return {name: f"127.0.0.1:{free_port()}" for name in names}


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def cluster(
    kafka: KafkaCluster, catalog_stores: None, addresses: dict[str, str], root: Path
) -> Iterator[Deployment]:
    etcd = Etcd(root / "etcd", [free_port()])
    log = kafka.url(f"log-{uuid.uuid4().hex[:8]}")
    deployment = shared_cluster(root, addresses, f"{etcd.url}/catalog", log)
    try:
        etcd.start()
        deployment.start()
        yield deployment
    finally:
        for process in deployment.processes.values():
            process.kill()
        etcd.kill()


def rows(connection: Connection, sql: str, **options: object) -> list[tuple]:
    return eventually(lambda: connection.execute(sql, **options).fetchall(), sql, Error)


@pytest.mark.smoke
def test_a_collection_from_its_creation_to_its_drop(
    cluster: Deployment, kafka: KafkaCluster, root: Path
) -> None:
    def alder(*arguments: str) -> None:
        done = cluster.alder(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr

    def has_topic() -> bool:
        return any(".prices." in name for name in kafka.admin.list_topics().topics)

    lines = root / "prices.jsonl"
    lines.write_text("".join(json.dumps({"id": n % 3, "n": n}) + "\n" for n in range(30)))
    day, price = date(2026, 1, 31), Decimal("1.50")
    question = "SELECT id, n, day, price FROM prices ORDER BY id"
    expected = [(0, 27, None, None), (1, 99, day, price)]
    with cluster.connect() as connection:
        settings = CollectionSettings(deleted_path="gone")
        connection.create_collection("prices", key_path="id", settings=settings)
        alder("ingest", "prices", str(lines))
        connection.append("prices", [{"id": 2, "gone": True}])
        typed = pa.Table.from_pylist([{"id": 1, "n": 99, "day": day, "price": price}])
        token = connection.append("prices", typed)
        assert rows(connection, question, min_positions=token) == expected
        alder("rebuild", "prices")
        alder("backup", "create", str(root / "backups"))
        cluster.processes["leaf-0"].kill()
        rmtree(root / "leaf-0")
        cluster.processes["leaf-0"].start()
        assert rows(connection, question) == expected
        alder("verify", "prices")
        assert has_topic()
        connection.drop_collection("prices")
        eventually(lambda: not has_topic(), "the end of the topic")


def test_sql_writes(cluster: Deployment) -> None:
    with cluster.connect() as connection:
        for sql in (
            "CREATE TABLE first AS SELECT range AS n, DATE '2026-01-01' AS day FROM range(4)",
            "DELETE FROM first WHERE n < 2",
            "UPDATE first SET n = 7 WHERE n = 3",
            "ALTER TABLE first RENAME TO second",
        ):
            connection.execute(sql)
        found = rows(connection, "SELECT n, typeof(day) FROM second ORDER BY n")
        assert found == [(2, "DATE"), (7, "DATE")]
        connection.execute("DROP TABLE second")


def test_a_commit_with_changes_of_the_catalog_outlasts_its_leader(
    cluster: Deployment, addresses: dict[str, str]
) -> None:
    def rotate(connection: Connection) -> None:
        with connection.transaction():
            connection.execute("CREATE OR REPLACE TABLE newest AS SELECT n + 1 AS n FROM newest")
            connection.execute("INSERT INTO counted SELECT n FROM newest")

    def keep_rotating() -> None:
        with cluster.connect() as own:
            while not done.is_set():
                with suppress(Error):
                    rotate(own)

    def count() -> int:
        both = "SELECT (SELECT n FROM newest), count(*), count(DISTINCT n) FROM counted"
        [(newest, *counts)] = rows(connection, both)
        assert counts == [newest, newest]
        return newest

    done = threading.Event()
    with cluster.connect() as connection, ThreadPoolExecutor(1) as threads:
        connection.execute("CREATE TABLE newest AS SELECT 0 AS n")
        connection.execute("CREATE TABLE counted (n int)")
        rotating = threads.submit(keep_rotating)
        try:
            eventually(lambda: count() > 2, "some commits")
            cluster.restart(eventually(lambda: leader_among(addresses), "a leader"))
            before = count()
            eventually(lambda: count() > before + 2, "commits under the next leader")
        finally:
            done.set()
        rotating.result()


def test_appends_are_stored_once_while_leaders_fail(
    cluster: Deployment, addresses: dict[str, str], request: pytest.FixtureRequest
) -> None:
    sent, done = [0] * 4, threading.Event()

    def produce(writer: int) -> Token:
        with cluster.connect() as own:
            while not done.is_set():
                events = [{"writer": writer, "n": sent[writer] + n} for n in range(10)]
                token = own.append("events", events, writer, WAIT_S_MAX)
                sent[writer] += len(events)
        return token

    def wait_for_appends() -> None:
        wanted = [count + 50 for count in sent]
        eventually(
            lambda: all(map(int.__ge__, sent, wanted, strict=True)), "appends of all writers"
        )

    with cluster.connect() as connection, ThreadPoolExecutor(len(sent)) as threads:
        connection.create_collection("events", log_partitions=len(sent))
        writers = threads.map(produce, range(len(sent)))
        try:
            wait_for_appends()
            for turn in range(12 if request.config.getoption("--long") else 1):
                leader = cluster.processes[eventually(lambda: leader_among(addresses), "a leader")]
                for step in (
                    (leader.pause, leader.resume) if turn % 2 else (leader.kill, leader.start)
                ):
                    step()
                    wait_for_appends()
        finally:
            done.set()
        counts = "SELECT count(*), count(DISTINCT n), max(n) + 1 FROM events GROUP BY writer"
        found = rows(connection, f"{counts} ORDER BY writer", min_positions=list(writers))
        assert found == [(count,) * 3 for count in sent]


def test_queries_need_no_controller(cluster: Deployment) -> None:
    with cluster.connect() as connection:
        connection.create_collection("late")
        connection.append("late", [{"n": 1}])
        then = f"SELECT sum(n) FROM late AS OF TIMESTAMP '{datetime.now(UTC).isoformat()}'"
        assert rows(connection, then) == [(1,)]
        token = connection.append("late", [{"n": 2}])
        now = "SELECT sum(n) FROM late"
        assert rows(connection, now, min_positions=token) == [(3,)]
        for name in CONTROLLERS:
            cluster.processes[name].pause()
        try:
            assert rows(connection, now, policy="STALENESS <= 1s") == [(3,)]
            assert rows(connection, then) == [(1,)]
        finally:
            for name in CONTROLLERS:
                cluster.processes[name].resume()


@pytest.mark.parametrize("keyed", [False, True])
def test_statements_stay_serializable_when_the_leader_is_killed(
    cluster: Deployment, addresses: dict[str, str], keyed: bool
) -> None:
    def kill_leader() -> None:
        cluster.restart(eventually(lambda: leader_among(addresses), "a leader"))

    name = f"written_{keyed:d}"
    writes = run_history([cluster.target], name, keyed, 8, seed=3, disturb=kill_leader)
    assert sum(one.outcome == "done" for one in writes) > len(writes) / 2
