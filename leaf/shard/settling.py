"""Removes records from a shard's quarantine, by redriving or dropping them."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.rows.merge_patches import Patches
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.pushed_rows import PushedRows
from leaf.rows.unsent_values import UnsentValues, is_partial
from leaf.shard.quarantine import Position, Quarantine
from leaf.shard.redrive import (
    BEFORE_TRUNCATE,
    OF_PATCHES,
    last_of_keys,
    late_parts,
    put_redrive,
    redrive_of,
)
from leaf.shard.state import ReplicaState
from leaf.shard.store_writer import StoreWriter
from leaf.shard.truncating import may_be_truncated
from leaf.shard.write_set import Lookup, WriteSet, put_quarantined
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class Settling:
    """Redrives and drops a shard's quarantined records. The caller holds the replica's lock.

    If the collection has a key, the function ``lookup`` finds the latest row for each key.
    ``with_rows`` takes a write set and returns the shard's new snapshot, with the write set's rows
    added to the live tail.
    """

    replica: ReplicaState
    writer: StoreWriter
    quarantine: Quarantine
    lookup: Lookup | None
    patches: Patches | UnsentValues | None
    with_rows: Callable[[WriteSet], ShardView]

    def redrive(
        self,
        push: PushHeader,
        parsed: PushedRows | None,
        settled: Sequence[int],
        waiting: pa.Table,
        overflow: bool,
    ) -> dict[int, str]:
        """Applies redriven rows and updates the quarantine.

        Returns the reason for each refused row, by offset.
        """
        refused: dict[int, str] = {}
        self.writer.write_all()
        stream = self.writer.numbers[push.key]
        if parsed is not None and isinstance(self.patches, Patches):
            refused = dict.fromkeys(parsed.offsets.tolist(), OF_PATCHES)
        elif parsed is not None:
            redriven = self.quarantine.redriven(stream, parsed.places.tolist())
            for part in late_parts(self.replica.view, stream, parsed, redriven):
                refused |= self._redrive_part(push, part, overflow)
        gone = self.quarantine.waiting(stream, [at for at in settled if at not in refused])
        here = set(self.quarantine.waiting(stream, waiting.column("offset").to_pylist()))
        batch = self.replica.store.batch()
        self.quarantine.put_gone(batch, stream, gone)
        put_quarantined(batch, stream, [r for r in waiting.to_pylist() if r["offset"] in here])
        self._commit_left_quarantine(batch, len(gone))
        return refused

    def drop(self, positions: Sequence[Position]) -> list[Position]:
        """Drops the given records from this shard's quarantine.

        Returns the positions of the records that this call has dropped. Records that are not in the
        quarantine, or were already dropped, are skipped.
        """
        self.writer.write_all()
        batch = self.replica.store.batch()
        dropped = self.quarantine.put_dropped(batch, positions)
        self._commit_left_quarantine(batch, len(dropped))
        return dropped

    def _redrive_part(
        self, push: PushHeader, rows: PushedRows, overflow: bool
    ) -> Mapping[int, str]:
        """Applies redriven rows with distinct keys. Returns refusal reasons by offset."""
        replica, stream = self.replica, self.writer.numbers[push.key]
        lookup = self.lookup
        record, refused = self.writer.records[stream], dict[int, str]()
        if isinstance(self.patches, UnsentValues):
            assert lookup is not None
            is_tied = is_partial(rows) | may_be_truncated(self.writer.records, stream, rows)
            tied = dict.fromkeys(rows.offsets[is_tied].tolist(), OF_PATCHES)
            rows, refused = last_of_keys(stream, rows.taken(np.flatnonzero(~is_tied)), lookup)
            refused |= tied
        elif record.truncations:
            is_old = may_be_truncated(self.writer.records, stream, rows)
            refused = dict.fromkeys(rows.offsets[is_old].tolist(), BEFORE_TRUNCATE)
            rows = rows.taken(np.flatnonzero(~is_old))
        if not rows.table.num_rows:
            return refused
        late = redrive_of(self.replica.view, record, push, rows, overflow, lookup)
        refused |= late.refused
        if not late.places:
            return refused
        batch = replica.store.batch()
        if isinstance(self.patches, UnsentValues):
            taken = rows.taken(np.flatnonzero(np.isin(rows.places, late.places)))
            made = self.patches.apply(stream, taken, may_end_early=False)
            refused |= {one["offset"]: one["reason"] for one in made.refused.to_pylist()}
            if made.rows is None:
                return refused
            batch.put_all(keyspace.LIVING, made.living)
            late = redrive_of(
                self.replica.view, record, push, made.rows, overflow or made.overflow, lookup
            )
        write_set, manifest = put_redrive(batch, replica, late)
        self.quarantine.put_redriven(batch, stream, late.places)
        replica.publish(batch, manifest, self.with_rows(write_set))
        self.writer.set_record(stream, write_set.record)
        return refused

    def _commit_left_quarantine(self, batch: Batch, count: int) -> None:
        counters = self.replica.view.counters
        counters = replace(counters, quarantined=counters.quarantined - count)
        batch.put(keyspace.META, keyspace.COUNTERS_KEY, keyspace.encode_counters(counters))
        self.replica.commit(batch)
        self.replica.view = replace(self.replica.view, counters=counters)
