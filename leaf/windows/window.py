"""Divides the rows that an aggregation reads from segments into pieces with cached partials.

The key of a piece leaves out each bound that all of its segment's values meet. So the segments
inside a range share their partials with all queries that differ only in the bounds.

If the bounds move (:mod:`leaf.windows.motion`), the segments at the ends are cut into several
pieces and an edge (:mod:`leaf.windows.cutting`). What is cached for such a window is removed as
soon as it has moved on, so that it does not evict the partials of other queries.
"""

import copy
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from itertools import groupby, product
from typing import Final, NamedTuple, cast

from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.selection import ColumnNeeds
from leaf.windows.cutting import Cut, Spread, cell_length, core_of, cut
from leaf.windows.edges import CellCopy, Edges
from leaf.windows.motion import Motion, Motions
from leaf.windows.ranges import ENDLESS, Range, Ranges, Span, hull, is_stored_number
from leaf.windows.values import RangeValues

_UNBOUNDED: Final = Span()


class Piece(NamedTuple):
    """The rows of a task's segment that have their values in ``spans``, one for each range.

    ``key`` names them, apart from which of them are visible. ``is_brief``: it is soon outdated.
    """

    key: Hashable
    task: ScanTask
    spans: tuple[Span, ...]
    is_brief: bool = False


