"""A dashboard of the last 24 hours that refreshes while events arrive, on default settings."""

import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from statistics import fmean, geometric_mean
from typing import Final

import duckdb

from bench import figures
from bench.harness import tables
from bench.harness.alder import await_rows
from bench.harness.tables import Run
from bench.peers.base import MissingError
from bench.queries.windows import (
    HISTORY,
    PANELS,
    SECTIONS,
    START,
    STORES,
    TABLE,
    events_sql,
    window,
)
from bench.report import Row, at_most
from bench.rows.scans import same
from bench.world import World

_NEW_EVENTS: Final = 500
_WARM_UP: Final = 3
_REFRESHES: Final = 80
"""Enough for the window's ends to pass from one cell to the next, which costs more."""
_PEER_EVERY: Final = 16
_LATE_SHARE: Final = 0.001
Timings = Mapping[str, Mapping[str, list[float]]]
"""Milliseconds by system and panel."""


def dashboard(world: World) -> Row:
    """Also measures Alder with a tenth of the events, and with late ones."""
    events = world.options.window_events
    row = Row(
        "moving-dashboard", f"{len(PANELS)} panels over the last 24 hours of {events:,} events"
    )
    usual = _refreshes(world, row, events, 0, with_chdb=True)
    few, late = _refreshes(world, row, events // 10, 0), _refreshes(world, row, events, _LATE_SHARE)
    peers = [name for name in usual if name != "alder"]

    def typical(timings: Timings, system: str = "alder") -> float:
        return geometric_mean(map(figures.median, timings[system].values()))

    ours, theirs = typical(usual), {name: typical(usual, name) for name in peers}
    target = at_most("<= 0.08 x duckdb", ours, theirs["duckdb"], 0.08)
    row.compare("a panel: geometric mean", "ms", ours, theirs, [target])
    means = {name: geometric_mean(map(fmean, own.values())) for name, own in usual.items()}
    row.compare("the same of their means", "ms", means.pop("alder"), means)
    target = at_most("<= 2 x", ours, typical(few), 2)
    row.compare("with ten times the events", "ms", ours, {"a tenth": typical(few)}, [target])
    target = at_most("<= 2 x", typical(late), ours, 2)
    row.compare("with 0.1 % up to a day late", "ms", typical(late), {"none late": ours}, [target])
    for panel in PANELS:
        own = figures.median(usual["alder"][panel])
        theirs = {name: figures.median(usual[name][panel]) for name in peers}
        row.compare(
            panel, "ms", own, theirs, [at_most("<= 0.25 x duckdb", own, theirs["duckdb"], 0.25)]
        )
    row.notes.append(
        "Alder reuses partials of earlier refreshes; the peers have no such cache, and read all "
        f"rows. Medians of {_REFRESHES} refreshes after {_WARM_UP} to warm up, each after "
        f"{_NEW_EVENTS} new events and with new bounds; the peers run every {_PEER_EVERY}th"
    )
    return row


def _refreshes(
    world: World, row: Row, events: int, late_share: float, with_chdb: bool = False
) -> Timings:
    folder, step_us = world.scratch / "moving", HISTORY // timedelta(microseconds=events)
    folder.mkdir()
    timings: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        duck = stack.enter_context(duckdb.connect())
        duck.execute(f"CREATE TABLE {TABLE} AS {events_sql(range(events), step_us, late_share)}")
        duck.execute(f"CREATE TABLE stores AS {STORES}; CREATE VIEW sections AS {SECTIONS}")
        for name in (TABLE, "stores"):
            duck.table(name).to_parquet(str(folder / f"{name}.parquet"))
        alder = world.new_alder(folder / "alder", *world.options.serve_arguments.split())
        stack.callback(alder.stop)
        ours = alder.memoising
        ours.create_collection(TABLE, shards=1, source_urls=[f"file://{folder}/{TABLE}.parquet"])
        await_rows(alder.plain, TABLE, events, 1.0)
        ours.execute(f"CREATE TABLE stores AS {STORES}")
        ours.execute(f"CREATE VIEW sections AS {SECTIONS}")
        systems: dict[str, Run] = {
            "alder": lambda sql: ours.execute(sql).fetchall(),
            "duckdb": lambda sql: duck.execute(sql).fetchall(),
        }
        try:
            systems |= {"chdb": stack.enter_context(_clickhouse(folder))} if with_chdb else {}
        except MissingError as error:
            row.notes.append(f"chdb is missing: {error}")
        tables.await_merged(alder, [TABLE])
        for refresh in range(-_WARM_UP, _REFRESHES):
            numbers = range(events, events := events + _NEW_EVENTS)
            new = duck.sql(events_sql(numbers, step_us, late_share))
            new.insert_into(TABLE)
            if "chdb" in systems:
                new.to_parquet(str(path := folder / f"new-{events}.parquet"))
                systems["chdb"](f"INSERT INTO {TABLE} SELECT * FROM file('{path}', 'Parquet')")
            positions = ours.append(TABLE, new.to_arrow_table())
            ours.execute(f"SELECT count(*) FROM {TABLE}", min_positions=positions).fetchall()
            condition = window(START + timedelta(microseconds=events * step_us))
            asked = systems if refresh % _PEER_EVERY == 0 else {"alder": systems["alder"]}
            for panel, sql in PANELS.items():
                results = {}
                for name, run in asked.items():
                    taken_s, results[name] = figures.timed_s(partial(run, sql.format(condition)))
                    timings[name][panel] += [taken_s * 1e3] * (refresh >= 0)
                for name, got in results.items() if "duckdb" in results else ():
                    if not same(got, results["duckdb"]):
                        row.differ(name, panel, got, results["duckdb"])
    return timings


@contextmanager
def _clickhouse(folder: Path) -> Iterator[Run]:
    """Opens chDB on tables that are sorted by time."""
    files = {name: folder / f"{name}.parquet" for name in (TABLE, "stores")}
    with tables.clickhouse(tables.Tables(folder, files, {TABLE: "ts"})) as run:
        view = SECTIONS.replace("split_part(page, '/', 2)", "splitByChar('/', page)[2]")
        run(f"CREATE VIEW sections AS {view}")
        yield lambda sql: run(
            sql.replace("time_bucket(INTERVAL 10 MINUTES, ts)", "toStartOfTenMinutes(ts)")
        )
