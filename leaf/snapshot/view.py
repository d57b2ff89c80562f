"""The snapshot of a shard that readers use: an immutable value, replaced after each commit.

A reader takes the snapshot once. After that, the reader never waits for the writer and never sees a
partly applied push.
"""

import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, Final, cast

from alder.catalog.pins import Pin
from alder.catalog.positions import PartitionKey, PositionVector
from alder_common.catalog.schema import Schema
from leaf.format.keyspace import Counters
from leaf.rows.erasure_state import ErasureState
from leaf.rows.fold_marks import FoldMarks, UnfoldedRead
from leaf.rows.generations import NEVER_TRUNCATED, Generations
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import Streams
from leaf.rows.tombstones import Tombstones
from leaf.segment.segment_list import Segments
from leaf.snapshot.memtable import MemtableChunk

_REPLICAS: Final = itertools.count()
_SNAPSHOTS: Final = itertools.count()


@dataclass(frozen=True, slots=True, weakref_slot=True)
class ShardView:
    """An immutable snapshot of a shard.

    ``streams`` lists the shard's source partitions; a row id refers to a partition by its index in
    this list. ``replica`` is a number that uniquely identifies the opened replica; it is the same
    in all snapshots of that replica. ``number`` identifies the snapshot within this process.
    """

    streams: Streams
    positions: PositionVector
    segments: Segments
    tail: tuple[MemtableChunk, ...]
    tombstones: Tombstones
    schema: Schema
    counters: Counters
    log_time: LogTime = field(default_factory=LogTime)
    replica: int = field(default_factory=lambda: next(_REPLICAS))
    leader_epochs: Mapping[PartitionKey, int] = field(default_factory=dict)
    erasures: ErasureState = field(default_factory=ErasureState)
    rows_redriven: int = 0
    generations: Generations = NEVER_TRUNCATED
    folds: FoldMarks = field(default_factory=FoldMarks)
    pins: tuple[Pin, ...] = ()
    unfolded: UnfoldedRead | None = None
    """If set, queries see the rows that are not folded, instead of those that have not expired."""
    expiry_at: PositionVector | None = None
    """If set, the rows at every cut have expired as at this one."""
    number: int = field(default_factory=_SNAPSHOTS.__next__, init=False, compare=False)
    derived: dict[str, Any] = field(default_factory=dict, init=False, compare=False, repr=False)
    """What queries have computed from this snapshot. None of it may refer to the snapshot."""

    def with_all_stored(self) -> ShardView:
        """A snapshot in which no row is deleted, replaced or expired."""
        return replace(self, tombstones=Tombstones(), log_time=LogTime())

    def with_unfolded(self, read: UnfoldedRead) -> ShardView:
        """The snapshot as a view with totals reads it. Its queries share one, and its caches."""
        name = f"unfolded {read.retain_us}"
        if read.folding or name not in self.derived:
            made = replace(self, unfolded=read)
            return made if read.folding else self.derived.setdefault(name, made)
        return cast(ShardView, self.derived[name])

    def as_other_replica(self) -> ShardView:
        """The same rows, in a snapshot for which caches have nothing."""
        return replace(self, replica=next(_REPLICAS))

    @property
    def tail_rows(self) -> int:
        """The number of rows in the live tail."""
        return sum(map(attrgetter("rows"), self.tail))

    @property
    def rows_stored(self) -> int:
        """The number of stored rows, including deleted and replaced ones."""
        return self.tail_rows + self.segments.rows_count

    @property
    def tail_bytes(self) -> int:
        """The memory size of the live tail."""
        return sum(chunk.size_bytes for chunk in self.tail)
