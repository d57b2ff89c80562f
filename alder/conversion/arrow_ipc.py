"""Arrow IPC: turns tables into bytes and back, and divides the bytes into messages."""

from collections.abc import Iterable, Iterator
from typing import Final

import pyarrow as pa

from alder.common_errors import corrupt

SQL_TYPE_KEY: Final = b"alder.type"
"""Metadata key under which each field of a result has its SQL type."""

CHUNK_BYTES: Final = 1 << 20
"""Size of one message of a stream: larger ones stall the event loop of the receiver."""

SMALL_BYTES: Final = 64 << 10
"""Smaller tables are converted on the event loop, which is faster than using a thread."""

_THREADS_BYTES_MIN: Final = 1 << 20
"""Below this size, compressing or decompressing takes less time than waking Arrow's threads."""
_MEASURED_BYTES_MIN: Final = 512 << 10
"""Below this size, copying a stream takes less time than finding out its size in advance."""
_READ_OPTIONS: Final = {use: pa.ipc.IpcReadOptions(use_threads=use) for use in (False, True)}


def exceeds(table: pa.Table | pa.RecordBatch, size_bytes: int) -> bool:
    """True if the table's buffers are larger than ``size_bytes`` in total.

    For a sliced table, the whole underlying buffers are counted. Measuring only the slice would
    cost as much as encoding a small table.
    """
    return bool(table.get_total_buffer_size() > size_bytes)


def to_bytes(table: pa.Table | pa.RecordBatch, compression: str | None = None) -> bytes:
    """Encodes a table as an Arrow IPC stream; ``compression`` is None, ``lz4`` or ``zstd``."""
    sink = pa.BufferOutputStream()
    threads = compression is not None and exceeds(table, _THREADS_BYTES_MIN)
    options = pa.ipc.IpcWriteOptions(compression=compression, use_threads=threads)
    with pa.ipc.new_stream(sink, table.schema, options=options) as writer:
        writer.write(table)
    return bytes(sink.getvalue())


def stream_pieces(
    table: pa.Table, size_bytes: int = CHUNK_BYTES, table_bytes: int = 0
) -> Iterator[bytes]:
    """Encodes a table as an Arrow IPC stream, in pieces of about ``size_bytes``.

    Pieces are produced lazily, so a large table is never in memory twice. ``table_bytes`` is the
    table's size, if the caller knows it.
    """
    rows = max(1, table.num_rows * size_bytes // max(table_bytes or table.nbytes, 1))
    sink = _Sink()
    with pa.ipc.new_stream(pa.PythonFile(sink, mode="w"), table.schema) as writer:
        for batch in table.to_batches(max_chunksize=rows):
            writer.write_batch(batch)
            if sink.size_bytes >= size_bytes:
                yield from chunks(sink.taken(), size_bytes)
    yield from chunks(sink.taken(), size_bytes)


class _Sink:
    """A file-like object that buffers Arrow's output until :meth:`taken` is called."""

    closed = False

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self.size_bytes = 0

    def write(self, data: bytes) -> int:
        self._parts.append(data)
        self.size_bytes += len(data)
        return len(data)

    def flush(self) -> None:
        """Does nothing: the data is in memory."""

    def close(self) -> None:
        """Does nothing. The buffered data can still be fetched with the method :meth:`taken`."""

    def taken(self) -> bytes:
        """Returns the data written since the last call, and clears the buffer."""
        data = b"".join(self._parts)
        self._parts.clear()
        self.size_bytes = 0
        return data


def to_memory(table: pa.Table) -> memoryview:
    """Encodes a table as an Arrow IPC stream, like :func:`to_bytes`, but with fewer copies.

    A large table is written only once, into a buffer that is allocated with the right size.
    """
    if not exceeds(table, _MEASURED_BYTES_MIN):
        return memoryview(to_bytes(table))
    size = pa.MockOutputStream()
    _write(table, size)
    buffer = pa.allocate_buffer(size.size())
    _write(table, pa.FixedSizeBufferWriter(buffer))
    return memoryview(buffer)


def from_bytes(data: bytes | memoryview | pa.Table) -> pa.Table:
    """Decodes an Arrow IPC stream. Raises AlderError(CORRUPT) if it is invalid.

    A table that was passed in place of its stream is only validated.
    """
    try:
        if isinstance(data, pa.Table):
            table = data
        else:
            options = _READ_OPTIONS[len(data) > _THREADS_BYTES_MIN]
            with pa.ipc.open_stream(pa.py_buffer(data), options=options) as reader:
                table = reader.read_all()
        table.validate(full=True)
    except MemoryError:
        raise  # It may be an ArrowException too, but is no sign of damage.
    except (pa.ArrowException, OSError) as error:
        raise corrupt(f"the rows are not a valid Arrow stream: {error}") from error
    return table


def _write(table: pa.Table, sink: pa.NativeFile) -> None:
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write(table)


def chunks(data: bytes, size_bytes: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Splits ``data`` into pieces of at most ``size_bytes``."""
    view = memoryview(data)
    for begin in range(0, len(data), size_bytes):
        yield bytes(view[begin : begin + size_bytes])


def join_chunks(parts: Iterable[bytes]) -> pa.Table:
    """Concatenates the pieces of an Arrow IPC stream, and decodes the stream to a table."""
    return from_bytes(b"".join(parts))
