"""Dataclasses that describe replica placement, built from the catalog and the leaves' reports."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from alder.catalog.model import Collection, Node, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica, ReplicaState
from alder.client.cluster.status import Problem
from alder.v1 import catalog_pb2, cluster_pb2, leaf_pb2

MEASURES: Final = {
    "replicas": cluster_pb2.MEASURE_UNSPECIFIED,
    "bytes": cluster_pb2.MEASURE_BYTES,
    "rows": cluster_pb2.MEASURE_ROWS,
    "load": cluster_pb2.MEASURE_LOAD,
}
"""The quantities that can be balanced across leaves."""


@dataclass(frozen=True, slots=True)
class ReplicaInfo:
    """The state and statistics of one replica of a shard.

    The statistics are 0 if the leaf did not report them. ``problem`` says why the replica can't
    serve queries, and is empty for a healthy replica. ``rows`` includes replaced and deleted rows.
    ``load`` is the time spent on the replica's queries and writes, in seconds per second, averaged
    over about the last minute.
    """

    leaf: str
    state: ReplicaState
    problem: str
    rows: int
    disk_bytes: int
    load: float
    positions: PositionVector


@dataclass(frozen=True, slots=True)
class ShardInfo:
    """A shard and all its replicas.

    ``state`` is normally SERVING. It differs while a split or merge is building the shard, and
    after a split or merge has replaced the shard. ``serving`` is the number of replicas that can
    serve queries now, and ``replicas_wanted`` is the target number. ``rows`` and ``disk_bytes`` are
    the maximum over the replicas, and ``load`` is the sum.
    """

    collection: str
    shard: int
    slot_begin: int
    slot_end: int
    state: ReplicaState
    serving: int
    replicas_wanted: int
    rows: int
    disk_bytes: int
    load: float
    replicas: tuple[ReplicaInfo, ...]


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """A node, with the total rows, bytes and load of the replicas that it stores.

    Free and total disk space are None unless the node is a leaf that responded.
    """

    node_id: str
    role: str
    address: str
    zone: str
    live: bool
    drained: bool
    protocol: int
    replicas: int
    rows: int
    disk_bytes: int
    load: float
    disk_free_bytes: int | None
    disk_total_bytes: int | None


@dataclass(frozen=True, slots=True)
class AutoBalance:
    """The controller's settings for automatic rebalancing and splitting.

    If a limit is None, the controller uses its default.
    """

    enabled: bool
    by: str
    min_serving: int | None
    max_concurrent: int | None

    @classmethod
    def from_proto(cls, message: cluster_pb2.AutoBalance) -> "AutoBalance":
        """Converts the protobuf message."""
        by = next((name for name, one in MEASURES.items() if one == message.by), "unknown")
        return cls(message.enabled, by, message.min_serving or None, message.max_concurrent or None)


@dataclass(frozen=True, slots=True)
class ClusterDescription:
    """A snapshot of the cluster. Shards are sorted by collection and slot, nodes by id."""

    shards: tuple[ShardInfo, ...]
    nodes: tuple[NodeInfo, ...]
    auto_balance: AutoBalance
    problems: tuple[Problem, ...]

    @classmethod
    def from_proto(cls, message: cluster_pb2.DescribeClusterResponse) -> "ClusterDescription":
        """Converts the server's response."""
        catalog, reports = Snapshot.from_proto(message.catalog), _Reports(message)
        shards = [
            shard
            for _, collection in sorted(catalog.collections.items())
            for shard in _shards(collection, reports)
        ]
        by_leaf = defaultdict(list)
        for shard in shards:
            for replica in shard.replicas:
                by_leaf[replica.leaf].append(replica)
        return cls(
            tuple(shards),
            tuple(
                _node(node, by_leaf[name], message.leaves.get(name))
                for name, node in sorted(catalog.nodes.items())
            ),
            AutoBalance.from_proto(message.auto_balance),
            tuple(map(Problem.from_proto, message.problems)),
        )


def role_name(role: catalog_pb2.NodeRole) -> str:
    """Returns the name of a node's role, such as ``leaf``."""
    return catalog_pb2.NodeRole.Name(role).removeprefix("NODE_ROLE_").lower()


class _Reports:
    def __init__(self, message: cluster_pb2.DescribeClusterResponse) -> None:
        self._by_leaf = {
            leaf: {(one.collection_id, one.shard): one for one in answer.replicas}
            for leaf, answer in message.leaves.items()
        }

    def info(self, collection: Collection, replica: Replica) -> ReplicaInfo:
        if replica.leaf in self._by_leaf:
            key = collection.collection_id, replica.shard
            report = self._by_leaf[replica.leaf].get(key, leaf_pb2.ReplicaReport())
        else:
            report = leaf_pb2.ReplicaReport(incomplete="its leaf does not answer")
        return ReplicaInfo(
            replica.leaf,
            replica.state,
            report.failure or report.incomplete or ("" if report.open else "it is not open"),
            report.rows,
            report.disk_bytes,
            report.load,
            PositionVector.from_proto(report.positions),
        )


def _shards(collection: Collection, reports: _Reports) -> Iterator[ShardInfo]:
    found = defaultdict(list)
    serving = (one for shard in collection.shards for one in shard.replicas)
    for one in (*serving, *collection.in_transit):
        found[one.slot_begin, one.shard, one.slot_end].append(reports.info(collection, one))
    for (begin, number, end), replicas in sorted(found.items()):
        yield ShardInfo(
            collection.name,
            number,
            begin,
            end,
            state=replicas[0].state,
            serving=sum(one.state is ReplicaState.SERVING and not one.problem for one in replicas),
            replicas_wanted=collection.replicas,
            rows=max(one.rows for one in replicas),
            disk_bytes=max(one.disk_bytes for one in replicas),
            load=sum(one.load for one in replicas),
            replicas=tuple(replicas),
        )


def _node(
    node: Node, replicas: Sequence[ReplicaInfo], report: leaf_pb2.ReplicasResponse | None
) -> NodeInfo:
    return NodeInfo(
        node.node_id,
        role_name(node.role),
        node.address,
        node.zone,
        node.live,
        node.drained,
        node.protocol,
        replicas=len(replicas),
        rows=sum(one.rows for one in replicas),
        disk_bytes=sum(one.disk_bytes for one in replicas),
        load=sum(one.load for one in replicas),
        disk_free_bytes=None if report is None else report.disk_free_bytes,
        disk_total_bytes=None if report is None else report.disk_total_bytes,
    )
