"""Ad-hoc statements over large tables, first after a start and then hot.

The tables stay loaded below ``--scratch``, in a folder for each data set, size and seed.
"""

import json
import math
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Final

from rich.table import Table

from bench import figures
from bench.generators import orders as orders_data
from bench.generators import tpch as tpch_data
from bench.generators import web as web_data
from bench.harness import tables
from bench.harness.alder import Alder
from bench.harness.memory import Peak
from bench.harness.tables import Run, Tables
from bench.peers.base import MissingError, Rows
from bench.queries import orders as orders_queries
from bench.queries import tpch as tpch_queries
from bench.queries import web as web_queries
from bench.report import Row, Verdict, at_most
from bench.world import World

SHIFT_MS: Final = 10.0
"""Added to each time before it is compared, so that the fastest statements don't dominate."""
HOT_RUNS: Final = 2
WORST_MAX: Final = 8.0
EQUALITIES: Final = 100
EQUALITY_MS_MAX: Final = 200.0
FIRST: Final = "first run"
HOT: Final = "hot"
SETTLED: Final = "after background builds"


@dataclass(slots=True)
class Measured:
    """Milliseconds by phase, system and statement. Failed and wrong statements are left out."""

    ms: dict[str, dict[str, dict[str, float]]] = field(default_factory=lambda: {FIRST: {}, HOT: {}})
    rss_bytes_max: int = 0
    await_idle: Callable[[], None] | None = None
    """Waits for Alder's work in the background, which would slow the next run of any system."""

    def ratios(self, phase: str, peer: str) -> dict[str, float]:
        """Alder's shifted time over the peer's, for the statements that both have answered."""
        ours, theirs = (self.ms[phase].get(system, {}) for system in ("alder", peer))
        both = (name for name in ours if name in theirs)
        return {name: (ours[name] + SHIFT_MS) / (theirs[name] + SHIFT_MS) for name in both}

    def of(self, phase: str, name: str) -> dict[str, float]:
        """The times of one statement by system."""
        return {system: ms[name] for system, ms in self.ms[phase].items() if name in ms}


def web(world: World) -> Row:
    """One wide table of page views."""
    rows, seed = world.options.web_rows, world.options.data_seed
    folder = world.files / f"web-{rows}-seed{seed}"
    loaded = Tables(folder, web_data.write(folder / "parquet", rows, seed), {"views": "seen"})
    row = Row("web-analytics", f"web analytics, {rows:,} rows of 105 columns")
    limits = {(HOT, "duckdb"): 0.85, (HOT, "chdb"): 1.5, (FIRST, "duckdb"): 1.3}
    compare(world, row, loaded, web_queries.statements(rows, world.options.literal_seed), limits)
    return row


def orders(world: World) -> Row:
    """Five tables of a shop, with joins."""
    events, loaded = world.options.order_events, _orders(world)
    row = Row("orders", f"orders, five tables, {events:,} events")
    statements = orders_queries.statements(events, world.options.literal_seed)
    compare(world, row, loaded, statements, {(HOT, "duckdb"): 1.3, (FIRST, "duckdb"): 2.2})
    if not world.options.statements:
        _first_equalities(world, row, loaded)
    return row


def tpch(world: World) -> Row:
    """TPC-H on one shard, beside DuckDB."""
    scale = world.options.scan_tpch_scale
    folder = world.files / f"tpch-scale{scale:g}"
    folder.mkdir(exist_ok=True)
    loaded = Tables(folder, tpch_data.write(folder / "parquet", scale))
    row = Row("joins", f"TPC-H, scale factor {scale:g}, one shard")
    compare(world, row, loaded, tpch_queries.queries(scale), {(HOT, "duckdb"): 2.0}, chdb=False)
    return row


def _first_equalities(world: World, row: Row, loaded: Tables) -> None:
    """The first statements after a start, each of which selects the events of one order."""
    events = world.options.order_events
    measured = Measured()
    statements = orders_queries.equalities(events, world.options.literal_seed, EQUALITIES)
    with started(world, loaded, measured, chdb=True) as systems:
        for name, sql in statements.items():
            measure(row, measured, systems, name, sql, hot_runs=0)
    for what, share in (("median", 0.5), ("slowest", 1.0)):
        found = measured.ms[FIRST].items()
        peers = {system: figures.percentile(list(ms.values()), share) for system, ms in found}
        ours = peers.pop("alder", math.inf)
        verdict = at_most(f"<= {EQUALITY_MS_MAX:g} ms", ours, EQUALITY_MS_MAX, 1.0)
        label = f"the first {EQUALITIES} selective equalities: {what}"
        row.compare(label, "ms", ours, peers, [verdict] if share == 1.0 else [])


