"""Converts OTLP's lists of keys and values to plain JSON objects."""

import base64
from collections.abc import Sequence
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue

LEVELS_MAX: Final = 16
"""A key is split into at most this many levels."""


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


class Attributes:
    """Nests attributes at the dots of their keys, so that SQL can say ``attributes.url.path``.

    The records of a request have few distinct lists of keys, so each list is analyzed once.
    """

    def __init__(self) -> None:
        self._paths: dict[tuple[str, ...], list[tuple[list[str], str]]] = {}

    def __call__(self, pairs: Sequence[KeyValue]) -> dict[str, Any]:
        # This is the hottest loop. Protobuf's lists are sliced faster than they are iterated.
        flat = {
            one.key: (sent := one.value).string_value or sent.int_value or plain(sent)
            for one in pairs[:]
        }
        keys = tuple(flat)
        if (paths := self._paths.get(keys)) is None:
            paths = self._paths[keys] = [_path(key, flat) for key in keys]
        root: dict[str, Any] = {}
        for (parents, name), value in zip(paths, flat.values(), strict=True):
            inner = root
            for parent in parents:
                inner = inner.setdefault(parent, {})
            inner[name] = value
        return root


def _path(key: str, others: dict[str, Any]) -> tuple[list[str], str]:
    """Splitting stops where another attribute has its value: ``a.b`` stays whole beside ``a``."""
    parts = key.split(".", LEVELS_MAX - 1)
    depth = next(n for n in range(len(parts)) if ".".join(parts[: n + 1]) in others)
    return parts[:depth], ".".join(parts[depth:])
