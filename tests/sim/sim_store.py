"""A simulated log, and simulated leaves that accept pushes by the real leaf's rules."""

from collections.abc import Callable
from dataclasses import dataclass, field

from sim_network import Schedule

from alder.catalog.positions import PartitionKey, PositionVector
from alder.v1 import leaf_pb2
from alder_common.catalog.slots import slot_of_key, split_evenly
from leaf.rows.push_acceptance import AcceptanceState, Decision, PushHeader, applied
from tailer.partition.events import Replicas, ShardMap, Slice

COLLECTION_ID = 1
SOURCE = "log"
IDENTITY = "topic"
Decide = Callable[[AcceptanceState, PushHeader], Decision]
Reaches = Callable[[PositionVector, PositionVector], bool]


class Violation(AssertionError):
    """An invariant does not hold."""


@dataclass(frozen=True, slots=True)
class Record:
    """A record of the log, and its slot."""

    partition: int
    offset: int
    value: int
    slot: int


@dataclass(frozen=True, slots=True)
class Map:
    """A revision of the catalog: the replicas that serve, and those that are joining."""

    revision: int
    epoch: int
    serving: Replicas = frozenset()
    joining: Replicas = frozenset()

    @property
    def fed(self) -> ShardMap:
        return ShardMap(self.epoch, self.serving | self.joining, self.joining)


class Log:
    """Partitions of records; the truth that everything is compared with."""

    def __init__(self, partitions: int, shards: int) -> None:
        self.partitions: list[list[Record]] = [[] for _ in range(partitions)]
        self.slots = [range(*ends) for ends in split_evenly(shards)]
        """The slots of every shard that ever existed, by shard number."""
        self._count = 0

    def append(self, partition: int) -> None:
        """Adds a record with a value that no other record has."""
        records = self.partitions[partition]
        slot = slot_of_key(b"%d" % self._count)
        records.append(Record(partition, len(records), self._count, slot))
        self._count += 1

    def prefix(self, shard: int, partition: int, end: int) -> list[Record]:
        """What a shard must hold of a partition at a position."""
        return [r for r in self.partitions[partition][:end] if r.slot in self.slots[shard]]

    def at(self, vector: PositionVector) -> list[Record]:
        """All records of a cut, by partition and offset."""
        return [
            record
            for partition, records in enumerate(self.partitions)
            for record in records[: vector[SOURCE, partition]]
        ]

    def ends(self) -> PositionVector:
        """The offset after the last record."""
        return PositionVector({(SOURCE, n): len(r) for n, r in enumerate(self.partitions)})


@dataclass(frozen=True, slots=True)
class Commit:
    """The state of a shard's rows and positions after one atomic write."""

    state: AcceptanceState
    rows: dict[int, tuple[Record, ...]]


@dataclass(slots=True)
class ShardStore:
    """A shard's commits. ``commits[0]`` is durable; a crash may lose any suffix of the rest."""

    commits: list[Commit] = field(
        default_factory=lambda: [Commit(AcceptanceState(COLLECTION_ID, 0), {})]
    )

    @property
    def now(self) -> Commit:
        return self.commits[-1]


@dataclass(frozen=True, slots=True)
class PushMessage:
    """A push on the wire: for each shard the slice and its rows."""

    epoch: int
    assignment: int
    partition: int
    to_offset: int
    slices: tuple[tuple[Slice, tuple[Record, ...]], ...]


