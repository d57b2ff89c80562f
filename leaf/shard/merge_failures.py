"""Remembers failed merges, so that a segment that can't be merged does not block the others.

A group that keeps failing is halved. The segments of a failing pair are *set aside*: they are only
rewritten alone, to remove erased or expired rows. If even that fails, it is done in the plain
encoding. No I/O.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from leaf.format.keyspace import SegmentEntry

FORGET_AFTER_S: Final = 3_600.0
"""The cause may have been the machine and not the data, so all merges are tried again."""


class _Limit(NamedTuple):
    """The most inputs that a merge of a segment may have; None after only one failure."""

    inputs_max: int | None
    failed_s: float


@dataclass(frozen=True, slots=True)
class MergeFailures:
    """The recent failures of one shard, by segment number."""

    limits: Mapping[int, _Limit] = field(default_factory=dict)

    def with_failure(self, inputs: Sequence[int], now_s: float) -> MergeFailures:
        """Adds a failed merge of these segments."""
        half = len(inputs) // 2
        added = {one: _Limit(half if one in self.limits else None, now_s) for one in inputs}
        return MergeFailures({**self.limits, **added})

    def recent(self, now_s: float) -> MergeFailures:
        """Leaves out the failures that are older than FORGET_AFTER_S."""
        since_s = now_s - FORGET_AFTER_S
        return MergeFailures({at: one for at, one in self.limits.items() if one.failed_s > since_s})

    def is_set_aside(self, segment: int) -> bool:
        """True if the segment must not be merged with others."""
        return self._inputs_max(segment) in (0, 1)

    def needs_plain(self, segment: int) -> bool:
        """True if the segment could not even be rewritten alone."""
        return self._inputs_max(segment) == 0

    def shorten(self, group: Sequence[SegmentEntry]) -> Sequence[SegmentEntry]:
        """The first segments of a group, as many as all its members allow."""
        limits = (self._inputs_max(one.segment) for one in group)
        return group[: min(filter(None, limits), default=len(group))]

    def _inputs_max(self, segment: int) -> int | None:
        return self.limits[segment].inputs_max if segment in self.limits else None
