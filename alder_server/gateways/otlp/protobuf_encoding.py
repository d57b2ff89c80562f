"""OTLP's binary encoding, parsed with message classes that leave inner messages as bytes."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any, Final

import pyarrow as pa
from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1.common_pb2 import KeyValueList

from alder_server.gateways.intake.collections import RECORDS_MAX
from alder_server.gateways.otlp.encoding import check_limit
from tailer.sources.files.logs.lines import valid_utf8


class ProtobufEncoding:
    """Implements :class:`alder_server.gateways.otlp.encoding.Encoding`."""

    def resources(self, request: Descriptor, data: bytes) -> Sequence[bytes]:
        found: Sequence[bytes] = _Outline.FromString(data).first
        return found

    def parts(self, message: Descriptor, data: bytes) -> tuple[bytes, Sequence[bytes]]:
        outline = _Outline.FromString(data)
        # Protobuf merges the occurrences of a field that is not a list.
        check_limit(len(outline.first), RECORDS_MAX, "scopes and resources")
        return b"".join(outline.first), outline.second

    def parser(self, message: Descriptor) -> Callable[[bytes], Any]:
        return partial(_parse, _shallow(message))

    def array(self, attributes: list[bytes]) -> pa.Array:
        return pa.array(attributes, pa.binary())

    def pairs(self, attributes: list[bytes]) -> Sequence[Any]:
        found: KeyValueList = _parse(KeyValueList, _Outline(first=attributes).SerializeToString())
        return found.values[:]


def _outline_class() -> Any:
    file = FileDescriptorProto(name="outline.proto")
    fields = file.message_type.add(name="Outline").field
    for number, name in enumerate(("first", "second"), 1):
        fields.add(name=name, number=number, type="TYPE_BYTES", label="LABEL_REPEATED")
    return message_factory.GetMessages([file])["Outline"]


_Outline: Final = _outline_class()
"""Has the fields 1 and 2 as lists of bytes. It fits all three outer levels of a request."""


def _parse(kind: Any, data: bytes) -> Any:
    """Protobuf refuses a string that is not UTF-8, but shippers pass on the bytes of any file."""
    try:
        return kind.FromString(data)
    except DecodeError:
        lenient = _lenient(kind.DESCRIPTOR).FromString(data)
        _repair_strings(lenient, kind.DESCRIPTOR)
        return kind.FromString(lenient.SerializeToString())


def _repair_strings(message: Any, descriptor: Any) -> None:
    for found, value in message.ListFields():
        field = descriptor.fields_by_number[found.number]
        if field.message_type:
            for inner in value if field.is_repeated else [value]:
                _repair_strings(inner, field.message_type)
        elif field.type == field.TYPE_STRING and not field.is_repeated:
            setattr(message, field.name, valid_utf8(value))


@cache
def _shallow(descriptor: Any) -> Any:
    """The class for a message in which each attribute is a serialized ``KeyValue``."""
    return _with_bytes(descriptor, lambda field: field.name == "attributes")


@cache
def _lenient(descriptor: Any) -> Any:
    return _with_bytes(descriptor, lambda field: field.type == field.TYPE_STRING)


def _with_bytes(descriptor: Any, is_changed: Callable[[Any], bool]) -> Any:
    """The class for a message in which some fields, at any depth, have the type bytes."""
    files: dict[str, FileDescriptorProto] = {}
    waiting = [descriptor.file]
    for file in waiting:
        waiting += file.dependencies
        files[file.name] = FileDescriptorProto.FromString(file.serialized_pb)
    outer = [one for file in files.values() for one in file.message_type]
    for kind in (*outer, *(inner for one in outer for inner in one.nested_type)):
        for field in filter(is_changed, kind.field):
            field.type = field.TYPE_BYTES
            field.ClearField("type_name")
    return message_factory.GetMessages(list(files.values()))[descriptor.full_name]
