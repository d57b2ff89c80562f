"""Writes the values of a few rows as JSON.

A call to an Arrow kernel costs as much as formatting dozens of values in Python. So types that
would need several calls are read straight from their buffers.
"""

import re
from array import array
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import Any, Final

import pyarrow as pa

_STRING: Final = pa.string()
_INT: Final = pa.int64()
_NEEDS_ESCAPE: Final = re.compile(rb'["\\\x00-\x1f]')
_FLOAT_MIN: Final = 1e-4
_FLOAT_MAX: Final = 1e9
"""Between these, neither Python nor Arrow writes an exponent."""


def common_texts(values: pa.Array) -> list[bytes] | None:
    """Scalars without nulls as JSON, but strings without quotes; None if Arrow must write them."""
    if not len(values):
        return []
    if values.type == _STRING:
        texts = string_bytes(values)
        return None if _NEEDS_ESCAPE.search(b"".join(texts)) else texts
    if values.type == _INT:
        return [b"%d" % one for one in _numbers(values, "q", len(values))]
    floats = _numbers(values, "d", len(values))
    texts = [b"%r" % one for one in floats if _FLOAT_MIN <= abs(one) < _FLOAT_MAX or not one]
    return texts if len(texts) == len(floats) else None


def string_bytes(texts: pa.Array) -> list[bytes]:
    """The bytes of each of at least one string, several times as fast as ``to_pylist``."""
    offsets = _numbers(texts, "i", len(texts) + 1)
    first = offsets[0]
    data = bytes(memoryview(texts.buffers()[2] or b"")[first : offsets[-1]])
    return [data[begin - first : end - first] for begin, end in pairwise(offsets)]


def strings_from(texts: Sequence[bytes], valid: pa.Buffer | None) -> pa.Array:
    """An array of strings, with a bitmap of those that are not null."""
    offsets = array("i", accumulate(map(len, texts), initial=0))
    buffers = [valid, pa.py_buffer(offsets), pa.py_buffer(b"".join(texts))]
    return pa.Array.from_buffers(_STRING, len(texts), buffers)


def _numbers(values: pa.Array, letter: Any, count: int) -> list[Any]:
    """The first entries of an array's buffer of values or offsets."""
    size = 4 if letter == "i" else 8
    own = memoryview(values.buffers()[1])[size * values.offset : size * (values.offset + count)]
    return own.cast(letter).tolist()
