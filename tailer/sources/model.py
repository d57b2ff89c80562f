"""What a source returns: consecutive records of one partition. Lost records are always reported.

Invariant: a batch covers all of ``[begin, end)``. Every offset in it is a record in ``offsets``, a
rejected record in ``quarantined``, or absent from the source (a blank line, or an offset that the
log has removed).
"""

from dataclasses import dataclass, replace
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

Offsets = NDArray[np.int64]
TimesUs = NDArray[np.int64]
_NO_RECORDS: Final = pa.array([], pa.binary())
_NO_NUMBERS: Final = np.empty(0, dtype=np.int64)


@dataclass(frozen=True, slots=True)
class Range:
    """Offsets ``[begin, end)`` of a partition."""

    begin: int
    end: int


@dataclass(frozen=True, slots=True)
class Quarantined:
    """A record that can't become a row. ``value`` may be only a prefix of the record."""

    offset: int
    reason: str
    value: bytes
    size_bytes: int


@dataclass(frozen=True, slots=True)
class RawBatch:
    """The undecoded records at offsets ``[begin, end)``; ``begin == end`` if there are none yet.

    ``records`` is a binary array of JSON texts, or a table of typed columns. ``offsets`` (int64,
    ascending) and ``log_times_us`` (int64, since 1970 UTC) have one entry per record.

    Four optional fields also have one entry per record. Each is None if no record has such data.
    ``keys`` has the record keys (binary), null or empty for a record without a key. ``columns`` has
    the keys and headers as columns (:data:`alder.catalog.paths.RECORD_FIELDS`). ``schemas``
    (string) has the Kafka Connect schema of a record that is not JSON in the source. ``types``
    (string) has the types that the client declared (:mod:`alder.conversion.sent_types`).

    ``source_end`` is the partition's end offset, or -1 if it is unknown. ``leader_epoch`` is the
    Kafka leader epoch or log generation of the last record before ``end``, or -1 if it is unknown
    or the source has none. ``waited_s`` is how long the read waited for records. During that wait,
    the partition's end offset was ``begin``. ``is_loss`` is true if the log or topic once had
    records in this range and no longer has them. ``ranks`` has the first offset and the rank of
    each file that the records come from. ``commits_revision`` is that of the log's response.
    """

    begin: int
    end: int
    records: pa.Array | pa.Table
    offsets: Offsets
    log_times_us: TimesUs
    keys: pa.Array | None = None
    columns: pa.Table | None = None
    schemas: pa.Array | None = None
    types: pa.Array | None = None
    quarantined: tuple[Quarantined, ...] = ()
    source_end: int = -1
    leader_epoch: int = -1
    waited_s: float = 0.0
    is_loss: bool = False
    ranks: tuple[tuple[int, int], ...] = ()
    commits_revision: int = 0

    def where(self, mask: NDArray[np.bool_]) -> RawBatch:
        """Keeps the records where the mask is true. The range and ``quarantined`` are unchanged."""
        flags = pa.array(mask)
        return replace(
            self,
            records=self.records.filter(flags),
            offsets=self.offsets[mask],
            log_times_us=self.log_times_us[mask],
            keys=None if self.keys is None else self.keys.filter(flags),
            columns=None if self.columns is None else self.columns.filter(flags),
            schemas=None if self.schemas is None else self.schemas.filter(flags),
            types=None if self.types is None else self.types.filter(flags),
        )

    def since(self, begin: int) -> RawBatch:
        """Removes the records before offset ``begin``."""
        quarantined = tuple(entry for entry in self.quarantined if entry.offset >= begin)
        return replace(self.where(self.offsets >= begin), begin=begin, quarantined=quarantined)

    def before(self, end: int) -> RawBatch:
        """Truncates the batch at offset ``end``. The result has no known leader epoch."""
        quarantined = tuple(entry for entry in self.quarantined if entry.offset < end)
        records = self.where(self.offsets < end)
        return replace(records, end=end, quarantined=quarantined, leader_epoch=-1)


@dataclass(frozen=True, slots=True)
class ReadLimits:
    """The limits of one read: total bytes, number of rows, and bytes per record.

    A single record may exceed the limit on total bytes. If a record exceeds the limit per record,
    only its first ``prefix_bytes_max`` bytes are kept.
    """

    size_bytes_max: int
    rows_max: int
    record_size_bytes_max: int
    prefix_bytes_max: int

    def rows_per_read(self, size_bytes: int, rows: int) -> int:
        """Estimates how many rows fit into one read. The result is at least 1.

        The estimate is based on a sample: ``rows`` is its row count, and ``size_bytes`` is its
        size.
        """
        row_bytes = max(1, size_bytes // max(1, rows))
        return max(1, min(self.size_bytes_max // row_bytes, self.rows_max))


class PartitionSource(Protocol):
    """The interface for reading a partition from any offset.

    Repeating a read gives the same records.
    """

    @property
    def finite(self) -> bool:
        """True if the partition never grows, so that an empty batch means its end."""
        ...

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """Returns the records from ``offset`` on. Waits up to ``wait_ms`` if there are none yet.

        ``leader_epoch`` is the leader epoch of the batch that ended at ``offset``, or -1 if it is
        unknown.

        Raises AlderError. The reason IDENTITY_CHANGED means that the topic or file is no longer the
        one that was registered. With any other reason, a retry may succeed.
        """
        ...

    def close(self) -> None:
        """Releases open files. The source must not be read afterwards."""
        ...


def empty_batch(offset: int, source_end: int = -1) -> RawBatch:
    """Returns an empty batch, which means that there are no records at this offset yet."""
    return RawBatch(offset, offset, _NO_RECORDS, _NO_NUMBERS, _NO_NUMBERS, source_end=source_end)


def gap(offset: int, end: int, reason: str) -> RawBatch:
    """Returns a batch with one quarantine entry for the unreadable offsets ``[offset, end)``."""
    batch = empty_batch(offset)
    refused = Quarantined(offset, reason, b"", 0)
    return replace(batch, end=end, quarantined=(refused,))


def loss(offset: int, end: int, reason: str) -> RawBatch:
    """Returns a :func:`gap` for records that the source once had and has since lost.

    An earlier read may have returned those records, so some replicas may have them while others
    don't. Therefore not every replica may skip them; see :mod:`tailer.partition.losses`.
    """
    return replace(gap(offset, end, reason), is_loss=True)


def oversize_reason(size_bytes: int, size_bytes_max: int) -> str:
    """The quarantine reason for a record that exceeds the size limit."""
    return (
        f"record of {size_bytes} bytes exceeds the limit of {size_bytes_max} bytes; "
        "only its beginning is kept"
    )
