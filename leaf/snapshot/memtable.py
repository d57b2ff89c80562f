"""The memtable, which Alder calls the live tail: pushed rows that no segment holds yet.

On disk, the live tail is a sequence of blocks, one for each push. A block is a header and an Arrow
IPC stream, covered by one checksum. Blocks are numbered consecutively, because a missing number is
the only way to detect that RocksDB lost writes from the middle of an unsynced write-ahead log.

In memory, the live tail is a few Arrow tables, called chunks. Each chunk adds overhead to a query,
so small chunks are merged into larger ones. A chunk takes part in a merge only if the newer chunks
together have at least half as many rows. So each row is copied a logarithmic number of times.
A large push becomes a chunk in a mapped file instead, which is never copied again.
"""

import itertools
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from zlib_ng.zlib_ng import crc32

from alder.common_errors import corrupt, unsupported
from alder.conversion.arrow_ipc import exceeds, from_bytes, to_bytes
from alder_common.records.row_layout import LAYOUTS
from alder_common.records.sparse_columns import TableColumns, concat_rows, packed_names
from leaf.format.typed_documents import written_documents
from leaf.format.zonemap import Zone, joined_zone, zone_of
from leaf.rows.pushed_rows import times_of
from leaf.rows.row_ids import last_row_ids
from leaf.rows.tombstones import is_member
from leaf.segment.members import Members
from leaf.snapshot.mapped_rows import MappedRows
from leaf.snapshot.tail_members import TailMembers

_HEADER: Final = struct.Struct(">BIqqI")
TAIL_FORMAT: Final = 3
"""The version of a block with packed columns. Others have 2 if they have row layouts, else 1."""
_NUMBERS: Final = itertools.count()
MERGED_BYTES_MAX: Final = 16 << 20
"""Chunks are merged only up to this size. Beyond it, merging costs more than queries gain."""
MERGED_CHUNKS_MIN: Final = 4
"""A merge has a fixed cost for each column, so it waits for this many chunks."""
COMPRESSED_BYTES_MIN: Final = 64 << 10
"""Smaller blocks are not compressed, because the saved bytes are not worth the time."""


@dataclass(frozen=True, slots=True)
class EncodedRows:
    """The rows of a small push as an uncompressed Arrow IPC stream.

    The store, the live tail and the query processes all use this one encoding.
    """

    stream: bytes
    rows: int

    def __len__(self) -> int:
        return self.rows

    def table(self) -> pa.Table:
        """The rows, in the memory of the stream."""
        return pa.ipc.open_stream(pa.py_buffer(self.stream)).read_all()


@dataclass(frozen=True)
class TailBlock:
    """The rows of one push to one shard, with their offset range. The table may be empty."""

    stream: int
    from_offset: int
    to_offset: int
    table: pa.Table

    @cached_property
    def encoded(self) -> EncodedRows | None:
        """The encoded rows; None if they are large enough to be stored compressed."""
        if exceeds(self.table, COMPRESSED_BYTES_MIN):
            return None
        return EncodedRows(to_bytes(self.table), self.table.num_rows)

    def encode(self) -> bytes:
        """Serializes the block for storage, with a header and a checksum."""
        payload = to_bytes(self.table, "lz4") if self.encoded is None else self.encoded.stream
        has_layouts = self.table.schema.get_field_index(LAYOUTS) >= 0
        version = TAIL_FORMAT if packed_names(self.table) else 2 if has_layouts else 1
        head = _HEADER.pack(version, self.stream, self.from_offset, self.to_offset, 0)
        checksum = crc32(payload, crc32(head))
        return head[:-4] + checksum.to_bytes(4, "big") + payload

    @classmethod
    def decode(cls, data: bytes) -> TailBlock:
        """Decodes a stored block of the live tail. Raises AlderError: CORRUPT or UNSUPPORTED."""
        if len(data) < _HEADER.size:
            raise corrupt("a stored block of the live tail is truncated")
        version, stream, from_offset, to_offset, checksum = _HEADER.unpack_from(data)
        if not 1 <= version <= TAIL_FORMAT:
            raise unsupported(
                f"a block of the live tail is stored in format {version}, but this version of "
                f"Alder supports format {TAIL_FORMAT}; run the version that wrote it"
            )
        payload = data[_HEADER.size :]
        head = _HEADER.pack(version, stream, from_offset, to_offset, 0)
        if crc32(payload, crc32(head)) != checksum:
            raise corrupt("a stored block of the live tail has a wrong checksum")
        return cls(stream, from_offset, to_offset, from_bytes(payload))


