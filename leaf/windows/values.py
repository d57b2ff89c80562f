"""Reads the values that ranges are about: their extent in a part, and the rows within a span."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of, single_array, validity
from leaf.scan.row_values import Rows, RowValue, ShardPart, ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import ENTRY_BYTES, PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import PartialCache
from leaf.snapshot.selection import SelectedRows
from leaf.windows.cutting import Spread, spread_of
from leaf.windows.ranges import Range, Span, is_stored_number, stored_name
from leaf.windows.text_times import numbers_of_texts

_NO_ROWS: Final = np.empty(0, np.intp)
_FLOAT_MAX: Final = 2.0**62
_NO_VALUES: Final = Span(0, 0)


class Extent(NamedTuple):
    """The span of all values of a part, which is empty if all are NULL."""

    span: Span
    has_nulls: bool


@dataclass(frozen=True, slots=True)
class RangeValues:
    """Reads for one query. ``inputs_of`` gives the cache for a part's computed values.

    Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE.
    """

    reader: ValueReader
    inputs_of: Callable[[Segment | MemtableChunk], PageCache]
    cache: PartialCache

    def extent(self, part: ShardPart, value: RowValue) -> Extent:
        """From the metadata of a stored value. A computed one is evaluated once for each part."""
        data, name = part.data, stored_name(value)
        if not is_stored_number(value):
            cache = self.cache if isinstance(data, Segment) else self.inputs_of(data)
            return cache.get_or_load(
                (Extent, _scope(part), value.key),
                lambda: _extent_of(self._column(part, value)),
                lambda _: 0,
                data,
            )
        if not data.has(name) or (zone := data.bounds(name)).empty:
            return Extent(_NO_VALUES, True)
        if not (isinstance(zone.low, int) and isinstance(zone.high, int)):
            return Extent(Span(), bool(zone.nulls))
        return Extent(Span(zone.low, zone.high + 1), bool(zone.nulls))

    def spread(self, part: ShardPart, value: RowValue, extent: Span) -> Spread:
        """The spread of a segment that has values. The first call reads all of them."""

        def load() -> Spread:
            return spread_of(_present(self._column(part, value)), extent)

        key = Spread, _scope(part), value.key
        return self.cache.get_or_load(key, load, lambda one: 8 * len(one.quantiles), part.data)

    def narrowed(
        self, part: ShardPart, selected: SelectedRows, wanted: Range, span: Span
    ) -> SelectedRows:
        """The selected rows that are in a range, and in a part of its span."""
        extent = self.extent(part, value := wanted.value)
        if span.clipped(extent.span) == Span() and not extent.has_nulls:
            return selected
        if span.within(extent.span).is_empty:
            return SelectedRows(part.data, _NO_ROWS)
        rows = self.rows(part, value, span)
        if wanted.needs_checks(span):
            numbers = numbers_of(self._column(part, value)).take(rows)
            ends = np.flatnonzero((numbers == wanted.span.low) | (numbers == wanted.span.high - 1))
            if len(ends):
                texts = self.reader.column(part, value, rows[ends])
                met = np.logical_and.reduce([one.of(texts) for one in wanted.checks])
                rows = np.delete(rows, ends[~met])
        return selected.narrowed(rows)

    def rows(self, part: ShardPart, value: RowValue, span: Span) -> Rows:
        """All rows whose value is in a span, of a part that has values."""
        segment, name, begin = part.data, stored_name(value), 0
        if isinstance(segment, Segment) and is_stored_number(value):
            self.reader.cancellation.may_take_long()
            zones = segment.zones(name)
            near = np.flatnonzero(
                ~zones.known | ((zones.highs >= span.low) & (zones.lows < span.high))
            )
            if not len(near):
                return _NO_ROWS
            begin, end = (int(zones.sizes[:at].sum()) for at in (near[0], near[-1] + 1))
            column = segment.compact(name, range(begin, end))
        else:
            column = self._column(part, value)
        numbers = numbers_of(column)
        inside = (numbers >= span.low) & (numbers < span.high)
        rows = np.flatnonzero(inside & validity(column) if column.null_count else inside)
        return rows + begin if begin else rows

    def _column(self, part: ShardPart, value: RowValue) -> pa.Array:
        data = part.data
        if isinstance(data, Segment):
            self.reader.cancellation.may_take_long()
            if is_stored_number(value):
                return data.compact(stored_name(value), range(data.rows))
        if is_stored_number(value):
            return single_array(data.column(stored_name(value), None))
        if part.temporary:
            return _as_numbers(self.reader.column(part, value))
        return self.inputs_of(data).get_or_load(
            (RangeValues, _scope(part), value.key),
            lambda: _as_numbers(self.reader.column(part, value)),
            lambda column: column.nbytes + ENTRY_BYTES * isinstance(data, Segment),
            data,
        )


def _as_numbers(column: pa.Array) -> pa.Array:
    if pa.types.is_string(column.type):
        return numbers_of_texts(column)
    if column.type == pa.float64():
        # SQL takes NaN for the largest number, and fmin replaces it.
        floats = np.floor(np.fmin(numbers_of(column), _FLOAT_MAX).clip(-_FLOAT_MAX))
        return pa.array(floats.astype(np.int64), mask=~validity(column))
    if column.type != pa.int64() and getattr(column.type, "unit", "") != "us":
        raise Unsupported("a time is not in microseconds")
    return column


def _scope(part: ShardPart) -> int | None:
    return part.data.scope if isinstance(part.data, Segment) else None


def _present(column: pa.Array) -> NDArray[np.integer]:
    numbers = numbers_of(column)
    return numbers[validity(column)] if column.null_count else numbers


def _extent_of(column: pa.Array) -> Extent:
    """Integers may be inexact, so their extent is wider: no value may fail a range around it."""
    values, span, is_inexact = _present(column), _NO_VALUES, column.type == pa.int64()
    if len(values):
        span = Span(int(values.min()) - is_inexact, int(values.max()) + 1 + is_inexact)
    return Extent(span, bool(column.null_count))
