"""Query latency during small appends, and the time until they are visible.

With ``--beside``, another checkout runs the same workloads, alternating with this one.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from bench import figures
from bench.generators import rockbench, varied
from bench.harness.alder import SEAL_ROWS, Alder, await_rows, await_settled
from bench.harness.versions import OTHER, OURS, labelled, versions
from bench.harness.writer import Writer
from bench.queries.aggregations import NAMES
from bench.report import Row, Verdict, at_most
from bench.rows import freshness
from bench.rows.ingest import measure_log_rates
from bench.world import COLLECTION, World

RATES: Final = (500, 2_000, 10_000)
_LIMITS: Final = 2.0, 3.0
"""How many times slower than on an idle server the p50 and the p95 may be."""
_HALF_LIMITS: Final = 2.5, 6.0
_ENOUGH_MS: Final = 10.0, 25.0
_NEWEST: Final = f"SELECT did, kind, time_us FROM {COLLECTION} ORDER BY time_us DESC LIMIT 20"


def queries_during_ingest(world: World) -> Row:
    """The latency of dashboard queries on an idle server, and then at each ingest rate."""
    options = world.options
    row = Row(
        "live-queries", "query latency during ingest: five JSONBench queries, top 20, _id lookup"
    )
    half = round(measure_log_rates(world)[0] / 2_000) * 1_000
    row.notes.append(f"{half:,} events/s is half of the maximum append throughput")
    row.notes.append("latencies are geometric means over the queries")
    with versions(world) as servers:
        for alder in servers.values():
            alder.load_file(world.file, options.events, COLLECTION)
        idle = {name: _time_idle_queries(alder, options.live_s) for name, alder in servers.items()}
        _measure_visibility(row, servers, options.live_s)
        sent = 0
        for rate, in_order in (*((rate, True) for rate in RATES), (RATES[-1], False), (half, True)):
            events = round(rate * options.live_s)
            path, load = world.more_events(sent, events), f"{rate:,} events/s"
            if not in_order:
                path = varied.write_out_of_order(path, path.with_stem(f"{path.stem}-unordered"))
                load += " out of time order"
            sent += events
            medians = {}
            for name, alder in servers.items():
                writer = Writer(alder.target, COLLECTION, path, rate)
                writer.begin()
                taken = _time_queries_until(alder, writer.over)
                kept = options.live_s / (options.live_s + max(writer.late_s(), 0.0))
                _compare(
                    row,
                    name,
                    load,
                    taken,
                    idle[name],
                    kept,
                    _LIMITS if rate in RATES else _HALF_LIMITS,
                )
                medians[name] = _mean_ms(taken, 0.5)
                await_rows(alder.plain, COLLECTION, options.events + sent)
                await_settled(alder.plain, COLLECTION, SEAL_ROWS)
            if rate == RATES[1] and OTHER in medians:
                ours = medians.pop(OURS)
                verdict = at_most("<= 0.6 x", ours, medians[OTHER], 0.6)
                row.compare(
                    f"p50 at {load}, beside the other version", "ms", ours, medians, [verdict]
                )
    return row


def _mean_ms(runs: Mapping[str, Sequence[float]], share: float) -> float:
    """The geometric mean of one percentile of each query."""
    return figures.geometric_mean([figures.percentile(run, share) for run in runs.values()]) * 1e3


def _compare(
    row: Row,
    name: str,
    load: str,
    taken: Mapping[str, Sequence[float]],
    idle: Mapping[str, Sequence[float]],
    kept: float,
    limits: tuple[float, float],
) -> None:
    """Adds the lines for one server under one load."""
    for share, limit, enough_ms in zip((0.5, 0.95), limits, _ENOUGH_MS, strict=True):
        mean, mean_idle = _mean_ms(taken, share), _mean_ms(idle, share)
        is_met = mean <= max(limit * mean_idle, enough_ms)
        verdict = Verdict(f"<= {limit:g} x idle, or {enough_ms:g} ms", mean / mean_idle, is_met)
        what = labelled(name, f"p{share * 100:g} at {load}")
        row.compare(what, "ms", mean, {"idle": mean_idle}, [verdict] if name == OURS else [])
    verdict = Verdict(">= 0.95", kept, kept >= 0.95)
    what = labelled(name, f"share of {load} that the producer achieved")
    row.compare(what, "", kept, {}, [verdict] if name == OURS else [])


def _measure_visibility(row: Row, servers: Mapping[str, Alder], seconds: float) -> None:
    """The time from append to visible in another collection, while the queries run."""
    bodies = rockbench.bodies(freshness.BODIES)
    found: dict[str, list[float]] = {}
    for name, alder in servers.items():
        target = freshness.target_of(alder)
        with ThreadPoolExecutor(1) as pool:
            streaming = pool.submit(freshness.run, target, bodies, freshness.RATE, seconds)
            _time_queries_until(alder, streaming.done)
            found[name] = streaming.result()
        alder.await_idle()
    for share, limit_ms in ((0.5, 30.0), (0.99, 150.0)):
        taken = {name: figures.percentile(run, share) * 1e3 for name, run in found.items()}
        ours = taken.pop(OURS)
        verdict = Verdict(f"<= {limit_ms:g} ms", ours / limit_ms, ours <= limit_ms)
        what = f"append to visible at {freshness.RATE:,} documents/s, p{share * 100:g}"
        row.compare(what, "ms", ours, taken, [verdict])


def _dashboard_queries(alder: Alder) -> dict[str, Callable[[], object]]:
    """Returns a function for each dashboard query, by name."""
    connection = alder.memoising
    [(one,)] = connection.execute(f"SELECT min(_id) FROM {COLLECTION}").fetchall()
    by_id = f"SELECT * FROM {COLLECTION} WHERE _id = ?"
    queries: dict[str, Callable[[], object]] = {
        query: lambda query=query: alder.run_memoised(query) for query in NAMES
    }
    queries["newest"] = lambda: connection.execute(_NEWEST).fetchall()
    queries["by _id"] = lambda: connection.execute(by_id, [one]).fetchall()
    return queries


def _time_idle_queries(alder: Alder, seconds: float) -> dict[str, list[float]]:
    """Times each dashboard query on an idle server, after one warm-up round."""
    for run_query in _dashboard_queries(alder).values():
        run_query()
    end = time.perf_counter() + seconds
    return _time_queries_until(alder, lambda: time.perf_counter() >= end)


def _time_queries_until(alder: Alder, over: Callable[[], bool]) -> dict[str, list[float]]:
    """Cycles through the dashboard queries until ``over()``, and returns their timings."""
    queries = _dashboard_queries(alder)
    runs = figures.repeated(over, list(queries), lambda name: queries[name]())
    return {name: run.samples_s for name, run in runs.items()}
