"""A cluster's log is lost or rolled back, while leaves are up or down."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest
from deployment import cluster
from waiting import eventually

from alder.client import Error
from alder_log.storage import LogStorage


def test_no_append_is_silently_lost(tmp_path: Path) -> None:
    deployment = cluster(tmp_path, {}, leaves=1, tailers=1)
    controller, leaf, tailer = map(deployment.processes.get, ("controller", "leaf-0", "tailer-0"))
    log, copy = tmp_path / "controller" / "log", tmp_path / "copy"

    def append(*numbers: int) -> list[int]:
        token = connection.append("t", [{"n": n} for n in numbers], timeout_s=300)
        ask = "SELECT list(n ORDER BY n) FROM t"
        return eventually(
            lambda: connection.execute(ask, min_positions=token).fetchone(), "an answer", Error
        )[0]

    def log_says(words: str) -> None:
        eventually(lambda: any(words in one.message for one in connection.status().problems), words)

    def put_back() -> None:
        controller.kill()
        shutil.rmtree(log)
        shutil.copytree(copy, log)

    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("t", log_partitions=1)
            assert append(1) == [1]
            controller.kill()
            log.rename(copy)
            controller.start()
            log_says("it has no topic for this collection")
            eventually(lambda: not deployment.alder("log", "new-generation", "t").returncode, "it")
            assert append(2, 3) == [1, 2, 3]

            # No running node can detect that this copy is old, so the log waits.
            tailer.kill()
            leaf.stop()
            put_back()
            controller.start()
            log_says("may be an older copy")
            with pytest.raises(Error):
                connection.append("t", [{"n": 0}], timeout_s=1)

            # A file system snapshot cannot be distinguished from the original log.
            put_back()
            with closing(LogStorage(log)) as storage:
                storage.confirm()
            controller.start()
            connection.append("t", [{"n": n} for n in (4, 5, 6)], timeout_s=300)
            leaf.start()
            tailer.start()
            log_says("has other records before offset 3")
            assert "accept-loss" in deployment.alder("log", "new-generation", "t").stderr
            done = deployment.alder("log", "accept-loss", "t", "--yes")
            assert done.returncode == 0, done.stderr
            assert append(7) == [1, 4, 5, 6, 7]
    finally:
        deployment.stop()
