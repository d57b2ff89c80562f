"""Builds the responses that describe a collection's fields and the state of the cluster."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from aggregator.execution.model import lost_rows_warning
from aggregator.execution.queries import Queries
from aggregator.execution.staleness import lag_of
from aggregator.statement.names import Names
from alder.auth.model import ALL, Right
from alder.catalog.model import LOG_SOURCE, PRIVATE, Collection, Snapshot
from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.protocol import MISMATCH_KEY
from alder.states.baseline_warning import baseline_warning
from alder.states.health import State
from alder.system.machine import clock_ahead_us
from alder.v1 import catalog_pb2, cluster_pb2, common_pb2, leaf_pb2, log_pb2, query_pb2, tailer_pb2
from alder_common.host.machine import machine_if
from alder_common.interfaces.cluster import ClusterClient
from alder_common.interfaces.health import LOG_PART, problem_of
from alder_common.interfaces.tiers import LogClient, NodeDirectory
from alder_common.records.change_events import precedes_commit
from alder_common.rpc.caller import IDENTITY

Described = (
    leaf_pb2.DescribeLeafResponse
    | tailer_pb2.DescribeTailerResponse
    | cluster_pb2.DescribeClusterResponse
)
_REMOVED_RECORDS: Final = re.compile(r"[^;]* were removed [^;]* before they were read")
"""The start of a tailer's error about records that a log or topic no longer has."""
_UNSAVED: Final = (
    "only the leaves have object storage, so it can't restore the catalog or the log, and the log "
    "stays on the disk; give the controller the same `storage`, or take backups"
)
_COPY_ADVICE: Final = (
    "skip no records, because another replica has their rows and the leaf copies that replica by "
    "itself; if `alder shards` shows no progress, see the leaf's log"
)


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


@dataclass(frozen=True, slots=True)
class _StatusRequests:
    """Requests status reports from nodes. The report is None if a node does not respond in time."""

    snapshot: Snapshot
    directory: NodeDirectory
    timeout_s: float
    with_machines: bool
    mismatches: list[common_pb2.Problem] = field(default_factory=list)
    """The nodes that did not report because they use another protocol."""

    async def leaf(self, node_id: str) -> leaf_pb2.DescribeLeafResponse | None:
        request = leaf_pb2.DescribeLeafRequest(with_machine=self._has_machine(node_id))
        return await self._ask(
            node_id, lambda: self.directory.leaf(node_id).describe(request, self.timeout_s)
        )

    async def tailer(self, node_id: str) -> tailer_pb2.DescribeTailerResponse | None:
        request = tailer_pb2.DescribeTailerRequest(
            look=True, with_machine=self._has_machine(node_id)
        )
        return await self._ask(
            node_id, lambda: self.directory.tailer(node_id).describe(request, self.timeout_s)
        )

    async def controller(
        self, cluster: ClusterClient | None
    ) -> cluster_pb2.DescribeClusterResponse:
        """Fetches the controller's status report. Returns an empty report if there is no response.

        No error is needed then, because the status of each collection's log already shows that the
        controller is down.
        """
        request = cluster_pb2.DescribeClusterRequest(
            only_problems=True, with_machine=self.with_machines
        )
        answer = None
        if cluster is not None:
            answer = await self._ask(
                "controller", lambda: cluster.describe_cluster(request, self.timeout_s)
            )
        return answer or cluster_pb2.DescribeClusterResponse()

    def _has_machine(self, node_id: str) -> bool:
        """True if a node should be asked to report the state of its machine.

        A node without an address runs in the controller's process, so the controller's report
        covers its machine.
        """
        node = self.snapshot.nodes.get(node_id)
        return self.with_machines and bool(node and node.address)

    async def _ask[T: Described](self, node_id: str, call: Callable[[], Awaitable[T]]) -> T | None:
        asked_us = time.time_ns() // 1_000
        try:
            async with asyncio.timeout(self.timeout_s):
                answer = await call()
        except TimeoutError:
            return None
        except AlderError as error:
            if MISMATCH_KEY in error.metadata:
                self.mismatches.append(problem_of("", node_id, error))
            return None
        if read_us := answer.machine.time_us:
            answer.machine.clock_ahead_us = clock_ahead_us(
                read_us, asked_us, time.time_ns() // 1_000
            )
        return answer


