"""Top-N: finds the rows that can come first in an ORDER BY with a LIMIT, so only these are read.

The search scans the first sort column and the columns of the conditions. Segments and chunks of the
live tail are visited in the order of their bounds, and so are the zones of a segment. Once enough
rows are known, the value of the last one is a threshold: zones and rows beyond it are skipped
before any condition is evaluated. A row is left out only if it surely comes later, or if it ties
with enough others and a single column decides. The fragment itself sorts the rest.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from leaf.engine.projection import Projection, unnested_path
from leaf.format.buffers import numbers_of, validity
from leaf.format.zonemap import Zone
from leaf.kernels.tail_partials import ScanTask
from leaf.query.model import FragmentTools
from leaf.query.scan import Scan, ScanPart
from leaf.query.shard_read import ShardAtCut
from leaf.scan.batches import Batch
from leaf.scan.checks import Comparison
from leaf.scan.row_filter import RowFilter
from leaf.scan.row_values import ReadContext, plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.selection import Rows, SelectedRows

_TAGS: Final = frozenset({"int", "float", "timestamp", "date"})
_GROWTH: Final = 4
_ZONES_MAX: Final = 256
_NO_ROWS: Final[Rows] = np.empty(0, dtype=np.int64)
Values = NDArray[np.int64] | NDArray[np.float64]


@dataclass(slots=True)
class _First:
    """The best values of rows that are surely in question, at most ``limit`` of them.

    ``alone``: no further column decides between equal values. ``last`` is the value of the last row
    that may be needed; None while there are too few rows.
    """

    limit: int
    descending: bool
    alone: bool
    last: float | int | None = None
    values: Values = field(default_factory=lambda: np.empty(0, np.int64))

    def add(self, values: Values) -> None:
        """Takes the values of further rows."""
        both = np.concatenate([self.values, values]) if len(self.values) else values
        if len(both) > self.limit:
            both = np.partition(both, -self.limit if self.descending else self.limit - 1)
            both = both[-self.limit :] if self.descending else both[: self.limit]
        self.values = both
        if len(both) == self.limit:
            self.last = (both.min() if self.descending else both.max()).item()

    def best_of(self, zone: Zone | None) -> float | int:
        """A value that no row of a zone comes before. None stands for a zone without values."""
        first = inf if self.descending else -inf
        if zone is None or zone.empty:
            return -first
        bound = zone.high if self.descending else zone.low
        return bound if isinstance(bound, int | float) else first

    def may_need(self, best: float | int) -> bool:
        """False if no row is needed whose value is this or a later one."""
        if self.last is None:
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
    """Takes the rows out of the shards' tasks that can't be in the result.

    Raises Unsupported, and AlderError: CORRUPT, DEADLINE.
    """
    column, selection, context = _ordering_column(fragment), fragment.selection, row_filter.context
    if column is None:
        raise Unsupported("the first sort key is not a column of numbers or times")
    if not row_filter.complete and not all(shard.terms_decide for shard in shards):
        raise Unsupported("a condition needs DuckDB")
    if fragment.terms and not _more_may_match(shards, selection.limit):
        return
    first = _First(selection.limit, selection.orders[0].descending, len(selection.orders) == 1)
    search = _Search(column, first, row_filter, context, tools)
    tasks = [
        (first.best_of(_bounds(task, column)), shard, task)
        for shard in shards
        for task in shard.tasks
    ]
    tasks.sort(key=lambda one: one[0], reverse=first.descending)
    found: list[_Found] = []
    for best, shard, task in tasks:
        context.cancellation.check()
        if not first.may_need(best):
            break
        found += search.of_task(shard, task)
    for _, _, task in tasks:
        task.selected = SelectedRows(task.selected.part, _NO_ROWS)
    _select(found, first)
    for shard in shards:
        shard.access_paths[f"order({column.partition(':')[2] or column})"] = None


@dataclass(slots=True)
class _Search:
    """Scans for the rows that are better than the threshold, which it improves as it goes.

    ``zones`` is the number of zones to scan next. It grows for as long as more rows are needed.
    """

    column: str
    first: _First
    row_filter: RowFilter
    context: ReadContext
    tools: FragmentTools
    zones: int = 1

    def of_task(self, shard: ShardAtCut, task: ScanTask) -> Iterator[_Found]:
        """Yields the rows of a task that may be needed. Raises Unsupported."""
        candidates, exact = shard.filter.matching(task.selected)
        exact = exact and shard.terms_decide
        needs = self.row_filter.needs
        plan = Projection("", replace(needs, stored=(self.column, *needs.stored)), (), "")
        for selected in self._best_zones_first(candidates):
            parts = [ScanPart(shard, selected, exact)]
            scan = Scan(parts, plan, None, self.tools, self.context.cancellation)
            with closing(scan.each(partial(self._of_batch, task))) as results:
                for _, rows in results:
                    if rows is not None:
                        if rows.exact:
                            self.first.add(rows.values)
                        yield rows

    def _best_zones_first(self, selected: SelectedRows) -> Iterator[SelectedRows]:
        """The rows in growing groups of zones, as long as any of them may be needed."""
        part, rows, first = selected.part, selected.rows, self.first
        few = selected.rows_count <= first.limit
        if few or not isinstance(part, Segment) or not part.has(self.column):
            yield selected
            return
        zones = part.zones(self.column)
        bests = [first.best_of(zone) for zone in zones]
        edges = np.cumsum([0, *(zone.rows for zone in zones)])
        edges = edges if rows is None else rows.searchsorted(edges)
        left = np.flatnonzero(np.diff(edges)).tolist()
        left.sort(key=bests.__getitem__, reverse=first.descending)
        while needed := sorted(at for at in left[: self.zones] if first.may_need(bests[at])):
            left = left[self.zones :]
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
        threshold = [] if last is None else [Comparison(self.column, operator, (last,))]
        left, exact = self.row_filter.matching(batch, threshold, part.exact)
        if left is None:
            return None
        column, rows, nulls = left.compact(self.column), left.numbers(), _NO_ROWS
        values = numbers_of(column)
        if column.null_count:
            valid = validity(column)
            rows, values, nulls = rows[valid], values[valid], rows[~valid]
        if values.dtype.kind == "i":
            values = values.astype(np.int64, copy=False)
        elif np.isnan(values).any():
            raise Unsupported("the sort key has NaN")
        if exact and len(values) > first.limit:
            # Only the batch's own best rows are kept, so that memory does not grow with the scan.
            place = len(values) - first.limit if first.descending else first.limit - 1
            worst = np.partition(values, place)[place]
            best = np.flatnonzero(values >= worst if first.descending else values <= worst)
            rows, values, nulls = rows[best], values[best], _NO_ROWS
        return _Found(task, rows, values, nulls, exact)


def _more_may_match(shards: Sequence[ShardAtCut], limit: int) -> bool:
    """False if the conditions leave no more rows than are wanted, so that none can be left out."""
    for shard in shards:
        for task in shard.tasks:
            part = task.selected.part
            if isinstance(part, Segment):
                limit -= shard.filter.of_segment(part).count
            else:
                limit -= shard.filter.matching(task.selected)[0].rows_count
            if limit < 0:
                return True
    return False


def _select(found: Sequence[_Found], first: _First) -> None:
    """Selects the rows before the last one that is needed, and those with its value.

    Of the latter only as many as are needed where no further column decides between them. If too
    few rows have a value, all rows that were found are selected.
    """
    last = first.last
    equal_needed = int(np.count_nonzero(first.values == last))
    chosen: dict[int, tuple[ScanTask, list[Rows]]] = {}
    for rows in found:
        own = chosen.setdefault(id(rows.task), (rows.task, []))[1]
        if last is None:
            own += [rows.rows, rows.nulls]
            continue
        before = rows.values > last if first.descending else rows.values < last
        equal = np.flatnonzero(rows.values == last)
        if first.alone:
            equal = equal[: equal_needed if rows.exact else 0]
            equal_needed -= len(equal)
        before[equal] = True
        own.append(rows.rows[before])
    for task, own in chosen.values():
        task.selected = SelectedRows(task.selected.part, np.sort(np.concatenate(own)))


def _ordering_column(fragment: leaf_pb2.Fragment) -> str | None:
    """The stored column of numbers or times by which rows are ordered first."""
    name = fragment.selection.orders[0].column
    binding = next((one for one in fragment.columns if one.name == name), None)
    if binding is None or unnested_path(fragment.columns):
        return None
    return plain_column(binding) if _TAGS.issuperset(binding.types) else None


def _bounds(task: ScanTask, column: str) -> Zone | None:
    part = task.shard_part.data
    return part.bounds(column) if part.has(column) else None
