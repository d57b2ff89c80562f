"""The step that gives stored keys their declared types, and applies the default deletion flag.

Earlier rules compared keys as text, so ``3`` and ``"3.0"`` in a ``bigint`` column were two keys.
The key map is rewritten to today's texts. Stored rows keep the text that they have in ``_id``.

That needs all spellings of a key to be on one shard. If they may not be, the collection keeps its
keys as text, and is rebuilt.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name
from alder.catalog.model import DEBEZIUM_DELETED, Collection
from alder.v1 import catalog_pb2
from alder_common.catalog.sharding import Sharding
from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.reshard.parent import in_chunks
from leaf.rows import key_map
from leaf.rows.key_map import Version
from leaf.rows.late_upserts import KeyHistory
from leaf.rows.merge_patches import name_prefix
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import BY_DELETION, TombstoneBlock
from leaf.snapshot.selection import SelectedRows, are_stored, parts_of, stored_column
from upgrade.faults import Fault
from upgrade.stored_replica import StoredReplica

_UNTYPED: Final = "keys are compared as text instead of in their declared types"
_SET_FLAGS: Final = ("true", "1")


def keep_untyped_keys(entry: catalog_pb2.Collection) -> None:
    """Marks a collection in which the spellings of a key may be on different shards."""
    entry.has_untyped_keys = bool(untyped_key_faults(entry))


def untyped_key_faults(entry: catalog_pb2.Collection) -> list[str]:
    """The fault for which such a collection is rebuilt."""
    has_shards = len(entry.shards) > 1 or len(entry.in_transit) > 0
    is_hashed_by_type = Sharding.of(Collection.from_proto(entry)).hashed_type
    return [_UNTYPED] if has_shards and is_hashed_by_type else []


def migrate_keys(replica: StoredReplica) -> None:
    """Both tasks find only what is left to do, so they may run again after a crash."""
    writer = _TombstoneWriter(replica)
    # Flagged rows go last, so that a flag also deletes the other spellings of its key.
    done = 0
    for spellings in _keys_to_rename(replica):
        batch = replica.store.batch()
        writer.write(batch, _join_spellings(replica, spellings, batch))
        done += len(spellings)
        replica.report("keys with declared types", done, replica.view.rows_stored)
    if not replica.collection.settings.merge:
        for row_ids in _flagged_rows(replica):
            # Today such a record is a deletion, so the row must be visible at no position.
            marks = np.full(len(row_ids), BY_DELETION), np.zeros_like(row_ids)
            writer.write(replica.store.batch(), TombstoneBlock(row_ids, row_ids, *marks))


class _TombstoneWriter:
    """Commits batches together with new blocks of tombstones."""

    def __init__(self, replica: StoredReplica) -> None:
        self._store = replica.store
        self._counters = replica.view.counters

    def write(self, batch: Batch, tombstones: TombstoneBlock) -> None:
        if len(tombstones):
            number = self._counters.tombstone_next
            self._counters = replace(self._counters, tombstone_next=number + 1)
            entries = {
                keyspace.tombstone_key(number): keyspace.encode_tombstones(tombstones),
                keyspace.COUNTERS_KEY: keyspace.encode_counters(self._counters),
            }
            batch.put_all(keyspace.META, entries)
        self._store.write(batch)


def _keys_to_rename(replica: StoredReplica) -> Iterator[dict[bytes, list[bytes]]]:
    """Yields, a part at a time, today's texts of keys with the other texts that are stored."""
    sharding = Sharding.of(replica.collection)
    if not any(sharding.types):
        return
    for entries in in_chunks(replica.store.scan(keyspace.KEYS)):
        stored = pa.array(entries, pa.binary()).cast(pa.string())
        typed = sharding.typed_keys(stored)
        differs = pc.not_equal(stored, typed)
        pairs = (keys.filter(differs).cast(pa.binary()).to_pylist() for keys in (typed, stored))
        spellings = defaultdict(list)
        for key, spelling in zip(*pairs, strict=True):
            spellings[key].append(spelling)
        if spellings:
            yield spellings


