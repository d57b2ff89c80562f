"""Runs the benchmarks that compare Alder with its peers on one machine.

``python -m bench.run`` runs every row, ``--only aggregations,lookups`` selects rows,
and ``--short`` is a smoke test. A full run saves each row to `bench/results/` as it finishes. If a
row fails, the failure is reported and the other rows still run.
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
from bench.harness import call_plain_paths, commits
from bench.live import application, small_appends, subscriptions
from bench.mix.row import live_mix
from bench.report import Row
from bench.rows import (
    analytics,
    clients,
    forms,
    freshness,
    ingest,
    json_kinds,
    kafka,
    lists,
    lookup,
    many_files,
    mirror,
    protocol,
    rollups,
    scans,
    search,
    selective,
    shippers,
    storage,
    tpch,
    upserts,
    windows,
    words,
)
from bench.world import World

FUNCTIONS: Final[dict[str, Callable[[World], Row]]] = {
    "live-mix": live_mix,
    "load-json": ingest.load,
    "disk-usage": ingest.size,
    "lookups": lookup.lookup,
    "aggregations": analytics.aggregations,
    "overload": clients.overload,
    "live-queries": small_appends.queries_during_ingest,
    "freshness": freshness.freshness,
    "application": application.application,
    "subscriptions": subscriptions.subscriptions,
    "moving-dashboard": windows.dashboard,
    "rollups": rollups.dashboard,
    "selective-filters": search.search,
    "selective-queries": selective.selective_queries,
    "query-forms": forms.query_forms,
    "rare-words": words.rare_words,
    "postgres-protocol": protocol.postgres,
    "web-analytics": scans.web,
    "orders": scans.orders,
    "joins": scans.tpch,
    "joins-sharded": tpch.tpch,
    "lists": lists.statements,
    "object-storage": storage.queries,
    "load-json-kinds": json_kinds.load,
    "load-access-log": shippers.access_log,
    "load-shippers": shippers.protocols,
    "load-kafka": kafka.stream,
    "upserts": upserts.upserts,
    "many-files": many_files.load,
    "postgres-source": mirror.postgres_source,
}
FAILED: Final = "failed"
SHARING: Final = ("load-json", "disk-usage", "lookups", "aggregations", "overload", "live-queries")
"""The rows that use the shared server and peers. These are stopped before any other row."""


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
        beside = given.beside
        if beside is not None:
            call_plain_paths()
        if beside is not None and not beside.is_dir():
            beside = commits.unpack(str(beside), scratch / "earlier")
            commits.precompile(beside)
        commits.precompile(commits.ROOT)
        world = World(given.options, scratch, files, console, given.peers, beside)
        try:
            rows = [run(world, row, about, given.results) for row in given.rows]
        finally:
            world.release_all()
    console.print(about)
    report.show(rows, world.missing, console)
    if failed := [row.name for row in rows if row.work == FAILED]:
        raise SystemExit(f"some rows failed; repeat them with --only {','.join(failed)}")


def run(world: World, name: str, about: Mapping[str, object], results: Path | None) -> Row:
    """Runs a row and saves its results. An exception is recorded as the row's error."""
    world.say(f"[bold]{name} started")
    begun = time.monotonic()
    if name not in SHARING:
        world.release_all()
    os.sync()  # Otherwise this row's writes would wait for those of the row before.
    with ThreadPoolExecutor(1) as alone:
        work = alone.submit(FUNCTIONS[name], world)
    if error := work.exception():
        world.release_all()  # The shared server may be what failed.
        world.console.print("".join(traceback.format_exception(error)), markup=False)
        row = Row(name, FAILED, errors=[f"{type(error).__name__}: {error!s:.500}"])
    else:
        row = work.result()
    seconds = time.monotonic() - begun
    if results is not None:
        report.save(results, row, about, seconds)
        page.write(results)
    world.say(f"[bold]{name} finished after {seconds:.0f} s")
    return row


if __name__ == "__main__":
    main()
