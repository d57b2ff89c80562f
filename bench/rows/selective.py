"""Selective queries with a new value for each run, beside PostgreSQL and at ten times the rows."""

import io
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow.csv
import pyarrow.parquet as pq

from bench import figures
from bench.generators import narrow
from bench.harness import tables
from bench.harness.alder import Alder
from bench.harness.loads import Cost
from bench.harness.server import free_port
from bench.harness.versions import OTHER, OURS, checkouts
from bench.peers.postgres import Postgres
from bench.queries.narrow import COUNT, EXCLUDED, TABLE, Query, queries
from bench.report import Row, at_most
from bench.world import World

USERS: Final = 100_000
RUNS: Final = 101
LARGER: Final = "ten times the rows"
_FACTOR: Final = 10
_COLUMNS: Final = (
    'event text, ts timestamp, "user" text, tenant bigint, kind text, trace text, amount bigint'
)

Execute = Callable[[str, list[object]], list[Any]]


def selective_queries(world: World) -> Row:
    """Six queries, and a count that excludes every segment."""
    events = world.options.narrow_events
    row = Row("selective-queries", f"six selective queries over {events:,} narrow events")
    sizes = dict.fromkeys(checkouts(world), events) | {LARGER: events * _FACTOR}
    with ExitStack() as stack:
        loaded = {name: _tables(world, rows) for name, rows in sizes.items()}
        servers = {name: stack.enter_context(_alder(world, name, loaded[name])) for name in sizes}
        systems = {name: partial(_fetch, one.plain.execute) for name, one in servers.items()}
        if Postgres.name not in world.missing:
            systems[Postgres.name] = stack.enter_context(_postgres(world, events))
        ms = _six_queries(row, systems, {name: sizes.get(name, events) for name in systems})
        means = {name: figures.geometric_mean(own) for name, own in ms.items()}
        ours, larger = means.pop(OURS), means.pop(LARGER)
        verdict = at_most(f"<= 5 x {Postgres.name}", ours, means.get(Postgres.name), 5)
        row.compare("geometric mean", "ms", ours, means, [verdict])
        verdict = at_most("<= 2 x", larger, ours, 2)
        row.compare(f"the same at {LARGER}", "ms", larger, {"a tenth": ours}, [verdict])
        _fixed_cost(row, {name: servers[name] for name in checkouts(world)})
        _compare_restarts(row, servers[OURS], servers[LARGER], events)
    _compare_loads(row, loaded[OURS].alder_loads, loaded[LARGER].alder_loads)
    row.notes.append(
        f"medians of {RUNS} runs after a start, each with a new value; PostgreSQL has a B-tree "
        "for each query, and is reached over TCP like Alder"
    )
    return row


def _six_queries(
    row: Row, systems: Mapping[str, Execute], sizes: Mapping[str, int]
) -> dict[str, list[float]]:
    """Adds a line for each query, and returns each system's medians in milliseconds."""
    named = {name: queries(rows, USERS) for name, rows in sizes.items()}
    random, ms = np.random.default_rng(1), {name: list[float]() for name in systems}

    def run(name: str, query: Query, number: int) -> list[Any]:
        return systems[name](query.sql, [query.value(number % sizes[name])])

    for what in named[OURS]:
        each = {name: partial(run, name, named[name][what]) for name in systems}
        numbers = random.permutation(narrow.TENANTS)[:RUNS]
        numbers += narrow.TENANTS * random.integers(1 << 30, size=RUNS)
        runs = figures.interleaved(each, numbers.tolist(), float("inf"), warm_up=False)
        for name, own in runs.items():
            ms[name].append(own.p50_ms)
            if name != LARGER and own.results != runs[OURS].results:
                row.differ(name, what, own.results, runs[OURS].results)
        row.compare(what, "ms", runs.pop(OURS).p50_ms, {n: one.p50_ms for n, one in runs.items()})
    return ms


