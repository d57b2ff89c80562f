"""Chooses the segments of a leaf that move to object storage. No I/O.

A segment moves when it is *finished*, meaning that no merge by size or time will read it again. It
moves earlier if the segments on the disk exceed their share of the disk limit. Half of what the
other data leaves of that limit is for segments, and the rest is for the cache. The newest rows stay
whatever the share, because a segment never returns to the disk, while most other data soon goes.
"""

from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple

from leaf.format.keyspace import SegmentEntry
from leaf.settings import LeafSettings
from leaf.shard.merge_policy import MergePolicy

_YOUNG_SHARE: Final = 3
"""Segments get 1/N of the limit before the cache gets any, so that recent rows stay."""
_NEWEST_SHARE: Final = 16
"""The segments with the newest 1/N of the limit stay even beyond it."""


class LocalSegment(NamedTuple):
    """A segment on the disk. ``is_history``: all its rows are dead.

    ``newest`` has its highest event time and row id.
    """

    shard: Hashable
    entry: SegmentEntry
    newest: tuple[int, int]
    is_history: bool


def segments_share(other_bytes: int, limit_bytes: int) -> int:
    """How much of the disk segments may take, given the size of all other data but the cache."""
    left_bytes = limit_bytes - other_bytes
    young_bytes = min(left_bytes, limit_bytes // _YOUNG_SHARE)
    return max(left_bytes // 2, young_bytes, 0)


def next_offload(
    segments: Sequence[LocalSegment], other_bytes: int, limit_bytes: int, settings: LeafSettings
) -> LocalSegment | None:
    """The segment to move next, if any. The sizes are as for :func:`segments_share`."""
    policy, on_disk = MergePolicy.of(settings), MergePolicy.on_disk(settings)
    if on_disk != policy and (large := [one for one in segments if not on_disk.fits(one.entry)]):
        return min(large, key=_age)
    share_bytes = segments_share(other_bytes, limit_bytes)
    if sum(one.entry.size_bytes for one in segments) > share_bytes and (
        older := _without_newest(segments, limit_bytes // _NEWEST_SHARE)
    ):
        # A small segment would be fetched again for a merge.
        return min(older, key=lambda one: (on_disk.is_small(one.entry), *_age(one)))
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


def _without_newest(segments: Sequence[LocalSegment], size_bytes: int) -> list[LocalSegment]:
    """Leaves out as many of the newest segments with live rows as it takes to reach a size."""
    older = sorted(segments, key=_age)
    while older and size_bytes > 0 and not older[-1].is_history:
        size_bytes -= older.pop().entry.size_bytes
    return older


def _age(segment: LocalSegment) -> tuple[bool, tuple[int, int]]:
    return not segment.is_history, segment.newest
