"""Which replicas the catalog places on a leaf, and where their other copies are. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import Replica, ReplicaState

ShardKey = tuple[int, int]
"""Collection id and shard number."""


@dataclass(frozen=True, slots=True)
class Placement:
    """The replicas of one leaf: those that it keeps open, and those that it is to delete."""

    snapshot: Snapshot = field(default_factory=Snapshot)
    replicas: Mapping[ShardKey, Replica] = field(default_factory=dict)
    fed: Mapping[ShardKey, Collection] = field(default_factory=dict)
    dropped: Mapping[ShardKey, Collection] = field(default_factory=dict)

    @classmethod
    def of(cls, snapshot: Snapshot, node_id: str) -> "Placement":
        """What a snapshot says of a leaf."""
        replicas = {}
        fed: dict[ShardKey, Collection] = {}
        dropped: dict[ShardKey, Collection] = {}
        for collection in snapshot.collections.values():
            serving = (one.on(node_id) for one in collection.shards if node_id in one.leaves)
            in_transit = (one for one in collection.in_transit if one.leaf == node_id)
            for one in {one.shard: one for one in (*in_transit, *serving)}.values():
                key = collection.collection_id, one.shard
                replicas[key] = one
                (dropped if one.state is ReplicaState.DROPPED else fed)[key] = collection
        return cls(snapshot, replicas, fed, dropped)

    def serves(self, key: ShardKey) -> bool:
        """True for a replica of the present shard map."""
        return key in self.replicas and self.replicas[key].state is ReplicaState.SERVING

    def joins(self, key: ShardKey) -> bool:
        """True for a replica that is to serve later."""
        return key in self.replicas and self.replicas[key].state is ReplicaState.JOINING

    def peers(self, key: ShardKey) -> list[str]:
        """The other leaves from which a replica can be copied, live or not.

        A shard that does not serve yet is made by one leaf, so that all its replicas are the same.
        """
        if key not in self.fed:
            return []
        same = [one for one in self.fed[key].fed_replicas() if one.shard == key[1]]
        proven = [one for one in same if one.state is not ReplicaState.JOINING]
        return [one.leaf for one in proven or same[:1] if one.leaf != self.replicas[key].leaf]

    def is_live(self, leaf: str) -> bool:
        """True if the leaf holds its lease."""
        return leaf in self.snapshot.nodes and self.snapshot.nodes[leaf].live
