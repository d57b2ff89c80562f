"""A cluster of processes trims a keyed log behind checkpoints, across a split and lost disks."""

import json
import shutil
from pathlib import Path

from deployment import cluster
from waiting import WAIT_S_MAX, eventually

from alder.client import Error

KEYS, BATCH = 500, 100
LEAVES = ("leaf-0", "leaf-1")


def test_all_replicas_are_lost_after_the_log_was_trimmed(tmp_path: Path) -> None:
    deployment = cluster(tmp_path, {"checkpoint_interval_s": 0.2}, len(LEAVES), tailers=1)
    for leaf in LEAVES:
        config = tmp_path / f"{leaf}.toml"
        config.write_text(f'checkpoints = "{tmp_path / "store"}"\n{config.read_text()}')
    with (tmp_path / "controller.toml").open("a") as config:
        config.write("[settings.log]\ntrim_interval_s = 0.1\n")
    newest: dict[int, int] = {}

    def append() -> int:
        """Appends a batch, and returns the first offset of the log."""
        first = max(newest.values(), default=-1) + 1
        # The first batch is never replaced, so only checkpoints keep it.
        batch = {n % KEYS if first else -1 - n: n for n in range(first, first + BATCH)}
        connection.append("t", [{"k": k, "n": n} for k, n in batch.items()])
        newest.update(batch)
        (topic,) = json.loads(deployment.alder("log", "status", "--format", "json").stdout)
        return topic["partitions"][0]["begin"]

    def trim_past_the_end() -> None:
        end = max(newest.values(), default=BATCH)
        eventually(lambda: append() > end, "a trimmed log")

    deployment.start()
    try:
        with deployment.connect() as connection:
            eventually(lambda: len(connection.cluster.nodes()) == 4, "all nodes", Error)
            connection.create_collection("t", key_path="k", shards=1, replicas=2, log_partitions=1)
            assert deployment.alder("log", "trim", "t", "--checkpointed").returncode == 0
            trim_past_the_end()
            split = connection.cluster.submit(connection.cluster.plan_split("t", 0))
            connection.cluster.wait(split, WAIT_S_MAX)
            assert len(connection.cluster.shards("t")) == 2
            deployment.restart("controller")
            trim_past_the_end()
            for leaf in LEAVES:
                deployment.processes[leaf].kill()
                shutil.rmtree(tmp_path / leaf)
            for leaf in LEAVES:
                deployment.processes[leaf].start()
            token = connection.append("t", [{"k": "last", "n": -1}])
            sql = "SELECT n FROM t WHERE n >= 0 ORDER BY n"
            rows = eventually(
                lambda: connection.execute(sql, min_positions=token).fetchall(), "rows", Error
            )
            assert [n for (n,) in rows] == sorted(newest.values())
    finally:
        deployment.stop()
