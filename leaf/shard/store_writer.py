"""When what a shard has applied reaches its store.

Most pushes are written at once. Two things may wait in memory: positions that moved without rows,
which go with the next write or sync, and large pushes, which go with their segment
(:mod:`leaf.shard.deferred_writes`). Everything reaches the store in the order in which it was
applied, so the store always holds the state after some prefix of the pushes.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.positions import PartitionKey
from alder.runtime.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.row_ids import check_row_ids_fit
from leaf.shard.deferred_writes import DeferredWrites
from leaf.shard.state import ReplicaState
from leaf.shard.write_set import WriteSet


class StoreWriter:
    """Writes what one shard applies. Its user holds the replica's lock."""

    def __init__(
        self,
        replica: ReplicaState,
        records: Sequence[StreamRecord],
        keyed: bool,
        clock: Callable[[], float],
    ) -> None:
        """``records`` are those of the streams in the order of their numbers."""
        self.records: Final = list(records)
        self.numbers: Final[dict[PartitionKey, int]] = {
            (record.source, record.partition): n for n, record in enumerate(records)
        }
        """The number of each partition's stream."""
        self.deferred: Final = DeferredWrites(clock)
        self._replica = replica
        self._keyed = keyed
        self._moved: set[int] = set()

    def stream_after(self, push: PushHeader, ordinal_bits: int) -> tuple[int, StreamRecord]:
        """The number and the record of the pushed stream after the push. Raises LIMIT."""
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
        """Remembers the record of a stream, which may be the next new one."""
        if stream == len(self.records):
            self.records.append(record)
            self.numbers[record.source, record.partition] = stream
        else:
            self.records[stream] = record

    def note_moved(self, stream: int) -> None:
        """The position of a stream has moved without rows, and is to be written some time."""
        self._moved.add(stream)

    def write(self, write_set: WriteSet) -> None:
        """Writes a push, or defers it. Raises AlderError(UNAVAILABLE); it is not applied then."""
        before = self._replica.view
        write = write_set.write(before)
        # Where rows can be deleted, a deletion must not reach the store before the deleted row.
        rows_stay = not self._keyed and not write_set.view.log_time.step_us
        if rows_stay and not self._replica.failing and self.deferred.defers(write):
            self.deferred.add(write)
            return
        self._write_deferred()
        batch = self._replica.store.batch()
        self._put_moved(batch)
        write_set.put(batch, before)
        self._replica.commit(batch)
        self._moved.clear()

    def write_all(self) -> None:
        """Writes what is in memory only. Where the last write failed, it writes in any case.

        So it is found out whether writing is possible again. Raises AlderError(UNAVAILABLE).
        """
        self._write_deferred()
        if self._moved or self._replica.failing:
            batch = self._replica.store.batch()
            self._put_moved(batch)
            self._replica.commit(batch)
            self._moved.clear()

    def _write_deferred(self) -> None:
        """One push after the other, since a write keeps other threads from running."""
        while self.deferred:
            batch = self._replica.store.batch()
            self.deferred.put_first(batch)
            self._replica.commit(batch)
            self.deferred.drop_first()

    def _put_moved(self, batch: Batch) -> None:
        """Positions that moved without rows, with the counters that say what came before them.

        Without the counters a position could outlive the rows before it unnoticed.
        """
        for stream in self._moved:
            record = keyspace.encode_stream(self.records[stream])
            batch.put(keyspace.META, keyspace.stream_key(stream), record)
        counters = keyspace.encode_counters(self._replica.view.counters)
        batch.put(keyspace.META, keyspace.COUNTERS_KEY, counters)
