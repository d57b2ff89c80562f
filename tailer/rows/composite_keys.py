"""Builds and checks composite keys (:mod:`alder_common.catalog.sharding`)."""

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import split
from alder_common.catalog.sharding import Sharding, rewrite_where
from tailer.decode.engine import Engine
from tailer.decode.equal_values import canonical_nested, text_at


def paired_keys(sharding: Sharding, keys: pa.Array, shard_by: pa.Array) -> pa.Array:
    """Joins the texts of two fields to a JSON object; null if one of them is."""
    (first, firsts), (second, seconds) = sorted(
        {sharding.key_path: keys, sharding.shard_by_path: shard_by}.items()
    )
    begin, middle = f'{{"{_escaped(first)}":"', f'","{_escaped(second)}":"'
    parts = begin, _all_escaped(firsts), middle, _all_escaped(seconds), '"}'
    return pc.binary_join_element_wise(*parts, "")


def paired_in(sharding: Sharding, objects: pa.Array, engine: Engine) -> pa.Array:
    """The key that each JSON text names; null unless that is an object with both fields.

    The object may be a document, the key of a Kafka record, or an `_id`.
    """
    objects = engine.map(
        "IF(json_valid(TRY(decode(v))), decode(v), NULL)", objects.cast(pa.binary())
    )

    def texts_at(path: str) -> pa.Array:
        places = dict.fromkeys([("payload", *split(path)), (*split(path),), (path,)])
        return canonical_nested(pc.coalesce(*(text_at(at, objects, engine) for at in places)))

    return paired_keys(sharding, texts_at(sharding.key_path), texts_at(sharding.shard_by_path))


def shard_values_in(sharding: Sharding, keys: pa.Array, engine: Engine) -> pa.Array:
    """The text of the shard key in each composite key; null if the key lacks it."""
    objects = engine.map("IF(starts_with(v, '{') AND json_valid(v), v, NULL)", keys)
    return canonical_nested(text_at(sharding.member, objects.cast(pa.string()), engine))


def missing_shard_key(sharding: Sharding) -> str:
    """Why a record goes to quarantine if its key does not tell its shard."""
    if sharding.is_paired:
        return (
            f"the key of a deletion must be a JSON object with '{sharding.key_path}' and "
            f"'{sharding.shard_by_path}', because the collection is sharded by the latter"
        )
    return (
        f"the key lacks '{sharding.shard_by_path}', or has another value there than the document; "
        "the shard key must be a part of the key"
    )


def _escaped(text: str) -> str:
    return orjson.dumps(text).decode()[1:-1]


def _all_escaped(texts: pa.Array) -> pa.Array:
    needs_escapes = pc.match_substring_regex(texts, r'["\\\x00-\x1f]').fill_null(False)
    return rewrite_where(texts, needs_escapes, _escaped)
