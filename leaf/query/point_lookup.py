"""Point lookup: reads the few rows that are left, and compares their values without DuckDB.

Setting up DuckDB costs more than comparing a few rows. This runs fragments that only select or
count rows by simple conditions. Indexes may leave rows that don't match, so the conditions are
checked again, unless the indexes are exact (I3). An exact count needs no row to be read.

Whatever may differ from SQL is refused before any row is returned: NaN in a sort key, casts that
may fail, too many rows. DuckDB then runs the fragment.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array, single_array
from alder_common.fragments.physical_plan import accepts_any_rows
from leaf.kernels.tail_partials import ScanTask
from leaf.query.index_filter import CandidateRows
from leaf.query.lookup_result import Matched, result_columns
from leaf.query.prepared import PreparedFragment
from leaf.query.selective import search_of
from leaf.query.shard_read import ShardAtCut
from leaf.scan.checks import AnyElement, Check, Comparison
from leaf.scan.list_reads import whole_batch
from leaf.scan.lookup_values import flat_rows
from leaf.scan.row_filter import RowFilter
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows, stored_column

_TOO_MANY: Final = "indexes leave too many rows"


class PointLookup:
    """Selects or counts rows without DuckDB, reading up to ``rows_max`` rows of each shard."""

    def __init__(self, prepared: PreparedFragment, reader: ValueReader, rows_max: int) -> None:
        """Raises Unsupported for a fragment that needs DuckDB."""
        self._rows_max = rows_max
        self._prepared, self._reader = prepared, reader
        self._cancellation = reader.cancellation
        self._fragment = prepared.fragment
        self._flat = prepared.columns.projection.needs if prepared.columns.unnests else None
        self._terms_decide = prepared.terms_decide
        # If the index terms are the whole WHERE, indexes may leave nothing to check.
        self._known_checks = None if self._terms_decide and not self._flat else self._made_checks()

    def result(self, shards: Sequence[ShardAtCut]) -> pa.Table:
        """The rows, or their count. Raises Unsupported, AlderError: CORRUPT, DEADLINE, LIMIT."""
        for shard in shards:
            shard.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
        if not self._fragment.HasField("selection"):
            return self._counted(shards)
        columns = result_columns(self._prepared)
        left = self._fragment.selection.limit if accepts_any_rows(self._fragment) else None
        found: list[Matched] = []
        for shard in shards:
            rows = shard.found
            if rows is None and (search := search_of(shard, self._prepared, self._rows_max)):
                search.needed_later, search.requested_later = columns.stored, columns.needed
                rows = search.rows(left)
            if rows is not None:
                found.append(Matched(rows, shard.view.streams))
                left = None if left is None else left - len(rows)
            tasks = shard.each_task() if rows is None else shard.tail_tasks
            for selected in self.matching(shard, tasks, left) if tasks else ():
                found.append(Matched(selected, shard.view.streams))
                left = None if left is None else left - selected.rows_count
        found = [one for one in found if one.rows.rows_count]
        is_sorted = len(found) == 1 and any(one.found is found[0].rows for one in shards)
        return columns.table(found, is_sorted, self._reader)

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
            search = search_of(shard, self._prepared, self._rows_max)
            sealed = search.count() if search else None if shard.places else 0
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

    def _checks(self) -> Sequence[Check]:
        if self._known_checks is None:
            self._known_checks = self._made_checks()
        return self._known_checks

    def _made_checks(self) -> Sequence[Check]:
        if (checks := self._prepared.term_checks) is not None:
            return checks
        self._cancellation.may_take_long()
        row_filter = self._prepared.row_filter(self._reader)
        conditions = row_filter.conditions
        if not row_filter.complete or not all(one.checks for one in conditions):
            raise Unsupported("a condition needs DuckDB")
        return [*row_filter.checks, *(check for one in conditions for check in one.checks)]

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
        if self._flat or not all(type(one) is Comparison for one in checks):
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
