"""Reads files whose rows have types: Parquet, Arrow IPC, ORC and Avro.

A file is read in runs. A run is a group of rows that are read together, such as a Parquet row
group. The offset of a record is its row number, and types are kept as they are.

A run that can't be read goes to quarantine as one record. Reading continues with the next run only
if the file says how many rows the lost run had, because otherwise the offsets of later rows are
unknown. If only one value is invalid, such as text that is not UTF-8, only its row is quarantined.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, Protocol

import numpy as np
import pyarrow as pa

from tailer.decode.typed.json_columns import with_json_columns
from tailer.sources.files.damage import damaged_rest, damaged_rows
from tailer.sources.files.storage import StoredFile, is_damage
from tailer.sources.model import Quarantined, RawBatch, ReadLimits

_SUSPECT_ROWS: Final = 1024
"""A batch that fails validation is searched for its invalid rows in pieces of this many rows."""
type Records = pa.RecordBatch | pa.Array


class Openable(Protocol):
    """What the readers of Parquet and ORC need from a file."""

    def open(self) -> pa.NativeFile: ...


class DescribedTexts(NamedTuple):
    """Rows as binary JSON texts, and the Kafka Connect schema that declares their types."""

    texts: pa.Array
    schema: str


@dataclass(frozen=True, slots=True)
class Run:
    """A group of rows of a file that are read together, such as a Parquet row group.

    ``rows`` is the number of rows, or None if that is known only after reading. ``read`` yields the
    rows as record batches or as binary JSON texts, and raises pa.ArrowException and OSError. To
    skip the rows, don't call ``read``.
    """

    rows: int | None
    read: Callable[[], Iterator[Records | DescribedTexts]]


Runs = Callable[[StoredFile, ReadLimits], Iterator[Run]]


class TableRows:
    """Reads a Parquet, Arrow, ORC or Avro file, one :class:`Run` at a time."""

    notes: Final = ()

    def __init__(self, runs: Runs, file: StoredFile, log_time_us: int, limits: ReadLimits) -> None:
        self._runs = runs
        self._file = file
        self._log_time_us = log_time_us
        self._limits = limits

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches to the file's end. The first may begin before ``offset``."""
        row = 0
        try:
            for run in self._runs(self._file, self._limits):
                if run.rows is not None and row + run.rows <= offset:
                    row += run.rows
                    continue
                for batch in self._run(row, run):
                    yield batch
                    row = batch.end
        except (pa.ArrowException, OSError) as error:
            if isinstance(error, OSError) and not is_damage(error):
                raise
            yield damaged_rest(self._file.name, row, str(error))

    def stated_count(self) -> int | None:
        """The number of rows by the file's metadata; None if only reading finds it out."""
        count = 0
        try:
            for run in self._runs(self._file, self._limits):
                if run.rows is None:
                    return None
                count += run.rows
        except pa.ArrowException, OSError:
            return None
        return count

    def _run(self, begin: int, run: Run) -> Iterator[RawBatch]:
        row = begin
        why = "it has fewer rows than the file says"
        try:
            for rows in run.read():
                records, schema = rows if isinstance(rows, DescribedTexts) else (rows, "")
                for raw in self._raw(row, records):
                    schemas = pa.repeat(schema, len(raw.offsets)) if schema else None
                    yield replace(raw, schemas=schemas)
                row += len(records)
        except (pa.ArrowException, OSError) as error:
            if run.rows is None or (isinstance(error, OSError) and not is_damage(error)):
                raise
            why = str(error)
        if run.rows is not None and row < begin + run.rows:
            yield damaged_rows(self._file.name, row, begin + run.rows, why)

    def _raw(self, begin: int, records: Records) -> Iterator[RawBatch]:
        valid = not _validation_error(records)
        size = self._limits.rows_per_read(records.nbytes, len(records)) if valid else _SUSPECT_ROWS
        for first in range(0, len(records), size):
            piece = records.slice(first, size)
            bad = {} if valid else _bad_rows(piece)
            yield self._batch(begin + first, piece, bad)

    def _batch(self, begin: int, records: Records, bad: dict[int, str]) -> RawBatch:
        end = begin + len(records)
        offsets = begin + np.arange(len(records), dtype=np.int64)
        if bad:
            sound = np.ones(len(records), np.bool_)
            sound[list(bad)] = False
            records, offsets = records.filter(pa.array(sound)), offsets[sound]
        times = np.full(len(offsets), self._log_time_us, np.int64)
        refused = tuple(
            Quarantined(begin + row, f"row {begin + row} of {self._file.name}: {why}", b"", 0)
            for row, why in bad.items()
        )
        if isinstance(records, pa.RecordBatch):
            # The file's own metadata must not decide how its rows are decoded.
            rows = records.replace_schema_metadata()
            records = with_json_columns(rows)
        return RawBatch(begin, end, records, offsets, times, quarantined=refused)


def _validation_error(records: Records) -> str:
    """Validates Arrow data, and returns the error message; empty if the data is valid."""
    try:
        records.validate(full=True)
    except pa.ArrowInvalid as error:
        return str(error)
    columns = [] if isinstance(records, pa.Array) else records.columns
    if any(column.null_count > len(column) for column in columns):
        return "more nulls than rows"
    return ""


def _bad_rows(records: Records) -> dict[int, str]:
    """The rows that are not valid, ascending, with what is wrong with them."""
    problem = _validation_error(records)
    if not problem:
        return {}
    if len(records) == 1:
        return {0: problem}
    half = len(records) // 2
    later = _bad_rows(records.slice(half))
    return _bad_rows(records.slice(0, half)) | {half + row: why for row, why in later.items()}
