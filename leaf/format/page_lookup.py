"""Reads single values from a column page without decoding the rest of the page.

A point lookup needs a few values from each of many pages. This module uses plain Python on purpose:
a call to numpy or Arrow takes some microseconds even for short arrays, while slicing bytes takes a
tenth of a microsecond. If many rows of a page are needed, the whole page is decoded instead.
"""

from collections.abc import Sequence
from typing import Final, Protocol

import numpy as np
import pyarrow as pa

from alder.arrow_take import take_rows
from leaf.format.floats import FloatLookup
from leaf.format.integers import ARRAY_VALUES_MIN, IntegerLookup
from leaf.format.pages import (
    HEADER,
    NONE,
    PAGE_ROWS,
    SOME,
    decode_values,
    is_integral,
    is_text,
)
from leaf.format.strings import StringLookup

_CHOSEN_SHARE: Final = 16
"""If more than 1/N of a page's rows are needed, decoding the whole page is faster."""
Value = object
"""A value in plain Python: strings are bytes; integers, times, dates and codes are int; floats are
float and booleans bool. Lists and other types are as in Arrow's ``to_pylist``. A null is None."""


class _ValueLookup(Protocol):
    """The interface for reading values from a page by index, without decoding the whole page."""

    def at(self, numbers: Sequence[int]) -> Sequence[Value]: ...

    def one(self, number: int) -> Value: ...


class PageLookup:
    """A decompressed column page from which single values can be read. Thread-safe."""

    def __init__(self, payload: bytes, kind: pa.DataType) -> None:
        self._payload = payload
        self._kind = kind
        self._bitmap: bytes | None = None
        self._rows = 0
        self._values: _ValueLookup | None = None

    @property
    def size_bytes(self) -> int:
        """The estimated memory use of the page in bytes, including an offset table for strings."""
        head = self._payload[: HEADER.size]
        rows = HEADER.unpack(head)[1] if len(head) == HEADER.size else 0
        return len(self._payload) + 4 * min(rows, PAGE_ROWS) + 512

    def array(self, rows: Sequence[int]) -> pa.Array:
        """Reads the values of the given rows as an Arrow array.

        ``rows`` must be ascending and not empty. A damaged page raises ValueError, IndexError,
        OverflowError, struct.error or ArrowException.
        """
        many = _CHOSEN_SHARE * len(rows) > HEADER.unpack_from(self._payload)[1]
        if many or not is_plain(self._kind):
            whole = decode_values(memoryview(self._payload), self._kind, PAGE_ROWS)
            return whole.take(pa.array(rows))
        values = pa.array(self.values(rows), self._kind)
        values.validate(full=True)
        return values

    def values(self, rows: Sequence[int]) -> Sequence[Value]:
        """The values of the given rows as Python objects. Strings are not validated as UTF-8."""
        values = self._values or self._opened()
        if rows[-1] >= self._rows:
            raise ValueError(f"row number out of range: the page has {self._rows} rows")
        bitmap = self._bitmap
        if bitmap is None:
            return values.at(rows)
        there, ranks = _ranks(bitmap, rows)
        found = values.at(ranks)
        if len(there) == len(rows):
            return found
        by_row = dict(zip(there, found, strict=True))
        return [by_row.get(row) for row in rows]

    def value(self, row: int) -> Value:
        """Reads the value of one row as a Python object."""
        values = self._values or self._opened()
        if row >= self._rows:
            raise ValueError(f"row number out of range: the page has {self._rows} rows")
        bitmap = self._bitmap
        if bitmap is None:
            return values.one(row)
        place = row >> 3
        last = bitmap[place]
        if not last >> (row & 7) & 1:
            return None
        rank = int.from_bytes(bitmap[:place], "little").bit_count()
        return values.one(rank + (last & (1 << (row & 7)) - 1).bit_count())

    def _opened(self) -> _ValueLookup:
        """Parses the page header on first use. Raises the same errors as :func:`decode_values`."""
        payload, kind = self._payload, self._kind
        presence, rows = HEADER.unpack_from(payload)
        if rows > PAGE_ROWS or presence > NONE:
            raise ValueError(f"invalid page header: too many rows ({rows}) or an unknown encoding")
        begin, count, bitmap = HEADER.size, rows, None
        if presence == SOME and is_plain(kind):
            begin += (rows + 7) // 8
            bitmap = payload[HEADER.size : begin]
            count = (int.from_bytes(bitmap, "little") & (1 << rows) - 1).bit_count()
            if len(bitmap) != (rows + 7) // 8:
                raise ValueError("the null bitmap is truncated")
        if presence == NONE:
            values: _ValueLookup = _Nothing()
        elif not is_plain(kind):
            values = _Decoded(decode_values(memoryview(payload), kind, PAGE_ROWS))
        elif is_text(kind):
            values = StringLookup(payload, begin, count)
        elif is_integral(kind):
            values = IntegerLookup(payload, begin, count)
        elif pa.types.is_float64(kind):
            values = FloatLookup(payload, begin, count)
        else:
            values = _Bits(payload, begin, count)
        self._rows, self._bitmap = rows, bitmap
        self._values = values
        return values


class _Nothing:
    def at(self, numbers: Sequence[int]) -> Sequence[Value]:
        return [None] * len(numbers)

    def one(self, number: int) -> Value:
        return None


class _Decoded:
    """Reads values from a fully decoded page. Used for types that can't be decoded one by one."""

    def __init__(self, values: pa.Array) -> None:
        self._values = values

    def at(self, numbers: Sequence[int]) -> Sequence[Value]:
        found: list[Value] = take_rows(self._values, pa.array(numbers)).to_pylist()
        return found

    def one(self, number: int) -> Value:
        return self._values[number].as_py()


class _Bits:
    def __init__(self, body: bytes, begin: int, count: int) -> None:
        if len(body) != begin + (count + 7) // 8:
            raise ValueError("the boolean data has the wrong length")
        self._body, self._begin = body, begin

    def at(self, numbers: Sequence[int]) -> Sequence[Value]:
        return [self.one(number) for number in numbers]

    def one(self, number: int) -> Value:
        return bool(self._body[self._begin + (number >> 3)] >> (number & 7) & 1)


def is_plain(kind: pa.DataType) -> bool:
    """True if one value of this type can be read from a page without decoding the whole page."""
    return (
        is_text(kind) or is_integral(kind) or pa.types.is_float64(kind) or pa.types.is_boolean(kind)
    )


def _ranks(bitmap: bytes, rows: Sequence[int]) -> tuple[list[int], list[int]]:
    """Uses a page's null bitmap to find the non-null rows among ``rows``, which must ascend.

    Returns those rows, and the index of each such row among the page's non-null values.
    """
    if len(rows) >= ARRAY_VALUES_MIN:
        flags = np.unpackbits(np.frombuffer(bitmap, np.uint8), bitorder="little").view(np.bool_)
        wanted = np.asarray(rows)
        wanted = wanted[flags[wanted]]
        return wanted.tolist(), flags.nonzero()[0].searchsorted(wanted).tolist()
    there = [row for row in rows if bitmap[row >> 3] >> (row & 7) & 1]
    ranks, at, count = [], 0, 0
    for row in there:
        place = row >> 3
        count += int.from_bytes(bitmap[at:place], "little").bit_count()
        at = place
        ranks.append(count + (bitmap[place] & (1 << (row & 7)) - 1).bit_count())
    return there, ranks
