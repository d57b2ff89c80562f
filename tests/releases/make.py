"""Creates the test data folder for the current storage formats, using the current server.

    make release-data

Run it once for each new format, and commit its output with the format. An existing folder is never
regenerated, because it represents what users have on their disks. Review the recorded results
before you commit them: the tests require later servers to return the same.
"""

import json
import re
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path

import pyarrow.parquet as pq
from release_data import (
    COLLECTIONS,
    DEFINITIONS,
    FILES,
    FOLLOWED,
    MIGRATIONS,
    PARQUET,
    QUESTIONS,
    TABLES,
    TYPED,
    deep_event,
    documents,
    sales,
    visits,
)
from release_folder import (
    ANSWERS,
    CONFIG,
    DATA,
    FOLDERS,
    NOTIFICATION,
    ROOT,
    SEALS_AT_ONCE,
    SHARED,
    TOKEN,
    answers,
    append,
    await_sealed,
    catalog_of,
    formats_of_today,
    quarantines,
    serving,
)
from source_database import source_database
from waiting import eventually
from webhook_receiver import receiving

from alder.cli.commands.rebuild import building
from alder.client import Connection
from alder.states.jobs import JobState
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from controller.election.encoding import encode_state

CUT_OFF, NO_OBJECT = '{"kind": "cut o', "[1, 2]"
"""Two records that are quarantined. One is then dropped, and the other stays."""
ON_VISITORS = (
    "SELECT n FROM visitors WHERE name IN ('v00007', 'v04500') ORDER BY n",
    "SELECT name FROM visitors WHERE n >= 9998",
)
ON_COMMITS = (
    "SELECT id, n FROM balances ORDER BY id",
    "SELECT id, n FROM balances AS OF POSITION 'log/0:3' ORDER BY id",
    "SELECT n FROM transfers",
)
Step = Callable[[Connection, Path], None]


def merged(connection: Connection, root: Path) -> None:
    """Creates all collections. The rows of this step are sealed twice and merged."""
    for name, arguments in COLLECTIONS.items():
        connection.create_collection(name, **arguments)
    file = root / "readings.jsonl"
    file.write_text("\n".join(documents(FILES, range(60))) + "\n")
    connection.create_collection(FILES, source_urls=[f"file://{file}"])
    eventually(lambda: connection.status().rows(FILES) == 60, "the reading of a file")
    connection.change_sources(FILES, paused=True)
    connection.create_collection(FOLLOWED, source_urls=[f"file://{file}?follow=true"])
    eventually(lambda: connection.status().rows(FOLLOWED) == 60, "the following of a file")
    connection.change_sources(FOLLOWED, paused=True)
    connection.create_collection(TYPED)
    pq.write_table(visits(range(50)), root / "visits-1.parquet")
    connection.create_collection(PARQUET, source_urls=[f"file://{root}/visits-*.parquet"])
    eventually(lambda: connection.status().rows(PARQUET) == 50, "the reading of Parquet")
    _grow(connection, range(100))
    for sql in DEFINITIONS:
        connection.execute(sql)
    await_sealed(connection, segments_max=1)
    connection.append("events", [deep_event(1000), CUT_OFF, NO_OBJECT], 0)
    _grow(connection, range(100, 200))
    await_sealed(connection, segments_max=1)


def sealed(connection: Connection, root: Path) -> None:
    """Adds segments that are not merged, and redrives or drops quarantined records."""
    _grow(connection, range(200, 300))
    # Enough rows for a zone map, and enough values for a dictionary in pages.
    connection.create_collection("visitors")
    connection.append("visitors", [{"n": n, "name": f"v{n // 2:05}"} for n in range(10_000)], 0)
    eventually(lambda: connection.status().rows("visitors") == 10_000, "the appending of rows")
    waiting = {record.value: record.position for record in connection.quarantine("events")}
    (redriven,) = connection.redrive("events", [waiting[deep_event(1000).encode()]])
    assert not redriven.reason, redriven
    list(connection.drop_quarantined("events", [waiting[CUT_OFF.encode()]]))
    await_sealed(connection)
    list(building(connection, "items", None))
    await_sealed(connection)
    eventually(lambda: _is_accelerated(connection), "the acceleration of a view")


def committed(connection: Connection, root: Path) -> None:
    """Leaves a renamed table, and a commit to two tables."""
    connection.execute("CREATE TABLE opened (id int PRIMARY KEY, n int) WITH (partitions = 1)")
    connection.execute("INSERT INTO opened VALUES (1, 10), (2, 20)")
    with connection.transaction():
        connection.execute("ALTER TABLE opened RENAME TO balances")
        connection.execute("CREATE TABLE transfers AS SELECT 5 AS n")
        connection.execute("UPDATE balances SET n = 15")
    answers(connection, ON_COMMITS)
    await_sealed(connection)


def mirrored(connection: Connection, root: Path) -> None:
    """Follows tables through a new copy and a column with a default, and then pauses them."""
    with source_database() as pg:
        pg.sql(TABLES)
        connection.mirror(pg.url())
        both = "SELECT count(*) FROM bills, marks"
        for sql in MIGRATIONS:
            connection.execute(both, min_lsn=pg.lsn()).fetchall()
            pg.sql(sql)
        connection.execute(both, min_lsn=pg.lsn()).fetchall()
        for name in ("bills", "marks"):
            connection.change_sources(name, paused=True)
    await_sealed(connection)


