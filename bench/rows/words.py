"""What the default indexes of words gain in a search, and what they cost in a load."""

import shutil
from collections import defaultdict
from functools import partial
from pathlib import Path
from typing import Final

from bench import figures
from bench.generators import logs
from bench.harness import tables
from bench.harness.alder import Alder
from bench.harness.versions import OTHER, OURS, checkouts
from bench.report import Row, at_most
from bench.rows.loads import load_cost
from bench.world import World

_WORDS: Final = {"a rare word": "deadlock", "another rare word": "certificate"}
_UNITS: Final = {"load": "s", "disk": "MB", "peak memory of the load": "MB"}


def rare_words(world: World) -> Row:
    """Loads log lines with default indexes, restarts, and searches all fields for rare words."""
    lines, seed = world.options.explore_events, world.options.data_seed
    row = Row("rare-words", f"rare words in {lines:,} log lines with default indexes")
    world.release_all()
    folder = world.files / f"logs-{lines}-seed{seed}"
    files = logs.write(folder / "parquet", lines, seed)
    runs: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    counts = {}
    with tables.duck(tables.Tables(folder, files, {}, {})) as duck:
        for _ in range(world.options.cold_runs):
            for name, word in _WORDS.items():
                sql = f"SELECT count(*) FROM logs WHERE message ILIKE '%{word}%'"
                taken_s, counts[name] = figures.timed_s(partial(duck, sql))
                runs[name]["duckdb"].append(taken_s * 1e3)
    for _ in range(world.options.load_rounds):
        for version, checkout in checkouts(world).items():
            for name, value in _measure(world, row, checkout, files["logs"], counts):
                runs[name][version].append(value)
    for name, own in runs.items():
        others = {peer: figures.median(values) for peer, values in own.items()}
        ours, verdicts = others.pop(OURS), []
        if name in _WORDS:
            verdicts = [at_most("<= 0.15 x duckdb", ours, others["duckdb"], 0.15)]
        elif name in {"load", "disk"} and OTHER in others:
            verdicts = [at_most("<= 1.25 x", ours, others[OTHER], 1.25)]
        row.compare(name, _UNITS.get(name, "ms"), ours, others, verdicts)
    row.notes.append(
        "medians of interleaved loads, timed until merged, and of the first runs after each "
        "restart. DuckDB searches only the messages, by ILIKE"
    )
    return row


def _measure(
    world: World, row: Row, checkout: Path | None, file: Path, counts: dict[str, tables.Rows]
) -> list[tuple[str, float]]:
    alder = Alder(world.scratch / "words", checkout)
    try:
        alder.await_idle()
        cost = load_cost(alder, {"logs": file}, {"logs": world.options.explore_events})
        found = [
            *zip(_UNITS, (cost.merged_s, alder.leaf_bytes("logs") / 1e6, cost.peak_mb), strict=True)
        ]

        def count(word: str) -> tables.Rows:
            return alder.plain.execute(
                f"SELECT count(*) FROM logs WHERE search('{word}')"
            ).fetchall()

        for _ in range(world.options.cold_runs):
            alder.restart()
            alder.await_idle()
            for name, word in _WORDS.items():
                taken_s, counted = figures.timed_s(partial(count, word))
                found.append((name, taken_s * 1e3))
                if counted != counts[name]:
                    row.differ("alder", name, counted, counts[name])
        return found
    finally:
        alder.stop()
        shutil.rmtree(world.scratch / "words")
