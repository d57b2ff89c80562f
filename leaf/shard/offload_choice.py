"""Chooses the segments of a leaf that move to object storage. No I/O.

A segment moves when it is *finished*, meaning that no merge by size or time will read it again. It
moves earlier if the segments on the disk exceed their share of the disk limit. Half of what the
other data leaves of that limit is for segments, and the rest is for the cache.
"""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from leaf.format.keyspace import SegmentEntry
from leaf.settings import LeafSettings
from leaf.shard.merge_policy import MergePolicy

_SEGMENTS_SHARE_MIN: Final = 3
"""Segments may always take 1/N of the limit, so that a load or merge displaces no young one."""
_SEGMENT_SHARE_MAX: Final = 4
"""A segment may take 1/N of the limit, so that the newest rows can stay when an older one moves."""
_SEGMENT_BYTES_MIN: Final = 8 << 20


class LocalSegment(NamedTuple):
    """A segment on the disk. ``is_history``: all its rows are dead."""

    shard: Hashable
    entry: SegmentEntry
    time_high_us: int
    is_history: bool


def fitted(settings: LeafSettings) -> LeafSettings:
    """The settings with segments that are small enough for the disk limit."""
    if not settings.disk_bytes:
        return settings
    size_bytes = max(settings.disk_bytes // _SEGMENT_SHARE_MAX, _SEGMENT_BYTES_MIN)
    return replace(settings, segment_bytes_max=min(settings.segment_bytes_max, size_bytes))


def next_offload(
    segments: Sequence[LocalSegment], used_bytes: int, limit_bytes: int, settings: LeafSettings
) -> LocalSegment | None:
    """The segment to move next, if any. ``used_bytes`` is the size of all the leaf's replicas."""
    policy = MergePolicy.of(settings)
    own_bytes = sum(one.entry.size_bytes for one in segments)
    share_bytes = (limit_bytes - max(0, used_bytes - own_bytes)) // 2
    if own_bytes > max(share_bytes, limit_bytes // _SEGMENTS_SHARE_MIN):
        # A small segment would be fetched again for a merge.
        return min(segments, key=lambda one: (policy.is_small(one.entry), *_age(one)))
    full: dict[Hashable, list[LocalSegment]] = {}
    for one in sorted((one for one in segments if policy.is_full(one.entry)), key=_age):
        full.setdefault(one.shard, []).append(one)
    for own in full.values():
        old = own[: max(0, len(own) - settings.young_segments)]
        merged = [one for one in old if not policy.fits(one.entry)]
        # The merge of old segments waits for enough neighbours, and may leave some out.
        if merged or len(old) > 2 * settings.old_segment_factor:
            return (merged or old)[0]
    return None


def _age(segment: LocalSegment) -> tuple[bool, int, int]:
    return not segment.is_history, segment.time_high_us, segment.entry.segment
