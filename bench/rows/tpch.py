"""The 22 TPC-H queries on four shards, with `alder serve` and with four leaf processes."""

import shutil
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import duckdb

from alder.client import Connection, connect
from bench import figures
from bench.generators import tpch as generator
from bench.harness.cluster import cluster
from bench.peers.base import Rows
from bench.queries.tpch import queries
from bench.report import Row, at_most
from bench.world import World

SHARDS: Final = 4
LEAVES: Final = 4
LOADED_S_MAX: Final = 600
SETTLED_S: Final = 4.0
SHARE_MAX: Final = 1.5
_DIGITS: Final = 9


@dataclass(slots=True)
class _Session:
    """Runs named queries on a connection, and records the bytes that the leaves sent for each."""

    connection: Connection
    sql: Mapping[str, str]
    sent_bytes: dict[str, int] = field(default_factory=dict)

    def run_query(self, name: str) -> Rows:
        """Runs the named query and returns its rows."""
        cursor = self.connection.execute(self.sql[name])
        rows = cursor.fetchall()
        self.sent_bytes[name] = sum(read.size_bytes for read in cursor.trailer.references)
        return rows


def tpch(world: World) -> Row:
    """Loads the tables into both deployments and DuckDB, then interleaves their queries."""
    scale = world.options.tpch_scale
    sql = queries(scale)
    row = Row("joins-sharded", f"TPC-H, scale factor {scale:g}, 22 queries, {SHARDS} shards, warm")
    files = generator.write(world.files / f"tpch-{scale:g}", scale)
    with duckdb.connect() as engine:
        for table, file in files.items():
            engine.read_parquet(str(file)).create(table)

        def theirs(name: str) -> Rows:
            return engine.execute(sql[name]).fetchall()

        alder = world.new_alder(world.scratch / "tpch-alder")
        try:
            session = _Session(alder.plain, sql)
            _load(world, session.connection, files, engine)
            _measure(world, row, "standalone", session, theirs, target=True)
        finally:
            alder.stop()
            shutil.rmtree(world.scratch / "tpch-alder", ignore_errors=True)
        with cluster(world.scratch / "tpch-cluster", LEAVES) as address:
            with connect(address, timeout_s=LOADED_S_MAX) as connection:
                connection.execute("SET memoise_partials = false")
                session = _Session(connection, sql)
                _load(world, connection, files, engine)
                _measure(world, row, f"{LEAVES} leaf processes", session, theirs, target=False)
            for name, size_bytes in session.sent_bytes.items():
                row.compare(f"{name}, sent by {LEAVES} leaf processes", "kB", size_bytes / 1e3)
    row.notes.append(
        "duckdb: in process, on tables loaded from the same files; Alder: partials off"
    )
    return row


def _load(
    world: World,
    connection: Connection,
    files: Mapping[str, Path],
    engine: duckdb.DuckDBPyConnection,
) -> None:
    """Creates the collections, and waits until all rows are visible and the shards are stable."""
    for table, file in files.items():
        connection.create_collection(table, shards=SHARDS, source_urls=[f"file://{file}"])
    deadline = time.monotonic() + LOADED_S_MAX
    for table in files:
        counted = engine.execute(f"SELECT count(*) FROM {table}").fetchall()
        while connection.execute(f"SELECT count(*) FROM {table}").fetchall() != counted:
            if time.monotonic() > deadline:
                raise RuntimeError(f"{table} did not reach {counted} rows")
            time.sleep(0.1)
    seen: list[object] = []
    while len(seen) * 0.5 < SETTLED_S and time.monotonic() < deadline:
        shards = [shard for table in files for shard in connection.status().shards(table)]
        state = [(shard.segments, shard.tail_rows) for shard in shards]
        seen = [*seen, state] if seen[-1:] == [state] else [state]
        time.sleep(0.5)
    world.say(f"{len(files)} tables are loaded")


def _measure(
    world: World,
    row: Row,
    where: str,
    session: _Session,
    theirs: Callable[[str], Rows],
    target: bool,
) -> None:
    taken: dict[str, list[float]] = {"alder": [], "duckdb": []}
    for name in session.sql:
        systems = {"alder": session.run_query, "duckdb": theirs}
        tasks = [name] * world.options.runs
        runs = figures.interleaved(systems, tasks, world.options.budget_s, warm_up=True)
        expected = runs["duckdb"].results[0]
        for result in runs["alder"].results:
            if _plain(result) != _plain(expected):
                row.differ("alder", f"{name} ({where})", result, expected)
                break
        for system, run in runs.items():
            taken[system].append(run.p50_ms)
        ours, other = runs["alder"].p50_ms, runs["duckdb"].p50_ms
        row.compare(f"{name}, {where}", "ms", ours, {"duckdb": other})
    ours, other = (figures.geometric_mean(taken[name]) for name in ("alder", "duckdb"))
    verdicts = [at_most(f"<= {SHARE_MAX:g} x duckdb", ours, other, SHARE_MAX)] if target else []
    row.compare(f"geometric mean, {where}", "ms", ours, {"duckdb": other}, verdicts)


def _plain(rows: Rows) -> list[tuple[object, ...]]:
    """Normalizes rows for comparison. Floats are rounded, as they depend on summation order."""
    return [tuple(f"{v:.{_DIGITS}g}" if isinstance(v, float) else v for v in one) for one in rows]
