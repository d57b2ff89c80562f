"""The HTTP port for Prometheus metrics and health probes.

Gauges are computed only when Prometheus scrapes them. They use the same data as ``alder status``,
so the metrics and that command always agree.
"""

import asyncio
import hmac
import mmap
import os
import struct
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from prometheus_client import (
    GC_COLLECTOR,
    PLATFORM_COLLECTOR,
    PROCESS_COLLECTOR,
    CollectorRegistry,
    ProcessCollector,
    make_wsgi_app,
)
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from alder.catalog.model import PRIVATE
from alder.common_errors import invalid
from alder.errors import AlderError
from alder.states.lag import US_PER_S
from alder.states.source_state import State, state_of
from alder.v1 import common_pb2, tailer_pb2
from alder_common.host.machine import THIS_HOST
from alder_common.interfaces.health import Keeper
from alder_common.interfaces.tiers import TailerClient
from alder_common.tasks.supervisor import keep_running
from alder_common.telemetry import metrics
from alder_common.telemetry.latency import BOUNDS_S, LATENCIES, PROCESSES_MAX, Timed
from alder_common.telemetry.metrics import Sample, Shared
from alder_server.nodes.metrics_server import MetricsServer

SCRAPE_S_MAX: Final = 5.0
SHARE_EVERY_S: Final = 1.0
PARTITIONS_MAX: Final = 1_024
"""The maximum number of partitions per source that get their own time series.

All further partitions share one series. The limit is needed because each file of a file source is a
partition.
"""
TOKEN_BYTES_MIN: Final = 16
_PROCESS: Final = struct.Struct("i12s")
_PROCESSES: Final = mmap.mmap(-1, _PROCESS.size * PROCESSES_MAX)
"""The id and name of the server's other processes, in shared memory, by process number."""
_OF_PROCESSES: Final = {
    "process_resident_memory_bytes": metrics.PROCESS_MEMORY,
    "process_cpu_seconds_total": metrics.PROCESS_CPU,
    "process_open_fds": metrics.OPEN_FILES,
}
_NO_TOKEN: Final = (
    "metrics need the header `Authorization: Bearer TOKEN`, where TOKEN is the content of the "
    "file set as metrics_token_file in [auth]"
)
_LABELS: Final = ("collection", "source", "partition")
Probes = Mapping[str, Callable[[], Coroutine[None, None, list[str]]]]
"""Health probes by URL path. Each returns its failure reasons, or an empty list if it passes."""


