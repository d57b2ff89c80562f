"""The steps that let new records find the rows that earlier rules have stored under their keys.

Today's hash would put most keys on other shards, and moving the rows would cost as much as a
rebuild. So the collection keeps its hash, as data (:class:`alder.catalog.baseline.KeyForm`).
"""

import numpy as np
import pyarrow as pa

from alder.catalog.kafka_url import KAFKA_SCHEME
from alder.v1 import catalog_pb2, upgrade_pb2
from leaf.format import keyspace
from leaf.reshard.parent import in_chunks
from leaf.rows import key_map
from leaf.rows.merge_patches import KeyDocument, name_prefix
from leaf.snapshot.selection import SelectedRows, parts_of, stored_column
from upgrade.stored_replica import StoredReplica

_ROWS_AT_ONCE = 1_024


def keep_verbatim_keys(entry: catalog_pb2.Collection) -> None:
    """The first rules took the text of a key or shard key as it was, and hashed that text."""
    if entry.key_path or entry.shard_by_path:
        entry.key_form = upgrade_pb2.KEY_FORM_VERBATIM


def keep_text_hash(entry: catalog_pb2.Collection) -> None:
    """Records the earlier hash, unless no row's shard or key depends on it."""
    has_shards = len(entry.shards) > 1 or len(entry.in_transit) > 0
    # The keys of Kafka records were not converted by their schemas.
    has_record_keys = any(source.url.startswith(KAFKA_SCHEME) for source in entry.sources)
    is_hashed = entry.key_path or entry.shard_by_path
    if is_hashed and not entry.key_form and (has_shards or has_record_keys):
        entry.key_form = upgrade_pb2.KEY_FORM_TEXT


def store_key_documents(replica: StoredReplica) -> None:
    """Stores each key's current document, from which later change events take omitted values.

    The first rules did that only for merge patches. The result does not depend on earlier runs.
    """
    collection, store = replica.collection, replica.store
    if collection.settings.merge or not collection.builds_on_earlier:
        return
    replica.check_free_space(2 * store.size_bytes())
    # A deleted key has only its version. The other keys get their documents below.
    for entries in in_chunks(store.scan(keyspace.KEYS)):
        batch = store.batch()
        for key, entry in entries.items():
            for stream, version in key_map.decode(entry).items():
                value = KeyDocument(version.number).value()
                batch.put(keyspace.LIVING, name_prefix(stream) + key, value)
        store.write(batch)
    done = 0
    for part in parts_of(replica.view):
        for begin in range(0, part.rows, _ROWS_AT_ONCE):
            rows = np.arange(begin, min(begin + _ROWS_AT_ONCE, part.rows))
            _store_latest(replica, SelectedRows(part, rows), part.row_ids()[rows].tolist())
            done += len(rows)
            replica.report("documents of keys", done, replica.view.rows_stored)


def _store_latest(replica: StoredReplica, rows: SelectedRows, row_ids: list[int]) -> None:
    """Stores the documents of those rows that are the latest of their keys."""
    keys = stored_column(rows, "_key").cast(pa.binary()).to_pylist()
    texts = stored_column(rows, "_doc").cast(pa.binary()).to_pylist()
    entries = replica.store.get_many(keyspace.KEYS, keys)
    batch = replica.store.batch()
    for key, text, row_id, entry in zip(keys, texts, row_ids, entries, strict=True):
        for stream, version in key_map.decode(entry).items():
            if version.row_id == row_id:
                value = KeyDocument(version.number, text).value()
                batch.put(keyspace.LIVING, name_prefix(stream) + key, value)
    replica.store.write(batch)
