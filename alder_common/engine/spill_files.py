"""Keeps tables that don't fit into memory in temporary files.

A file never has a name, so nothing is left behind, even by a process that is killed. It is read as
a memory-mapped table, and its disk space is freed together with the last reference to that table.

Pages of a mapping count as resident memory once they were read. So code that reads a whole table
that may be in a file does so in batches, with :func:`batches_of` or :func:`note_read`, which give
these pages back to the operating system.
"""

import gc
import mmap
import shutil
import tempfile
import threading
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Final
from weakref import WeakKeyDictionary

import pyarrow as pa

from alder.common_errors import corrupt, over_limit
from alder.conversion.arrow_ipc import CHUNK_BYTES, stream_pieces

FREE_BYTES_MIN: Final = 512 << 20
"""Queries leave this much of a disk to the log and the shards, which may share it."""
_RESIDENT_BYTES: Final = 8 << 20
"""The pages of mappings are released after this many bytes were read."""
_RELEASES_MAX: Final = 512
"""A release takes time in proportion to the mappings, so huge ones are released less often."""
_COLLECT_S_MIN: Final = 2.0
_COLLECT_S_MAX: Final = 30.0


class _Mappings:
    """The files of this process that are mapped. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._ranges: WeakKeyDictionary[mmap.mmap, range] = WeakKeyDictionary()
        self._read_bytes = 0
        self._collect_s = 0.0
        """The delay before the next garbage collection; 0 if none is planned."""

    def __bool__(self) -> bool:
        return bool(self._ranges)

    def add(self, mapping: mmap.mmap) -> pa.Buffer:
        buffer = pa.py_buffer(mapping)
        with self._lock:
            self._ranges[mapping] = range(buffer.address, buffer.address + buffer.size)
            if not self._collect_s:
                self._collect_later()
            self._collect_s = _COLLECT_S_MIN
        return buffer

    def _collect_later(self) -> None:
        self._collect_s = min(2 * self._collect_s or _COLLECT_S_MIN, _COLLECT_S_MAX)
        timer = threading.Timer(self._collect_s, self._collect)
        timer.daemon = True
        timer.start()

    def _collect(self) -> None:
        """Frees the files of failed queries, whose tracebacks hold them in reference cycles.

        An idle process would never run the garbage collector by itself.
        """
        if self:
            gc.collect()
        with self._lock:
            if self:
                self._collect_later()
            else:
                self._collect_s = 0.0

    def contain_any(self, addresses: Iterable[int]) -> bool:
        with self._lock:
            ranges = list(self._ranges.values())
        return any(address in one for address in addresses for one in ranges)

    def note_read(self, size_bytes: int) -> None:
        with self._lock:
            self._read_bytes += size_bytes
            mapped_bytes = sum(map(len, self._ranges.values()))
            if self._read_bytes < max(_RESIDENT_BYTES, mapped_bytes // _RELEASES_MAX):
                return
            self._read_bytes, mappings = 0, list(self._ranges)
        for mapping in mappings:
            mapping.madvise(mmap.MADV_DONTNEED)


_MAPPINGS: Final = _Mappings()


class SpillFile:
    """One Arrow IPC stream on disk. Methods block, and raise AlderError(LIMIT) for a full disk."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._unchecked_bytes = CHUNK_BYTES
        with self._writing():
            self._file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115

    @property
    def closed(self) -> bool:
        """True after :meth:`close`."""
        return self._file.closed

    def write(self, data: bytes | pa.Buffer) -> None:
        """Appends a piece of the stream."""
        left = memoryview(data).cast("B")
        self._unchecked_bytes += len(left)
        with self._writing():
            if self._unchecked_bytes >= CHUNK_BYTES:
                self._unchecked_bytes = 0
                if shutil.disk_usage(self._directory).free - len(left) < FREE_BYTES_MIN:
                    raise OSError(f"less than {FREE_BYTES_MIN >> 20} MiB would be left free")
            while left:
                left = left[self._file.write(left) :]

    def table(self, validates: bool = False) -> pa.Table:
        """Maps the finished stream. Raises AlderError(CORRUPT) if it is invalid."""
        with self._writing():
            buffer = _MAPPINGS.add(mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ))
        try:
            with pa.ipc.open_stream(buffer) as reader:
                batches = []
                for batch in _released(reader):
                    batch.validate(full=validates)
                    batches.append(batch)
                return pa.Table.from_batches(batches, reader.schema)
        except (pa.ArrowInvalid, OSError) as error:
            raise corrupt(f"the rows are not a valid Arrow stream: {error}") from error

    def close(self) -> None:
        """Deletes the file, unless a table still maps it."""
        self._file.close()

    @contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise over_limit(
                "the query's rows don't fit into memory, and can't be written to disk: "
                f"{error.strerror or error}; free some disk space, or filter more"
            ) from error


