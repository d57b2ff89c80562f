"""Reads what a shard knew about some keys at a cut, although its key map has only the newest state.

A version that lies beyond the cut has a tombstone for the version that it replaced, so the key's
version at the cut is found by following tombstones backwards. Patched documents have no history.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import batched
from typing import Final

import numpy as np

from alder.catalog.positions import PositionVector
from alder_common.fragments.own_changes import key_changed
from leaf.format.keyspace import StreamRecord
from leaf.rows.generations import Generations
from leaf.rows.key_map import ROW_ID, Version, all_versions, decode, encode
from leaf.rows.merge_patches import name_prefix
from leaf.rows.row_ids import RowIds, cut_ends
from leaf.rows.tombstones import Tombstones, before
from leaf.rows.upserts import deleted_by
from leaf.shard.shard import Shard
from leaf.shard.truncating import current_documents

_KEYS_AT_ONCE: Final = 4_096
"""Each lookup holds the shard's lock, and so delays pushes."""


@dataclass(frozen=True, slots=True)
class CommittedKeys:
    """The keys of a shard at a cut that it has reached. Methods block, and raise AlderError."""

    shard: Shard
    cut: PositionVector
    is_versioned: bool

    def records(self, ordinal_bits: int) -> list[StreamRecord]:
        """The progress record of each partition, with only the truncations inside the cut."""
        records = self.shard.stream_records()
        for stream, record in enumerate(records):
            if record.truncations:
                end = self.cut[record.source, record.partition] << ordinal_bits
                inside = tuple(event for event in record.truncations if event.place < end)
                records[stream] = replace(record, truncations=inside)
        return records

    def entries(
        self, keys: Sequence[bytes], check: Callable[[], None] = lambda: None
    ) -> list[bytes | None]:
        """The entries that the key map had at the cut. ``check`` may raise to stop the lookups."""
        entries: list[bytes | None] = []
        for some in batched(keys, _KEYS_AT_ONCE, strict=False):
            check()
            entries += self._read(some, may_rewind=True)
        return entries

    def documents(self, names: Sequence[bytes], generations: Generations) -> list[bytes | None]:
        """The documents that patches build on. Raises CONFLICT if one has changed since the cut."""
        documents = current_documents(self.shard.store, generations, names)
        self._read(keys_of(names), may_rewind=False)
        return documents

    def _read(self, keys: Sequence[bytes], may_rewind: bool) -> list[bytes | None]:
        view, entries = self.shard.key_entries(keys)
        ends = cut_ends(view.streams, self.cut)
        versions, owners = all_versions([entry or b"" for entry in entries])
        for index in np.unique(owners[~before(versions[:, ROW_ID], ends)]).tolist():
            if not may_rewind:
                raise key_changed()
            entries[index] = self._rewind(entries[index], ends, view.tombstones)
        return entries

    def _rewind(self, entry: bytes | None, ends: RowIds, tombstones: Tombstones) -> bytes | None:
        at_cut = {}
        for stream, newest in decode(entry).items():
            version: Version | None = newest
            while version is not None and version.row_id >= ends[stream]:
                version = _find_replaced(version, tombstones)
            if version is not None:
                at_cut[stream] = version
            elif self.is_versioned:
                # The key may be new, or its deleted row may have been purged with its tombstone.
                raise key_changed()
        return encode(at_cut) or None


def keys_of(names: Sequence[bytes]) -> list[bytes]:
    """The keys whose documents are stored under these names."""
    prefix_bytes = len(name_prefix(0))
    return [name[prefix_bytes:] for name in names]


def _find_replaced(version: Version, tombstones: Tombstones) -> Version | None:
    # Versions that were outdated on arrival come later than the version that deletes them.
    earlier = (old for old in deleted_by(version, tombstones) if old.row_id < version.row_id)
    return next(earlier, None)
