"""Splits the named groups of a pattern off the start of many strings."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask, RowIndices

_SHAPE: Final = bytes.maketrans(b"0123456789", b"1" * 10)


def split_header(texts: pa.Array, pattern: str) -> tuple[Mask, dict[str, pa.Array], pa.Array]:
    """Which strings begin with a match, and for those the named groups and the rest.

    Groups of one name are joined by spaces. The pattern must begin with ``^``, match no empty
    string, and accept a 1 wherever it accepts a digit.

    RE2 finds the end of a match ten times as fast as its groups. So the groups are located only
    once for each *shape*, which is a matched text with a 1 for every digit.
    """
    rests = pc.replace_substring_regex(texts, pattern, "")
    sizes = sizes_of(texts) - sizes_of(rests)
    is_found = sizes > 0
    if not is_found.all():
        texts, rests, sizes = texts.filter(is_found), rests.filter(is_found), sizes[is_found]
    headers = _substrings(texts, np.zeros_like(sizes), sizes)
    _, offsets, data = headers.buffers()
    shaped = pa.py_buffer(bytes(data or b"").translate(_SHAPE))
    shapes = pa.StringArray.from_buffers(len(headers), offsets, shaped).dictionary_encode()
    spans = pc.extract_regex_span(shapes.dictionary, f"(?:{pattern})$")
    indices = np.asarray(shapes.indices)
    fields = dict.fromkeys(spans.type.names, pa.repeat("", len(headers)))
    for name, span in zip(spans.type.names, spans.flatten(), strict=True):
        if span.null_count < len(span):
            begins, lengths = np.asarray(span.fill_null([0, 0]).flatten()).reshape(-1, 2).T
            found = _substrings(headers, begins[indices], lengths[indices])
            fields[name] = _spaced(fields[name], found)
    return is_found, fields, rests


def sizes_of(texts: pa.Array) -> RowIndices:
    """The size of each string in bytes."""
    return np.asarray(pc.binary_length(texts))


def _substrings(texts: pa.Array, begins: RowIndices, sizes: RowIndices) -> pa.Array:
    _, offsets, data = texts.buffers()
    edges = np.zeros(2 * len(texts) + 1, np.int32)
    edges[1::2] = np.frombuffer(offsets, np.int32, len(texts), 4 * texts.offset) + begins
    edges[2::2] = edges[1::2] + sizes
    pieces = pa.StringArray.from_buffers(2 * len(texts), pa.py_buffer(edges), data)
    return pieces.take(np.arange(1, len(pieces), 2))


def _spaced(left: pa.Array, right: pa.Array) -> pa.Array:
    has_left, has_right = sizes_of(left) > 0, sizes_of(right) > 0
    if not (has_left.any() and has_right.any()):
        return left if has_left.any() else right
    return pc.binary_join_element_wise(left, right, pc.if_else(has_left & has_right, " ", ""))
