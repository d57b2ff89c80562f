"""Converts OTLP's lists of keys and values to plain JSON objects."""

import base64
import math
import secrets
from collections.abc import Sequence
from operator import attrgetter
from typing import Any, Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray
from opentelemetry.proto.common.v1.common_pb2 import AnyValue

from alder.arrow_take import take_rows
from alder_server.gateways.intake.checks import Object
from alder_server.gateways.otlp.encoding import MALFORMED, Encoding

LEVELS_MAX: Final = 16
"""A key is split into at most this many levels."""
_DEPTH_MAX: Final = 64
"""With the levels of its key, a value of this depth is within the limit for documents."""
_PENDING_MAX: Final = 1 << 16
_MALFORMED: Final = object()
_SEPARATOR: Final = orjson.Fragment(b"\0")
"""JSON escapes every NUL of its own."""
_LAYOUT: Final = pa.list_(
    pa.struct([("before", pa.binary()), ("index", pa.int32()), ("after", pa.binary())])
)


def plain(value: AnyValue, depth: int = 0) -> Any:
    """The JSON value. The keys of a map stay as they are, because they are the user's data."""
    if text := value.string_value:
        return text
    if depth > _DEPTH_MAX:
        raise ValueError(f"a value is nested deeper than {_DEPTH_MAX} levels")
    kind = value.WhichOneof("value")
    if kind == "array_value":
        return [plain(one, depth + 1) for one in value.array_value.values]
    if kind == "kvlist_value":
        return {one.key: plain(one.value, depth + 1) for one in value.kvlist_value.values}
    if kind == "bytes_value":
        return base64.b64encode(value.bytes_value).decode()
    if kind == "double_value" and math.isinf(number := value.double_value):
        return orjson.Fragment(
            "Infinity" if number > 0 else "-Infinity"
        )  # orjson would write null.
    return getattr(value, kind) if kind else None


class Attributes:
    """Nests attributes at the dots of their keys, so that SQL can say ``attributes.url.path``.

    It converts those of many records at once. Records repeat most attributes and lists of keys, so
    only the distinct ones are handled in Python.
    """

    def __init__(self, encoding: Encoding) -> None:
        self._encoding = encoding
        self._owners: list[Object] = []
        self._pending: list[bytes] = []
        self._bounds = [0]

    def add(self, owner: Object, attributes: Sequence[bytes]) -> Object:
        """Returns ``owner``, which gets its member ``attributes`` from :meth:`convert`."""
        if attributes:
            self._owners.append(owner)
            # Protobuf's lists are sliced faster than they are iterated.
            self._pending += attributes[:]
            self._bounds.append(count := len(self._pending))
            if count > _PENDING_MAX:
                self.convert()
        return owner

    def convert(self) -> None:
        """If an attribute is malformed, :func:`json_text` will refuse its owner."""
        if self._owners:
            bounds = np.array(self._bounds, np.int32)
            texts = _objects(self._encoding, self._pending, bounds).to_pylist()
            for owner, text in zip(self._owners, texts, strict=True):
                owner["attributes"] = orjson.Fragment(text) if text else _MALFORMED
        self._owners, self._pending, self._bounds = [], [], [0]


def json_text(value: object) -> bytes:
    """Copies the text, because orjson's own keeps a buffer of at least 4 KiB."""
    try:
        return b"%b" % orjson.dumps(value)
    except orjson.JSONEncodeError:
        raise ValueError("a value is malformed or nested too deeply") from None


def _objects(encoding: Encoding, serialized: list[bytes], bounds: NDArray[np.int32]) -> pa.Array:
    """The JSON object for each range of attributes, or null if one of them is malformed."""
    pairs = encoding.array(serialized).dictionary_encode()
    keys, values = _pairs(encoding, pairs.dictionary.to_pylist())
    row_keys = pa.array(keys, pa.string()).dictionary_encode().take(pairs.indices)
    # Arrow can't find distinct lists, so each list of 32-bit key numbers is viewed as bytes.
    buffers = [None, pa.py_buffer(bounds * 4), row_keys.indices.buffers()[1]]
    encoded = pa.Array.from_buffers(pa.binary(), len(bounds) - 1, buffers).dictionary_encode()
    names = row_keys.dictionary.to_pylist()
    layouts = [
        _layout([names[key] for key in memoryview(one).cast("i")])
        for one in encoded.dictionary.to_pylist()
    ]
    members = take_rows(pa.array(layouts, _LAYOUT), encoded.indices)
    before, places, after = members.values.flatten()
    sent = places.to_numpy() + bounds[members.value_parent_indices().to_numpy()]
    texts = take_rows(pa.array(values, pa.binary()), pairs.indices.take(sent))
    texts = pc.binary_join_element_wise(before, texts, after, b"")
    return pc.binary_join(pa.ListArray.from_arrays(members.offsets, texts), b"")


def _pairs(encoding: Encoding, serialized: list[bytes]) -> tuple[list[str], Sequence[bytes | None]]:
    """The key and the JSON value of each attribute. A malformed one has no value."""
    try:
        pairs = encoding.pairs(serialized)
        found = map(attrgetter("value"), pairs)
        plain_values = [one.string_value or one.int_value or plain(one) for one in found]
    except MALFORMED:
        if len(serialized) == 1:
            return [secrets.token_hex()], [None]  # No later attribute replaces it.
        singles = [_pairs(encoding, [one]) for one in serialized]
        return [keys[0] for keys, _ in singles], [values[0] for _, values in singles]
    separated: list[object] = [_SEPARATOR] * (2 * len(pairs) - 1)
    separated[::2] = plain_values
    return [one.key for one in pairs], orjson.dumps(separated)[1:-1].split(b",\0,")


def _layout(keys: list[str]) -> list[tuple[bytes, int, bytes]]:
    """For each value of the nested object: the text before it, its index, and the text after it."""
    root: Object = {}
    others = set(keys)
    for number, key in enumerate(keys):
        parents, name = _path(key, others)
        inner = root
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[name] = orjson.Fragment(b"\0%d\0" % number)
    *parts, end = orjson.dumps(root).split(b"\0")
    after = [b""] * (len(parts) // 2 - 1) + [end]
    return list(zip(parts[::2], map(int, parts[1::2]), after, strict=True))


def _path(key: str, others: set[str]) -> tuple[list[str], str]:
    """Splitting stops where another attribute has its value: ``a.b`` stays whole beside ``a``."""
    parts = key.split(".", LEVELS_MAX - 1)
    depth = next(n for n in range(len(parts)) if ".".join(parts[: n + 1]) in others)
    return parts[:depth], ".".join(parts[depth:])