def collect(
    schema: pa.Schema,
    batches: Iterable[pa.RecordBatch],
    memory_bytes_max: int,
    size_bytes_max: int,
    directory: Path | None,
) -> pa.Table:
    """Combines the batches into one table. Raises AlderError(LIMIT) if the table is too large.

    A table larger than ``memory_bytes_max`` is stored in a file in ``directory``. If ``directory``
    is None, such a table is too large.
    """
    source = _bounded(batches, memory_bytes_max if directory is None else size_bytes_max)
    kept: list[pa.RecordBatch] = []
    size_bytes = 0
    for batch in source:
        kept.append(batch)
        size_bytes += batch.nbytes
        if directory is not None and size_bytes > memory_bytes_max:
            return to_file(schema, chain(_drained(kept), source), directory)
    return pa.Table.from_batches(kept, schema=schema)


def to_file(schema: pa.Schema, batches: Iterable[pa.RecordBatch], directory: Path) -> pa.Table:
    """Writes batches to a file, and returns them as a mapped table. Raises AlderError(LIMIT)."""
    file = SpillFile(directory)
    try:
        writer = pa.ipc.new_stream(pa.PythonFile(file, mode="w"), schema)
        for batch in batches:
            writer.write_batch(batch)
        writer.close()
        return file.table()
    finally:
        file.close()


def move_to_file(table: pa.Table, directory: Path) -> pa.Table:
    """Like :func:`to_file`, for a table that may be in a file already."""
    return table if is_in_file(table) else to_file(table.schema, table.to_batches(), directory)


def is_in_file(rows: pa.Table | pa.ChunkedArray) -> bool:
    """True if some rows of a table or column are in a file."""
    if not _MAPPINGS:
        return False
    columns = rows.columns if isinstance(rows, pa.Table) else [rows]
    buffers = (one for column in columns for chunk in column.chunks for one in chunk.buffers())
    return _MAPPINGS.contain_any(one.address for one in buffers if one is not None and one.size)


def table_of(columns: Sequence[pa.ChunkedArray], schema: pa.Schema) -> pa.Table:
    """Like ``Table.from_arrays``, which would read a few pages of each batch in a file at once."""
    if not _MAPPINGS or len({tuple(map(len, one.chunks)) for one in columns}) != 1:
        return pa.Table.from_arrays(columns, schema=schema)
    chunks = zip(*(one.chunks for one in columns), strict=True)
    batches = (pa.RecordBatch.from_arrays(list(own), schema=schema) for own in chunks)
    return pa.Table.from_batches(_released(batches), schema)


def size_bytes_of(table: pa.Table) -> int:
    """Like ``table.nbytes``, which would read a few pages of each batch in a file."""
    return int(table.get_total_buffer_size() if is_in_file(table) else table.nbytes)


def note_read(size_bytes: int) -> None:
    """Reports that about this many bytes were read from a table that may be in a file."""
    if _MAPPINGS:
        _MAPPINGS.note_read(size_bytes)


def batches_of(table: pa.Table, rows_max: int | None = None) -> Generator[pa.RecordBatch]:
    """Yields the batches of a table, so that few pages of its file are resident at a time."""
    return _released(table.to_batches(rows_max))


def pieces_of(table: pa.Table, piece_bytes: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Like :func:`batches_of`, for the pieces of an Arrow IPC stream."""
    for piece in stream_pieces(table, piece_bytes, size_bytes_of(table)):
        yield piece
        note_read(len(piece))


class TableStream:
    """A table as a :class:`alder_common.engine.row_streams.RowStream`."""

    def __init__(self, table: pa.Table) -> None:
        self.schema: Final = table.schema
        self.rows_max: Final = table.num_rows
        self._table = table

    def batches(self) -> Generator[pa.RecordBatch]:
        """Reads the rows."""
        return batches_of(self._table)

    def interrupt(self) -> None:
        """Does nothing, because no batch takes long to read."""


def _released(batches: Iterable[pa.RecordBatch]) -> Generator[pa.RecordBatch]:
    for batch in batches:
        yield batch
        if _MAPPINGS:
            _MAPPINGS.note_read(batch.nbytes)


def _drained(batches: list[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Empties the list, so that each batch is freed once it is written."""
    batches.reverse()
    while batches:
        yield batches.pop()


def _bounded(batches: Iterable[pa.RecordBatch], size_bytes_max: int) -> Iterator[pa.RecordBatch]:
    size_bytes = 0
    for batch in batches:
        size_bytes += batch.nbytes
        if size_bytes > size_bytes_max:
            raise over_limit(
                f"the result has more than {size_bytes_max >> 20} MiB, the server's limit "
                "(result_bytes_max); filter more, aggregate, or add a LIMIT"
            )
        yield batch
