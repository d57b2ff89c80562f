"""Reads an Avro block that has a time, date or duration outside Python's range.

Such a value is returned as the raw number or bytes. Arrow later converts the number to a time.
"""

import json
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import fastavro
from fastavro.read import LOGICAL_READERS

_SUFFIX: Final = "-or-raw"
_TIMES: Final = {
    "date": "int",
    "duration": "fixed",
    "timestamp-millis": "long",
    "timestamp-micros": "long",
    "local-timestamp-millis": "long",
    "local-timestamp-micros": "long",
}
"""The underlying Avro type of each logical type."""


def read_far_block(block: Any, schema_text: str) -> list[object]:
    """Reads all rows of an Avro block, keeping out-of-range times as raw values.

    ``block`` comes from ``fastavro.block_reader``. Damaged data raises fastavro's own exceptions.
    """
    schema = fastavro.parse_schema(json.loads(schema_text, object_hook=_lenient))
    block.bytes_.seek(0)
    return [fastavro.schemaless_reader(block.bytes_, schema) for _ in range(block.num_records)]


def _lenient(schema: dict[str, Any]) -> dict[str, Any]:
    """Changes a time type in an Avro schema to a variant that tolerates out-of-range values.

    The variant is registered under a private name, so other users of fastavro are unaffected.
    """
    logical = schema.get("logicalType")
    if logical not in _TIMES or (name := f"{_TIMES[logical]}-{logical}") not in LOGICAL_READERS:
        return schema
    LOGICAL_READERS[name + _SUFFIX] = partial(_or_raw, LOGICAL_READERS[name])
    return schema | {"logicalType": logical + _SUFFIX}


def _or_raw(read: Callable[..., object], raw: object, *schemas: object) -> object:
    try:
        return read(raw, *schemas)
    except (OverflowError, ValueError):
        return raw
