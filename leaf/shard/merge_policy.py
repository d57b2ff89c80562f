"""The size-tiered policy that chooses which segments of a shard to merge. No I/O.

A tier holds segments with a similar number of rows. Once a tier has enough segments, some of these
segments are merged into one segment of the next tier. So each row is rewritten a logarithmic number
of times, and a query reads a logarithmic number of segments.

When a shard is idle, its segments are also merged across tiers, provided that the result is clearly
larger than each input. Values that repeat across those segments then share one dictionary.

A deleted row is kept as long as a query at an older cut can still see it
(:mod:`leaf.shard.expiry`). A segment in which many rows can be removed is rewritten regardless of
its tier.

Segments that are too large for a tier are *full*. All but the newest of them are merged once more,
each only with its neighbours in time. A lookup without a time range then visits fewer segments, and
a time range still selects few of them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from leaf.format.keyspace import SegmentEntry
from leaf.settings import LeafSettings

TIER_ROWS_MIN: Final = 1024
"""All segments with fewer rows belong to the lowest tier."""
_DISK_SHARE: Final = 4
"""A segment may take 1/N of a disk limit, so that the newest can stay when an older one moves."""
_BYTES_MIN: Final = 8 << 20
_SMALL_SHARE: Final = 4
_GROWTH_MAX: Final = 1.25
"""The result of a merge may be larger than its inputs together, which decide if it is allowed."""
_AT_REST_RATIO_MAX: Final = 2
"""When a shard is idle, a segment is merged with smaller ones only if their sizes are close.

The segment may have at most this many times the total rows of the smaller ones.
"""


@dataclass(frozen=True, slots=True)
class MergePolicy:
    """The settings for segment merges: ``factor`` segments of similar size are merged into one.

    The merged segment must not exceed ``rows_max`` and ``bytes_max``. A factor below 2 disables
    merging.
    """

    factor: int
    rows_max: int
    bytes_max: int

    @classmethod
    def of(cls, settings: LeafSettings) -> MergePolicy:
        """The policy for merges by size."""
        return cls(settings.merge_factor, settings.segment_rows_max, settings.segment_bytes_max)

    @classmethod
    def on_disk(cls, settings: LeafSettings) -> MergePolicy:
        """The same with segments that are small enough to stay within a disk limit."""
        policy, share_bytes = cls.of(settings), settings.disk_bytes // _DISK_SHARE
        if not settings.disk_bytes:
            return policy
        return replace(policy, bytes_max=min(policy.bytes_max, max(share_bytes, _BYTES_MIN)))

    def fits(self, entry: SegmentEntry) -> bool:
        """False for a segment too large to come from a merge by size, like one merged by time."""
        return entry.rows <= self.rows_max and entry.size_bytes <= _GROWTH_MAX * self.bytes_max

    def is_small(self, entry: SegmentEntry) -> bool:
        """True if a segment is worth merging even if it has to be fetched from object storage."""
        return _SMALL_SHARE * entry.rows <= self.rows_max and (
            _SMALL_SHARE * entry.size_bytes <= self.bytes_max
        )

    def is_full(self, entry: SegmentEntry) -> bool:
        """True if a segment exceeds half of a limit, so that two such segments may not fit."""
        return 2 * entry.rows > self.rows_max or 2 * entry.size_bytes > self.bytes_max


def choose_merges(
    segments: Sequence[SegmentEntry],
    policy: MergePolicy,
    droppable: Mapping[int, int],
    at_rest: bool = False,
) -> list[tuple[SegmentEntry, ...]]:
    """Chooses disjoint groups of segments to merge.

    A group is either two or more segments of one size tier, or a single segment in which at least
    half of the rows can be removed. ``droppable`` contains the number of removable rows of each
    segment.

    A segment is not merged within its tier if it exceeds half of the policy's row limit or byte
    limit. This ensures that any two eligible segments fit into one merged segment. And if a group
    stops growing because of a limit, its merged segment exceeds half of that limit and is not
    merged within its tier again.

    If no group is found and the shard is idle (``at_rest``), segments are merged across tiers.
    """
    chosen: list[tuple[SegmentEntry, ...]] = [
        (entry,) for entry in segments if is_mostly_gone(entry, droppable)
    ]
    if policy.factor < 2:
        return chosen
    tiers: dict[int, list[SegmentEntry]] = {}
    for entry in segments:
        if is_mostly_gone(entry, droppable):
            continue
        if not policy.is_full(entry):
            tiers.setdefault(tier_of(entry.rows, policy.factor), []).append(entry)
    for tier in tiers.values():
        while len(tier) >= policy.factor:
            group = _group(tier, policy)
            chosen.append(group)
            tier = tier[len(group) :]
    if not chosen and at_rest:
        group = _group_at_rest(segments, policy)
        return [group] if len(group) > 1 else []
    return chosen


def choose_old_merge(
    by_time: Sequence[SegmentEntry], policy: MergePolicy, young: int
) -> tuple[SegmentEntry, ...]:
    """Chooses neighbours among full segments, oldest first; none of the last ``young`` ones.

    A group waits until no further neighbour could join it, so each row is rewritten only once.
    """
    group: list[SegmentEntry] = []
    rows = size_bytes = 0
    for at, entry in enumerate(by_time):
        fits = rows + entry.rows <= policy.rows_max
        if policy.is_full(entry) or not (
            fits and size_bytes + entry.size_bytes <= policy.bytes_max
        ):
            if len(group) > 1:
                return tuple(group)
            group, rows, size_bytes = [], 0, 0
        if at >= len(by_time) - young:
            break
        if not policy.is_full(entry):
            group.append(entry)
            rows, size_bytes = rows + entry.rows, size_bytes + entry.size_bytes
    return ()


def is_mostly_gone(entry: SegmentEntry, droppable: Mapping[int, int]) -> bool:
    """True if at least half of a segment's rows can be removed."""
    return 2 * droppable.get(entry.segment, 0) >= entry.rows