class MemtableChunk:
    """An immutable piece of the live tail in memory: the rows of one or more pushes.

    Each push is stored as one numbered block; ``first_block`` is the number of the chunk's first
    block. ``number`` identifies the chunk uniquely within this process.
    """

    def __init__(
        self,
        first_block: int,
        table: pa.Table,
        parts: Sequence[MemtableChunk] = (),
        file: MappedRows | None = None,
        newest: EncodedRows | None = None,
    ) -> None:
        """Wraps an Arrow table, which must include the row id column ``_birth``.

        ``parts`` are the chunks whose rows the table begins with. Their parsed lists are reused.
        ``file`` is the file from which the table is mapped. ``newest`` has its last rows.
        """
        self.number: Final = next(_NUMBERS)
        self.first_block: Final = first_block
        self.table: Final = table
        self.columns: Final = TableColumns(table)
        self.file: Final = file
        self.newest: Final = newest
        self.rows: Final[int] = table.num_rows
        self._row_ids: Final = np.ascontiguousarray(table.column("_birth").to_numpy())
        self._bounds: dict[str, Zone] = {}
        self._members: TailMembers | None = None
        self.described: Final[dict[int, tuple[bytes, object]]] = {}
        """For the compiled loops: the description of a column, and what keeps its buffers alive."""
        begin = 0
        for part in parts:
            if part._members is not None:
                self._members = self._members or TailMembers(self.columns)
                self._members.reuse(part._members, begin)
            begin += part.rows

    @cached_property
    def size_bytes(self) -> int:
        """The size of the chunk's Arrow buffers."""
        return int(self.table.get_total_buffer_size())

    def has(self, column: str) -> bool:
        """True if the chunk's table has a column with the given name."""
        return self.columns.has(column)

    def column(self, name: str, rows: NDArray[np.int64] | None) -> pa.ChunkedArray:
        """Reads a column that the chunk has, in the given rows or in all."""
        if name == "_doc" and self.has(LAYOUTS):
            return written_documents(self.table if rows is None else self.table.take(rows))
        column = self.columns.column(name)
        return column if rows is None else column.take(pa.array(rows))

    def document(self, row: int) -> bytes | None:
        """The text of one row's document; None if it has none, or the chunk has typed rows."""
        text = None if self._documents is None else self._documents[row].as_buffer()
        return None if text is None else bytes(text)

    @cached_property
    def _documents(self) -> pa.ChunkedArray | None:
        return self.columns.column("_doc") if self.has("_doc") and not self.has(LAYOUTS) else None

    def members(self, field: str) -> Members:
        """The members of a field's lists. The chunk need not have the field."""
        self._members = self._members or TailMembers(self.columns)
        return self._members.of(field)

    def bounds(self, column: str) -> Zone:
        """The row count, null count, minimum and maximum of a column, which the chunk must have."""
        if column not in self._bounds:
            zones = [zone_of(values) for values in self.columns.column(column).chunks]
            self._bounds[column] = joined_zone(zones)
        return self._bounds[column]

    def rows_with_ids(self, row_ids: NDArray[np.int64]) -> NDArray[np.int64]:
        """Finds the rows that have the given row ids, and returns their row numbers, ascending.

        ``row_ids`` must be ascending.
        """
        begin, end = row_ids.searchsorted(self.row_id_range)
        if begin == end:
            return np.empty(0, dtype=np.int64)
        if self._is_ascending:
            places: NDArray[np.int64] = self._row_ids.searchsorted(row_ids[begin:end])
            return places.compress(self._row_ids[places] == row_ids[begin:end])
        if end - begin == 1:
            return np.flatnonzero(self._row_ids == row_ids[begin])
        return np.flatnonzero(is_member(self._row_ids, row_ids[begin:end]))

    @cached_property
    def _is_ascending(self) -> bool:
        return bool((self._row_ids[1:] > self._row_ids[:-1]).all())

    @cached_property
    def identity(self) -> tuple[int, int]:
        """Tells the chunk from all others of its replica, also in other processes."""
        return self._row_ids.item(0), self.rows

    @cached_property
    def row_id_range(self) -> NDArray[np.int64]:
        """The smallest row id, and the first after the largest."""
        return np.asarray([self._row_ids.min(), self._row_ids.max() + 1])

    def row_ids(self) -> NDArray[np.int64]:
        """The row id of every row in the chunk. The row ids are not necessarily sorted."""
        return self._row_ids

    @cached_property
    def last_row_ids(self) -> NDArray[np.int64]:
        """The chunk's largest row id from each source partition."""
        return last_row_ids(self._row_ids)

    def times(self) -> NDArray[np.int64]:
        """The times by which the rows expire, in microseconds: event time, or else log time."""
        return times_of(self.table)[0]

    @cached_property
    def time_low_us(self) -> int:
        """The oldest of :meth:`times`."""
        return int(self.times().min())

    @cached_property
    def time_high_us(self) -> int:
        """The newest of :meth:`times`."""
        return int(self.times().max())


def appended(
    tail: tuple[MemtableChunk, ...], chunk: MemtableChunk, merge_from_block: int
) -> tuple[MemtableChunk, ...]:
    """Appends a chunk (an Arrow table of rows) to the live tail, and merges small chunks.

    A chunk that starts before block ``merge_from_block`` is being sealed. Such chunks are not
    merged. They must stay separate from newer rows, so that the new segment can replace exactly
    those chunks.
    """
    begin, rows, size_bytes = len(tail), chunk.rows, chunk.size_bytes
    for earlier in () if chunk.file else reversed(tail):
        size_bytes += earlier.size_bytes
        too_large = earlier.rows > 2 * rows or size_bytes > MERGED_BYTES_MAX
        if earlier.first_block < merge_from_block or too_large or earlier.file:
            break
        begin, rows = begin - 1, rows + earlier.rows
    parts = (*tail[begin:], chunk)
    if len(parts) < MERGED_CHUNKS_MIN:
        return (*tail, chunk)
    merged = concat_rows(part.table for part in parts)
    return (*tail[:begin], MemtableChunk(parts[0].first_block, merged, parts, newest=chunk.newest))
