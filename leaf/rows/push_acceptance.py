"""Decides whether a shard accepts a push (invariant I2). This module does no I/O.

To be accepted, a push must use the current shard map and the current assignment (see below). It
must be for this collection, and come from the source that the shard has been reading. It must also
start exactly at the shard's position. Any other push changes nothing, and the response reports the
shard's position. So lost, repeated and reordered pushes can neither skip an offset nor apply an
offset twice.

A push may also declare that some offsets before its start have nothing for the shard. It then
starts at the shard's position, if that is among these offsets. So it does not matter whether
earlier pushes without rows have arrived, or whether a crash has lost them.

The assignment is a counter that increases whenever partitions are reassigned among tailers.
Checking it fences off a tailer that has not noticed the loss of its lease; the position check alone
already keeps the rows correct. A shard learns the newest assignment from the catalog and from
pushes. It need not store the value, because a new process first reads the catalog, where the
counter never decreases.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from alder.catalog.positions import PartitionKey, PositionVector
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import FirstSeen


@dataclass(frozen=True, slots=True)
class PushHeader:
    """The metadata of a push to one shard.

    The push covers the offsets ``[from_offset, to_offset)`` of one partition. ``first_seen`` lists
    the fields that the tailer saw for the first time, including fields in rows that it sent to
    other shards. The last ``empty_offsets`` offsets before ``from_offset`` have nothing for the
    shard.
    """

    collection_id: int
    epoch: int
    source: str
    partition: int
    source_identity: str
    from_offset: int
    to_offset: int
    leader_epoch: int = -1
    assignment: int = 0
    first_seen: Mapping[str, FirstSeen] = field(default_factory=dict)
    empty_offsets: int = 0

    @property
    def key(self) -> PartitionKey:
        """The source and partition of the push."""
        return self.source, self.partition


@dataclass(frozen=True, slots=True)
class AcceptanceState:
    """The shard state that decides whether a push is accepted.

    - ``identities`` has the source identity that came with each partition's first push. Later
      pushes must have the same identity.
    - ``leader_epochs`` has, for each partition, the Kafka leader epoch of the last applied record,
      or -1 if unknown. Only tailers interpret leader epochs.
    - ``assignment`` is a counter that increases when partitions are reassigned among tailers. The
      shard keeps the highest value that it has seen in the catalog or in a push.
    """

    collection_id: int
    epoch: int
    positions: PositionVector = field(default_factory=PositionVector)
    identities: Mapping[PartitionKey, str] = field(default_factory=dict)
    leader_epochs: Mapping[PartitionKey, int] = field(default_factory=dict)
    assignment: int = 0

    def informed(self, epoch: int, assignment: int, push: PushHeader) -> AcceptanceState:
        """Returns a copy of this state with the given epoch and the newest assignment counter.

        The counter increases when partitions are reassigned among tailers. This state, the catalog
        and the push each have a value of the counter; the copy gets the highest value.
        """
        newest = max(self.assignment, assignment, push.assignment)
        return replace(self, epoch=epoch, assignment=newest)


@dataclass(frozen=True, slots=True)
class Decision:
    """The response to a push; ``next_offset`` is the shard's position afterwards."""

    status: leaf_pb2.ApplyStatus
    next_offset: int

    @property
    def accepted(self) -> bool:
        """True if the shard accepts the push and must apply its rows."""
        return self.status == leaf_pb2.APPLY_STATUS_APPLIED


def decide(state: AcceptanceState, push: PushHeader) -> Decision:
    """Decides whether a shard in this state accepts the push."""
    position = state.positions[key := push.key]
    if push.collection_id != state.collection_id:
        return Decision(leaf_pb2.APPLY_STATUS_NOT_OWNER, 0)
    if push.epoch != state.epoch:
        return Decision(leaf_pb2.APPLY_STATUS_STALE_EPOCH, position)
    if state.identities.get(key, push.source_identity) != push.source_identity:
        return Decision(leaf_pb2.APPLY_STATUS_IDENTITY_CHANGED, position)
    if push.assignment < state.assignment:
        return Decision(leaf_pb2.APPLY_STATUS_STALE_ASSIGNMENT, position)
    starts_there = push.from_offset == position or _is_in_empty_offsets(state, push)
    if not starts_there or push.to_offset < push.from_offset:
        return Decision(leaf_pb2.APPLY_STATUS_POSITION_MISMATCH, position)
    return Decision(leaf_pb2.APPLY_STATUS_APPLIED, push.to_offset)


def _is_in_empty_offsets(state: AcceptanceState, push: PushHeader) -> bool:
    """True if the shard is before the push's start, and has nothing to get up to there."""
    position, empty_from = state.positions[push.key], push.from_offset - push.empty_offsets
    if empty_from < position < push.from_offset:
        # The tailer has not compared the source's history with the shard's at this offset (I12).
        return state.leader_epochs.get(push.key) == push.leader_epoch
    return position == empty_from


def has_reached_end(decision: Decision, push: PushHeader) -> bool:
    """True if the shard has accepted the push, or was already at or beyond its end."""
    is_mismatch = decision.status == leaf_pb2.APPLY_STATUS_POSITION_MISMATCH
    return (decision.accepted or is_mismatch) and decision.next_offset >= push.to_offset


def applied(state: AcceptanceState, push: PushHeader) -> AcceptanceState:
    """Returns the shard's state after an accepted push, with the partition's position advanced."""
    key, leader_epochs = push.key, state.leader_epochs
    if push.to_offset > push.from_offset:
        # An unknown leader epoch must also replace the old one, which belongs to an earlier
        # position.
        leader_epochs = {**leader_epochs, key: push.leader_epoch}
    return replace(
        state,
        leader_epochs=leader_epochs,
        positions=state.positions.advanced(key, push.to_offset),
        identities={**state.identities, key: push.source_identity},
    )
