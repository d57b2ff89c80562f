"""The data types of a verification: what is compared, and the differences that were found."""

import enum
from dataclasses import dataclass, field

from alder.catalog.positions import PartitionKey, PositionVector

EXIT_EQUAL = 0
EXIT_DIFFERS = 3
EXIT_NOT_PROVEN = 4


class Kind(enum.StrEnum):
    """The kind of a finding: how the serving shard differs from the log, or is damaged."""

    LOST = "lost"
    EXTRA = "extra"
    ALTERED = "altered"
    DEATHS = "deaths"
    QUARANTINE = "quarantine"
    UNREADABLE = "unreadable"
    DAMAGED = "damaged"
    ANSWER = "answer"
    INDEX = "index"
    TOTAL = "total"


@dataclass(frozen=True, slots=True)
class Range:
    """Offsets ``[begin, end)`` of a partition."""

    key: PartitionKey
    begin: int
    end: int

    @property
    def offsets(self) -> int:
        """The number of offsets."""
        return self.end - self.begin

    def __str__(self) -> str:
        return f"{self.key[0]}/{self.key[1]} offsets {self.begin} to {self.end - 1}"


@dataclass(frozen=True, slots=True)
class Finding:
    """One difference or piece of damage that verification found.

    If the finding concerns one row, ``row`` identifies the row as source/partition/offset. The
    field ``log`` is then the row's document in the copy rebuilt from the log. The field ``serving``
    is its document in the collection that users query. A field is None if that copy lacks the row.
    """

    kind: Kind
    shard: int
    detail: str
    row: str = ""
    row_id: str = ""
    log: str | None = None
    serving: str | None = None


@dataclass(frozen=True, slots=True)
class Refusal:
    """A part of the collection that can't be verified, and the reason why it can't."""

    part: str
    why: str


@dataclass(frozen=True, slots=True)
class ShardResult:
    """The result of verifying one replica of a shard: how much was compared, and what differs."""

    shard: int
    rows: int
    rows_serving: int
    deaths: int
    quarantined: int
    conditions: int
    blocks: int
    taken_in: bool
    """True if the checksums of all rows ever received, including removed ones, were compared."""
    findings: tuple[Finding, ...] = ()
    leaf: str = ""
    """The leaf that has the replica. Empty if the shard has only one replica."""
    refusals: tuple[Refusal, ...] = ()
    """What could not be compared in this replica, because an earlier release has decoded it."""

    @property
    def damaged(self) -> bool:
        """True if a part of the serving shard can't be read."""
        return any(one.kind in {Kind.UNREADABLE, Kind.DAMAGED} for one in self.findings)


@dataclass(frozen=True, slots=True)
class Coverage:
    """The shards and offset ranges that a verification compares, as of the positions ``at``.

    ``ranges`` are the records to read from the log and other sources. The flag ``whole`` is true if
    the ranges include all records up to those positions. The flag ``deaths`` is true if the
    verification can also check which rows were replaced or deleted.
    """

    at: PositionVector
    shards: tuple[int, ...]
    ranges: tuple[Range, ...]
    whole: bool
    deaths: bool = True
    refusals: tuple[Refusal, ...] = ()
    sampled: str = ""

    @property
    def offsets(self) -> int:
        """The number of offsets in all ranges."""
        return sum(one.offsets for one in self.ranges)

    def ranges_of(self, key: PartitionKey) -> list[Range]:
        """The ranges of one partition, ascending."""
        return sorted((one for one in self.ranges if one.key == key), key=lambda one: one.begin)


@dataclass(frozen=True, slots=True)
class Report:
    """The result of verifying a collection.

    Running the verification again with the same ``seed`` picks the same sample and the same filter
    conditions.
    """

    collection: str
    seed: int
    coverage: Coverage
    shards_total: int
    shards: tuple[ShardResult, ...]
    index_checks: int
    elapsed_s: float
    findings: tuple[Finding, ...] = field(default=())
    absent: tuple[Refusal, ...] = ()
    """Replicas that were not compared, because their leaves are down."""

    @property
    def all_findings(self) -> list[Finding]:
        """The findings of all shards, followed by the findings of the index check."""
        return [*(one for shard in self.shards for one in shard.findings), *self.findings]

    @property
    def all_refusals(self) -> list[Refusal]:
        """All that could not be verified, without repetitions."""
        of_shards = (refusal for shard in self.shards for refusal in shard.refusals)
        return list(dict.fromkeys([*self.coverage.refusals, *of_shards, *self.absent]))

    @property
    def exit_code(self) -> int:
        """The exit code: 0 for a match, 3 for a difference, 4 if some data was unverifiable."""
        if self.all_findings:
            return EXIT_DIFFERS
        return EXIT_NOT_PROVEN if self.all_refusals else EXIT_EQUAL
