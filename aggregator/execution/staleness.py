"""Measures how far shards are behind their sources, in time.

A result with a lag of t includes every record that was appended more than t ago. For the embedded
log, a shard's lag is the age of the oldest record that it has not applied. The age is computed from
the local clock and the log's timestamps, so clock skew affects it.

For Kafka topics, tailers report the lag (:mod:`alder.states.lag`), and look up the topics' end
offsets on request. If no tailer reports on a partition, the lag is unknown, and no policy that
limits the lag is met. Files have no lag. The lag of a connector adds to that of the log.
"""

import asyncio
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from aggregator.gather.coverage import Coverage, Missing, leaf_of
from aggregator.gather.leaf_calls import gather
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.catalog.sources import Source
from alder.common_errors import unavailable
from alder.conversion.arrow_ipc import from_bytes
from alder.errors import AlderError
from alder.states.lag import lag_us
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import log_pb2, tailer_pb2
from alder_common.interfaces.tiers import LogClient, NodeDirectory


@dataclass(frozen=True, slots=True)
class LagSources:
    """The services that can report lag: the log, and for Kafka topics the tailers (by node id)."""

    log: LogClient
    directory: NodeDirectory
    tailers: Sequence[str]


@dataclass(frozen=True, slots=True)
class Lag:
    """A shard's largest lag and the source with that lag. The lag is infinite if it is unknown.

    ``partition`` is where the shard lacks records, if the lag is that of one partition.
    """

    us: float = 0.0
    source: str = "the log"
    partition: PartitionKey | None = None

    def __str__(self) -> str:
        if math.isinf(self.us):
            return f"it is not known how far it is behind {self.source}"
        return f"it is {self.us / 1e6:.1f} s behind {self.source}"


async def leave_out_stale(
    lag_sources: LagSources,
    collection: Collection,
    positions: Mapping[int, PositionVector],
    coverage: Coverage,
    now_us: int,
    timeout_s: float,
) -> float | None:
    """Returns the largest lag of the selected replicas, in microseconds.

    Returns None instead if some replicas lag more than the query's policy allows. These replicas
    are then marked as excluded in ``coverage``. Raises AlderError if the log does not respond.
    """
    bound_us = coverage.policy.staleness_us_max or 0
    lags = await _lags(lag_sources, collection, positions, now_us, timeout_s)
    leaves = {one.shard: leaf_of(one.leaf) for one in collection.shards}
    allowed = []
    for shard, lag in lags.items():
        if lag.us > bound_us:
            missing = Missing(shard, leaves[shard], str(lag))
            coverage.leave_out(collection.collection_id, missing)
        else:
            allowed.append(lag.us)
    return max(allowed, default=0.0) if len(allowed) == len(positions) else None


async def cut_lag_us(
    lag_sources: LagSources,
    collection: Collection,
    cut: PositionVector,
    now_us: int,
    timeout_s: float,
) -> float:
    """The lag of a cut in microseconds; infinite if unknown. Raises AlderError if the log fails."""
    return (await cut_lag(lag_sources, collection, cut, now_us, timeout_s)).us


async def cut_lag(
    lag_sources: LagSources,
    collection: Collection,
    cut: PositionVector,
    now_us: int,
    timeout_s: float,
) -> Lag:
    """The largest lag of a cut. Raises AlderError if the log fails."""
    return (await _lags(lag_sources, collection, {0: cut}, now_us, timeout_s))[0]


async def _log_lags(
    log: LogClient,
    collection: Collection,
    positions: Mapping[int, PositionVector],
    now_us: int,
    timeout_s: float,
) -> dict[int, Lag]:
    """The lag of each shard behind the log; infinite if the log has lost the shard's position."""
    if all(source.name != LOG_SOURCE for source in collection.sources):
        return dict.fromkeys(positions, Lag())
    request = log_pb2.OffsetsRequest(topic=collection.log_topic, topic_id=collection.topic_id)
    bounds = (await log.offsets(request, timeout_s=timeout_s)).partitions
    behind = _behind(bounds, positions)
    begins = {entry.partition: entry.begin_offset for entry in bounds}

    async def age_us(partition: int, offset: int) -> float:
        if offset < begins[partition]:
            return math.inf
        read = log_pb2.ReadRequest(
            topic=collection.log_topic, partition=partition, offset=offset, size_bytes_max=1
        )
        records = (await log.read(read, timeout_s=timeout_s)).records
        if not records:
            raise unavailable(
                f"the lag of {collection.name} can't be measured, because the log returned no "
                "record at a shard's current offset; try again"
            )
        appended_us: int = from_bytes(records).column("timestamp_us")[0].as_py()
        return float(max(now_us - appended_us, 0))

    ages = dict(zip(behind, await gather([age_us(*place) for place in behind]), strict=True))

    def largest(vector: PositionVector) -> Lag:
        keys = ((LOG_SOURCE, part) for part in begins)
        lags = (Lag(ages.get((key[1], vector[key]), 0.0), partition=key) for key in keys)
        return max(lags, key=lambda one: one.us, default=Lag())

    return {shard: largest(vector) for shard, vector in positions.items()}


