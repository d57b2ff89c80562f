"""Converts OTLP's lists of keys and values to plain JSON objects."""

import base64
from collections.abc import Callable, Sequence
from functools import lru_cache
from operator import itemgetter
from typing import Any, Final

import orjson
from google.protobuf import message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Message
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue

LEVELS_MAX: Final = 16
"""A key is split into at most this many levels."""
_CACHED_MAX: Final = 4_096


def plain(value: AnyValue) -> Any:
    """The JSON value. The keys of a map stay as they are, because they are the user's data."""
    if text := value.string_value:
        return text
    kind = value.WhichOneof("value")
    if kind == "array_value":
        return [plain(one) for one in value.array_value.values]
    if kind == "kvlist_value":
        return {one.key: plain(one.value) for one in value.kvlist_value.values}
    if kind == "bytes_value":
        return base64.b64encode(value.bytes_value).decode()
    return getattr(value, kind) if kind else None


def parser(message: type[Message]) -> Callable[[bytes], Any]:
    """Parses like ``message``, but leaves each attribute as bytes for :class:`Attributes`."""
    files: dict[str, FileDescriptorProto] = {}
    waiting: list[Any] = [message.DESCRIPTOR.file]
    for file in waiting:
        waiting += file.dependencies
        files[file.name] = FileDescriptorProto.FromString(file.serialized_pb)
    outer = [one for file in files.values() for one in file.message_type]
    for kind in (*outer, *(inner for one in outer for inner in one.nested_type)):
        for field in (one for one in kind.field if one.name == "attributes"):
            field.type = field.TYPE_BYTES
            field.ClearField("type_name")
    return message_factory.GetMessages(list(files.values()))[
        message.DESCRIPTOR.full_name
    ].FromString


class Attributes:
    """Nests attributes at the dots of their keys, so that SQL can say ``attributes.url.path``.

    The records of a request repeat most attributes and lists of keys, so each is converted once.
    """

    def __init__(self) -> None:
        self._pair = lru_cache(_CACHED_MAX)(_pair)
        self._layout = lru_cache(_CACHED_MAX)(_layout)

    def __call__(self, attributes: Sequence[bytes]) -> orjson.Fragment | None:
        # Protobuf's lists are sliced faster than they are iterated.
        if not (flat := dict(map(self._pair, attributes[:]))):
            return None
        template, in_order = self._layout(tuple(flat))
        return orjson.Fragment(template % in_order(flat))


def json_text(value: object) -> bytes:
    """Copies the text, because orjson's own keeps a buffer of at least 4 KiB."""
    return b"%b" % orjson.dumps(value)


def _pair(data: bytes) -> tuple[str, bytes]:
    pair = KeyValue.FromString(data)
    value = pair.value
    return pair.key, json_text(value.string_value or value.int_value or plain(value))


def _layout(keys: tuple[str, ...]) -> tuple[bytes, Callable[[dict[str, bytes]], Any]]:
    """A format string for the nested object, and a function that lists the values for it."""
    root: dict[str, Any] = {}
    others = set(keys)
    for number, key in enumerate(keys):
        parents, name = _path(key, others)
        inner = root
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[name] = orjson.Fragment(b"\0%d\0" % number)  # JSON escapes a NUL in a key.
    parts = orjson.dumps(root).replace(b"%", b"%%").split(b"\0")
    return b"%b".join(parts[::2]), itemgetter(*(keys[int(one)] for one in parts[1::2]))


def _path(key: str, others: set[str]) -> tuple[list[str], str]:
    """Splitting stops where another attribute has its value: ``a.b`` stays whole beside ``a``."""
    parts = key.split(".", LEVELS_MAX - 1)
    depth = next(n for n in range(len(parts)) if ".".join(parts[: n + 1]) in others)
    return parts[:depth], ".".join(parts[depth:])