def replicated(connection: Connection, root: Path) -> None:
    """Splits a shard, gives a collection two replicas, and leaves the jobs in the catalog."""
    cluster = connection.cluster
    cluster.wait(cluster.submit(cluster.plan_split("events", 0)))
    cluster.set_replicas("items", 2)
    done = [JobState.DONE] * 2
    eventually(lambda: [job.state for job in cluster.jobs()] == done, "the second replicas")


def granted(connection: Connection, root: Path) -> None:
    """Adds a role and a user. The user's token, valid only for this data, is saved with it."""
    connection.access.grant("analysts", ["query", "define"], on="event*")
    (root / TOKEN).write_text(connection.access.create_token("ana", ["analysts"]).secret)


def live(connection: Connection, root: Path) -> None:
    """Adds rows that stay in the live tail."""
    _grow(connection, range(300, 320))
    pq.write_table(visits(range(50, 70)), root / "visits-2.parquet")
    eventually(lambda: connection.status().rows(PARQUET) == 70, "the reading of Parquet")
    connection.change_sources(PARQUET, paused=True)


ARCHIVES = "leaf.archive_tombstones = 1\nleaf.archive_wait_s = 0.0"
STAGES: tuple[tuple[Step, str], ...] = (
    (merged, f"{SEALS_AT_ONCE}leaf.merge_factor = 2\ntailer.decode.depth_max = 4"),
    (sealed, f"{SEALS_AT_ONCE}leaf.merge_factor = 0\nleaf.accelerate_every_s = 0.2\n{ARCHIVES}"),
    (committed, f"{SEALS_AT_ONCE}leaf.merge_factor = 0"),
    (mirrored, f"{SEALS_AT_ONCE}leaf.merge_factor = 0"),
    (replicated, "leaf.merge_factor = 0"),
    (granted, "leaf.merge_factor = 0"),
    (live, "leaf.merge_factor = 0"),
)
"""The steps that create the data, each with the settings of its server."""


def _grow(connection: Connection, numbers: Iterable[int]) -> None:
    """Adds documents to every collection, and waits until they can be queried."""
    tokens = [*append(connection, _appended(numbers)), connection.append(TYPED, sales(numbers), 0)]
    names = (*COLLECTIONS, TYPED)
    answers(connection, [f"SELECT count(*) FROM {name}" for name in names], tokens)


def _appended(numbers: Iterable[int]) -> list[tuple[str, int, list[str]]]:
    """Documents for every collection, by log partition."""
    found = []
    for name, arguments in COLLECTIONS.items():
        partitions = arguments.get("log_partitions", 1)
        docs = documents(name, numbers)
        found += [(name, part, docs[part::partitions]) for part in range(partitions)]
    return found


def _is_accelerated(connection: Connection) -> bool:
    views = connection.execute("SHOW VIEWS").fetchall()
    return all(ready == total != 0 for _, _, _, kept, ready, total, *_ in views if kept)


def every_setting() -> str:
    """All settings with their defaults, as the tables of the documentation list them."""
    text = (ROOT / "docs/reference/settings.md").read_text()
    lines = []
    for line in text[text.index("\n### ") :].splitlines():
        if line.startswith("### "):
            lines.append(f"[{line[4:]}]")
        elif found := re.match(r"\| `([\w.]+)` \| (\S+) \|", line):
            name, value = found.groups()
            if value != "None":
                lines.append(f"{name} = {value if value[0].isdigit() else json.dumps(value)}")
    return "\n".join(lines) + "\n"


def make(folder: Path, root: Path) -> None:
    """Creates the folder, using ``root`` for temporary files."""
    config = root / "stage.toml"
    for step, settings in STAGES:
        config.write_text(settings)
        with serving(root, config) as connection:
            step(connection, root)
    with receiving() as hooks:
        hooks.respond = lambda: 503  # The notification stays pending.
        config.write_text(f'{config.read_text()}\naggregator.webhook_hosts = "{hooks.url}"')
        with serving(root, config, (root / TOKEN).read_text()) as connection:
            connection.execute("CREATE VIEW event_kinds AS SELECT kind FROM events")
            sql = "AS SELECT kind, count(*) AS n FROM events GROUP BY kind"
            hooks.create(connection, "event_alert", sql).next()
    folder.mkdir()
    (folder / NOTIFICATION).write_bytes(hooks.requests[0][2])
    (folder / TOKEN).write_text((root / TOKEN).read_text())
    with tarfile.open(folder / DATA, "w:xz", preset=9) as archive:
        archive.add(root / "data", "data", filter=_kept)
    (folder / SHARED).write_bytes(encode_state(catalog_of(root), SnapshotEncoder()))
    (folder / CONFIG).write_text(every_setting())
    appended = _appended(range(320, 340))
    with serving(root, folder / CONFIG) as connection:
        kept = quarantines(connection)
        before = answers(connection, [*QUESTIONS, *ON_VISITORS, *ON_COMMITS])
        after = answers(connection, QUESTIONS, append(connection, appended))
    found = {"quarantines": kept, "before": before, "appended": appended, "after": after}
    (folder / ANSWERS).write_text(json.dumps(found, ensure_ascii=False, indent=1) + "\n")


def _kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out RocksDB's info logs, which are most of the bytes and are never read."""
    return None if Path(entry.name).name.startswith("LOG") else entry


def main() -> None:
    folder = FOLDERS / formats_of_today()
    if folder.exists():
        sys.exit(f"{folder} is there; it is made once, when a format is new")
    with tempfile.TemporaryDirectory() as root:
        make(folder, Path(root))
    print(f"made {folder}; look at its answers, and commit it")


if __name__ == "__main__":
    main()
