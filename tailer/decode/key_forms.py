"""Reads keys in the form in which a collection has stored them.

A record must get the same key as the stored row that it replaces. In a collection whose
:class:`alder.catalog.baseline.KeyForm` is not ``NORMAL``, some keys lack conversions that other
values get. The key's field in the document lacks them too, because splits and queries find a row's
shard by that field. This module has all these differences.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.baseline import KeyForm
from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from alder.catalog.paths import RECORD_FIELDS, json_pointer, split
from tailer.decode.connect_values import Schema, row_schema
from tailer.decode.engine import Engine, sql_text
from tailer.decode.equal_values import canonical_nested, text_at, value_at

Read = Callable[[Sequence[str], pa.Array, Engine], pa.Array]
"""Reads the value at a path from JSON documents; null where it is absent."""
_DECIMAL: Final = "$numberDecimal"


@dataclass(frozen=True, slots=True)
class KeyReader:
    """Reads the texts of keys and shard keys. Documents with equal texts share a key or a slot.

    ``text_at`` returns strings unquoted and other values as JSON text. ``value_at`` returns all
    values as JSON text. ``normalize`` gives equal objects and lists one text, even inside strings.
    """

    text_at: Read
    value_at: Read
    normalize: Callable[[pa.Array], pa.Array]


def key_reader(form: KeyForm) -> KeyReader:
    """The reader for the keys of this form."""
    if form is KeyForm.VERBATIM:
        return KeyReader(_text_as_written, _value_as_written, lambda keys: keys)
    return KeyReader(text_at, value_at, canonical_nested)


def converts_record_keys(collection: Collection, url: TopicUrl) -> bool:
    """True if the keys of a topic's records are converted by their Kafka Connect schemas."""
    if collection.key_form is not KeyForm.NORMAL and collection.key_path in RECORD_FIELDS:
        return False
    has_plain_keys = collection.key_form is KeyForm.VERBATIM
    has_envelope = bool(collection.settings.envelope)
    return url.value_format == "connect" or (has_envelope and not has_plain_keys)


def unconverted_column(collection: Collection, source: str) -> str:
    """The column of a source's change events whose dates and decimals stay as they were sent."""
    if collection.key_form is not KeyForm.VERBATIM or not collection.settings.envelope:
        return ""
    topics = (one.url for one in collection.sources if one.name == source and one.is_kafka)
    is_converted = any(TopicUrl.parse(url).value_format == "connect" for url in topics)
    return "" if is_converted else split(collection.key_path)[0]


def row_schema_without(column: str, envelope_schema: str) -> Schema:
    """The schema of a change event's row, without the one of :func:`unconverted_column`."""
    schema = row_schema(envelope_schema)
    if not column or not isinstance(fields := schema.get("fields"), list):
        return schema
    others = [one for one in fields if not isinstance(one, dict) or one.get("field") != column]
    return {**schema, "fields": others}


def keep_decimal_keys(texts: pa.Array, path: str, form: KeyForm, engine: Engine) -> pa.Array:
    """Makes MongoDB's decimals strings in the documents whose key has one, if the form needs that.

    ``texts`` has the JSON of objects, or of strings with a document in Extended JSON. If
    ``path`` is empty, they are the keys themselves.
    """
    if form is KeyForm.NORMAL or not pc.match_substring(texts, _DECIMAL).true_count:
        return texts
    document = "try_cast(try_cast(TRY(decode(v)) AS JSON) ->> '$' AS JSON)"
    key = f"({document} -> {sql_text(json_pointer(split(path) if path else []))})::VARCHAR"
    has_decimal = engine.map(f"contains({key}, '{_DECIMAL}')", texts.cast(pa.binary()))
    # The content of an object id stays a string.
    as_strings = pc.replace_substring(texts, _DECIMAL, "$oid")
    return pc.if_else(has_decimal.fill_null(False), as_strings, texts)


def keys_have_wrappers(collection: Collection) -> bool:
    """True if the keys of MongoDB's exports keep their type wrappers, such as ``{"$oid": ...}``."""
    return collection.keyed and collection.key_form is not KeyForm.NORMAL


def _text_as_written(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    return engine.map(f"v ->> {sql_text(json_pointer(keys))}", documents).cast(pa.string())


def _value_as_written(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    expression = f"nullif((v -> {sql_text(json_pointer(keys))})::VARCHAR, 'null')"
    return engine.map(expression, documents).cast(pa.string())
