"""Decides when a shard's applied changes are written to its store.

Most pushes are written at once. Two kinds of push may wait in memory. A push without rows only
advances a position, which is written with the next write or sync. A large push is written together
with its segment (:mod:`leaf.shard.deferred_writes`). Changes reach the store in the order in which
they were applied, so the store always holds the state after some prefix of the pushes.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.positions import PartitionKey
from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.row_ids import check_row_ids_fit
from leaf.shard.deferred_writes import DeferredWrites
from leaf.shard.state import ReplicaState
from leaf.shard.write_set import WriteSet


class StoreWriter:
    """Writes one shard's applied changes to its store. The caller holds the replica's lock."""

    def __init__(
        self,
        replica: ReplicaState,
        records: Sequence[StreamRecord],
        may_defer: bool,
        clock: Callable[[], float],
    ) -> None:
        """The list ``records`` describes how far the shard has read each source partition.

        The index of a partition in this list is the shard's number for that partition.
        """
        self.records: Final = list(records)
        self.numbers: Final[dict[PartitionKey, int]] = {
            (record.source, record.partition): n for n, record in enumerate(records)
        }
        """The shard's number for each source partition, which is its index in ``records``."""
        self.deferred: Final = DeferredWrites(clock)
        self._replica = replica
        self._may_defer = may_defer
        self._moved: set[int] = set()

    def stream_after(self, push: PushHeader, ordinal_bits: int) -> tuple[int, StreamRecord]:
        """Computes the progress record that the pushed partition will have after the push.

        Returns the shard's number for that partition, and the record. Raises AlderError(LIMIT) if
        that number or the offset does not fit into a row id.
        """
        known = self.numbers.get(push.key)
        stream = len(self.records) if known is None else known
        check_row_ids_fit(stream, push.to_offset, ordinal_bits)
        record = (
            StreamRecord(push.source, push.partition, push.source_identity)
            if known is None
            else self.records[stream]
        )
        if push.to_offset > push.from_offset:
            record = replace(record, leader_epoch=push.leader_epoch)
        return stream, replace(record, next_offset=push.to_offset)

    def set_record(self, stream: int, record: StreamRecord) -> None:
        """Sets the progress record of a source partition in memory, adding it if it is new."""
        if stream == len(self.records):
            self.records.append(record)
            self.numbers[record.source, record.partition] = stream
        else:
            self.records[stream] = record

    def note_moved(self, stream: int) -> None:
        """Marks a partition's position as unwritten, after a push without rows advanced it."""
        self._moved.add(stream)

    def write(self, write_set: WriteSet) -> None:
        """Writes a push to the store, or defers the write.

        Raises AlderError(UNAVAILABLE) if the write fails; the push is then not applied.
        """
        before = self._replica.view
        write = write_set.write(before)
        may_defer = self._may_defer and not (
            write_set.view.log_time.removes_rows or write_set.metadata
        )
        if may_defer and not self._replica.failing and self.deferred.defers(write):
            self.deferred.add(write)
            return
        self._write_deferred()
        batch = self._replica.store.batch()
        self._put_moved(batch)
        write_set.put(batch, before)
        self._replica.commit(batch)
        self._moved.clear()

    def write_all(self) -> None:
        """Writes all changes that are only in memory. Raises AlderError(UNAVAILABLE).

        If the last write failed, a batch is written even if nothing is pending, to test whether the
        store accepts writes again.
        """
        self._write_deferred()
        if self._moved or self._replica.failing:
            batch = self._replica.store.batch()
            self._put_moved(batch)
            self._replica.commit(batch)
            self._moved.clear()

    def _write_deferred(self) -> None:
        """Writes the deferred pushes to the store.

        Each push gets its own batch, because one large write would block other threads for long.
        """
        while self.deferred:
            batch = self._replica.store.batch()
            self.deferred.put_first(batch)
            self._replica.commit(batch)
            self.deferred.drop_first()

    def _put_moved(self, batch: Batch) -> None:
        """Adds the unwritten positions to a write batch. They come from pushes without rows.

        The shard's counters are added too. Recovery needs the counters to detect that an earlier
        write was lost. Without this check, the new positions would skip the rows of the lost write.
        """
        for stream in self._moved:
            record = keyspace.encode_stream(self.records[stream])
            batch.put(keyspace.META, keyspace.stream_key(stream), record)
        counters = keyspace.encode_counters(self._replica.view.counters)
        batch.put(keyspace.META, keyspace.COUNTERS_KEY, counters)
