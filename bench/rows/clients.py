"""Query overhead, many clients, overload, authentication and memory."""

import itertools
import shutil
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import psutil

from bench import figures
from bench.harness import clients, echo
from bench.harness.alder import AUTH, MERGED_S, SEAL_ROWS, Alder, await_settled
from bench.harness.clients import Outcome
from bench.harness.memory import Peak, tree_rss_bytes
from bench.harness.versions import OTHER, OURS, versions
from bench.queries import aggregations, dashboards
from bench.report import Row, Verdict, at_least, at_most
from bench.world import COLLECTION, World

CLIENTS: Final = 16
RSS_GIB_MAX: Final = 1.5
RESPONSE_S_MAX: Final = 1.0
"""In `overload`, a query that takes longer than this counts as failed."""
REFUSED_MS_MAX: Final = 50.0
_PATIENT_S: Final = 60.0
_GROUPINGS: Final = 100_000
_CALLS: Final = 1000
_WITHOUT: Final = "without auth"
_TURNS: Final = 4


def overhead(world: World) -> Row:
    """A query with a cached plan that reads no data, compared with a gRPC echo."""
    row = Row("query-overhead", "a query that touches no data, cached plan")
    plain = world.alder.plain
    with echo.echo() as call:
        systems: dict[str, Callable[[int], object]] = {
            "alder": lambda _: plain.execute("SELECT 1").fetchall(),
            "with a parameter": lambda number: plain.execute("SELECT ? + 1", [number]).fetchall(),
            "gRPC echo": lambda _: call(echo.REQUEST),
        }
        budget_s = world.options.budget_s
        runs = figures.interleaved(systems, range(_CALLS), budget_s, warm_up=True)
    p50 = {name: run.p50_ms for name, run in runs.items()}
    p99 = {name: figures.percentile(run.samples_s, 0.99) * 1e3 for name, run in runs.items()}
    ours = p50.pop("alder")
    row.compare("p50", "ms", ours, p50, [at_most("<= 2 x echo", ours, p50["gRPC echo"], 2)])
    row.compare("p99", "ms", p99.pop("alder"), p99)
    if set(map(str, runs["alder"].results)) != {"[(1,)]"}:
        row.differ("alder", "SELECT 1", runs["alder"].results[0], [(1,)])
    return row


def panels(world: World) -> Row:
    """16 clients run 200 different statements in a closed loop."""
    row = Row("dashboards", f"{dashboards.STATEMENTS} dashboard queries from {CLIENTS} clients")
    path = _statements(world)
    seconds = world.options.clients_s
    pid = world.alder.pid
    before = tree_rss_bytes(psutil.Process(pid), proportional=False) / (1 << 30)
    with Peak(pid) as peak:
        outcome = clients.closed(world.alder.target, path, seconds, CLIENTS, seconds)
    _errors(row, outcome)
    p50, p99 = (figures.percentile(outcome.completed_ms, share) for share in (0.5, 0.99))
    row.compare("throughput", "queries/s", outcome.rate)
    row.compare("p50", "ms", p50)
    row.compare("p99", "ms", p99, {"p50": p50}, [at_most("<= 5 x p50", p99, p50, 5)])
    used = peak.rss_bytes / (1 << 30)
    verdict = Verdict(f"<= {RSS_GIB_MAX} GiB", used / RSS_GIB_MAX, used <= RSS_GIB_MAX)
    row.compare("peak memory", "GiB", used, {"before the queries": before}, [verdict])
    row.notes.append("memory is the RSS of all server processes; shared pages count in each one")
    return row


def overload(world: World) -> Row:
    """Successful queries per second when the load exceeds the server's capacity."""
    row = Row("overload", "goodput beyond the sustainable rate, open loop")
    literals = itertools.count(0, _GROUPINGS)

    def new_groupings() -> Path:
        made = dashboards.groupings(COLLECTION, next(literals), _GROUPINGS)
        return clients.write(world.scratch / "groupings.jsonl", made)

    await_settled(world.alder.plain, COLLECTION, SEAL_ROWS, MERGED_S)
    _overload(world, row, "panels", lambda: _statements(world))
    _overload(world, row, "scans", new_groupings)
    row.notes.append("the load generator shares the cores; each peak is measured before its load")
    return row


