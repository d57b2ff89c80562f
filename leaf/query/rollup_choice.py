"""Chooses the rollup that serves a fragment, and the segments for which it does."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from leaf.format.segment_meta import Index
from leaf.indexes import zones
from leaf.query.model import FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_filter import Filtering, ShardFilter
from leaf.query.shard_read import ShardAtCut
from leaf.rollups.matching import RollupMatcher, noting_refusal
from leaf.rollups.rewriting import Rewritten
from leaf.rollups.syntax import TypeResolver
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.segment.reader import Segment
from leaf.snapshot.partial_store import StoredPartial
from leaf.snapshot.selection import Rows

GROUPS_FEW: Final = 1 << 12
"""So many groups of a segment cost too little to be compared with the cost of its rows."""
_ROWS_PER_GROUP_MIN: Final = 16
"""Merging a stored group costs about as much as aggregating this many rows."""
_ALL_BUT_ZONES: Final = frozenset(Index)


@dataclass(frozen=True, slots=True)
class ServedSegment:
    """A segment and its stored groups.

    ``removed`` are the rows that the groups include although the query does not see them, and
    ``added`` is the reverse. A ``pruned`` segment has no row in the query's time range.
    """

    shard: ShardAtCut
    task: ScanTask
    segment: Segment
    stored: StoredPartial
    removed: Rows
    added: Rows
    pruned: bool


@dataclass(frozen=True, slots=True)
class RollupChoice:
    """A rollup that can serve some segments. Without a ``query``, its groups are the result."""

    view: str
    matcher: RollupMatcher
    query: Rewritten | None
    segments: Sequence[ServedSegment]


def rollup_choices(
    shards: Sequence[ShardAtCut],
    prepared: PreparedFragment,
    reader: ValueReader,
    tools: FragmentTools,
    reasons: list[str],
) -> list[RollupChoice]:
    """The usable rollups, the cheapest first. Adds to ``reasons`` why the others are not usable."""
    kept = {
        name: one for shard in shards if shard.stored for name, one in shard.stored.kept.items()
    }
    resolver, found = TypeResolver(tools.engine, reader.cancellation), []
    for name, one in sorted(kept.items()):
        matcher, query = RollupMatcher(name, one.fragment, resolver, tools.rollups), None
        with noting_refusal(reasons):
            query = matcher.rewritten(prepared.name, prepared.fragment)
        if query is None and name != prepared.name:
            continue
        segments = [own for shard in shards for own in _served(shard, matcher, query, reader)]
        if not segments:
            reasons.append("no segment has usable stored groups")
        elif name != prepared.name and _rows_are_cheaper(segments):
            reasons.append("the view has too many groups for the rows that the query needs")
        else:
            found.append(RollupChoice(one.view, matcher, query, segments))
    return sorted(found, key=_rows_saved, reverse=True)


def _served(
    shard: ShardAtCut, matcher: RollupMatcher, query: Rewritten | None, reader: ValueReader
) -> Iterator[ServedSegment]:
    time = query and matcher.rollup().time_column
    terms = [one for one in shard.filter.wanted if time and one.path == time.path]
    if zones.KIND in shard.filter.scope.excluded_indexes:
        terms = []
    in_range = ShardFilter(shard.view, Filtering(terms, reader, _ALL_BUT_ZONES))
    for task in shard.tasks:
        segment = task.selected.part
        if not isinstance(segment, Segment) or shard.stored is None:
            continue
        if (stored := shard.stored.find(matcher.name, segment)) is None:
            continue
        removed, added = stored.changes(task.selected)
        subtracts = query and query.net_rows_sql and len(removed) < task.selected.rows_count
        if subtracts or not len(removed):
            pruned = bool(terms) and not in_range.of_segment(segment).count
            yield ServedSegment(shard, task, segment, stored, removed, added, pruned)


def _rows_are_cheaper(segments: Sequence[ServedSegment]) -> bool:
    read = [one for one in segments if not one.pruned]
    groups = sum(one.stored.groups for one in read)
    if groups <= GROUPS_FEW * len(read):
        return False
    rows = sum(one.shard.filter.of_segment(one.segment).count for one in read)
    return rows < groups * _ROWS_PER_GROUP_MIN


def _rows_saved(choice: RollupChoice) -> int:
    return sum(
        one.task.selected.rows_count - one.stored.groups - len(one.removed) - len(one.added)
        for one in choice.segments
    )
