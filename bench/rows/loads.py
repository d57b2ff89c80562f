"""Bulk loads of Parquet, of JSON without a fixed shape, and of ten times the rows."""

import shutil
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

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


class Cost(NamedTuple):
    """What a load took."""

    visible_s: float
    merged_s: float
    cpu_us_per_row: float
    peak_mb: float
    peak_pss_mb: float


def parquet(world: World) -> Row:
    """Loads the tables of `web-analytics` and `orders`, until visible and until merged."""
    options, seed = world.options, world.options.data_seed
    row = Row(
        "load-tables",
        "load Parquet: page views of 105 columns, and narrow events with their orders",
    )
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
    """Loads the events of `load-json`, and the same events with varying keys in varying order."""
    events = world.options.events
    row = Row("load-varied-json", f"load {events:,} JSON events whose keys and their order vary")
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
            row.compare(what, "events/s", ours, {"the events of `load-json`": regular}, verdicts)
    return row


def ten_times(world: World) -> Row:
    """Compares loads of JSON events and of orders with loads of ten times the rows."""
    options, seed = world.options, world.options.data_seed
    row = Row("load-tenfold", "load ten times the rows, until they are merged")
    world.release_all()

    def cost(kind: str, rows: int) -> Cost:
        if kind == "JSON":
            files, counts = {"events": world.events(rows)}, {"events": rows}
        else:
            files = orders.write(world.files / f"orders-{rows}-seed{seed}" / "parquet", rows, seed)
            counts = _counts(files)
        alder = world.new_alder(world.scratch / "ten-times")
        try:
            alder.await_idle()
            return load_cost(alder, files, counts)
        finally:
            alder.stop()
            shutil.rmtree(world.scratch / "ten-times")

    for kind, rows in (("JSON", options.events), ("Parquet", options.order_events)):
        usual, large = cost(kind, rows), cost(kind, 10 * rows)
        for measure, unit, ours, base in (
            ("CPU per row", "µs", large.cpu_us_per_row, usual.cpu_us_per_row),
            ("peak memory", "MB", large.peak_mb, usual.peak_mb),
        ):
            what, verdict = f"{kind}, {10 * rows:,} rows", at_most("<= 1.3 x", ours, base, 1.3)
            row.compare(f"{what}: {measure}", unit, ours, {"a tenth": base}, [verdict])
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
    cost = load_cost(alder, files, _counts(files))
    for stage, taken_s, limit in (("visible", cost.visible_s, 4), ("merged", cost.merged_s, 6)):
        verdicts = [at_most(f"<= {limit} x duckdb", taken_s, duck_s, limit)] if has_targets else []
        row.compare(f"{what}: {stage}", "s", taken_s, {"duckdb": duck_s}, verdicts)
    row.compare(f"{what}: CPU per row", "µs", cost.cpu_us_per_row)
    row.compare(f"{what}: peak memory", "MB", cost.peak_mb)
    row.compare(f"{what}: disk", "MB", sum(map(alder.leaf_bytes, files)) / 1e6)


def _counts(files: Mapping[str, Path]) -> dict[str, int]:
    return {table: pq.read_metadata(file).num_rows for table, file in files.items()}


def load_cost(alder: Alder, files: Mapping[str, Path], counts: Mapping[str, int]) -> Cost:
    """Loads each file as the source of a new collection, until its segments are merged."""
    with Peak(alder.pid) as peak:
        begun_s, cpu_before_s = time.perf_counter(), alder.processor_s()
        for table, file in files.items():
            alder.plain.create_collection(table, source_urls=[f"file://{file}"])
        for table, count in counts.items():
            await_rows(alder.plain, table, count, _STEP_S)
        visible_s = time.perf_counter()
        merged_s, cpu_s = _last_change(alder, [one for one in files if counts[one] >= SEAL_ROWS])
    cpu_us = (cpu_s - cpu_before_s) / sum(counts.values()) * 1e6
    megabytes = peak.rss_bytes / 1e6, peak.pss_bytes / 1e6
    return Cost(visible_s - begun_s, merged_s - begun_s, cpu_us, *megabytes)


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
