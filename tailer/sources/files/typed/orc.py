"""Reads ORC files, one stripe at a time."""

import io
from collections.abc import Callable, Iterator
from functools import partial
from typing import BinaryIO, cast

import pyarrow as pa
from pyarrow import orc

from tailer.sources.files.storage import is_damage
from tailer.sources.files.typed.orc_calendar import rebase_stripe
from tailer.sources.files.typed.typed_files import Openable, Run
from tailer.sources.model import ReadLimits


def orc_runs(file: Openable, limits: ReadLimits) -> Iterator[Run]:
    """Yields one :class:`Run` per stripe. A stripe's row count is known only after it is read.

    Values in the legacy calendar and Spark's local times are converted.
    """
    with file.open() as opened:
        watched = _Watched(opened)
        stripes = watched.checked(partial(orc.ORCFile, pa.PythonFile(watched, "r")))
        for index in range(stripes.nstripes):
            yield Run(None, partial(_read, watched, stripes, index))


def _read(watched: _Watched, stripes: orc.ORCFile, index: int) -> Iterator[pa.RecordBatch]:
    file = cast(BinaryIO, watched)
    try:
        batch = watched.checked(partial(stripes.read_stripe, index))
    except pa.ArrowInvalid as error:
        if "out of range for nanosecond" not in str(error):
            raise
        from tailer.sources.files.typed.orc_far_times import read_far_stripe  # Rarely needed.

        batch = watched.checked(partial(read_far_stripe, file, stripes, index))
    batch = watched.checked(partial(rebase_stripe, batch, file, stripes, index))
    yield _with_local_times(batch, stripes.schema)


def _with_local_times(batch: pa.RecordBatch, stored: pa.Schema) -> pa.RecordBatch:
    """Spark stores a TIMESTAMP_NTZ as microseconds, and names the type in an attribute."""
    for place, field in enumerate(stored):
        spark_type = (field.metadata or {}).get(b"spark.sql.catalyst.type")
        if spark_type == b"timestamp_ntz" and field.type == pa.int64():
            batch = batch.set_column(place, field.name, batch[place].cast(pa.timestamp("us")))
    return batch


class _Watched(io.RawIOBase):
    """Wraps a file and remembers its I/O errors.

    The ORC reader replaces an I/O error by an error of its own. Without the original error, an
    unreachable file would look like a damaged one.
    """

    def __init__(self, file: pa.NativeFile) -> None:
        super().__init__()
        self._file = file
        self._failure: OSError | None = None

    def checked[T](self, work: Callable[[], T]) -> T:
        """Calls ``work``. If it fails after an I/O error, raises that original I/O error."""
        try:
            return work()
        except (OSError, pa.ArrowInvalid) as error:
            raise self._failure or error from error

    def read(self, size: int = -1) -> bytes:
        """Reads the next bytes. Remembers an I/O error, because the ORC reader would mask it."""
        try:
            data: bytes = self._file.read(size)
        except OSError as error:
            self._failure = None if is_damage(error) else error
            raise
        return data

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        place: int = self._file.seek(offset, whence)
        return place

    def tell(self) -> int:
        place: int = self._file.tell()
        return place