async def status(
    snapshot: Snapshot,
    directory: NodeDirectory,
    log: LogClient,
    cluster: ClusterClient | None,
    now_us: int,
    timeout_s: float,
) -> query_pb2.StatusResponse:
    """Collects the state of the cluster, and lists the nodes that don't respond in time.

    ``now_us``: the current time, used to compute the age of records that are not applied yet.
    """
    snapshot = snapshot.without_private()
    leaf_ids = [node.node_id for node in snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)]
    owners = {leaf for one in snapshot.collections.values() for leaf in one.shards_by_leaf()}
    leaf_ids = sorted({*leaf_ids, *owners})
    tailer_ids = [node.node_id for node in snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)]
    ask = _StatusRequests(snapshot, directory, timeout_s, IDENTITY.get().may(Right.OPERATE))
    collections = list(snapshot.collections.values())
    leaves, tailers, ends, controller, own = await asyncio.gather(
        asyncio.gather(*map(ask.leaf, leaf_ids)),
        asyncio.gather(*map(ask.tailer, tailer_ids)),
        asyncio.gather(*(_offsets(log, one, timeout_s) for one in collections)),
        ask.controller(cluster),
        machine_if(ask.with_machines),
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
    _remove_private(controller.problems)
    for leaf in described:
        _remove_private(leaf.shards, leaf.problems)
    for tailer in working:
        _remove_private(tailer.partitions, tailer.warnings)
    lags = []
    for collection, end in zip(collections, ends, strict=True):
        lags += _lags(collection, by_leaf, working, end, now_us)
    # A rebuild shares the log of the collection that it will replace.
    of_logs = {
        one.log_topic: end.problem
        for one, end in zip(collections, ends, strict=True)
        if end.HasField("problem")
    }
    warnings = {(one.log_topic, end.warning) for one, end in zip(collections, ends, strict=True)}
    warnings |= {(one.log_topic, _snapshot_warning(one)) for one in collections}
    warnings |= {(one.log_topic, _baseline_warning(one)) for one in collections}
    warnings |= {(one.log_topic, lost_rows_warning(one)) for one in collections}
    if controller.controller_id and not controller.HasField("saved"):
        warnings |= {(ALL, _UNSAVED) for one in described if one.HasField("storage")}
    for tailer in working:
        warnings |= {
            (w.collection, f"{w.collection}/{w.part}: {w.message}") for w in tailer.warnings
        }
        tailer.ClearField("warnings")  # They name files, which only operators may see.
    _advise_copies(snapshot, by_leaf, working)
    listed = {one.part for one in controller.problems}
    return query_pb2.StatusResponse(
        catalog=snapshot.to_proto(),
        leaves=described,
        tailers=working,
        lags=lags,
        unreachable=sorted({*silent, *down}),
        problems=[
            *of_logs.values(),
            *(one for leaf in described for one in leaf.problems),
            *_replica_problems(working),
            *controller.problems,
            *(one for one in ask.mismatches if one.part not in listed),
        ],
        warnings=sorted(
            {text for name, text in warnings if text and IDENTITY.get().may(Right.OPERATE, name)}
        ),
        saved=_saved(controller.saved, snapshot, lags) if controller.HasField("saved") else None,
        machines=_machines(own, [controller, *described, *working]),
    )


def _remove_private(*reports: Any) -> None:
    """Removes the entries about private collections from repeated fields."""
    for entries in reports:
        for index in reversed(range(len(entries))):
            if PRIVATE in entries[index].collection:
                del entries[index]


def _snapshot_warning(collection: Collection) -> str:
    """Says if the rows of a Debezium snapshot can hide later changes; otherwise empty."""
    settings, name = collection.settings, collection.log_topic
    if not (settings.envelope and precedes_commit(settings.version_path)):
        return ""
    # Kafka keeps the events of a key in one partition. Files and the log don't.
    filled = [one for one in collection.sources if one.partitions and one.name != LOG_SOURCE]
    files = [one for one in filled if not one.kind.is_stream]
    are_spread = bool(files) and sum(len(one.partitions) for one in filled) > 1
    may_spread = not filled and any(len(one.partitions) > 1 for one in collection.sources)
    if not (are_spread or may_spread):
        return ""
    return (
        f"{name} may lack the changes of transactions that were open during a Debezium snapshot; "
        "unless all events of a key are in one file or partition, load them in order with "
        "`alder ingest` into a collection with one log partition"
    )


def _baseline_warning(collection: Collection) -> str:
    baseline = collection.baseline
    return baseline_warning(collection.name, baseline) if baseline else ""


def _advise_copies(
    snapshot: Snapshot,
    leaves: dict[str, leaf_pb2.DescribeLeafResponse],
    tailers: list[tailer_pb2.DescribeTailerResponse],
) -> None:
    """Replaces the advice to give up records wherever another replica still has their rows."""
    for report in (one for tailer in tailers for one in tailer.partitions):
        # Unless the source is paused, this field means that every shard has a healthy replica.
        if not report.paused and (lost := _REMOVED_RECORDS.match(report.replica_error)):
            report.replica_error = f"{lost[0]}; {_COPY_ADVICE}"
    problems = {
        (one.collection, one.part): one for leaf in leaves.values() for one in leaf.problems
    }
    for name in {name for name, _ in problems} & snapshot.collections.keys():
        for shard in snapshot.collections[name].shards:
            replicas = [leaf for leaf in shard.leaves if leaf in leaves]
            found = [problems.get((name, f"shard {shard.shard} on {leaf}")) for leaf in replicas]
            for problem in found if None in found else ():
                if problem and problem.state == State.CANNOT_REFILL:
                    problem.message = f"the sources lack records that it needs; {_COPY_ADVICE}"


def _replica_problems(tailers: list[tailer_pb2.DescribeTailerResponse]) -> list[common_pb2.Problem]:
    """Reports a problem for each collection in which some, but not all, replicas accept rows."""
    reports = (one for tailer in tailers for one in tailer.partitions if one.replica_error)
    return [
        problem_of(name, "a replica", unavailable(why))
        for name, why in {one.collection: one.replica_error for one in reports}.items()
    ]


def _machines(own: common_pb2.Machine | None, answers: list[Described]) -> list[common_pb2.Machine]:
    """Returns one machine status report per node.

    For a server with query processes, the report of the writer process is used.
    """
    reported = [own, *(answer.machine for answer in answers)]
    return list({one.node: one for one in reported if one and one.time_us}.values())


async def log_ends(
    log: LogClient, collection: Collection, timeout_s: float
) -> dict[PartitionKey, int]:
    """The end offset of each log partition; empty if the log does not respond."""
    bounds = (await _offsets(log, collection, timeout_s)).partitions
    return {(LOG_SOURCE, entry.partition): entry.end_offset for entry in bounds}


async def _offsets(
    log: LogClient, collection: Collection, timeout_s: float
) -> log_pb2.OffsetsResponse:
    """Fetches the offsets of a collection's log. On failure, the response has only the error."""
    topic = collection.log_topic
    try:
        async with asyncio.timeout(timeout_s):
            return await log.offsets(log_pb2.OffsetsRequest(topic=topic), timeout_s=timeout_s)
    except TimeoutError:
        failure = AlderError(Reason.DEADLINE, "the controller did not respond in time")
    except AlderError as error:
        if error.reason is Reason.UNKNOWN_COLLECTION:
            return log_pb2.OffsetsResponse()  # The collection is being dropped.
        failure = error
    return log_pb2.OffsetsResponse(problem=problem_of(topic, LOG_PART, failure))


def _saved(
    saved: common_pb2.SavedState, snapshot: Snapshot, lags: Sequence[query_pb2.SourceLag]
) -> common_pb2.SavedState:
    """Counts the records that have bypassed the log, and that no saved checkpoint has yet."""
    vectors = {name: PositionVector.from_proto(one) for name, one in saved.positions.items()}
    external = {
        (name, one.name)
        for name in vectors.keys() & snapshot.collections.keys()
        for one in snapshot.collections[name].sources
        if one.kind.is_external
    }
    saved.source_records = sum(
        max(0, one.next_offset - vectors[one.collection][one.source, one.partition])
        for one in lags
        if (one.collection, one.source) in external
    )
    saved.ClearField("positions")
    return saved


def _lags(
    collection: Collection,
    leaves: dict[str, leaf_pb2.DescribeLeafResponse],
    tailers: list[tailer_pb2.DescribeTailerResponse],
    log_ends: log_pb2.OffsetsResponse,
    now_us: int,
) -> list[query_pb2.SourceLag]:
    # Any serving replica may get the next query, so the slowest one counts.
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
    begins = {
        (LOG_SOURCE, one.partition): max(one.begin_offset, one.local_offset)
        for one in log_ends.partitions
    }
    lags = []
    keys = PositionVector(dict.fromkeys({*collection.partition_keys, *ends, *at}, 0))
    for source, partition in sorted(collection.still_read(keys)):
        report = reports.get((source, partition), tailer_pb2.PartitionProgress())
        position, end = at[source, partition], ends.get((source, partition), -1)
        lag_us = lag_of(position, report, now_us)
        # The log's end was read just now, while tailer reports may be older. Shards may have
        # responded a moment later and so be ahead of that end. Assume a rollback only if the log
        # itself reports a problem.
        if source == LOG_SOURCE and 0 <= end <= position:
            rolled_back = end < position and log_ends.HasField("problem")
            end, lag_us = (-1, None) if rolled_back else (end, 0)
        lags.append(
            query_pb2.SourceLag(
                collection=collection.name,
                source=source,
                partition=partition,
                next_offset=position,
                end_offset=end,
                lag_us=lag_us,
                applied_log_time_us=report.applied_log_time_us,
                begin_offset=begins.get((source, partition)),
            )
        )
    return lags
