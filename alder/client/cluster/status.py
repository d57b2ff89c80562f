"""The status of a server: its leaves, tailers, lags and problems, as plain values."""

from dataclasses import dataclass

from alder.catalog.model import Snapshot
from alder.catalog.positions import PositionVector
from alder.client.conversion.messages import from_message
from alder.contract.lag import US_PER_S
from alder.contract.source_state import State, state_of
from alder.v1 import common_pb2, leaf_pb2, query_pb2, tailer_pb2


@dataclass(frozen=True, slots=True)
class ShardState:
    """A shard on a leaf.

    ``rows``: rows that queries see. ``tail_rows``: the newest rows, which are not in a segment yet.
    ``rows_stored``: all rows on disk, also replaced, deleted and expired ones. ``rows_late``: rows
    that were already older than the retention period when they arrived. ``tombstones``: marks of
    replaced or deleted rows, kept for queries of earlier states.

    ``positions``: how far the shard has read the log. ``history_from``: the earliest positions at
    which it can be queried. ``retained_from_us``: the event time of the oldest rows that queries
    return, in microseconds since 1970 UTC; None for no limit. ``digest``: a checksum of all rows
    ever stored, independent of their order. ``damage``: describes unreadable data; "" if none was
    found. ``epoch``: the shard refuses rows from tailers that work with an earlier epoch of the
    collection.
    """

    collection: str
    shard: int
    rows: int
    tail_rows: int
    segments: int
    disk_bytes: int
    quarantined: int
    digest: str
    positions: PositionVector
    rows_stored: int
    rows_late: int
    tombstones: int
    history_from: PositionVector
    retained_from_us: int | None
    damage: str
    epoch: int

    @classmethod
    def from_proto(cls, message: leaf_pb2.ShardDescription) -> "ShardState":
        """Converts the protobuf message."""
        return from_message(
            cls,
            message,
            positions=PositionVector.from_proto(message.positions),
            history_from=PositionVector.from_proto(message.history_from),
            retained_from_us=(
                message.retained_from_us if message.HasField("retained_from_us") else None
            ),
        )


@dataclass(frozen=True, slots=True)
class CacheState:
    """A cache of a leaf. Hits, misses and evictions are counted since the leaf started."""

    name: str
    size_bytes: int
    size_bytes_max: int
    hits: int
    misses: int
    evictions: int

    @classmethod
    def from_proto(cls, message: leaf_pb2.CacheDescription) -> "CacheState":
        """Converts the protobuf message."""
        return from_message(cls, message)


@dataclass(frozen=True, slots=True)
class LeafState:
    """A leaf (a node that stores shards) that answered the status request."""

    node_id: str
    shards: tuple[ShardState, ...]
    caches: tuple[CacheState, ...]


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """How far the shards have read one partition; unknown values are None.

    ``next_offset``: the position of the shard that is furthest behind. ``end_offset``: the end of
    the partition. ``lag_s``: every record that was appended more than this many seconds ago is in
    all shards. ``applied_log_time_us``: the log time of the last record that is in all shards, in
    microseconds since 1970 UTC.
    """

    collection: str
    source: str
    partition: int
    next_offset: int
    end_offset: int | None
    lag_s: float | None = None
    applied_log_time_us: int | None = None

    @property
    def lag_records(self) -> int:
        """Records that queries don't see yet; 0 if the end of the partition is unknown."""
        return 0 if self.end_offset is None else max(self.end_offset - self.next_offset, 0)

    @classmethod
    def from_proto(cls, message: query_pb2.SourceLag) -> "PartitionLag":
        """Converts the protobuf message."""
        end = message.end_offset if message.end_offset >= 0 else None
        return cls(
            message.collection,
            message.source,
            message.partition,
            message.next_offset,
            end,
            message.lag_us / US_PER_S if message.HasField("lag_us") else None,
            message.applied_log_time_us or None,
        )


