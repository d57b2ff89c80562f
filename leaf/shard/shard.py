"""One shard replica: applies pushes exactly once and provides immutable snapshots (views).

Everything that a push changes (rows, tombstones, key map, quarantine, position) is written in one
RocksDB batch (invariant I2); :mod:`leaf.shard.store_writer` decides when. There is one writer at a
time. Readers use :attr:`Shard.view`, which is replaced only after the commit. So readers never wait
and never see a partly applied push. A failed commit leaves the view unchanged.
"""

import time
from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Final, cast

import pyarrow as pa

from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PositionVector
from alder_common.interfaces.tiers import DocumentColumns
from alder_common.records.erasures import ERASURES_PARTITION, RecordSet
from alder_common.store.options import StoreMemory
from alder_common.telemetry.metrics import Cache
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.remote.reading import ObjectStorage
from leaf.rows import pinned_cuts
from leaf.rows.clock_marks import ClockMark
from leaf.rows.merge_patches import Patches
from leaf.rows.push_acceptance import Decision, PushHeader, applied, decide
from leaf.rows.pushed_rows import PushedRows, parse_quarantine, parse_rows
from leaf.rows.truncations import split_truncations, until_new_generation
from leaf.rows.unsent_values import UnsentValues
from leaf.segment.files import SegmentFiles
from leaf.segment.page_cache import PageCache
from leaf.segment.tombstone_runs import StoredRun
from leaf.settings import LeafSettings
from leaf.shard.compaction import Compaction
from leaf.shard.completeness import Completeness
from leaf.shard.digest_history import DigestHistory
from leaf.shard.erasing import Erasing, fetch_erased, without_erased
from leaf.shard.offloading import Offloading
from leaf.shard.purging import Purging
from leaf.shard.quarantine import Position, Quarantine
from leaf.shard.recovery import open_replica, recover
from leaf.shard.redrive import check_redrive
from leaf.shard.row_deletions import (
    Deletions,
    PushParts,
    split_push,
    stored_pending,
    with_deletions,
)
from leaf.shard.scrub import Scrub
from leaf.shard.sealing import Sealing
from leaf.shard.settling import Settling
from leaf.shard.state import ReplicaState
from leaf.shard.store_writer import StoreWriter
from leaf.shard.tail_growth import TailGrowth
from leaf.shard.truncating import current_documents, with_truncations
from leaf.shard.write_set import WriteSet, write_set_of
from leaf.snapshot.located_tombstones import locate_tombstones
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.view import ShardView

PUSH_ROWS_MAX: Final = 1_000_000
"""The maximum number of rows in one push; tailers send far fewer."""
_NO_RECORDS: Final = pa.table({})
_NO_PARTS: Final = PushParts(None, {}, {}, {}, {})


