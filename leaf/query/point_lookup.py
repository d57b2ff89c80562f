"""The pipeline for few rows: candidates from indexes, then conditions on their values alone.

Conditions are checked in the order of their cost. The search compares stored values in all segments
at once. Other simple conditions are checked in each segment or chunk of the live tail. The rest go
to DuckDB, in one statement over the columns that they read. Indexes may leave rows that don't
match, so their conditions are checked again, unless the indexes are exact (I3).

Whatever may differ from SQL is refused before any row is returned: NaN in a sort key, casts that
may fail, too many rows. DuckDB then runs the fragment.
"""

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array, single_array, true_mask
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode, accepts_any_rows
from leaf.query.index_filter import CandidateRows
from leaf.query.lookup_result import (
    Matched,
    engine_columns,
    first_order,
    join_segments,
    result_columns,
    take_rows,
)
from leaf.query.prepared import PreparedFragment
from leaf.query.search_inputs import Order
from leaf.query.shard_read import ShardAtCut
from leaf.query.shard_search import NO_ROWS, ShardSearch, search_of
from leaf.scan.checks import AnyElement, Check, ValueCheck
from leaf.scan.list_reads import whole_batch
from leaf.scan.lookup_values import flat_rows
from leaf.scan.row_fetch import selections
from leaf.scan.row_filter import RowCondition, RowFilter, all_of
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import Rows, SelectedRows, stored_column

NEEDS_ENGINE: Final = "a condition needs DuckDB"
_TOO_MANY: Final = "indexes leave too many rows"
UNSEARCHED_ROWS_MAX: Final = 128
"""For more rows, it pays to look up the other terms, such as words, in each segment's indexes."""
HANDED_ROWS_MAX: Final = 256
"""Fetching all columns of so many rows costs less than a second statement in DuckDB."""


