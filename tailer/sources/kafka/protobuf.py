"""Converts Protobuf values to JSON texts.

Field names are those of the schema. Integers stay integers, even beyond 53 bits. Bytes are written
in base64, enumeration values by their names, and ``Timestamp`` and the other well-known types as in
Protobuf's own JSON mapping. An unset field is omitted if Protobuf tracks its presence; otherwise it
has its default value. Confluent's decimals become strings of digits.
"""

import base64
import re
from collections.abc import Mapping, Sequence
from importlib import import_module
from typing import Any, Final, cast

import orjson
from google.protobuf import (
    descriptor_pool,
    json_format,
    message_factory,
)
from google.protobuf.descriptor import (
    Descriptor,
    EnumValueDescriptor,
    FieldDescriptor,
    FileDescriptor,
)
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError, Message

from tailer.decode.connect_values import decimal_text
from tailer.sources.json_floats import with_floats_named
from tailer.sources.kafka.registry import (
    HEADER_BYTES,
    PayloadDecoder,
    SchemaRegistry,
    SchemaUnknown,
)

_SERIALIZED: Final = "serialized"
_BUILT_IN: Final = re.compile(r"(google/(?:protobuf|type)|confluent(?:/types?)?)/(\w+)\.proto")
"""Matches the .proto files that Confluent's clients bundle, and therefore don't register."""
_WELL_KNOWN: Final = "google/protobuf/"
Names = Mapping[int, EnumValueDescriptor]
_VARINT_BYTES_MAX: Final = 10
_DEPTH_MAX: Final = 16


def protobuf_decoder(registry: SchemaRegistry, number: int) -> PayloadDecoder:
    """Returns the function that decodes values of the Protobuf schema with this id.

    Raises SchemaUnknown, and AlderError(UNAVAILABLE) if the registry does not respond.
    """
    file = _file(registry, number)
    messages: dict[tuple[int, ...], type[Message]] = {}

    def decode(value: bytes) -> bytes:
        place, begin = _message_place(value)
        known = messages.get(place)
        try:
            if known is None:
                known = message_factory.GetMessageClass(_message_at(file, place))
                messages[place] = known
            return orjson.dumps(_plain(known.FromString(value[begin:])))
        except (
            DecodeError,
            json_format.Error,
            AttributeError,
            LookupError,
            ValueError,
            TypeError,
        ) as error:
            raise ValueError(f"not a value of Protobuf schema {number}: {error!r}") from error

    return decode


def _file(registry: SchemaRegistry, number: int) -> FileDescriptor:
    """Fetches a Protobuf schema, and returns its file descriptor.

    Each schema gets its own descriptor pool, because other schemas may define the same names.
    """
    pool = descriptor_pool.DescriptorPool()
    whole = registry.schema(number, _SERIALIZED)
    added: set[str] = set()

    def add(name: str, serialized: bytes) -> None:
        proto = FileDescriptorProto.FromString(serialized)
        added.add(name)
        for needed in proto.dependency:
            if needed not in added and (found := _built_in(needed)) is not None:
                add(needed, found)
        proto.name = name
        pool.Add(proto)

    try:
        for name, one in registry.referenced(whole, _SERIALIZED):
            if name not in added and not (name.startswith(_WELL_KNOWN) and _built_in(name)):
                add(name, base64.b64decode(one.schema_str or ""))
        own = f"schema-{number}.proto"
        add(own, base64.b64decode(whole.schema_str or ""))
        return pool.FindFileByName(own)
    except (DecodeError, ValueError, LookupError, TypeError) as error:
        raise SchemaUnknown(f"schema {number} is no Protobuf schema: {error!r}") from error


def _built_in(name: str) -> bytes | None:
    """The serialized descriptor of a bundled .proto file; None if ``name`` is not one."""
    found = _BUILT_IN.fullmatch(name)
    if found is None:
        return None
    package = found[1].replace("/", ".")
    if package.startswith("confluent"):
        package = f"confluent_kafka.schema_registry.{package}"
    try:
        file: FileDescriptor = import_module(f"{package}.{found[2]}_pb2").DESCRIPTOR
    except ModuleNotFoundError:
        return None
    return file.serialized_pb


def _message_place(value: bytes) -> tuple[tuple[int, ...], int]:
    """Parses the header of a Protobuf value.

    Returns the indices that locate the message type in the schema, and the byte offset of the
    payload.
    """
    count, at = _varint(value, HEADER_BYTES)
    if count == 0:
        return (0,), at
    if not 0 < count <= _DEPTH_MAX:
        raise ValueError("the record does not name a message of its schema")
    place = []
    for _ in range(count):
        index, at = _varint(value, at)
        place.append(index)
    return tuple(place), at


def _varint(value: bytes, at: int) -> tuple[int, int]:
    """Decodes the zigzag varint at position ``at``. Returns it and the position after it."""
    number = 0
    for shift, byte in enumerate(value[at : at + _VARINT_BYTES_MAX]):
        number |= (byte & 0x7F) << (7 * shift)
        if byte < 0x80:
            return (number >> 1) ^ -(number & 1), at + shift + 1
    raise ValueError("the record ends inside of its header")


def _message_at(file: FileDescriptor, place: tuple[int, ...]) -> Descriptor:
    names = list(file.message_types_by_name.values())
    found: Descriptor = names[place[0]]
    for index in place[1:]:
        found = found.nested_types[index]
    return found


def _plain(message: Message) -> object:
    descriptor = message.DESCRIPTOR
    if descriptor.file.name.startswith(_WELL_KNOWN):
        return json_format.MessageToDict(message)
    if descriptor.full_name == "confluent.type.Decimal":
        decimal: Any = message
        return decimal_text(decimal.value, decimal.scale)
    return {
        field.name: _converted(getattr(message, field.name), _names_of(field))
        for field in cast(Sequence[FieldDescriptor], descriptor.fields)
        if not field.has_presence or message.HasField(field.name)
    }


def _names_of(field: FieldDescriptor) -> Names | None:
    """Returns the enum values, by number, of a Protobuf field that is an enum or a map of enums.

    Returns None for any other field.
    """
    entry = field.message_type
    if entry is not None and entry.GetOptions().map_entry:
        return _names_of(entry.fields_by_name["value"])
    return None if field.enum_type is None else field.enum_type.values_by_number


def _converted(value: object, names: Names | None) -> object:
    if isinstance(value, Message):
        return _plain(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, float):
        return with_floats_named(value)
    if isinstance(value, Mapping):
        return {_key(key): _converted(inner, names) for key, inner in value.items()}
    if isinstance(value, Sequence) and not isinstance(value, str):
        return [_converted(inner, names) for inner in value]
    if names is not None and isinstance(value, int) and value in names:
        return names[value].name
    return value


def _key(key: object) -> str:
    return str(key).lower() if isinstance(key, bool) else str(key)