def tier_of(rows: int, factor: int) -> int:
    """The size tier of a segment with ``rows`` rows."""
    tier, limit = 0, TIER_ROWS_MIN
    while rows >= limit:
        tier, limit = tier + 1, limit * factor
    return tier


def _group(tier: Sequence[SegmentEntry], policy: MergePolicy) -> tuple[SegmentEntry, ...]:
    rows = size_bytes = 0
    group: list[SegmentEntry] = []
    for entry in tier[: policy.factor]:
        rows, size_bytes = rows + entry.rows, size_bytes + entry.size_bytes
        if rows > policy.rows_max or size_bytes > policy.bytes_max:
            break
        group.append(entry)
    return tuple(group)


def _group_at_rest(
    segments: Sequence[SegmentEntry], policy: MergePolicy
) -> tuple[SegmentEntry, ...]:
    """Chooses the segments of an idle shard to merge, regardless of their size tiers.

    Segments are added to the group from the smallest up, until a size limit is reached. A segment
    that is much larger than the whole group so far starts a new group instead. The smaller
    segments still join that group if they fit, because its rows are rewritten anyway.
    """
    rows = size_bytes = 0
    group: set[int] = set()
    for entry in sorted(segments, key=lambda entry: entry.rows):
        if entry.rows > _AT_REST_RATIO_MAX * rows:
            rows = size_bytes = 0
            group.clear()
        rows, size_bytes = rows + entry.rows, size_bytes + entry.size_bytes
        if rows > policy.rows_max or size_bytes > policy.bytes_max:
            break
        group.add(entry.segment)
    largest = max((entry.rows for entry in segments if entry.segment in group), default=0)
    extended = tuple(one for one in segments if one.segment in group or one.rows < largest)
    if len(group) > 1 and _group(extended, replace(policy, factor=len(extended))) == extended:
        return extended
    return tuple(entry for entry in segments if entry.segment in group)
