"""Lets DuckDB read rows that are produced while its statement runs."""

import re
import threading
from collections.abc import Generator, Iterable, Iterator, Mapping
from typing import Final, Protocol

import duckdb
import pyarrow as pa

from alder.common_errors import over_memory
from alder.errors import AlderError, Reason

_KINDS: Final[Mapping[str, type[duckdb.Error]]] = {
    "Out of Memory": duckdb.OutOfMemoryException,
    "INTERRUPT": duckdb.InterruptException,
    "Conversion": duckdb.ConversionException,
    "Out of Range": duckdb.OutOfRangeException,
    "Not implemented": duckdb.NotImplementedException,
    "Permission": duckdb.PermissionException,
    "INTERNAL": duckdb.InternalException,
}
_KIND = re.compile(r"^([A-Z][A-Za-z ]*) Error: ")


class RowStream(Protocol):
    """Rows that are read on demand, as often as needed."""

    @property
    def schema(self) -> pa.Schema: ...

    @property
    def rows_max(self) -> int:
        """An upper bound for the number of rows."""

    def batches(self) -> Generator[pa.RecordBatch]:
        """Reads the rows. An empty batch may lack the columns. Raises AlderError."""

    def interrupt(self) -> None:
        """Makes the batches that are being read fail soon. Any thread may call it."""


class StreamSource:
    """A stream as a table for one statement, to be attached to a DuckDB connection.

    DuckDB turns an exception of the stream into an error of its own, so :meth:`close` raises the
    original one.
    """

    def __init__(self, stream: RowStream) -> None:
        self.schema: Final = stream.schema
        self.num_rows: Final = stream.rows_max
        """The number of rows that DuckDB should plan for."""
        self._stream = stream
        self._lock = threading.Lock()
        self._readers: list[Generator[pa.RecordBatch]] = []
        self._stopped = self._closed = False
        self._error: Exception | None = None

    def __enter__(self) -> StreamSource:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        reader = pa.RecordBatchReader.from_batches(self.schema, self._batches())
        return reader.__arrow_c_stream__(requested_schema)

    def interrupt(self) -> None:
        """Makes the statement fail at the next batch.

        DuckDB notices an interrupt only between rows, and a filter may leave none for a long time.
        """
        self._stopped = True
        self._stream.interrupt()

    def close(self) -> None:
        """Ends all reading, and raises the exception of the stream if there was one."""
        self._closed = True
        with self._lock:
            for reader in self._readers:
                reader.close()
            self._readers.clear()
            error, self._error = self._error, None
        if error is not None:
            raise error

    def _batches(self) -> Iterator[pa.RecordBatch]:
        reader = self._stream.batches()
        self._readers.append(reader)
        while True:
            with self._lock:
                try:
                    if self._closed:
                        return
                    if self._stopped:
                        raise AlderError(Reason.DEADLINE, "the query was cancelled")
                    batch = next(reader, None)
                except Exception as error:
                    self._error = self._error or error
                    raise
            if batch is None:
                return
            if batch.num_rows:
                yield batch


def engine_error(error: Exception) -> duckdb.Error:
    """Rebuilds the DuckDB error whose text is contained in an Arrow error."""
    match = _KIND.match(str(error))
    kind = _KINDS.get(match[1], duckdb.InvalidInputException) if match else duckdb.IOException
    return kind(str(error))


def bounded_table(schema: pa.Schema, batches: Iterable[pa.RecordBatch], bytes_max: int) -> pa.Table:
    """Collects batches. Raises AlderError(LIMIT) if they have more than ``bytes_max`` bytes."""
    kept, size_bytes = [], 0
    for batch in filter(len, batches):
        kept.append(batch)
        size_bytes += batch.nbytes
        if size_bytes > bytes_max:
            raise over_memory(
                f"the query needs more than {bytes_max >> 20} MiB of rows from one leaf at once; "
                "name fewer columns, filter more or aggregate",
                bytes_max,
            )
    return pa.Table.from_batches(kept, schema)
