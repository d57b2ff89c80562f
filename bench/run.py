"""Runs the benchmarks that compare Alder with its peers on one machine.

``python -m bench.run`` runs every row, ``--only aggregations-warm,query-overhead`` selects rows,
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
from bench.harness import commits
from bench.live import application, collections, newest, restart, small_appends, subscriptions
from bench.report import Row
from bench.rows import (
    analytics,
    clients,
    decoding,
    explore,
    forms,
    freshness,
    groups,
    ingest,
    json_kinds,
    kafka,
    lists,
    loads,
    lookup,
    many_files,
    mirror,
    mixed,
    narrow,
    parquet,
    planning,
    protocol,
    rebuild,
    rollups,
    scans,
    search,
    segments,
    selective,
    shippers,
    sparse,
    ssb,
    storage,
    tpch,
    upserts,
    windows,
    words,
)
from bench.world import World

ORDER: Final[dict[str, Callable[[World], Row]]] = {
    "load-json": ingest.load,
    "aggregations-warm": analytics.hot,
    "disk-usage": ingest.size,
    "load-memory": ingest.memory,
    "aggregations-cold": analytics.cold,
    "lookups": lookup.lookup,
    "query-overhead": clients.overhead,
    "many-groups": groups.groups,
    "joins-sharded": tpch.tpch,
    "dashboards": clients.panels,
    "overload": clients.overload,
    "aggregations-live": analytics.fresh,
    "ingest-slowdown": mixed.mixed,
    "freshness": freshness.freshness,
    "decoding": decoding.decode,
    "json-kinds": json_kinds.decode,
    "load-json-kinds": json_kinds.load,
    "rebuild": rebuild.rebuild,
    "postgres-source": mirror.postgres_source,
    "star-schema": ssb.ssb,
    "selective-filters": search.search,
    "top-n": newest.newest,
    "upserts": upserts.upserts,
    "load-kafka": kafka.stream,
    "load-parquet": parquet.files,
    "load-tables": loads.parquet,
    "load-varied-json": loads.varied_json,
    "load-tenfold": loads.ten_times,
    "many-files": many_files.load,
    "load-shippers": shippers.protocols,
    "load-access-log": shippers.access_log,
    "postgres-protocol": protocol.postgres,
    "authentication": clients.authenticated,
    "live-queries": small_appends.queries_during_ingest,
    "application": application.application,
    "live-freshness": small_appends.visibility_during_queries,
    "dashboard-memory": clients.shared_memory,
    "many-collections": collections.collections,
    "startup": restart.restart,
    "subscriptions": subscriptions.subscriptions,
    "web-analytics": scans.web,
    "orders": scans.orders,
    "log-search": scans.logs,
    "joins": scans.tpch,
    "first-equalities": scans.equalities,
    "planning": planning.planning,
    "web-analytics-cluster": scans.web_on_leaves,
    "orders-cluster": scans.orders_on_leaves,
    "load-lists": lists.load,
    "lists": lists.statements,
    "rollups": rollups.dashboard,
    "moving-dashboard": windows.dashboard,
    "explore": explore.explore,
    "sparse-fields": sparse.sparse_fields,
    "rare-words": words.rare_words,
    "many-segments": segments.many_segments,
    "replaced-rows": segments.replaced_rows,
    "object-storage": storage.queries,
    "object-storage-ingest": storage.keyed_ingest,
    "narrow-events": narrow.narrow_events,
    "selective-queries": selective.selective_queries,
    "query-forms": forms.query_forms,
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
        beside = given.beside
        if beside is not None and not beside.is_dir():
            beside = commits.unpack(str(beside), scratch / "earlier")
            for checkout in (commits.ROOT, beside):
                commits.precompile(checkout)
        world = World(given.options, scratch, files, console, given.peers, beside)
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
