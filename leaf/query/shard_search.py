"""The index search as an operator: finds the few rows of segments that an equality leaves.

If too many rows are left, operators search each segment by itself (:mod:`leaf.query.index_filter`).
"""

from collections.abc import Sequence
from functools import reduce
from operator import and_
from typing import Final, cast

import numpy as np

from alder_common.arrays.buffers import single_array
from leaf.compiled import search_source as loop
from leaf.compiled.value_source import HITS
from leaf.query.prepared import PreparedFragment
from leaf.query.search import (
    Search,
    SearchPlan,
    TooMany,
    Unreadable,
    comparison_of,
    is_compiled,
    is_equality,
)
from leaf.query.search_inputs import Order, Part, segments_to_search
from leaf.query.shard_read import ShardAtCut
from leaf.scan.checks import ValueCheck
from leaf.scan.row_fetch import fetch_values
from leaf.segment.read_counts import note_cached
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows

NO_ROWS: Final = SegmentRows((), np.empty(0, np.int64))


def search_of(shard: ShardAtCut, prepared: PreparedFragment, rows_max: int) -> ShardSearch | None:
    """The search for a fragment's rows in a shard; None if there can't be one."""
    if not shard.places or shard.subset or shard.filter.scope.excluded_indexes:
        return None
    checks = prepared.value_checks
    return ShardSearch(shard, checks, rows_max) if any(map(is_equality, checks)) else None


class ShardSearch:
    """Searches the segments of a shard for the rows that pass all checks.

    Methods return None if more than ``rows_max`` rows would have to be read. They raise AlderError:
    CORRUPT, DEADLINE.
    """

    def __init__(self, shard: ShardAtCut, checks: Sequence[ValueCheck], rows_max: int) -> None:
        self._shard, self._checks, self._rows_max = shard, checks, rows_max
        self._compiled = [*filter(is_compiled, checks)]
        self._candidates = self._scanned = self._with_rows = self._counted = 0
        self._paths: Sequence[str] = ()
        self.estimate = 0
        """The rows that the most selective index has, in the segments searched so far."""

    def count(self) -> int | None:
        """The number of rows. None is read if an index has their number."""
        rows = self.rows(counts=True)
        return None if rows is None else len(rows) + self._counted

    def rows(
        self, limit: int | None = None, order: Order | None = None, counts: bool = False
    ) -> SegmentRows | None:
        """All rows, or the first ``limit``. With an ``order``, they are sorted by it."""
        while any(map(is_equality, self._compiled)):
            others = [one for one in self._checks if one not in self._compiled]
            if others and order:
                return None
            try:
                if not others:
                    return self._search(limit, order, counts)
                rows = self._search(None, None, False)
                return rows and self._checked(rows, others).taken(slice(limit))
            except TooMany:
                return None
            except Unreadable as error:
                if order and order.column == error.column:
                    return None
                self._compiled = [one for one in self._compiled if one.column != error.column]
        return None

    def _search(self, limit: int | None, order: Order | None, counts: bool) -> SegmentRows | None:
        shard, plan = self._shard, SearchPlan(self._compiled, order, counts)
        parts = segments_to_search(shard.view.segments, shard.places, shard.partly_visible, order)
        values = [comparison_of(one).values for one in self._compiled]
        with Search(plan, values, limit, shard.cancellation) as search:
            run = search.run
            try:
                search.add(parts, self._rows_max, self._visible, shard.hidden_rows)
            finally:
                self.estimate = run[loop.ESTIMATE]
                note_cached(cast(Segment, parts.parts[0]).scope, run[HITS])
            self._candidates, self._scanned = run[loop.CANDIDATES], run[loop.SCANNED]
            self._with_rows, self._counted = run[loop.PARTS_WITH_ROWS], run[loop.COUNTED]
            self._paths = plan.paths(run)
            if order and order.is_only and not run[loop.IS_ONLY_ORDER]:
                return None
            return SegmentRows.among(cast("list[Segment]", search.parts), search.positions())

    def _visible(self, part: Part) -> SelectedRows:
        return self._shard.task_at(self._shard.view.segments.index(part)).selected

    def _checked(self, rows: SegmentRows, checks: Sequence[ValueCheck]) -> SegmentRows:
        values = fetch_values(rows, [one.column for one in checks], self._shard.reader)
        return rows.taken(
            reduce(and_, [one.of(single_array(values[one.column])) for one in checks])
        )

    def note_work(self) -> None:
        """Adds what the search has read to the shard's statistics."""
        shard = self._shard
        shard.access_paths.update(dict.fromkeys(self._paths))
        shard.rows_candidate += self._candidates
        shard.rows_scanned += self._scanned
        shard.segments_pruned += len(shard.places) - self._with_rows
