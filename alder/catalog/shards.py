"""Shards and their replicas.

A shard number always refers to the same slots: a split or merge creates shards with new numbers. So
any complete replica of a shard returns the same result at a cut, whichever shard map the caller
has.
"""

import enum
from dataclasses import dataclass

from alder.v1 import catalog_pb2


class ReplicaState(enum.IntEnum):
    """The lifecycle of a replica: joining, serving, draining, dropped."""

    SERVING = catalog_pb2.REPLICA_STATE_SERVING
    JOINING = catalog_pb2.REPLICA_STATE_JOINING
    """The replica is being built and receives rows, but no queries."""
    DRAINING = catalog_pb2.REPLICA_STATE_DRAINING
    """The replica still receives rows, and serves queries that use an earlier shard map."""
    DROPPED = catalog_pb2.REPLICA_STATE_DROPPED
    """The replica's leaf must delete it, and has not yet confirmed that."""


@dataclass(frozen=True, slots=True)
class Replica:
    """A copy of a shard on a leaf."""

    shard: int
    slot_begin: int
    slot_end: int
    leaf: str
    state: ReplicaState = ReplicaState.SERVING

    @classmethod
    def from_proto(cls, message: catalog_pb2.Replica) -> "Replica":
        """Converts a protobuf message to a replica."""
        state = ReplicaState(message.state)
        return cls(message.shard, message.slot_begin, message.slot_end, message.leaf, state)

    def to_proto(self) -> catalog_pb2.Replica:
        """The replica as a protobuf message."""
        return catalog_pb2.Replica(
            shard=self.shard,
            slot_begin=self.slot_begin,
            slot_end=self.slot_end,
            leaf=self.leaf,
            state=catalog_pb2.ReplicaState.Name(self.state),
        )

    def overlaps(self, other: "Replica | Shard") -> bool:
        """True if the two slot ranges overlap."""
        return self.slot_begin < other.slot_end and other.slot_begin < self.slot_end


@dataclass(frozen=True, slots=True)
class Shard:
    """A range of slots of a collection, ``[slot_begin, slot_end)``, and the leaves that serve it.

    The leaves are ``leaf`` and ``other_leaves``. There is no primary.
    """

    shard: int
    slot_begin: int
    slot_end: int
    leaf: str
    other_leaves: tuple[str, ...] = ()

    @classmethod
    def from_proto(cls, message: catalog_pb2.Shard) -> "Shard":
        """Converts a protobuf message to a shard."""
        others = tuple(message.other_leaves)
        return cls(message.shard, message.slot_begin, message.slot_end, message.leaf, others)

    def to_proto(self) -> catalog_pb2.Shard:
        """The shard as a protobuf message."""
        return catalog_pb2.Shard(
            shard=self.shard,
            slot_begin=self.slot_begin,
            slot_end=self.slot_end,
            leaf=self.leaf,
            other_leaves=self.other_leaves,
        )

    @property
    def leaves(self) -> tuple[str, ...]:
        """All leaves that serve the shard."""
        return self.leaf, *self.other_leaves

    @property
    def replicas(self) -> tuple[Replica, ...]:
        """The serving replicas of the shard."""
        return tuple(map(self.on, self.leaves))

    def on(self, leaf: str) -> Replica:
        """Returns this shard as a serving replica on the given leaf."""
        return Replica(self.shard, self.slot_begin, self.slot_end, leaf)
