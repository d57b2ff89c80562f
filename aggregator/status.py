"""Answers about the fields of a collection and the state of the cluster."""

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from aggregator.execution.queries import Queries
from aggregator.execution.staleness import lag_of
from aggregator.statement.names import Names
from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.contract.cluster import ClusterClient
from alder.contract.health import LOG_PART, problem_of
from alder.contract.interfaces import LogClient, NodeDirectory
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, cluster_pb2, common_pb2, leaf_pb2, log_pb2, query_pb2, tailer_pb2

T = TypeVar("T")


async def described(
    queries: Queries, name: str, timeout_s: float
) -> query_pb2.DescribeCollectionResponse:
    """The columns of a collection as SQL sees them. Raises AlderError(UNKNOWN_COLLECTION)."""
    collection = await queries.collection(name)
    schema = await queries.schema(name, timeout_s)
    return query_pb2.DescribeCollectionResponse(
        collection=collection.to_proto(),
        columns=[
            query_pb2.Column(
                path=path,
                sql_type=entry.sql_type.strip('"'),
                types=sorted(schema.fields[path]),
            )
            for path, entry in Names(schema).by_path()
        ],
        overflow=schema.overflow,
    )


async def status(
    snapshot: Snapshot, directory: NodeDirectory, log: LogClient, now_us: int, timeout_s: float
) -> query_pb2.StatusResponse:
    """The state of the cluster; lists nodes that don't answer in time.

    ``now_us``: the current time, from which the age of waiting records is computed.
    """
    leaf_ids = [node.node_id for node in snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)]
    owners = {leaf for one in snapshot.collections.values() for leaf in one.shards_by_leaf()}
    leaf_ids = sorted({*leaf_ids, *owners})
    tailer_ids = [node.node_id for node in snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)]

    async def leaf(node_id: str) -> leaf_pb2.DescribeLeafResponse:
        client = directory.leaf(node_id)
        return await client.describe(leaf_pb2.DescribeLeafRequest(), timeout_s=timeout_s)

    async def tailer(node_id: str) -> tailer_pb2.DescribeTailerResponse:
        client = directory.tailer(node_id)
        request = tailer_pb2.DescribeTailerRequest(look=True)
        return await client.describe(request, timeout_s=timeout_s)

    collections = list(snapshot.collections.values())
    leaves, tailers, ends = await asyncio.gather(
        asyncio.gather(*(_attempt(leaf(one), timeout_s) for one in leaf_ids)),
        asyncio.gather(*(_attempt(tailer(one), timeout_s) for one in tailer_ids)),
        asyncio.gather(*(_offsets(log, one, timeout_s) for one in collections)),
    )
    silent = [
        node_id
        for node_id, answer in zip(leaf_ids + tailer_ids, [*leaves, *tailers], strict=True)
        if answer is None
    ]
    down = [node.node_id for node in snapshot.nodes.values() if not node.live]
    by_leaf = {name: one for name, one in zip(leaf_ids, leaves, strict=True) if one is not None}
    described = list(by_leaf.values())
    working = [answer for answer in tailers if answer is not None]
    lags = []
    for collection, end in zip(collections, ends, strict=True):
        lags += _lags(collection, by_leaf, working, end, now_us)
    # A copy that is being built has the log of the collection that serves.
    of_logs = {
        one.log_topic: end.problem
        for one, end in zip(collections, ends, strict=True)
        if end.HasField("problem")
    }
    return query_pb2.StatusResponse(
        catalog=snapshot.to_proto(),
        leaves=described,
        tailers=working,
        lags=lags,
        unreachable=sorted({*silent, *down}),
        problems=[
            *of_logs.values(),
            *(one for leaf in described for one in leaf.problems),
            *_unfed(working),
        ],
    )


