"""The streaming scan: reads the selected rows of some parts as batches, on all cores.

Only a few batches are in memory at a time, and none is read much before its consumer needs it. So
memory does not grow with the rows, and a consumer that stops early also stops the reading.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Final

import pyarrow as pa

from alder.errors import AlderError, Reason
from alder_common.engine.row_streams import bounded_table
from leaf.engine.duckdb_pool import Cancellation
from leaf.engine.projection import Projection, engine_names
from leaf.query.model import FragmentTools
from leaf.query.shard_read import ShardAtCut
from leaf.remote.reading import CONTEXT, Context, reading_for
from leaf.scan import list_reads
from leaf.scan.batches import BATCH_BYTES_MAX, Batch, Part, engine_schema, row_bytes
from leaf.scan.checks import IntegerKeys
from leaf.scan.row_filter import RowFilter
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.read_ahead import ReadAhead, Step
from leaf.segment.read_counts import ReadCounts
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows

INLINE_ROWS_MAX: Final = 1 << 16
"""Up to this many rows are read by the caller, because other threads would take longer to wake."""
_MEMBER_BYTES: Final = 4
"""The usual size of a member's value in the cache."""
_CACHE_SHARE_MAX: Final = 2
"""A scan of more than 1/N of the cache's size uses only room that is free."""


@dataclass(frozen=True, slots=True)
class ScanPart:
    """Rows of a part of a shard to scan. ``exact``: indexes showed that all of them match."""

    shard: ShardAtCut
    selected: SelectedRows
    exact: bool = False


