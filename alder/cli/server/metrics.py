"""Metrics for Prometheus: latencies, the progress of tailers, Python and the process.

The values are collected only when Prometheus asks for them. They come from the same source as the
output of ``alder status``, so both always agree. The same port answers probes.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from itertools import groupby
from typing import Final
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from prometheus_client import (
    GC_COLLECTOR,
    PLATFORM_COLLECTOR,
    PROCESS_COLLECTOR,
    CollectorRegistry,
    make_wsgi_app,
    start_http_server,
)
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from alder.contract.health import Keeper
from alder.contract.interfaces import TailerClient
from alder.contract.lag import US_PER_S
from alder.contract.source_state import State, state_of
from alder.errors import AlderError
from alder.runtime.latency import BOUNDS_S, LATENCIES, PROCESSES_MAX, Timed, shared_cells
from alder.runtime.metrics import ACTIVE_QUERIES, Sample, Shared
from alder.v1 import tailer_pb2

SCRAPE_S_MAX: Final = 5.0
SHARE_EVERY_S: Final = 1.0
PIDS: Final = shared_cells(PROCESSES_MAX)
_LABELS: Final = ("collection", "source", "partition")
Probes = Mapping[str, Callable[[], Coroutine[None, None, list[str]]]]
"""By their paths. Each returns why it fails; nothing if it does not."""


async def serve_metrics(
    stack: AsyncExitStack,
    host: str,
    port: int,
    tailers: Sequence[TailerClient],
    keepers: Sequence[Keeper] = (),
    probes: Probes | None = None,
    token_file: str | None = None,
) -> None:
    """Serves HTTP on a port until the stack ends; nothing for port 0. Raises OSError."""
    if not port:
        return
    registry = CollectorRegistry()
    registry.register(TailerMetrics(tailers, asyncio.get_running_loop()))
    registry.register(ProblemMetrics(keepers, asyncio.get_running_loop()))
    for collector in (LatencyMetrics(), PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        registry.register(collector)
    server, thread = start_http_server(port, host, registry)
    server.set_app(_with_probes(make_wsgi_app(registry), probes or {}))

    def close() -> None:
        server.shutdown()
        server.server_close()
        thread.join()

    stack.push_async_callback(asyncio.to_thread, close)


def share_metrics(stack: AsyncExitStack, port: int, samples: Callable[[], list[Sample]]) -> None:
    """For a query process: keeps its figures where the process with the port finds them."""

    async def share_forever() -> None:
        counted: dict[tuple[str, ...], float] = {}
        while True:
            for metric, labels, value in samples():
                assert isinstance(metric, Shared)
                if metric.is_counter:  # It goes on from where an earlier process left it.
                    metric.add(value - counted.get((metric.name, *labels), 0), *labels)
                    counted[metric.name, *labels] = value
                else:
                    metric.set(value, *labels)
            await asyncio.sleep(SHARE_EVERY_S)

    if port:
        PIDS[LATENCIES.process] = os.getpid()
        ACTIVE_QUERIES.set(0)
        stack.callback(asyncio.create_task(share_forever()).cancel)


def _with_probes(metrics: WSGIApplication, probes: Probes) -> WSGIApplication:
    loop = asyncio.get_running_loop()

    def answer(request: WSGIEnvironment, respond: StartResponse) -> Iterable[bytes]:
        probe = probes.get(request["PATH_INFO"])
        if probe is None:
            return metrics(request, respond)
        try:
            reasons = asyncio.run_coroutine_threadsafe(probe(), loop).result(SCRAPE_S_MAX)
        except TimeoutError:
            reasons = ["the process is too busy to answer"]
        status = "503 Service Unavailable" if reasons else "200 OK"
        respond(status, [("Content-Type", "text/plain; charset=utf-8")])
        return [f"{line}\n".encode() for line in reasons or ["ok"]]

    return answer


class LatencyMetrics(Collector):
    """The histograms of all processes of this server."""

    def collect(self) -> Iterator[Metric]:
        """One family for each kind of work, with its stages as labels."""
        bounds = [*(str(float(bound)) for bound in BOUNDS_S), "+Inf"]
        for work, stages in groupby(Timed, lambda one: one.name.lower().partition("_")[0]):
            family = HistogramMetricFamily(
                f"alder_{work}_seconds", f"Time of each {work} by stage.", labels=["stage"]
            )
            for stage in stages:
                counts, sum_s = LATENCIES.totals(stage)
                label = stage.name.lower().partition("_")[2]
                family.add_metric([label], list(zip(bounds, counts, strict=True)), sum_s)
            yield family


class ProblemMetrics(Collector):
    """What is wrong with the log and the shards of this process."""

    def __init__(self, keepers: Sequence[Keeper], loop: asyncio.AbstractEventLoop) -> None:
        self._keepers = keepers
        self._loop = loop

    def collect(self) -> Iterator[Metric]:
        """One sample for each problem."""
        yield asyncio.run_coroutine_threadsafe(self._family(), self._loop).result(SCRAPE_S_MAX)

    async def _family(self) -> Metric:
        family = GaugeMetricFamily(
            "alder_problem", "1 for what is wrong.", labels=("collection", "part", "state")
        )
        for keeper in self._keepers:
            for one in keeper.problems():
                family.add_metric((one.collection, one.part, one.state), 1)
        return family


class TailerMetrics(Collector):
    """Metrics of the tailers in this process. Prometheus calls it on a thread of its own."""

    def __init__(self, tailers: Sequence[TailerClient], loop: asyncio.AbstractEventLoop) -> None:
        self._tailers = tailers
        self._loop = loop

    def collect(self) -> Iterator[Metric]:
        """The present metrics. A tailer that does not answer is left out."""
        described = asyncio.run_coroutine_threadsafe(self._describe(), self._loop)
        yield from families(described.result(SCRAPE_S_MAX))

    async def _describe(self) -> list[tailer_pb2.PartitionProgress]:
        found: list[tailer_pb2.PartitionProgress] = []
        for tailer in self._tailers:
            try:
                answer = await tailer.describe(tailer_pb2.DescribeTailerRequest(), SCRAPE_S_MAX)
            except AlderError:
                continue
            found.extend(answer.partitions)
        return found


def families(partitions: Iterable[tailer_pb2.PartitionProgress]) -> list[Metric]:
    """The metrics of some partitions; unknown values are left out."""
    behind = GaugeMetricFamily(
        "alder_tailer_lag_records", "Records that not every shard has.", labels=_LABELS
    )
    lag = GaugeMetricFamily(
        "alder_tailer_lag_seconds",
        "Every shard has all records that were appended longer ago.",
        labels=_LABELS,
    )
    applied = GaugeMetricFamily(
        "alder_tailer_applied_timestamp_seconds",
        "Log time of the last record that every shard has.",
        labels=_LABELS,
    )
    stalled = GaugeMetricFamily(
        "alder_tailer_stalled", "1 where an error keeps the partition where it is.", labels=_LABELS
    )
    state = GaugeMetricFamily(
        "alder_tailer_state",
        "1 for the state that the partition is in.",
        labels=[*_LABELS, "state"],
    )
    held = GaugeMetricFamily(
        "alder_tailer_held_bytes", "Rows that wait for a push or its answer.", labels=_LABELS
    )
    records = CounterMetricFamily(
        "alder_tailer_records", "Records read since the tailer took it over.", labels=_LABELS
    )
    quarantined = CounterMetricFamily(
        "alder_tailer_quarantined", "Those of them that went to quarantine.", labels=_LABELS
    )
    for one in partitions:
        labels = (one.collection, one.source, str(one.partition))
        if one.end_offset >= 0:
            behind.add_metric(labels, max(one.end_offset - one.next_offset, 0))
        ages_us = [end.age_us for end in one.ends if end.end_offset <= one.next_offset]
        if ages_us:
            lag.add_metric(labels, min(ages_us) / US_PER_S)
        if one.applied_log_time_us:
            applied.add_metric(labels, one.applied_log_time_us / US_PER_S)
        stalled.add_metric(labels, float(state_of(one) is State.STALLED))
        state.add_metric((*labels, state_of(one)), 1)
        held.add_metric(labels, one.held_bytes)
        records.add_metric(labels, one.records)
        quarantined.add_metric(labels, one.quarantined)
    return [behind, lag, applied, stalled, state, held, records, quarantined]
