"""A dashboard over one rollup, first run after a restart, and what the rollup costs a load."""

import math
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench import figures
from bench.harness import tables
from bench.harness.alder import MERGED_S, SEAL_ROWS, Alder, await_rows, await_settled
from bench.peers.base import Rows
from bench.queries.rollups import DASHBOARD, FIRST_EVENTS, ROLLUP, write
from bench.report import Row, at_most
from bench.rows.scans import same
from bench.world import World

_TABLE: Final = "requests"
_STEP_S: Final = 0.25
_QUANTILE_TOLERANCE: Final = 0.02


class _Load(NamedTuple):
    visible_s: float
    cpu_s: float
    disk_mb: float


class _Pass(NamedTuple):
    """One run of each query of the dashboard."""

    taken_ms: Mapping[str, float]
    results: Mapping[str, Rows]
    cpu_ms: float


def dashboard(world: World) -> Row:
    """Loads with and without the rollup in turn, and then queries the last load."""
    options = world.options
    events, seed = options.rollup_events, options.data_seed
    row = Row(
        "rollups", f"12 queries over {events:,} events with one rollup, first after a restart"
    )
    folder, data = world.files / f"requests-{events}-seed{seed}", world.scratch / "rollup"
    files = write(folder / "parquet", events, seed)
    start = partial(world.new_alder, data, *options.serve_arguments.split())
    loads: dict[bool, list[_Load]] = {False: [], True: []}
    for accelerated in [False, True] * options.load_rounds:
        shutil.rmtree(data, ignore_errors=True)
        alder = start()
        try:
            loads[accelerated].append(_load(alder, files, events, accelerated))
        finally:
            alder.stop()
        world.say(f"{'with' if accelerated else 'without'} the rollup: {loads[accelerated][-1]}")
    ours, theirs = [], []
    raw = tables.Tables(folder, {_TABLE: folder / "parquet" / "*.parquet"})
    for _ in range(options.cold_runs):
        ours.append(_after_start(start()))
        with tables.duck(raw) as duck:
            theirs.append(_pass(duck, time.process_time))
    unaided = _after_start(start(), uses_rollup=False)
    shutil.rmtree(data)
    _compare_passes(row, ours, theirs, unaided)
    best, plain = (_Load(*map(min, zip(*loads[one], strict=True))) for one in (True, False))
    slower = at_most("<= 1.15 x", best.visible_s, plain.visible_s, 1.15)
    row.compare("load: visible", "s", best.visible_s, {"no rollup": plain.visible_s}, [slower])
    row.compare("load: CPU until at rest", "s", best.cpu_s, {"no rollup": plain.cpu_s})
    row.compare("disk", "MB", best.disk_mb, {"no rollup": plain.disk_mb})
    row.notes.append(
        f"queries: the median of {options.cold_runs} restarts (one without the rollup), "
        "with the files of both systems in "
        f"the page cache; loads: Parquet, the best of {options.load_rounds}"
    )
    return row


def _load(alder: Alder, files: Mapping[str, Path], events: int, accelerated: bool) -> _Load:
    """Loads a few events, so that the view can be bound to their fields, and measures the rest."""
    admin = alder.plain
    admin.create_collection(_TABLE, shards=1, source_urls=[f"file://{files['first']}"])
    await_rows(admin, _TABLE, FIRST_EVENTS)
    if accelerated:
        admin.execute(f"CREATE VIEW hourly AS {ROLLUP}")
        admin.execute("ALTER VIEW hourly SET (accelerate = true)")
    alder.await_idle()
    before_s = alder.processor_s()
    admin.change_sources(_TABLE, add_urls=[f"file://{files['rest']}"])
    visible_s, _ = figures.timed_s(lambda: await_rows(admin, _TABLE, events, _STEP_S))
    await_settled(admin, _TABLE, SEAL_ROWS, MERGED_S)
    while any(view[4] != view[5] for view in admin.execute("SHOW VIEWS").fetchall()):
        time.sleep(_STEP_S)
    return _Load(visible_s, alder.processor_s() - before_s, alder.leaf_bytes(_TABLE) / 1e6)


def _after_start(alder: Alder, uses_rollup: bool = True) -> _Pass:
    connection = alder.memoising if uses_rollup else alder.plain
    try:
        connection.execute("SELECT 1").fetchall()
        alder.await_idle()
        return _pass(lambda sql: connection.execute(sql).fetchall(), alder.processor_s)
    finally:
        alder.stop()


def _pass(run: tables.Run, cpu_s: Callable[[], float]) -> _Pass:
    before_s, taken_ms, results = cpu_s(), {}, {}
    for name, sql in DASHBOARD.items():
        taken_s, results[name] = figures.timed_s(partial(run, sql))
        taken_ms[name] = taken_s * 1e3
    return _Pass(taken_ms, results, (cpu_s() - before_s) * 1e3)


def _compare_passes(
    row: Row, ours: Sequence[_Pass], theirs: Sequence[_Pass], unaided: _Pass
) -> None:
    def compare(what: str, figure: Callable[[_Pass], float], has_target: bool = False) -> None:
        own, duck = (figures.median([*map(figure, passes)]) for passes in (ours, theirs))
        verdicts = [at_most("<= 0.1 x duckdb", own, duck, 0.1)] if has_target else []
        row.compare(what, "ms", own, {"duckdb": duck, "no rollup": figure(unaided)}, verdicts)

    compare("all 12 queries", lambda one: sum(one.taken_ms.values()), has_target=True)
    compare("all 12 queries: CPU", lambda one: one.cpu_ms)
    for name, sql in DASHBOARD.items():
        compare(name, lambda one, name=name: one.taken_ms[name])
        agrees = _close if "approx_quantile" in sql else same
        for one in ours:
            if not agrees(one.results[name], theirs[0].results[name]):
                row.differ("alder", name, one.results[name], theirs[0].results[name])


def _close(got: Rows, expected: Rows) -> bool:
    own, theirs = dict(got), dict(expected)
    return own.keys() == theirs.keys() and all(
        math.isclose(own[key], theirs[key], rel_tol=_QUANTILE_TOLERANCE) for key in own
    )
