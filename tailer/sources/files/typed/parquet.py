"""Reads Parquet files one row group at a time. Reading can begin at any row group.

Old writers store times as INT96. Arrow converts those to nanosecond timestamps, which have a
smaller range: 9999-12-31 would become a day in 1816. So a row group with such a time is read in
microseconds, and so is any other if the caller needs no nanoseconds.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tailer.sources.files.typed.legacy_calendar import LegacyCalendar, calendar_of, rebase_batch
from tailer.sources.files.typed.typed_files import Openable, Run
from tailer.sources.model import ReadLimits

_NANOSECONDS_US: Final = (1 << 63) // 1_000
"""The largest distance from 1970 that a nanosecond timestamp can hold, in microseconds."""


def parquet_runs(
    file: Openable, limits: ReadLimits, needs_nanoseconds: bool = True
) -> Iterator[Run]:
    """Yields one :class:`Run` per row group. Page checksums are verified if the file has them.

    Values in the legacy calendar of Spark and Hive are converted.
    """
    with ExitStack() as stack:
        opened = partial(pq.ParquetFile, page_checksum_verification=True)
        unit = "ns" if needs_nanoseconds else "us"
        parquet = stack.enter_context(opened(file.open(), coerce_int96_timestamp_unit=unit))
        columns = [parquet.schema.column(index) for index in range(len(parquet.schema))]
        old_times = [c.path for c in columns if c.physical_type == "INT96" and needs_nanoseconds]
        far = parquet
        if old_times:
            far = stack.enter_context(opened(file.open(), coerce_int96_timestamp_unit="us"))
        marks = (parquet.metadata.metadata or {}).items()
        calendar = calendar_of(
            {key.decode("latin-1"): text.decode("latin-1") for key, text in marks}
        )
        for index in range(parquet.num_row_groups):
            group = parquet.metadata.row_group(index)
            size = limits.rows_per_read(group.total_byte_size, group.num_rows)
            read = partial(_read, parquet, far, old_times, index, size)
            yield Run(
                group.num_rows, partial(_rebase, read, calendar, columns) if calendar else read
            )


def _rebase(
    read: Callable[[], Iterator[pa.RecordBatch]],
    calendar: LegacyCalendar,
    columns: list[pq.ColumnSchema],
) -> Iterator[pa.RecordBatch]:
    """In Arrow, INT96 looks like a timestamp without a zone, but those are never converted."""
    others = replace(calendar, wall_times=False)
    by_column = [calendar if column.physical_type == "INT96" else others for column in columns]

    def rebase(calendars: Iterator[LegacyCalendar], values: pa.Array) -> pa.Array:
        return next(calendars).rebase(values)

    for batch in read():
        yield rebase_batch(batch, partial(rebase, iter(by_column)))


def _read(
    parquet: pq.ParquetFile, far: pq.ParquetFile, old_times: list[str], index: int, rows: int
) -> Iterator[pa.RecordBatch]:
    chosen = {"row_groups": [index], "use_threads": False}
    if old_times and any(
        _is_far(column)
        for batch in far.iter_batches(rows, columns=old_times, **chosen)
        for column in batch.columns
    ):
        parquet = far
    yield from parquet.iter_batches(rows, **chosen)


def _is_far(column: pa.Array) -> bool:
    """True if the column has a time, at any depth, outside the nanosecond range."""
    if pa.types.is_struct(column.type):
        return any(map(_is_far, column.flatten()))
    if not pa.types.is_timestamp(column.type):
        return _is_far(column.flatten())
    ends = pc.min_max(column.cast(pa.int64())).as_py()
    return any(end is not None and abs(end) >= _NANOSECONDS_US for end in ends.values())
