"""Takes one system through the phases of `live-mix`.

The history is loaded. Then the stream runs beside many clients, beside one, and alone. All results
are checked, and a burst of upserts ends the run.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import orjson
import psutil

from bench.harness.alder import processor_s
from bench.harness.memory import Peak, tree_rss_bytes
from bench.mix.systems import System
from bench.mix.traffic import Readers, Sample, Stream, Streamed, send_all, start_readers
from bench.mix.workload import RATE, Files, Kind, Query, Rows, Workload

CLIENTS: Final = 8
_LOAD_LINES: Final = 50_000
_BURST_LINES: Final = 10_000
_BURST_SHARE: Final = 2
_POLL_S: Final = 0.1
_MEMORY_EVERY_S: Final = 0.5
_VISIBLE_S_MAX: Final = 900
_SETTLED_S_MAX: Final = 60
_IDLE_CORES: Final = 0.15


class Inputs(NamedTuple):
    """What every system gets. The many clients run for ``steps`` times ``step_s`` seconds."""

    workload: Workload
    files: Files
    expected: Sequence[tuple[Query, Rows]]
    steps: int
    step_s: float

    @classmethod
    def generate(cls, workload: Workload, folder: Path, steps: int, step_s: float) -> Inputs:
        """Writes the files, and computes the expected results."""
        stream_s = (steps + 3) * step_s
        files = workload.write_files(
            folder, round(stream_s * RATE), workload.orders // _BURST_SHARE
        )
        return cls(workload, files, [*workload.expected(files, stream_s)], steps, step_s)


class Step(NamedTuple):
    """Some seconds of traffic. Memory and segments are those at its end."""

    samples: Sequence[Sample]
    streamed: Streamed
    seconds: float
    cpu_s: float
    memory_bytes: int
    segments: int


@dataclass(slots=True)
class Measured:
    """One run of one system. ``wrong`` has the queries with other results than DuckDB's."""

    note: str
    load_rate: float = 0
    burst_rate: float = 0
    peak_bytes: int = 0
    burst_peak_bytes: int = 0
    many: list[Step] = field(default_factory=list)
    one: list[Step] = field(default_factory=list)
    none: list[Step] = field(default_factory=list)
    wrong: list[tuple[Query, Rows, Rows]] = field(default_factory=list)


def measure(system: System, inputs: Inputs) -> Measured:
    """Runs all phases."""
    workload, files, measured = inputs.workload, inputs.files, Measured(system.note)
    with ExitStack() as stack:
        peaks = [stack.enter_context(Peak(pid, _MEMORY_EVERY_S)) for pid in system.pids]
        measured.load_rate = workload.orders / _load(system, files.history, workload.orders)
        _await_idle(system)
        readers = stack.enter_context(start_readers(system.connect, workload, CLIENTS))
        stream = Stream(system.connect, stack.enter_context(files.stream.open("rb")))
        _, *measured.many = (
            _stream_step(system, readers, stream, CLIENTS, inputs.step_s)
            for _ in range(1 + inputs.steps)
        )
        measured.one = [_stream_step(system, readers, stream, 1, inputs.step_s)]
        measured.none = [_stream_step(system, readers, stream, 0, inputs.step_s)]
        expected = {query.kind: rows for query, rows in inputs.expected}
        _await_result(system, Query(Kind.TOTALS), expected[Kind.TOTALS])
        link = system.connect()
        for query, rows in inputs.expected:
            if (returned := _parse_nested(link.query(query))) != rows:
                measured.wrong.append((query, returned, rows))
        measured.peak_bytes = sum(peak.pss_bytes for peak in peaks)
        burst = files.burst.read_bytes()
        events, orders = burst.count(b"\n"), burst.count(b'"version":0,')
        begun_s = time.perf_counter()
        send_all(system.connect, files.burst, _BURST_LINES)
        _await_result(system, Query(Kind.COUNT), [[expected[Kind.COUNT][0][0] + orders]])
        measured.burst_rate = events / (time.perf_counter() - begun_s)
        measured.burst_peak_bytes = sum(peak.pss_bytes for peak in peaks)
    return measured


def measure_at_rest(system: System, inputs: Inputs) -> Step:
    """Loads only the newest version of each order, and runs the clients without a stream."""
    orders = next(rows[0][0] for query, rows in inputs.expected if query.kind is Kind.COUNT)
    _load(system, inputs.files.final, orders)
    _await_idle(system)
    with start_readers(system.connect, inputs.workload, CLIENTS) as readers:
        for _ in range(2):  # The first step warms the caches.
            begun_s, cpu_s = time.perf_counter(), _processor_s(system)
            readers.begin(CLIENTS, inputs.step_s, (inputs.steps + 3) * inputs.step_s)
            step = _finish_step(system, readers, Streamed(), begun_s, cpu_s)
    return step


def _load(system: System, path: Path, orders: int) -> float:
    begun_s = time.perf_counter()
    send_all(system.connect, path, _LOAD_LINES)
    system.after_load()
    _await_result(system, Query(Kind.COUNT), [[orders]])
    return time.perf_counter() - begun_s


def _stream_step(
    system: System, readers: Readers, stream: Stream, clients: int, seconds: float
) -> Step:
    begun_s, cpu_s = time.perf_counter(), _processor_s(system)
    readers.begin(clients, seconds, stream.elapsed_s)
    return _finish_step(system, readers, stream.send(seconds, clients > 0), begun_s, cpu_s)


def _finish_step(
    system: System, readers: Readers, streamed: Streamed, begun_s: float, cpu_s: float
) -> Step:
    samples = readers.samples()
    seconds, cpu_s = time.perf_counter() - begun_s, _processor_s(system) - cpu_s
    return Step(samples, streamed, seconds, cpu_s, _memory_bytes(system), system.segments())


def _await_result(system: System, query: Query, expected: Rows) -> None:
    link, deadline_s = system.connect(), time.monotonic() + _VISIBLE_S_MAX
    while (rows := link.query(query)) != expected:
        if time.monotonic() > deadline_s:
            raise RuntimeError(f"the {query.kind} of the orders: {rows}, expected {expected}")
        time.sleep(_POLL_S)


def _await_idle(system: System) -> None:
    """Lets the merges after a load end."""
    for _ in range(_SETTLED_S_MAX):
        before_s = _processor_s(system)
        time.sleep(1)
        if _processor_s(system) - before_s < _IDLE_CORES:
            return


def _parse_nested(rows: Rows) -> Rows:
    return [
        [orjson.loads(cell) if str(cell)[0] == "[" and type(cell) is str else cell for cell in row]
        for row in rows
    ]


def _processor_s(system: System) -> float:
    return sum(map(processor_s, system.pids))


def _memory_bytes(system: System) -> int:
    return sum(tree_rss_bytes(psutil.Process(pid), proportional=True) for pid in system.pids)
