"""The operators for few rows, where a fragment is no lookup (:mod:`leaf.query.lookup`).

The candidates come from the compiled search if there is an equality, and else from the index filter
of each segment. The row filter checks the simple conditions that are left, and DuckDB the others,
in one statement over the columns that they read. Indexes may leave rows that don't match, so their
conditions are checked again, unless the indexes are exact (I3). The compiled fetch reads the rest.

Whatever may differ from SQL is refused before any row is returned: NaN in a sort key, casts that
may fail, too many rows. DuckDB then runs the fragment over a scan.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array, single_array, true_mask
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode, accepts_any_rows
from leaf.compiled import search_source as loop
from leaf.compiled.value_source import HITS
from leaf.query.found_columns import SortKeys, first_order, found_columns
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.search import (
    Search,
    SearchPlan,
    TooMany,
    Unsearchable,
    comparison_of,
    is_compiled,
    is_equality,
)
from leaf.query.search_inputs import Order, parts_to_search
from leaf.query.shard_read import ShardAtCut
from leaf.rows.row_ids import Streams
from leaf.scan.batches import BATCH_BYTES_MAX, row_bytes
from leaf.scan.checks import AnyElement, Check, ValueCheck
from leaf.scan.found_rows import FoundRows
from leaf.scan.list_reads import whole_batch
from leaf.scan.lookup_values import flat_rows
from leaf.scan.row_filter import RowCondition, RowFilter, all_of
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.read_counts import note_cached
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows, stored_column

UNSEARCHED_ROWS_MAX: Final = 128
"""For more rows, it pays to look up the other terms, such as words, in each segment's indexes."""
HANDED_ROWS_MAX: Final = 256
"""Fetching all columns of so many rows costs less than a second statement in DuckDB."""
_Tasks = Iterable[tuple[ShardAtCut, Iterable[ScanTask]]]
_ANY_SIZE_ROWS_MAX: Final = 64
_NEEDS_ENGINE: Final = "a condition needs DuckDB"
_TOO_MANY: Final = "indexes leave too many rows"


