"""Shards and their replicas.

A shard's number always means the same slots: a split or merge makes shards with new numbers. So any
complete replica of a shard gives the same answer at a cut, whichever shard map the caller has.
"""

import enum
from dataclasses import dataclass

from alder.v1 import catalog_pb2


class ReplicaState(enum.IntEnum):
    """A replica is joining, serving, draining and dropped, in this order."""

    SERVING = catalog_pb2.REPLICA_STATE_SERVING
    JOINING = catalog_pb2.REPLICA_STATE_JOINING
    """It is built and fed, but not asked."""
    DRAINING = catalog_pb2.REPLICA_STATE_DRAINING
    """It is fed, and answers queries that go by an earlier shard map."""
    DROPPED = catalog_pb2.REPLICA_STATE_DROPPED
    """Its leaf is to delete it, and has not said that it did."""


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
        """The replica in a collection or a job."""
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
        """True if the two have a slot in common."""
        return self.slot_begin < other.slot_end and other.slot_begin < self.slot_end


@dataclass(frozen=True, slots=True)
class Shard:
    """Slots ``[slot_begin, slot_end)`` of a collection, and the leaves that serve them.

    None of the leaves is a primary; ``leaf`` is the one that programs without replicas know.
    """

    shard: int
    slot_begin: int
    slot_end: int
    leaf: str
    other_leaves: tuple[str, ...] = ()

    @classmethod
    def from_proto(cls, message: catalog_pb2.Shard) -> "Shard":
        """The shard in a collection."""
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
        """All leaves that serve it."""
        return self.leaf, *self.other_leaves

    @property
    def replicas(self) -> tuple[Replica, ...]:
        """Its serving replicas."""
        return tuple(map(self.on, self.leaves))

    def on(self, leaf: str) -> Replica:
        """A serving replica of it on a leaf."""
        return Replica(self.shard, self.slot_begin, self.slot_end, leaf)
