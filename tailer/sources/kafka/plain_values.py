"""Converts Kafka values in formats that need no schema registry to JSON documents.

The result depends only on the value, the source's URL and the collection, never on other records of
the batch (invariant I1).
"""

from codecs import BOM_UTF8
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from tailer.decode.connect_values import convert_by_schemas, types_by_schemas, value_schema
from tailer.decode.engine import Engine, sql_text
from tailer.sources.kafka.records import binary_array
from tailer.sources.kafka.registry import HEADER_BYTES
from tailer.sources.kafka.values import NO_SCHEMA_NUMBER, Texts, ValueFormat

Convert = Callable[[pa.Array, Engine], pa.Array]
"""Converts binary values to JSON texts; null for a value that is not in the expected format."""
_TEXT: Final = "ltrim(TRY(decode(v)), chr(65279))"
"""SQL for the value as text without a byte-order mark; null if it is not UTF-8."""
_JSON: Final = f"try_cast({_TEXT} AS JSON)"
_NUMBER: Final = r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?"
_ADVICE: Final = {
    b"\0": "not JSON: it begins like a value of a schema registry; read the topic with "
    "format=avro, format=protobuf or format=json-schema",
    b"[": "not a JSON object; read a topic of arrays with format=json-array",
    b'"': "not a JSON object; read a topic of JSON inside strings with format=json-string",
}
_NOT_CONNECT: Final = "not a JSON object with schema and payload, as Kafka Connect writes it"
_UNUSUAL_STARTS: Final = frozenset({*_ADVICE, BOM_UTF8[:1]})


class CheckedJson:
    """Handles Kafka values in the ``json`` format.

    If a value appears to be in another supported format, the value is quarantined. The quarantine
    reason says which ``format`` option to use.
    """

    def texts(self, values: Sequence[bytes]) -> Texts:
        """Returns the values without a byte-order mark."""
        if _UNUSUAL_STARTS.isdisjoint(map(itemgetter(slice(1)), values)):
            return Texts(values, {})
        # A value with only a byte-order mark must not become empty, which means a tombstone.
        texts = [value.removeprefix(BOM_UTF8) or value for value in values]
        reasons = {at: _ADVICE[text[:1]] for at, text in enumerate(texts) if text[:1] in _ADVICE}
        return Texts(texts, reasons)


class ConvertedValues:
    """Converts Kafka values to JSON, a batch at a time.

    A value that can't be converted is quarantined with ``reason``.
    """

    def __init__(self, convert: Convert, reason: str) -> None:
        self._convert = convert
        self._reason = reason
        self._engine = Engine()

    def texts(self, values: Sequence[bytes]) -> Texts:
        """Converts the values to JSON texts. The empty value of a Kafka tombstone stays empty."""
        given = binary_array(values)
        return _texts(given, self._convert(given, self._engine), self._reason)


class ConnectValues:
    """Extracts the ``payload`` of each Kafka Connect value, and converts its logical types."""

    def __init__(self, collection: Collection | None) -> None:
        self._has_envelope = collection is not None and bool(collection.settings.envelope)
        self._engine = Engine()

    def texts(self, values: Sequence[bytes]) -> Texts:
        """Returns the payloads. A null payload is how Connect writes a Kafka tombstone."""
        given, engine = binary_array(values), self._engine
        both = engine.map(f"json_extract({_JSON}, ['/schema', '/payload'])", given)
        schemas, payloads = (pc.list_element(both, at).cast(pa.string()) for at in (0, 1))
        payloads = pc.if_else(schemas.is_valid(), payloads, None)
        payloads = pc.if_else(pc.equal(payloads, "null"), "", payloads)
        if self._has_envelope:
            # Rows are converted after they are unwrapped, which would round long decimals.
            return replace(_texts(given, payloads, _NOT_CONNECT), schemas=schemas)
        schemas = pc.if_else(pc.equal(payloads, ""), None, schemas)
        payloads = convert_by_schemas(payloads, schemas, value_schema, engine)
        types = types_by_schemas(schemas, value_schema, payloads)
        return replace(_texts(given, payloads, _NOT_CONNECT), types=types)


