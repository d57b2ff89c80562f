"""Several sources lack records at once. The commands that the refusals name lead out."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from kafka_cluster import KafkaCluster
from manual import Terminal, terminal
from waiting import eventually

from alder.client import Error

SERVE = "alder serve --data data &"


def numbers(shell: Terminal) -> list[int]:
    with shell.connect() as connection:
        sql = "SELECT list(n ORDER BY n) FROM t"
        return eventually(lambda: connection.execute(sql).fetchone(), "a result", Error)[0]


def named(text: str, part: str) -> str:
    """The command in a message that contains ``part``, with the file as its source."""
    (command,) = re.findall(rf"`(alder [^`]*{part}[^`]*)`", text)
    return command.replace("SOURCE", "file1")


@pytest.fixture
def shell(kafka: KafkaCluster, tmp_path: Path) -> Iterator[Terminal]:
    """A stopped server with 1 and 2 from a topic that has since lost 1, 3 from a file, and 4."""
    topic = kafka.new_topic()
    kafka.produce(topic, [b'{"n": 1}', b'{"n": 2}'])
    (tmp_path / "a.jsonl").write_text('{"n": 3}\n')
    with terminal(tmp_path) as shell:
        shell.run(SERVE)
        with shell.connect() as connection:
            urls = [f"file://{tmp_path}/*.jsonl", kafka.url(topic)]
            connection.create_collection("t", shards=1, log_partitions=1, source_urls=urls)
            connection.append("t", [{"n": 4}])
        eventually(lambda: numbers(shell) == [1, 2, 3, 4], "all rows")
        shell.stop_server()
        kafka.delete_records(topic, 1)
        yield shell


def test_a_lost_log_beside_an_expired_topic_and_a_lost_file(shell: Terminal, tmp_path) -> None:
    shutil.rmtree(tmp_path / "data/log")
    shell.run(SERVE)
    refusal = shell.run("alder log accept-loss t --yes", check=False).stderr
    assert numbers(shell) == [1, 2, 3, 4]
    command = f"{named(refusal, '--from-earliest')} --yes"
    assert "topics have removed" in shell.run(command).stderr
    assert numbers(shell) == [2, 3]

    shell.stop_server()
    shell.run("rm -r data/log a.jsonl")
    shell.run(SERVE)
    refusal = shell.run(command, check=False).stderr
    shell.run(f"{named(refusal, '--remove-source')} --yes")
    assert numbers(shell) == [2]


def test_a_lost_leaf_whose_topic_has_expired(shell: Terminal, tmp_path: Path) -> None:
    shutil.rmtree(tmp_path / "data/leaf-0")
    shell.run(SERVE)
    eventually(lambda: "cannot refill" in shell.run("alder status").stdout, "the problem")
    shell.run(named(shell.run("alder sql 'FROM t'", check=False).stderr, "--from-earliest"))
    assert numbers(shell) == [2, 3, 4]
