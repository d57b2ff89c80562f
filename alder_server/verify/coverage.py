"""Decides how much of a collection ``alder verify`` compares: everything, or only a sample.

In a collection without a key, rows don't depend on each other, so a sample is a set of offset
ranges. In a collection with a key, a row may replace any earlier row. For such a collection, a
sample is a set of shards, and each of these shards is rebuilt from the whole log. The same
applies after a DELETE.

If the log no longer has its oldest records, the rows from those records can't be checked. In a
collection with a key, it is then also unknown which row should be the latest for each key.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder_common.cluster.log_reach import BEGINNING
from alder_server.verify.model import Coverage, Range, Refusal

BLOCK_OFFSETS: Final = 4096
"""This many consecutive keyless rows hash to the same slot, so each block belongs to one shard."""
BLOCKS_PER_PARTITION_MAX: Final = 1024
OFFSETS_FULL_MAX: Final = 5_000_000
"""By default everything is compared up to this number of offsets, and a sample above it."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What the user asked to compare: a fraction of the data, specific shards, and a random seed.

    If ``fraction`` is None, the size of the collection decides. A collection with up to
    :data:`OFFSETS_FULL_MAX` offsets is compared in full, and a larger collection is sampled.
    """

    fraction: float | None = None
    shards: tuple[int, ...] = ()
    seed: int = 0


def coverage_of(
    collection: Collection,
    at: PositionVector,
    begins: Mapping[PartitionKey, int],
    unreadable: Mapping[PartitionKey, str],
    wanted: Wanted,
    expired: PositionVector = BEGINNING,
) -> Coverage:
    """Decides which shards and offset ranges to compare, as of the positions ``at``.

    The dict ``begins`` maps each partition to its first available offset. The dict ``unreadable``
    contains an error message for each partition that can't be read at all. Records before
    ``expired`` have no visible rows, so a comparison without them is still complete.
    """
    ends = sorted(at.offsets.items())
    everything = [Range(key, expired[key], end) for key, end in ends if end > expired[key]]
    left, refusals = _left(everything, begins, unreadable)
    shards = tuple(wanted.shards or sorted(shard.shard for shard in collection.shards))
    whole = not refusals and not expired.offsets
    coverage = Coverage(at, shards, tuple(left), whole, True, tuple(refusals))
    if refusals and (collection.keyed or collection.has_deletions):
        coverage = _without_beginning(coverage, collection)
    fraction = wanted.fraction
    if fraction is None:
        fraction = min(1.0, OFFSETS_FULL_MAX / max(1, coverage.offsets))
    if fraction < 1 and coverage.ranges:
        coverage = _sampled(coverage, collection, fraction, Random(wanted.seed))
    return coverage


def split_at(ranges: Sequence[Range], at: PositionVector) -> tuple[list[Range], list[Range]]:
    """Returns the parts of the ranges before some positions, and the parts from there on."""
    before = [replace(one, end=min(one.end, at[one.key])) for one in ranges]
    after = [replace(one, begin=max(one.begin, at[one.key])) for one in ranges]
    return [one for one in before if one.offsets > 0], [one for one in after if one.offsets > 0]


def from_baseline(coverage: Coverage, collection: Collection, baseline: PositionVector) -> Coverage:
    """Leaves out the rows from before an upgrade, which today's rules decode otherwise."""
    before, after = split_at(coverage.ranges, baseline)
    why = "an earlier release has decoded these records by other rules; a rebuild applies today's"
    refusals = (*coverage.refusals, *(Refusal(str(one), why) for one in before))
    coverage = replace(coverage, ranges=tuple(after), whole=False, refusals=refusals)
    is_dependent = collection.keyed or collection.has_deletions
    return _without_beginning(coverage, collection) if is_dependent else coverage


def _left(
    everything: Sequence[Range],
    begins: Mapping[PartitionKey, int],
    unreadable: Mapping[PartitionKey, str],
) -> tuple[list[Range], list[Refusal]]:
    left, refusals = [], []
    for one in everything:
        begin = begins.get(one.key, 0)
        if one.key in unreadable:
            refusals.append(Refusal(str(one), unreadable[one.key]))
        elif begin > one.begin:
            gone = replace(one, end=min(begin, one.end))
            refusals.append(
                Refusal(str(gone), f"the log begins at offset {begin}; retention removed the rest")
            )
            if begin < one.end:
                left.append(replace(one, begin=begin))
        else:
            left.append(one)
    return left, refusals


def _without_beginning(coverage: Coverage, collection: Collection) -> Coverage:
    """Limits the comparison for a keyed collection whose oldest records can't be compared.

    Without those records, the rebuild can't tell which rows were replaced or deleted, so only the
    content of the documents is compared. If the collection also removes old rows (it has a
    retention or history limit), or builds documents on earlier ones, nothing is compared.
    """
    kept = collection.settings
    if kept.removes_rows or collection.builds_on_earlier:
        what = "the documents" if collection.builds_on_earlier else "which rows have expired"
        why = f"the records that determine {what} can't be compared"
        refusal = Refusal("all rows", why)
        return replace(coverage, ranges=(), refusals=(*coverage.refusals, refusal))
    why = "the latest version of each key depends on records that can't be compared"
    refusal = Refusal("deletions and query results", why)
    return replace(coverage, deaths=False, refusals=(*coverage.refusals, refusal))


def _sampled(coverage: Coverage, collection: Collection, fraction: float, rng: Random) -> Coverage:
    if collection.keyed or collection.has_deletions:
        count = max(1, round(fraction * len(coverage.shards)))
        if count == len(coverage.shards):
            return coverage
        shards = tuple(sorted(rng.sample(coverage.shards, count)))
        description = f"{count} of {len(coverage.shards)} shards"
        return replace(coverage, shards=shards, sampled=description)
    ranges = [part for one in coverage.ranges for part in _some(one, fraction, rng)]
    offsets = sum(one.offsets for one in ranges)
    description = f"{offsets:,} of {coverage.offsets:,} offsets"
    return replace(coverage, ranges=tuple(ranges), whole=False, sampled=description)


def _some(one: Range, fraction: float, rng: Random) -> list[Range]:
    """Picks a random sample of about ``fraction`` of an offset range, as a list of subranges.

    A range of the log is sampled in blocks of offsets, and the last block is always included. A
    range of any other source is taken whole or not at all, because a file can only be read from its
    beginning.
    """
    if one.key[0] != LOG_SOURCE:
        return [one] if rng.random() < fraction else []
    size = BLOCK_OFFSETS * -(-one.offsets // (BLOCK_OFFSETS * BLOCKS_PER_PARTITION_MAX))
    first, last = one.begin // size, (one.end - 1) // size
    count = round(fraction * (last - first))
    found: list[Range] = []
    for block in [*sorted(rng.sample(range(first, last), min(count, last - first))), last]:
        begin, end = max(one.begin, block * size), min(one.end, (block + 1) * size)
        if found and found[-1].end == begin:
            begin = found.pop().begin
        found.append(Range(one.key, begin, end))
    return found
