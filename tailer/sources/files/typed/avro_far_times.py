"""Reads an Avro block that has a time, date or duration outside Python's range.

Such a value is returned as the raw number or bytes. Arrow later converts the number to a time.
"""

import json
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import fastavro
import pyarrow as pa
from fastavro.read import LOGICAL_READERS

from tailer.sources.files.typed.legacy_calendar import LegacyCalendar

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
_REBASED: Final = {
    "date": pa.date32(),
    "timestamp-millis": pa.timestamp("ms", "UTC"),
    "timestamp-micros": pa.timestamp("us", "UTC"),
}
_CALENDAR: Final = "alder.calendar"


def read_far_block(
    block: Any, schema_text: str, calendar: LegacyCalendar | None = None
) -> list[object]:
    """Reads all rows of an Avro block, keeping out-of-range times as raw values.

    ``block`` comes from ``fastavro.block_reader``. Damaged data raises fastavro's own exceptions.
    With a ``calendar``, values are converted from it one by one, for rows that have no Arrow type.
    """
    schema = fastavro.parse_schema(json.loads(schema_text, object_hook=partial(_lenient, calendar)))
    block.bytes_.seek(0)
    return [fastavro.schemaless_reader(block.bytes_, schema) for _ in range(block.num_records)]


def _lenient(calendar: LegacyCalendar | None, schema: dict[str, Any]) -> dict[str, Any]:
    """Changes a time type in an Avro schema to a variant that tolerates out-of-range values.

    The variant is registered under a private name, so other users of fastavro are unaffected.
    """
    logical = schema.get("logicalType")
    if logical not in _TIMES or (name := f"{_TIMES[logical]}-{logical}") not in LOGICAL_READERS:
        return schema
    LOGICAL_READERS[name + _SUFFIX] = partial(_or_raw, LOGICAL_READERS[name])
    return schema | {"logicalType": logical + _SUFFIX, _CALENDAR: calendar and (calendar, logical)}


def _or_raw(
    read: Callable[..., object], raw: Any, schema: dict[str, Any], *others: object
) -> object:
    calendar, logical = schema.get(_CALENDAR) or (None, "")
    if calendar and logical in _REBASED and raw < 0:
        rebased = calendar.rebase(pa.array([raw], _REBASED[logical]))
        raw = rebased[0].value
    try:
        return read(raw, schema, *others)
    except OverflowError, ValueError:
        return raw
