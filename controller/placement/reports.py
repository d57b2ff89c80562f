"""The status reports that leaves send about their replicas."""

from collections.abc import Mapping

from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica
from alder.v1 import leaf_pb2


class Reports:
    """The replica reports of some leaves at one moment. Leaves that did not respond are absent."""

    def __init__(self, by_leaf: Mapping[str, leaf_pb2.ReplicasResponse]) -> None:
        self.by_leaf = by_leaf
        self._by_replica = {
            (one.collection_id, one.shard, leaf): one
            for leaf, answer in by_leaf.items()
            for one in answer.replicas
        }

    def of(self, collection_id: int, replica: Replica) -> leaf_pb2.ReplicaReport:
        """Returns the report about a replica.

        If its leaf sent no such report, returns a placeholder that shows the replica as empty and
        not open.
        """
        found = self._by_replica.get((collection_id, replica.shard, replica.leaf))
        return found or leaf_pb2.ReplicaReport(incomplete="has sent no report")

    def positions(self, collection_id: int, replica: Replica) -> PositionVector:
        """The positions that a replica has reached."""
        return PositionVector.from_proto(self.of(collection_id, replica).positions)

    def answers(self, collection_id: int, replica: Replica) -> bool:
        """True if the replica can answer queries."""
        report = self.of(collection_id, replica)
        return report.open and not report.incomplete

    def is_deleted(self, collection_id: int, replica: Replica) -> bool:
        """True if the replica's leaf has responded, and no longer lists the replica."""
        key = collection_id, replica.shard, replica.leaf
        return replica.leaf in self.by_leaf and key not in self._by_replica
