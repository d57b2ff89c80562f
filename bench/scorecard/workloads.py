"""The workloads of the scorecard: those of the benchmark rows of the same names, at small sizes.

Each yields samples for one server. In every measure, lower is better.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench import figures
from bench.generators import jsonbench, logs, narrow, rockbench
from bench.harness import clients
from bench.harness.alder import Alder
from bench.harness.loads import load_cost
from bench.harness.memory import Peak
from bench.peers.base import tree_bytes
from bench.queries import aggregations, dashboards
from bench.queries.narrow import TABLE, queries
from bench.rows.clients import CLIENTS
from bench.rows.selective import USERS
from bench.world import COLLECTION

EVENTS: Final = 400_000
LOG_LINES: Final = 2_000_000
NARROW_EVENTS: Final = 1_000_000
_VALUES: Final = 20
_SINGLES: Final = 200
_DASHBOARD_S: Final = 2.0
_PATIENT_S: Final = 60.0

Samples = Iterator[tuple[str, float]]


class Files(NamedTuple):
    """The generated inputs."""

    events: Path
    logs: Path
    narrow: Path
    dashboards: Path


def write_files(folder: Path) -> Files:
    """Generates the inputs."""
    return Files(
        jsonbench.write(folder / "events.jsonl", EVENTS),
        logs.write(folder / "logs", LOG_LINES, 1)["logs"],
        narrow.write(folder / "narrow.parquet", NARROW_EVENTS, USERS),
        clients.write(folder / "dashboards.jsonl", dashboards.statements(COLLECTION, EVENTS)),
    )


def _load(alder: Alder, files: Files, turn: int) -> Samples:
    """Ends with the server at rest, so that no merge slows down the other server's turn."""
    cost = load_cost(alder, {"logs": files.logs}, {"logs": LOG_LINES})
    yield "rare-words: load until visible, s", cost.visible_s
    yield "rare-words: load until merged, s", cost.merged_s
    yield "rare-words: CPU per line, µs", cost.cpu_us_per_row
    yield "rare-words: peak with log lines, MB of PSS", cost.peak_pss_mb
    load = alder.load_log(files.events, EVENTS, COLLECTION)
    yield "load-json: through the log until visible, s", load.visible_s
    yield "load-json: until sealed, s", load.sealed_s
    yield "load-json: peak with JSON, MB of PSS", load.pss_bytes_max / 1e6
    cost = load_cost(alder, {TABLE: files.narrow}, {TABLE: NARROW_EVENTS})
    yield "selective-queries: CPU per event, µs", cost.cpu_us_per_row
    yield "disk-usage: JSON on the leaves, MB", alder.leaf_bytes(COLLECTION) / 1e6
    yield "disk-usage: everything, with the log, MB", tree_bytes(alder.data) / 1e6


def _first_runs(alder: Alder, files: Files, turn: int) -> Samples:
    yield "aggregations: startup until ready, s", alder.restart()
    alder.plain.execute("SELECT 1").fetchall()
    alder.await_idle()
    yield "aggregations: first runs, ms", _aggregations_ms(alder)
    search = "SELECT count(*) FROM logs WHERE search('deadlock')"
    yield "rare-words: first search, ms", _query_ms(alder, search)


def _queries(alder: Alder, files: Files, turn: int) -> Samples:
    yield "aggregations: warm, ms", _aggregations_ms(alder)
    numbers = [n * 7919 % NARROW_EVENTS for n in range(turn * _VALUES, (turn + 1) * _VALUES)]
    medians = [
        figures.median([_query_ms(alder, query.sql, query.value(number)) for number in numbers])
        for query in queries(NARROW_EVENTS, USERS).values()
    ]
    yield "selective-queries: new values, ms", figures.geometric_mean(medians)


def _dashboards(alder: Alder, files: Files, turn: int) -> Samples:
    with Peak(alder.pid) as peak:
        outcome = clients.closed(alder.target, files.dashboards, _DASHBOARD_S, CLIENTS, _PATIENT_S)
    if outcome.failed_ms or outcome.refused_ms or outcome.dropped_ms:
        raise RuntimeError(f"dashboard queries failed: {outcome.messages[:1]}")
    if turn:  # The first turn fills the caches.
        yield (
            f"overload: dashboards from {CLIENTS} clients, s per 1,000 queries",
            1e3 / outcome.rate,
        )
        yield "overload: their peak memory, MB of PSS", peak.pss_bytes / 1e6


def _appends(alder: Alder, files: Files, turn: int) -> Samples:
    """One client appends documents one by one. The time ends when all are visible."""
    alder.plain.create_collection(name := f"singles{turn}")
    bodies, first_us = rockbench.bodies(_SINGLES), time.time_ns() // 1_000
    before_s, begun_s = alder.processor_s(), time.perf_counter()
    for number in range(_SINGLES):
        token = alder.plain.append(name, rockbench.stamped(bodies, number, 1, first_us + number))
    alder.plain.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    taken_s, cpu_s = time.perf_counter() - begun_s, alder.processor_s() - before_s
    yield "application: one event, ms", taken_s / _SINGLES * 1e3
    yield "application: its server CPU, ms", cpu_s / _SINGLES * 1e3


def _aggregations_ms(alder: Alder) -> float:
    return figures.geometric_mean([_query_ms(alder, sql) for sql in aggregations.DUCKDB.values()])


def _query_ms(alder: Alder, sql: str, *values: object) -> float:
    return figures.timed_s(lambda: alder.plain.execute(sql, values).fetchall())[0] * 1e3


WORKLOADS: Final[Sequence[tuple[Callable[[Alder, Files, int], Samples], int]]] = (
    (_load, 1),
    (_first_runs, 3),
    (_queries, 7),
    (_dashboards, 3),
    (_appends, 3),
)
"""The workloads of a round in their order, each with its number of turns on each server."""
