"""Message classes that leave parts of OTLP's messages as bytes, to be parsed separately."""

from typing import Any, Final

from google.protobuf import message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto


def _outline_class() -> Any:
    file = FileDescriptorProto(name="outline.proto")
    fields = file.message_type.add(name="Outline").field
    for number, name in enumerate(("first", "second"), 1):
        fields.add(name=name, number=number, type="TYPE_BYTES", label="LABEL_REPEATED")
    return message_factory.GetMessages([file])["Outline"]


Outline: Final = _outline_class()
"""Has the fields 1 and 2 as lists of bytes. It fits all three outer levels of a request."""


def shallow(descriptor: Any) -> Any:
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
