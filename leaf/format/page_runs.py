"""Decodes many pages of a column into one array.

A page decodes in a few microseconds, which is no more than a call to numpy costs, and every call
hands the interpreter lock to another thread. So many pages are decompressed by one call. Compiled
loops decode their numbers and strings.
"""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.conversion.arrow_ipc import from_bytes
from alder.errors import AlderError
from alder_common.arrays.buffers import offsets_buffer, single_array
from leaf.compiled.page_loops import Malformed, integers, run
from leaf.compiled.page_source import FLOATS, INTEGERS, decode_numbers
from leaf.format.frame import Frames, all_unframed
from leaf.format.pages import (
    ALL,
    HEADER,
    VALUES_MAX,
    decoding,
    is_integral,
    is_text,
    presence_of,
)
from leaf.format.string_runs import Strings, copied
from leaf.format.strings import decode_parts

_PAGES_AT_ONCE: Final = 32
"""So many pages stay in the processor's cache between decompressing and decoding them."""
_DECIMAL_BYTES: Final = 16
_IPC_END_BYTES: Final = 8
_NO_VALUES: Final = memoryview(b"")
Mask = NDArray[np.bool_]
_Run = tuple[NDArray[np.uint8], array[int], Sequence[int]]
"""The contents of some pages, where each of them ends, and their row counts."""


@dataclass(frozen=True, slots=True)
class _Page:
    """The encoded values of a page, how many there are, and the rows that have one (None: all)."""

    body: memoryview
    count: int
    present: Mask | None


def decode_pages(
    pages: Sequence[bytes | None], rows: Sequence[int], kind: pa.DataType, what: str
) -> pa.Array:
    """Verifies and decodes stored pages; None stands for a page that has only nulls.

    ``rows`` has the row count of each page. Integers may be decoded into any integer type that is
    wide enough for them. The slots of nulls hold zeros. ``what`` names the pages in error messages.
    Raises AlderError: CORRUPT, or UNSUPPORTED for an unknown format version.
    """
    if is_compiled(kind):
        with suppress(Malformed), decoding(what):
            opened = ((one.contents(), one.ends, counts) for one, counts in _runs(pages, rows))
            return _numbers(opened, rows, kind)
    if is_text(kind):
        with suppress(Malformed), decoding(what):
            runs = list(_runs(pages, rows))
            size_bytes = sum(frames.size_bytes for frames, _ in runs)
            return copied((_located(*one, kind) for one in runs), sum(rows), size_bytes, kind)
    payloads = _payloads(pages, what)
    with decoding(what):
        return _decoded(payloads, rows, kind)


def decode_values(payload: memoryview, kind: pa.DataType, rows_max: int) -> pa.Array:
    """Decodes one page that is already verified and decompressed. Raises any of UNDECODABLE."""
    return _decoded([payload], [presence_of(payload, rows_max)[0]], kind)


def is_compiled(kind: pa.DataType) -> bool:
    """True if pages of this type are decoded with little memory besides the result's."""
    return is_integral(kind) or bool(pa.types.is_float64(kind))


def locate_pages(pages: Sequence[bytes | None], rows: Sequence[int], what: str) -> Strings:
    """Like :func:`decode_pages` for text, but builds no array."""
    with suppress(Malformed), decoding(what):
        return _located(Frames(pages), rows, pa.string())
    return Strings.of_array(decode_pages(pages, rows, pa.string(), what))


def _located(frames: Frames, rows: Sequence[int], kind: pa.DataType) -> Strings:
    """The strings of some pages. Those that share bytes are put together by numpy."""
    data = frames.contents()
    with suppress(Malformed):
        return Strings.of_pages(data, frames.ends, rows)
    payloads = [data.data[begin:end] or None for begin, end in pairwise([0, *frames.ends])]
    return Strings.of_array(_decoded(payloads, rows, kind))


def _runs(
    pages: Sequence[bytes | None], rows: Sequence[int]
) -> Iterator[tuple[Frames, Sequence[int]]]:
    """Yields a few verified pages at a time, with their row counts. Raises Malformed."""
    for at in range(0, len(pages), _PAGES_AT_ONCE):
        yield Frames(pages[at : at + _PAGES_AT_ONCE]), rows[at : at + _PAGES_AT_ONCE]


def _payloads(pages: Sequence[bytes | None], what: str) -> list[memoryview | None]:
    stored = iter(all_unframed([page for page in pages if page is not None], what))
    return [None if page is None else next(stored) for page in pages]


