"""Chooses the next merge of a shard, in the order of urgency. No I/O.

1. A segment with erased rows is rewritten alone.
2. Segments are merged by size (:mod:`leaf.shard.merge_policy`).
3. A segment is rewritten if it has an outdated index, or to move its many dead rows to another.
4. Old segments are merged with their neighbours in time, unless a bulk load is running.
5. A segment that was set aside after failed merges is rewritten if most of its rows can go.

Segments in which every row is dead are merged only with each other, unless they are small, so that
current queries never read them.

A segment in object storage is merged by size only if it is small. If a small disk made it move
before it was full, it is merged once by time, because each segment costs requests.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from leaf.format.keyspace import SegmentEntry
from leaf.rows.tombstones import Archive
from leaf.segment.long_values import MERGED_LONG_BYTES_MAX
from leaf.segment.member_choice import MERGED_ELEMENTS_MAX
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.settings import LeafSettings
from leaf.shard.merge_failures import MergeFailures
from leaf.shard.merge_policy import MergePolicy, choose_merges, choose_old_merge, is_mostly_gone

OLD_COLUMN_BYTES_MAX: Final = 512 << 20
"""Some readers decode a whole column, so old segments are not merged beyond this size of one."""
_SPLIT_SHARE: Final = 4
"""Dead rows get a segment of their own if they are at least 1/N of a usual seal."""
_MERGED_DEAD_SHARE: Final = 8


@dataclass(frozen=True, slots=True)
class MergeState:
    """All that the choice depends on. ``droppable`` has the removable rows by segment.

    ``unavailable`` are the segments that are being uploaded, or that can't be fetched now.
    ``index_settings`` is the digest that all segments should have, if the settings have changed.
    """

    entries: Sequence[SegmentEntry]
    segments: Segments
    archive: Archive
    droppable: Mapping[int, int]
    with_erased: frozenset[int]
    is_at_rest: bool
    is_loading: bool
    unavailable: frozenset[int]
    failures: MergeFailures
    index_settings: int | None = None


def next_merge(state: MergeState, settings: LeafSettings) -> Sequence[SegmentEntry]:
    """The segments to merge next; none if no merge is needed."""
    available = [one for one in state.entries if one.segment not in state.unavailable]
    if erased := [one for one in available if one.segment in state.with_erased]:
        return erased[:1]
    usual = [one for one in available if not state.failures.is_set_aside(one.segment)]
    if chosen := _choose_among(usual, state, settings):
        return state.failures.shorten(chosen)
    return [one for one in available if is_mostly_gone(one, state.droppable)][:1]


def _choose_among(
    available: Sequence[SegmentEntry], state: MergeState, settings: LeafSettings
) -> Sequence[SegmentEntry]:
    policy = MergePolicy.on_disk(settings)
    dead = {number: len(rows) for number, rows in state.archive.dead.items()}
    weighed = _weighed(available, state.segments, policy)
    remote = {one.number for one in state.segments if one.blocks.location}
    current, history = list[SegmentEntry](), list[SegmentEntry]()
    moved = list[SegmentEntry](), list[SegmentEntry]()
    for one in weighed:
        is_history = dead.get(one.segment, 0) == one.rows >= _history_rows_min(settings)
        is_finished = one.segment in remote and not policy.is_small(one)
        if not is_finished or is_mostly_gone(one, state.droppable):
            (history if is_history else current).append(one)
        else:
            moved[is_history].append(one)
    for entries in (current, history):
        if chosen := choose_merges(entries, policy, state.droppable, state.is_at_rest):
            return chosen[0]
    outdated = {one.number for one in state.segments if _has_outdated_indexes(one, state)}
    for one in weighed:
        if one.segment in outdated or splits(one.rows, dead.get(one.segment, 0), settings):
            return [one]
    if state.is_loading or policy.factor < 2:
        return ()
    if chosen_old := _old(current, state, policy, settings) or _old(
        history, state, policy, settings
    ):
        return chosen_old
    # The disk has space for one result at a time, until that has moved too.
    if not all(policy.fits(one) for one in state.entries if one.segment not in remote):
        return ()
    return _early(moved[False], state, settings) or _early(moved[True], state, settings)


def _has_outdated_indexes(segment: Segment, state: MergeState) -> bool:
    facts = segment.merge_facts
    return facts.needs_rebuild or state.index_settings not in (None, facts.index_settings)


def splits(rows: int, dead: int, settings: LeafSettings, is_merged: bool = False) -> bool:
    """True if the dead ones of so many rows should get a segment of their own.

    That costs little for rows that are rewritten anyway, because their segment ``is_merged``.
    """
    dead_min = max(rows / (_MERGED_DEAD_SHARE if is_merged else 2), _history_rows_min(settings))
    return settings.merge_factor >= 2 and dead_min <= dead < rows


def _history_rows_min(settings: LeafSettings) -> int:
    return settings.seal_rows // _SPLIT_SHARE


def _old(
    entries: Sequence[SegmentEntry], state: MergeState, policy: MergePolicy, settings: LeafSettings
) -> Sequence[SegmentEntry]:
    factor = settings.old_segment_factor
    larger = MergePolicy(factor, policy.rows_max * factor, policy.bytes_max * factor)
    segments = {one.number: one for one in state.segments}
    full = _weighed(list(filter(policy.is_full, entries)), state.segments, larger)
    for at, one in enumerate(full):
        if not larger.is_full(one):
            least = segments[one.segment].widest_bytes * larger.bytes_max // OLD_COLUMN_BYTES_MAX
            full[at] = replace(one, size_bytes=max(one.size_bytes, least))
    full.sort(key=lambda one: segments[one.segment].time_low_us)
    return choose_old_merge(full, larger, settings.young_segments)


def _early(
    entries: Sequence[SegmentEntry], state: MergeState, settings: LeafSettings
) -> Sequence[SegmentEntry]:
    """Chooses among the segments in object storage, or the dead ones of these."""
    policy, segments = MergePolicy.of(settings), {one.number: one for one in state.segments}
    by_time = _weighed(entries, state.segments, policy) if entries else []
    by_time.sort(key=lambda one: segments[one.segment].newest)
    return choose_old_merge(by_time, policy, 0)


def _weighed(
    entries: Sequence[SegmentEntry], segments: Segments, policy: MergePolicy
) -> list[SegmentEntry]:
    """Elements and long values compress well but need memory, so they count as bytes on disk."""
    least = {
        one.number: max(
            one.merge_facts.elements * policy.bytes_max // MERGED_ELEMENTS_MAX,
            one.merge_facts.long_bytes * policy.bytes_max // MERGED_LONG_BYTES_MAX,
        )
        for one in segments
    }
    return [
        one if least[one.segment] <= one.size_bytes else replace(one, size_bytes=least[one.segment])
        for one in entries
    ]
