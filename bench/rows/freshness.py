"""The latency from append to visible at a fixed rate, and the highest sustainable rate."""

import shutil
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from bench import figures
from bench.generators import rockbench
from bench.harness.alder import Alder
from bench.harness.pace import TICK_S, paced
from bench.peers.base import Stream
from bench.peers.kinds import KINDS
from bench.report import Row, Verdict, at_most
from bench.world import World

RATE: Final = 2_000
P99_S_MAX: Final = 1.0
RATE_MAX: Final = 256_000
WARM_S: Final = 2.0
BODIES: Final = 20_000
_BISECTIONS: Final = 2
_COLLECTION: Final = "rockbench"


@dataclass(slots=True)
class Target:
    """A system that receives batches, and the number of documents sent to it."""

    append: Callable[[Sequence[bytes]], None]
    appended: Callable[[], int]
    sent: int = 0


def freshness(world: World) -> Row:
    """Each system's p50 and p99 at 2,000 documents/s, and then its highest rate."""
    options = world.options
    row = Row("freshness", f"append to visible, RockBench documents, at a steady {RATE:,}/s")
    bodies = rockbench.bodies(BODIES)
    latencies: dict[str, list[float]] = {}
    rates: dict[str, float] = {}
    alder = world.new_alder(world.scratch / "stream-alder")
    try:
        ours = target_of(alder)
        latencies["alder"] = run(ours, bodies, RATE, options.stream_s)
        world.say(f"alder: {_summary(latencies['alder'])}")
        rates["alder"] = _highest(world, "alder", ours, bodies)
        _check(row, "alder", ours)
    finally:
        alder.stop()
    for name in KINDS:
        with_peer = _peer(world, row, name, bodies, latencies)
        if with_peer is not None:
            rates[name] = with_peer
    _compare(row, latencies, rates)
    return row


def _peer(
    world: World,
    row: Row,
    name: str,
    bodies: Sequence[bytes],
    latencies: dict[str, list[float]],
) -> float | None:
    """Records a peer's latencies. Returns its highest rate if it indexes every field."""
    folder = world.scratch / f"stream-{name.replace(' ', '-')}"
    peer = world.fresh_peer(name, folder)
    if not isinstance(peer, Stream):
        if peer is not None:
            peer.close()
        return None
    target = Target(peer.append, peer.appended)
    rate = None
    try:
        latencies[name] = run(target, bodies, RATE, world.options.peer_stream_s)
        world.say(f"{name}: {_summary(latencies[name])}")
        if peer.indexes_every_field:
            rate = _highest(world, name, target, bodies)
        _check(row, name, target)
    finally:
        peer.close()
        shutil.rmtree(folder, ignore_errors=True)
    return rate


def target_of(alder: Alder) -> Target:
    """Creates a collection for the stream, and returns the server as a Target."""
    alder.plain.create_collection(_COLLECTION)
    return Target(lambda documents: _append(alder, documents), lambda: _appended(alder))


def _append(alder: Alder, documents: Sequence[bytes]) -> None:
    """Appends the documents, then runs a query that waits for their position token."""
    token = alder.memoising.append(_COLLECTION, documents)
    sql = f"SELECT 1 FROM {_COLLECTION} LIMIT 1"
    alder.memoising.execute(sql, min_positions=token).fetchall()


def _appended(alder: Alder) -> int:
    return alder.plain.execute(f"SELECT count(*) FROM {_COLLECTION}").fetchall()[0][0]


def run(target: Target, bodies: Sequence[bytes], rate: float, seconds: float) -> list[float]:
    """Streams at ``rate`` after a short warm-up, and returns the latencies in seconds."""

    def made(first: int, count: int) -> Sequence[bytes]:
        return rockbench.stamped(bodies, begun + first, count, time.time_ns() // 1000)

    for duration in (min(WARM_S, seconds / 4), seconds):
        begun = target.sent
        latencies, sent = paced(target.append, made, rate, duration)
        target.sent += sent
    return latencies


def _highest(world: World, name: str, target: Target, bodies: Sequence[bytes]) -> float:
    """Finds the highest rate with a p99 below one second, by doubling and then bisecting.

    Returns 0 if even the first rate is too high.
    """
    good, bad, rate = 0.0, None, float(RATE)
    bisections = 0
    while rate <= RATE_MAX and bisections <= _BISECTIONS:
        latencies = run(target, bodies, rate, world.options.step_s)
        p99_s = figures.percentile(latencies, 0.99)
        world.say(f"{name}: {rate:,.0f}/s, {_summary(latencies)}")
        if p99_s < P99_S_MAX:
            good = rate
        else:
            bad = rate
            if not good:
                break
        rate = rate * 2 if bad is None else (good + bad) / 2
        bisections += bad is not None
    return good


def _check(row: Row, name: str, target: Target) -> None:
    found = target.appended()
    if found != target.sent:
        row.differ(name, "the count of documents sent", found, target.sent)


def _compare(row: Row, latencies: dict[str, list[float]], rates: dict[str, float]) -> None:
    indexers = {name for name, kind in KINDS.items() if kind.indexes_every_field}
    for share, limit_ms in ((0.5, 30.0), (0.99, 100.0)):
        taken = {name: figures.percentile(run, share) * 1e3 for name, run in latencies.items()}
        ours = taken.pop("alder")
        best = min(taken.values(), default=None)
        best_indexer = min((taken[name] for name in indexers & taken.keys()), default=None)
        verdicts = [
            Verdict(f"<= {limit_ms:g} ms", ours / limit_ms, ours <= limit_ms),
            at_most("<= 0.5 x best peer", ours, best, 0.5),
            at_most("<= 0.5 x best peer that indexes every field", ours, best_indexer, 0.5),
        ]
        row.compare(f"p{share * 100:g}", "ms", ours, taken, verdicts)
    ours = rates.pop("alder")
    best_rate = max(rates.values(), default=0.0)
    reported = [Verdict("reported", ours / best_rate, None)] if best_rate else []
    row.compare("highest rate with p99 < 1 s", "documents/s", ours, rates, reported)
    row.notes += [
        f"one batch every {TICK_S * 1e3:g} ms; latency runs from its scheduled time until visible",
        "Alder: an append, then a query that waits for its position token; peers: the write "
        "returns when a query sees it (opensearch with refresh=true)",
    ]


def _summary(latencies: Sequence[float]) -> str:
    p50, p99 = (figures.percentile(latencies, share) * 1e3 for share in (0.5, 0.99))
    return f"p50 {p50:.1f} ms, p99 {p99:.1f} ms"
