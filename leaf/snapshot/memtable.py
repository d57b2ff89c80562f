"""The memtable, which Alder calls the live tail: pushed rows that no segment holds yet.

On disk it is a run of blocks, one for each push: a header and an Arrow stream under one checksum.
Blocks are numbered without gaps, because a gap is the only sign that RocksDB lost the middle of an
unsynced log.

In memory it is a few tables, the chunks. A query pays for every table that it reads, so small ones
are merged into larger ones. Each merge at least doubles the smaller side, so a row is copied a
logarithmic number of times.
"""

import itertools
import struct
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from zlib_ng.zlib_ng import crc32

from alder.contract.arrow_ipc import exceeds, from_bytes, to_bytes
from alder.errors import AlderError, Reason
from leaf.format.zonemap import Zone, joined_zone, zone_of
from leaf.rows.row_ids import last_row_ids
from leaf.rows.tombstones import is_member

_HEADER: Final = struct.Struct(">BIqqI")
TAIL_FORMAT: Final = 1
_NUMBERS: Final = itertools.count()
MERGED_BYTES_MAX: Final = 16 << 20
"""Merging tables of this size costs more time than it saves the queries that read them."""
COMPRESSED_BYTES_MIN: Final = 64 << 10
"""Compressing a small block costs more time than its bytes are worth."""


@dataclass(frozen=True, slots=True)
class TailBlock:
    """One push to one shard. The table may have no rows."""

    stream: int
    from_offset: int
    to_offset: int
    table: pa.Table

    def encode(self) -> bytes:
        """The block as it is stored."""
        compression = "lz4" if exceeds(self.table, COMPRESSED_BYTES_MIN) else None
        payload = to_bytes(self.table, compression)
        head = _HEADER.pack(TAIL_FORMAT, self.stream, self.from_offset, self.to_offset, 0)
        checksum = crc32(payload, crc32(head))
        return head[:-4] + checksum.to_bytes(4, "big") + payload

    @classmethod
    def decode(cls, data: bytes) -> "TailBlock":
        """The inverse of :meth:`encode`. Raises AlderError(CORRUPT, UNSUPPORTED)."""
        if len(data) < _HEADER.size:
            raise AlderError(Reason.CORRUPT, "a block of the live tail is cut off")
        version, stream, from_offset, to_offset, checksum = _HEADER.unpack_from(data)
        if version != TAIL_FORMAT:
            raise AlderError(
                Reason.UNSUPPORTED,
                f"a block of the live tail is stored in format {version}, this program knows "
                f"format {TAIL_FORMAT}; run the version that wrote it",
            )
        payload = data[_HEADER.size :]
        head = _HEADER.pack(version, stream, from_offset, to_offset, 0)
        if crc32(payload, crc32(head)) != checksum:
            raise AlderError(Reason.CORRUPT, "a block of the live tail has a wrong checksum")
        return cls(stream, from_offset, to_offset, from_bytes(payload))


class MemtableChunk:
    """Rows of one or several blocks, the first of which is ``first_block``. Immutable.

    ``number`` is one that no other chunk of this process has.
    """

    def __init__(self, first_block: int, table: pa.Table) -> None:
        """``table`` has ``_birth``."""
        self.number: Final = next(_NUMBERS)
        self.first_block: Final = first_block
        self.table: Final = table
        self._row_ids: Final = np.ascontiguousarray(table.column("_birth").to_numpy())
        self._bounds: dict[str, Zone] = {}

    @property
    def rows(self) -> int:
        """Number of rows."""
        return len(self._row_ids)

    @cached_property
    def size_bytes(self) -> int:
        """Bytes of the buffers that it holds."""
        return int(self.table.get_total_buffer_size())

    def has(self, column: str) -> bool:
        """True if it has this column."""
        return bool(self.table.schema.get_field_index(column) >= 0)

    def bounds(self, column: str) -> Zone:
        """The zone of all rows of a column that it has."""
        if column not in self._bounds:
            zones = [zone_of(values) for values in self.table.column(column).chunks]
            self._bounds[column] = joined_zone(zones)
        return self._bounds[column]

    def rows_with_ids(self, row_ids: NDArray[np.int64]) -> NDArray[np.int64]:
        """The ascending numbers of the rows with these row ids, which ascend."""
        begin, end = row_ids.searchsorted(self._row_id_range)
        if begin == end:
            return np.empty(0, dtype=np.int64)
        if end - begin == 1:
            return np.flatnonzero(self._row_ids == row_ids[begin])
        return np.flatnonzero(is_member(self._row_ids, row_ids[begin:end]))

    @cached_property
    def _row_id_range(self) -> NDArray[np.int64]:
        return np.asarray([self._row_ids.min(), self._row_ids.max() + 1])

    def row_ids(self) -> NDArray[np.int64]:
        """The row ids of all rows, in any order."""
        return self._row_ids

    @cached_property
    def last_row_ids(self) -> NDArray[np.int64]:
        """The largest row id of each stream in it."""
        return last_row_ids(self._row_ids)

    def times(self) -> NDArray[np.int64]:
        """The event times of all rows, in microseconds."""
        return np.asarray(self.table.column("_time").cast(pa.int64()))

    @cached_property
    def time_low_us(self) -> int:
        """The oldest event time."""
        return int(self.times().min())

    @cached_property
    def time_high_us(self) -> int:
        """The newest event time."""
        return int(self.times().max())


def appended(
    tail: tuple[MemtableChunk, ...], chunk: MemtableChunk, merge_from_block: int
) -> tuple[MemtableChunk, ...]:
    """The tail with one more chunk. Chunks that begin before ``merge_from_block`` stay as they are.

    Those are being sealed, and must still be there one by one when their segment replaces them.
    """
    chunks = [*tail, chunk]
    while len(chunks) > 1:
        earlier, later = chunks[-2], chunks[-1]
        too_large = (
            earlier.rows > 2 * later.rows
            or earlier.size_bytes + later.size_bytes > MERGED_BYTES_MAX
        )
        if earlier.first_block < merge_from_block or too_large:
            break
        merged = pa.concat_tables([earlier.table, later.table], promote_options="default")
        chunks[-2:] = [MemtableChunk(earlier.first_block, merged.combine_chunks())]
    return tuple(chunks)