async def _lags(
    lag_sources: LagSources,
    collection: Collection,
    positions: Mapping[int, PositionVector],
    now_us: int,
    timeout_s: float,
) -> dict[int, Lag]:
    """The largest lag of each shard over all of the collection's sources."""
    # A topic pattern counts as a topic until a matching topic is found.
    patterns = {source.found_by for source in collection.sources}
    sources = [one for one in collection.sources if one.name not in patterns]
    topics = [one for one in sources if one.kind.is_external_stream]
    connectors = [one.name for one in sources if one.kind.is_connector]
    asking_log = _log_lags(lag_sources.log, collection, positions, now_us, timeout_s)
    if not (topics or connectors):
        return await asking_log
    of_log, reports = await asyncio.gather(
        asking_log, tailer_reports(lag_sources, collection, timeout_s)
    )

    def connector_lag_us(name: str) -> float:
        own = reports.get((name, WHOLE_SOURCE), ())
        known = (one.connector_lag_us for one in own if one.HasField("connector_lag_us"))
        return min(known, default=math.inf)

    return {
        shard: max(
            of_log[shard],
            *(_topic_lag(source, vector, reports, now_us) for source in topics),
            *(Lag(of_log[shard].us + connector_lag_us(name), name) for name in connectors),
            key=lambda one: one.us,
        )
        for shard, vector in positions.items()
    }


def _topic_lag(
    source: Source,
    vector: PositionVector,
    reports: Mapping[PartitionKey, Sequence[tailer_pb2.PartitionProgress]],
    now_us: int,
) -> Lag:
    if not source.partitions:
        return Lag(math.inf, f"{source.name}, whose topic was not found yet")
    lags = []
    for entry in source.current_partitions:
        key = (source.name, entry.partition)
        lags_us = [lag_of(vector[key], report, now_us) for report in reports.get(key, ())]
        known = [one for one in lags_us if one is not None]
        lags.append(Lag(min(known, default=math.inf), f"{source.name}/{entry.partition}", key))
    return max(lags, key=lambda one: one.us)


def lag_of(position: int, report: tailer_pb2.PartitionProgress, now_us: int) -> int | None:
    """The lag at a position in microseconds, from the report of a tailer; None if unknown."""
    if report.HasField("connector_lag_us"):
        return report.connector_lag_us
    waiting_us = report.waiting_log_time_us if position >= report.next_offset else 0
    return lag_us(position, report.ends, waiting_us, now_us)


async def tailer_reports(
    lag_sources: LagSources, collection: Collection, timeout_s: float
) -> dict[PartitionKey, list[tailer_pb2.PartitionProgress]]:
    """Fetches the tailers' progress reports, grouped by partition.

    A partition has two reports while it moves from one tailer to another.
    """
    request = tailer_pb2.DescribeTailerRequest(collection=collection.name, look=True)

    async def report_of(node_id: str) -> tailer_pb2.DescribeTailerResponse:
        try:
            client = lag_sources.directory.tailer(node_id)
            return await client.describe(request, timeout_s=timeout_s / 2)
        except AlderError:
            return tailer_pb2.DescribeTailerResponse()

    reports: dict[PartitionKey, list[tailer_pb2.PartitionProgress]] = {}
    for answer in await asyncio.gather(*map(report_of, lag_sources.tailers)):
        for report in answer.partitions:
            reports.setdefault((report.source, report.partition), []).append(report)
    return reports


def _behind(
    bounds: Iterable[log_pb2.PartitionOffsets], positions: Mapping[int, PositionVector]
) -> list[tuple[int, int]]:
    """The distinct (partition, offset) pairs at which some shard is behind the end of the log."""
    return sorted(
        {
            (entry.partition, vector[LOG_SOURCE, entry.partition])
            for entry in bounds
            for vector in positions.values()
            if vector[LOG_SOURCE, entry.partition] < entry.end_offset
        }
    )
