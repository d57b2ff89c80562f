"""Applies an erasure to a shard, in one commit. :mod:`leaf.shard.purging` then removes the bytes.

Afterwards the shard has the results, keys, tombstones and digest of a replica that never got the
erased records. So it does not matter whether the erasure or its records arrive first, nor whether
the log still has them (invariant I1).
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.records.erasures import RecordSet
from leaf.format import keyspace
from leaf.rows import key_map
from leaf.rows.digests import combined, digest_rows, origins, seeds_of
from leaf.rows.erasure_state import RecordRows
from leaf.rows.late_upserts import KeyHistory
from leaf.rows.merge_patches import name_prefix
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.pushed_rows import PushedRows
from leaf.rows.row_ids import RowIds, places_of, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, is_member
from leaf.segment.reader import Segment
from leaf.shard.state import ReplicaState
from leaf.shard.tombstone_changes import without
from leaf.snapshot.selection import are_stored, parts_with
from leaf.snapshot.view import ShardView

_READ_ROWS: Final = 4_096


def without_erased(
    view: ShardView, push: PushHeader, rows: PushedRows | None, quarantined: pa.Table
) -> tuple[PushedRows | None, pa.Table]:
    """Drops the rows and quarantined records of a push that arrive after their erasure."""
    if push.key not in view.erasures.records.offsets:
        return rows, quarantined
    if not len(erased := view.erasures.records.between(push.key, push.from_offset, push.to_offset)):
        return rows, quarantined
    if rows is not None:
        kept = np.flatnonzero(~np.isin(rows.offsets, erased))
        rows = rows.taken(kept) if len(kept) else None
    return rows, quarantined.filter(~np.isin(quarantined["offset"].to_numpy(), erased))


def fetch_erased(view: ShardView, records: RecordSet) -> None:
    """Brings erased rows from object storage into the caches, before the replica is locked."""
    if view.segments.remote_bytes:
        deque(_stored_rows(view, RecordRows(view.streams, records)), maxlen=0)


def _stored_rows(view: ShardView, erased: RecordRows) -> Iterator[pa.Table]:
    for part in parts_with(view, erased.firsts, view.streams.ordinal_bits):
        rows = np.flatnonzero(erased.mask(row_ids := part.row_ids()))
        rows = rows[~np.isin(row_ids[rows], view.erasures.hidden, assume_unique=True)]
        read = part.table if isinstance(part, Segment) else part.table.take
        yield from (read(rows[at : at + _READ_ROWS]) for at in range(0, len(rows), _READ_ROWS))


class Erasing:
    """One commit. The caller holds the replica's lock, and has written all applied pushes.

    The methods raise AlderError(CORRUPT, UNAVAILABLE), and then change nothing.
    """

    def __init__(self, replica: ReplicaState, records: RecordSet) -> None:
        self._replica = replica
        self._records = records
        self._view = replica.view
        self._counters = replica.view.counters
        self._erased = RecordRows(replica.view.streams, records)
        self._origins = origins(replica.view.streams)
        self._batch = replica.store.batch()

    def apply(self, until: int) -> None:
        """Hides the rows at every position. ``until`` is the offset after the erasure record."""
        state, keys = self._view.erasures, set()
        hidden = [state.hidden]
        for table in _stored_rows(self._view, self._erased):
            hidden.append(table["_birth"].to_numpy())
            self._subtract(hidden[-1], table, table.num_rows)
            if "_key" in table.column_names:
                keys.update(table["_key"].cast(pa.binary()).to_pylist())
        self._erase_quarantined()
        state = replace(
            state,
            applied_until=max(state.applied_until, until),
            records=RecordSet.union([state.records, self._records]),
            hidden=np.sort(np.concatenate(hidden)),
        )
        self._batch.put(keyspace.META, keyspace.ERASURES_KEY, state.encode())
        self._view = replace(self._view, erasures=state)
        self.apply_to_keys(sorted(keys))

    def apply_to_keys(self, keys: Sequence[bytes]) -> None:
        """Removes the erased versions of these keys, and resolves their other versions again."""
        view, entries = self._view, self._replica.store.get_many(keyspace.KEYS, keys)
        key_map.parsed(entries, 0)
        lasts = list(map(key_map.decode, entries))
        histories = [KeyHistory.of(one, view.tombstones) for one in lasts]
        versions = np.asarray([row for one in histories for row in one.row_ids], np.int64)
        erased = versions[self._erased.mask(versions)]
        deletions = erased[~are_stored(view, erased)]
        self._subtract(deletions, pa.table({"_doc": pa.nulls(len(deletions), pa.string())}), 0)
        gone, resolved = set(erased.tolist()), []
        for key, streams, history in zip(keys, lasts, histories, strict=True):
            entry, kept = b"", history.without(gone)
            if kept.row_ids:
                entry, tombstones = kept.decided(key, view.streams, view.generations)
                resolved.append(tombstones)
                self._batch.put(keyspace.KEYS, key, entry)
            else:
                self._batch.delete(keyspace.KEYS, key)
            for stream in streams.keys() - key_map.decode(entry).keys():
                self._batch.delete(keyspace.LIVING, name_prefix(stream) + key)
        self._commit(versions, resolved)

    def _subtract(self, row_ids: RowIds, table: pa.Table, rows: int) -> None:
        seeds = seeds_of(places_of(row_ids), self._origins[streams_of(row_ids)])
        digest = combined(self._counters.digest, -digest_rows(seeds, table))
        self._counters = replace(
            self._counters, digest=digest, rows_born=self._counters.rows_born - rows
        )

    def _erase_quarantined(self) -> None:
        store, streams, waiting = (
            self._replica.store,
            self._view.streams,
            self._counters.quarantined,
        )
        for stream, key in enumerate(streams):
            offsets = self._records[key].tolist()
            if not offsets or not store.last(
                keyspace.QUARANTINE, keyspace.quarantine_prefix(stream)
            ):
                continue
            for offset in offsets:
                name = keyspace.quarantine_key(stream, offset)
                if store.get(keyspace.QUARANTINE, name) is not None:
                    mark = keyspace.settled_key(stream, offset << streams.ordinal_bits)
                    waiting -= store.get(keyspace.META, mark) != keyspace.DROPPED
                    self._batch.delete(keyspace.QUARANTINE, name)
        self._counters = replace(self._counters, quarantined=waiting)

    def _commit(self, versions: RowIds, resolved: Iterable[TombstoneBlock]) -> None:
        """``resolved`` replaces the tombstones that link the ``versions`` of keys."""
        replica, tombstones, manifest = self._replica, self._view.tombstones, self._replica.manifest
        versions = np.sort(versions)

        def is_obsolete(block: TombstoneBlock) -> Mask:
            # The links of a key without rows stay until the purge finds that key.
            is_linked = is_member(block.deleted, versions)
            return np.where(block.by_key, is_linked, self._erased.mask(block.deleted))

        if change := without(self._view, replica.segments, is_obsolete):
            change = change.adding(TombstoneBlock.merged(resolved))
            manifest, tombstones = change.put(self._batch, replica)
        self._batch.put(
            keyspace.META, keyspace.COUNTERS_KEY, keyspace.encode_counters(self._counters)
        )
        replica.publish(
            self._batch,
            manifest,
            replace(self._view, counters=self._counters, tombstones=tombstones),
        )
        replica.tombstones_replaced += 1