@dataclass(frozen=True, slots=True)
class PartitionProgress:
    """How far a tailer has read one partition.

    ``error``: why the tailer is stalled; "" if it is not. ``held_bytes``: the size of rows in the
    tailer's memory that no leaf has confirmed yet. ``at_open_transaction``: the next record of a
    topic is not committed yet. ``begin_offset``: the first offset that a paused topic still has.
    """

    collection: str
    source: str
    partition: int
    next_offset: int
    records: int
    quarantined: int
    error: str
    held_bytes: int
    paused: bool = False
    at_open_transaction: bool = False
    begin_offset: int | None = None
    state: State = State.READING

    @classmethod
    def from_proto(cls, message: tailer_pb2.PartitionProgress) -> "PartitionProgress":
        """Converts the protobuf message."""
        return from_message(
            cls,
            message,
            begin_offset=message.begin_offset if message.HasField("begin_offset") else None,
            state=state_of(message),
        )


@dataclass(frozen=True, slots=True)
class TailerState:
    """A tailer (a node that reads sources) that answered the status request."""

    node_id: str
    partitions: tuple[PartitionProgress, ...]


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem with a ``part`` of a collection (its log or a shard), and how to fix it."""

    collection: str
    part: str
    state: str
    message: str

    @classmethod
    def from_proto(cls, message: common_pb2.Problem) -> "Problem":
        """Converts the protobuf message."""
        return cls(message.collection, message.part, message.state, message.message)


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The state of the cluster; ``unreachable`` names the nodes that did not answer."""

    catalog: Snapshot
    leaves: tuple[LeafState, ...]
    tailers: tuple[TailerState, ...]
    lags: tuple[PartitionLag, ...]
    unreachable: tuple[str, ...]
    problems: tuple[Problem, ...] = ()
    warnings: tuple[str, ...] = ()
    """Warnings about unsafe settings, each with its remedy."""
    machines: tuple[common_pb2.Machine, ...] = ()

    @classmethod
    def from_proto(cls, message: query_pb2.StatusResponse) -> "ClusterStatus":
        """Converts the server's response."""
        return cls(
            catalog=Snapshot.from_proto(message.catalog),
            leaves=tuple(
                LeafState(
                    leaf.node_id,
                    tuple(map(ShardState.from_proto, leaf.shards)),
                    tuple(map(CacheState.from_proto, leaf.caches)),
                )
                for leaf in message.leaves
            ),
            tailers=tuple(
                TailerState(
                    tailer.node_id, tuple(map(PartitionProgress.from_proto, tailer.partitions))
                )
                for tailer in message.tailers
            ),
            lags=tuple(PartitionLag.from_proto(lag) for lag in message.lags),
            unreachable=tuple(message.unreachable),
            problems=tuple(map(Problem.from_proto, message.problems)),
            warnings=tuple(message.warnings),
            machines=tuple(message.machines),
        )

    def replicas(self, collection: str) -> dict[tuple[int, str], ShardState]:
        """The replicas on responding leaves, including those in transit, by shard and leaf."""
        known = ((leaf.node_id, one) for leaf in self.leaves for one in leaf.shards)
        return {(one.shard, leaf): one for leaf, one in known if one.collection == collection}

    def shards(self, collection: str) -> list[ShardState]:
        """One state per serving shard that responded: from its most advanced undamaged replica."""
        replicas, entry = self.replicas(collection), self.catalog.collections.get(collection)
        serving = (
            [replicas[key] for leaf in shard.leaves if (key := (shard.shard, leaf)) in replicas]
            for shard in (entry.shards if entry else ())
        )
        return [
            max(some, key=lambda one: (not one.damage, sum(one.positions.offsets.values())))
            for some in serving
            if some
        ]

    def progress(self) -> list[PartitionProgress]:
        """The progress of each partition, from the tailers that responded."""
        return [one for tailer in self.tailers for one in tailer.partitions]

    def rows(self, collection: str) -> int:
        """The number of rows of a collection, on the leaves that answered."""
        return sum(shard.rows for shard in self.shards(collection))

    def quarantined(self, collection: str) -> int:
        """The number of records of a collection in quarantine, on the leaves that answered."""
        return sum(shard.quarantined for shard in self.shards(collection))

    def lag_records(self, collection: str) -> int:
        """The number of records of a collection that queries don't see yet."""
        return sum(lag.lag_records for lag in self.lags if lag.collection == collection)
