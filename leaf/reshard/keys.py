"""Copies the data about primary keys to the new shard of a split or merge.

This data consists of the key map (the latest row for each key in each partition), the tombstones,
and the current documents that merge patches apply to.

The new shard needs only the tombstones of its own keys, but a tombstone does not contain its key,
and deletions are not stored as rows. So the key is found through a chain of versions. A version of
a key is a row or a deletion with that key. Within a partition, each version is deleted by exactly
one other version. Only the latest version is not deleted, and that version is in the key map
(:mod:`leaf.rows.upserts`). Following the chain forwards leads from a tombstone to its key.
Following it backwards finds the version that a key had at earlier positions. A merge needs that to
roll one shard back to the positions of the other.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import compress

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import column_name
from alder.catalog.paths import RECORD_FIELDS
from alder.conversion.sent_types import BASE64
from leaf.format import keyspace
from leaf.reshard.parent import Parent, too_far_apart
from leaf.reshard.slots import SlotFinder
from leaf.reshard.writer import ChildWriter
from leaf.rows import key_map
from leaf.rows.document_types import SHOWN_BY_JSON, encode_types, has_base64
from leaf.rows.key_map import ROW_ID, TIME_US, Version
from leaf.rows.merge_patches import KeyDocument, name_prefix
from leaf.rows.row_ids import RowIds, streams_of
from leaf.rows.tombstones import TombstoneBlock, chain_ends, chains, is_member
from leaf.snapshot.selection import SelectedRows, parts_of, stored_column
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class _Earlier:
    """The version that a key had in one partition at the new shard's starting positions.

    ``version`` is None if the key had no version yet. A version without a stored row is normally a
    deletion. But if the flag ``may_be_removed`` is set, its row may instead have expired and been
    removed.
    """

    version: Version | None
    may_be_removed: bool


class KeyCopier:
    """Copies key map entries, tombstones and patched documents to a split or merged shard.

    It reads one of the shards that are replaced, and copies only the keys in the new shard's slots.
    """

    def __init__(self, parent: Parent, finder: SlotFinder, writer: ChildWriter) -> None:
        self._finder = finder
        self._parent = parent
        self._writer = writer
        every = parent.view.tombstones.whole()
        self._tombstones = every.chosen(
            parent.in_cut(every.deleted) & parent.in_cut(every.deleted_by)
        )
        ahead = chains(every.chosen(~parent.in_cut(every.deleted_by)))
        self._replaced = {
            by: Version(row_id, number, time_us)
            for row_id, by, time_us, number in np.stack(ahead.columns, axis=1).tolist()
            if row_id < by
        }
        """Maps each key version after the new shard's start to the version that it replaced."""
        self._rolled_back: dict[int, dict[bytes, _Earlier]] = {}
        """For each source partition, the keys that changed after the new shard's start."""

    def copy(self, rows: RowIds) -> None:
        """Copies the key map entries, tombstones and patched documents of the new shard's keys.

        ``rows`` contains the ids of the rows that were already copied from the same old shard.
        """
        parent, writer, every = self._parent, self._writer, self._tombstones
        chunks = map(self._copy_entries, parent.chunks(keyspace.KEYS))
        lasts = np.concatenate([np.empty(0, dtype=np.int64), *chunks])
        # Expiry can break a chain of versions. That affects only tombstones whose rows are gone,
        # and those tombstones are not needed.
        mine = every.chosen(np.isin(every.deleted, rows) | np.isin(chain_ends(every), lasts))
        deleted, deleted_by = map(parent.renumbered, (mine.deleted, mine.deleted_by))
        writer.add_tombstones(TombstoneBlock(deleted, deleted_by, mine.times, mine.numbers))
        np.maximum.at(writer.log_times_us, streams_of(deleted), key_map.unmarked(mine.times))
        versions = np.concatenate([lasts, mine.deleted])
        writer.add_deletions(parent.renumbered(np.setdiff1d(versions, rows)))
        for stream in range(len(parent.view.streams)):
            self._copy_documents(stream)

    def _inherited(self, by_key: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
        return dict(
            compress(by_key.items(), self._parent.inherited_mask(self._finder.of_keys(by_key)))
        )

    def _copy_entries(self, chunk: Mapping[bytes, bytes]) -> RowIds:
        """Copies those key map entries in ``chunk`` whose keys belong to the new shard.

        Each entry refers to the latest rows for its key. Returns the ids that these rows have in
        the old shard.
        """
        entries = self._inherited(chunk)
        keys = list(entries)
        versions, owners = key_map.all_versions(list(entries.values()))
        for owner in np.unique(owners[~self._parent.in_cut(versions[:, ROW_ID])]).tolist():
            if earlier := self._roll_back(keys[owner], entries.pop(keys[owner])):
                entries[keys[owner]] = earlier
        versions, _ = key_map.all_versions(list(entries.values()))
        lasts = versions[:, ROW_ID].copy()
        versions[:, ROW_ID] = self._parent.renumbered(lasts)
        streams = streams_of(versions[:, ROW_ID])
        np.maximum.at(self._writer.log_times_us, streams, key_map.unmarked(versions[:, TIME_US]))
        self._writer.put(keyspace.KEYS, key_map.with_versions(entries, versions))
        return lasts

    def _roll_back(self, key: bytes, entry: bytes) -> bytes:
        """Returns a key map entry as it was at the new shard's starting positions."""
        parent, lasts = self._parent, key_map.decode(entry)
        can_expire = parent.view.log_time.expires_rows or len(lasts) > 1
        earlier = {}
        for stream, last in lasts.items():
            version: Version | None = last
            while version is not None and version.row_id >= parent.ends[stream]:
                version = self._replaced.get(version.row_id)
            if version is not last:
                found = _Earlier(version, can_expire and parent.rows_removed > 0)
                self._rolled_back.setdefault(stream, {})[key] = found
            if version is not None:
                earlier[stream] = version
        return key_map.encode(earlier)

    def _copy_documents(self, stream: int) -> None:
        """Copies the current document of each key in one partition. Later merge patches need it."""
        old, new = name_prefix(stream), name_prefix(int(self._parent.numbers[stream]))
        rolled_back = self._rolled_back.get(stream, {})
        for chunk in self._parent.chunks(keyspace.LIVING, old):
            values = self._inherited({name[len(old) :]: value for name, value in chunk.items()})
            changed = {key: rolled_back[key] for key in values.keys() & rolled_back.keys()}
            wanted = [one.version.row_id for one in changed.values() if one.version]
            texts = _documents(self._parent.view, wanted) if wanted else {}
            values |= {
                key: _document(one, texts, KeyDocument.stored(values[key]).snapshot).value()
                for key, one in changed.items()
            }
            self._writer.put(keyspace.LIVING, {new + key: value for key, value in values.items()})


def _documents(view: ShardView, row_ids: Sequence[int]) -> dict[int, tuple[bytes, str]]:
    """Maps row ids to their documents and declared types, omitting rows that are not stored."""
    wanted = np.sort(row_ids)
    found: dict[int, tuple[bytes, str]] = {}
    for part in parts_of(view):
        stored = part.row_ids()
        if len(rows := np.flatnonzero(is_member(stored, wanted))):
            selected = SelectedRows(part, rows)
            texts = stored_column(selected, "_doc").cast(pa.binary()).to_pylist()
            types = _stored_types(view, selected, texts)
            found.update(zip(stored[rows].tolist(), zip(texts, types, strict=True), strict=True))
    return found


def _stored_types(view: ShardView, selected: SelectedRows, texts: Sequence[bytes]) -> list[str]:
    """Rebuilds each row's declaration from the columns in which the row has its values."""
    declared: list[dict[str, str]] = [{} for _ in texts]
    for path, tags in view.schema.fields.items():
        for tag in tags - SHOWN_BY_JSON if path not in RECORD_FIELDS else ():
            values = stored_column(selected, column_name(tag, path))
            for row in np.flatnonzero(values.is_valid().to_numpy()).tolist():
                is_base64 = "binary" in tag and has_base64(texts[row], path, values[row].as_py())
                declared[row][path] = tag.replace("binary", BASE64) if is_base64 else tag
    return list(map(encode_types, declared))


def _document(
    earlier: _Earlier, texts: Mapping[int, tuple[bytes, str]], snapshot: int
) -> KeyDocument:
    if earlier.version is None:
        return KeyDocument()
    text, types = texts.get(earlier.version.row_id, (None, ""))
    if text is None and earlier.may_be_removed:
        raise too_far_apart(
            "a key changed between the two checkpoints, and its old document may have expired"
        )
    number = earlier.version.number
    # After a snapshot's row, changes with lower versions must still win.
    state = KeyDocument(key_map.UNNUMBERED if number == snapshot else number, text)
    state.types = types
    if number >= snapshot:
        state.snapshot, state.is_changed = snapshot, number > snapshot
    return state
