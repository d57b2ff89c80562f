"""Decodes the values and keys of Kafka records to text, using a schema registry if needed.

A value with a schema begins with a zero byte and a four-byte schema id (Confluent's wire format). A
record that can't be decoded is quarantined with the reason. The whole partition waits only if the
registry does not respond.
"""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import orjson
import pyarrow as pa

from alder.catalog.kafka_url import TopicUrl
from tailer.decode.failures import UNDECODABLE, is_temporary
from tailer.sources.kafka.avro import avro_connect_schema, avro_decoder
from tailer.sources.kafka.protobuf import protobuf_decoder
from tailer.sources.kafka.registry import (
    HEADER_BYTES,
    PayloadDecoder,
    SchemaRegistry,
    SchemaUnknown,
)

logger = logging.getLogger(__name__)
_MAGIC: Final = 0
NO_SCHEMA_NUMBER: Final = "the record does not begin with the number of a schema"


@dataclass(frozen=True, slots=True)
class Texts:
    """The result of converting Kafka values to JSON.

    ``texts`` has the JSON text of each value, and ``reasons`` maps the index of each rejected value
    to the reason. ``schemas`` has the Kafka Connect schema of each value, or is None if no value
    has one. Likewise, ``types`` has the declared types (:mod:`alder.conversion.sent_types`).
    """

    texts: Sequence[bytes]
    reasons: dict[int, str]
    schemas: pa.Array | None = None
    types: pa.Array | None = None


class ValueFormat(Protocol):
    """The interface for converting the values of Kafka records to JSON texts."""

    def texts(self, values: Sequence[bytes]) -> Texts:
        """Converts values to JSON texts. The empty value of a Kafka tombstone stays empty.

        Raises AlderError(UNAVAILABLE) if a schema registry does not respond.
        """
        ...


def decode_values(value_format: ValueFormat, values: Sequence[bytes]) -> Texts:
    """Converts values to JSON texts. A value on which the format fails by itself is rejected."""
    try:
        return value_format.texts(values)
    except Exception as error:
        if is_temporary(error) or not any(values):
            raise
        if len(values) == 1:
            value_format.texts([b""])  # If this fails too, the value is not the cause.
            logger.exception("a Kafka record can't be decoded, and goes to quarantine")
            return Texts([b""], {0: UNDECODABLE})
    middle = len(values) // 2
    first, second = (decode_values(value_format, one) for one in (values[:middle], values[middle:]))

    def join_strings(one: pa.Array | None, other: pa.Array | None) -> pa.Array | None:
        if one is None and other is None:
            return None
        parts = (one, middle), (other, len(values) - middle)
        return pa.concat_arrays(
            [pa.nulls(count, pa.string()) if part is None else part for part, count in parts]
        )

    return Texts(
        [*first.texts, *second.texts],
        first.reasons | {middle + index: reason for index, reason in second.reasons.items()},
        join_strings(first.schemas, second.schemas),
        join_strings(first.types, second.types),
    )


class SchemaValues:
    """Decodes values that begin with the id of a registry schema. Caches one decoder per schema."""

    def __init__(
        self,
        registry: SchemaRegistry,
        make: Callable[[SchemaRegistry, int], PayloadDecoder],
        describe: Callable[[SchemaRegistry, int], str] = lambda registry, number: "",
    ) -> None:
        """``describe`` returns the Kafka Connect schema for a schema id."""
        self._registry = registry
        self._make = make
        self._describe = describe
        self._decoders: dict[int, tuple[PayloadDecoder, str]] = {}

    def texts(self, values: Sequence[bytes]) -> Texts:
        """Values as JSON texts, with a reason for each that can't be decoded."""
        texts: list[bytes] = []
        schemas: list[str | None] = []
        reasons: dict[int, str] = {}
        for index, value in enumerate(values):
            text, schema = b"", ""
            try:
                if value:
                    text, schema = self._text(value)
            except (ValueError, SchemaUnknown) as error:
                reasons[index] = str(error)
            texts.append(text)
            schemas.append(schema or None)
        return Texts(texts, reasons, pa.array(schemas, pa.string()) if any(schemas) else None)

    def _text(self, value: bytes) -> tuple[bytes, str]:
        if len(value) < HEADER_BYTES or value[0] != _MAGIC:
            raise ValueError(NO_SCHEMA_NUMBER)
        number = int.from_bytes(value[1:HEADER_BYTES])
        if number not in self._decoders:
            decoder = self._make(self._registry, number)
            self._decoders[number] = decoder, self._describe(self._registry, number)
        decoder, schema = self._decoders[number]
        return decoder(value), schema


class SchemaKeys:
    """Decodes record keys that use a registry schema into JSON texts. Strings are unquoted."""

    def __init__(self, values: ValueFormat) -> None:
        self._values = values

    def texts(self, keys: pa.Array) -> tuple[pa.Array, dict[int, str]]:
        """Decodes record keys. Returns the keys, and the reason for each rejected key by index.

        The keys are binary, and null for a record without a key. Raises AlderError(UNAVAILABLE) if
        the registry does not respond.
        """
        found = decode_values(self._values, [key or b"" for key in keys.to_pylist()])
        reasons = {place: f"the record's key: {why}" for place, why in found.reasons.items()}
        return pa.array([_bare(text) or None for text in found.texts], pa.binary()), reasons


def _bare(text: bytes) -> bytes:
    if not text.startswith(b'"'):
        return text
    try:
        string: str = orjson.loads(text)
    except ValueError:
        return text
    return string.encode()


def schema_values(url: TopicUrl, registry: SchemaRegistry) -> SchemaValues:
    """Returns the decoder for the URL's value format, which is Avro or Protobuf."""
    if url.value_format == "avro":
        return SchemaValues(registry, avro_decoder, avro_connect_schema)
    return SchemaValues(registry, protobuf_decoder)
