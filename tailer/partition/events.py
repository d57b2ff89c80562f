"""The inputs (events) and outputs (effects) of a lane's state machine."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from alder.v1 import leaf_pb2
from tailer.sources.model import Range


class ReplicaId(NamedTuple):
    """Names a replica of a collection."""

    shard: int
    leaf: str


Replicas = frozenset[ReplicaId]
Offsets = Mapping[ReplicaId, int]
"""The position of each replica in one partition."""


@dataclass(frozen=True)
class ShardMap:
    """The replicas that a lane feeds, and which of the collection's replicas are joining."""

    epoch: int
    replicas: Replicas
    joining: Replicas = frozenset()

    @cached_property
    def leaves(self) -> frozenset[str]:
        """The leaves that hold at least one of the replicas."""
        return frozenset(one.leaf for one in self.replicas)


@dataclass(frozen=True, slots=True)
class Slice:
    """A shard's part of a range: the rows from ``begin`` up to the range's end."""

    shard: int
    begin: int


@dataclass(frozen=True, slots=True)
class MapChanged:
    """The lane has a new epoch or a new set of replicas.

    ``positions`` are those of the added replicas. ``keeps_ranges`` is false if the ranges that were
    read have no rows prepared for an added replica.
    """

    shard_map: ShardMap
    positions: Offsets = field(default_factory=dict)
    keeps_ranges: bool = True


@dataclass(frozen=True, slots=True)
class Positions:
    """The response to ``Ask``: the position of each replica that a leaf reported."""

    number: int
    positions: Offsets


@dataclass(frozen=True, slots=True)
class AskFailed:
    """``Ask`` failed: no leaf reported a position."""

    number: int
    error: str


@dataclass(frozen=True, slots=True)
class RangeRead:
    """The response to ``Read``: a range of records that begins at the requested offset."""

    number: int
    range: Range


@dataclass(frozen=True, slots=True)
class ShardResult:
    """A leaf's result for one slice of a push."""

    status: leaf_pb2.ApplyStatus
    next_offset: int


@dataclass(frozen=True, slots=True)
class Pushed:
    """The response to ``Push``, with a result per shard."""

    number: int
    results: Mapping[int, ShardResult]


@dataclass(frozen=True, slots=True)
class PushFailed:
    """A ``Push`` got no response, so it may or may not have been applied."""

    number: int
    error: str


@dataclass(frozen=True, slots=True)
class WaitOver:
    """A ``Wait`` or an ``AwaitAssignment`` has finished."""

    number: int


@dataclass(frozen=True, slots=True)
class Observed:
    """Positions that an audit requested while the lane was idle at step ``sequence``."""

    sequence: int
    positions: Offsets


@dataclass(frozen=True, slots=True)
class FellBehind:
    """The lane should stop waiting for these replicas. They are never all of its replicas."""

    replicas: Replicas


@dataclass(frozen=True, slots=True)
class Refused:
    """The source has become permanently unreadable."""

    error: str


Event = (
    MapChanged
    | Positions
    | AskFailed
    | RangeRead
    | Pushed
    | PushFailed
    | WaitOver
    | Observed
    | FellBehind
    | Refused
)


@dataclass(frozen=True, slots=True)
class Ask:
    """Request the shard positions from every leaf of the lane."""

    number: int


@dataclass(frozen=True, slots=True)
class Read:
    """Read from an offset. This cancels the previous read."""

    number: int
    offset: int


@dataclass(frozen=True, slots=True)
class Push:
    """Send slices of a range to a leaf."""

    number: int
    leaf: str
    range: Range
    slices: tuple[Slice, ...]


@dataclass(frozen=True, slots=True)
class Wait:
    """Back off; the delay grows with the number of consecutive failures."""

    number: int
    failures: int


@dataclass(frozen=True, slots=True)
class AwaitAssignment:
    """Wait until the catalog has a newer assignment than the one that a leaf refused."""

    number: int


@dataclass(frozen=True, slots=True)
class Release:
    """Move these replicas to other lanes. ``positions`` has their known positions."""

    replicas: Replicas
    positions: Offsets


Effect = Ask | Read | Push | Wait | AwaitAssignment | Release