def _overload(world: World, row: Row, name: str, statements: Callable[[], Path]) -> None:
    seconds, target = world.options.clients_s / 3, world.alder.target
    # With cold caches the peak would be too low, and the shares too good.
    clients.closed(target, statements(), seconds, CLIENTS, _PATIENT_S)
    alone = clients.closed(target, statements(), seconds / 4, 1, _PATIENT_S)
    row.compare(f"{name}: one client, p50", "ms", figures.percentile(alone.completed_ms, 0.5))
    for factor, share in ((1, None), (2, 0.95), (4, 0.9)):
        peak = clients.closed(target, statements(), seconds, CLIENTS, _PATIENT_S)
        _errors(row, peak)
        rate, load = peak.rate * factor, f"{name} at {factor} x load"
        outcome = clients.paced(target, statements(), seconds, rate, RESPONSE_S_MAX)
        world.say(
            f"{rate:,.0f}/s: {outcome.rate:,.0f} completed, {len(outcome.refused_ms)} refused, "
            f"{len(outcome.dropped_ms)} dropped, {len(outcome.failed_ms)} failed"
        )
        reached = outcome.rate / peak.rate
        verdict = (
            Verdict("reported", reached, None)
            if share is None
            else Verdict(f">= {share:.0%} of peak", reached, reached >= share)
        )
        row.compare(f"{load}: done in {RESPONSE_S_MAX:g} s", "queries/s", outcome.rate,
                    {"peak": peak.rate}, [verdict])  # fmt: skip
        if turned_away := [*outcome.refused_ms, *outcome.dropped_ms]:
            slowest = figures.percentile(turned_away, 0.99)
            quick = Verdict(
                f"< {REFUSED_MS_MAX:g} ms", slowest / REFUSED_MS_MAX, slowest < REFUSED_MS_MAX
            )
            row.compare(f"{load}: refused or dropped, p99", "ms", slowest, {}, [quick])
        others = {
            "refused": outcome.refused_ms,
            "dropped by gRPC": outcome.dropped_ms,
            "timed out or failed": outcome.failed_ms,
        }
        for what, calls in others.items():
            row.compare(f"{load}: {what}", "", len(calls))


def shared_memory(world: World) -> Row:
    """The server's peak memory, counting pages that its processes share only once.

    With ``--beside``, it also compares the throughput of both versions on the workloads of
    `dashboards` and `overload`.
    """
    events = world.options.events
    row = Row(
        "dashboard-memory",
        f"peak memory: load {events:,} events, then dashboards from {CLIENTS} clients",
    )
    path, seconds = _statements(world), world.options.clients_s / 3
    with versions(world) as servers:
        memory = {}
        for name, alder in servers.items():
            with Peak(alder.pid) as peak:
                alder.load_file(world.file, events, COLLECTION)
                _errors(row, clients.closed(alder.target, path, seconds, CLIENTS, _PATIENT_S))
            memory[name] = peak.pss_bytes / 1e9
        ours = memory.pop(OURS)
        verdicts = [at_most("<= 1.3 x", ours, memory[OTHER], 1.3)] if memory else []
        row.compare("all server processes (PSS)", "GB", ours, memory, verdicts)
        if OTHER in servers:
            _compare_throughput(row, servers, path, seconds)
    row.notes.append(
        "PSS counts shared pages once; `load-memory` and `dashboards` count them in each process"
    )
    return row


