"""Compares the migration of a keyed collection with loading it.

    python -m bench.upgrade COMMIT [ROWS [OPTION...]]

The release of COMMIT loads the rows, and this checkout migrates them. They have UUID keys and times
as versions, and a tenth of them are updates. For releases up to 9bb6127 that is the costly case, in
which the version of every key is rewritten. The options are for this checkout's `alder serve`.
"""

import os
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import duckdb
import psutil

from alder import connect
from alder.catalog.model import CollectionSettings
from alder.client import Connection, Error
from bench.harness import call_plain_paths, commits
from bench.harness.memory import Peak
from bench.harness.server import Server

POLL_S: Final = 0.5


def write_rows(path: Path, rows: int, keys: int) -> None:
    """Writes JSON lines. The rows after the first ``keys`` update a key, and have ``late = 1``."""
    duckdb.connect().execute(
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


def await_count(connection: Connection, condition: str, count: int) -> None:
    """Returns once so many rows meet the condition."""
    sql = f"SELECT count(*) FROM orders WHERE {condition}"
    while True:
        with suppress(Error):  # The shard may not be open yet, or no row may have the field.
            if connection.execute(sql).fetchall() == [(count,)]:
                return
        time.sleep(POLL_S)


def load(what: str, server: Server, source: Path, updates: int) -> None:
    """Loads the file, until its last update is visible."""
    with measured(what, server), connect(server.target) as connection:
        settings = CollectionSettings(version_path="at")
        connection.create_collection(
            "orders", key_path="id", settings=settings, source_urls=[source.as_uri()]
        )
        await_count(connection, "late = 1", updates)


def migrate(server: Server, keys: int) -> None:
    """Starts a server on an earlier release's data, and waits until it serves all keys."""
    with measured("migration", server), connect(server.target) as connection:
        await_count(connection, "true", keys)


def main(commit: str, rows_text: str = "10000000", *options: str) -> None:
    """Prints the figures of both loads and of the migration."""
    call_plain_paths()
    rows = int(rows_text)
    keys = rows * 9 // 10
    with tempfile.TemporaryDirectory() as folder:
        source, old, new = (Path(folder, name) for name in ("rows.jsonl", "old", "new"))
        write_rows(source, rows, keys)
        earlier = commits.unpack(commit, Path(folder, commit))
        commits.precompile(earlier)
        load(f"load with {commit}", Server(old, checkout=earlier), source, rows - keys)
        migrate(Server(old, options), keys)
        load("load", Server(new, options), source, rows - keys)


if __name__ == "__main__":
    main(*sys.argv[1:])
