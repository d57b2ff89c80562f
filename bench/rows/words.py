"""What the default indexes of words gain in a search, and what they cost in a load.

The same server then serves the console's Explore page.
"""

import shutil
from collections import defaultdict
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

from playwright.sync_api import Error as BrowserError

from bench import figures
from bench.generators import logs
from bench.harness import tables
from bench.harness.alder import Alder
from bench.harness.loads import load_cost
from bench.harness.server import free_port
from bench.harness.versions import OTHER, OURS, checkouts
from bench.report import Row, at_most
from bench.rows import explore
from bench.world import World

_WORDS: Final = {"a rare word": "deadlock", "another rare word": "certificate"}
_UNITS: Final = {"load": "s", "disk": "MB", "peak memory of the load": "MB"}


def rare_words(world: World) -> Row:
    """Loads log lines with default indexes, restarts, and searches all fields for rare words."""
    lines, seed = world.options.log_lines, world.options.data_seed
    row = Row("rare-words", f"rare words and Explore in {lines:,} log lines with default indexes")
    folder = world.files / f"logs-{lines}-seed{seed}"
    files = logs.write(folder / "parquet", lines, seed)
    runs: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    counts = {}
    port, data = free_port(), world.scratch / "words"
    with tables.duck(tables.Tables(folder, files)) as duck:
        for _ in range(world.options.cold_runs):
            for name, word in _WORDS.items():
                sql = f"SELECT count(*) FROM logs WHERE message ILIKE '%{word}%'"
                taken_s, counts[name] = figures.timed_s(partial(duck, sql))
                runs[name]["duckdb"].append(taken_s * 1e3)
        for number, (version, checkout) in product(
            range(world.options.load_rounds), checkouts(world).items()
        ):
            alder = Alder(data, checkout, [f"--http-port={port}"])
            try:
                for name, value in _measure(world, row, alder, files["logs"], counts):
                    runs[name][version].append(value)
                if (number, version) == (0, OURS):
                    _measure_explore(world, row, alder, port, duck)
            finally:
                alder.stop()
                shutil.rmtree(data)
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
    world: World, row: Row, alder: Alder, file: Path, counts: dict[str, tables.Rows]
) -> list[tuple[str, float]]:
    alder.await_idle()
    cost = load_cost(alder, {"logs": file}, {"logs": world.options.log_lines})
    found = [*zip(_UNITS, (cost.merged_s, cost.disk_mb, cost.peak_mb), strict=True)]

    def count(word: str) -> tables.Rows:
        return alder.plain.execute(f"SELECT count(*) FROM logs WHERE search('{word}')").fetchall()

    for _ in range(world.options.cold_runs):
        alder.restart()
        alder.await_idle()
        for name, word in _WORDS.items():
            taken_s, counted = figures.timed_s(partial(count, word))
            found.append((name, taken_s * 1e3))
            if counted != counts[name]:
                row.differ("alder", name, counted, counts[name])
    return found


def _measure_explore(world: World, row: Row, alder: Alder, port: int, duck: tables.Run) -> None:
    """A missing or failing browser must not cost the row its other figures."""
    try:
        explore.measure(world, row, alder, port, duck)
    except (FileNotFoundError, BrowserError) as error:
        row.errors.append(f"Explore was not measured: {error!s:.300}")
