"""Many clients: dashboards at the peak throughput, and loads beyond it."""

import itertools
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psutil

from bench import figures
from bench.harness import clients
from bench.harness.alder import MERGED_S, SEAL_ROWS, await_settled
from bench.harness.clients import Outcome
from bench.harness.memory import Peak, tree_rss_bytes
from bench.queries import dashboards
from bench.report import Row, Verdict, at_most
from bench.world import COLLECTION, World

CLIENTS: Final = 16
RSS_GIB_MAX: Final = 1.5
RESPONSE_S_MAX: Final = 1.0
"""In `overload`, a query that takes longer than this counts as failed."""
REFUSED_MS_MAX: Final = 50.0
_PATIENT_S: Final = 60.0
_GROUPINGS: Final = 100_000


def _panels(world: World, row: Row) -> None:
    """Runs the dashboard statements in a closed loop, beginning with empty caches."""
    path = _statements(world)
    seconds = 2 * world.options.clients_s
    pid = world.alder.pid
    before = tree_rss_bytes(psutil.Process(pid), proportional=False) / (1 << 30)
    with Peak(pid) as peak:
        outcome = clients.closed(world.alder.target, path, seconds, CLIENTS, seconds)
    _errors(row, outcome)
    p50, p99 = (figures.percentile(outcome.completed_ms, share) for share in (0.5, 0.99))
    what = f"panels: {CLIENTS} clients"
    row.compare(f"{what}, throughput", "queries/s", outcome.rate)
    row.compare(f"{what}, p99", "ms", p99, {"p50": p50}, [at_most("<= 5 x p50", p99, p50, 5)])
    used = peak.rss_bytes / (1 << 30)
    verdict = Verdict(f"<= {RSS_GIB_MAX} GiB", used / RSS_GIB_MAX, used <= RSS_GIB_MAX)
    row.compare(
        f"{what}, peak memory (RSS)", "GiB", used, {"before the queries": before}, [verdict]
    )
    row.compare(f"{what}, peak memory (PSS)", "GiB", peak.pss_bytes / (1 << 30))
    row.notes.append("RSS counts shared pages in each server process, and PSS counts them once")


def overload(world: World) -> Row:
    """Successful queries per second when the load exceeds the server's capacity."""
    row = Row(
        "overload",
        f"{dashboards.STATEMENTS} dashboard queries at the peak rate, and goodput beyond it",
    )
    literals = itertools.count(0, _GROUPINGS)

    def new_groupings() -> Path:
        made = dashboards.groupings(COLLECTION, next(literals), _GROUPINGS)
        return clients.write(world.scratch / "groupings.jsonl", made)

    await_settled(world.alder.plain, COLLECTION, SEAL_ROWS, MERGED_S)
    _panels(world, row)
    _overload(world, row, "panels", lambda: _statements(world))
    _overload(world, row, "scans", new_groupings)
    row.notes.append("the load generator shares the cores; each peak is measured before its load")
    return row


def _overload(world: World, row: Row, name: str, statements: Callable[[], Path]) -> None:
    seconds, target = world.options.clients_s, world.alder.target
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


def _statements(world: World) -> Path:
    made = dashboards.statements(COLLECTION, world.options.events)
    return clients.write(world.scratch / "dashboards.jsonl", made)


def _errors(row: Row, outcome: Outcome) -> None:
    failed = len(outcome.failed_ms) + len(outcome.refused_ms) + len(outcome.dropped_ms)
    if failed:
        row.errors.append(f"{failed} queries did not complete: {outcome.messages[:1]}")
