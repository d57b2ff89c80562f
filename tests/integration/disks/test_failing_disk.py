"""Writes, syncs, opens and renames fail below RocksDB and SQLite: see failing_disk.py."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent


@pytest.mark.skipif(sys.platform != "linux", reason="needs LD_PRELOAD and /proc")
def test_nothing_is_lost_or_duplicated_and_the_server_recovers(tmp_path, request) -> None:
    seed = request.config.getoption("--seed")
    runs = 2_000 if request.config.getoption("--long") else 22
    seeds = range(runs) if seed is None else range(seed, seed + 1)
    library = tmp_path / "failing_disk.so"
    compiler = [
        "cc",
        "-std=c23",
        "-shared",
        "-fPIC",
        "-o",
        library,
        HERE / "failing_disk.c",
        "-ldl",
    ]
    subprocess.run(compiler, check=True)
    done = subprocess.run(
        [sys.executable, HERE / "failing_disk.py", tmp_path, str(seeds.start), str(seeds.stop)],
        env={**os.environ, "LD_PRELOAD": str(library), "PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        timeout=600 + 10 * runs,
        check=True,
    )
    report = json.loads(done.stdout)
    print(report)
    assert not report["failed"]
    # The number of calls varies between runs, so a late call may never be reached.
    assert sum(report["met"].values()) >= len(seeds) // 2
