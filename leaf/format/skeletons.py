"""Skeletons: the JSON of lists, without the values that stored member columns have.

Each string and number of a stored column is replaced by a placeholder of four bytes: the byte 1,
which JSON never contains, and a hash of the column's name. So skeletons mean the same in every
segment. The placeholders of a column stand for its non-null values, in order. A value that would be
written differently, such as 1.50, stays in the text, after a placeholder that skips one value.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain, repeat
from operator import itemgetter
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray
from zlib_ng.zlib_ng import crc32

from alder_common.arrays.buffers import numbers_of, string_parts
from alder_common.arrays.json_tokens import (
    Bytes,
    Mask,
    Numbers,
    escaped,
    padded,
    slices,
    stable_order,
    text_parts,
)
from leaf.format.shredding import Found
from leaf.format.value_texts import common_texts, string_bytes, strings_from

_MARK: Final = 1
_WIDTH: Final = 4
_SKIP: Final = 0x20 << 24
_LITERAL_MARK: Final = 0x10101000 | _MARK
"""The placeholder for the byte 1 itself, so that any text is restored."""
_PLACEHOLDER: Final = re.compile(rb"(\x01...)", re.DOTALL)
_SKIPPING: Final = re.compile(rb"\x01..[\x60-\x7f]", re.DOTALL)
_FILLED: Final = re.compile(rb"\x01..[^\x60-\x7f]", re.DOTALL)
_LITERAL_BYTES: Final = _LITERAL_MARK.to_bytes(_WIDTH, "little")
_DIVIDER: Final = b"\xff"
_NOTHING: Final = itemgetter(slice(0))
_FEW_VALUES_MAX: Final = 1 << 10
"""Up to this many values are filled in faster by Python than by Arrow."""
_MISMATCH: Final = "its placeholders do not match its member columns"


class Cuts(NamedTuple):
    """The bytes that a column's placeholders replace, and which values they reproduce."""

    begins: NDArray[np.int32]
    ends: NDArray[np.int32]
    exact: Mask

    def skipping(self) -> Cuts:
        """Cuts that leave all values in the text."""
        return Cuts(self.begins, self.begins, np.zeros_like(self.exact))


@lru_cache(1 << 12)
def placeholder(name: str) -> int | None:
    """The placeholder of a member column, as a little-endian number; None if it has none."""
    if not name.startswith(("string:", "int:", "float:")):
        return None
    return crc32(name.encode()) & 0x1F3F3F00 | 0x40404000 | _MARK


def cuts_of(texts: pa.Array, columns: Mapping[str, Found]) -> dict[str, Cuts]:
    """Compares the columns that have a placeholder with the texts that they came from."""
    bounds, data = text_parts(texts)
    own = data[bounds[0] :]
    return {name: _cuts(own, found) for name, found in columns.items() if placeholder(name)}


def _cuts(data: Bytes, found: Found) -> Cuts:
    values, (_, begins, ends, _) = found
    if values.type == pa.int64():
        first_digits = data.take(begins + (numbers_of(values) < 0))
        exact = (first_digits > ord("0")) | (ends - begins == 1)
    elif (text := _written(values)) is values:
        exact = np.diff(string_parts(values)[0]) == ends - begins
    else:
        exact = np.asarray(pc.equal(text, slices(data, begins, ends)))
    ends = ends if exact.all() else np.where(exact, ends, begins)
    return Cuts(begins.astype(np.int32), ends.astype(np.int32), exact)


def skeletons(texts: pa.Array, cuts: Mapping[str, Cuts]) -> pa.Array:
    """Replaces the values of some columns by placeholders."""
    bounds, data = padded(texts)
    marks = np.flatnonzero(data == _MARK).astype(np.int32)
    begins = np.concatenate([*(one.begins for one in cuts.values()), marks])
    ends = np.concatenate([*(one.ends for one in cuts.values()), marks + 1])
    own = [~one.exact * np.int32(_SKIP) | (placeholder(name) or 0) for name, one in cuts.items()]
    words = np.concatenate([*own, np.full_like(marks, _LITERAL_MARK)])
    order = begins.argsort(kind="stable")
    begins, starts = begins.take(order), np.append(0, ends.take(order))
    # Each stretch of kept text is copied with four more bytes, which are then overwritten.
    offsets, kept = string_parts(slices(data, starts, np.append(begins, bounds[-1]) + _WIDTH))
    kept = np.require(kept, requirements="W")
    _words(kept)[offsets[1:-1] - _WIDTH] = words.take(order)
    stretch = begins.searchsorted(bounds.astype(np.int32))
    return _like(texts, offsets[stretch] + bounds - starts[stretch], kept)


