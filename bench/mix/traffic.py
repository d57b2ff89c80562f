"""The clients of `live-mix`: processes that query, a steady writer, and bulk writers."""

import multiprocessing
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import batched, islice
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final, NamedTuple

from bench.mix.systems import Link
from bench.mix.workload import KEY, RATE, Kind, Query, Workload

TICK_S: Final = 0.1
"""The steady writer sends one batch in this time."""
_BEHIND_TICKS_MAX: Final = 5
_PROBE_EVERY_S: Final = 0.5
_POLL_S: Final = 0.004
_VISIBLE_S_MAX: Final = 120
_BULK_WRITERS: Final = 2


class Sample(NamedTuple):
    """One query. ``error`` is empty if it has succeeded."""

    kind: Kind
    latency_s: float
    error: str


class Readers:
    """Client processes, each of which sends one query after the other."""

    def __init__(self, pipes: Sequence[Connection]) -> None:
        self._pipes = pipes

    def begin(self, clients: int, seconds: float, elapsed_s: float) -> None:
        """Lets some clients run. ``elapsed_s``: how far the stream's event time is."""
        for number, pipe in enumerate(self._pipes):
            pipe.send((seconds if number < clients else 0, elapsed_s))

    def samples(self) -> list[Sample]:
        """Waits for the clients."""
        return [sample for pipe in self._pipes for sample in pipe.recv()]


@contextmanager
def start_readers(connect: Callable[[], Link], workload: Workload, count: int) -> Iterator[Readers]:
    """Starts the processes, and waits until all are connected."""
    context, pipes = multiprocessing.get_context("spawn"), []
    with ExitStack() as stack:
        for number in range(count):
            ours, theirs = context.Pipe()
            process = context.Process(target=_read, args=(connect, workload, number, theirs))
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(process.kill)
            pipes.append(ours)
        (readers := Readers(pipes)).samples()
        yield readers


def _read(connect: Callable[[], Link], workload: Workload, number: int, pipe: Connection) -> None:
    link, rng = connect(), random.Random(f"{workload.seed}/{number}")
    link.query(workload.draw_query(rng, 0))
    samples: list[Sample] = []
    while True:
        pipe.send(samples)
        seconds, elapsed_s = pipe.recv()
        samples, begun_s = [], time.perf_counter()
        while (since_s := time.perf_counter() - begun_s) < seconds:
            query, failure = workload.draw_query(rng, elapsed_s + since_s), ""
            sent_s = time.perf_counter()
            try:
                link.query(query)
            except Exception as error:  # noqa: BLE001 - the row reports it
                failure = f"{error!r:.200}"
            samples.append(Sample(query.kind, time.perf_counter() - sent_s, failure))


@dataclass(slots=True)
class Streamed:
    """What a part of the stream has done.

    ``visible_s`` has, for some new orders, the time from when they were due until a query had them.
    """

    events: int = 0
    probes: int = 0
    visible_s: list[float] = field(default_factory=list)


class Stream:
    """Sends the lines of a file at a steady rate, a part at a time."""

    def __init__(self, connect: Callable[[], Link], lines: Iterator[bytes]) -> None:
        self._writer, self._prober, self._lines = connect(), connect(), lines
        self.elapsed_s = 0.0

    def send(self, seconds: float, probes: bool) -> Streamed:
        """Sends the events of so many seconds. A writer that is behind sends larger batches."""
        streamed, ticks, tick = Streamed(), round(seconds / TICK_S), 0
        begun_s, probed_s, probing = time.perf_counter(), 0.0, []
        with ThreadPoolExecutor(1) as prober:
            while tick < ticks:
                due_s = begun_s + tick * TICK_S
                time.sleep(max(0, due_s - time.perf_counter()))
                behind = min(int((time.perf_counter() - due_s) / TICK_S), _BEHIND_TICKS_MAX)
                count = min(1 + behind, ticks - tick)
                batch = [*islice(self._lines, round(count * TICK_S * RATE))]
                self._writer.upsert(batch)
                tick, streamed.events = tick + count, streamed.events + len(batch)
                is_free = not probing or probing[-1].done()
                if probes and is_free and due_s - probed_s >= _PROBE_EVERY_S:
                    probed_s = due_s
                    probing.append(prober.submit(self._probe, batch, due_s, streamed))
        for probe in probing:
            probe.result()
        time.sleep(max(0, begun_s + seconds - time.perf_counter()))
        self.elapsed_s += seconds
        return streamed

    def _probe(self, batch: Sequence[bytes], due_s: float, streamed: Streamed) -> None:
        newest = next(line for line in reversed(batch) if b'"version":0,' in line)
        while time.perf_counter() - due_s < _VISIBLE_S_MAX:
            streamed.probes += 1
            if self._prober.query(Query(Kind.ORDER, [newest[KEY].decode()])):
                streamed.visible_s.append(time.perf_counter() - due_s)
                return
            time.sleep(_POLL_S)
        raise RuntimeError(f"an acknowledged order was not visible after {_VISIBLE_S_MAX} s")


def send_all(connect: Callable[[], Link], path: Path, batch_lines: int) -> None:
    """Sends a file as fast as the system accepts it."""
    lock = threading.Lock()

    def send() -> None:
        link = connect()
        while True:
            with lock:
                batch = next(batches, None)
            if batch is None:
                return
            link.upsert(batch)

    with path.open("rb") as lines, ThreadPoolExecutor(_BULK_WRITERS) as pool:
        batches = batched(lines, batch_lines, strict=False)
        for writer in [pool.submit(send) for _ in range(_BULK_WRITERS)]:
            writer.result()
