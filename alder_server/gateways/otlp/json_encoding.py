"""OTLP's JSON encoding, parsed into classes that stand in for protobuf's.

Protobuf's own JSON parser would read the hexadecimal ids as Base64, and is many times slower.
"""

import base64
import re
from collections.abc import Callable, Sequence
from functools import cache
from typing import Annotated, Any, Final

import msgspec
import pyarrow as pa
from google.protobuf.descriptor import Descriptor
from msgspec import Meta, Raw
from opentelemetry.proto.logs.v1.logs_pb2 import SeverityNumber
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from alder.common_errors import invalid
from alder_server.gateways.intake.broken_text import repaired_json
from alder_server.gateways.otlp.encoding import check_limit

CONTAINERS_MAX: Final = 1_000_000
COMMAS_MAX: Final = 2_000_000
"""Bounds the length of lists, whose elements take memory before they can be counted."""
_ENUMS: Final[dict[str, dict[str, Any]]] = {
    "severityNumber": dict(SeverityNumber.items()),
    "kind": dict(Span.SpanKind.items()),
    "code": dict(Status.StatusCode.items()),
}
_INT64_END: Final = 1 << 63
_WORD_START: Final = re.compile("_([a-z])")


class JsonEncoding:
    """Implements :class:`alder_server.gateways.otlp.encoding.Encoding`."""

    def resources(self, request: Descriptor, data: bytes) -> Sequence[bytes]:
        check_limit(data.count(b"{") + data.count(b"["), CONTAINERS_MAX, "objects and arrays")
        check_limit(data.count(b","), COMMAS_MAX, "commas")
        data = repaired_json(data)
        members, name = _parser(dict[str, Raw])(data), request.fields[0].json_name
        if name not in members:
            members = _parser(dict[str, Raw])(_normalized(data))
        if name not in members and any(msgspec.json.decode(data).values()):
            raise invalid(f"the request lacks {name}; send plain JSON to /v1/collections instead")
        return _parser(list[Raw] | None)(members.get(name, b"null")) or ()

    def parts(self, message: Descriptor, data: bytes) -> tuple[bytes, Sequence[bytes]]:
        members = _parser(dict[str, Raw])(data)
        head, rest = (members.get(one.json_name, b"null") for one in message.fields[:2])
        return b"{}" if bytes(head) == b"null" else head, _parser(list[Raw] | None)(rest) or ()

    def parser(self, message: Descriptor) -> Callable[[bytes], Any]:
        return _parser(_message_class(message))

    def array(self, attributes: list[bytes]) -> pa.Array:
        return pa.array(list(map(bytes, attributes)), pa.binary())

    def pairs(self, attributes: list[bytes]) -> Sequence[Any]:
        found: list[_KeyValue] = _parser(list[_KeyValue])(b"[%b]" % b",".join(attributes))
        return found


class _Message(msgspec.Struct, rename="camel", gc=False):
    """Messages form no cycles, and tracking them would cost a third of the time."""


class _Id(bytes):
    """Bytes that are sent in hexadecimal."""


class _Base64(bytes):
    """Bytes that are sent in either Base64 alphabet, with or without padding."""


class _AnyValue(_Message):
    string_value: str | None = None
    int_value: Annotated[int, Meta(ge=-_INT64_END, le=_INT64_END - 1)] | None = None
    double_value: float | None = None
    bool_value: bool | None = None
    array_value: _ArrayValue | None = None
    kvlist_value: _KeyValueList | None = None
    bytes_value: _Base64 | None = None

    def WhichOneof(self, _: str) -> str | None:
        return next((one for one in self.__struct_fields__ if getattr(self, one) is not None), None)


class _KeyValue(_Message):
    key: str = ""
    value: _AnyValue = msgspec.field(default_factory=_AnyValue)


class _ArrayValue(_Message):
    values: Sequence[_AnyValue] = ()


class _KeyValueList(_Message):
    values: Sequence[_KeyValue] = ()


@cache
def _message_class(message: Descriptor) -> type:
    if message.name == "AnyValue":
        return _AnyValue
    fields = [(one.name, *_type_and_default(one)) for one in message.fields]
    return msgspec.defstruct(message.name, fields, bases=(_Message,))


def _type_and_default(field: Any) -> tuple[Any, Any]:
    kind: Any
    if field.message_type:
        kind = Raw if field.name == "attributes" else _message_class(field.message_type)
        default = msgspec.field(default_factory=kind)
    elif field.type in (field.TYPE_STRING, field.TYPE_BYTES):
        kind, default = (str, "") if field.type == field.TYPE_STRING else (_Id, b"")
    else:
        kind, default = Annotated[int, Meta(ge=0)], 0
    return (list[kind], ()) if field.is_repeated else (kind, default)


@cache
def _parser(kind: Any) -> Callable[[bytes], Any]:
    # Without `strict`, a number may be a string, which is how OTLP sends those of 64 bits.
    decode = msgspec.json.Decoder(kind, strict=False, dec_hook=_decoded_bytes).decode

    def parse(data: bytes) -> Any:
        try:
            return decode(data)
        except msgspec.ValidationError:
            return decode(_normalized(data))

    return parse


def _decoded_bytes(kind: type, text: Any) -> bytes:
    if kind is _Id:
        return _Id.fromhex(text)
    return _Base64(base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True))


def _normalized(data: bytes) -> bytes:
    """Rewrites what generic protobuf libraries send: nulls, names of enums and original names."""

    def rewritten(value: Any, name: str = "") -> Any:
        if type(value) is dict:
            # JavaScript's exporter sends every number without a fraction as an integer.
            number = value.get("intValue")
            if isinstance(number, int | float) and not -_INT64_END <= number < _INT64_END:
                return {"doubleValue": number}
            members = ((_camel_case(key), one) for key, one in value.items() if one is not None)
            return {key: rewritten(one, key) for key, one in members}
        if type(value) is list:
            return list(map(rewritten, value))
        return _ENUMS[name].get(value, value) if name in _ENUMS else value

    return msgspec.json.encode(rewritten(msgspec.json.decode(data)))


def _camel_case(name: str) -> str:
    return _WORD_START.sub(lambda found: found[1].upper(), name) if "_" in name else name