class ConnectKeys:
    """Removes Kafka Connect's schema from record keys, and converts their logical types.

    Otherwise a tombstone would not find a document whose key is a date or a decimal.
    """

    def __init__(self) -> None:
        self._engine = Engine()

    def convert(self, keys: pa.Array) -> pa.Array:
        """Converts the keys (binary) that have a schema. A string loses its quotes."""
        if not pc.match_substring(keys, '"payload"').true_count:
            return keys
        engine = self._engine
        both = engine.map(f"json_extract({_JSON}, ['/schema', '/payload'])", keys)
        schemas, payloads = (pc.list_element(both, at).cast(pa.string()) for at in (0, 1))
        payloads = pc.if_else(schemas.is_valid(), payloads, None)
        schemas = pc.if_else(payloads.is_valid(), schemas, None)
        payloads = convert_by_schemas(payloads, schemas, value_schema, engine)
        bare = "IF(starts_with(v, '\"'), nullif(v ->> '$', ''), nullif(v, 'null'))"
        return pc.coalesce(engine.map(bare, payloads).cast(pa.binary()), keys)


def _texts(given: pa.Array, made: pa.Array, reason: str) -> Texts:
    made = pc.if_else(pc.equal(pc.binary_length(given), 0), given, made.cast(pa.binary()))
    refused = np.flatnonzero(made.is_null().to_numpy(zero_copy_only=False))
    return Texts(made.fill_null(b"").to_pylist(), dict.fromkeys(refused.tolist(), reason))


def plain_values(url: TopicUrl, collection: Collection | None = None) -> ValueFormat:
    """Returns the decoder for the URL's value format, which must not need a schema registry."""
    if url.value_format == "json":
        return CheckedJson()
    if url.value_format == "connect":
        return ConnectValues(collection)
    if url.value_format == "csv":
        names = ", ".join(f"{one.name} ({one.kind})" for one in url.columns)
        return ConvertedValues(partial(_csv, url), f"not one row of CSV in UTF-8 with {names}")
    return ConvertedValues(*_CONVERSIONS[url.value_format])


def _after_schema_number(values: pa.Array, engine: Engine) -> pa.Array:
    is_long = pc.greater(pc.binary_length(values), HEADER_BYTES)
    rest = pc.binary_replace_slice(values, 0, HEADER_BYTES, b"")
    return pc.if_else(pc.and_(is_long, pc.starts_with(values, "\0")), rest, None)


def _text(values: pa.Array, engine: Engine) -> pa.Array:
    return engine.map(f"""'{{"text":' || to_json({_TEXT})::VARCHAR || '}}'""", values)


def _array(values: pa.Array, engine: Engine) -> pa.Array:
    document = f"""'{{"items":' || {_TEXT} || '}}'"""
    return engine.map(f"IF(json_type({_JSON}) = 'ARRAY', {document}, NULL)", values)


def _string(values: pa.Array, engine: Engine) -> pa.Array:
    content = f"nullif({_JSON} ->> '$', '')"
    return engine.map(f"IF(json_type({_JSON}) = 'VARCHAR', {content}, NULL)", values)


def _csv(url: TopicUrl, values: pa.Array, engine: Engine) -> pa.Array:
    sign = f"\\x{{{ord(url.delimiter):x}}}"
    field = f'"(?:[^"]|"")*"|[^"{sign}\r\n][^{sign}\r\n]*|'
    row = sign.join(f"(?P<f{at}>{field})" for at in range(len(url.columns)))
    fields = pc.extract_regex(engine.map(_TEXT, values).cast(pa.string()), f"^{row}\r?\n?$")
    members = [
        f"{sql_text(orjson.dumps(one.name).decode() + ':')} || {_csv_value(f'v.f{at}', one.kind)}"
        for at, one in enumerate(url.columns)
    ]
    texts = [one.cast(pa.string()) for one in engine.project(members, fields)]
    return pc.binary_join_element_wise("{", pc.binary_join_element_wise(*texts, ","), "}", "")


def _csv_value(field: str, kind: str) -> str:
    """Returns SQL that converts a CSV field to JSON text.

    The SQL gives null if the column is numeric and the field is not a number.
    """
    text = f"""IF(starts_with({field}, '"'), replace({field}[2:-2], '""', '"'), {field})"""
    if kind == "text":
        return f"IF({field} = '', 'null', to_json({text})::VARCHAR)"
    number = f"trim({text})"
    return (
        f"CASE WHEN {number} = '' THEN 'null' "
        f"WHEN regexp_full_match({number}, '{_NUMBER}') THEN {number} END"
    )


_CONVERSIONS: Final[dict[str, tuple[Convert, str]]] = {
    "json-schema": (_after_schema_number, NO_SCHEMA_NUMBER),
    "json-array": (_array, "not a JSON array"),
    "json-string": (_string, "not a JSON string with a document in it"),
    "text": (_text, "not a text in UTF-8"),
}
