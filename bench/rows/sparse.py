"""Audit events with many sparse fields: loads, and first runs after a restart."""

import shutil
import subprocess
import sys
from collections import defaultdict
from functools import partial
from pathlib import Path
from typing import Final

import duckdb

from bench import figures
from bench.generators import audit
from bench.harness.alder import SEAL_ROWS_MIN, Alder, await_rows, await_settled
from bench.harness.memory import Peak
from bench.harness.versions import OTHER, OURS, checkouts
from bench.report import Row, at_least, at_most
from bench.world import World

_PATHS: Final = (1_200, 4_000)
_FLOOR_MS: Final = 50
"""This is added to both sides of a ratio, because nobody notices less."""
_STATEMENTS: Final = {
    "a mixed field": (
        "SELECT count(*) FROM audit WHERE params.target = 'nobody'",
        "SELECT count(*) FROM audit WHERE json ->> '$.params.target' = 'nobody'",
    ),
    "an object is null": (
        "SELECT count(*) FROM audit WHERE result IS NULL",
        "SELECT count(*) FROM audit WHERE json_type(json, '$.result') = 'NULL'",
    ),
    "newest 200 documents": (
        "SELECT id, _doc FROM audit ORDER BY time DESC LIMIT 200",
        "SELECT json ->> '$.id', json FROM audit ORDER BY json ->> '$.time' DESC LIMIT 200",
    ),
    "a word in any field": (
        f"SELECT count(*) FROM audit WHERE search('{audit.DENIED}')",
        f"SELECT count(*) FROM audit WHERE json ILIKE '%{audit.DENIED}%'",
    ),
}
"""Each question for Alder, and for DuckDB over the raw file. Their first columns are compared."""


def sparse_fields(world: World) -> Row:
    """Loads and queries events with 1,200 and with 4,000 paths, and ten times as many."""
    events = world.options.sparse_events
    row = Row("sparse-fields", f"{events:,} audit events with many sparse fields, --memory 2GiB")
    world.release_all()
    for paths in _PATHS:
        usual = _measure(world, row, events, paths, checkouts(world))
        large = _measure(world, row, 10 * events, paths, {OURS: None})
        for what in "append", "worst first run":
            verdict = at_most("<= 10 x", large[what], usual[what], 10)
            label = f"{paths:,} paths, ten times the events: {what}"
            row.compare(label, "ms", large[what], {"a tenth": usual[what]}, [verdict])
    row.notes.append(
        "loads are timed until all events are visible; `alder ingest` includes the start of the "
        f"command. Medians of {world.options.cold_runs} interleaved loads and restarts. "
        f"DuckDB parses the file for each statement; the ratios add {_FLOOR_MS} ms to both sides"
    )
    return row


def _measure(
    world: World, row: Row, events: int, paths: int, versions: dict[str, Path | None]
) -> dict[str, float]:
    file, label = audit.write(world.files, events, paths), f"{paths:,} paths, {events:,} events"
    runs: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for _ in range(world.options.cold_runs):
        for version, checkout in versions.items():
            alder = Alder(world.scratch / "sparse", checkout, ["--memory=2GiB"])
            try:
                found = _load(alder, checkout, file, events)
                # A search of earlier releases runs out of memory.
                first_runs = _first_runs(row, alder, file) if version == OURS else {}
                for name, (ours_ms, duck_ms) in first_runs.items():
                    found[name] = ours_ms
                    runs[name]["duckdb"].append(duck_ms)
            finally:
                alder.stop()
                shutil.rmtree(world.scratch / "sparse")
            for name, value in found.items():
                runs[name][version].append(value)
    ours = {name: figures.median(own.pop(OURS)) for name, own in runs.items()}
    for name, value in ours.items():
        others = {peer: figures.median(own) for peer, own in runs[name].items()}
        verdicts = []
        if name in _STATEMENTS:
            verdicts = [at_most("<= 3 x", value + _FLOOR_MS, others["duckdb"] + _FLOOR_MS, 3)]
        elif name != "peak memory" and OTHER in others:
            verdicts = [at_least(">= 10 x as fast", others[OTHER], value, 10)]
        unit = "MB" if name == "peak memory" else "ms"
        row.compare(f"{label}: {name}", unit, value, others, verdicts)
    return {**ours, "worst first run": max(ours[name] for name in _STATEMENTS)}


def _load(alder: Alder, checkout: Path | None, file: Path, events: int) -> dict[str, float]:
    def append(name: str) -> None:
        with file.open("rb") as lines:
            alder.plain.append(name, lines)

    def ingest(name: str) -> None:
        python = checkout / ".venv/bin/python" if checkout else sys.executable
        command = [
            str(python),
            "-m",
            "alder",
            "ingest",
            f"--server={alder.target}",
            name,
            str(file),
        ]
        subprocess.run(command, cwd=checkout, check=True, capture_output=True)

    found = {}
    with Peak(alder.pid) as peak:
        for what, name, send in ("alder ingest", "ingested", ingest), ("append", "audit", append):
            alder.plain.create_collection(name, time_path="time")
            alder.await_idle()
            steps = partial(send, name), partial(await_rows, alder.plain, name, events)
            found[what] = sum(figures.timed_s(step)[0] for step in steps) * 1e3
            await_settled(alder.plain, name, SEAL_ROWS_MIN)
    return {**found, "peak memory": peak.rss_bytes / 1e6}


def _first_runs(row: Row, alder: Alder, file: Path) -> dict[str, tuple[float, float]]:
    """The milliseconds of Alder and of DuckDB for each statement."""

    def in_alder(sql: str) -> list[object]:
        return [one[0] for one in alder.plain.execute(sql).fetchall()]

    def in_duckdb(sql: str) -> list[object]:
        whole = f"WITH audit AS (FROM read_ndjson_objects(?)) {sql}"
        return [one[0] for one in duck.execute(whole, [str(file)]).fetchall()]

    found = {}
    alder.restart()
    alder.await_idle()
    with duckdb.connect() as duck:
        in_duckdb("SELECT count(*) FROM audit")
        for name, (ours, theirs) in _STATEMENTS.items():
            ours_s, got = figures.timed_s(partial(in_alder, ours))
            duck_s, wanted = figures.timed_s(partial(in_duckdb, theirs))
            if got != wanted:
                row.differ("alder", name, got, wanted)
            found[name] = ours_s * 1e3, duck_s * 1e3
    return found
