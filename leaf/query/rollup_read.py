"""Computes a fragment's result for some segments from the stored groups of a rollup.

Three kinds of rows are still read. Rows that were deleted since the groups were stored are
subtracted. Rows that the groups lack, because the query reads an earlier cut, are added. And the
rows of a time bucket that the query splits, such as the one in which its time range begins, replace
the groups of that bucket.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import column_name
from alder_common.catalog import members
from alder_common.catalog.schema import Schema
from leaf.engine.projection import TABLE
from leaf.format.zonemap import Zones
from leaf.query.engine_scan import run_over_rows
from leaf.query.model import FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.rollup_choice import RollupChoice, ServedSegment
from leaf.query.scan import ScanPart
from leaf.query.shard_read import ShardAtCut
from leaf.rollups.definition import COUNT, FIRST, LAST
from leaf.rollups.rewriting import SIGN, Rewritten
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.snapshot.partial_cache import rows_key
from leaf.snapshot.selection import Rows, SelectedRows

GROUPS_BYTES_MAX: Final = 256 << 20
"""A query holds all groups that it reads in memory, whereas a scan of the rows streams."""
_COMBINED_BYTES_MAX: Final = 1 << 20
_BOUNDS: Final = np.iinfo(np.int64)


@dataclass(frozen=True, slots=True)
class _SplitBuckets:
    """Ascending, disjoint ranges of a stored time ``column``, which include both ends."""

    column: str
    first_us: NDArray[np.int64]
    last_us: NDArray[np.int64]

    def contain(self, times: pa.ChunkedArray) -> NDArray[np.bool_]:
        times_us = np.asarray(times.cast(pa.int64()).fill_null(_BOUNDS.min))
        return self._overlap(times_us, times_us)

    def rows_of(self, served: ServedSegment) -> Rows:
        """The visible rows of a segment in these ranges. Reads only pages that may have some."""
        segment = served.segment
        zones = segment.zones(self.column) if segment.has(self.column) else Zones.of([])
        lows = np.where(zones.known, zones.lows, _BOUNDS.min)
        highs = np.where(zones.known, zones.highs, _BOUNDS.max)
        if not (wanted := self._overlap(lows, highs)).any():
            return np.empty(0, np.int64)
        rows = np.flatnonzero(np.repeat(wanted, zones.sizes))
        rows = rows[self.contain(segment.column(self.column, rows))]
        return served.task.selected.narrowed(rows).numbers()

    def _overlap(self, lows: NDArray[np.int64], highs: NDArray[np.int64]) -> NDArray[np.bool_]:
        return self.last_us.searchsorted(lows) < self.first_us.searchsorted(highs, "right")


class RollupRead:
    """One read of a rollup. Methods raise Unsupported and AlderError."""

    def __init__(
        self,
        choice: RollupChoice,
        shards: Sequence[ShardAtCut],
        prepared: PreparedFragment,
        reader: ValueReader,
        tools: FragmentTools,
    ) -> None:
        self._choice, self._shards, self._prepared = choice, shards, prepared
        self._reader, self._tools = reader, tools
        self._read = [one for one in choice.segments if not one.pruned]
        self.was_cached = False

    def check(self) -> None:
        """Raises Unsupported if the query splits too many buckets. Reads no rows."""
        if self._choice.query is not None and self._read:
            self._split_buckets(self._choice.query)

    def result(self, owner_of: Callable[[Hashable, object], object]) -> pa.Table:
        """The partials of the chosen segments; for a final result, that of all rows of the shards.

        The tasks that it covers move to the shards' ``kept``. ``owner_of`` is that of the window.
        """
        segments, is_partial = self._choice.segments, self._prepared.fragment.partial_aggregate
        served = {id(one.task) for one in segments}
        rest = [[one for one in shard.tasks if id(one) not in served] for shard in self._shards]
        if is_partial:
            rows = (rows_key(one.segment, one.task.selected) for one in segments)
            key = "rollup", self._prepared.name, *rows
            self.was_cached = key in self._tools.partials
            table = self._tools.partials.get_or_load(
                key,
                lambda: self._computed([]),
                pa.Table.get_total_buffer_size,
                owner_of(key, segments[-1].segment),
            )
        else:
            pairs = zip(self._shards, rest, strict=True)
            table = self._computed([ScanPart(at, one.selected) for at, own in pairs for one in own])
        for shard, tasks in zip(self._shards, rest, strict=True):
            shard.tasks, shard.rollup = tasks if is_partial else [], self._choice.view
        for one in segments:
            one.task.cache_hit = self.was_cached
            one.shard.kept.append(one.task)
        return table

    def _computed(self, others: list[ScanPart]) -> pa.Table:
        query, fragment = self._choice.query, self._prepared.fragment
        split = self._split_buckets(query) if query and self._read else None
        raw = [*self._uncovered(split), *others]
        if query is None or not self._read:
            own = self._over_rows(raw)
            stored = [self._stored(own.column_names).cast(own.schema)] if self._read else []
            return pa.concat_tables([own, *stored])
        if not fragment.partial_aggregate:
            return self._over_groups(query, None, raw)
        table = self._over_groups(query, split, [])
        return pa.concat_tables([table, self._over_rows(raw).cast(table.schema)]) if raw else table

    def _stored(self, columns: Sequence[str]) -> pa.Table:
        """Some columns of the stored groups of all segments."""
        batches, size_bytes = [], 0
        for one in self._read:
            batches.append(self._groups_of(one, columns))
            size_bytes += batches[-1].get_total_buffer_size()
            if size_bytes > min(GROUPS_BYTES_MAX, self._tools.scan_bytes_max):
                raise Unsupported("the view's groups need too much memory")
        table = pa.Table.from_batches(batches)
        # For DuckDB, many small batches cost more than a copy.
        return table.combine_chunks() if size_bytes <= _COMBINED_BYTES_MAX else table

    def _groups_of(self, served: ServedSegment, columns: Sequence[str]) -> pa.RecordBatch:
        query, cache, store = self._choice.query, self._tools.partials, served.shard.stored
        is_coarse = query is not None and query.ignores_time
        key = served.segment.scope, served.stored, is_coarse
        batch: pa.RecordBatch = cache.get(key)
        known = set() if batch is None else set(batch.schema.names)
        if not known.issuperset(columns):
            self._reader.cancellation.check()
            batch = store and store.read(served.stored, known.union(columns), is_coarse)
            if batch is None:
                raise Unsupported("the stored groups have just been replaced")
            cache.put(key, batch, batch.get_total_buffer_size(), owner=served.segment)
        return batch.select(columns)

    def _split_buckets(self, query: Rewritten) -> _SplitBuckets | None:
        if not query.split_sql:
            return None
        if not self._prepared.fragment.partial_aggregate:
            raise Unsupported("a final distinct count can't be combined with split time buckets")
        groups = self._stored([*self._choice.matcher.rollup().buckets, FIRST, LAST, COUNT])
        first_us, last_us, rows = self._run(groups, f"FROM {TABLE}", query.split_sql).columns
        if not len(rows):
            return None
        if 2 * np.sum(np.asarray(rows)) > np.sum(np.asarray(groups[COUNT])):
            raise Unsupported("the query splits most of the view's time buckets")
        time = self._choice.matcher.rollup().time_column
        is_stored = time and (time.path == "_time" or time.types == ["timestamp"])
        if not (time and is_stored) or time.overflow or members.is_member(time.path):
            raise Unsupported("the query splits a bucket of a time that is not a stored timestamp")
        if first_us.null_count or last_us.null_count:
            raise Unsupported("the query splits a bucket with an infinite time")
        name = column_name("timestamp", time.path) if time.types else time.path
        return _SplitBuckets(name, np.asarray(first_us), np.asarray(last_us))

    def _uncovered(self, split: _SplitBuckets | None) -> Iterator[ScanPart]:
        """The visible rows of the segments for which no stored group stands."""
        for one in self._read:
            rows = one.added if split is None else split.rows_of(one)
            if split is not None and len(one.added):
                rows = np.union1d(rows, one.added)
            if len(rows):
                yield ScanPart(one.shard, SelectedRows(one.segment, rows))

    def _over_groups(
        self, query: Rewritten, split: _SplitBuckets | None, added: Sequence[ScanPart]
    ) -> pa.Table:
        """Runs the query over the stored groups, without removed rows and with ``added`` ones."""
        groups = self._stored(query.columns)
        removed = [
            ScanPart(one.shard, SelectedRows(one.segment, one.removed))
            for one in self._read
            if len(one.removed)
        ]
        if added:
            groups = self._with_groups_of(added, groups)
        if removed:
            positive, groups = len(groups), self._with_groups_of(removed, groups)
            signs = np.where(np.arange(len(groups)) < positive, 1, -1)
            groups = groups.append_column(SIGN, pa.array(signs))
        if split is not None:
            groups = groups.filter(~split.contain(groups[FIRST]))
        return self._run(groups, query.net_rows_sql if removed else query.rows_sql, query.sql)

    def _with_groups_of(self, parts: Sequence[ScanPart], groups: pa.Table) -> pa.Table:
        fragment = self._choice.matcher.computing(tuple(groups.column_names))
        # The query's reader knows only the fields that the query reads.
        schemas = (shard.view.schema for shard in self._shards)
        reader = replace(self._reader, fields=reduce(Schema.merged, schemas, Schema()).fields)
        more = run_over_rows(fragment, parts, reader, self._tools)
        return pa.concat_tables([groups, more.select(groups.column_names).cast(groups.schema)])

    def _over_rows(self, parts: Sequence[ScanPart]) -> pa.Table:
        return run_over_rows(self._prepared.fragment, parts, self._reader, self._tools)

    def _run(self, groups: pa.Table, rows_sql: str, sql: str) -> pa.Table:
        zone, cancellation = self._prepared.fragment.time_zone, self._reader.cancellation
        return self._tools.engine.run(groups, rows_sql, sql, cancellation, zone=zone)
