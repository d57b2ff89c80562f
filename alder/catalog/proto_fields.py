"""Converts between a dataclass and the protobuf message that has the same field names.

Fields that need no conversion are copied. The caller passes the values of the other fields, such as
nested messages and enums, as keyword arguments.
"""

from typing import Any, TypeVar

from google.protobuf.message import Message

T = TypeVar("T")
M = TypeVar("M", bound=Message)


def from_message(kind: type[T], message: Message, /, **converted: object) -> T:
    """Creates an instance of the dataclass ``kind`` from the same-named fields of a message.

    ``converted`` gives the values of fields that can't simply be copied. It must include all
    repeated fields.
    """
    return kind(**_copied(kind, message, converted), **converted)


def to_message(kind: type[M], value: object, /, **converted: object) -> M:
    """Makes a message of the type ``kind`` from an instance of a dataclass."""
    return kind(**_copied(type(value), value, converted), **converted)


def _copied(dataclass: Any, source: object, converted: dict[str, object]) -> dict[str, Any]:
    names = dataclass.__dataclass_fields__
    return {name: getattr(source, name) for name in names if name not in converted}
