"""Chooses the segments of a leaf that move to object storage. No I/O.

A segment moves when it is *finished*, meaning that no merge by size or time will read it again. It
moves earlier if the segments on the disk exceed their share of the disk limit. Half of what the
other data leaves of that limit is for segments, and the rest is for the cache.
"""

from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple

from leaf.format.keyspace import SegmentEntry
from leaf.settings import LeafSettings
from leaf.shard.merge_policy import MergePolicy

_SEGMENTS_SHARE_MIN: Final = 3
"""Segments may always take 1/N of the limit, so that a load or merge displaces no young one."""


class LocalSegment(NamedTuple):
    """A segment on the disk. ``is_history``: all its rows are dead.

    ``newest`` has its highest event time and row id.
    """

    shard: Hashable
    entry: SegmentEntry
    newest: tuple[int, int]
    is_history: bool


def next_offload(
    segments: Sequence[LocalSegment], used_bytes: int, limit_bytes: int, settings: LeafSettings
) -> LocalSegment | None:
    """The segment to move next, if any. ``used_bytes`` is the size of all the leaf's replicas."""
    policy, on_disk = MergePolicy.of(settings), MergePolicy.on_disk(settings)
    if on_disk != policy and (large := [one for one in segments if not on_disk.fits(one.entry)]):
        return min(large, key=_age)
    own_bytes = sum(one.entry.size_bytes for one in segments)
    share_bytes = (limit_bytes - max(0, used_bytes - own_bytes)) // 2
    if own_bytes > max(share_bytes, limit_bytes // _SEGMENTS_SHARE_MIN):
        # A small segment would be fetched again for a merge.
        return min(segments, key=lambda one: (on_disk.is_small(one.entry), *_age(one)))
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


def _age(segment: LocalSegment) -> tuple[bool, tuple[int, int]]:
    return not segment.is_history, segment.newest