async def serve_metrics(
    stack: AsyncExitStack,
    host: str,
    port: int,
    tailers: Sequence[TailerClient],
    keepers: Sequence[Keeper] = (),
    probes: Probes | None = None,
    token_file: str | None = None,
) -> None:
    """Serves metrics and probes over HTTP until ``stack`` closes. Does nothing for port 0.

    ``token_file`` is the path of a file that contains a bearer token. Every request for metrics
    must include that token. If ``token_file`` is None, metrics need no authentication. If it is an
    empty string, all requests for metrics are refused. Raises OSError and AlderError.
    """
    if not port:
        return
    token = _read_token(token_file) if token_file else None
    loop, registry = asyncio.get_running_loop(), CollectorRegistry()
    registry.register(TailerMetrics(tailers, loop))
    registry.register(DeclaredMetrics(keepers, loop))
    for collector in (LatencyMetrics(), PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        registry.register(collector)
    routes = _Routes(make_wsgi_app(registry), probes or {}, loop, token_file is None, token)
    server = MetricsServer(host.strip("[]"), port, routes)
    stack.push_async_callback(asyncio.to_thread, server.close)


def share_process_id(name: str) -> None:
    """Lets the writer process report the memory, CPU time and open files of this process."""
    _PROCESS.pack_into(_PROCESSES, _PROCESS.size * LATENCIES.process, os.getpid(), name.encode())


def share_metrics(stack: AsyncExitStack, port: int, samples: Callable[[], list[Sample]]) -> None:
    """Periodically copies a query process's gauges to shared memory.

    The writer process, which serves the metrics port, reads them from there.
    """

    async def share_forever() -> None:
        while True:
            for metric, labels, value in samples():
                assert isinstance(metric, Shared)
                metric.set(value, *labels)
            await asyncio.sleep(SHARE_EVERY_S)

    if port:
        metrics.ACTIVE_QUERIES.set(0)  # A killed process may have left a stale count.
        stack.callback(asyncio.create_task(keep_running("metrics sharing", share_forever)).cancel)


def _read_token(path: str) -> bytes:
    token = Path(path).read_bytes().strip()
    if len(token) < TOKEN_BYTES_MIN:
        raise invalid(
            f"the token in {path} has fewer than {TOKEN_BYTES_MIN} characters; create one with "
            "`openssl rand -hex 32`"
        )
    return token


@dataclass(frozen=True, slots=True, repr=False)
class _Routes:
    """The WSGI application for metrics and health probes.

    Collection names appear in metric labels and in the error messages of probes. An unauthenticated
    caller therefore gets no metrics, and learns only whether a probe passed.
    """

    metrics: WSGIApplication
    probes: Probes
    loop: asyncio.AbstractEventLoop
    is_open: bool
    token: bytes | None

    def __call__(self, request: WSGIEnvironment, respond: StartResponse) -> Iterable[bytes]:
        known = self.is_open or self._is_token(request.get("HTTP_AUTHORIZATION", ""))
        headers = [("Content-Type", "text/plain; charset=utf-8")]
        if (path := request["PATH_INFO"]) in self.probes:
            reasons = self._probe(path)
            respond("503 Service Unavailable" if reasons else "200 OK", headers)
            lines = ["not yet"] if reasons and not known else reasons or ["ok"]
        elif known:
            return self.metrics(request, respond)
        else:
            respond("401 Unauthorized", [*headers, ("WWW-Authenticate", "Bearer")])
            lines = [_NO_TOKEN]
        return [f"{line}\n".encode() for line in lines]

    def _is_token(self, header: str) -> bool:
        scheme, _, shown = header.encode("latin-1").partition(b" ")
        if self.token is None or scheme.lower() != b"bearer":
            return False
        return hmac.compare_digest(shown, self.token)

    def _probe(self, path: str) -> list[str]:
        asked = asyncio.run_coroutine_threadsafe(self.probes[path](), self.loop)
        try:
            return asked.result(SCRAPE_S_MAX)
        except TimeoutError:
            return ["the process is too busy to respond"]


class LatencyMetrics(Collector):
    """Collects the latency histograms of all processes of this server."""

    def collect(self) -> Iterator[Metric]:
        """Yields one latency histogram family per kind of operation, labelled by stage or class."""
        bounds = [*(str(float(bound)) for bound in BOUNDS_S), "+Inf"]
        for work, stages in groupby(Timed, lambda one: one.name.lower().partition("_")[0]):
            by = "class" if work == "answer" else "stage"
            family = HistogramMetricFamily(
                f"alder_{work}_seconds", f"Time of each {work} by {by}.", labels=[by]
            )
            for stage in stages:
                counts, sum_s = LATENCIES.totals(stage)
                label = stage.name.lower().partition("_")[2]
                family.add_metric([label], list(zip(bounds, counts, strict=True)), sum_s)
            yield family


class DeclaredMetrics(Collector):
    """Collects the metrics that are declared in :mod:`alder_common.telemetry.metrics`."""

    def __init__(self, keepers: Sequence[Keeper], loop: asyncio.AbstractEventLoop) -> None:
        self._keepers = keepers
        self._loop = loop

    def collect(self) -> Iterator[Metric]:
        """Yields one Prometheus metric family for each declared metric.

        A family has no samples if its metric does not apply to this node.
        """
        kept = asyncio.run_coroutine_threadsafe(samples_of(self._keepers), self._loop).result(
            SCRAPE_S_MAX
        )
        counted = (
            one
            for metric in metrics.DECLARED
            if isinstance(metric, Shared)
            for one in metric.totals()
        )
        sums: dict[metrics.Metric, dict[tuple[str, ...], float]] = {
            metric: defaultdict(float) for metric in metrics.DECLARED
        }
        for one in (*kept, *counted, *_of_machine(THIS_HOST.measure()), *_of_processes()):
            sums[one.metric][one.labels] += one.value
        for metric, series in sums.items():
            kind = CounterMetricFamily if metric.is_counter else GaugeMetricFamily
            family = kind(metric.name, metric.meaning, labels=metric.labels)
            for labels, value in series.items():
                family.add_metric(labels, value)
            yield family


async def samples_of(keepers: Sequence[Keeper]) -> list[Sample]:
    """The samples of some services, and one for each of their problems.

    Private collections have none, because each of their random names would begin new series.
    """
    problems = {
        metrics.PROBLEM.of(1, one.collection, one.part, one.state)
        for keeper in keepers
        for one in keeper.problems()
    }
    samples = [*problems, *[one for keeper in keepers for one in await keeper.samples()]]
    return [sample for sample in samples if not any(PRIVATE in label for label in sample.labels)]


def _of_machine(machine: common_pb2.Machine) -> Iterator[Sample]:
    yield metrics.BUILD.of(1, machine.node, machine.version)
    yield metrics.OPEN_FILES_LIMIT.of(machine.open_files_max)
    if machine.memory_bytes:
        yield metrics.MEMORY_AVAILABLE.of(machine.memory_available_bytes)
        yield metrics.MEMORY_LIMIT.of(machine.memory_bytes)
    for disk in machine.disks:
        yield metrics.DISK_FREE.of(disk.free_bytes, disk.path)
        yield metrics.DISK_SIZE.of(disk.size_bytes, disk.path)
    for certificate in machine.certificates:
        yield metrics.CERTIFICATE_EXPIRY.of(certificate.expires_us / US_PER_S, certificate.path)


def _of_processes() -> Iterator[Sample]:
    others = _PROCESS.iter_unpack(_PROCESSES)
    pids = {name.rstrip(b"\0").decode(): pid for pid, name in others if pid}
    for process, pid in {"main": os.getpid(), **pids}.items():
        for family in ProcessCollector(pid=partial(int, pid), registry=None).collect():
            for one in family.samples:
                if metric := _OF_PROCESSES.get(one.name):
                    yield metric.of(one.value, process)


class TailerMetrics(Collector):
    """Collects the metrics of the tailers in this process.

    The Prometheus client library calls this collector on a separate thread, not on the event loop.
    """

    def __init__(self, tailers: Sequence[TailerClient], loop: asyncio.AbstractEventLoop) -> None:
        self._tailers = tailers
        self._loop = loop

    def collect(self) -> Iterator[Metric]:
        """Yields the current metrics, omitting tailers that don't respond."""
        described = asyncio.run_coroutine_threadsafe(self._describe(), self._loop)
        yield from families(described.result(SCRAPE_S_MAX))

    async def _describe(self) -> list[tailer_pb2.PartitionProgress]:
        found: list[tailer_pb2.PartitionProgress] = []
        for tailer in self._tailers:
            try:
                answer = await tailer.describe(tailer_pb2.DescribeTailerRequest(), SCRAPE_S_MAX)
            except AlderError:
                continue
            found.extend(entry for entry in answer.partitions if PRIVATE not in entry.collection)
        return found


def families(partitions: Iterable[tailer_pb2.PartitionProgress]) -> list[Metric]:
    """Builds the tailer metrics from the progress of each partition. Unknown values are omitted."""
    gauge = partial(GaugeMetricFamily, labels=_LABELS)
    counter = partial(CounterMetricFamily, labels=_LABELS)
    behind = gauge("alder_tailer_lag_records", "Records that at least one shard has not applied.")
    lag = gauge(
        "alder_tailer_lag_seconds",
        "Lag in seconds: every shard has all records that are older than this.",
    )
    applied = gauge(
        "alder_tailer_applied_timestamp_seconds",
        "Log time of the last record that every shard has.",
    )
    stalled = gauge("alder_tailer_stalled", "1 if an error has stalled the partition.")
    state = gauge(
        "alder_tailer_state",
        "1 for the state that the partition is in.",
        labels=[*_LABELS, "state"],
    )
    held = gauge(
        "alder_tailer_held_bytes", "Bytes of rows that are waiting to be pushed or acknowledged."
    )
    backlog = gauge(
        "alder_tailer_backlog_bytes", "Bytes that PostgreSQL or followed files must keep for Alder."
    )
    records = counter(
        "alder_tailer_records", "Records read since the tailer took over the partition."
    )
    quarantined = counter(
        "alder_tailer_quarantined", "Records quarantined since the tailer took over the partition."
    )
    series = defaultdict(list)
    for one in partitions:
        number = str(one.partition) if one.partition < PARTITIONS_MAX else "more"
        series[one.collection, one.source, number].append(one)
    for labels, group in series.items():
        if ending := [one for one in group if one.end_offset >= 0]:
            behind.add_metric(
                labels, sum(max(one.end_offset - one.next_offset, 0) for one in ending)
            )
        if ages_us := [age_us for age_us in map(_lag_us, group) if age_us is not None]:
            lag.add_metric(labels, max(ages_us) / US_PER_S)
        if newest_us := max(one.applied_log_time_us for one in group):
            applied.add_metric(labels, newest_us / US_PER_S)
        if group[0].HasField("backlog_bytes"):
            backlog.add_metric(labels, group[0].backlog_bytes)
        states = set(map(state_of, group))
        stalled.add_metric(labels, float(State.STALLED in states))
        for name in states:
            state.add_metric((*labels, name), 1)
        held.add_metric(labels, sum(one.held_bytes for one in group))
        records.add_metric(labels, sum(one.records for one in group))
        quarantined.add_metric(labels, sum(one.quarantined for one in group))
    return [behind, lag, applied, stalled, state, held, backlog, records, quarantined]


def _lag_us(progress: tailer_pb2.PartitionProgress) -> int | None:
    if progress.HasField("connector_lag_us"):
        return progress.connector_lag_us
    reached = (end.age_us for end in progress.ends if end.end_offset <= progress.next_offset)
    return min(reached, default=None)
