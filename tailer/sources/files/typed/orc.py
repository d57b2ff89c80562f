"""Reads ORC files, one stripe at a time."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import BinaryIO, cast

import pyarrow as pa
from pyarrow import orc

from tailer.sources.files.range_reader import RangeReader
from tailer.sources.files.storage import is_damage
from tailer.sources.files.typed.orc_calendar import rebase_stripe
from tailer.sources.files.typed.typed_files import Openable, Run
from tailer.sources.model import ReadLimits


def orc_runs(file: Openable, limits: ReadLimits) -> Iterator[Run]:
    """Yields one :class:`Run` per stripe. A stripe's row count is known only after it is read.

    Values in the legacy calendar and Spark's local times are converted.
    """
    with file.open() as opened:
        watched = RangeReader(opened.size(), opened.read_at)
        stripes = _unmasked(watched, partial(orc.ORCFile, pa.PythonFile(watched, "r")))
        for index in range(stripes.nstripes):
            yield Run(None, partial(_read, watched, stripes, index))


def _read(watched: RangeReader, stripes: orc.ORCFile, index: int) -> Iterator[pa.RecordBatch]:
    file = cast(BinaryIO, watched)
    try:
        batch = _unmasked(watched, partial(stripes.read_stripe, index))
    except pa.ArrowInvalid as error:
        if "out of range for nanosecond" not in str(error):
            raise
        from tailer.sources.files.typed.orc_far_times import read_far_stripe  # Rarely needed.

        batch = _unmasked(watched, partial(read_far_stripe, file, stripes, index))
    batch = _unmasked(watched, partial(rebase_stripe, batch, file, stripes, index))
    yield _with_local_times(batch, stripes.schema)


def _with_local_times(batch: pa.RecordBatch, stored: pa.Schema) -> pa.RecordBatch:
    """Spark stores a TIMESTAMP_NTZ as microseconds, and names the type in an attribute."""
    for place, field in enumerate(stored):
        spark_type = (field.metadata or {}).get(b"spark.sql.catalyst.type")
        if spark_type == b"timestamp_ntz" and field.type == pa.int64():
            batch = batch.set_column(place, field.name, batch[place].cast(pa.timestamp("us")))
    return batch


def _unmasked[T](file: RangeReader, work: Callable[[], T]) -> T:
    """The ORC reader replaces an I/O error, which would make an unreachable file look damaged."""
    try:
        return work()
    except (OSError, pa.ArrowInvalid) as error:
        if file.failure and not is_damage(file.failure):
            raise file.failure from error
        raise
