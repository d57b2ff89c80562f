"""OTLP's binary encoding, parsed with message classes that leave inner messages as bytes."""

from collections.abc import Callable, Sequence
from functools import cache
from typing import Any, Final

import pyarrow as pa
from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from opentelemetry.proto.common.v1.common_pb2 import KeyValueList

from alder_server.gateways.intake.collections import RECORDS_MAX
from alder_server.gateways.otlp.encoding import check_limit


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
        parse: Callable[[bytes], Any] = _shallow(message).FromString
        return parse

    def array(self, attributes: list[bytes]) -> pa.Array:
        return pa.array(attributes, pa.binary())

    def pairs(self, attributes: list[bytes]) -> Sequence[Any]:
        return KeyValueList.FromString(_Outline(first=attributes).SerializeToString()).values[:]


def _outline_class() -> Any:
    file = FileDescriptorProto(name="outline.proto")
    fields = file.message_type.add(name="Outline").field
    for number, name in enumerate(("first", "second"), 1):
        fields.add(name=name, number=number, type="TYPE_BYTES", label="LABEL_REPEATED")
    return message_factory.GetMessages([file])["Outline"]


_Outline: Final = _outline_class()
"""Has the fields 1 and 2 as lists of bytes. It fits all three outer levels of a request."""


@cache
def _shallow(descriptor: Any) -> Any:
    """The class for a message in which each attribute is a serialized ``KeyValue``."""
    files: dict[str, FileDescriptorProto] = {}
    waiting = [descriptor.file]
    for file in waiting:
        waiting += file.dependencies
        files[file.name] = FileDescriptorProto.FromString(file.serialized_pb)
    outer = [one for file in files.values() for one in file.message_type]
    for kind in (*outer, *(inner for one in outer for inner in one.nested_type)):
        for field in (one for one in kind.field if one.name == "attributes"):
            field.type = field.TYPE_BYTES
            field.ClearField("type_name")
    return message_factory.GetMessages(list(files.values()))[descriptor.full_name]