def restored(texts: pa.Array, columns: Mapping[str, pa.Array]) -> pa.Array:
    """Fills skeletons with the non-null values of their rows. Raises ValueError if they differ.

    A column may be a dictionary array.
    """
    bounds, data = padded(texts)
    marks = np.flatnonzero(data == _MARK)
    words = _words(data)[marks]
    if len(marks) and np.diff(marks, append=bounds[-1]).min() < _WIDTH:
        raise ValueError(_MISMATCH)
    known = pa.array([*map(placeholder, columns), _LITERAL_MARK], pa.int32())
    numbers = pc.index_in(pa.array(words & ~_SKIP), known)
    counts = np.bincount(numbers.drop_null(), minlength=len(known))
    if numbers.null_count or counts[:-1].tolist() != list(map(len, columns.values())):
        raise ValueError(_MISMATCH)
    # One array has all strings to choose from: the stretches of kept text, and then the values.
    edges = np.empty(2 * len(marks) + 2, np.int32)
    edges[0], edges[1:-1:2], edges[2:-1:2], edges[-1] = 0, marks, marks + _WIDTH, bounds[-1]
    pool = [pa.StringArray.from_buffers(len(edges) - 1, pa.py_buffer(edges), pa.py_buffer(data))]
    picks: list[NDArray[np.int32]] = []
    size = len(pool[0])
    for values in (*columns.values(), pa.repeat(chr(_MARK), counts[-1])):
        is_coded = pa.types.is_dictionary(values.type)
        codes = numbers_of(values.indices) if is_coded else np.arange(len(values))
        terms = values.dictionary if is_coded else values
        pool.append(_written(terms) if len(picks) < len(columns) else terms)
        picks.append(codes.astype(np.int32) + size)
        size += len(terms)
    chosen = np.arange(len(pool[0]), dtype=np.int32)
    chosen[1::2][stable_order(numbers_of(numbers))] = np.concatenate(picks)
    chosen[1::2][words & _SKIP != 0] = size
    offsets, filled = string_parts(pa.concat_arrays([*pool, pa.array([""])]).take(chosen))
    stretch = 2 * marks.searchsorted(bounds)
    return _like(texts, offsets[stretch] + bounds - edges[stretch], filled)


def restored_rows(texts: pa.Array, columns: Mapping[str, pa.Array]) -> pa.Array:
    """Like :func:`restored`, but faster for few rows, and for plain columns that may have nulls.

    ``texts`` must not be a slice of an array.
    """
    present = {name: one.drop_null() if one.null_count else one for name, one in columns.items()}
    if len({*map(placeholder, columns)}) < len(columns):
        raise ValueError("member columns of different segments have the same placeholder")
    if sum(map(len, present.values())) > _FEW_VALUES_MAX:
        return restored(texts, present)
    written = {name: _written_bytes(one) for name, one in present.items()}
    return strings_from(_filled(string_bytes(texts), written), texts.buffers()[0])


def restored_without_columns(texts: pa.Array) -> pa.Array | None:
    """The JSON of skeletons that have kept all their values; None if some need the columns."""
    own = string_bytes(texts)
    if any(map(_FILLED.search, own)):
        return None
    return strings_from([_SKIPPING.sub(b"", one) for one in own], texts.buffers()[0])


def _filled(texts: Sequence[bytes], written: Mapping[str, Sequence[bytes]]) -> list[bytes]:
    """Replaces placeholders by the JSON of each column's values. No Python code runs per value."""
    following: dict[bytes, Iterator[bytes]] = {_LITERAL_BYTES: repeat(bytes([_MARK]))}
    unused = [*map(iter, written.values())]
    for name, own in zip(written, unused, strict=True):
        word = placeholder(name) or 0
        following[word.to_bytes(_WIDTH, "little")] = own
        following[(word | _SKIP).to_bytes(_WIDTH, "little")] = map(_NOTHING, own)
    # UTF-8 never contains the divider.
    parts = _PLACEHOLDER.split(_DIVIDER.join(texts))
    try:
        parts[1::2] = map(next, map(following.__getitem__, parts[1::2]))
    except KeyError, ValueError:
        raise ValueError(_MISMATCH) from None
    filled = b"".join(parts).split(_DIVIDER) if texts else []
    if len(filled) != len(texts) or next(chain(*unused), None) is not None:
        raise ValueError(_MISMATCH)
    return filled


def _written_bytes(values: pa.Array) -> Sequence[bytes]:
    texts = common_texts(values)
    return string_bytes(_written(values)) if texts is None else texts


def _written(values: pa.Array) -> pa.Array:
    """Scalars as JSON, but strings without quotes. Plain strings are returned as they are."""
    if values.type == pa.string():
        return escaped(values)
    if values.type != pa.float64():
        return values.cast(pa.string())
    distinct = values.view(pa.int64()).dictionary_encode()
    texts = distinct.dictionary.view(pa.float64()).cast(pa.string())
    is_whole = pc.ascii_is_decimal(pc.ascii_ltrim(texts, "-"))
    if is_whole.true_count:
        texts = pc.if_else(is_whole, pc.binary_join_element_wise(texts, ".0", ""), texts)
    return texts.take(distinct.indices)


def _words(data: Bytes) -> NDArray[np.int32]:
    """A view of the four bytes at each position."""
    return np.ndarray(len(data) - _WIDTH + 1, "<i4", data, strides=(1,))


def _like(texts: pa.Array, offsets: Numbers, data: Bytes) -> pa.Array:
    """A string array with the same nulls as ``texts``."""
    valid = pa.concat_arrays([texts.is_valid()]).buffers()[1] if texts.null_count else None
    buffers = [valid, pa.py_buffer(offsets.astype(np.int32)), pa.py_buffer(data)]
    return pa.Array.from_buffers(pa.string(), len(texts), buffers)
