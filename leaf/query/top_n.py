"""Top-N: finds the rows that can come first in an ORDER BY with a LIMIT, so only these are read.

The search scans the first sort key and the columns of the conditions. Segments and chunks of the
live tail are visited in the order of their bounds, and so are the zones of a segment. Once enough
rows are known, the value of the last one is a threshold: zones and rows beyond it are skipped
before any condition is evaluated. A row is left out only if it surely comes later, or if it ties
with enough others and a single column decides. The fragment itself sorts the rest.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from heapq import merge
from itertools import chain, islice
from math import inf
from operator import itemgetter
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import numbers_of, validity
from leaf.engine.projection import Projection, reads_lists, unnested_path
from leaf.format.sorting import nth_value
from leaf.format.zonemap import Zone, Zones
from leaf.query.model import FragmentTools
from leaf.query.scan import Scan, ScanPart
from leaf.query.shard_read import ShardAtCut
from leaf.scan.batches import Batch
from leaf.scan.checks import TAGS, Comparison
from leaf.scan.row_filter import RowFilter
from leaf.scan.row_values import RowValue
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.selection import Rows, SelectedRows

_TAGS: Final = frozenset({"int", "float", "timestamp", "date", "string"})
_TIES_MAX: Final = 1 << 12
_GROWTH: Final = 4
_ZONES_MAX: Final = 256
_NO_ROWS: Final[Rows] = np.empty(0, dtype=np.int64)
Values = NDArray[Any]
"""Integers, floats or Python strings."""
_Part = tuple[float | int, ShardAtCut, Callable[[], ScanTask]]
"""A value that no row of a part comes before, its shard, and a function that makes its task."""


@dataclass(slots=True)
class _First:
    """The best sort keys so far among rows that surely match, at most ``limit`` of them.

    ``alone``: no further column decides between equal values. ``last`` is the value of the last row
    that may be needed; None while there are too few rows.
    """

    limit: int
    descending: bool
    alone: bool
    last: Any = None
    values: Values = field(default_factory=lambda: np.empty(0, np.int64))

    def add(self, values: Values) -> None:
        """Adds the sort keys of more rows."""
        both = np.concatenate([self.values, values]) if len(self.values) else values
        if len(both) > self.limit:
            both = np.partition(both, -self.limit if self.descending else self.limit - 1)
            both = both[-self.limit :] if self.descending else both[: self.limit]
        self.values = both
        if len(both) == self.limit:
            self.last = both.item(both.argmin() if self.descending else both.argmax())

    def best_of(self, zone: Zone | None) -> float | int:
        """A value that no row of a zone comes before. None stands for a zone without values."""
        first = inf if self.descending else -inf
        if zone is None or zone.empty:
            return -first
        bound = zone.high if self.descending else zone.low
        return bound if isinstance(bound, int | float) else first

    def in_order(self, zones: Zones, places: Rows) -> Iterator[tuple[float | int, int]]:
        """Yields :meth:`best_of` some of the zones, the best first, each with its position."""
        bounds = (zones.highs if self.descending else zones.lows)[places]
        # Zones without bounds may have any value. Those without values come last.
        ranks = np.where(zones.nulls[places] == zones.sizes[places], 2, 0)
        if bounds.dtype != object:
            ranks += zones.known[places]
            if self.descending:
                bounds = -bounds if bounds.dtype.kind == "f" else ~bounds
        order = np.lexsort([ranks] if bounds.dtype == object else [bounds, ranks])
        return ((self.best_of(zones[at]), at) for at in map(int, places[order]))

    def may_need(self, best: float | int) -> bool:
        """False if no row is needed whose value is this or a later one."""
        if not isinstance(self.last, int | float):
            return True
        if best == self.last:
            # An infinite bound is an unknown one, behind which there may be a NaN.
            return not self.alone or abs(best) == inf
        return best > self.last if self.descending else best < self.last


@dataclass(frozen=True, slots=True)
class _Found:
    """Rows of a part that have a value, and these values. ``nulls`` are the rows without one.

    ``exact``: all of them meet the fragment's conditions.
    """

    task: ScanTask
    rows: Rows
    values: Values
    nulls: Rows
    exact: bool


def keep_first_rows(
    shards: Sequence[ShardAtCut],
    fragment: leaf_pb2.Fragment,
    row_filter: RowFilter,
    tools: FragmentTools,
) -> None:
    """Narrows the shards' tasks to the rows that can be in the result.

    Raises Unsupported, and AlderError: CORRUPT, DEADLINE.
    """
    key, selection, reader = _sort_key(fragment), fragment.selection, row_filter.reader
    column = "" if key.sql else str(key.stored)
    if not row_filter.complete and not all(shard.terms_decide for shard in shards):
        raise Unsupported("a condition needs DuckDB")
    if fragment.terms or row_filter.conditions or selection.orders[0].nulls_first:
        reader.cancellation.may_take_long()
    if fragment.terms and not _more_may_match(shards, selection.limit):
        return
    first = _First(selection.limit, selection.orders[0].descending, len(selection.orders) == 1)
    search = _Search(key, column, first, row_filter, tools)
    found: list[_Found] = []
    nulls = search.nulls(shards) if selection.orders[0].nulls_first else []
    only_nulls = sum(len(one.nulls) for one in nulls if one.exact) >= first.limit
    parts = [part for shard in shards for part in _best_first(shard, column, first)]
    for best, shard, task in merge(*parts, key=itemgetter(0), reverse=first.descending):
        reader.cancellation.check()
        if only_nulls or not first.may_need(best):
            break
        found += search.of_task(shard, task())
    needed = _select(found, nulls, first)
    for shard in shards:
        shard.keep_only(needed)
        shard.access_paths[f"order({column.partition(':')[2] or column or 'expression'})"] = None


@dataclass(slots=True)
class _Search:
    """Scans for the rows that are better than the threshold, which it improves as it goes.

    ``zones`` is the number of zones to scan next. It grows for as long as more rows are needed.
    ``column`` is the stored column of the sort key, or "" for an expression.
    """

    key: RowValue
    column: str
    first: _First
    row_filter: RowFilter
    tools: FragmentTools
    zones: int = 1

    def of_task(self, shard: ShardAtCut, task: ScanTask) -> Iterator[_Found]:
        """Yields the rows of a task that may be needed. Raises Unsupported."""
        shard.cancellation.will_process(task.selected.rows_count)
        candidates, exact = shard.filter.matching(task.selected)
        for selected in self._best_zones_first(candidates):
            scan = self._scan(shard, selected, exact)
            with closing(scan.each(partial(self._of_batch, task))) as results:
                for _, rows in results:
                    if rows is not None:
                        if rows.exact:
                            self.first.add(rows.values)
                        yield rows

    def nulls(self, shards: Sequence[ShardAtCut]) -> list[_Found]:
        """The rows without a sort key: all of them, or enough if no other column orders them."""
        found, needed = [], self.first.limit
        for shard, task in ((one, task) for one in shards for task in self._with_nulls(one)):
            if (bounds := _bounds(task, self.column)) and not bounds.nulls:
                continue
            scan = self._scan(shard, *shard.filter.matching(task.selected))
            with closing(scan.each(partial(self._nulls_of_batch, task))) as results:
                for rows in (one for _, one in results if one is not None):
                    found.append(rows)
                    needed -= len(rows.nulls) if rows.exact and self.first.alone else 0
                    if needed <= 0:
                        return found
        return found

    def _with_nulls(self, shard: ShardAtCut) -> Iterator[ScanTask]:
        places = np.asarray(shard.places, np.int64)
        if self.column:
            places = places[shard.view.segments.bounds(self.column).nulls[places] > 0]
        return chain(map(shard.task_at, places.tolist()), shard.tail_tasks)

    def _nulls_of_batch(self, task: ScanTask, part: ScanPart, batch: Batch) -> _Found | None:
        left, exact = self.row_filter.matching(batch, [], part.exact)
        if left is None or not (keys := self._keys(left)).null_count:
            return None
        end = self.first.limit if exact and self.first.alone else None
        return _Found(task, _NO_ROWS, _NO_ROWS, left.numbers()[~validity(keys)][:end], exact)

    def _scan(self, shard: ShardAtCut, selected: SelectedRows, exact: bool) -> Scan:
        needs, reader = self.row_filter.needs, self.row_filter.reader
        stored = [self.column] if self.column else reader.projection(self.key.bindings).needs.stored
        plan = Projection("", replace(needs, stored=(*stored, *needs.stored)), (), "")
        parts = [ScanPart(shard, selected, exact and shard.terms_decide)]
        return Scan(parts, plan, None, self.tools, reader.cancellation)

    def _best_zones_first(self, selected: SelectedRows) -> Iterator[SelectedRows]:
        """The rows in growing groups of zones, as long as any of them may be needed."""
        part, rows, first = selected.part, selected.rows, self.first
        few = selected.rows_count <= first.limit
        if few or not isinstance(part, Segment) or not part.has(self.column):
            yield selected
            return
        zones = part.zones(self.column)
        edges = np.append(0, np.cumsum(zones.sizes))
        edges = edges if rows is None else rows.searchsorted(edges)
        left = first.in_order(zones, np.flatnonzero(np.diff(edges)))
        while needed := sorted(at for best, at in islice(left, self.zones) if first.may_need(best)):
            if len(needed) == len(zones):
                yield selected
            else:
                yield selected.taken(
                    np.concatenate([np.arange(*edges[at : at + 2]) for at in needed])
                )
            self.zones = min(self.zones * _GROWTH, _ZONES_MAX)

    def _of_batch(self, task: ScanTask, part: ScanPart, batch: Batch) -> _Found | None:
        first, last = self.first, self.first.last
        operator = (">" if first.descending else "<") + ("" if first.alone else "=")
        threshold = (
            [] if last is None or not self.column else [Comparison(self.column, operator, (last,))]
        )
        left, exact = self.row_filter.matching(batch, threshold, part.exact)
        if left is None:
            return None
        column, rows, nulls = self._keys(left), left.numbers(), _NO_ROWS
        if column.null_count:
            valid = validity(column)
            rows, column, nulls = rows[valid], column.drop_null(), rows[~valid]
        if column.type == pa.string():
            if not exact:
                raise Unsupported("a condition needs DuckDB")
            best = _first_strings(column, first)
            return _Found(task, rows[best], np.asarray(column.take(best)), nulls, exact)
        values = numbers_of(column)
        if values.dtype.kind == "i":
            values = values.astype(np.int64, copy=False)
        elif np.isnan(values).any():
            raise Unsupported("the sort key has NaN")
        if last is not None and not threshold:
            best = np.flatnonzero(values >= last if first.descending else values <= last)
            rows, values, nulls = rows[best], values[best], _NO_ROWS
        if exact and len(values) > first.limit:
            # Only the batch's own best rows are kept, so that memory does not grow with the scan.
            worst = nth_value(values, first.limit, first.descending)
            best = np.flatnonzero(values >= worst if first.descending else values <= worst)
            rows, values, nulls = rows[best], values[best], _NO_ROWS
        return _Found(task, rows, values, nulls, exact)

    def _keys(self, batch: Batch) -> pa.Array:
        if self.column.startswith("string:"):
            return batch.column(self.column, pa.string())
        if self.column:
            return batch.compact(self.column)
        values = self.row_filter.values(batch, self.key)
        # A computed string may have a collation, which Arrow does not know.
        if values.type not in TAGS or values.type == pa.string():
            raise Unsupported("the sort key is an expression that is not a number or a time")
        return values


def _first_strings(strings: pa.Array, first: _First) -> Rows:
    """The ascending indexes of the strings that come first. Raises Unsupported for many ties."""
    order = "descending" if first.descending else "ascending"
    if len(strings) <= first.limit:
        return np.arange(len(strings))
    best = pc.select_k_unstable(strings, first.limit, [("", order)])
    if not first.alone:
        best = pc.indices_nonzero(pc.is_in(strings, strings.take(best)))
    if len(best) > first.limit + _TIES_MAX:
        raise Unsupported("too many rows have the same sort key")
    return np.sort(np.asarray(best, np.int64))


def _more_may_match(shards: Sequence[ShardAtCut], limit: int) -> bool:
    """False if the conditions leave no more rows than are wanted, so that none can be left out."""
    for shard in shards:
        for task in shard.each_task():
            part = task.selected.part
            if isinstance(part, Segment):
                limit -= shard.filter.of_segment(part).count
            else:
                limit -= shard.filter.matching(task.selected)[0].rows_count
            if limit < 0:
                return True
    return False


def _best_first(shard: ShardAtCut, column: str, first: _First) -> list[Iterable[_Part]]:
    """The segments of a shard and the chunks of its live tail, as two lists with the best first."""
    segments = shard.view.segments
    bounds = segments.bounds(column) if column else Zones.unknown(segments.rows)
    ordered = first.in_order(bounds, np.asarray(shard.places, np.int64))

    def task_at(place: int) -> ScanTask:
        shard.cancellation.may_take_long()
        return shard.task_at(place)

    sealed = ((best, shard, partial(task_at, at)) for best, at in ordered)
    tail: list[_Part] = [
        (first.best_of(_bounds(task, column)), shard, partial(shard.tail_tasks.__getitem__, at))
        for at, task in enumerate(shard.tail_tasks)
    ]
    return [sealed, sorted(tail, key=itemgetter(0), reverse=first.descending)]


def _select(found: Sequence[_Found], nulls: Sequence[_Found], first: _First) -> set[int]:
    """Selects the rows before the last one that is needed, and those with its value.

    Returns the ``id()`` of each task that has any.

    If no other column breaks ties, only as many of the latter are selected as are needed. If too
    few rows have a value, all rows that were found are selected. So are all of ``nulls``.
    """
    last = first.last
    # As a scalar, numpy would drop the trailing NULs of a string.
    bound = np.asarray([] if last is None else [last], first.values.dtype)
    equal_needed = 0 if last is None else int(np.count_nonzero(first.values == bound))
    chosen: dict[int, tuple[ScanTask, list[Rows]]] = {}
    for rows in nulls:
        chosen.setdefault(id(rows.task), (rows.task, []))[1].append(rows.nulls)
    for rows in found:
        own = chosen.setdefault(id(rows.task), (rows.task, []))[1]
        if last is None:
            own += [rows.rows, rows.nulls]
            continue
        before = rows.values > bound if first.descending else rows.values < bound
        equal = np.flatnonzero(rows.values == bound)
        if first.alone:
            equal = equal[: equal_needed if rows.exact else 0]
            equal_needed -= len(equal)
        before[equal] = True
        own.append(rows.rows[before])
    for task, own in chosen.values():
        task.selected = SelectedRows(task.selected.part, np.unique(np.concatenate(own)))
    return {key for key, (task, _) in chosen.items() if task.selected.rows_count}


def _sort_key(fragment: leaf_pb2.Fragment) -> RowValue:
    """The value by which rows are ordered first. Raises Unsupported if a search does not pay."""
    order = fragment.selection.orders[0]
    names = order.value.columns or [order.column]
    bindings = tuple(one for one in fragment.columns if one.name in names)
    if (
        len(bindings) < len(names)
        or unnested_path(fragment.columns)
        or any(map(reads_lists, bindings))
    ):
        raise Unsupported("the rows are ordered by elements of lists")
    key = RowValue(bindings, order.value.sql, fragment.time_zone)
    if not key.sql and not (key.stored and _TAGS.issuperset(bindings[0].types)):
        raise Unsupported("the sort key is not a column of numbers, times or strings")
    is_costly = key.sql or bindings[0].sql_type == "VARCHAR"
    # A form without SQL is that for the usual rows, which spares DuckDB a costlier key.
    reads_only_key = len(bindings) == len(fragment.columns) and fragment.sql
    if is_costly and (reads_only_key or fragment.selection.limit > _TIES_MAX):
        raise Unsupported("the search would cost as much as the sort")
    return key


def _bounds(task: ScanTask, column: str) -> Zone | None:
    part = task.shard_part.data
    if not column:
        return Zone(part.rows, 0)
    return part.bounds(column) if part.has(column) else None
