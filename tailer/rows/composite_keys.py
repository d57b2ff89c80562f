"""Builds and checks composite keys (:mod:`alder_common.catalog.sharding`)."""

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import split
from alder_common.catalog.key_types import typed_texts
from alder_common.catalog.sharding import Sharding
from tailer.decode.engine import Engine
from tailer.decode.equal_values import canonical_nested, text_at


def paired_keys(sharding: Sharding, keys: pa.Array, shard_by: pa.Array) -> pa.Array:
    """The key for the texts of two fields, each in its declared type; null if one text is."""
    return sharding.paired_keys(*map(typed_texts, (keys, shard_by), sharding.types, strict=True))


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


def outside_primary_key(sharding: Sharding) -> str:
    """Why a change event goes to quarantine if the source's primary key lacks the shard key."""
    return (
        f"the primary key of the source is not '{sharding.key_path}' and "
        f"'{sharding.shard_by_path}', so a change of '{sharding.shard_by_path}' would leave two "
        "rows; create the collection again without --shard-by"
    )
