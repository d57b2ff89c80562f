"""Dataclasses that describe the status of a server: its leaves, tailers, lags and problems."""

from dataclasses import dataclass

from alder.catalog.model import Snapshot
from alder.catalog.positions import PositionVector
from alder.conversion.messages import from_message
from alder.states.lag import US_PER_S
from alder.states.source_state import State, state_of
from alder.v1 import common_pb2, leaf_pb2, query_pb2, tailer_pb2


@dataclass(frozen=True, slots=True)
class ShardState:
    """The state of one replica of a shard, as reported by its leaf.

    ``rows`` counts the rows that queries see. ``tail_rows`` counts the newest rows, which are not
    in a segment yet. ``rows_stored`` counts all rows on disk, including replaced, deleted and
    expired rows. ``rows_late`` counts rows that were already older than the retention period when
    they arrived. ``tombstones`` counts the markers of replaced or deleted rows, which are kept for
    ``AS OF`` queries.

    ``positions`` says how far the replica has read the log, and ``history_from`` holds the earliest
    positions at which the replica can be queried. ``retained_from_us`` is the oldest event time
    that queries return, in microseconds since 1970 UTC, or None for no limit.

    ``digest`` is a checksum of all rows ever stored, independent of their order. ``damage``
    describes unreadable data, and is empty if no damage was found. ``epoch`` is a version of the
    shard map. The replica rejects rows from a tailer that uses an older version.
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
    """The statistics of one cache on a leaf, counted since the leaf started."""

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
class StorageState:
    """A leaf's use of object storage. Requests and hits are counted since the leaf started."""

    url: str
    stored_bytes: int
    disk_bytes: int
    disk_bytes_max: int
    requests: int
    fetched_bytes: int
    failures: int
    hits: int
    misses: int
    other_pins: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SavedState:
    """What the loss of all disks would cost a server with object storage.

    The store lacks ``unsaved_records`` of the log, and has all that is older than ``unsaved_s``.
    A restored server would need ``source_records`` from files and Kafka topics again.
    """

    url: str
    server: str
    unsaved_records: int
    unsaved_s: float
    other_servers: tuple[str, ...]
    source_records: int = 0

    @property
    def cost(self) -> str:
        """The same in words."""
        costs = []
        if self.unsaved_s:
            costs.append(
                f"{self.unsaved_records:,} records, and {self.unsaved_s:,.0f} s of changes at most"
            )
        if self.source_records:
            costs.append(f"{self.source_records:,} records, unless their files or topics keep them")
        return "; also ".join(costs) or "nothing"


@dataclass(frozen=True, slots=True)
class LeafState:
    """A leaf (a node that stores shards) that answered the status request."""

    node_id: str
    shards: tuple[ShardState, ...]
    caches: tuple[CacheState, ...]
    storage: StorageState | None = None


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """How far the shards are behind in one partition of a source. Unknown values are None.

    ``next_offset`` is the position of the shard that is furthest behind, and ``end_offset`` is the
    end of the partition. ``lag_s`` is the lag in seconds: all shards have every record that is more
    than ``lag_s`` seconds old. ``applied_log_time_us`` is the log time of the last record that all
    shards have, in microseconds since 1970 UTC. ``begin_offset`` is the oldest offset that the log
    has on its disk, while object storage may have earlier ones; it is None for other sources.
    """

    collection: str
    source: str
    partition: int
    next_offset: int
    end_offset: int | None
    lag_s: float | None = None
    applied_log_time_us: int | None = None
    begin_offset: int | None = None

    @property
    def lag_records(self) -> int:
        """The number of records that queries don't see yet; 0 if the partition's end is unknown."""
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
            message.begin_offset if message.HasField("begin_offset") else None,
        )


