"""A simulated replica of a collection with retention, built on the real leaf's clock and view."""

from dataclasses import dataclass, field, replace

import numpy as np
import pyarrow as pa

from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PositionVector
from alder_common.catalog.schema import Schema
from leaf.format.keyspace import Counters
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import PLACE_BITS, Streams, cut_ends
from leaf.rows.tombstones import Tombstones
from leaf.segment.segment_list import Segments
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView

SOURCE = "log"
TICK_US = 1_000_000
SETTINGS = CollectionSettings(retain_us=80 * TICK_US)
PARTITIONS = 2
STREAMS = Streams((SOURCE, number) for number in range(PARTITIONS))


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """A record of the log, which is one row of one shard."""

    partition: int
    offset: int
    shard: int
    log_time_us: int
    time_us: int

    def is_in(self, cut: PositionVector) -> bool:
        return self.offset < cut[SOURCE, self.partition]


@dataclass(frozen=True, slots=True)
class Files:
    """What a replica has stored at one moment; also a checkpoint."""

    positions: PositionVector = field(default_factory=PositionVector)
    rows: tuple[Event, ...] = ()
    clock: LogTime = field(default_factory=lambda: LogTime.of(SETTINGS, ()))

    def pushed(self, partition: int, end: int, rows: list[Event]) -> Files:
        clock = self.clock
        if rows:
            steps = clock.steps(partition, np.asarray([one.log_time_us for one in rows]))
            clock = clock.passed(partition, np.asarray([one.offset for one in rows]), steps)
        return Files(self.positions.advanced((SOURCE, partition), end), (*self.rows, *rows), clock)

    def at(self, cut: PositionVector) -> list[Event] | None:
        """The visible rows at a cut; None if the replica refuses the cut."""
        ends = cut_ends(STREAMS, cut)
        if not self.positions.reaches(cut) or self.clock.missing(ends) is not None:
            return None
        oldest_us = self.clock.oldest_us(ends)
        rows = (one for one in self.rows if one.is_in(cut))
        return sorted(one for one in rows if oldest_us is None or one.time_us >= oldest_us)

    def view(self) -> ShardView:
        ids = [one.partition << PLACE_BITS | one.offset for one in self.rows]
        times = [one.time_us for one in self.rows]
        table = pa.table({"_birth": ids, "_time": times, "_log_time": times})
        tail = (MemtableChunk(0, table),) if ids else ()
        view = ShardView(
            STREAMS, self.positions, Segments(), tail, Tombstones(), Schema(), Counters()
        )
        return replace(view, log_time=self.clock)


@dataclass(slots=True)
class SimReplica:
    """``target`` is what the replica must reach before it serves; None while that is unknown."""

    now: Files = field(default_factory=Files)
    durable: Files = field(default_factory=Files)
    target: PositionVector | None = field(default_factory=PositionVector)
    up: bool = True

    @property
    def serves(self) -> bool:
        return self.up and self.target is not None and self.now.positions.reaches(self.target)

    def put_back(self, files: Files) -> None:
        """Replaces the replica's files with older ones, or with none."""
        self.now, self.durable, self.target = files, files, None
