"""Runs the systems of `live-mix` in turn, and compares their figures."""

import shlex
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from statistics import fmean
from typing import Final

from bench.figures import median, percentile
from bench.harness.alder import Alder
from bench.harness.versions import OTHER, OURS
from bench.mix.clickhouse import run_clickhouse
from bench.mix.measure import CLIENTS, Inputs, Measured, Step, measure, measure_at_rest
from bench.mix.mongodb import run_mongodb
from bench.mix.pinot import run_pinot
from bench.mix.systems import Starter, System, run_alder
from bench.mix.workload import MEASURED, RATE, Kind, Workload
from bench.peers.base import MissingError
from bench.report import Row, Verdict, at_least, at_most
from bench.world import World

_CLICKHOUSE: Final = "chdb"
_RIVALS: Final = (_CLICKHOUSE, "pinot")
_PEERS: Final[Mapping[str, Starter]] = {
    _CLICKHOUSE: run_clickhouse,
    "pinot": run_pinot,
    "mongodb": run_mongodb,
}
_LEVEL_STEPS_MIN: Final = 8
Runs = Sequence[Measured]
Judge = Callable[[float, Mapping[str, float]], Iterable[Verdict | None]]
"""Compares Alder's figure with those of the other systems."""


def live_mix(world: World) -> Row:
    """An application's queries beside a stream of upserts."""
    options = world.options
    workload = Workload.of(options.mix_seed, options.mix_orders)
    row = Row(
        "live-mix",
        f"six kinds of query beside {RATE:,} upserts/s, on {workload.orders:,} orders of "
        f"{workload.shops:,} tenants",
    )
    inputs = Inputs.generate(workload, world.files, options.mix_steps, options.mix_step_s)
    starters, runs, at_rest = _starters(world), dict[str, list[Measured]](), []
    for _ in range(options.mix_rounds):
        for name, starter in starters.items():
            try:
                if name not in world.missing:
                    with _running(world, name, starter) as system:
                        runs.setdefault(name, []).append(measure(system, inputs))
            except MissingError as error:
                world.missing[name] = str(error)
        with _running(world, f"{OURS} at rest", starters[OURS]) as system:
            at_rest.append(measure_at_rest(system, inputs))
    _report_failures(row, runs)
    _compare(row, runs, at_rest)
    if options.mix_steps >= _LEVEL_STEPS_MIN:
        _report_course(row, runs)
    row.notes += [
        f"seed {workload.seed}: {workload.update_share:.0%} of the events are updates; "
        f"{len(inputs.expected)} results of each system are compared with DuckDB's",
        *(f"{name}: {own[0].note}" for name, own in runs.items()),
        *(f"{name} did not run: {world.missing[name]}" for name in _PEERS if name not in runs),
    ]
    return row


def _starters(world: World) -> dict[str, Starter]:
    arguments = shlex.split(world.options.serve_arguments)
    starters = {OURS: partial(run_alder, lambda folder: world.new_alder(folder, *arguments))}
    if world.beside:
        starters[OTHER] = partial(run_alder, lambda folder: Alder(folder, world.beside, arguments))
    return {**starters, **_PEERS}


@contextmanager
def _running(world: World, name: str, starter: Starter) -> Iterator[System]:
    (folder := world.scratch / "mix").mkdir()
    try:
        with starter(folder) as system:
            world.say(name)
            yield system
    finally:
        shutil.rmtree(folder)


def _report_failures(row: Row, runs: Mapping[str, Runs]) -> None:
    for name, own in runs.items():
        for query, returned, expected in (wrong for run in own for wrong in run.wrong[:3]):
            row.differ(name, f"{query.kind} for {query.values}", returned, expected)
        steps = [step for run in own for step in (*run.many, *run.one)]
        if errors := [sample.error for step in steps for sample in step.samples if sample.error]:
            row.errors.append(f"{name}: {len(errors)} queries failed: {errors[0]}")