class Window:
    """The rows of one query. Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE.

    ``name`` names what the query computes from the rows that :meth:`narrowed` leaves. These rows
    meet the conditions whose SQL is in ``applied``. ``key`` stays while the window moves.
    """

    def __init__(
        self,
        name: bytes,
        ranges: Ranges | None,
        tasks: Sequence[ScanTask],
        needs: ColumnNeeds,
        values: RangeValues,
        motions: Motions,
    ) -> None:
        self._base, self._ranges = (ranges.name, ranges.ranges) if ranges else (name, ())
        self.needs: Final = needs
        self._values, self._motions = values, motions
        self._sealed, self._tail = _apart(tasks)
        self.loses_rows: Final = values.reader.keyed or any(one.selected.dead for one in tasks)
        """True if rows are being replaced or deleted."""
        self._extents: dict[int, list[Span]] = {}
        replicas = tuple({task.shard_part.replica: None for task in tasks})
        self.motion: Motion | None = None
        """Set if the window moves."""
        self._before: Motion | None = None
        if self._ranges and tasks:
            with suppress(Unsupported):  # An expression fails for some row.
                spans = [one.span for one in self._ranges]
                # The old position keeps its leases until this query has taken its own.
                motion, self._before = motions.follow((self._base, replicas), spans, self._length)
                for at in motion.moving:
                    self._extents_of(at)
                self.motion = motion if motion.moving else None
        self._moving: Final = self.motion.moving if self.motion else ()
        self.applied: Final = frozenset(
            text for at in self._moving for text in self._ranges[at].texts
        )
        self.name: Hashable = name
        self.key: Hashable = name, replicas
        if self.motion:
            fixed = (one.texts for at, one in enumerate(self._ranges) if at not in self._moving)
            self.name = self._base, self._moving, *fixed
            self.key = self.name, self.motion.number

    def for_reader(self, reader: ValueReader, tasks: Sequence[ScanTask]) -> Window:
        """The same window over copies of its tasks, for work that outlasts the query."""
        other = copy.copy(self)
        other._values = replace(self._values, reader=reader)
        other._sealed, other._tail = _apart(tasks)
        for name in ("_divided", "edges"):
            vars(other).pop(name, None)
        return other

    @property
    def rows(self) -> int:
        """The number of visible rows in the segments and chunks that may be in the window."""
        return sum([one.selected.rows_count for one in (*self._sealed, *self._tail)])

    @property
    def moving_range(self) -> Range | None:
        """The range along which the segments are cut."""
        return self._ranges[self._moving[0]] if self._moving else None

    @property
    def pieces(self) -> Sequence[Piece]:
        """With the edges, they have each row of a segment that may be in the window once."""
        return self._divided[0]

    @cached_property
    def edges(self) -> list[ScanTask]:
        """For each shard that has any, the rows in the window that are in no piece."""
        return self._joined(self._divided[1])

    @property
    def tail(self) -> list[ScanTask]:
        """The chunks of the live tails, narrowed."""
        return [*map(self.narrowed, self._tail)]

    def core(self) -> tuple[Span, list[Span]] | None:
        """The moving range without the cells of its ends, the same for all segments; and the cells.

        None unless exactly one range moves.
        """
        if not (moving := self.moving_range) or len(self._moving) > 1:
            return None
        filled = hull(self._extents_of(self._moving[0])[: len(self._sealed)])
        return core_of(moving.span, filled, [*self._spreads(moving).values()])

    def in_cells(self, tasks: Sequence[ScanTask], cells: Sequence[Span]) -> list[ScanTask]:
        """The rows of some segments that are in the window and in these cells."""
        copies, others, value = [], [], self._edges().value
        for task, cell in product(tasks, cells):
            if cell.within(self._values.extent(task.shard_part, value).span).is_empty:
                continue
            if (found := self._edges().copy_of(task, cell)).table is None:
                spans = [one.span.within(cell) for one in self._ranges]
                others.append(self.narrowed(task, spans))
            elif len(found.rows):
                copies.append((task, found))
        return [*self._joined(copies), *others]

    def owner_of(self, key: Hashable, segment: object = None) -> object:
        """The owner for a cache entry: the window while it needs the key, or else the segment."""
        return self._motions.lease(self.motion, key) if self.motion else segment

    def count_matches(self, tasks: Sequence[ScanTask]) -> None:
        """Adds the matching rows of copied or narrowed tasks to the statistics of their shards."""
        for task in tasks:
            if task.rows_matched and not any(task is one for one in self._tail):
                every, replica = (*self._sealed, *self._tail), task.shard_part.replica
                own = next(one for one in every if one.shard_part.replica == replica)
                own.rows_matched += task.rows_matched

    def narrowed(self, task: ScanTask, spans: Sequence[Span] = ()) -> ScanTask:
        """The task with only its rows in the ranges that move, or in a piece's ``spans``."""
        selected = task.selected
        for at in self._moving:
            span = spans[at] if spans else self._ranges[at].span
            selected = self._values.narrowed(task.shard_part, selected, self._ranges[at], span)
        return task if selected is task.selected else replace(task, selected=selected)

    def _length(self, at: int) -> int:
        filled, span = hull(self._extents_of(at)), self._ranges[at].span
        # An end that is given counts even without rows, since a window may be longer than the data.
        low = filled.low if span.low == -ENDLESS else span.low
        return (filled.high if span.high == ENDLESS else span.high) - low

    def _extents_of(self, at: int) -> list[Span]:
        """The extent of a range's value in each segment, and then in each chunk."""
        if at not in self._extents:
            value, tasks = self._ranges[at].value, (*self._sealed, *self._tail)
            self._extents[at] = [self._values.extent(one.shard_part, value).span for one in tasks]
        return self._extents[at]

    def _joined(self, copies: Sequence[tuple[ScanTask, CellCopy]]) -> list[ScanTask]:
        by_shard = groupby(copies, lambda one: one[0].shard_part.replica)
        edges = [self.narrowed(self._edges().joined([*own])) for _, own in by_shard]
        return [one for one in edges if one.selected.rows_count]

    def _edges(self) -> Edges:
        value = cast(Range, self.moving_range).value
        return Edges(self._values, value, self.needs, self.owner_of)

    @cached_property
    def _divided(self) -> tuple[list[Piece], list[tuple[ScanTask, CellCopy]]]:
        pieces, copies, cuts = list[Piece](), list[tuple[ScanTask, CellCopy]](), self._cuts()
        for place, (task, spans) in enumerate(zip(self._sealed, self._clipped(), strict=True)):
            if spans is None:
                continue
            if (own := cuts.get(place)) is None:
                pieces.append(self._piece(task, spans))
                continue
            at, brief = self._moving[0], [*own.brief]
            for cell in own.cells:
                if (found := self._edges().copy_of(task, cell)).table is None:
                    brief.append(cell.within(spans[at]))
                elif len(found.rows):
                    copies.append((task, found))
            for span in (*own.lasting, *brief):
                clipped = *spans[:at], span.clipped(self._extents[at][place]), *spans[at + 1 :]
                pieces.append(self._piece(task, clipped, span in brief))
        for piece in pieces if self.motion else ():
            self.owner_of(piece.key)
        self.owner_of(self.key)
        return pieces, copies

    def _piece(self, task: ScanTask, spans: tuple[Span, ...], is_brief: bool = False) -> Piece:
        pairs = zip(self._ranges, spans, strict=True)
        bounds = [one.texts for one, span in pairs if one.needs_checks(span)]
        key = self._base, cast(Segment, task.shard_part.data).scope, spans, *bounds
        return Piece(key, task, spans, is_brief)

    def _clipped(self) -> Iterator[tuple[Span, ...] | None]:
        """For each segment, the spans without the bounds that it meets; None if it has no row."""
        known = []
        for at, one in enumerate(self._ranges):
            # Evaluating a computed value for its extent pays only if the bounds keep changing.
            has_extents = at in self._moving or is_stored_number(one.value)
            known.append((one.span, self._extents_of(at) if has_extents else None))
        for place in range(len(self._sealed)):
            pairs = [(span, own[place] if own else _UNBOUNDED) for span, own in known]
            is_outside = any(span.within(extent).is_empty for span, extent in pairs)
            yield None if is_outside else tuple([span.clipped(extent) for span, extent in pairs])

    def _cuts(self) -> dict[int, Cut]:
        """The cuts of the segments that an end of the moving range divides, by their places."""
        if not (moving := self.moving_range):
            return {}
        spreads = self._spreads(moving)
        lengths = [cell_length(end, spreads.values()) for end in moving.span]
        return {place: cut(moving.span, one, *lengths) for place, one in spreads.items()}

    def _spreads(self, moving: Range) -> dict[int, Spread]:
        span, extents = moving.span, self._extents_of(self._moving[0])
        return {
            place: self._values.spread(task.shard_part, moving.value, extent)
            for place, (task, extent) in enumerate(zip(self._sealed, extents, strict=False))
            if span.clipped(extent) != _UNBOUNDED and not span.within(extent).is_empty
        }


def _apart(tasks: Sequence[ScanTask]) -> tuple[list[ScanTask], list[ScanTask]]:
    """The tasks of segments, and those of live tails."""
    sealed = [task for task in tasks if isinstance(task.shard_part.data, Segment)]
    return sealed, [task for task in tasks if not isinstance(task.shard_part.data, Segment)]