class Scan:
    """The needed columns of the rows that may match. Implements RowStream.

    Reading raises AlderError: CORRUPT, DEADLINE, and SCHEMA_CHANGED for values of a type that the
    plan does not know.
    """

    def __init__(
        self,
        parts: Sequence[ScanPart],
        plan: Projection,
        row_filter: RowFilter | None,
        tools: FragmentTools,
        cancellation: Cancellation,
        may_stop: bool = False,
    ) -> None:
        """``may_stop``: the consumer probably needs only the first rows."""
        self._may_stop = may_stop
        self._parts = [one for one in parts if one.selected.rows_count]
        self._plan = plan
        # A row that is filtered out could not reveal that it has a value of an unknown type.
        self._filter = None if plan.watched else row_filter
        self._tools = tools
        self._cancellation = cancellation
        self.rows_max: Final = sum(map(self._rows_of, self._parts))
        """The number of rows before the row filter, or that of their elements if it is larger."""
        self._reading = self._planned()

    @cached_property
    def schema(self) -> pa.Schema:
        """The columns, with the names that they have in DuckDB."""
        needs = self._plan.needs
        many = self.rows_max > INLINE_ROWS_MAX
        parts = [one.selected.part for one in self._parts] if many else []
        with reading_for(*self._reading or CONTEXT.get()):
            return engine_schema(needs, engine_names(len(needs.schema())), parts)

    def batches(self) -> Generator[pa.RecordBatch]:
        """Reads the rows, in the order of the parts. An empty batch may lack the columns."""
        stored = self._plan.needs.stored
        nothing = pa.RecordBatch.from_arrays([pa.nulls(0)], ["none"])

        def read(one: ScanPart, batch: Batch) -> pa.RecordBatch:
            left = batch if one.exact or not self._filter else self._filter.narrowed(batch, stored)
            return nothing if left is None else self._columns(one.shard, left)

        with closing(self.each(read)) as results:
            for one, batch in results:
                one.shard.rows_scanned += batch.num_rows
                yield batch

    def checks_keys(self, filters: int) -> bool:
        """True if the scan applies all of the fragment's key filters, so that DuckDB need not."""
        checks = self._filter.checks if self._filter else ()
        return sum(isinstance(one, IntegerKeys) for one in checks) == filters

    def integer_bounds(self) -> dict[str, list[object]]:
        """The minima and maxima of the integer columns in all parts."""
        parts = [one.selected.part for one in self._parts]
        found: dict[str, list[object]] = {}
        for name in (one for one in self._plan.needs.stored if one.startswith("int:")):
            zones = (part.bounds(name) for part in parts if part.has(name))
            found[name] = [end for one in zones if not one.empty for end in (one.low, one.high)]
        return found

    def interrupt(self) -> None:
        """Does nothing, because whoever owns the fragment's cancellation interrupts the scan."""

    def each[T](self, call: Callable[[ScanPart, Batch], T]) -> Generator[tuple[ScanPart, T]]:
        """Calls a function for every batch, and yields the results in order."""
        evicts = self.rows_max <= INLINE_ROWS_MAX or self._fits_into_cache()

        def run(one: ScanPart, batch: Batch) -> tuple[ScanPart, T, ReadCounts]:
            self._cancellation.check()
            with ReadCounts(evicts, self._reading) as counts:
                return one, call(one, batch), counts

        jobs = (partial(run, one, batch) for one in self._parts for batch in self._batches_of(one))
        inline = self.rows_max <= INLINE_ROWS_MAX
        results = (job() for job in jobs) if inline else self._tools.threads.in_order(jobs)
        with closing(results):
            for one, result, counts in results:
                one.shard.note_reads(counts)
                yield one, result

    def is_small(self) -> bool:
        """True if the rows are few and short enough to be read as one :meth:`table`."""
        stored = self._plan.needs.stored
        selections = (one.selected for one in self._parts)
        sizes = (
            one.rows_count * row_bytes(stored, one.part)
            for one in selections
            if isinstance(one.part, Segment) and one.part.stored_meta.long_bytes
        )
        return self.rows_max <= INLINE_ROWS_MAX and sum(sizes) <= BATCH_BYTES_MAX

    def table(self, bytes_max: int) -> pa.Table:
        """Reads all rows. Raises AlderError(LIMIT) if they have more than ``bytes_max`` bytes."""
        with closing(self.batches()) as batches:
            return bounded_table(self.schema, batches, bytes_max)

    def _planned(self) -> Context | None:
        """How to read the segments in object storage; None if there are none."""
        if not any(one.shard.view.segments.remote_bytes for one in self._parts):
            return None
        # A scan of one segment may be a step of an operator's plan for all.
        if len(self._parts) == 1 and (outer := CONTEXT.get()).plan and not self._may_stop:
            return outer
        selections = [one.selected for one in self._parts]
        names = requested_columns(
            self._plan, None if all(one.exact for one in self._parts) else self._filter
        )
        steps = (Step(one.part, one.rows) for one in selections if isinstance(one.part, Segment))
        return Context(self._parts[0].shard.reading, ReadAhead(steps, names, self._may_stop))

    def _rows_of(self, one: ScanPart) -> int:
        """Counts elements too, because few documents may have too many to be read at once."""
        rows, needs = one.selected.rows_count, self._plan.needs
        if not needs.reads_lists:
            return rows
        batch = list_reads.whole_batch(one.selected, one.shard.view.streams)
        return max(rows, list_reads.elements_count(batch, needs))

    def _batches_of(self, one: ScanPart) -> Iterator[Batch]:
        selected = one.selected
        width = row_bytes(self._plan.needs.stored, selected.part)
        part = Part(selected.part, one.shard.view.streams)
        sizes = list_reads.element_bytes(self._plan.needs, part.member_bytes)
        for batch in part.batches(selected.rows, width, self._plan.needs.stored):
            yield from list_reads.bounded(batch, sizes)

    def _fits_into_cache(self) -> bool:
        stored, size_bytes, cache_bytes = self._plan.needs.stored, 0, 0
        for one in self._parts:
            if isinstance(part := one.selected.part, Segment):
                size_bytes += one.selected.rows_count * sum(map(part.cached_row_bytes, stored))
                cache_bytes = part.blocks.cache_bytes
        size_bytes += self.rows_max * len(self._plan.needs.members) * _MEMBER_BYTES
        return size_bytes * _CACHE_SHARE_MAX <= cache_bytes

    def _columns(self, shard: ShardAtCut, batch: Batch) -> pa.RecordBatch:
        for name in self._plan.watched:
            if batch.compact(name).null_count < len(batch):
                raise unknown_values(name)
        causes = None if shard.changes is None else shard.changes.causes
        return list_reads.record_batch(batch, self._plan.needs, self.schema, causes)


def requested_columns(plan: Projection, row_filter: RowFilter | None) -> list[str]:
    """The columns of a scan that are worth requesting from object storage ahead of need."""
    names = [*plan.needs.stored, *(one.name for one in plan.needs.members)]
    # Documents are most of a segment, and only those of the matching rows are read.
    is_filtered = row_filter is not None and bool(row_filter.conditions)
    return [one for one in names if not (is_filtered and one == DOCUMENTS)]


def unknown_values(column: str) -> AlderError:
    """The error for values in a column that the plan does not cover."""
    return AlderError(
        Reason.SCHEMA_CHANGED,
        f"the leaf has values in {column!r} that the plan does not know; plan again",
        column=column,
    )