def _compare(row: Row, runs: Mapping[str, Runs], at_rest: Sequence[Step]) -> None:
    def add(what: str, unit: str, figure: Callable[[Runs], float], *judges: Judge) -> None:
        others = {name: figure(own) for name, own in runs.items()}
        ours = others.pop(OURS)
        verdicts = [verdict for judge in judges for verdict in judge(ours, others)]
        row.compare(what, unit, ours, others, verdicts)

    many = f"{CLIENTS} clients"
    add(f"{many}: queries", "/s", lambda own: _query_rate(_many(own)), _more_than_clickhouse(3, 6))
    for kind in MEASURED:
        add(f"{many}: {kind}, p50", "ms", _latency_of(_many, kind, 0.5), _beats_rivals)
        add(f"{many}: {kind}, p99", "ms", _latency_of(_many, kind, 0.99))
    for kind in MEASURED:
        add(f"one client: {kind}, p50", "ms", _latency_of(_one, kind, 0.5), _beats_rivals)
    add(f"{many}: upserts", "/s", lambda own: _event_rate(_many(own)))
    add(f"{many}: due to visible, p50", "ms", partial(_visible_ms, share=0.5))
    add(f"{many}: due to visible, p99", "ms", partial(_visible_ms, share=0.99))
    add("CPU per event", "µs", lambda own: _event_cpu_s(own) * 1e6)
    rest_ms = _query_cpu_ms(at_rest, 0)
    add(
        f"{many}: CPU per query",
        "ms",
        lambda own: _query_cpu_ms(_many(own), _event_cpu_s(own)),
        lambda ours, _: _with_goal(at_most, "<=", "the same rows at rest", ours, rest_ms, 1.3, 1.1),
    )
    row.compare("the same rows at rest: CPU per query", "ms", rest_ms)
    add("load of the history", "/s", lambda own: fmean(run.load_rate for run in own))
    add(
        "a burst of upserts",
        "/s",
        lambda own: fmean(run.burst_rate for run in own),
        _more_than_clickhouse(0.7, 1),
    )
    add(
        "peak memory (PSS)",
        "MB",
        lambda own: max(run.peak_bytes for run in own) / 1e6,
        lambda ours, others: _with_goal(
            at_most, "<=", _CLICKHOUSE, ours, others.get(_CLICKHOUSE), 1.8, 1
        ),
    )
    add("the same with the burst", "MB", lambda own: max(run.burst_peak_bytes for run in own) / 1e6)


def _report_course(row: Row, runs: Mapping[str, Runs]) -> None:
    """Shows whether a long run levels off."""
    figures: Mapping[tuple[str, str], Callable[[Sequence[Step]], float]] = {
        ("memory (PSS)", "MB"): lambda steps: max(step.memory_bytes for step in steps) / 1e6,
        ("segments", ""): lambda steps: fmean(step.segments for step in steps),
        ("any query, p50", "ms"): lambda steps: _latency_ms(steps, 0.5),
        ("any query, p99", "ms"): lambda steps: _latency_ms(steps, 0.99),
    }
    size = len(runs[OURS][0].many) // 4
    for (what, unit), figure in figures.items():
        for quarter in range(4):
            part = slice(quarter * size, (quarter + 1) * size)
            others = {name: figure(own[0].many[part]) for name, own in runs.items()}
            row.compare(f"quarter {quarter + 1}: {what}", unit, others.pop(OURS), others)


def _with_goal(
    compare: Callable[[str, float, float | None, float], Verdict | None],
    sign: str,
    name: str,
    ours: float,
    theirs: float | None,
    *limits: float,
) -> list[Verdict | None]:
    return [
        compare(f"{prefix}{sign} {limit:g} x {name}", ours, theirs, limit)
        for prefix, limit in zip(("", "goal: "), limits, strict=True)
    ]


def _more_than_clickhouse(*limits: float) -> Judge:
    return lambda ours, others: _with_goal(
        at_least, ">=", _CLICKHOUSE, ours, others.get(_CLICKHOUSE), *limits
    )


def _beats_rivals(ours: float, others: Mapping[str, float]) -> list[Verdict | None]:
    best = min(others.keys() & _RIVALS, key=others.__getitem__, default=_CLICKHOUSE)
    return _with_goal(at_most, "<=", best, ours, others.get(best), 0.7, 0.3)


def _many(runs: Runs) -> list[Step]:
    return [step for run in runs for step in run.many]


def _one(runs: Runs) -> list[Step]:
    return [step for run in runs for step in run.one]


def _query_rate(steps: Sequence[Step]) -> float:
    answered = sum(not sample.error for step in steps for sample in step.samples)
    return answered / sum(step.seconds for step in steps)


def _event_rate(steps: Sequence[Step]) -> float:
    return sum(step.streamed.events for step in steps) / sum(step.seconds for step in steps)


def _latency_ms(steps: Sequence[Step], share: float, kind: Kind | None = None) -> float:
    samples = (sample for step in steps for sample in step.samples)
    latencies_s = [sample.latency_s for sample in samples if kind in (None, sample.kind)]
    return percentile(latencies_s or [float("nan")], share) * 1e3


def _latency_of(
    phase: Callable[[Runs], Sequence[Step]], kind: Kind, share: float
) -> Callable[[Runs], float]:
    return lambda runs: _latency_ms(phase(runs), share, kind)


def _visible_ms(runs: Runs, share: float) -> float:
    return percentile([one for step in _many(runs) for one in step.streamed.visible_s], share) * 1e3


def _event_cpu_s(runs: Runs) -> float:
    return median([step.cpu_s / step.streamed.events for run in runs for step in run.none])


def _query_cpu_ms(steps: Sequence[Step], event_cpu_s: float) -> float:
    """The server's CPU time beyond what the stream alone needs."""
    cpu_s = sum(step.cpu_s - step.streamed.events * event_cpu_s for step in steps)
    return cpu_s / sum(len(step.samples) + step.streamed.probes for step in steps) * 1e3
