"""Turns the messages of a consumer into columns.

The client library gives one object per record. Each column is read with the library's own
functions, where possible without Python code that runs for every record.
"""

import base64
from collections.abc import Sequence
from itertools import accumulate
from operator import itemgetter
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from confluent_kafka import KafkaError, Message

from alder.catalog.sources import SkippedRange
from tailer.sources.model import Offsets, TimesUs

Headers = list[tuple[str, str | bytes | None]] | dict[str, str | bytes | None]
_TIME_MS_MAX: Final = 253_402_300_799_999
"""The end of the year 9999. Producers can send any timestamp, so later timestamps are clamped."""
_HARMLESS: Final = frozenset({KafkaError._PARTITION_EOF, KafkaError.GROUP_AUTHORIZATION_FAILED})
"""Consumer errors to ignore: the end of a partition, and a denied consumer group.

The client always looks up a group coordinator, but can read without one.
"""


def before_error(messages: Sequence[Message]) -> tuple[Sequence[Message], KafkaError | None]:
    """Returns the records before the first error, and that error or None.

    Reaching the end of the partition does not count as an error.
    """
    records: list[Message] = []
    for message, error in zip(messages, map(Message.error, messages), strict=True):
        if error is None:
            records.append(message)
        elif error.code() not in _HARMLESS:
            return records, error
    return records, None


def offsets_of(messages: Sequence[Message]) -> Offsets:
    """The offsets of the messages (int64, ascending)."""
    return np.fromiter(map(Message.offset, messages), np.int64, len(messages))


def times_of(messages: Sequence[Message], skipped: Sequence[SkippedRange] = ()) -> TimesUs:
    """The timestamp of each message in microseconds since 1970 UTC; negative if it has none.

    Timestamps after the year 9999 are clamped. The messages in ``skipped`` count as having none.
    """
    times_ms = map(itemgetter(1), map(Message.timestamp, messages))
    found = np.fromiter(times_ms, np.int64, len(messages))
    if skipped:
        offsets = offsets_of(messages)
        for one in skipped:
            found[(offsets >= one.begin) & (offsets < one.end)] = -1
    return np.clip(found, -1, _TIME_MS_MAX) * 1_000


def values_of(messages: Sequence[Message]) -> list[bytes]:
    """The value of each record. A Kafka tombstone gives empty bytes."""
    return [value or b"" for value in map(Message.value, messages)]


def keys_of(messages: Sequence[Message]) -> pa.Array | None:
    """The key of each record (binary), null if it has none; None if no record has a key."""
    keys = pa.array(list(map(Message.key, messages)), pa.binary())
    return keys if keys.null_count < len(keys) else None


def columns_of(messages: Sequence[Message], keys: pa.Array | None) -> pa.Table | None:
    """Converts the keys and headers of Kafka records to columns; None if no record has either.

    A key is a string if it is valid UTF-8, and binary otherwise. The headers of a record become one
    JSON object. A header value that is not UTF-8 is written in base64, and a repeated header name
    gets a list of its values.
    """
    columns: dict[str, pa.Array] = {}
    if keys is not None:
        texts = _texts(keys)
        columns["string:_key"] = texts
        if texts.null_count > keys.null_count:
            columns["binary:_key"] = pc.if_else(pc.is_null(texts), keys, None)
    headers = _headers_of(messages)
    if any(headers):
        texts = [None if not one else _header_text(one) for one in headers]
        columns["json:_headers"] = pa.array(texts, pa.string())
    return pa.table(columns) if columns else None


def _headers_of(messages: Sequence[Message]) -> list[Headers | None]:
    """The headers of each message, with a placeholder if a header name is not UTF-8.

    The client library raises an exception for such a message, and a second call for the same
    message would return an incomplete list. So the headers of each message are read only once.
    """
    found: list[Headers | None] = []
    remaining = map(Message.headers, messages)
    while len(found) < len(messages):
        try:
            found.extend(remaining)
        except SystemError, UnicodeDecodeError:
            found.append([("_error", "the name of a header is not UTF-8")])
    return found


def _texts(keys: pa.Array) -> pa.Array:
    """The keys as strings; null for a key that is not valid UTF-8."""
    try:
        return keys.cast(pa.string())
    except pa.ArrowInvalid:
        return pa.array([_text(key) for key in keys.to_pylist()], pa.string())


def _text(value: bytes | None) -> str | None:
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        return None


def _header_text(headers: Headers) -> str:
    found: dict[str, list[str | None]] = {}
    for name, value in headers.items() if isinstance(headers, dict) else headers:
        data = value.encode() if isinstance(value, str) else value
        text = _text(data)
        if text is None and data is not None:
            text = base64.b64encode(data).decode()
        found.setdefault(name, []).append(text)
    plain = {name: one[0] if len(one) == 1 else one for name, one in found.items()}
    return orjson.dumps(plain).decode()


def binary_array(values: Sequence[bytes]) -> pa.Array:
    """Builds a binary array without nulls, copying the bytes only once."""
    bounds = np.fromiter(accumulate(map(len, values), initial=0), np.int32, len(values) + 1)
    buffers = [None, pa.py_buffer(bounds), pa.py_buffer(b"".join(values))]
    return pa.Array.from_buffers(pa.binary(), len(values), buffers)
