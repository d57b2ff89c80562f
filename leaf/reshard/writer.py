"""Writes the store of the new shard of a split or merge.

Writes skip the write-ahead log: an unfinished store is deleted, so it never needs recovery.
"""

import logging
import threading
from collections.abc import Mapping

import numpy as np
import pyarrow as pa

from alder.catalog.model import CollectionSettings
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import Counters, Manifest, SegmentEntry
from leaf.rows.digests import combined, digest_rows, origins, seeds_of
from leaf.rows.row_ids import RowIds, Streams, places_of, streams_of
from leaf.rows.tombstones import TombstoneBlock
from leaf.segment.builder import seal
from leaf.segment.files import BlockWriter
from leaf.settings import LeafSettings
from leaf.shard.tombstone_changes import TOMBSTONES_PER_BLOCK

logger = logging.getLogger(__name__)


class ChildWriter:
    """Writes the data of the new shard of a split or merge, and maintains its counters.

    All row ids must already be converted to those of the new shard.
    """

    def __init__(
        self, store: Store, streams: Streams, kept: CollectionSettings, settings: LeafSettings
    ) -> None:
        self.rows_removed = 0
        self.rows_late = 0
        self.quarantined = 0
        self.log_times_us = np.full(len(streams), np.iinfo(np.int64).min)
        """For each source partition, the latest log time of any version of a key."""
        self._store = store
        self._origins = origins(streams)
        self._kept = kept
        self._settings = settings
        self._digest = 0
        self._tombstone_next = 0
        self._segments: list[SegmentEntry] = []
        self._unsealed: list[pa.Table] = []
        self._unsealed_rows = self._unsealed_bytes = 0

    def put(self, family: str, entries: Mapping[bytes, bytes]) -> None:
        """Writes entries to a column family unchanged."""
        batch = self._store.batch()
        batch.put_all(family, entries)
        self._store.write_unlogged(batch)

    def add_rows(self, rows: pa.Table) -> None:
        """Adds a non-empty table of rows, and seals a segment once enough rows have accumulated."""
        self._add_to_digest(rows.column("_birth").to_numpy(), rows)
        self._unsealed.append(rows)
        self._unsealed_rows += rows.num_rows
        self._unsealed_bytes += rows.nbytes
        limits = self._settings
        if self._unsealed_rows >= limits.seal_rows or self._unsealed_bytes >= limits.seal_bytes:
            self._seal()

    def add_deletions(self, row_ids: RowIds) -> None:
        """Includes deletions in the shard's digest. Deletions are not stored as rows."""
        self._add_to_digest(row_ids, pa.table({"_doc": pa.nulls(len(row_ids), pa.string())}))

    def add_tombstones(self, tombstones: TombstoneBlock) -> None:
        """Writes tombstones, split into blocks."""
        for begin in range(0, len(tombstones), TOMBSTONES_PER_BLOCK):
            some = (column[begin : begin + TOMBSTONES_PER_BLOCK] for column in tombstones.columns)
            key = keyspace.tombstone_key(self._tombstone_next)
            self.put(keyspace.META, {key: keyspace.encode_tombstones(TombstoneBlock(*some))})
            self._tombstone_next += 1

    def finish(self, records: Mapping[bytes, bytes]) -> None:
        """Seals the remaining rows, and writes the replica's metadata.

        The argument ``records`` contains additional metadata entries to write. The store can't be
        opened as a replica before this call.
        """
        if self._unsealed:
            self._seal()
        self._store.flush_all()
        counters = Counters(
            rows_born=sum(entry.rows for entry in self._segments) + self.rows_removed,
            quarantined=self.quarantined,
            tombstone_next=self._tombstone_next,
            digest=self._digest,
            rows_late=self.rows_late,
        )
        manifest = Manifest(segment_next=len(self._segments), segments=tuple(self._segments))
        own = {
            keyspace.COUNTERS_KEY: keyspace.encode_counters(counters),
            keyspace.MANIFEST_KEY: keyspace.encode_manifest(manifest),
            **keyspace.encode_versions(),
        }
        self.put(keyspace.META, {**records, **own})

    def _add_to_digest(self, row_ids: RowIds, rows: pa.Table) -> None:
        seeds = seeds_of(places_of(row_ids), self._origins[streams_of(row_ids)])
        self._digest = combined(self._digest, digest_rows(seeds, rows))

    def _seal(self) -> None:
        arguments = self._unsealed, self._kept.cluster_by_paths, self._kept.indexes
        try:
            sealed = seal(*arguments)
        except Exception:
            # The old shard may have these rows in the plain encoding for the same reason.
            logger.exception("a segment of the new shard could not be built; omitting its indexes")
            sealed = seal(*arguments, plain=True)
        writer = BlockWriter(self._store, len(self._segments), threading.RLock())
        writer.put(sealed.blocks)
        self._segments.append(SegmentEntry(writer.segment, sealed.rows, writer.finish()))
        self._unsealed, self._unsealed_rows, self._unsealed_bytes = [], 0, 0
