"""A leaf that restarts with an empty disk or an older copy never serves an older result (I8)."""

import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from deployment import Deployment, cluster, standalone
from waiting import eventually

from alder.client import Connection, Error

EVENTS = 40_000
IN_FILE = 700
COUNT = "SELECT count(*) FROM events"
REFILL = "is being built again"
SLOWLY = {"batch_rows_max": 500}
"""Small pushes, so that queries arrive while a shard is being refilled."""


class Counting(threading.Thread):
    """Runs count queries in a loop, and records every result and every error."""

    def __init__(self, deployment: Deployment) -> None:
        super().__init__(daemon=True)
        self._deployment = deployment
        self.ended = threading.Event()
        self.answers: list[int] = []
        self.errors: list[str] = []

    def run(self) -> None:
        with self._deployment.connect() as connection:
            while not self.ended.is_set():
                try:
                    self.answers.append(connection.execute(COUNT).fetchall()[0][0])
                except Error as error:
                    self.errors.append(error.message)
                time.sleep(0.01)

    def tells(self, what: str) -> bool:
        """True if a recorded error contains ``what``."""
        return any(what in error for error in self.errors)


@contextmanager
def counting(deployment: Deployment) -> Iterator[Counting]:
    thread = Counting(deployment)
    thread.start()
    try:
        yield thread
    finally:
        thread.ended.set()
        thread.join()


def fill(connection: Connection, begin: int, end: int) -> None:
    token = connection.append("events", [{"n": n} for n in range(begin, end)])
    answer = connection.execute(COUNT, min_positions=token).fetchall()
    assert answer == [(end,)]


def test_a_leaf_with_an_empty_disk_serves_only_after_it_has_caught_up(tmp_path: Path) -> None:
    deployment = cluster(tmp_path, {}, leaves=2, tailers=1, tailer_settings=SLOWLY)
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("events", shards=4)
            fill(connection, 0, EVENTS)
        leaf, tailer = deployment.processes["leaf-1"], deployment.processes["tailer-0"]
        with counting(deployment) as counts:
            eventually(lambda: counts.answers, "an answer")
            leaf.stop()
            shutil.rmtree(tmp_path / "leaf-1")
            tailer.pause()
            leaf.start()
            before = len(counts.answers)
            eventually(lambda: counts.tells(REFILL) or len(counts.answers) > before, "a refusal")
            tailer.resume()
            eventually(lambda: len(counts.answers) > before + 10, "answers again")
        assert set(counts.answers) == {EVENTS}
        assert counts.tells(REFILL)
    finally:
        deployment.stop()


@pytest.mark.parametrize("disk", ["empty", "older"])
def test_a_server_that_starts_with_another_disk_of_a_leaf(tmp_path: Path, disk: str) -> None:
    deployment = standalone(tmp_path, {}, tailer_settings=SLOWLY)
    leaf, copy = tmp_path / "data" / "leaf-0", tmp_path / "copy"
    file = tmp_path / "files" / "events.jsonl"
    file.parent.mkdir()
    file.write_text('{"n": -1}\n' * IN_FILE)
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("events", source_urls=[f"file://{file}"])
            eventually(lambda: connection.execute(COUNT).fetchall() == [(IN_FILE,)], "the file")
            fill(connection, IN_FILE, 1_000)
        deployment.stop()
        shutil.copytree(leaf, copy)
        deployment.start()
        with deployment.connect() as connection:
            assert connection.execute(COUNT).fetchall() == [(1_000,)], "a sound one answers"
            fill(connection, 1_000, EVENTS)
        deployment.stop()
        shutil.rmtree(leaf)
        if disk == "older":
            shutil.copytree(copy, leaf)
        deployment.start()
        with counting(deployment) as counts:
            eventually(lambda: len(counts.answers) > 10, "answers")
        assert set(counts.answers) == {EVENTS}
        assert "is not the replica that last served queries" in (tmp_path / "serve.log").read_text()
    finally:
        deployment.stop()
