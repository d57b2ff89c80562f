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
import pyarrow.compute as pc

from leaf.format.document_templates import Slot, Style

PYTHON_ROWS_MAX: Final = 128
_TO_STRING: Final = pc.CastOptions(pa.string())
_STRING: Final = pa.string()
_INT: Final = pa.int64()
_FLOAT: Final = pa.float64()
_BOOL: Final = pa.bool_()
_NEEDS_ESCAPE: Final = re.compile(rb'["\\\x00-\x1f]')
_FLOAT_MIN: Final = 1e-4
_FLOAT_MAX: Final = 1e9
"""Between these, neither Python nor Arrow writes an exponent."""
_BOOLEANS: Final = {"0": b"false", "1": b"true"}
_LISTS: Final = {
    Style.STRINGS: (b'["%b"]', b'","', Style.PLAIN),
    Style.SPACED_STRINGS: (b'["%b"]', b'", "', Style.PLAIN),
    Style.NUMBERS: (b"[%b]", b",", Style.NUMBER),
    Style.SPACED_NUMBERS: (b"[%b]", b", ", Style.NUMBER),
}
"""For each style of lists: its brackets, its separator and the style of its elements."""


def slot_texts(slot: Slot, values: pa.Array) -> pa.Array:
    """Like :meth:`Slot.texts`, but faster for few values. There must be at least one."""
    style, kind = slot.style, values.type
    if kind == _STRING:
        is_plain = style is Style.ESCAPED and not _NEEDS_ESCAPE.search(text_bytes(values))
        return values if is_plain else slot.texts(values)
    if style is Style.NUMBER:
        return pc.call_function("cast", [values], _TO_STRING)
    is_few = len(values) <= PYTHON_ROWS_MAX and not values.offset
    texts = common_texts(style, values) if is_few else None
    return slot.texts(values) if texts is None else strings_from(texts, values.buffers()[0])


def text_bytes(texts: pa.Array) -> bytes:
    """The bytes of at least one string, one after the other."""
    _, offsets, data = texts.buffers()
    ends = memoryview(offsets)[4 * texts.offset : 4 * (texts.offset + len(texts) + 1)].cast("i")
    return bytes(memoryview(data or b"")[ends[0] : ends[-1]])


def common_texts(style: Style, values: pa.Array) -> list[bytes] | None:
    """The texts of values, which are undefined for nulls; None if Arrow must write them."""
    kind = values.type
    if not len(values):
        return []
    if kind == _STRING and style in (Style.PLAIN, Style.TEXT, Style.ESCAPED):
        texts = string_bytes(values)
        return None if style is Style.ESCAPED and _NEEDS_ESCAPE.search(b"".join(texts)) else texts
    if style is Style.NUMBER and kind == _INT:
        return [b"%d" % one for one in _numbers(values, "q", len(values))]
    if style is Style.NUMBER and kind == _BOOL:
        return [*map(_BOOLEANS.__getitem__, _bits(values))]
    if style is Style.FLOAT and kind == _FLOAT:
        floats = _numbers(values, "d", len(values))
        texts = [b"%r" % one for one in floats if _FLOAT_MIN <= abs(one) < _FLOAT_MAX or not one]
        return texts if len(texts) == len(floats) else None
    return _list_texts(style, values) if style in _LISTS and type(kind) is pa.ListType else None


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


def _list_texts(style: Style, lists: pa.Array) -> list[bytes] | None:
    (brackets, separator, inner), offsets = _LISTS[style], _numbers(lists, "i", len(lists) + 1)
    elements = lists.values
    # The elements of a slice are those of the whole array, which may be large.
    if elements.null_count or len(elements) != offsets[-1] - offsets[0]:
        return None
    if (texts := common_texts(inner, elements)) is None:
        return None
    return [
        brackets % separator.join(texts[begin:end]) if begin < end else b"[]"
        for begin, end in pairwise(offsets)
    ]


def _numbers(values: pa.Array, letter: Any, count: int) -> list[Any]:
    """The first entries of an array's buffer of values or offsets."""
    size = 4 if letter == "i" else 8
    own = memoryview(values.buffers()[1])[size * values.offset : size * (values.offset + count)]
    return own.cast(letter).tolist()


def _bits(values: pa.Array) -> str:
    """A "0" or "1" for each boolean."""
    first, count = values.offset, len(values)
    data = memoryview(values.buffers()[1])[first // 8 : (first + count + 7) // 8]
    bits = int.from_bytes(data, "little") >> first % 8
    return f"{bits:0{count}b}"[::-1][:count]