@dataclass(frozen=True, slots=True)
class PartitionProgress:
    """How far a tailer has read one partition.

    ``error`` says why the tailer is stalled, and is otherwise empty. ``held_bytes`` is the size of
    the rows that the tailer keeps in memory because no leaf has acknowledged them yet.
    ``at_open_transaction`` is true if the next record belongs to an uncommitted Kafka transaction.
    ``begin_offset`` is the oldest offset that Kafka still has; it is reported for a paused topic.
    For a PostgreSQL table or followed files, ``backlog_bytes`` is what the source has to keep for
    Alder, and ``activity`` describes long work such as a snapshot.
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
    backlog_bytes: int | None = None
    activity: str = ""

    @classmethod
    def from_proto(cls, message: tailer_pb2.PartitionProgress) -> "PartitionProgress":
        """Converts the protobuf message."""
        return from_message(
            cls,
            message,
            begin_offset=message.begin_offset if message.HasField("begin_offset") else None,
            state=state_of(message),
            backlog_bytes=message.backlog_bytes if message.HasField("backlog_bytes") else None,
        )


@dataclass(frozen=True, slots=True)
class TailerState:
    """A tailer (a node that reads sources) that answered the status request."""

    node_id: str
    partitions: tuple[PartitionProgress, ...]


@dataclass(frozen=True, slots=True)
class ControllerState:
    """A controller of a cluster. ``live`` is true if it responded."""

    node_id: str
    address: str
    live: bool
    leader: bool

    @property
    def state(self) -> str:
        """One of ``leader``, ``standby`` and ``no answer``."""
        return "leader" if self.leader else "standby" if self.live else "no answer"


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem with a collection or a node. ``message`` describes it and how to fix it.

    ``part`` says what is affected: the collection's log or one of its shards. For a problem with a
    node, ``part`` is the node's id and ``collection`` is empty.
    """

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
    """The state of the cluster; ``unreachable`` holds the nodes that did not respond."""

    catalog: Snapshot
    leaves: tuple[LeafState, ...]
    tailers: tuple[TailerState, ...]
    lags: tuple[PartitionLag, ...]
    unreachable: tuple[str, ...]
    problems: tuple[Problem, ...] = ()
    warnings: tuple[str, ...] = ()
    """Warnings about unsafe settings, each with its remedy."""
    machines: tuple[common_pb2.Machine, ...] = ()
    controllers: tuple[ControllerState, ...] = ()
    saved: SavedState | None = None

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
                    from_message(
                        StorageState, leaf.storage, other_pins=tuple(leaf.storage.other_pins)
                    )
                    if leaf.HasField("storage")
                    else None,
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
            controllers=tuple(from_message(ControllerState, one) for one in message.controllers),
            saved=from_message(
                SavedState, message.saved, other_servers=tuple(message.saved.other_servers)
            )
            if message.HasField("saved")
            else None,
        )

    def replicas(self, collection: str) -> dict[tuple[int, str], ShardState]:
        """Returns the state of a collection's replicas, keyed by shard number and leaf.

        The result includes replicas that a job is adding or removing. It omits replicas on leaves
        that did not respond.
        """
        known = ((leaf.node_id, one) for leaf in self.leaves for one in leaf.shards)
        return {(one.shard, leaf): one for leaf, one in known if one.collection == collection}

    def shards(self, collection: str) -> list[ShardState]:
        """Returns the state of each serving shard of a collection, taken from one replica.

        Undamaged replicas are preferred. Among those replicas, the one with the highest log
        position is used. A shard is omitted if none of its replicas responded.
        """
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
        """Counts the rows of a collection. Only leaves that responded are included."""
        return sum(shard.rows for shard in self.shards(collection))

    def quarantined(self, collection: str) -> int:
        """Counts a collection's quarantined records. Only leaves that responded are included."""
        return sum(shard.quarantined for shard in self.shards(collection))

    def lag_records(self, collection: str) -> int:
        """Counts the records in a collection's sources that are not yet visible to queries."""
        return sum(lag.lag_records for lag in self.lags if lag.collection == collection)
