"""A part of the row `application`: one producer appends batches while dashboards are refreshed."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Final

from alder.client import Token
from bench import figures
from bench.harness import callers
from bench.harness.alder import Alder
from bench.harness.callers import Caller, Role
from bench.harness.versions import OURS, versions
from bench.queries import dashboards
from bench.report import Row, Verdict, at_most
from bench.world import COLLECTION, World

BATCH: Final = 200
RATE: Final = 4_000
CLIENTS: Final = 4
ROUNDS: Final = 2
BEHIND_MS_MAX: Final = 1_000.0


@dataclass(slots=True)
class _Samples:
    """One version's measurements. The last three have one value for each round."""

    acknowledged_s: list[float] = field(default_factory=list)
    visible_s: list[float] = field(default_factory=list)
    behind_s: list[float] = field(default_factory=list)
    events_per_s: list[float] = field(default_factory=list)
    queries_per_s: list[float] = field(default_factory=list)


def producer_beside_dashboards(world: World, row: Row) -> None:
    """Adds the producer's lines to the row. The versions take turns."""
    world.say("a producer beside dashboards")
    loaded, seconds = world.options.application_events, world.options.application_s
    events = max(round(RATE * seconds / BATCH), 1) * BATCH
    statements = dashboards.statements(COLLECTION, loaded)
    lines = world.events(loaded + ROUNDS * events).read_bytes().splitlines()
    with versions(world) as servers:
        samples = {name: _Samples() for name in servers}
        for alder in servers.values():
            alder.plain.create_collection(COLLECTION)
            _await_visible(alder, alder.plain.append(COLLECTION, lines[:loaded]))
            for sql in statements:
                alder.memoising.execute(sql).fetchall()
        for first in range(loaded, len(lines), events):
            for name, alder in servers.items():
                for one in servers.values():
                    one.await_idle()
                client = Caller(Role.DASHBOARD, alder.target, statements=statements)
                with callers.started([client] * CLIENTS) as running:
                    running.begin(seconds)
                    _produce(alder, lines[first : first + events], samples[name])
                    outcomes = running.outcomes()
                samples[name].queries_per_s.append(sum(one.rate for one in outcomes))
                row.errors += [f"{name}: {error}" for one in outcomes for error in one.errors[:1]]
        for name, alder in servers.items():
            [(count,)] = alder.plain.execute(f"SELECT count(*) FROM {COLLECTION}").fetchall()
            if count != len(lines):
                row.differ(name, "the count of the producer's events", count, len(lines))
    _compare(row, samples)


def _produce(alder: Alder, lines: Sequence[bytes], samples: _Samples) -> None:
    """Appends on a schedule, one call at a time. Another thread times some of them to visible."""

    def time_until_visible(token: Token, sent_s: float) -> None:
        _await_visible(alder, token)
        samples.visible_s.append(time.perf_counter() - sent_s)

    begun_s, probe = time.perf_counter(), None
    with ThreadPoolExecutor(1) as pool:
        for first in range(0, len(lines), BATCH):
            time.sleep(max(begun_s + first / RATE - time.perf_counter(), 0))
            sent_s = time.perf_counter()
            token = alder.plain.append(COLLECTION, lines[first : first + BATCH])
            samples.acknowledged_s.append(time.perf_counter() - sent_s)
            if probe is None or probe.done():
                if probe is not None:
                    probe.result()
                probe = pool.submit(time_until_visible, token, sent_s)
        ended_s = time.perf_counter()
        _await_visible(alder, alder.plain.log_end(COLLECTION))
        samples.behind_s.append(time.perf_counter() - ended_s)
    samples.events_per_s.append(min(len(lines) / (ended_s - begun_s), RATE))


def _await_visible(alder: Alder, token: Token) -> None:
    alder.memoising.execute(f"SELECT 1 FROM {COLLECTION} LIMIT 1", min_positions=token).fetchall()


def _compare(row: Row, samples: dict[str, _Samples]) -> None:
    def medians(figure: str, scale: float) -> tuple[float, dict[str, float]]:
        found = {
            name: figures.median(getattr(one, figure)) * scale for name, one in samples.items()
        }
        return found.pop(OURS), found

    for what, figure, limit in (
        ("acknowledged", "acknowledged_s", 0.4),
        ("visible", "visible_s", 1),
    ):
        ours, others = medians(figure, 1e3)
        verdicts = [at_most(f"<= {limit:g} x", ours, theirs, limit) for theirs in others.values()]
        row.compare(f"producer: append to {what}, p50", "ms", ours, others, verdicts)
    others = {name: max(one.behind_s) * 1e3 for name, one in samples.items()}
    ours = others.pop(OURS)
    verdict = Verdict(f"<= {BEHIND_MS_MAX:,g} ms", ours / BEHIND_MS_MAX, ours <= BEHIND_MS_MAX)
    row.compare("producer: indexing lag at the end", "ms", ours, others, [verdict])
    ours, others = medians("events_per_s", 1)
    verdict = Verdict(f">= 0.95 x {RATE:,}", ours / RATE, ours >= 0.95 * RATE)
    row.compare("producer: achieved rate", "events/s", ours, others, [verdict])
    row.compare("producer: dashboard queries beside it", "/s", *medians("queries_per_s", 1))
    row.notes.append(
        f"the producer appends {BATCH} JSONBench events at a time, beside {CLIENTS} clients with "
        "the panels of `overload`; every version is called through this checkout's client"
    )
