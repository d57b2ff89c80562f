"""Finds the records of Debezium's unwrap transform that would silently give wrong documents."""

from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.catalog.sharding import Sharding
from alder_common.records.change_events import PLACEHOLDERS
from tailer.decode.engine import Engine
from tailer.decode.key_forms import key_reader
from tailer.rows.composite_keys import paired_in
from tailer.rows.record_keys import document_keys

HAS_PLACEHOLDER: Final = (
    "Debezium has left out a large value that did not change; to keep such values, create the "
    "collection with --deleted __deleted and without --merge"
)
OTHER_KEY: Final = (
    "the record's key has another value than the document, so a tombstone would not delete it; set "
    "key.converter.schemas.enable=true in the connector"
)


def without_placeholders(docs: pa.Array, record_keys: pa.Array) -> pa.Array:
    """The documents, with null for each that has a placeholder and whose record has a key."""
    lacks = pc.and_(record_keys.is_valid(), pc.match_substring_regex(docs, PLACEHOLDERS.pattern))
    if not lacks.true_count:
        return docs
    mask = np.array(lacks)
    for at in np.flatnonzero(mask).tolist():
        row = orjson.loads(docs[at].as_py())
        payload = row.get("payload")
        mask[at] = bool(PLACEHOLDERS.names_in(row | payload if isinstance(payload, dict) else row))
    return pc.if_else(mask, None, docs)


def within_primary_key(
    keys: pa.Array, record_keys: pa.Array, sharding: Sharding, engine: Engine
) -> pa.Array:
    """The paired keys, with null for each whose record has a key that lacks one of both fields."""
    lacks = pc.and_(record_keys.is_valid(), paired_in(sharding, record_keys, engine).is_null())
    return pc.if_else(lacks, None, keys)


def deletable_keys(
    keys: pa.Array,
    record_keys: pa.Array,
    types: pa.Array,
    sharding: Sharding,
    engine: Engine,
) -> pa.Array:
    """The keys, with null for each that a schema has converted in the value but not in the key."""
    names = (f"{orjson.dumps(path).decode()}:" for path in (sharding.key_path, sharding.path))
    is_typed = pc.or_(*(pc.match_substring(types, name) for name in names))
    is_checked = pc.and_(is_typed, pc.starts_with(record_keys, "{")).fill_null(False)
    if not is_checked.true_count:
        return keys
    objects = pc.if_else(is_checked, record_keys, None)
    if sharding.is_paired:
        named = paired_in(sharding, objects, engine)
    else:
        reader = key_reader(sharding.key_form)
        named = reader.normalize(document_keys(sharding.key_path, objects, engine, reader.text_at))
        named = sharding.typed_keys(named)
    return pc.if_else(pc.not_equal(keys, named).fill_null(False), None, keys)