def measure(
    row: Row, measured: Measured, systems: Mapping[str, Run], name: str, sql: str, hot_runs: int
) -> None:
    """Runs a statement on each system, and checks every result against the first system's."""
    expected: Rows | None = None
    for system, run in systems.items():
        try:
            runs = [figures.timed_s(partial(run, sql)) for _ in range(1 + hot_runs)]
            if system == "alder" and hot_runs and measured.await_idle:
                measured.await_idle()
                runs += [figures.timed_s(partial(run, sql)) for _ in range(hot_runs)]
        except Exception as error:  # noqa: BLE001 - each system has its own errors
            row.errors.append(f"{system}: {name} failed: {error!s:.300}")
            if expected is None:
                return
            continue
        if expected is None:
            expected = runs[0][1]
        if wrong := [result for _, result in runs if not same(result, expected)]:
            row.differ(system, name, wrong[0], expected)
            continue
        first_ms, *hot_ms = (taken_s * 1e3 for taken_s, _ in runs)
        measured.ms[FIRST].setdefault(system, {})[name] = first_ms
        if hot_ms:
            measured.ms[HOT].setdefault(system, {})[name] = min(hot_ms[:hot_runs])
        if hot_ms and measured.await_idle:
            settled = measured.ms.setdefault(SETTLED, {})
            settled.setdefault(system, {})[name] = min(hot_ms[-hot_runs:])


def summarize(
    row: Row, measured: Measured, count: int, limits: Mapping[tuple[str, str], float]
) -> None:
    """Adds the means and the worst statements. ``limits`` has the targets by phase and peer."""
    answered = len(measured.ms[FIRST].get("alder", {}))
    verdict = Verdict(f"all {count}", answered / count, answered == count)
    row.compare("statements answered correctly", "", answered, verdicts=[verdict])
    if not answered:
        return
    for phase, times in measured.ms.items():
        means = {
            system: figures.geometric_mean([one + SHIFT_MS for one in ms.values()])
            for system, ms in times.items()
        }
        ours = means.pop("alder")
        peers = dict.fromkeys([*means, *(peer for when, peer in limits if when == phase)])
        verdicts = [
            _verdict(list(measured.ratios(phase, peer).values()), peer, limits.get((phase, peer)))
            for peer in peers
        ]
        row.compare(
            f"{phase}: geometric mean of time + {SHIFT_MS:g} ms", "ms", ours, means, verdicts
        )
        name, ratio = max(measured.ratios(phase, "duckdb").items(), key=lambda pair: pair[1])
        worst = measured.of(phase, name)
        verdict = _verdict([ratio], "duckdb", WORST_MAX if phase == HOT else None)
        row.compare(
            f"{phase}: worst statement ({name})", "ms", worst.pop("alder"), worst, [verdict]
        )
    row.compare("server's peak memory", "MB", measured.rss_bytes_max / 1e6)


def same(got: object, expected: object) -> bool:
    """Compares results with DuckDB's, in any system's form of numbers, times and structs."""
    if isinstance(expected, dict):
        members = json.loads(got) if isinstance(got, str) else got
        return isinstance(members, dict) and same(sorted(members.items()), sorted(expected.items()))
    if isinstance(expected, list | tuple):
        sized = isinstance(got, list | tuple) and len(got) == len(expected)
        return sized and all(map(same, got, expected, strict=True))
    if isinstance(expected, float | Decimal) and isinstance(got, int | float | Decimal):
        return math.isclose(got, expected, rel_tol=1e-9, abs_tol=1e-9)
    if isinstance(expected, date) and isinstance(got, str):
        return type(expected).fromisoformat(got) == expected
    return got == expected


def _orders(world: World) -> Tables:
    events, seed = world.options.order_events, world.options.data_seed
    folder = world.files / f"orders-{events}-seed{seed}"
    sort_keys = {
        "customers": "customer_id",
        "products": "product_id",
        "orders": "order_id",
        "items": "order_id",
        "events": "happened",
    }
    return Tables(folder, orders_data.write(folder / "parquet", events, seed), sort_keys)


