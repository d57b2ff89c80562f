"""Point lookup: reads the few rows that are left, and compares their values without DuckDB.

Setting up DuckDB costs more than comparing a few rows. This runs fragments that only select or
count rows by simple conditions. Indexes may leave rows that don't match, so the conditions are
checked again, unless the indexes are exact (I3). An exact count needs no row to be read.

Whatever may differ from SQL is refused before any row is returned: NaN in a sort key, casts that
may fail, too many rows. DuckDB then runs the fragment.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import ROW_COLUMN
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array
from alder_common.fragments.physical_plan import accepts_any_rows
from leaf.engine.duckdb_pool import Engine
from leaf.engine.projection import unnested_path
from leaf.kernels.tail_partials import ScanTask
from leaf.query.document_objects import is_object, objects_at
from leaf.query.index_filter import CandidateRows
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_read import ShardAtCut
from leaf.rows.row_ids import Streams
from leaf.scan.checks import TAGS, AnyElement, Check
from leaf.scan.list_reads import whole_batch
from leaf.scan.lookup_values import BoundColumn, flat_rows
from leaf.scan.row_filter import RowFilter
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.documents import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows, stored_column

_TOO_MANY: Final = "indexes leave too many rows"


class _MatchedRows(NamedTuple):
    selected: SelectedRows
    streams: Streams


class PointLookup:
    """Selects or counts rows without DuckDB, reading up to ``rows_max`` rows of each shard."""

    def __init__(self, prepared: PreparedFragment, reader: ValueReader, rows_max: int) -> None:
        """Raises Unsupported for a fragment that needs DuckDB."""
        self._rows_max = rows_max
        self._cancellation = reader.cancellation
        fragment = self._fragment = prepared.fragment
        columns = prepared.columns
        self._filter = RowFilter((), (), False, reader)
        self._flat = columns.projection.needs if unnested_path(columns.bindings) else None
        self._accepts_any_rows = accepts_any_rows(fragment)
        checks = prepared.term_checks
        self._terms_decide = prepared.terms_decide
        if checks is None:
            row_filter = prepared.row_filter(reader)
            conditions = row_filter.conditions
            if not row_filter.complete or not all(one.checks for one in conditions):
                raise Unsupported("a condition needs DuckDB")
            checks = [*row_filter.checks, *(check for one in conditions for check in one.checks)]
        self._checks = checks
        selection = fragment.selection
        self._objects = {
            one.name: one.path
            for one in fragment.columns
            if is_object(one) and one.name in selection.columns
        }
        self._columns = {
            name: columns.reader(name) for name in selection.columns if name not in self._objects
        }
        if self._objects:
            self._columns[DOCUMENTS] = BoundColumn(
                leaf_pb2.ColumnBinding(path=DOCUMENTS), (), False
            )
        self._orders = [
            columns.reader(one.column or one.nulls_first_column) for one in selection.orders
        ]
        if not all(one.kind in TAGS for one in self._orders):
            raise Unsupported

    def result(self, shards: Sequence[ShardAtCut], engine: Engine) -> pa.Table:
        """The rows, or their count. Raises Unsupported, AlderError: CORRUPT, DEADLINE, LIMIT."""
        for shard in shards:
            shard.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
        if not self._fragment.HasField("selection"):
            return self._counted(shards)
        left = self._fragment.selection.limit if self._accepts_any_rows else None
        found: list[_MatchedRows] = []
        for shard in shards:
            for task in shard.each_task():
                self._cancellation.check()
                if left is not None and left <= 0:
                    break
                if not task.selected.rows_count:
                    shard.segments_pruned += isinstance(task.selected.part, Segment)
                    continue
                candidates = self._filter_by_indexes(task, shard)
                if candidates is not None and not candidates.count:
                    continue
                selected = self._matching_rows(
                    task, shard, candidates, None if self._flat else left
                )
                if self._flat and left is not None:
                    selected = selected.between(0, left)
                found.append(_MatchedRows(selected, shard.view.streams))
                left = None if left is None else left - selected.rows_count
        table = self._selected([one for one in found if one.selected.rows_count])
        return self._with_objects(table, engine) if self._objects else table

    def _with_objects(self, table: pa.Table, engine: Engine) -> pa.Table:
        """The result, with the selected objects in the place of the documents that have them."""
        found = objects_at(
            table[DOCUMENTS], list(self._objects.values()), engine, self._cancellation
        )
        made = dict(zip(self._objects, found, strict=True))
        names = self._fragment.selection.columns
        return pa.table({name: made[name] if name in made else table[name] for name in names})

    def _counted(self, shards: Sequence[ShardAtCut]) -> pa.Table:
        """Counts the matching rows. Reads none if an index has the exact count."""
        count = 0
        for shard in shards:
            for task in shard.tasks:
                self._cancellation.check()
                candidates = self._filter_by_indexes(task, shard)
                is_whole = task.selected.is_whole and not self._flat and self._terms_decide
                if candidates is not None and candidates.exact and is_whole:
                    count += candidates.count
                else:
                    count += self._matching_rows(task, shard, candidates, None).rows_count
        names = [call.name for call in self._fragment.aggregation.aggregates]
        column = pa.array([count], pa.int64())
        return pa.Table.from_arrays([column] * len(names), names=names)

    def _filter_by_indexes(self, task: ScanTask, shard: ShardAtCut) -> CandidateRows | None:
        """Looks up a sealed segment's candidate rows in its indexes; None for the live tail."""
        segment = task.shard_part.data
        if not isinstance(segment, Segment):
            return None
        candidates = shard.filter.of_segment(segment)
        shard.access_paths.update(dict.fromkeys(candidates.paths))
        shard.rows_candidate += candidates.count
        shard.segments_pruned += not candidates.count
        return candidates

    def _matching_rows(
        self, task: ScanTask, shard: ShardAtCut, candidates: CandidateRows | None, limit: int | None
    ) -> SelectedRows:
        """The rows of a part that meet all conditions; with a limit, the first ones."""
        selected, checks = task.selected, self._checks
        count = 0 if candidates is None else min(candidates.count, selected.rows_count)
        if count > self._rows_max and limit is None:
            raise Unsupported(_TOO_MANY)
        if candidates is not None or limit is None:
            selected, exact = shard.filter.matching(selected)
            checks = [] if exact and self._terms_decide else checks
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
        if checks and selected.rows_count:
            left, undecided = self._filter.checked(whole_batch(selected, streams), checks)
            if undecided:
                raise Unsupported(_TOO_MANY)
            selected = selected.between(0, 0) if left is None else left.selected()
        if self._flat and selected.rows_count:
            selected = flat_rows(selected, streams, self._flat)
            for check in (one.comparison for one in self._checks if isinstance(one, AnyElement)):
                met = check.of(single_array(stored_column(selected, check.column)))
                selected = selected.taken(np.flatnonzero(met))
        return selected

    def _selected(self, found: Sequence[_MatchedRows]) -> pa.Table:
        """The columns of the rows found, or of the first of them in their order."""
        if not self._columns:
            return pa.table(
                {ROW_COLUMN: pa.repeat(True, sum(one.selected.rows_count for one in found))}
            )
        schema = pa.schema([(name, one.kind) for name, one in self._columns.items()])
        chosen = self._sorted_places(found) if self._orders and found else None
        if chosen is not None:
            begins = np.cumsum([0, *(one.selected.rows_count for one in found[:-1])])
            ascending = np.sort(chosen)
            parts = np.split(ascending, ascending.searchsorted(begins[1:]))
            found = [
                _MatchedRows(one.selected.taken(part - begin), one.streams)
                for one, part, begin in zip(found, parts, begins, strict=True)
            ]
        tables = [
            pa.Table.from_arrays(
                [values.of(*one) for values in self._columns.values()], schema=schema
            )
            for one in found
            if one.selected.rows_count
        ]
        table = pa.concat_tables(tables) if tables else schema.empty_table()
        if chosen is None:
            return table
        return table.take(pa.array(np.argsort(np.argsort(chosen))))

    def _sorted_places(self, found: Sequence[_MatchedRows]) -> NDArray[np.int64]:
        """The indexes of the top-N rows, in order. Raises Unsupported for NaN and intervals."""
        selection = self._fragment.selection
        columns = [
            pa.chunked_array(
                [chunk for one in found for chunk in values.of(*one).chunks], values.kind
            )
            for values in self._orders
        ]
        for column, one in zip(columns, selection.orders, strict=True):
            if pa.types.is_interval(column.type) or (column.null_count and one.nulls_first_column):
                raise Unsupported
            if column.type == pa.float64() and pc.any(pc.is_nan(column)).as_py():
                raise Unsupported
        keys = [str(number) for number in range(len(columns))]
        directions = ["descending" if one.descending else "ascending" for one in selection.orders]
        order = pc.sort_indices(
            pa.Table.from_arrays(columns, names=keys),
            sort_keys=list(zip(keys, directions, strict=True)),
        )
        places = np.asarray(order).astype(np.int64)
        return places[: selection.limit] if selection.HasField("limit") else places
