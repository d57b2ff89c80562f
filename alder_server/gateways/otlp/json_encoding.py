"""Converts a request from OTLP's JSON encoding to its binary encoding.

Protobuf's own JSON parser would read the hexadecimal ids as Base64, and is several times slower.
"""

import base64
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

import orjson
from google.protobuf.message import EncodeError

from alder.common_errors import invalid
from alder_server.gateways.intake.checks import Object
from alder_server.gateways.otlp.requests import check_limit
from alder_server.gateways.otlp.signals import Signal

CONTAINERS_MAX: Final = 1_000_000
_Convert = Callable[[Any], Any] | None


def from_json(signal: Signal, text: bytes) -> bytes:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT)."""
    check_limit(text.count(b"{") + text.count(b"["), CONTAINERS_MAX, "objects and arrays")
    try:
        value = orjson.loads(text)
        arguments = _arguments(signal.request.DESCRIPTOR, value)
        data = signal.request(**arguments).SerializeToString()
    except (ValueError, TypeError, OverflowError, RecursionError, EncodeError) as error:
        raise invalid(f"the request is not valid OTLP JSON: {error}") from None
    if not arguments and any(value.values()):
        expected = signal.request.DESCRIPTOR.fields[0].json_name
        raise invalid(f"the request lacks {expected}; send plain JSON to /v1/collections instead")
    return data


def _arguments(message: Any, value: object) -> Object:
    """The arguments for a message's constructor, which checks types. Ignores unknown members."""
    if type(value) is not dict:
        raise TypeError(f"{message.name} must be an object")
    fields, found = _fields(message), {}
    for key, member in value.items():
        if key in fields and member is not None:
            name, convert = fields[key]
            found[name] = convert(member) if convert else member
    return found


@cache
def _fields(message: Any) -> dict[str, tuple[str, _Convert]]:
    return {
        key: (one.name, _convert(one))
        for one in message.fields
        for key in (one.json_name, one.name)
    }


def _convert(field: Any) -> _Convert:
    if field.message_type:
        one = partial(_arguments, field.message_type)
        return (lambda values: list(map(one, values))) if field.is_repeated else one
    if field.type == field.TYPE_BYTES:
        return bytes.fromhex if field.name.endswith("_id") else _base64
    if field.type in (field.TYPE_STRING, field.TYPE_BOOL, field.TYPE_ENUM):
        return None
    return float if field.type == field.TYPE_DOUBLE else _integer


def _base64(text: str) -> bytes:
    return base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)


def _integer(value: Any) -> Any:
    return int(value) if type(value) is str or value % 1 == 0 else value
