"""Finds the values inside many JSON texts at once, with numpy.

A token is a bracket, a comma or a colon outside of strings. Sorted by depth, the brackets and
commas of each list or object are neighbours, so its entries are found without visiting others.

The JSON must have been validated. Other text gives arbitrary values, but never an error.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of, string_parts, validity

Numbers = NDArray[np.int64]
Bytes = NDArray[np.uint8]
Mask = NDArray[np.bool_]
_SPACE: Final = ord(" ")
_SHORT_ESCAPES: Final = {one: orjson.dumps(one)[1:-1].decode() for one in '"\\\b\f\n\r\t'}
_WORD_BITS: Final = 64
_PADDING: Final = 8


class Values(NamedTuple):
    """JSON values in the order of the text: the row, the bytes and the first token of each."""

    rows: Numbers
    begins: Numbers
    ends: Numbers
    tokens: Numbers

    def at(self, places: Numbers) -> Values:
        """The values with these indexes."""
        return Values(*(one.take(places) for one in self))

    def where(self, mask: Mask) -> Values:
        """The values that the mask marks."""
        return self if mask.all() else self.at(np.flatnonzero(mask))


class Tokens:
    """The tokens of a column of JSON texts."""

    def __init__(self, texts: pa.Array) -> None:
        self.bounds, self.data = padded(texts)
        self._find(self.data)
        if (unbalanced := self._unbalanced()) is not None:
            self._find(self._without(unbalanced))
        marks = np.flatnonzero(self._kinds != ord(":"))
        steps = self._steps.take(marks)
        depths = np.cumsum(steps, dtype=np.int32) + (steps < 0)
        order = stable_order(depths)
        self._sorted = marks.take(order)
        self._sorted_positions = self._positions.take(self._sorted)
        steps = steps.take(order)
        self._opens, self._closes = np.flatnonzero(steps > 0), np.flatnonzero(steps < 0)
        self._containers = np.full(len(self._kinds) + 2, -1, np.int32)
        self._containers[self._sorted.take(self._opens)] = np.arange(len(self._opens))

    def roots(self) -> Values:
        """The values that are whole texts."""
        begins, ends = self._trimmed(self.bounds[:-1], self.bounds[1:])
        tokens = self._positions.searchsorted(begins)
        return Values(np.arange(len(begins)), begins, ends, tokens).where(begins < ends)

    def containers(self, values: Values, bracket: str) -> Values:
        """The lists or the objects among the values."""
        found = values.where(self.data.take(values.begins) == ord(bracket))
        return found.where(self._containers.take(found.tokens) >= 0)

    def elements(self, lists: Values) -> tuple[Numbers, Values]:
        """The lengths of lists, and their elements, whose rows are numbered from 0."""
        lengths, entries = self._entries(lists)
        positions = self._sorted_positions
        begins, ends = self._trimmed(positions.take(entries) + 1, positions[1:].take(entries))
        return lengths, Values(np.arange(len(begins)), begins, ends, self._sorted.take(entries) + 1)

    def members(self, objects: Values) -> ObjectMembers:
        """The members of objects. Each has the row of its object."""
        counts, entries = self._entries(objects)
        colons = self._sorted.take(entries) + 1
        middles, positions = self._positions.take(colons), self._sorted_positions
        keys = slices(self.data, positions.take(entries) + 1, middles).dictionary_encode()
        ends = positions[1:].take(entries)
        begins, ends = self._trimmed(np.minimum(middles + 1, ends), ends)
        owners = np.repeat(np.arange(len(counts)), counts)
        return ObjectMembers(keys, Values(owners, begins, ends, colons + 1), objects.rows, counts)

    def _entries(self, containers: Values) -> tuple[Numbers, Numbers]:
        """How many entries each container has, and the sorted token before each entry."""
        numbers = self._containers.take(containers.tokens)
        opens = self._opens.take(numbers)
        counts = self._closes.take(numbers) - opens
        single = np.flatnonzero(counts == 1)
        begins, ends = self._trimmed(containers.begins[single] + 1, containers.ends[single] - 1)
        counts[single[begins == ends]] = 0
        return counts, ranges(opens, counts)

    def _find(self, data: Bytes) -> None:
        self._quoted = _quoted(_quotes(data))
        folded = data | 0x20
        found = folded == ord("{")
        found |= folded == ord("}")
        found |= data == ord(",")
        found |= data == ord(":")
        outside = ~self._quoted
        self._has_spaces = bool((_bits(data <= _SPACE) & outside).any())
        bits = np.unpackbits(_bits(found) & outside, bitorder="little")
        self._positions = np.flatnonzero(bits.view(np.bool_))
        self._kinds = data.take(self._positions)
        folded = self._kinds | 0x20
        self._steps = (folded == ord("{")).view(np.int8) - (folded == ord("}")).view(np.int8)

    def _unbalanced(self) -> Mask | None:
        """The rows whose quotes or brackets would disturb other rows; None if there are none."""
        odd = np.zeros(len(self.bounds) - 1, np.bool_)
        last = self.bounds[1:] - 1
        is_open = self._quoted[last >> 3] >> (last & 7) & 1
        if is_open.any() or (self.data[last] == ord("\\")).any():
            odd = self.data[last] == ord("\\")
            quotes = np.flatnonzero(_quotes(self._without(odd)))
            odd |= np.diff(quotes.searchsorted(self.bounds)) % 2 == 1
            self._find(self._without(odd))
        brackets = np.flatnonzero(self._steps != 0)
        depths = offsets_of(self._steps.take(brackets))
        bounds = self._positions.take(brackets).searchsorted(self.bounds)
        if depths.min() == 0 and not depths[bounds].any():
            return None
        odd |= np.diff(depths[bounds]) != 0
        odd |= np.minimum.reduceat(depths, bounds[:-1]) < depths[bounds[:-1]]
        return odd

    def _without(self, rows: Mask) -> Bytes:
        """Overwrites rows with a scalar."""
        self.data[ranges(self.bounds[:-1][rows], np.diff(self.bounds)[rows])] = ord("n")
        return self.data

    def _trimmed(self, begins: Numbers, ends: Numbers) -> tuple[Numbers, Numbers]:
        if self._has_spaces:
            begins, ends = begins + (self.data.take(begins) <= _SPACE), ends.copy()
            if len(more := np.flatnonzero(self.data.take(begins) <= _SPACE)):
                begins[more] = self._edges[self._edges.searchsorted(begins[more], "right")]
            if len(more := np.flatnonzero(self.data.take(ends - 1) <= _SPACE)):
                ends[more] = self._edges[self._edges.searchsorted(ends[more]) - 1]
        return begins, np.maximum(begins, ends)

    @cached_property
    def _edges(self) -> Numbers:
        """Where each run of white space begins and ends."""
        return np.flatnonzero(np.diff(self.data <= _SPACE, prepend=False))


class ObjectMembers:
    """The members of some objects, by key. Of a repeated key, the first counts, as in DuckDB.

    ``values`` has all members, each with the index of its object as its row. ``codes`` has the
    index of each one's key in ``keys``.
    """

    def __init__(
        self, keys: pa.DictionaryArray, values: Values, rows: Numbers, counts: Numbers
    ) -> None:
        written = pc.ascii_trim_whitespace(keys.dictionary)
        distinct = unescaped(pc.utf8_slice_codeunits(written, 1, -1)).dictionary_encode()
        self.keys: Final[pa.Array] = distinct.dictionary
        self.codes = numbers_of(keys.indices)
        if len(self.keys) < len(written):
            self.codes = numbers_of(distinct.indices).take(self.codes)
        self.values, self._rows, self._firsts = values, rows, offsets_of(counts)

    def __iter__(self) -> Iterator[tuple[str, int, Values]]:
        """Yields each key, its highest position in an object, and its values."""
        order = stable_order(self.codes)
        bounds = self.codes.searchsorted(np.arange(len(self.keys) + 1, dtype="i4"), sorter=order)
        for code, key in enumerate(self.keys.to_pylist()):
            yield key, *self._at(order[bounds[code] : bounds[code + 1]])

    def of(self, key: str) -> Values:
        """The values of one key."""
        return self._at(np.flatnonzero(self.codes == self.keys.index(key).as_py()))[1]

    def _at(self, places: Numbers) -> tuple[int, Values]:
        values = self.values.at(places)
        if (values.rows[1:] == values.rows[:-1]).any():
            return self._at(places[np.diff(values.rows, prepend=-1) > 0])
        position = int((places - self._firsts.take(values.rows)).max(initial=0))
        return position, values._replace(rows=self._rows.take(values.rows))


def text_parts(texts: pa.Array) -> tuple[Numbers, Bytes]:
    """The offsets and the bytes of texts. Nulls have no bytes."""
    bounds, data = string_parts(texts)
    if texts.null_count and np.diff(bounds)[~validity(texts)].any():
        return string_parts(texts.fill_null(""))
    return bounds, data


def padded(texts: pa.Array) -> tuple[Numbers, Bytes]:
    """The offsets of texts, and a copy of their bytes that may be read a little past its end."""
    bounds, data = text_parts(texts)
    size = int(bounds[-1] - bounds[0])
    copy = np.empty(-(-(size + _PADDING) // _WORD_BITS) * _WORD_BITS, np.uint8)
    copy[:size], copy[size:] = data[bounds[0] : bounds[-1]], ord("n")
    return bounds - bounds[0], copy


def slices(data: Bytes, begins: Numbers, ends: Numbers) -> pa.Array:
    """Copies ranges of bytes to a string array. The ranges may overlap and have any order."""
    # Arrow reads the offsets only of the values that it takes. From the first and the last offset
    # it estimates the size of the result.
    offsets = np.empty(2 * len(begins) + 2, np.int32)
    offsets[1:-1:2], offsets[2::2] = begins, ends
    offsets[0], offsets[-1] = 0, min(len(data), 32 * len(begins))
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(data)]
    every = pa.Array.from_buffers(pa.string(), len(offsets) - 1, buffers)
    return pc.take(every, np.arange(1, len(every), 2, dtype=np.int32), boundscheck=False)


def escaped(strings: pa.Array, control: str = "\\u{:04x}") -> pa.Array:
    """Strings as they are written in JSON, without the quotes.

    ``control`` is the format of a control character that has no short escape.
    """
    offsets, data = string_parts(strings)
    data = data[offsets[0] : offsets[-1]]
    is_special = (data < _SPACE) | (data == ord('"')) | (data == ord("\\"))
    # The backslash sorts last, and must be replaced first.
    for code in np.flatnonzero(np.bincount(data[is_special]))[::-1].tolist():
        escape = _SHORT_ESCAPES.get(chr(code), control.format(code))
        strings = pc.replace_substring(strings, chr(code), escape)
    return strings


def unescaped(strings: pa.Array) -> pa.Array:
    """Decodes JSON strings that lack their quotes. Invalid escapes are left as they are."""
    if not (string_parts(strings)[1] == ord("\\")).any():
        return strings
    has_escape = pc.match_substring(strings, "\\")
    some = strings.filter(has_escape)
    joined = pc.binary_join(pa.ListArray.from_arrays([0, len(some)], some), '","')[0]
    with suppress(ValueError, TypeError):
        decoded = pa.array(orjson.loads(b'["%b"]' % joined.as_buffer()), pa.string())
        return pc.replace_with_mask(strings, has_escape, decoded)
    return strings


def offsets_of(lengths: NDArray[np.integer]) -> Numbers:
    """Where each of several adjacent ranges begins, and where the last one ends."""
    offsets = np.zeros(len(lengths) + 1, np.int64)
    np.cumsum(lengths, out=offsets[1:])
    return offsets


def ranges(begins: Numbers, lengths: Numbers) -> Numbers:
    """All numbers of several ranges."""
    found = np.repeat(begins - offsets_of(lengths)[:-1], lengths)
    found += np.arange(len(found))
    return found


def stable_order(numbers: NDArray[np.integer]) -> Numbers:
    """Sorts numbers from 0 on. For narrow types numpy uses a radix sort."""
    return numbers.astype(np.min_scalar_type(numbers.max(initial=0))).argsort(kind="stable")


def _bits(mask: Mask) -> Bytes:
    return np.packbits(mask, bitorder="little")


def _quotes(data: Bytes) -> Mask:
    """Marks the quotes that are not escaped."""
    quotes: Mask = data == ord('"')
    if len(slashes := np.flatnonzero(data == ord("\\"))):
        run_begins = np.maximum.accumulate(np.where(np.diff(slashes, prepend=-2) > 1, slashes, 0))
        quotes[slashes[(slashes - run_begins) & 1 == 0] + 1] = False
    return quotes


def _quoted(quotes: Mask) -> Bytes:
    """A bitmap of the bytes in strings: the running XOR of the quotes, 64 bytes at a time."""
    words = _bits(quotes).view("<i8")
    for shift in (1, 2, 4, 8, 16, 32):
        words ^= words << shift
    words[1:] ^= np.bitwise_xor.accumulate(words[:-1] >> (_WORD_BITS - 1))
    return words.view(np.uint8)
