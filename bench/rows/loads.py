"""T6 and T7: bulk loads of Parquet tables beside DuckDB, and of JSON without a fixed shape."""

import shutil
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import duckdb
import pyarrow.parquet as pq

from bench.generators import orders, varied, web
from bench.harness.alder import MERGED_S, SEAL_ROWS, Alder, await_rows
from bench.harness.memory import Peak
from bench.harness.versions import OURS, labelled, versions
from bench.report import Row, at_least, at_most
from bench.world import World

_STEP_S: Final = 0.25
_BUSY_CORES: Final = 0.5


def parquet(world: World) -> Row:
    """T6: loads the tables of S1 and of S2, until they are visible and until they are merged."""
    options, seed = world.options, world.options.data_seed
    row = Row("T6", "load Parquet: page views of 105 columns, and narrow events with their orders")
    for name, write, rows in (
        ("web", web.write, options.web_rows),
        ("orders", orders.write, options.order_events),
    ):
        files = write(world.files / f"{name}-{rows}-seed{seed}" / "parquet", rows, seed)
        with versions(world) as servers:
            for version, alder in servers.items():
                alder.await_idle()
                duck_s = _duckdb_s(world.scratch / "duckdb-load", files)
                what = labelled(version, f"{name}, {rows:,} rows")
                _load(row, what, alder, files, duck_s, has_targets=version == OURS)
    row.notes.append("duckdb: CREATE TABLE AS, then CHECKPOINT, without indexes")
    row.notes.append("merged: the last change to the segments of a table with 65,536 rows or more")
    row.notes.append(
        "peak memory is RSS, which lacks the unread part of live tails in mapped files"
    )
    return row


def varied_json(world: World) -> Row:
    """T7: loads the events of B1, and the same events with varying keys in varying order."""
    events = world.options.events
    row = Row("T7", f"load {events:,} JSON events whose keys and their order vary")
    path = varied.write(world.file, world.files / f"varied-{events}.jsonl")
    with versions(world) as servers:
        for version, alder in servers.items():
            rates = []
            for file in (world.file, path):
                alder.await_idle()
                rates.append(events / alder.load_file(file, events, "loaded").visible_s)
                alder.plain.drop_collection("loaded")
            regular, ours = rates
            verdicts = [at_least(">= 0.5 x", ours, regular, 0.5)] if version == OURS else []
            what = labelled(version, "visible")
            row.compare(what, "events/s", ours, {"the events of B1": regular}, verdicts)
    return row


def _duckdb_s(folder: Path, files: Mapping[str, Path]) -> float:
    folder.mkdir()
    with duckdb.connect(str(folder / "tables.duckdb")) as engine:
        begun_s = time.perf_counter()
        for table, file in files.items():
            engine.read_parquet(str(file)).create(table)
        engine.execute("CHECKPOINT")
        taken_s = time.perf_counter() - begun_s
    shutil.rmtree(folder)
    return taken_s


def _load(
    row: Row, what: str, alder: Alder, files: Mapping[str, Path], duck_s: float, has_targets: bool
) -> None:
    counts = {table: pq.read_metadata(file).num_rows for table, file in files.items()}
    with Peak(alder.pid) as peak:
        begun_s, cpu_before_s = time.perf_counter(), alder.processor_s()
        for table, file in files.items():
            alder.plain.create_collection(table, source_urls=[f"file://{file}"])
        for table, count in counts.items():
            await_rows(alder.plain, table, count, _STEP_S)
        visible_s = time.perf_counter()
        merged_s, cpu_s = _last_change(alder, [one for one in files if counts[one] >= SEAL_ROWS])
    for stage, ended_s, limit in (("visible", visible_s, 4), ("merged", merged_s, 6)):
        verdict = at_most(f"<= {limit} x duckdb", ended_s - begun_s, duck_s, limit)
        verdicts = [verdict] if has_targets else []
        row.compare(f"{what}: {stage}", "s", ended_s - begun_s, {"duckdb": duck_s}, verdicts)
    row.compare(f"{what}: CPU per row", "µs", (cpu_s - cpu_before_s) / sum(counts.values()) * 1e6)
    row.compare(f"{what}: peak memory", "MB", peak.rss_bytes / 1e6)
    row.compare(f"{what}: disk", "MB", sum(map(alder.leaf_bytes, files)) / 1e6)


def _last_change(alder: Alder, tables: list[str]) -> tuple[float, float]:
    """Waits until the server is at rest. Returns its time and CPU time at the last new segment."""
    seen: object = None
    active_s, cpu_s = changed = time.perf_counter(), alder.processor_s()
    while time.perf_counter() - active_s < MERGED_S:
        status = alder.plain.status()
        state = [(one.segments, one.tail_rows) for name in tables for one in status.shards(name)]
        before_s, cpu_s = cpu_s, alder.processor_s()
        # A long merge changes nothing in the status until it ends, but it keeps a core busy.
        if state != seen or cpu_s - before_s > _BUSY_CORES * _STEP_S:
            active_s = time.perf_counter()
        if state != seen:
            seen, changed = state, (active_s, cpu_s)
        time.sleep(_STEP_S)
    return changed
