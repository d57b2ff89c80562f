"""Compares the migration of a keyed collection with loading it.

    python -m bench.upgrade COMMIT [ROWS]

The release of COMMIT loads the rows, and this checkout migrates them. They have UUID keys and times
as versions, and a tenth of them are updates. For releases up to 9bb6127 that is the costly case, in
which the version of every key is rewritten.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import duckdb
import psutil

from alder import connect
from alder.client import Error
from bench.harness import commits
from bench.harness.memory import Peak
from bench.harness.server import Server

POLL_S: Final = 0.5
_AWAIT_UPDATES: Final = f"""
import sys, time, alder
connection = alder.connect(sys.argv[1])
sql = "SELECT count(*) FROM orders WHERE late = 1"
while True:
    time.sleep({POLL_S})
    try:
        if connection.execute(sql).fetchall() == [(int(sys.argv[2]),)]:
            break
    except alder.ProgrammingError:  # No row has the field yet.
        pass
"""


def write_rows(path: Path, rows: int, keys: int) -> None:
    """Writes JSON lines. The rows after the first ``keys`` update a key, and have ``late = 1``."""
    duckdb.sql(
        f"COPY (SELECT md5((n % {keys})::VARCHAR)::UUID AS id, n // {keys} AS late, "
        "strftime(make_timestamp(1767225600000000 + n * 1000), '%Y-%m-%dT%H:%M:%S.%fZ') AS at, "
        f"'user' || n % 50000 AS who, n % 997 AS amount FROM range({rows}) t(n)) TO '{path}'"
    )


@contextmanager
def measured(what: str, server: Server) -> Iterator[None]:
    """Runs a server, and prints the time and memory that it has used since its start."""
    began_s = time.monotonic()
    try:
        with Peak(os.getpid()) as peak:
            root = psutil.Process(server.start())
            yield
        cpu_s = sum(sum(process.cpu_times()[:2]) for process in (root, *root.children(True)))
        print(
            f"{what}: {time.monotonic() - began_s:.1f} s, {cpu_s:.1f} s of CPU, "
            f"{peak.pss_bytes / 1e6:,.0f} MB",
            flush=True,
        )
    finally:
        server.stop()


def load(checkout: Path, data: Path, source: Path, updates: int) -> None:
    """Loads the file with a checkout's own client, and returns once the last update is visible."""
    server, own_code = Server(data, checkout=checkout), os.environ | {"PYTHONPATH": str(checkout)}
    run = partial(subprocess.run, cwd=checkout, env=own_code, stdout=subprocess.DEVNULL, check=True)
    with measured(f"load with {checkout.name}", server):
        create = ["-m", "alder.cli.main", "collection", "create", "orders", "--key", "id"]
        create += ["--version", "at", "--source", source.as_uri(), "--server", server.target]
        run([sys.executable, *create])
        run([sys.executable, "-c", _AWAIT_UPDATES, server.target, str(updates)])


def migrate(data: Path, keys: int) -> None:
    """Starts this checkout on an earlier release's data, and waits until it serves all keys."""
    server = Server(data)
    with measured("migration", server), connect(server.target) as connection:
        while True:
            with suppress(Error):
                assert connection.execute("SELECT count(*) FROM orders").fetchall() == [(keys,)]
                return
            time.sleep(POLL_S)


def main(commit: str, rows_text: str = "10000000") -> None:
    """Prints the figures of both loads and of the migration."""
    rows = int(rows_text)
    keys = rows * 9 // 10
    with tempfile.TemporaryDirectory() as folder:
        source, old = Path(folder, "rows.jsonl"), Path(folder, "old")
        write_rows(source, rows, keys)
        earlier = commits.unpack(commit, Path(folder, commit))
        commits.precompile(earlier)
        load(earlier, old, source, rows - keys)
        migrate(old, keys)
        load(commits.ROOT, Path(folder, "new"), source, rows - keys)


if __name__ == "__main__":
    main(*sys.argv[1:])