def _fixed_cost(row: Row, servers: Mapping[str, Alder]) -> None:
    """Compares a query that reads nothing with one that has no table."""

    def run(server: Alder, sql: str, number: int) -> None:
        server.plain.execute(sql, [f"kind {number}"] if sql == EXCLUDED else []).fetchall()

    ms = {}
    for name, server in servers.items():
        each = {sql: partial(run, server, sql) for sql in (EXCLUDED, "SELECT 1")}
        runs = figures.interleaved(each, range(10 * RUNS), float("inf"), warm_up=True)
        ms[name] = runs[EXCLUDED].p50_ms, runs["SELECT 1"].p50_ms
    ours, constant = ms.pop(OURS)
    peers = {"SELECT 1": constant} | {name: excluded for name, (excluded, _) in ms.items()}
    verdict = at_most("<= 1.6 x SELECT 1", ours, constant, 1.6)
    row.compare("a count that excludes every segment", "ms", ours, peers, [verdict])


def _compare_restarts(row: Row, usual: Alder, larger: Alder, events: int) -> None:
    """The first equality is the count of one user, after a restart and one other query."""
    count = queries(events, USERS)[COUNT]

    def restart(server: Alder) -> tuple[float, float]:
        ready_s = server.restart()
        server.plain.execute(EXCLUDED, ["view"]).fetchall()
        server.await_idle()
        taken_s, _ = figures.timed_s(
            partial(_fetch, server.plain.execute, count.sql, [count.value(1)])
        )
        return ready_s, taken_s * 1e3

    measures = ("restart", "s"), ("the first equality", "ms")
    for (what, unit), tenth, ours in zip(measures, restart(usual), restart(larger), strict=True):
        row.compare(f"{LARGER}: {what}", unit, ours, {"a tenth": tenth})


def _compare_loads(row: Row, usual: Sequence[Cost], larger: Sequence[Cost]) -> None:
    """Adds nothing if ``--scratch`` already had the loaded tables."""
    for tenth, ours in zip(usual, larger, strict=False):
        for what, unit, own, base in (
            ("CPU per row", "µs", ours.cpu_us_per_row, tenth.cpu_us_per_row),
            ("peak memory", "MB", ours.peak_mb, tenth.peak_mb),
        ):
            verdict = at_most("<= 1.3 x", own, base, 1.3)
            row.compare(f"{LARGER}: load, {what}", unit, own, {"a tenth": base}, [verdict])
        row.compare(f"{LARGER}: load, visible", "s", ours.visible_s, {"a tenth": tenth.visible_s})


def _fetch(execute: Callable[..., Any], sql: str, values: list[object]) -> list[Any]:
    return execute(sql, values).fetchall()


def _tables(world: World, events: int) -> tables.Tables:
    folder = world.files / f"narrow-{events}-{USERS}"
    folder.mkdir(exist_ok=True)
    return tables.Tables(folder, {TABLE: narrow.write(folder / "events.parquet", events, USERS)})


@contextmanager
def _alder(world: World, name: str, loaded: tables.Tables) -> Iterator[Alder]:
    start: Callable[[Path], Alder] = world.new_alder
    if name == OTHER:
        loaded = replace(loaded, folder=loaded.folder / "beside")
        start = partial(Alder, checkout=world.beside)
    with tables.alder(loaded, start) as server:
        yield server


@contextmanager
def _postgres(world: World, events: int) -> Iterator[Execute]:
    folder = world.scratch / "selective"
    folder.mkdir()
    with closing(Postgres(folder, free_port())) as peer, peer.connect_by_tcp() as connection:
        connection.execute(f"CREATE TABLE {TABLE} ({_COLUMNS})")
        with connection.cursor().copy(f"COPY {TABLE} FROM STDIN (FORMAT csv, HEADER)") as target:
            pyarrow.csv.write_csv(
                pq.read_table(_tables(world, events).files[TABLE]), text := io.BytesIO()
            )
            target.write(text.getbuffer())
        for columns in {query.index for query in queries(events, USERS).values()}:
            connection.execute(f"CREATE INDEX ON {TABLE} ({columns})")
        connection.execute(f"VACUUM (ANALYZE) {TABLE}")
        connection.execute("CHECKPOINT")
        yield lambda sql, values: _fetch(connection.execute, sql.replace("$1", "%s"), values)
