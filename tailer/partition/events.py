"""What the state machine of a lane is told (events), and what it asks for (effects)."""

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
        """Those that have one of the replicas."""
        return frozenset(one.leaf for one in self.replicas)


@dataclass(frozen=True, slots=True)
class Slice:
    """A shard's part of a range: the rows from ``begin`` up to the range's end."""

    shard: int
    begin: int


@dataclass(frozen=True, slots=True)
class MapChanged:
    """The lane has another epoch or other replicas; ``positions`` are those of newcomers.

    ``keeps_ranges`` is false if what was read has no rows prepared for one of them.
    """

    shard_map: ShardMap
    positions: Offsets = field(default_factory=dict)
    keeps_ranges: bool = True


@dataclass(frozen=True, slots=True)
class Positions:
    """The answer to ``Ask``: the position of every replica that a leaf told."""

    number: int
    positions: Offsets


@dataclass(frozen=True, slots=True)
class AskFailed:
    """No leaf told a position."""

    number: int
    error: str


@dataclass(frozen=True, slots=True)
class RangeRead:
    """The answer to ``Read``: records are at hand; ``range.begin`` is what was asked for."""

    number: int
    range: Range


@dataclass(frozen=True, slots=True)
class ShardResult:
    """What a leaf said about one slice."""

    status: leaf_pb2.ApplyStatus
    next_offset: int


@dataclass(frozen=True, slots=True)
class Pushed:
    """The answer to ``Push``."""

    number: int
    results: Mapping[int, ShardResult]


@dataclass(frozen=True, slots=True)
class PushFailed:
    """No answer came to ``Push``: it may have been applied or not."""

    number: int
    error: str


@dataclass(frozen=True, slots=True)
class WaitOver:
    """What ``Wait`` or ``AwaitAssignment`` waits for has come."""

    number: int


@dataclass(frozen=True, slots=True)
class Observed:
    """Positions asked for while the machine was idle and had come to ``sequence``."""

    sequence: int
    positions: Offsets


@dataclass(frozen=True, slots=True)
class FellBehind:
    """Some replicas, not all, are not to be waited for."""

    replicas: Replicas


@dataclass(frozen=True, slots=True)
class Refused:
    """The source can't be read any more, ever."""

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
    """Ask every leaf for the positions of its shards."""

    number: int


@dataclass(frozen=True, slots=True)
class Read:
    """Read from an offset on; replaces the read before, whose answer is not wanted any more."""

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
    """Wait, longer with every failure in a row."""

    number: int
    failures: int


@dataclass(frozen=True, slots=True)
class AwaitAssignment:
    """Wait until the catalog has a newer assignment than the one that a leaf refused."""

    number: int


@dataclass(frozen=True, slots=True)
class Release:
    """Feed these replicas in other lanes; ``positions`` are those that are known."""

    replicas: Replicas
    positions: Offsets


Effect = Ask | Read | Push | Wait | AwaitAssignment | Release
