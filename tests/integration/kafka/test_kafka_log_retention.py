"""Kafka's retention removes records of the log that replicas still need."""

import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from shutil import rmtree

import pytest
from deployment import Deployment, cluster
from forensics import SECRET, files_with
from kafka_cluster import KafkaCluster
from waiting import eventually

from alder.client import Connection, Error, Token

BATCH = 10


@pytest.fixture
def prefix() -> str:
    return f"log-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def nodes(kafka: KafkaCluster, prefix: str, tmp_path: Path) -> Iterator[Deployment]:
    deployment = cluster(tmp_path, {}, leaves=1, tailers=1)
    for name in deployment.processes:
        file = tmp_path / f"{name}.toml"
        file.write_text(f'log = "{kafka.url(prefix)}"\n{file.read_text()}')
    try:
        deployment.start()
        yield deployment
    finally:
        for process in deployment.processes.values():
            process.kill()


def append(connection: Connection, name: str) -> Token:
    return connection.append(name, [{"n": n} for n in range(BATCH)])


def count(connection: Connection, name: str, token: Token) -> int:
    sql = f"SELECT count(*) FROM {name}"
    rows = eventually(lambda: connection.execute(sql, min_positions=token).fetchall(), sql, Error)
    return rows[0][0]


def expire(kafka: KafkaCluster, prefix: str, name: str, batches: int) -> None:
    """Each append takes two Kafka offsets: its block and the commit marker."""
    topics = kafka.admin.list_topics().topics
    (topic,) = (one for one in topics if one.startswith(f"{prefix}.{name}."))
    kafka.delete_records(topic, 2 * batches)


def wait_for_stall(connection: Connection, name: str, offset: int, end: int) -> None:
    """Waits until the tailer has met the loss, and checks that it did not skip it."""

    def stalled_or_past():
        reports = (one for one in connection.status().progress() if one.collection == name)
        return [one for one in reports if "removed" in one.error or one.next_offset >= end]

    (report,) = eventually(stalled_or_past, f"the tailer of {name}", Error)
    assert report.next_offset == offset
    assert f"offsets {offset} to {end - 1} were removed" in report.error


def alder(nodes: Deployment, *arguments: str) -> None:
    done = nodes.alder(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("restored", [False, True], ids=["disk lost", "backup restored"])
def test_no_short_result_after_retention_passed_while_no_controller_ran(
    nodes: Deployment, kafka: KafkaCluster, prefix: str, tmp_path: Path, restored: bool
) -> None:
    backups, leaf = str(tmp_path / "backups"), tmp_path / "leaf-0"
    with nodes.connect() as connection:
        connection.create_collection("t", shards=1, log_partitions=1)
        assert count(connection, "t", append(connection, "t")) == BATCH
        alder(nodes, "backup", "create", backups)
        append(connection, "t")
        token = append(connection, "t")
        assert count(connection, "t", token) == 3 * BATCH
    nodes.stop()
    expire(kafka, prefix, "t", batches=2)
    rmtree(leaf)
    if restored:
        restore = "backup", "restore", backups, "--data", str(tmp_path), "--only", "leaf-0"
        subprocess.run([sys.executable, "-m", "alder.cli.main", *restore], check=True)
    nodes.start()
    with nodes.connect() as connection:
        for restart in (False, True):
            if restart:
                nodes.restart("leaf-0")
            wait_for_stall(connection, "t", BATCH * restored, 2 * BATCH)

            def refusal() -> bool:
                with pytest.raises(Error) as caught:
                    connection.execute("SELECT count(*) FROM t").fetchall()
                return "shard 0" in str(caught.value) and "again" in str(caught.value)

            eventually(refusal, "the refusal of the incomplete shard")
        assert nodes.alder("rebuild", "t").returncode == 1
        alder(nodes, "log", "accept-loss", "t", "--yes")
        assert count(connection, "t", token) == BATCH
        # The accepted loss is in the catalog, so the shard can be refilled from now on.
        nodes.processes["leaf-0"].kill()
        rmtree(leaf)
        nodes.processes["leaf-0"].start()
        assert count(connection, "t", token) == BATCH


def test_records_that_expired_unread_are_skipped_only_by_a_seek(
    nodes: Deployment, kafka: KafkaCluster, prefix: str
) -> None:
    with nodes.connect() as connection:
        connection.create_collection("t", shards=1, log_partitions=1)
        assert count(connection, "t", append(connection, "t")) == BATCH
        nodes.processes["tailer-0"].stop()
        append(connection, "t")
        token = append(connection, "t")
        nodes.processes["controller"].stop()
        expire(kafka, prefix, "t", batches=2)
        nodes.processes["controller"].start()
        nodes.processes["tailer-0"].start()
        wait_for_stall(connection, "t", BATCH, 2 * BATCH)
        alder(nodes, "source", "t", "pause", "log")
        alder(nodes, "source", "t", "seek", "log", str(2 * BATCH), "--partition", "0", "--yes")
        alder(nodes, "source", "t", "resume", "log")
        assert count(connection, "t", token) == 2 * BATCH


def test_erased_rows_stay_away_although_kafka_keeps_them(nodes, kafka, tmp_path):
    topic, documents = (
        kafka.new_topic(),
        [f'{{"who": "{one}"}}'.encode() for one in (SECRET, "ann")],
    )
    kafka.produce(topic, documents)
    with nodes.connect() as connection:
        connection.create_collection("t", shards=2, source_urls=[kafka.url(topic)])
        token = connection.append("t", documents, 1)
        eventually(lambda: count(connection, "t", token) == 4, "the topic's rows")
        receipt = connection.execute(f"ERASE FROM t WHERE who = '{SECRET}'").fetchone()
        assert receipt[-2] == ["the Kafka topic of the log of t", f"Kafka topic {kafka.url(topic)}"]
        assert files_with(tmp_path) == []
        alder(nodes, "verify", "t")
        alder(nodes, "rebuild", "t")
        assert count(connection, "t", token) == 2
        eventually(lambda: not files_with(tmp_path), "the purge")