class Shard:
    """A shard replica with its own RocksDB store. Methods block; call them on worker threads."""

    def __init__(
        self,
        path: Path,
        collection_id: int,
        keyed: bool,
        settings: LeafSettings,
        cache: PageCache,
        memory: StoreMemory | None = None,
        clock: Callable[[], float] = time.monotonic,
        collection: CollectionSettings | None = None,
        documents: Callable[[Iterable[str]], DocumentColumns] | None = None,
        scratch: Path | None = None,
        storage: ObjectStorage | None = None,
    ) -> None:
        """Opens or creates the replica.

        ``collection`` provides the collection's settings. The function ``documents`` is needed if a
        document can depend on earlier documents. Examples are merge patches, and database change
        events that omit values. The function is called with the paths of the shard's fields, and
        returns the decoder that turns such documents into columns. ``clock`` returns the time in
        seconds, and affects only the timing of background work such as sealing. ``scratch`` is
        the directory for the files of large pushes; without it, they stay on the heap. ``storage``
        reads the segments that are in object storage.

        Raises the same errors as :func:`leaf.shard.recovery.open_replica`.
        """
        self.path: Final = path
        self.keyed: Final = keyed
        self._collection = collection or CollectionSettings()
        self._name = f"{path.parent.name}/{path.name}"
        store, recovered = open_replica(path, self._name, cache, memory, storage)
        segments = SegmentFiles(store, self._name, cache, recovered.manifest.segment_next, storage)
        self._maintained: PositionVector | None = None
        self._tail = TailGrowth(settings, scratch, clock)
        self._acceptance = recovered.acceptance(collection_id)
        self.identities: Final = self._acceptance.identities
        """The identities of the topics and files that the shard had read when it was opened."""
        self.rules: Final = recovered.rules
        self.baseline: Final = recovered.baseline
        view = recovered.view(self._collection, self._acceptance)
        self._replica = ReplicaState(store, segments, recovered.manifest, view)
        self._writer = StoreWriter(self._replica, recovered.streams, documents is None, clock)
        self.completeness = Completeness(self._replica, recovered.rebuild_to)
        self.digests = DigestHistory(self._replica, clock)
        self._patches: Patches | UnsentValues | None = None
        if documents is not None:
            replica = self._replica

            def read(names: Sequence[bytes]) -> list[bytes | None]:
                return current_documents(store, replica.view.generations, names)

            made, kept = documents(recovered.schema.fields), self._collection
            kind = Patches if kept.merge else UnsentValues
            self._patches = kind(made, read, versioned=bool(kept.version_path))
        self.store: Final = store
        self.partial_store = PartialStore(store, keyed)
        self.quarantine = Quarantine(self._replica, self._writer.records, self._writer.write_all)
        tail = self._tail
        self.compaction = Compaction(
            self._replica,
            self._writer,
            self._name,
            self._collection,
            settings,
            clock,
            lambda: tail.since_large_push_s,
        )
        self.sealing = Sealing(
            self._replica,
            self._writer.deferred,
            self._tail,
            self.compaction,
            self._collection,
            settings,
        )
        self.purging = Purging(
            self._replica,
            self._writer.write_all,
            self._tail,
            self.compaction,
            self.partial_store,
            self.digests,
        )
        self.offloading = Offloading(self._replica, self.compaction, self.partial_store)
        runs = cast("Sequence[StoredRun]", recovered.tombstones.archive.runs)
        for stored in (*recovered.segments, *runs):
            segments.watch(stored, stored.number)
        self._pin_times_us = recovered.pin_times_us
        self._follow_pins(self._collection)

    @property
    def view(self) -> ShardView:
        """The current immutable snapshot for readers. It is replaced after each commit."""
        return self._replica.view

    @property
    def opening(self) -> int:
        """An id that is different each time the replica is opened."""
        return self.completeness.opening

    @property
    def missing(self) -> str:
        """Why the shard can't serve queries yet; empty if it can.

        The text continues a sentence such as "shard 3 ...".
        """
        return self.completeness.missing

    @property
    def is_stuck(self) -> bool:
        """True if the shard can't serve queries until an operator acts."""
        return bool(self.completeness.gap and self.missing)

    @property
    def files_version(self) -> int:
        """Counts those changes to the shard's files that are not visible in :attr:`view`.

        The counter grows when unused data is removed from disk, and when the stored partials
        change.
        """
        removals = self._replica.segments.removed + self.sealing.freed_to_block
        return removals + self.partial_store.version

    @property
    def retired(self) -> frozenset[int]:
        """The segments and runs that have left :attr:`view`, but still have files."""
        return self._replica.segments.retired

    @property
    def since_large_push_s(self) -> float:
        """The time since the last push of a bulk load."""
        return self._tail.since_large_push_s

    @property
    def failing(self) -> bool:
        """True after a failed write, until a write succeeds again."""
        return self._replica.failing

    @property
    def needs_reopening(self) -> bool:
        """True if the store may reject writes until it is reopened."""
        return self.failing or self._replica.store.has_failed

    def apply(
        self,
        push: PushHeader,
        epoch: int,
        rows: bytes | memoryview | pa.Table,
        quarantine: bytes | memoryview,
        overflow: bool,
        assignment: int = 0,
    ) -> Decision:
        """Applies a push or rejects it.

        If its patches make too many bytes, only its first records are applied. The decision then
        has a position inside the push, from which the tailer sends the rest.

        ``epoch`` is the collection's epoch in the catalog. ``assignment`` identifies the catalog's
        current assignment of partitions to tailers.

        Raises AlderError, in which case nothing is applied: INVALID_ARGUMENT, CORRUPT or LIMIT for
        invalid rows, UNAVAILABLE if the store can't be written.
        """
        with self._replica.lock:
            self._acceptance = self._acceptance.informed(epoch, assignment, push)
            early = decide(self._acceptance, push)
        if not early.accepted:
            return early
        parts = split_push(rows, push)
        if erasures := parts.erasures:
            fetch_erased(self.view, RecordSet.union(erasures.values()))
        parsed = self._parsed(parts.rows, push)
        quarantined = parse_quarantine(quarantine, push)
        with self._replica.lock:
            decision = decide(self._acceptance, push)
            if decision.accepted:
                if erasures:
                    self._writer.write_all()
                    until = max(erasures) + 1 if push.key == ERASURES_PARTITION else 0
                    Erasing(self._replica, RecordSet.union(erasures.values())).apply(until)
                parsed, quarantined = without_erased(self.view, push, parsed, quarantined)
                self._apply_accepted(push, parsed, parts, quarantined, overflow)
                decision = replace(decision, next_offset=self.view.positions[push.key])
        return decision

    def try_advance(self, push: PushHeader, epoch: int, assignment: int) -> Decision | None:
        """Like :meth:`apply` for a push without rows, but never blocks.

        Returns None if another thread is changing the shard. The position is written with the next
        write or sync.
        """
        if not self._replica.lock.acquire(blocking=False):
            return None
        try:
            self._acceptance = self._acceptance.informed(epoch, assignment, push)
            if (decision := decide(self._acceptance, push)).accepted:
                self._apply_accepted(push, None, _NO_PARTS, _NO_RECORDS, False)
            return decision
        finally:
            self._replica.lock.release()

    def needs_settings(self, collection: CollectionSettings) -> bool:
        """True if :meth:`change_settings` has something to do. Never blocks."""
        return collection != self._collection

    def change_settings(self, collection: CollectionSettings) -> None:
        """Follows the periods, indexes, totals and snapshots that were changed in place.

        Raises AlderError(UNAVAILABLE) if the store can't be written. The shard must then be
        reopened, which also gives it the settings.
        """
        with self._replica.lock:
            self._writer.write_all()  # No write may be deferred once rows can be removed.
            self._follow_pins(collection)
            log_time = self.view.log_time.with_settings(collection)
            log_time = replace(log_time, has_keys=self.keyed and log_time.removes_rows)
            folds = replace(self.view.folds, kept=collection.kept_rows)
            self._replica.view = replace(self.view, log_time=log_time, folds=folds)
            self._collection = self.compaction.collection = self.sealing.collection = collection

    def _follow_pins(self, collection: CollectionSettings) -> None:
        view = self.view
        pins, holds = (
            pinned_cuts.accepted(some, self._pin_times_us, view.streams, view.log_time)
            for some in (collection.pins, collection.holds)
        )
        if (times_us := frozenset(pin.created_us for pin in (*pins, *holds))) != self._pin_times_us:
            batch = self.store.batch()
            batch.put(keyspace.META, keyspace.PINS_KEY, pinned_cuts.encode_times(times_us))
            self._replica.commit(batch)
            self._pin_times_us = times_us
        log_time = replace(view.log_time, held=pinned_cuts.held_places(holds, view.streams))
        self._replica.view = replace(view, pins=pins, log_time=log_time)

    def sync(self) -> None:
        """Makes all applied pushes durable, including those that only advanced a position.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        self._sync(hold=False)

    def _sync(self, *, hold: bool) -> None:
        """Writes the changes that are only in memory, and syncs the store.

        If the flag ``hold`` is set and a seal is expected soon, the changes stay in memory, because
        the seal will write their rows.
        """
        with self._replica.lock:
            if self.failing or not (hold and self.sealing.is_near):
                self._writer.write_all()
            mark = self._replica.mark()
        self._replica.flush(mark)

    @property
    def needs_maintenance(self) -> bool:
        """False if :meth:`maintain` would do nothing. Never blocks."""
        return (
            self.view.positions is not self._maintained
            or self.sealing.freed_to_block != self._replica.manifest.sealed_to_block
            or self._replica.unsynced
            or self._replica.segments.has_unused
        )

    def maintain(self) -> None:
        """Does the periodic work: syncs the store and deletes data that is no longer used.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        positions = self.view.positions
        self._sync(hold=True)
        self.collect()
        if not self._writer.deferred:
            self.completeness.maintain()
            self._maintained = positions

    def damage(self) -> str:
        """Describes the first damage found in the store; empty if there is none.

        This is slow, because it may read all segments and keys.
        """
        return self._replica.damage or next(self.scrub().damages(), "")

    def scrub(self, check: Callable[[], None] = lambda: None) -> Scrub:
        """Prepares a scrub, which reads the shard's stored data to find damage.

        ``check`` is called between blocks, and may raise an exception to abort the scrub.
        """
        with self._replica.lock:
            manifest, view = self._replica.manifest, self.view
        stored = view.segments, view.tombstones.archive
        return Scrub(self._replica.store, manifest, self._name, check, stored)

    def collect(self) -> None:
        """Frees the disk space of unused segments and of sealed live tail blocks.

        Raises AlderError(UNAVAILABLE) if the store can't be written; the next call retries.
        """
        self._replica.segments.collect()
        self.sealing.free_sealed_blocks()

    def redrive(
        self,
        push: PushHeader,
        epoch: int,
        rows: bytes | memoryview,
        settled: Sequence[int],
        quarantine: bytes | memoryview,
        overflow: bool,
        assignment: int = 0,
    ) -> dict[int, str]:
        """Durably applies redriven rows at their original log positions, exactly once.

        The argument ``settled`` contains the offsets of the records to remove from this shard's
        quarantine. The argument ``quarantine`` contains the records that remain quarantined.
        Returns the reason for each refused row, by offset; the records of refused rows also remain
        quarantined.

        Raises the same errors as :meth:`apply` and :func:`leaf.shard.redrive.check_redrive`.
        """
        parsed = self._parsed(rows, push)
        waiting = parse_quarantine(quarantine, push)
        with self._replica.lock:
            self._acceptance = self._acceptance.informed(epoch, assignment, push)
            check_redrive(self._acceptance, push)
            self.digests.note_redrive()
            parsed, waiting = without_erased(self.view, push, parsed, waiting)
            refused = self._settling.redrive(push, parsed, settled, waiting, overflow)
        self.sync()
        return refused

    def drop_quarantined(self, positions: Sequence[Position]) -> list[Position]:
        """Durably drops the given quarantined records.

        Returns the positions of the records that this call has dropped. Records that are not in
        this shard's quarantine, or were already dropped, are skipped.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        with self._replica.lock:
            dropped = self._settling.drop(positions)
        self.sync()
        return dropped

    def key_entries(self, keys: Sequence[bytes]) -> tuple[ShardView, list[bytes | None]]:
        """The key map entries of these keys, and the snapshot that they belong to."""
        with self._replica.lock:
            return self.view, self._lookup(keys)

    def stream_records(self) -> list[StreamRecord]:
        """The progress record of each source partition, at least as new as :attr:`view`."""
        with self._replica.lock:
            return list(self._writer.records)

    def all_key_entries(self) -> tuple[ShardView, Generator[tuple[bytes, bytes]]]:
        """A snapshot, and a scan of the key map, which may be newer. Close the scan after use."""
        with self._replica.lock:
            self._writer.write_all()
            return self.view, self._replica.store.scan(keyspace.KEYS)

    def checkpoint(self, target: Path) -> PositionVector:
        """Writes a checkpoint of all applied data to a new directory. Returns its positions."""
        return self.checkpoint_view(target).positions

    def checkpoint_view(self, target: Path) -> ShardView:
        """Like :meth:`checkpoint`, but returns the snapshot that the checkpoint has."""
        self.sync()
        # Flush before taking the lock, so that pushes are blocked only briefly.
        self._replica.store.flush_all()
        with self._replica.lock:
            self._writer.write_all()
            self._replica.store.checkpoint(target)
            return self.view

    def objects(self) -> set[str]:
        """The objects of the segments that the shard or a reader in this process has."""
        return {*self._replica.segments.objects.copy().values()}

    def size_bytes(self) -> int:
        """The size of the shard's files on disk."""
        return self._replica.store.size_bytes()

    def rest(self, idle_s: float) -> None:
        """Closes the store's files if they were not used for ``idle_s``, until their next use.

        If the shard is small, they also stay closed when the leaf next starts.
        """

        def read_as_at_start() -> None:
            cache, storage = PageCache(0, Cache.PAGES), self._replica.segments.storage
            Completeness(self._replica, recover(self.store, self._name, cache, storage).rebuild_to)
            PartialStore(self.store, self.keyed)

        self.store.rest(idle_s, read_as_at_start)

    def close(self, rests: bool = False) -> None:
        """Syncs and closes the store. No other call on the shard may be running.

        With ``rests``, it first calls :meth:`rest`.
        """
        try:
            self.collect()
            self.sync()
            if rests and self.store.is_idle(0):
                self.rest(0)
        finally:
            self._replica.store.close()

    def _apply_accepted(
        self,
        push: PushHeader,
        parsed: PushedRows | None,
        parts: PushParts,
        quarantined: pa.Table,
        overflow: bool,
    ) -> None:
        stream, record = self._writer.stream_after(push, self._collection.ordinal_bits)
        parsed, end = until_new_generation(parsed)
        deletions = parts.deletions
        rows, truncations = split_truncations(parsed)
        made = self._patches.apply(stream, rows) if self._patches and rows else None
        if made is not None and made.end is not None:
            end = made.end
        if end is not None:
            push = replace(push, to_offset=end)
            record, bits = replace(record, next_offset=end), self._collection.ordinal_bits
            truncations = tuple(one for one in truncations if one.place >> bits < end)
            deletions = {at: one for at, one in deletions.items() if at[1] < end}
            quarantined = quarantined.filter(quarantined["offset"].to_numpy() < end)
        marks = [
            ClockMark(offset, clock.time_us, clock.oldest_for(self._collection))
            for offset, clock in parts.clock_records.items()
            if offset < push.to_offset
        ]
        folds = {offset: fold for offset, fold in parts.folds.items() if offset < push.to_offset}
        state = applied(self._acceptance, push)
        streams = self.view.streams
        view = replace(
            self.view,
            streams=streams if push.key in self._writer.numbers else streams.with_key(push.key),
            positions=state.positions,
            leader_epochs=state.leader_epochs,
        )
        has_others = quarantined.num_rows or push.first_seen or deletions or marks or folds
        if parsed is None and not has_others:
            self._writer.note_moved(stream)
        else:
            lookup = self._lookup if self.keyed else None
            write_set = write_set_of(view, record, push, rows, quarantined, overflow, lookup, made)
            if self._collection.envelope or self._collection.version_path:
                if truncations:  # They read the whole key map from the store.
                    self._writer.write_all()
                records, store = self._writer.records, self._replica.store
                write_set = with_truncations(write_set, rows, truncations, records, view, store)
            pending = self._pending
            if pending or deletions:
                write_set, pending = with_deletions(write_set, pending, deletions, view)
            if marks:
                write_set = write_set.with_clock_marks(marks)
            if folds:
                write_set = write_set.with_folds(folds)
            write_set = self._tail.mapped(write_set)
            self._writer.write(write_set)
            self._pending = pending
            record, view = write_set.record, self._with_rows(write_set)
            # In a bulk load, each seal does it for all its pushes.
            if not (write_set.file and self._tail.is_long(view)):
                view = locate_tombstones(view)
        self._writer.set_record(stream, record)
        self.digests.note_push(push, view.counters.digest)
        self._acceptance, self._replica.view = state, view

    def _parsed(
        self, rows: bytes | memoryview | pa.Table | None, push: PushHeader
    ) -> PushedRows | None:
        return parse_rows(rows, push, self.keyed, PUSH_ROWS_MAX, self._collection.ordinal_bits)

    @cached_property
    def _pending(self) -> Deletions:
        return stored_pending(self._replica.store)

    @property
    def _settling(self) -> Settling:
        lookup = self._lookup if self.keyed else None
        return Settling(
            self._replica, self._writer, self.quarantine, lookup, self._patches, self._with_rows
        )

    def _with_rows(self, write_set: WriteSet) -> ShardView:
        return self._tail.with_rows(self.view, write_set, self.sealing.planned_to_block)

    def _lookup(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._writer.deferred.key_entries(self._replica.store, keys)
