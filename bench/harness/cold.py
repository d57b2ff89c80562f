"""Runs one query after a restart, with the data evicted from the page cache.

Only data files are evicted, so no system pays for reading its own code from disk, and no root
privileges are needed. Running this module simulates the restart of an embedded peer: a new process
opens the peer's folder, runs one query, and prints the seconds and the rows.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from bench.figures import timed_s
from bench.peers.base import Aggregations, Rows
from bench.peers.kinds import KINDS


def evict(files: Iterable[Path]) -> None:
    """Flushes the files to disk and evicts them from the page cache."""
    os.sync()
    for path in files:
        try:
            descriptor = os.open(path, os.O_RDONLY)
        except FileNotFoundError:  # A running server removes files and hard links.
            continue
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(descriptor)


def files(folder: Path) -> list[Path]:
    """All files below a folder."""
    return [path for path in folder.rglob("*") if path.is_file()]


def query_after_restart(name: str, folder: Path, query: str) -> tuple[float, Rows]:
    """Runs a query on an embedded peer in a new process. Returns the seconds and the rows."""
    command = [sys.executable, "-m", "bench.harness.cold", name, str(folder), query]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"the query on {name} failed after a restart: {done.stderr[-500:]}")
    result = json.loads(done.stdout)
    return result["seconds"], [tuple(row) for row in result["rows"]]


def _main(name: str, folder: Path, query: str) -> None:
    peer = KINDS[name](folder)
    if not isinstance(peer, Aggregations):
        raise SystemExit(f"{name} does not support the JSONBench queries")
    evict(files(folder))
    seconds, rows = timed_s(lambda: peer.run_query(query))
    peer.close()
    print(json.dumps({"seconds": seconds, "rows": rows}))


if __name__ == "__main__":
    _main(sys.argv[1], Path(sys.argv[2]), sys.argv[3])
