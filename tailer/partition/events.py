"""The inputs (events) and outputs (effects) of the state machine of a lane.

A lane is one reader of a partition, together with the replicas that the reader feeds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from alder.v1 import leaf_pb2
from tailer.sources.model import Range


class ReplicaId(NamedTuple):
    """Identifies one replica of a collection's shard."""

    shard: int
    leaf: str


Replicas = frozenset[ReplicaId]
Offsets = Mapping[ReplicaId, int]
"""The position of each replica in one partition."""


@dataclass(frozen=True)
class ShardMap:
    """The replicas that one lane (a reader of a partition) feeds, at one epoch.

    ``joining`` has the collection's replicas that are still being built and serve no queries yet.
    """

    epoch: int
    replicas: Replicas
    joining: Replicas = frozenset()

    @cached_property
    def leaves(self) -> frozenset[str]:
        """The leaves that hold at least one of the replicas."""
        return frozenset(one.leaf for one in self.replicas)


@dataclass(frozen=True, slots=True)
class Slice:
    """The rows to push to one shard: those from offset ``begin`` to the end of the pushed range.

    The last ``empty_offsets`` offsets before ``begin`` have nothing for the shard, and the leaf has
    not yet acknowledged that it has passed them.
    """

    shard: int
    begin: int
    empty_offsets: int = 0


@dataclass(frozen=True, slots=True)
class MapChanged:
    """Event: the epoch or the set of replicas to feed has changed.

    ``positions`` has the positions of the added replicas. ``keeps_ranges`` is false if the buffered
    records must be read again. That is necessary if they were encoded without the shard of an added
    replica. ``acknowledged`` has the acknowledged positions of added replicas.
    """

    shard_map: ShardMap
    positions: Offsets = field(default_factory=dict)
    keeps_ranges: bool = True
    acknowledged: Offsets = field(default_factory=dict)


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
    """The response to ``Read``: a range of records that begins at the requested offset.

    For the shards in ``empty_shards``, the range changes nothing but the position.
    """

    number: int
    range: Range
    empty_shards: frozenset[int] = frozenset()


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
class Advanced:
    """The response to ``Advance``: these replicas have reached the offset."""

    replicas: Replicas
    offset: int


@dataclass(frozen=True, slots=True)
class AdvanceFailed:
    """An ``Advance`` of these replicas was refused, or got no response."""

    replicas: Replicas


@dataclass(frozen=True, slots=True)
class WaitOver:
    """Event: the wait that a ``Wait`` or ``AwaitAssignment`` effect started is over."""

    number: int


@dataclass(frozen=True, slots=True)
class Observed:
    """Event: a periodic poll of the leaves returned these positions.

    ``sequence`` is the state machine's sequence number when the poll began, to detect stale
    results.
    """

    sequence: int
    positions: Offsets


@dataclass(frozen=True, slots=True)
class FellBehind:
    """Event: these replicas are too slow, and the others should continue without them.

    At least one other replica always remains.
    """

    replicas: Replicas


@dataclass(frozen=True, slots=True)
class Refused:
    """Event: the source has become permanently unreadable."""

    error: str


Event = (
    MapChanged
    | Positions
    | AskFailed
    | RangeRead
    | Pushed
    | PushFailed
    | Advanced
    | AdvanceFailed
    | WaitOver
    | Observed
    | FellBehind
    | Refused
)


@dataclass(frozen=True, slots=True)
class Ask:
    """Effect: request the current positions of the replicas from their leaves."""

    number: int


@dataclass(frozen=True, slots=True)
class Read:
    """Effect: read records from an offset. This cancels the previous read."""

    number: int
    offset: int


@dataclass(frozen=True, slots=True)
class Push:
    """Effect: send the rows of an offset range to one leaf, with one slice per shard."""

    number: int
    leaf: str
    range: Range
    slices: tuple[Slice, ...]


@dataclass(frozen=True, slots=True)
class Advance:
    """Effect: move the positions of one leaf's shards past a range that has no rows for them.

    The lane does not wait for it. It may be delayed, or left out if a later one has its shards.
    """

    leaf: str
    range: Range
    slices: tuple[Slice, ...]

    @property
    def replicas(self) -> Replicas:
        """The replicas whose positions move."""
        return frozenset(ReplicaId(piece.shard, self.leaf) for piece in self.slices)


@dataclass(frozen=True, slots=True)
class Wait:
    """Effect: back off. The delay grows with the number of consecutive failures."""

    number: int
    failures: int


@dataclass(frozen=True, slots=True)
class AwaitAssignment:
    """Effect: wait for the catalog to publish a newer assignment of partitions to tailers.

    This is needed after a leaf rejects a push because its assignment number is outdated.
    """

    number: int


@dataclass(frozen=True, slots=True)
class Release:
    """Effect: move these replicas to separate lanes (readers of the same partition).

    ``positions`` has the known positions of these replicas.
    """

    replicas: Replicas
    positions: Offsets


Effect = Ask | Read | Push | Advance | Wait | AwaitAssignment | Release
