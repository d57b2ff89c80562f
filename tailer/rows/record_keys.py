"""Extracts a document's key from the key of its Kafka record, as connectors write it.

A record's key is plain text or JSON, alone or as the ``payload`` beside a ``schema``
(JsonConverter, https://kafka.apache.org/documentation/#connect). If the key is an object, its
fields are the key columns of a table. The result depends only on the record's key and the key path
(invariant I1).
"""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import RECORD_FIELDS, split
from tailer.decode.engine import Engine
from tailer.decode.equal_values import text_at
from tailer.decode.key_forms import Read

_JSON: Final = "try_cast(TRY(decode(v)) AS JSON)"
_SIMPLE: Final = f"IF(json_type({_JSON}) = 'VARCHAR', {_JSON} ->> '$', TRY(decode(v)))"
"""SQL for a key that is not a JSON object: the unquoted string or raw text; null if not UTF-8."""
_UNWRAPPED_TEXT: Final = rf"""CASE
    WHEN regexp_matches(TRY(decode(v)), '^[\x01-\x08]|\x00') THEN NULL
    WHEN json_exists({_JSON}, '/schema')
        AND json_type({_JSON}, '/payload') NOT IN ('OBJECT', 'NULL')
        THEN encode(({_JSON} -> '/payload')::VARCHAR)
    ELSE v END"""
"""SQL that removes the schema wrapper from a scalar key. It returns null for binary keys that
happen to be valid UTF-8, such as small integers and schema registry keys.
"""


def bare_keys(keys: pa.Array, engine: Engine) -> pa.Array:
    """Converts Kafka record keys to strings, and removes Kafka Connect's schema wrapper.

    A key that is not UTF-8 becomes null. A key that is an object keeps the order of its fields.
    """
    # A query costs more than the rest of a small batch, and such keys have nothing to remove.
    if not pc.match_substring_regex(keys, r"^[\w(][ -~]*$").false_count:
        return keys.cast(pa.string())
    payload = f"{_JSON} ->> '/payload'"
    is_wrapped = f"json_exists({_JSON}, '/schema') AND {payload} IS NOT NULL"
    expression = (
        f"CASE WHEN json_type({_JSON}) = 'OBJECT' THEN IF({is_wrapped}, {payload}, {_JSON} ->> '$')"
        f" ELSE {_SIMPLE} END"
    )
    return engine.map(expression, keys).cast(pa.string())


def document_keys(path: str, keys: pa.Array, engine: Engine, read: Read = text_at) -> pa.Array:
    """Derives each document's key (string) from the key of its Kafka record; null if it has none.

    If the record's key is a JSON object, the document's key is the value at ``path`` in that
    object. If ``path`` is ``_key``, the whole object is the document's key.
    """
    if path in RECORD_FIELDS:
        return bare_keys(keys, engine)
    keys = engine.map(_UNWRAPPED_TEXT, keys)
    is_object = f"coalesce(json_type({_JSON}) = 'OBJECT', false)"
    texts, objects = engine.project(
        [f"IF({is_object}, NULL, {_SIMPLE})", f"IF({is_object}, decode(v), NULL)"], keys
    )
    if objects.null_count == len(objects):
        return texts.cast(pa.string())
    found = (read(at, objects, engine) for at in (["payload", *split(path)], split(path)))
    return pc.coalesce(texts.cast(pa.string()), *found)


def with_bare_keys(columns: pa.Table, keys: pa.Array, engine: Engine) -> pa.Table:
    """Returns the record columns with the connector's schema wrapper removed from ``_key``."""
    place = columns.column_names.index("string:_key")
    texts = pc.coalesce(bare_keys(keys, engine), columns.column(place).combine_chunks())
    return columns.set_column(place, "string:_key", texts)