def compare(
    world: World,
    row: Row,
    loaded: Tables,
    statements: Mapping[str, str],
    limits: Mapping[tuple[str, str], float],
    chdb: bool = True,
) -> None:
    """Measures the statements that the options select, and adds their summary to the row."""
    options, measured = world.options, Measured()
    wanted = options.statements.split(",") if options.statements else list(statements)
    names = [name for name in statements if name in wanted]
    if not names:
        raise ValueError(f"--statements names none of these: {', '.join(statements)}")
    for group in [[name] for name in names] if options.restart_each else [names]:
        with started(world, loaded, measured, chdb) as systems:
            for name in group:
                measure(row, measured, systems, name, statements[name], HOT_RUNS)
    summarize(row, measured, len(names), limits)
    _compare_loads(row, loaded)
    if options.each_statement:
        world.console.print(_table(measured))
    row.notes.append(
        f"all systems are restarted before {'each' if options.restart_each else 'the first'} "
        f"statement, with their files in the operating system's cache; hot is the better of the "
        "second and third run, with no pause; Alder then runs twice more once it is idle; Alder: "
        "no result is reused, but decoded columns are cached; peers: in process, on their "
        "own tables"
    )


def _compare_loads(row: Row, loaded: Tables) -> None:
    if not (loaded.alder_loads and loaded.duckdb_load_s):
        row.notes.append("the load was not measured, because --scratch had the loaded tables")
        return
    [cost], [duck_s] = loaded.alder_loads, loaded.duckdb_load_s
    # DuckDB always loads Parquet, which is no yardstick for a load of JSON.
    peers = {} if loaded.json_files else {"duckdb": duck_s}
    for stage, taken_s, limit in (("visible", cost.visible_s, 4), ("merged", cost.merged_s, 6)):
        verdicts = [at_most(f"<= {limit} x duckdb", taken_s, duck_s, limit)] if peers else []
        row.compare(f"load: {stage}", "s", taken_s, peers, verdicts)
    row.compare("load: CPU per row", "µs", cost.cpu_us_per_row)
    row.compare("load: peak memory", "MB", cost.peak_mb)
    row.compare("load: disk", "MB", cost.disk_mb)
    if peers:
        row.notes.append(
            "load: Parquet; duckdb runs CREATE TABLE AS and CHECKPOINT, without indexes"
        )


@contextmanager
def started(
    world: World, loaded: Tables, measured: Measured, chdb: bool
) -> Iterator[dict[str, Run]]:
    """Starts the systems, DuckDB first, and records the peak memory of Alder's server."""
    arguments = shlex.split(world.options.serve_arguments)

    def start(folder: Path) -> Alder:
        return world.new_alder(folder, *arguments)

    with ExitStack() as stack:
        duck = stack.enter_context(tables.duck(loaded))
        systems: dict[str, Run] = {"duckdb": lambda sql: duck(loaded.for_duckdb(sql))}
        if chdb and "chdb" not in world.missing:
            try:
                systems["chdb"] = stack.enter_context(tables.clickhouse(loaded))
            except MissingError as error:
                world.missing["chdb"] = str(error)
        server = stack.enter_context(tables.alder(loaded, start))
        systems["alder"] = lambda sql: server.plain.execute(sql).fetchall()
        measured.await_idle = server.await_idle
        for run in systems.values():
            run("SELECT 1")
        with Peak(server.pid) as peak:
            yield systems
        measured.rss_bytes_max = max(measured.rss_bytes_max, peak.rss_bytes)


def _verdict(ratios: Sequence[float], peer: str, limit: float | None) -> Verdict | None:
    if not ratios:
        return None
    mean = figures.geometric_mean(ratios)
    if limit is None:
        return Verdict(f"x {peer}", mean, None)
    return Verdict(f"<= {limit:g} x {peer}", mean, mean <= limit)


def _table(measured: Measured) -> Table:
    """The milliseconds of each statement, sorted by its hot ratio to DuckDB."""
    columns = {}
    for phase, times in measured.ms.items():
        columns |= {f"{phase}\n{system}": ms for system, ms in times.items()}
        columns[f"{phase}\nx duckdb"] = measured.ratios(phase, "duckdb")
    table = Table("statement")
    for title in columns:
        table.add_column(title, justify="right")
    ratios = measured.ratios(HOT, "duckdb")
    for name in sorted(ratios, key=ratios.get, reverse=True):
        table.add_row(name, *(f"{c[name]:,.1f}" if name in c else "" for c in columns.values()))
    return table
