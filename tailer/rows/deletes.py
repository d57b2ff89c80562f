"""Separates deletions from documents, for collections that have a key.

A deletion is a record with a key and an empty value, such as a Kafka tombstone. It becomes a row
without a document. In the embedded log, a record's key is the document's key. In a Kafka topic, the
record's key is whatever the producer wrote. If that is a JSON object, one of its fields may be the
document's key.
"""

from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.paths import RECORD_FIELDS
from alder.conversion.log_records import EMPTY_KEY
from alder_common.catalog.sharding import Sharding
from tailer.decode.engine import Engine
from tailer.decode.key_forms import key_reader
from tailer.rows.composite_keys import missing_shard_key, paired_in
from tailer.rows.record_keys import document_keys
from tailer.sources.model import Offsets, Quarantined, RawBatch, TimesUs

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Split:
    """A batch separated into documents (``raw``), deletions and rejected records.

    ``deletes`` has one row without a document per deletion, in any order, or is None.

    ``keys``, ``numbers`` and ``originals`` are set only if the documents came from Debezium
    envelopes. They have one entry per document: its key (string), its version (int64) and its whole
    record (binary). So has ``changes``, which is :data:`alder_common.records.change_events.CHANGE`,
    and ``types``, which is ``DECLARED_TYPES`` of that module.
    """

    raw: RawBatch
    deletes: pa.Table | None = None
    refused: tuple[Quarantined, ...] = ()
    keys: pa.Array | None = None
    numbers: pa.Array | None = None
    originals: pa.Array | None = None
    changes: pa.Array | None = None
    types: pa.Array | None = None


def split_deletes(raw: RawBatch, sharding: Sharding, engine: Engine) -> Split:
    """Separates the records with a key and an empty value from the documents."""
    deletes, key_path = is_delete(raw), sharding.key_path
    if not deletes.any():
        return Split(raw)
    assert raw.keys is not None
    places, reader = np.flatnonzero(deletes), key_reader(sharding.key_form)
    own = raw.keys.take(pa.array(places))
    if raw.columns is None:
        own = pc.if_else(pc.equal(own, EMPTY_KEY), b"", own)
    keys = engine.map("TRY(decode(v))", own).cast(pa.string())
    reason = "the key of a delete is not valid UTF-8"
    if sharding.is_paired:
        keys, reason = paired_in(sharding, own, engine), missing_shard_key(sharding)
    elif raw.columns is not None and key_path not in RECORD_FIELDS:
        keys, reason = document_keys(key_path, own, engine, reader.text_at), _no_key(key_path)
    has_key = keys.is_valid().to_numpy(zero_copy_only=False)
    refused = tuple(
        Quarantined(offset, reason, key, len(key))
        for offset, key in zip(
            raw.offsets[places[~has_key]].tolist(),
            own.filter(pa.array(~has_key)).to_pylist(),
            strict=True,
        )
    )
    where = places[has_key]
    keys = reader.normalize(keys.filter(pa.array(has_key)))
    if not sharding.is_paired:
        keys = sharding.typed_keys(keys)
    rows = delete_rows(raw.offsets[where], raw.log_times_us[where], keys)
    return Split(raw.where(~deletes), rows if len(where) else None, refused)


def _no_key(key_path: str) -> str:
    return (
        f"the tombstone deletes nothing: its key is binary, or an object without '{key_path}'; "
        "have the producer write the document's key as text, or create the collection with "
        "--key _key, or with keys=schema for keys of a schema registry"
    )


def is_delete(raw: RawBatch) -> Mask:
    """True for the records with a key and an empty value."""
    if raw.keys is None or isinstance(raw.records, pa.Table) or not len(raw.records):
        return np.zeros(len(raw.offsets), dtype=bool)
    is_empty = pc.equal(pc.binary_length(raw.records), 0)
    has_key = pc.greater(pc.binary_length(raw.keys), 0)
    mask: Mask = pc.fill_null(pc.and_(is_empty, has_key), False).to_numpy(zero_copy_only=False)
    return mask


def delete_rows(
    offsets: Offsets, log_times_us: TimesUs, keys: pa.Array, numbers: pa.Array | None = None
) -> pa.Table:
    """Builds the rows that delete these keys. ``numbers`` has their versions, if any."""
    times = pa.array(log_times_us).view(pa.timestamp("us"))
    columns = {
        "_offset": pa.array(offsets),
        "_time": times,
        "_log_time": times,
        "_doc": pa.nulls(len(offsets), pa.string()),
        "_key": keys,
    }
    if numbers is not None:
        columns["_version"] = numbers
    return pa.table(columns)
