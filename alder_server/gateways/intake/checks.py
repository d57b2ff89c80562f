"""Parses documents for the gateways that must read their fields, within the default limits."""

import json
import threading
from collections.abc import Sequence
from typing import Any, Final

import orjson
import pyarrow as pa

from alder_common.records.key_count import key_count
from tailer.decode.engine import Engine
from tailer.decode.model import DecodeLimits
from tailer.rows.text_versions import ordered_versions
from tailer.rows.versions import NUMBER_MIN

LIMITS: Final = DecodeLimits()
_TOO_LARGE: Final = f"the document exceeds {LIMITS.document_size_bytes_max >> 20} MiB"
_TOO_DEEP: Final = f"the document is nested deeper than {LIMITS.depth_max} levels"
_INTEGER_CHARACTERS: Final = len(str(NUMBER_MIN))
_NARROW_BYTES: Final = 4 * LIMITS.document_fields_max
"""A document of this size can't have too many fields."""
_BRACES: Final = bytes.maketrans(b"[", b"{"), bytes(set(range(256)) - set(b"{[\0"))
"""Makes ``translate`` leave only NULs, and a brace for each opening bracket."""
_DECODER: Final = json.JSONDecoder(
    parse_int=lambda digits: int(digits) if len(digits) <= _INTEGER_CHARACTERS else digits,
    parse_constant=lambda _: None,
)
"""Long integers stay text, because Python refuses to convert those with thousands of digits."""
Object = dict[str, Any]


class _Engines(threading.local):
    def __init__(self) -> None:
        self.own = Engine()


_ENGINES: Final = _Engines()


def version_numbers(values: Sequence[object]) -> list[int | None]:
    """The numbers by which a collection orders these versions; None for what is no version."""
    numbers = [one if type(one) is int else None for one in values]
    if texts := {at: one for at, one in enumerate(values) if type(one) is str}:
        strings = pa.array(texts.values(), pa.string())
        found = ordered_versions(strings, _ENGINES.own).to_pylist()
        for at, number in zip(texts, found, strict=True):
            numbers[at] = number
    return numbers


def parsed(text: bytes) -> Object:
    """Parses a stripped JSON object within the limits. Raises ValueError with the reason."""
    size_bytes = len(text)
    if size_bytes > LIMITS.document_size_bytes_max:
        raise ValueError(_TOO_LARGE)
    if not text.startswith(b"{"):
        raise ValueError("not a JSON object")
    try:
        document: Object = orjson.loads(text)
    except orjson.JSONDecodeError:
        document = _parsed_slowly(text)
    if _may_be_deep(text):
        _check_depth(document)
    limit = LIMITS.document_fields_max
    may_be_wide = size_bytes > _NARROW_BYTES and text.count(b":") > limit
    if may_be_wide and key_count(document) > limit:
        raise ValueError(f"the document has more than {limit:,} fields")
    return document


def value_at(value: Any, keys: list[str]) -> Any:
    """The value at a path of parsed JSON, or None."""
    for key in keys:
        value = value.get(key) if type(value) is dict else None
    return value


def _parsed_slowly(text: bytes) -> Any:
    """Unlike orjson, a tailer accepts numbers beyond the range of floats."""
    try:
        value = _DECODER.decode(text.decode())
        json.dumps(value, ensure_ascii=False).encode()  # fails for a lone surrogate
    except ValueError as error:
        raise ValueError(f"not valid JSON: {error}") from None
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    return value


def _may_be_deep(texts: bytes) -> bool:
    """Counts the brackets of documents separated by NULs, which is far cheaper than a walk."""
    return b"{" * (LIMITS.depth_max + 1) in texts.translate(*_BRACES)


def _check_depth(document: Object) -> None:
    level: list[Any] = [document]
    for _ in range(LIMITS.depth_max):
        members = (one.values() if type(one) is dict else one for one in level)
        level = [one for values in members for one in values if type(one) in (dict, list)]
        if not level:
            return
    raise ValueError(_TOO_DEEP)
