"""Reads a block of Avro that has a time, date or duration beyond those of Python.

Such a value stays the number or the bytes that the file has. Arrow makes a time of the number.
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
"""Logical types, and the types that hold them."""


def read_far_block(block: Any, schema_text: str) -> list[object]:
    """All rows of a block of ``fastavro.block_reader``. Raises what fastavro raises for damage."""
    schema = fastavro.parse_schema(json.loads(schema_text, object_hook=_lenient))
    block.bytes_.seek(0)
    return [fastavro.schemaless_reader(block.bytes_, schema) for _ in range(block.num_records)]


def _lenient(schema: dict[str, Any]) -> dict[str, Any]:
    """Gives a time a logical type of our own, so that other users of fastavro see no change."""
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