def _compare_throughput(row: Row, servers: Mapping[str, Alder], path: Path, seconds: float) -> None:
    rates = dict.fromkeys(servers, 0.0)
    for name, alder in [*servers.items()] * 3:
        outcome = clients.closed(alder.target, path, seconds, CLIENTS, _PATIENT_S)
        _errors(row, outcome)
        rates[name] += outcome.rate / 3
    for factor, least in ((2, 0.9), (4, 0.8)):
        shares = {}
        for name, alder in servers.items():
            outcome = clients.paced(
                alder.target, path, seconds, rates[name] * factor, RESPONSE_S_MAX
            )
            shares[name] = outcome.rate / rates[name]
        ours = shares.pop(OURS)
        verdict = Verdict(f">= {least:g}", ours, ours >= least)
        row.compare(f"share of peak throughput at {factor} x load", "", ours, shares, [verdict])
    ours = rates.pop(OURS)
    verdicts = [at_least(">= 1.3 x", ours, rates[OTHER], 1.3)]
    row.compare("throughput", "queries/s", ours, rates, verdicts)


def authenticated(world: World) -> Row:
    """Aggregations and dashboards, alternating between servers with and without authentication."""
    row = Row(
        "authentication",
        "the workloads of `aggregations-warm` and `dashboards` with authentication",
    )
    world.release_all()
    folder = world.scratch / "auth"
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        servers = {}
        for name, arguments in ((OURS, [AUTH]), (_WITHOUT, [])):
            alder = servers[name] = world.new_alder(folder / str(len(servers)), *arguments)
            stack.callback(alder.stop)
            alder.load_file(world.file, world.options.events, COLLECTION)
        # Wait, or only the server that was loaded first would have merged its segments.
        await_settled(alder.plain, COLLECTION, SEAL_ROWS, MERGED_S)
        measures = _interleaved_queries(world, row, servers) | _interleaved_panels(
            world, row, servers
        )
    for what, found in measures.items():
        ours = found.pop(OURS)
        row.compare(what, "ms", ours, found, [at_most("<= 1.1 x", ours, found[_WITHOUT], 1.1)])
    return row


def _interleaved_queries(
    world: World, row: Row, servers: Mapping[str, Alder]
) -> dict[str, dict[str, float]]:
    systems = {name: alder.run_query for name, alder in servers.items()}
    taken_ms: dict[str, list[float]] = {name: [] for name in servers}
    for query in aggregations.NAMES:
        tasks = [query] * world.options.runs * _TURNS
        runs = figures.interleaved(systems, tasks, world.options.budget_s, warm_up=True)
        for name, run in runs.items():
            taken_ms[name].append(run.p50_ms)
        result, expected = runs[OURS].results[0], runs[_WITHOUT].results[0]
        if not aggregations.same(result, expected):
            row.differ(OURS, query, result, expected)
    means = {name: figures.geometric_mean(found) for name, found in taken_ms.items()}
    return {"aggregations, geometric mean": means}


def _interleaved_panels(
    world: World, row: Row, servers: Mapping[str, Alder]
) -> dict[str, dict[str, float]]:
    path, seconds = _statements(world), world.options.clients_s / _TURNS / 2
    completed_ms: dict[str, list[float]] = {name: [] for name in servers}
    used_ms = dict.fromkeys(servers, 0.0)
    for turn in range(_TURNS + 1):  # The first round is a warm-up.
        for name in sorted(servers, reverse=bool(turn % 2)):
            alder = servers[name]
            before_s = alder.processor_s()
            outcome = clients.closed(alder.target, path, seconds, CLIENTS, _PATIENT_S, alder.token)
            _errors(row, outcome)
            if turn:
                completed_ms[name] += outcome.completed_ms
                used_ms[name] += (alder.processor_s() - before_s) * 1e3
    results = completed_ms.items()
    return {
        "dashboards, mean": {name: sum(found) / len(found) for name, found in results},
        "dashboards, CPU time per query": {
            name: used_ms[name] / len(found) for name, found in results
        },
    }


def _statements(world: World) -> Path:
    made = dashboards.statements(COLLECTION, world.options.events)
    return clients.write(world.scratch / "dashboards.jsonl", made)


def _errors(row: Row, outcome: Outcome) -> None:
    failed = len(outcome.failed_ms) + len(outcome.refused_ms) + len(outcome.dropped_ms)
    if failed:
        row.errors.append(f"{failed} queries did not complete: {outcome.messages[:1]}")
