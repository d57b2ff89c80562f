"""Runs the benchmarks that compare Alder with its peers on one machine.

``python -m bench.run`` runs every row, ``--only B3,A1`` selects rows, and ``--short`` is a smoke
test. A full run saves each row to `bench/results/` as it finishes. If a row fails, the failure is
reported and the other rows still run.
"""

import os
import tempfile
import time
import traceback
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from rich.console import Console

from bench import options, page, report
from bench.live import collections, newest, producers, restart, small_appends, subscriptions
from bench.report import Row
from bench.rows import (
    analytics,
    clients,
    decoding,
    explore,
    freshness,
    groups,
    ingest,
    kafka,
    lists,
    loads,
    lookup,
    mixed,
    parquet,
    protocol,
    rebuild,
    rollups,
    scans,
    search,
    shippers,
    ssb,
    tpch,
    upserts,
)
from bench.world import World

ORDER: Final[dict[str, Callable[[World], Row]]] = {
    "B1": ingest.load,
    "B3": analytics.hot,
    "B9": ingest.size,
    "B11": ingest.memory,
    "B5": analytics.cold,
    "B7": lookup.lookup,
    "A1": clients.overhead,
    "A2": groups.groups,
    "A3": tpch.tpch,
    "A4": clients.panels,
    "A5": clients.overload,
    "B4": analytics.fresh,
    "B10": mixed.mixed,
    "B2": freshness.freshness,
    "T2": decoding.decode,
    "T4": rebuild.rebuild,
    "B8": ssb.ssb,
    "B6": search.search,
    "L5": newest.newest,
    "T3": upserts.upserts,
    "T1": kafka.stream,
    "T5": parquet.files,
    "T6": loads.parquet,
    "T7": loads.varied_json,
    "T8": loads.ten_times,
    "T9": shippers.protocols,
    "T10": shippers.access_log,
    "A6": protocol.postgres,
    "A7": clients.authenticated,
    "L1": small_appends.queries_during_ingest,
    "L2": small_appends.cost_of_an_append,
    "L3": producers.producers,
    "L4": small_appends.visibility_during_queries,
    "L6": clients.shared_memory,
    "L9": collections.collections,
    "L10": restart.restart,
    "L11": subscriptions.subscriptions,
    "S1": scans.web,
    "S2": scans.orders,
    "S3": scans.logs,
    "S4": scans.tpch,
    "S5": scans.equalities,
    "S8": scans.web_on_leaves,
    "S9": scans.orders_on_leaves,
    "S7": lists.load,
    "S6": lists.statements,
    "S10": rollups.dashboard,
    "S11": explore.explore,
}
"""The rows in run order. Rows that modify the shared collections follow those that only read."""


def main() -> None:
    """Runs the chosen rows and prints the table."""
    given = options.parse()
    console = Console(width=None if os.isatty(1) else 160)
    about = report.machine()
    with tempfile.TemporaryDirectory(prefix="alder-bench-") as name:
        scratch = Path(name)
        scratch.chmod(0o755)
        files = (given.scratch or scratch / "files").resolve()
        files.mkdir(parents=True, exist_ok=True)
        world = World(given.options, scratch, files, console, given.peers, given.beside)
        try:
            rows = [run(world, row, about, given.results) for row in ORDER if row in given.rows]
        finally:
            world.release_all()
    if given.results is not None:
        page.write(given.results)
    rows.sort(key=lambda row: options.ROWS.index(row.name))
    console.print(about)
    report.show(rows, world.missing, console)


def run(world: World, name: str, about: Mapping[str, object], results: Path | None) -> Row:
    """Runs a row and saves its results. An exception is recorded as the row's error."""
    world.say(f"[bold]{name} started")
    begun = time.monotonic()
    with ThreadPoolExecutor(1) as alone:
        work = alone.submit(ORDER[name], world)
    if error := work.exception():
        world.console.print("".join(traceback.format_exception(error)), markup=False)
        row = Row(name, "failed", errors=[f"{type(error).__name__}: {error!s:.500}"])
    else:
        row = work.result()
    seconds = time.monotonic() - begun
    if results is not None:
        report.save(results, row, about, seconds)
    world.say(f"[bold]{name} finished after {seconds:.0f} s")
    return row


if __name__ == "__main__":
    main()