def _unfed(tailers: list[tailer_pb2.DescribeTailerResponse]) -> list[common_pb2.Problem]:
    """For each collection, one of the replicas that take no rows while others do."""
    reports = (one for tailer in tailers for one in tailer.partitions if one.replica_error)
    return [
        problem_of(name, "a replica", AlderError(Reason.UNAVAILABLE, why))
        for name, why in {one.collection: one.replica_error for one in reports}.items()
    ]


async def replica_problems(
    cluster: ClusterClient | None, timeout_s: float
) -> list[common_pb2.Problem]:
    """Shards with too few replicas, or with replicas that differ; none without a controller."""
    if cluster is None:
        return []
    request = cluster_pb2.DescribeClusterRequest(only_problems=True)
    answer = await _attempt(cluster.describe_cluster(request, timeout_s=timeout_s), timeout_s)
    return [] if answer is None else list(answer.problems)


async def log_ends(
    log: LogClient, collection: Collection, timeout_s: float
) -> dict[PartitionKey, int]:
    """The next offset of each log partition; empty if the log does not answer."""
    bounds = (await _offsets(log, collection, timeout_s)).partitions
    return {(LOG_SOURCE, entry.partition): entry.end_offset for entry in bounds}


async def _offsets(
    log: LogClient, collection: Collection, timeout_s: float
) -> log_pb2.OffsetsResponse:
    """What the log answers; if it does not, an answer that has only the problem."""
    topic = collection.log_topic
    try:
        async with asyncio.timeout(timeout_s):
            return await log.offsets(log_pb2.OffsetsRequest(topic=topic), timeout_s=timeout_s)
    except TimeoutError:
        failure = AlderError(Reason.DEADLINE, "the controller did not answer in time")
    except AlderError as error:
        if error.reason is Reason.UNKNOWN_COLLECTION:
            return log_pb2.OffsetsResponse()  # It is being dropped.
        failure = error
    return log_pb2.OffsetsResponse(problem=problem_of(topic, LOG_PART, failure))


def _lags(
    collection: Collection,
    leaves: dict[str, leaf_pb2.DescribeLeafResponse],
    tailers: list[tailer_pb2.DescribeTailerResponse],
    log_ends: log_pb2.OffsetsResponse,
    now_us: int,
) -> list[query_pb2.SourceLag]:
    # Any serving replica may answer the next query, so the slowest counts.
    serving = collection.shards_by_leaf()
    vectors = [
        PositionVector.from_proto(shard.positions)
        for name, leaf in leaves.items()
        for shard in leaf.shards
        if shard.collection == collection.name and shard.shard in serving.get(name, ())
    ]
    at = cut(vectors) if vectors else PositionVector()
    reports = {
        (entry.source, entry.partition): entry
        for tailer in tailers
        for entry in tailer.partitions
        if entry.collection == collection.name
    }
    ends = {key: entry.end_offset for key, entry in reports.items()}
    for bounds in log_ends.partitions:
        ends[LOG_SOURCE, bounds.partition] = bounds.end_offset
    known = {
        (source.name, entry.partition)
        for source in collection.sources
        for entry in source.partitions
    }
    lags = []
    for source, partition in sorted({*known, *ends, *at}):
        report = reports.get((source, partition), tailer_pb2.PartitionProgress())
        position, end = at[source, partition], ends.get((source, partition), -1)
        lag_us = lag_of(position, report, now_us)
        # The end of the log was read just now, while reports of tailers may be older. Shards may
        # have been asked a moment later, so only the log can tell that it is really behind them.
        if source == LOG_SOURCE and 0 <= end <= position:
            went_back = end < position and log_ends.HasField("problem")
            end, lag_us = (-1, None) if went_back else (end, 0)
        lags.append(
            query_pb2.SourceLag(
                collection=collection.name,
                source=source,
                partition=partition,
                next_offset=position,
                end_offset=end,
                lag_us=lag_us,
                applied_log_time_us=report.applied_log_time_us,
            )
        )
    return lags


async def _attempt(call: Awaitable[T], timeout_s: float) -> T | None:
    try:
        async with asyncio.timeout(timeout_s):
            return await call
    except (AlderError, TimeoutError):
        return None