class FewRows:
    """Finds the rows of one run of a fragment, reading up to ``rows_max`` rows of each shard.

    Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE, LIMIT.
    """

    def __init__(
        self,
        shards: Sequence[ShardAtCut],
        prepared: PreparedFragment,
        reader: ValueReader,
        rows_max: int,
    ) -> None:
        self.shards: Final = shards
        self.prepared: Final = prepared
        self.reader: Final = reader
        self.estimate = 0
        """The number of candidates that the most selective index has reported to the search."""
        self._rows_max, self._cancellation = rows_max, reader.cancellation
        self._fragment = prepared.fragment
        self._flat = prepared.columns.projection.needs if prepared.columns.unnests else None
        self._searched = [*filter(is_compiled, prepared.value_checks)]
        self._found: FoundRows | None = None
        """The candidates of the search. They pass the checks ``_searched``."""
        self._is_sorted, self._counted = False, 0
        self._work: list[tuple[Sequence[str], int, int, int]] = []
        """For each shard, the search's access paths, candidates, scanned rows and segments."""

    def search(self) -> bool:
        """Finds the candidates. False if the shards have no index that the loops can search."""
        prepared, selection = self.prepared, self._fragment.selection
        if not self._can_search():
            return False
        is_top_n = bool(selection.orders and selection.limit)
        order = first_order(selection, prepared.columns) if is_top_n and self._decides else None
        stops = order or (self._decides and accepts_any_rows(self._fragment))
        found = self._search(selection.limit if stops else None, order)
        if found is None and order and self.estimate <= FEW_ROWS_MAX:
            order, found = None, self._search(None, None)
        # Top-N and scans can skip rows by the order of a column, and check conditions on codes.
        accepts_many = order or (prepared.values_decide and not is_top_n)
        if found is None or not (accepts_many or len(found) <= FEW_ROWS_MAX):
            prepared.has_many_rows |= self.estimate > FEW_ROWS_MAX
            if self.estimate:
                raise Unsupported(f"the most selective index has at least {self.estimate} rows")
            raise Unsupported(_TOO_MANY if prepared.has_many_rows else "no index has the values")
        self._found, self._is_sorted = found, bool(order) and len(selection.orders) == 1
        return True

    def _can_search(self) -> bool:
        has_segments = any(one.places for one in self.shards)
        is_whole = all(one.is_searchable for one in self.shards)
        return has_segments and is_whole and any(map(is_equality, self._searched))

    @property
    def _decides(self) -> bool:
        """True if the search checks all conditions."""
        return self.prepared.values_decide and self._searched == self.prepared.value_checks

    def _search(
        self, limit: int | None, order: Order | None, counts: bool = False
    ) -> FoundRows | None:
        """None if there are too many rows, or if the loops can't read a column that they need."""
        prepared, rows_max = self.prepared, self._rows_max
        if not (counts or self._fragment.HasField("selection")):
            rows_max //= len(self.shards)
        if len(prepared.value_checks) < len(prepared.terms):
            rows_max = min(rows_max, UNSEARCHED_ROWS_MAX)
        if (prepared.has_many_rows and not counts) or not any(map(is_equality, self._searched)):
            return None
        plan, streams = SearchPlan(self._searched, order, counts), list[Streams]()
        values = [comparison_of(one).values for one in self._searched]
        self._work, self.estimate = [], 0
        with Search(plan, values, limit, self._cancellation) as search:
            run = search.run
            for shard in self.shards:
                at, hits, run[loop.ESTIMATE] = shard.visible, run[HITS], 0
                try:
                    search.add(parts_to_search(at, shard.needed, order), rows_max, at)
                except TooMany:
                    return None
                except Unsearchable as error:
                    self._searched = [one for one in self._searched if one.column != error.column]
                    is_retried = not (order or counts) and len(self._searched) < len(values)
                    return self._search(None, None) if is_retried else None
                finally:
                    self.estimate = max(self.estimate, run[loop.ESTIMATE] + self._candidates)
                streams += [shard.view.streams] * (len(search.parts) - len(streams))
                counters = run[loop.CANDIDATES], run[loop.SCANNED], run[loop.PARTS_WITH_ROWS]
                self._work.append((plan.paths(run), *counters))
                if shard.places:
                    note_cached(shard.view.segments[shard.places[0]].scope, run[HITS] - hits)
            if order and order.is_only and not run[loop.IS_ONLY_ORDER]:
                return None
            # A reference to ``self`` would be a cycle, which keeps merged segments on disk.
            self._counted, reader = run[loop.COUNTED], self.reader
            return search.found(streams, lambda: reader)

    @property
    def _candidates(self) -> int:
        return sum([candidates for _, candidates, _, _ in self._work])

    def _note_search(self) -> None:
        for shard, (paths, candidates, scanned, parts) in zip(self.shards, self._work, strict=True):
            shard.access_paths.update(dict.fromkeys(paths))
            shard.rows_candidate += candidates
            shard.rows_scanned += scanned
            shard.segments_pruned += len(shard.places) - parts

    def result(self, mode: FragmentMode) -> pa.Table:
        """The selected rows, or their count."""
        for shard in self.shards:
            shard.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
        fragment, columns = self._fragment, self.prepared.columns
        if not fragment.HasField("selection"):
            names = [call.name for call in fragment.aggregation.aggregates]
            return pa.Table.from_arrays([integer_array([self._count()])] * len(names), names=names)
        selection = fragment.selection
        selected = found_columns(columns, selection.columns, for_engine=False)
        keys = SortKeys(selection, columns) if selection.orders and not self._is_sorted else None
        if self._found is not None and self._is_better_handed_over(mode, selected.has_objects):
            raise Unsupported(_NEEDS_ENGINE)
        limit = selection.limit if selection.HasField("limit") else None
        rows = self.matches(None if selection.orders else limit, may_use_engine=True)
        return selected.table(rows.taken(keys.sorted(rows, limit)) if keys and len(rows) else rows)

    def _is_better_handed_over(self, mode: FragmentMode, has_objects: bool) -> bool:
        """True if the caller's statement should evaluate the conditions that need DuckDB."""
        is_simple = self.prepared.values_decide or self.prepared.term_checks is not None
        if is_simple or not mode.hands_over_few or self.estimate > HANDED_ROWS_MAX:
            return False
        if mode.hands_over or not has_objects:
            return True
        # The caller needs no statement of its own, and one here saves the objects beyond the limit.
        return not 0 < 2 * self._fragment.selection.limit < self.estimate

    def matches(self, limit: int | None = None, may_use_engine: bool = False) -> FoundRows:
        """The rows that meet all conditions: all, or any ``limit`` of them."""
        if (rows := self._found) is None:
            return self._filter(((one, one.each_task()) for one in self.shards), limit)
        checks, undecided = self._conditions
        if undecided and not may_use_engine:
            raise Unsupported(_NEEDS_ENGINE)
        self._note_search()
        if checks := [one for one in checks if one not in self._searched]:
            self._cancellation.may_take_long()
            left = [(self._checked(*one, checks), one[1]) for one in rows.selections()]
            rows = FoundRows.joined(left, self.reader)
        if undecided and len(rows):
            self._cancellation.may_take_long()
            value = all_of(undecided)
            names = [one.name for one in value.bindings]
            columns = found_columns(self.prepared.columns, names, for_engine=True)
            rows = rows.taken(true_mask(self.reader.run(columns.table(rows), columns.sql, value)))
        return rows if limit is None else rows.taken(slice(limit))

    def by_engine(self, tools: FragmentTools, hands_over: bool) -> FragmentResult:
        """Runs the fragment's SQL over the candidates of the search, or hands these over."""
        fragment, rows = self._fragment, self._found
        if rows is None or fragment.key_filters or len(rows) > FEW_ROWS_MAX:
            raise Unsupported
        columns = found_columns(self.prepared.columns, [*self.prepared.columns.by_name], True)
        if len(rows) > _ANY_SIZE_ROWS_MAX:  # Wide rows are streamed, and not held in memory.
            needed, parts = [*columns.needed], (one for one, _ in rows.selections())
            if sum(one.rows_count * row_bytes(needed, one.part) for one in parts) > BATCH_BYTES_MAX:
                raise Unsupported
        table = columns.table(rows)
        self._note_search()
        if hands_over:
            return FragmentResult(table, projection=columns.select_list)
        sql, zone = fragment.sql, fragment.time_zone
        return FragmentResult(
            tools.engine.run(table, columns.sql, sql, self._cancellation, zone=zone)
        )

    def leave_to_scan(self) -> None:
        """Narrows the shards to the candidates of the search."""
        found = [] if self._found is None else [one for one, _ in self._found.selections()]
        for shard in self.shards:
            own = {*map(id, shard.view.segments), *map(id, shard.view.tail)}
            shard.forget_scanned()
            shard.keep_rows(one for one in found if id(one.part) in own)

    @cached_property
    def _conditions(self) -> tuple[Sequence[Check], Sequence[RowCondition]]:
        """The checks of the simple conditions, and the other conditions."""
        if self.prepared.values_decide:
            return self.prepared.value_checks, ()
        if (checks := self.prepared.term_checks) is not None:
            return checks, ()
        if self._found is None:
            self._cancellation.may_take_long()
        row_filter = self.prepared.row_filter(self.reader)
        if not row_filter.complete:
            raise Unsupported(_NEEDS_ENGINE)
        every = row_filter.conditions
        checks = [*row_filter.checks, *(check for one in every for check in one.checks)]
        return checks, [one for one in every if not one.checks]

    def _checks(self) -> Sequence[Check]:
        checks, undecided = self._conditions
        if undecided:
            raise Unsupported(_NEEDS_ENGINE)
        return checks

    def _count(self) -> int:
        """Counts the matching rows. Reads none if an index has the exact count."""
        if self._decides and self._can_search() and self._search(None, None, True) is not None:
            self._note_search()
            return self._counted
        self._counted = 0
        rows = self._matching(((one, one.tasks) for one in self.shards), None, counts=True)
        return sum([one.rows_count for one, _ in rows]) + self._counted

    def _filter(self, tasks: _Tasks, limit: int | None) -> FoundRows:
        return FoundRows.joined(self._matching(tasks, limit), self.reader)

    def _matching(
        self, tasks: _Tasks, left: int | None, counts: bool = False
    ) -> list[tuple[SelectedRows, Streams]]:
        """The rows of some tasks that meet all conditions: all, or the first ``left``.

        ``counts``: the rows whose number an index knows are only added to ``_counted``.
        """
        decides, found = self.prepared.terms_decide, []
        if self._flat or not decides:
            self._checks()  # Otherwise the indexes may be exact, and make checks needless.
        for shard, task in ((shard, task) for shard, own in tasks for task in own):
            self._cancellation.check()
            if left is not None and left <= 0:
                break
            selected, part, exact = task.selected, task.selected.part, False
            if isinstance(part, Segment):
                count = selected.rows_count and self._look_up(part, shard)
                if not count:
                    shard.segments_pruned += 1
                    continue
                is_exact = shard.filter.of_segment(part).exact and decides and not self._flat
                if counts and is_exact and selected.is_whole:
                    self._counted += count
                    continue
                if left is None and min(count, selected.rows_count) > self._rows_max:
                    raise Unsupported(_TOO_MANY)
            if isinstance(part, Segment) or left is None or self._flat:
                selected, exact = shard.filter.matching(selected)
            checks = [] if exact and decides else self._checks()
            for rows in self._first_matches(selected, shard, checks, left):
                found.append((rows, shard.view.streams))
                left = None if left is None else left - rows.rows_count
        return found

    def _look_up(self, segment: Segment, shard: ShardAtCut) -> int:
        """The number of a segment's candidates in its indexes."""
        self._checks()  # A refusal should come before any index is read.
        self._cancellation.may_take_long()
        candidates = shard.filter.of_segment(segment)
        shard.access_paths.update(dict.fromkeys(candidates.paths))
        shard.rows_candidate += candidates.count
        return candidates.count

    def _first_matches(
        self, selected: SelectedRows, shard: ShardAtCut, checks: Sequence[Check], left: int | None
    ) -> Iterator[SelectedRows]:
        """Checks rows in growing batches, until ``left`` of them match."""
        begin, step = 0, selected.rows_count if left is None or self._flat else 2 * left
        while begin < selected.rows_count and (left is None or left > 0):
            rows = (
                selected
                if step >= selected.rows_count and not begin
                else selected.between(begin, begin + step)
            )
            shard.rows_scanned += rows.rows_count
            if isinstance(rows.part, Segment) and shard.rows_scanned > self._rows_max:
                raise Unsupported(_TOO_MANY)
            rows = self._checked(rows, shard.view.streams, checks)
            if left is not None:
                rows = rows.between(0, left)
                left -= rows.rows_count
            if rows.rows_count:
                yield rows
            begin, step = begin + step, 2 * step

    def _checked(
        self, selected: SelectedRows, streams: Streams, checks: Sequence[Check]
    ) -> SelectedRows:
        if self._flat or not all(isinstance(one, ValueCheck) for one in checks):
            self._cancellation.may_take_long()
        if checks:
            row_filter = RowFilter((), (), False, self.reader)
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