def _numbers(runs: Iterable[_Run], rows: Sequence[int], kind: pa.DataType) -> pa.Array:
    """Decodes numbers by the compiled loop. Raises Malformed."""
    total, form = sum(rows), INTEGERS if is_integral(kind) else FLOATS
    values, bitmap = np.empty(total * kind.byte_width, np.uint8), np.empty(total // 8 + 2, np.uint8)
    spare, first, nulls = np.empty(max(rows) + 1, np.int64), 0, 0
    for data, ends, counts in runs:
        arrays = *[values] * 4, bitmap, spare, spare, data, ends, integers(counts)
        nulls += run(decode_numbers, *arrays, len(counts), first, form, kind.byte_width)
        first += sum(counts)
    buffers = [pa.py_buffer(bitmap) if nulls else None, pa.py_buffer(values)]
    found = pa.Array.from_buffers(kind, total, buffers, nulls)
    if pa.types.is_time64(kind):
        found.validate(full=True)
    return found


def _decoded(
    payloads: Sequence[memoryview | None], rows: Sequence[int], kind: pa.DataType
) -> pa.Array:
    if is_compiled(kind):
        contents = [payload or b"" for payload in payloads]
        data = np.frombuffer(b"".join(contents), np.uint8)
        if _NO_VALUES not in payloads:  # The loop would take an empty page for nulls.
            with suppress(Malformed):
                ends = integers(accumulate(map(len, contents)))
                return _numbers([(data, ends, rows)], rows, kind)
        raise ValueError("a page of numbers has the wrong length or number of rows")
    parsed = [_parsed(payload, count) for payload, count in zip(payloads, rows, strict=True)]
    present = _presence(parsed)
    filled = [page for page in parsed if page.count]
    is_list = pa.types.is_list(kind)
    if not (is_list or is_text(kind) or pa.types.is_decimal64(kind)):
        values = pa.concat_arrays([pa.nulls(0, kind), *[_other(page, kind) for page in filled]])
        return (
            values
            if present is None
            else take_rows(values, pa.array(present.cumsum() - 1, mask=~present))
        )
    bitmap = None if present is None else pa.py_buffer(np.packbits(present, bitorder="little"))
    children = None
    if is_list:
        lengths, elements = _lists(filled, kind.value_type)
        buffers, children = [offsets_buffer(_spread(lengths, present), len(elements))], [elements]
    elif is_text(kind):
        lengths, data = _strings(filled)
        buffers = [offsets_buffer(_spread(lengths, present), len(data)), pa.py_buffer(data)]
    else:
        buffers = [pa.py_buffer(_spread(_decimals(filled, kind), present))]
    values = pa.Array.from_buffers(kind, sum(rows), [bitmap, *buffers], children=children)
    if is_text(kind):
        values.validate(full=True)
    return values


def _other(page: _Page, kind: pa.DataType) -> pa.Array:
    """The values of a page of booleans, or of one that is an Arrow IPC stream."""
    if pa.types.is_boolean(kind):
        if len(page.body) != (page.count + 7) // 8:
            raise ValueError("the boolean data has the wrong length")
        return pa.Array.from_buffers(kind, page.count, [None, pa.py_buffer(page.body)])
    try:
        values = single_array(from_bytes(page.body).column("values"))
    except (AlderError, KeyError) as error:
        raise ValueError(str(error)) from error
    if values.type != kind or len(values) != page.count:
        raise ValueError("the page's values have the wrong type or count")
    return values


def _parsed(payload: memoryview | None, rows: int) -> _Page:
    if payload is None:
        return _Page(_NO_VALUES, 0, np.zeros(rows, dtype=bool))
    found, present, body = presence_of(payload, rows)
    if found != rows:
        raise ValueError(f"unexpected number of rows in the page: {found}")
    return _Page(body, rows if present is None else int(np.count_nonzero(present)), present)


def _presence(pages: Sequence[_Page]) -> Mask | None:
    if all(page.present is None for page in pages):
        return None
    return np.concatenate(
        [np.ones(one.count, dtype=bool) if one.present is None else one.present for one in pages]
    )


def _spread(values: NDArray[np.integer], present: Mask | None) -> NDArray[np.integer]:
    """Moves the values to the rows that have one."""
    if present is None:
        return values
    spread = np.zeros(len(present), dtype=values.dtype)
    spread[np.flatnonzero(present)] = values
    return spread


def _strings(pages: Sequence[_Page]) -> tuple[NDArray[np.integer], NDArray[np.uint8]]:
    """The lengths of all strings, and their concatenated bytes."""
    parts = [decode_parts(page.body, page.count) for page in pages]
    lengths = np.concatenate([np.empty(0, np.int64), *(own for own, _ in parts)])
    data = np.frombuffer(b"".join([own.data for _, own in parts]), np.uint8)
    return lengths, data


def _lists(pages: Sequence[_Page], kind: pa.DataType) -> tuple[NDArray[np.integer], pa.Array]:
    """The lengths of all lists, and their elements."""
    if not pages:
        return np.empty(0, np.int64), pa.array([], kind)
    ends = [4 + int.from_bytes(page.body[:4], "big") for page in pages]
    parts = list(zip(pages, ends, strict=True))
    # With a header, the lengths of a page's lists are a page of integers.
    stored = [memoryview(HEADER.pack(ALL, page.count) + page.body[4:end]) for page, end in parts]
    lengths = np.asarray(_decoded(stored, [page.count for page in pages], pa.int64()))
    counts = np.add.reduceat(lengths, np.cumsum([0, *(page.count for page in pages[:-1])]))
    if counts.min() < 0 or counts.max() > VALUES_MAX:
        raise ValueError("a page has an invalid number of list elements")
    return lengths, _decoded([page.body[end:] for page, end in parts], counts.tolist(), kind)


def _decimals(pages: Sequence[_Page], kind: pa.DataType) -> NDArray[np.integer]:
    """The digits of all decimals as integers.

    Each page is an Arrow IPC stream, which takes a hundred microseconds to open. So a page that
    equals the last opened one except for its values is not opened.
    """
    parts, envelope = [np.empty(0, np.int64)], None
    for page in pages:
        begin = max(len(page.body) - _IPC_END_BYTES - page.count * _DECIMAL_BYTES, 0)
        stored = page.body[begin:-_IPC_END_BYTES]
        own = page.count, bytes(page.body[:begin]), bytes(page.body[-_IPC_END_BYTES:])
        if own != envelope:
            wide = pa.decimal128(kind.precision, kind.scale)
            values = _other(page, wide)
            opened = memoryview(values.buffers()[1]).cast("B")[: page.count * _DECIMAL_BYTES]
            envelope, stored = own if bytes(opened) == bytes(stored) else None, opened
        parts.append(np.frombuffer(stored, "<i8", 2 * page.count)[::2])
    return np.concatenate(parts)