def _join_spellings(
    replica: StoredReplica, spellings: Mapping[bytes, list[bytes]], batch: Batch
) -> TombstoneBlock:
    """Moves each key's entries to its text. Returns the tombstones of the rows that then lose."""
    store, view = replica.store, replica.view
    names = [name for key, others in spellings.items() for name in (key, *others)]
    entries = map(key_map.decode, store.get_many(keyspace.KEYS, names))
    lasts = dict(zip(names, entries, strict=True))
    row_ids = np.asarray([last.row_id for own in lasts.values() for last in own.values()], np.int64)
    current = set(
        row_ids[are_stored(view, row_ids) & ~view.tombstones.are_deleted(row_ids)].tolist()
    )
    blocks = []
    for key, others in spellings.items():
        known = [name for name in (key, *others) if lasts[name]]
        # A user may have deleted one spelling to keep the other, which must then stay.
        with_rows = [
            name for name in known if any(last.row_id in current for last in lasts[name].values())
        ]
        owners = {last: name for name in with_rows or known for last in lasts[name].values()}
        entry = key_map.encode(lasts[(with_rows or known)[0]])
        if len(with_rows or known) > 1:
            by_stream = defaultdict[int, list[Version]](list)
            for last in sorted(owners):
                by_stream[last.stream].append(last)
            entry, block = KeyHistory(by_stream).decided(key, view.streams, view.generations)
            # The versions of one spelling have their tombstones already.
            spelling_of = {last.row_id: name for last, name in owners.items()}
            pairs = zip(block.deleted.tolist(), block.deleted_by.tolist(), strict=True)
            is_new = [spelling_of[row] != spelling_of[by] for row, by in pairs]
            blocks.append(block.chosen(np.asarray(is_new, np.bool_)))
        for name in known:
            batch.delete(keyspace.KEYS, name)
        batch.put(keyspace.KEYS, key, entry)
        if replica.collection.builds_on_earlier:
            for name in known:
                for stream in lasts[name]:
                    batch.delete(keyspace.LIVING, name_prefix(stream) + name)
            for stream, last in key_map.decode(entry).items():
                name = next(name for kept, name in owners.items() if kept.row_id == last.row_id)
                if document := store.get(keyspace.LIVING, name_prefix(stream) + name):
                    batch.put(keyspace.LIVING, name_prefix(stream) + key, document)
    return TombstoneBlock.merged(blocks)


def _flagged_rows(replica: StoredReplica) -> Iterator[RowIds]:
    """Yields the current rows in which the default deletion flag is set."""
    collection, view = replica.collection, replica.view
    if collection.settings.deleted_path or not collection.deletion_flag:
        return
    tags = view.schema.fields.get(DEBEZIUM_DELETED, frozenset()) & {
        "string",
        "bool",
        "int",
        "float",
    }
    for part in parts_of(view) if tags else ():
        is_set = np.zeros(part.rows, np.bool_)
        for tag in tags:
            flags = stored_column(SelectedRows(part, None), column_name(tag, DEBEZIUM_DELETED))
            is_set |= pc.is_in(
                pc.utf8_lower(flags.cast(pa.string())), pa.array(_SET_FLAGS)
            ).to_numpy()
        row_ids = part.row_ids()[is_set]
        if len(row_ids := row_ids[~view.tombstones.are_deleted(row_ids)]):
            yield row_ids


def _has_split_patches(replica: StoredReplica) -> bool:
    if not replica.collection.settings.merge:
        return False
    return any(
        len(others) > 1 or replica.store.get(keyspace.KEYS, key) is not None
        for spellings in _keys_to_rename(replica)
        for key, others in spellings.items()
    )


def _has_flagged_patches(replica: StoredReplica) -> bool:
    return replica.collection.settings.merge and any(map(len, _flagged_rows(replica)))


SPLIT_PATCHES: Final = Fault(
    "patches whose keys were spelled differently built different documents", _has_split_patches
)
IGNORED_DEFAULT_FLAG: Final = Fault(
    f"patches with the flag {DEBEZIUM_DELETED} deleted nothing", _has_flagged_patches
)