class PointLookup:
    """Finds the rows of one run of a fragment, reading up to ``rows_max`` rows of each shard.

    Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE, LIMIT.
    """

    def __init__(self, prepared: PreparedFragment, reader: ValueReader, rows_max: int) -> None:
        self._rows_max = rows_max
        self._prepared, self._reader = prepared, reader
        self._cancellation = reader.cancellation
        self._fragment = prepared.fragment
        self._flat = prepared.columns.projection.needs if prepared.columns.unnests else None
        self._terms_decide = prepared.terms_decide
        self._searches: Sequence[ShardSearch] = ()
        self._is_sorted = False
        selects = prepared.fragment.HasField("selection")
        self._result = result_columns(prepared) if selects else None
        self.estimate = 0
        """The number of candidates that the most selective index has reported to the search."""

    def search(self, shards: Sequence[ShardAtCut]) -> bool:
        """Sets ``found`` in all shards. False if they have no index that the loops can search."""
        prepared, selection = self._prepared, self._fragment.selection
        is_top_n = bool(selection.orders and selection.limit)
        is_sorted = is_top_n and prepared.values_decide
        order = first_order(selection, prepared.columns) if is_sorted else None
        found = self._search(shards, order)
        if found is None and order and self.estimate <= FEW_ROWS_MAX:
            order, found = None, self._search(shards, None)
        if found == {}:
            return False
        # Top-N and scans can skip rows by the order of a column, and check conditions on codes.
        accepts_many = order or (prepared.values_decide and not is_top_n)
        if found is None or not (accepts_many or sum(map(len, found.values())) <= FEW_ROWS_MAX):
            self._searches = ()
            prepared.has_many_rows |= self.estimate > FEW_ROWS_MAX
            if self.estimate:
                raise Unsupported(f"the most selective index has at least {self.estimate} rows")
            raise Unsupported(_TOO_MANY if prepared.has_many_rows else "no index has the values")
        self._is_sorted = bool(order)
        for shard in shards:
            shard.found = found.get(shard, NO_ROWS)
        return True

    def _search(
        self, shards: Sequence[ShardAtCut], order: Order | None
    ) -> dict[ShardAtCut, SegmentRows] | None:
        """The rows of the shards that have segments to read; None if they are too many."""
        prepared, rows_max = self._prepared, self._rows_max
        if not self._fragment.HasField("selection"):
            rows_max //= len(shards)
        if len(prepared.value_checks) < len(prepared.terms):
            rows_max = min(rows_max, UNSEARCHED_ROWS_MAX)
        searches = {one: search_of(one, prepared, rows_max) for one in shards if one.places}
        if not all(searches.values()):
            return {}
        if prepared.has_many_rows:
            return None
        self._searches, self.estimate, found = [*filter(None, searches.values())], 0, {}
        stops = order or (prepared.values_decide and accepts_any_rows(self._fragment))
        for shard, search in zip(searches, self._searches, strict=True):
            rows = search.rows(self._fragment.selection.limit if stops else None, order)
            self.estimate += search.estimate
            if rows is None:
                return None
            found[shard] = rows
        return found

    def result(self, shards: Sequence[ShardAtCut], mode: FragmentMode) -> pa.Table:
        """The selected rows, or their count."""
        for shard in shards:
            shard.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
        if self._searches and self._is_better_handed_over(mode):
            raise Unsupported(NEEDS_ENGINE)
        fragment, undecided = self._fragment, self.undecided
        if undecided and not self._searches:
            raise Unsupported(NEEDS_ENGINE)
        if not fragment.HasField("selection"):
            return self._counted(shards)
        if (columns := self._result) is None:
            raise Unsupported("a column needs DuckDB")
        limit = fragment.selection.limit if accepts_any_rows(fragment) else None
        found = self.rows(shards, None if undecided else limit)
        if undecided and found:
            found = take_rows(found, self._evaluated(found, undecided)[:limit])
        is_sorted = self._is_sorted and len(found) == 1 and isinstance(found[0].rows, SegmentRows)
        return columns.table(found, is_sorted, self._reader)

    def _is_better_handed_over(self, mode: FragmentMode) -> bool:
        """True if the caller's statement should evaluate the conditions that need DuckDB."""
        is_simple = self._prepared.values_decide or self._prepared.term_checks is not None
        if is_simple or not mode.hands_over_few or self.estimate > HANDED_ROWS_MAX:
            return False
        if mode.hands_over or not (self._result and self._result.selected.has_objects):
            return True
        # The caller needs no statement of its own, and one here saves the objects beyond the limit.
        return not 0 < 2 * self._fragment.selection.limit < self.estimate

    def rows(self, shards: Sequence[ShardAtCut], left: int | None = None) -> list[Matched]:
        """The rows that meet all but the ``undecided`` conditions: all, or the first ``left``."""
        for search in self._searches:
            search.note_work()
        found: list[Matched] = []
        for shard in shards:
            own: list[SegmentRows | SelectedRows] = []
            if (rows := shard.found) is not None:
                own = self._checked_candidates(rows, shard)
                own = own if left is None else _first(own, left)
                left = None if left is None else left - sum([one.rows_count for one in own])
            tasks = shard.each_task() if rows is None else shard.tail_tasks
            for selected in self.matching(shard, tasks, left) if tasks else ():
                own.append(selected)
                left = None if left is None else left - selected.rows_count
            found += [Matched(one, shard.view.streams) for one in own if one.rows_count]
        return found if self._searches and self._prepared.values_decide else join_segments(found)

    def candidates(self, shards: Sequence[ShardAtCut]) -> list[Matched]:
        """The rows that the search has found, and those of the live tails that may match."""
        for search in self._searches:
            search.note_work()
        found: list[Matched] = []
        for shard in shards:
            tail = [shard.filter.matching(task.selected)[0] for task in shard.tail_tasks]
            shard.rows_scanned += sum([one.rows_count for one in tail])
            every: tuple[SegmentRows | SelectedRows, ...] = (shard.found or NO_ROWS, *tail)
            found += [Matched(one, shard.view.streams) for one in every if one.rows_count]
        return found

    def _checked_candidates(
        self, rows: SegmentRows, shard: ShardAtCut
    ) -> list[SegmentRows | SelectedRows]:
        prepared = self._prepared
        if prepared.values_decide or not (
            checks := [one for one in self._conditions[0] if one not in prepared.value_checks]
        ):
            return [rows]
        self._cancellation.may_take_long()
        shard.rows_scanned -= len(rows)  # The search has counted them.
        return [self._checked(one, shard, checks) for one in selections(rows)]

    def _evaluated(self, found: Sequence[Matched], conditions: Sequence[RowCondition]) -> Rows:
        """The indexes of the rows that meet some conditions according to DuckDB."""
        self._cancellation.may_take_long()
        value = all_of(conditions)
        columns = engine_columns(self._prepared.columns, (*[one.name for one in value.bindings],))
        met = self._reader.run(columns.table(found, self._reader), columns.sql, value)
        return np.flatnonzero(true_mask(met))

    @property
    def undecided(self) -> Sequence[RowCondition]:
        """The conditions that only DuckDB can evaluate."""
        if self._terms_decide and not (self._flat or self._searches):
            return ()  # Indexes may be exact. If they are not, making the checks fails.
        return () if self._prepared.values_decide else self._conditions[1]

    @cached_property
    def _conditions(self) -> tuple[Sequence[Check], Sequence[RowCondition]]:
        """The checks of the simple conditions, and the other conditions."""
        if self._prepared.values_decide:
            return self._prepared.value_checks, ()
        if (checks := self._prepared.term_checks) is not None:
            return checks, ()
        if not self._searches:
            self._cancellation.may_take_long()
        row_filter = self._prepared.row_filter(self._reader)
        if not row_filter.complete:
            raise Unsupported(NEEDS_ENGINE)
        every = row_filter.conditions
        checks = [*row_filter.checks, *(check for one in every for check in one.checks)]
        return checks, [one for one in every if not one.checks]

    def _checks(self) -> Sequence[Check]:
        checks, undecided = self._conditions
        if undecided and not self._searches:
            raise Unsupported(NEEDS_ENGINE)
        return checks

    def matching(
        self, shard: ShardAtCut, tasks: Iterable[ScanTask], left: int | None = None
    ) -> list[SelectedRows]:
        """The rows of some tasks that meet all conditions: all, or the first ``left``."""
        found = []
        for task in tasks:
            self._cancellation.check()
            if left is not None and left <= 0:
                break
            if not task.selected.rows_count:
                shard.segments_pruned += isinstance(task.selected.part, Segment)
                continue
            candidates = self._filter_by_indexes(task, shard)
            if candidates is not None and not candidates.count:
                continue
            selected = self._matching_rows(task, shard, candidates, None if self._flat else left)
            if self._flat and left is not None:
                selected = selected.between(0, left)
            found.append(selected)
            left = None if left is None else left - selected.rows_count
        return found

    def _counted(self, shards: Sequence[ShardAtCut]) -> pa.Table:
        """Counts the matching rows. Reads none if an index has the exact count."""
        count = 0
        for shard in shards:
            decides = self._prepared.values_decide
            search = search_of(shard, self._prepared, self._rows_max) if decides else None
            sealed = search.count() if search else None if shard.places else 0
            if search and sealed is not None:
                search.note_work()
            count += sealed or 0
            for task in shard.tasks if sealed is None else shard.tail_tasks:
                self._cancellation.check()
                candidates = self._filter_by_indexes(task, shard)
                is_whole = task.selected.is_whole and not self._flat and self._terms_decide
                if candidates is not None and candidates.exact and is_whole:
                    count += candidates.count
                else:
                    count += self._matching_rows(task, shard, candidates, None).rows_count
        names = [call.name for call in self._fragment.aggregation.aggregates]
        return pa.Table.from_arrays([integer_array([count])] * len(names), names=names)

    def _filter_by_indexes(self, task: ScanTask, shard: ShardAtCut) -> CandidateRows | None:
        """Looks up a sealed segment's candidate rows in its indexes; None for the live tail."""
        segment = task.shard_part.data
        if not isinstance(segment, Segment):
            return None
        self._checks()  # A refusal should come before any index is read.
        self._cancellation.may_take_long()
        candidates = shard.filter.of_segment(segment)
        shard.access_paths.update(dict.fromkeys(candidates.paths))
        shard.rows_candidate += candidates.count
        shard.segments_pruned += not candidates.count
        return candidates

    def _matching_rows(
        self, task: ScanTask, shard: ShardAtCut, candidates: CandidateRows | None, limit: int | None
    ) -> SelectedRows:
        """The rows of a part that meet all conditions; with a limit, the first ones."""
        selected, exact = task.selected, False
        count = 0 if candidates is None else min(candidates.count, selected.rows_count)
        if count > self._rows_max and limit is None:
            raise Unsupported(_TOO_MANY)
        if candidates is not None or limit is None:
            selected, exact = shard.filter.matching(selected)
        checks = [] if exact and self._terms_decide else self._checks()
        if limit is None or selected.rows_count <= limit:
            return self._checked(selected, shard, checks)
        begin, met, step = 0, 0, 2 * limit
        parts = [np.empty(0, dtype=np.int64)]
        while begin < selected.rows_count and met < limit:
            part = self._checked(selected.between(begin, begin + step), shard, checks)
            parts.append(part.numbers())
            met += part.rows_count
            begin, step = begin + step, 2 * step
        return SelectedRows(selected.part, np.concatenate(parts)[:limit])

    def _checked(
        self, selected: SelectedRows, shard: ShardAtCut, checks: Sequence[Check]
    ) -> SelectedRows:
        shard.rows_scanned += selected.rows_count
        if isinstance(selected.part, Segment) and shard.rows_scanned > self._rows_max:
            raise Unsupported(_TOO_MANY)
        streams = shard.view.streams
        if self._flat or not all(isinstance(one, ValueCheck) for one in checks):
            self._cancellation.may_take_long()
        if checks and selected.rows_count:
            row_filter = RowFilter((), (), False, self._reader)
            left, undecided = row_filter.checked(whole_batch(selected, streams), checks)
            if undecided:
                raise Unsupported(_TOO_MANY)
            selected = selected.between(0, 0) if left is None else left.selected()
        if self._flat and selected.rows_count:
            selected = flat_rows(selected, streams, self._flat)
            for check in (one.comparison for one in self._checks() if isinstance(one, AnyElement)):
                met = check.of(single_array(stored_column(selected, check.column)))
                selected = selected.taken(np.flatnonzero(met))
        return selected


def _first(
    parts: Sequence[SegmentRows | SelectedRows], count: int
) -> list[SegmentRows | SelectedRows]:
    taken = []
    for rows in parts:
        taken.append(rows if rows.rows_count <= count else rows.taken(np.arange(count)))
        count -= taken[-1].rows_count
    return taken