class Leaf:
    """A leaf process with its disk."""

    def __init__(
        self, name: str, schedule: Schedule, log: Log, decide: Decide, reaches: Reaches
    ) -> None:
        self.name = name
        self.up = True
        self.advances = 0
        self.map = Map(0, 0)
        self.assignment = 0
        self._newest: dict[tuple[int, int], int] = {}
        self._schedule = schedule
        self._log = log
        self._decide = decide
        self._reaches = reaches
        self._stores: dict[int, ShardStore] = {}

    def take_assignment(self, assignment: int) -> None:
        """Receives an assignment number, which may be stale."""
        self.assignment = max(self.assignment, assignment)

    def take_map(self, shard_map: Map) -> None:
        """Opens the replicas that serve, and drops those that are not fed any more."""
        if shard_map.revision <= self.map.revision:
            return
        self.map = shard_map
        fed = shard_map.fed.replicas
        self._stores = {n: one for n, one in self._stores.items() if (n, self.name) in fed}
        self._newest = {key: n for key, n in self._newest.items() if key[0] in self._stores}
        for shard, leaf in sorted(shard_map.serving):
            if leaf == self.name:
                self._stores.setdefault(shard, ShardStore())

    def apply(self, push: PushMessage) -> dict[int, Decision] | None:
        """Applies a push and returns the response; None while the leaf is down."""
        if not self.up:
            return None
        return {piece.shard: self._apply(push, piece, rows) for piece, rows in push.slices}

    def _apply(self, push: PushMessage, piece: Slice, rows: tuple[Record, ...]) -> Decision:
        shard, begin = piece.shard, piece.begin
        if shard not in self._stores:
            return Decision(leaf_pb2.APPLY_STATUS_NOT_OWNER, 0)
        store = self._stores[shard]
        header = PushHeader(
            COLLECTION_ID,
            push.epoch,
            SOURCE,
            push.partition,
            IDENTITY,
            begin,
            push.to_offset,
            assignment=push.assignment,
            empty_offsets=piece.empty_offsets,
        )
        state = store.now.state.informed(self.map.epoch, self.assignment, header)
        decision = self._decide(state, header)
        self._schedule.note(
            f"{self.name} shard {shard} p{push.partition} [{begin},{push.to_offset}) "
            f"-> {decision.status} {decision.next_offset}"
        )
        if decision.accepted:
            self._check_assignment(push, shard)
            known = store.now.rows.get(push.partition, ())
            changed = {**store.now.rows, push.partition: known + rows}
            store.commits.append(Commit(applied(state, header), changed))
            self.check(shard)
        return decision

    def _check_assignment(self, push: PushMessage, shard: int) -> None:
        """Checks that no previous owner writes to a partition after its new owner has."""
        newest = self._newest.get((shard, push.partition), 0)
        if push.assignment < max(newest, self.assignment):
            raise Violation(
                f"{self.name}: shard {shard} p{push.partition} took a push by assignment "
                f"{push.assignment} after {newest}"
            )
        self._newest[shard, push.partition] = push.assignment

    def check(self, shard: int) -> None:
        """Checks I2: a shard holds exactly the log's prefix up to its position."""
        commit = self._stores[shard].now
        for partition in range(len(self._log.partitions)):
            end = commit.state.positions[SOURCE, partition]
            expected = self._log.prefix(shard, partition, end)
            if list(commit.rows.get(partition, ())) != expected:
                raise Violation(f"{self.name}: shard {shard} p{partition} is no prefix at {end}")

    def positions(self) -> dict[int, PositionVector] | None:
        """The position of each open shard; None while the leaf is down."""
        if not self.up:
            return None
        return {shard: store.now.state.positions for shard, store in self._stores.items()}

    def execute(self, shards: list[int], vector: PositionVector) -> list[Record] | None:
        """The rows of the shards within the cut; None if the leaf can't serve all of them."""
        found: list[Record] = []
        positions = self.positions() or {}
        for shard in shards:
            if shard not in positions or not self._reaches(positions[shard], vector):
                return None
            for key in vector:
                found += _below(self._stores[shard].now, key, vector[key])
        return found

    def sync(self) -> None:
        """Makes every commit durable."""
        if self.up:
            for store in self._stores.values():
                del store.commits[:-1]

    def crash(self) -> None:
        """Crashes the leaf; each shard loses some of its commits that were not durable."""
        self.up = False
        for shard, store in self._stores.items():
            kept = self._schedule.random.randint(1, len(store.commits))
            del store.commits[kept:]
            del store.commits[:-1]
            self.check(shard)

    def open(self, shard: int, at: PositionVector) -> None:
        """Opens a joining replica from a checkpoint that was taken at these positions."""
        if (shard, self.name) in self.map.joining and shard not in self._stores:
            rows = {key[1]: tuple(self._log.prefix(shard, key[1], at[key])) for key in at}
            state = AcceptanceState(COLLECTION_ID, 0, at)
            self._stores[shard] = ShardStore([Commit(state, rows)])


def _below(commit: Commit, key: PartitionKey, end: int) -> list[Record]:
    return [record for record in commit.rows.get(key[1], ()) if record.offset < end]
