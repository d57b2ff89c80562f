"""Manages a shard's quarantine: listing and dropping records, and removing redriven records.

A drop or a redrive stores a mark for the record, in the same write batch as its other changes. A
dropped record stays in the store, so that it can still be inspected and compared with the log. A
redriven record is removed from the quarantine. Its mark is stored in the shard that received its
row, so that a retried redrive can't apply the row twice.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from alder.catalog.positions import PartitionKey
from alder.v1 import common_pb2, quarantine_pb2
from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.shard.state import ReplicaState

Position = tuple[str, int, int]
"""Source, partition and offset of a record."""


@dataclass(frozen=True, slots=True)
class Page:
    """A request for one page of quarantined records.

    The page contains up to ``records_max`` records, and starts after the position in the field
    ``after``. Values are truncated to ``value_bytes_max``. If the field ``only`` is set to a
    position, the page contains just the record at that position, with its whole value. If the flag
    ``dropped`` is set, dropped records are listed instead of pending records.
    """

    records_max: int
    value_bytes_max: int
    after: Position | None = None
    only: Position | None = None
    dropped: bool = False

    @classmethod
    def of(
        cls, request: quarantine_pb2.QuarantineRequest, records_max: int, value_bytes_max: int
    ) -> Page:
        """Builds the page from a request, capped at the given limits."""
        return cls(
            min(request.records_max or records_max, records_max),
            value_bytes_max,
            position_of(request.after) if request.HasField("after") else None,
            position_of(request.only) if request.HasField("only") else None,
            request.dropped,
        )

    def offsets(self, key: PartitionKey) -> tuple[int, int | None]:
        """The range of offsets ``[begin, end)`` that this page can include from a partition.

        ``end`` is None if the range has no upper bound.
        """
        if self.only is not None:
            offset = self.only[2]
            return (offset, offset + 1) if key == self.only[:2] else (0, 0)
        if self.after is None or key > self.after[:2]:
            return 0, None
        return (self.after[2] + 1, None) if key == self.after[:2] else (0, 0)


def position_of(message: quarantine_pb2.RecordPosition) -> Position:
    """Converts a protobuf record position to a tuple."""
    return message.source, message.partition, message.offset


class Quarantine:
    """The quarantine of one shard. The ``put_`` methods require the replica's lock."""

    def __init__(
        self, replica: ReplicaState, records: Sequence[StreamRecord], write_out: Callable[[], None]
    ) -> None:
        """The list ``records`` describes how far the shard has read each source partition.

        The list may grow later.

        ``write_out`` writes all applied pushes to the store; it is called with the lock held.
        """
        self._replica = replica
        self._records = records
        self._write_out = write_out

    def page(self, page: Page) -> list[common_pb2.QuarantinedRecord]:
        """The records of a page, ordered by source, partition and offset."""
        found: list[common_pb2.QuarantinedRecord] = []
        for key, stream in sorted(self._streams().items()):
            begin, end = page.offsets(key)
            if end is not None and begin >= end:
                continue
            records = (
                record
                for record in self._scanned(stream, begin, end)
                if self._is_dropped(stream, record.offset) == page.dropped
            )
            found.extend(islice(records, page.records_max - len(found)))
            if len(found) >= page.records_max:
                break
        if page.only is None:
            for record in found:
                record.value = record.value[: page.value_bytes_max]
        return found

    def between(
        self, key: PartitionKey, begin: int, end: int
    ) -> Iterator[common_pb2.QuarantinedRecord]:
        """Yields a partition's quarantined records at the offsets ``[begin, end)``, in order.

        Dropped records are included.
        """
        stream = self._streams().get(key)
        return iter(()) if stream is None else self._scanned(stream, begin, end)

    def waiting(self, stream: int, offsets: Iterable[int]) -> list[int]:
        """Selects the offsets whose records are quarantined and not dropped."""
        store = self._replica.store
        return [
            offset
            for offset in offsets
            if store.get(keyspace.QUARANTINE, keyspace.quarantine_key(stream, offset)) is not None
            and not self._is_dropped(stream, offset)
        ]

    def redriven(self, stream: int, places: Iterable[int]) -> list[bool]:
        """Returns one flag per row: True if a redrive has already added the row to this shard.

        The rows are identified by their positions (``places``) in one source partition.
        """
        keys = [keyspace.settled_key(stream, place) for place in places]
        return [
            mark == keyspace.REDRIVEN for mark in self._replica.store.get_many(keyspace.META, keys)
        ]

    def put_gone(self, batch: Batch, stream: int, offsets: Iterable[int]) -> None:
        """Deletes the quarantined records at the given offsets, in a write batch."""
        for offset in offsets:
            batch.delete(keyspace.QUARANTINE, keyspace.quarantine_key(stream, offset))

    def put_redriven(self, batch: Batch, stream: int, places: Iterable[int]) -> None:
        """Marks the given rows of a partition as applied by a redrive, in a write batch."""
        for place in places:
            batch.put(keyspace.META, keyspace.settled_key(stream, place), keyspace.REDRIVEN)

    def put_dropped(self, batch: Batch, positions: Iterable[Position]) -> list[Position]:
        """Marks the records at ``positions`` as dropped, in a write batch.

        Records that are not in this shard's quarantine, or are already dropped, are skipped.
        Returns the positions that were marked.
        """
        dropped = []
        streams = self._streams()
        for source, partition, offset in positions:
            stream = streams.get((source, partition))
            if stream is not None and self.waiting(stream, [offset]):
                batch.put(keyspace.META, self._dropped_key(stream, offset), keyspace.DROPPED)
                dropped.append((source, partition, offset))
        return dropped

    def _streams(self) -> dict[PartitionKey, int]:
        return {
            (record.source, record.partition): n for n, record in enumerate(tuple(self._records))
        }

    def _is_dropped(self, stream: int, offset: int) -> bool:
        key = self._dropped_key(stream, offset)
        return self._replica.store.get(keyspace.META, key) == keyspace.DROPPED

    def _dropped_key(self, stream: int, offset: int) -> bytes:
        """The store key of the mark which says that a quarantined record was dropped.

        A record can produce several documents, and each document has its own key for a mark. A
        record is always dropped as a whole, so its mark is stored under the key of the first
        document.
        """
        return keyspace.settled_key(stream, offset << self._replica.view.streams.ordinal_bits)

    def _scanned(
        self, stream: int, begin: int, end: int | None
    ) -> Iterator[common_pb2.QuarantinedRecord]:
        with self._replica.lock:
            self._write_out()
        first = keyspace.quarantine_key(stream, begin)
        last = keyspace.quarantine_key(*((stream + 1, 0) if end is None else (stream, end)))
        for key, value in self._replica.store.scan(keyspace.QUARANTINE, first, last):
            yield keyspace.decode_quarantined(self._records[stream], key, value)
