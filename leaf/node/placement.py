"""Describes which replicas the catalog assigns to a leaf, and where their peers are. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import Replica, ReplicaState

ShardKey = tuple[int, int]
"""Collection id and shard number."""


@dataclass(frozen=True, slots=True)
class Placement:
    """Describes which replicas one leaf must keep open, and which replicas it must delete."""

    snapshot: Snapshot = field(default_factory=Snapshot)
    replicas: Mapping[ShardKey, Replica] = field(default_factory=dict)
    fed: Mapping[ShardKey, Collection] = field(default_factory=dict)
    dropped: Mapping[ShardKey, Collection] = field(default_factory=dict)
    _peers: Mapping[ShardKey, Sequence[str]] = field(default_factory=dict)
    serving: Mapping[int, Sequence[int]] = field(default_factory=dict)
    """The ascending numbers of the serving replicas, by collection id."""

    @classmethod
    def of(cls, snapshot: Snapshot, node_id: str) -> Placement:
        """Extracts the placement of one leaf from a catalog snapshot."""
        replicas, peers, serving = {}, {}, {}
        fed: dict[ShardKey, Collection] = {}
        dropped: dict[ShardKey, Collection] = {}
        for collection in snapshot.collections.values():
            here = {one.shard: one for one in collection.in_transit if one.leaf == node_id}
            here |= {s.shard: s.on(node_id) for s in collection.shards if node_id in s.leaves}
            sources = _sources(collection) if here else {}
            numbers = (n for n, one in here.items() if one.state is ReplicaState.SERVING)
            serving[collection.collection_id] = sorted(numbers)
            for one in here.values():
                key = collection.collection_id, one.shard
                replicas[key] = one
                if one.state is ReplicaState.DROPPED:
                    dropped[key] = collection
                else:
                    fed[key] = collection
                    peers[key] = [leaf for leaf in sources[one.shard] if leaf != node_id]
        return cls(snapshot, replicas, fed, dropped, peers, serving)

    def serves(self, key: ShardKey) -> bool:
        """True for a replica that is part of the current shard map."""
        return key in self.replicas and self.replicas[key].state is ReplicaState.SERVING

    def joins(self, key: ShardKey) -> bool:
        """True for a joining replica: one that is newly placed here and does not serve yet."""
        return key in self.replicas and self.replicas[key].state is ReplicaState.JOINING

    def peers(self, key: ShardKey) -> Sequence[str]:
        """The other leaves from which a replica can be copied, including leaves that are down."""
        return self._peers.get(key, ())

    def misses_a_peer(self, key: ShardKey) -> bool:
        """True while another leaf with a replica of the shard is down."""
        return not all(map(self.is_live, self.peers(key)))

    def is_live(self, leaf: str) -> bool:
        """True if the catalog lists the given leaf as live, meaning that its lease is valid."""
        return leaf in self.snapshot.nodes and self.snapshot.nodes[leaf].live


def _sources(collection: Collection) -> dict[int, tuple[str, ...]]:
    """Maps each shard of a collection to the leaves from which it can be copied.

    The new shard of a split or merge is built by only one leaf. The other leaves copy the shard
    from that leaf, so that all replicas are equal.
    """
    sources = {one.shard: one.leaves for one in collection.shards}
    for one in collection.in_transit:
        if one.state is ReplicaState.DRAINING:
            sources[one.shard] = *sources.get(one.shard, ()), one.leaf
        elif one.state is ReplicaState.JOINING:
            sources.setdefault(one.shard, (one.leaf,))
    return sources
