"""Runs the compiled loops that read single values from pages, and loads the blocks that they miss.

One call of a loop serves any number of columns, segments and chunks of the live tail
(:mod:`leaf.compiled.value_source`). A *position* is the index of such a part, shifted by ROW_BITS,
plus a row of it.
"""

import ctypes
import threading
from array import array
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.compiled.interpreter import key_of
from alder_common.fragments.derived_columns import derived_column
from leaf.compiled import fetch_source as loop
from leaf.compiled import value_source
from leaf.compiled.fetch_source import OUTPUT_WORDS
from leaf.compiled.library import LIBRARY
from leaf.compiled.page_loops import zeros
from leaf.compiled.value_source import ADDRESS, HITS, MISS_WORDS, MISSED, MISSES, MISSES_MAX
from leaf.format.segment_meta import TEMPLATES
from leaf.format.shredding import value_type
from leaf.segment import descriptions, raw_blocks
from leaf.segment.descriptions import (
    JSON_MARK,
    OBJECT_SLOT_MARK,
    SEARCHED_MARK,
    SLOT_MARK,
    Part,
    Parts,
    StoredPart,
    name_of,
    number_of,
)
from leaf.segment.page_cache import ENTRY_BYTES, WAS_READ, PageCache
from leaf.segment.read_counts import note_cached

Positions = NDArray[np.int64]
Miss = tuple[int, int, int]
"""The index of a part, the number of a name, and a row or another thing that a loop lacks."""

CODES_MARK: Final = "#"
ELEMENTS_MARK: Final = "@"
"""With these, a name stands for a column's codes, or for the elements of a column of lengths."""
ELEMENT: Final = "l"
"""What the engine calls the elements of a list in Arrow."""
BRIEF_VALUES: Final = 1 << 12
"""To read more values may take long."""
_MARKED: Final = {CODES_MARK: loop.WIDE, ELEMENTS_MARK: loop.ELEMENTS, JSON_MARK: loop.JSON}
_SUPPLIED: Final = JSON_MARK, SLOT_MARK, OBJECT_SLOT_MARK
_KINDS: Final = {
    **dict.fromkeys([pa.int64(), pa.float64(), pa.timestamp("us")], loop.WIDE),
    pa.date32(): loop.NARROW,
    pa.bool_(): loop.BITS,
    pa.string(): loop.TEXT,
}
_FIRST_BYTES: Final = 16 << 10
_VALUE_BYTES: Final = 24
_JSON_BYTES: Final = 1 << 10
"""First guesses at the size of a result."""
_BRIEF_BYTES: Final = 1 << 20
_BYTES_MAX: Final = 32 << 20
_HELD_BYTES_MAX: Final = 64 << 20
"""These bound the memory of one fetch: its result, and the blocks that it has loaded."""
_RUN: Final = zeros(value_source.RUN_WORDS)
_NO_CACHE: Final = PageCache(0)
_READ_FLAGS: Final = WAS_READ.ctypes.data


class Work(Protocol):
    """Learns of work before it starts, and may refuse it (``Cancellation`` of the engine)."""

    def check(self) -> None: ...
    def may_take_long(self) -> None: ...
    def will_read(self, blocks: int) -> None: ...


class AnyWork:
    """Implements Work for a caller that has announced its work itself."""

    def _allow(self, blocks: int = 0) -> None:
        pass

    check = may_take_long = will_read = _allow


class Unreadable(Exception):
    """The loops can't read a column in some part. Readers in Python can, or report its damage."""

    def __init__(self, column: str = "") -> None:
        self.column: Final = column


class TooLarge(Exception):
    """The values of some rows should be streamed, and not be held in memory."""


class _Misses(threading.local):
    def __init__(self) -> None:
        self.words = zeros(MISSES_MAX * MISS_WORDS)


_MISSES: Final = _Misses()


class Outputs(NamedTuple):
    """The names that a fetch can write, their Arrow types, its instructions, and a row's size."""

    names: Sequence[str]
    kinds: Sequence[pa.DataType]
    words: array[int]
    guessed_bytes: int


def type_of(name: str) -> pa.DataType:
    """The Arrow type in which a column, or a marked name, is fetched."""
    if name[0] in _MARKED:
        return pa.string() if name[0] == JSON_MARK else pa.int64()
    kind = value_type(name)
    return pa.list_(pa.field(ELEMENT, kind.value_type)) if pa.types.is_list(kind) else kind


@lru_cache(1 << 10)
def outputs_of(names: tuple[str, ...]) -> Outputs:
    """Prepares a fetch. It leaves out derived columns, and types that the loops lack."""
    known, kinds, words = [], [], zeros(0)
    for name in names:
        output, kind = zeros(OUTPUT_WORDS), type_of(name)
        element = kind.value_type if pa.types.is_list(kind) else kind
        source = name[1:] if name[0] in (CODES_MARK, ELEMENTS_MARK) else name
        is_derived = name[0] not in _MARKED and derived_column(name.partition(":")[2])
        if element in _KINDS and not is_derived:
            output[loop.SOURCE], output[loop.TEMPLATES] = number_of(source), number_of(TEMPLATES)
            output[loop.KIND] = _MARKED.get(name[0], _KINDS[element])
            output[loop.ARE_LISTS] = element is not kind
            known.append(name)
            kinds.append(kind)
            words += output
    guessed_bytes = sum(_JSON_BYTES if name[0] == JSON_MARK else _VALUE_BYTES for name in known)
    return Outputs(known, kinds, words, guessed_bytes)


class PageReader:
    """Reads values of some parts, on one thread. ``held`` keeps the blocks that it has loaded.

    Methods raise Unreadable, AlderError(CORRUPT), and what ``work`` raises.
    """

    def __init__(self, work: Work, words: array[int] = _RUN) -> None:
        """``words``: what the run begins with."""
        self.work: Final = work
        self.run = run = words[:]
        self.parts: list[Part] = []
        self.held: dict[int, tuple[bytes]] = {}
        self.cache, self.has_remote = _NO_CACHE, False
        self._facts, self._misses = zeros(0), _MISSES.words
        run[ADDRESS], run[MISSES] = run.buffer_info()[0], self._misses.buffer_info()[0]
        run[value_source.HELD], run[value_source.CACHE] = id(self.held), id(_NO_CACHE.entries)
        run[value_source.READ_FLAGS] = _READ_FLAGS

    def extend(self, parts: Parts) -> bool:
        """Adds parts. False if they have another cache than the earlier ones."""
        if parts.cache is not None and parts.cache is not self.cache:
            if self.cache is not _NO_CACHE:
                return False
            self.cache, self.run[value_source.CACHE] = parts.cache, id(parts.cache.entries)
        self.parts += parts.parts
        self._facts.frombytes(parts.facts)
        self.run[value_source.PARTS] = self._facts.buffer_info()[0]
        return True

    def fetch(
        self, outputs: Outputs, positions: Positions, supply: Callable[[Sequence[Miss]], None]
    ) -> list[pa.Array]:
        """The values at one or more contiguous positions. Also raises TooLarge.

        ``supply`` adds the texts that the loop asks for to ``held``.
        """
        run, words, count, rows = self.run, outputs.words[:], len(outputs.names), len(positions)
        if rows * count > BRIEF_VALUES:
            self.work.may_take_long()
        fetch, hits = LIBRARY.functions[loop.fetch,], run[HITS]
        wanted = run[ADDRESS], words.buffer_info()[0], count, positions.ctypes.data, rows
        data = bytearray(max(_FIRST_BYTES, min(rows * outputs.guessed_bytes, _BYTES_MAX)))
        while True:
            run[HITS] = 0
            size = fetch(*wanted, ctypes.addressof(ctypes.c_char.from_buffer(data)), len(data))
            cached, run[HITS] = run[HITS], hits
            if size > _BYTES_MAX:
                raise TooLarge
            if size > _BRIEF_BYTES:
                self.work.may_take_long()
            if run[MISSED]:
                self.work.check()
                if sum([len(block) for (block,) in self.held.values()]) > _HELD_BYTES_MAX:
                    raise Unreadable
                is_sound = run[MISSED] <= MISSES_MAX and size <= len(data)
                missed = self.load_missed()
                if is_sound:  # Otherwise the texts are cut off, or a failure may be unlisted.
                    self._hold_finished(words, positions, data)
                supply(missed)
            elif size <= len(data):
                break
            if size > len(data):
                data = bytearray(2 * size)
        if cached:
            self.cache.count_hits(cached)
            stored = (one for one in self.parts if isinstance(one, StoredPart))
            note_cached(next(stored).blocks.scope, cached)
        del data[size:]
        whole = pa.py_buffer(data)
        return [
            _array(kind, rows, whole, words[at : at + OUTPUT_WORDS])
            for kind, at in zip(outputs.kinds, range(0, len(words), OUTPUT_WORDS), strict=True)
        ]

    def hold_text(self, name: int, position: int, text: bytes | bytearray | None) -> None:
        """Supplies the fetch with the text of a row or of a slot."""
        key = key_of(-(name << 1), loop.SUPPLIED | position)
        self.held[key] = (b"" if text is None else b"+" + text,)

    def _hold_finished(self, words: array[int], positions: Positions, data: bytearray) -> None:
        """Keeps the JSON of the rows that had no miss, so that the next call only copies it."""
        for at in range(0, len(words), OUTPUT_WORDS):
            if words[at + loop.KIND] == loop.JSON:
                offsets = np.frombuffer(data, np.int32, len(positions) + 1, words[at + loop.DATA])
                spans = pairwise((offsets + words[at + loop.STRINGS]).tolist())
                for position, (begin, end) in zip(positions.tolist(), spans, strict=True):
                    if begin < end:
                        self.hold_text(words[at + loop.SOURCE], position, data[begin:end])

    def load_missed(self) -> list[Miss]:
        """Loads what the last call has missed, other than hidden rows and texts: returns these."""
        words = iter(self._misses[: MISS_WORDS * self.run[MISSED]])
        left = []
        blocks: dict[int, raw_blocks.RawColumn] = {}
        for miss in dict.fromkeys(zip(words, words, words, strict=True)):
            part, number, what = self.parts[miss[0]], miss[1], miss[2]
            if what == value_source.HIDDEN or (what >= 0 and name_of(number)[0] in _SUPPLIED):
                left.append(miss)
            elif what == value_source.FAILED:
                raise Unreadable(_column_of(number))
            elif not isinstance(part, StoredPart):
                key = descriptions.description_key(part, number, what)
                part.described[key] = descriptions.describe_in_memory(part, name_of(number))
            elif what >= 0:
                column = part.raw_column(_column_of(number))
                blocks[column.key ^ what] = column
            else:
                self._describe(part, number, what)
        if blocks:
            self.work.will_read(len(blocks))
            loaded = raw_blocks.load(blocks.values(), blocks)
            self.held.update(zip(loaded, zip(loaded.values()), strict=True))
        return left

    def _describe(self, part: StoredPart, number: int, what: int) -> None:
        self.work.will_read(1)
        self.has_remote |= bool(part.blocks.location)
        if what == value_source.COLUMN:
            description = descriptions.describe_stored(part.raw_column(_column_of(number)))
        else:
            path, code = name_of(number)[1:], value_source.FIRST_TEMPLATE - what - 1
            description = descriptions.describe_template(part, path, code)
        key = descriptions.description_key(part, number, what)
        self.held[key] = (description,)
        self.cache.put(key, description, len(description) + ENTRY_BYTES // 8, owner=part.blocks)


def _column_of(number: int) -> str:
    return name_of(number).removeprefix(SEARCHED_MARK)


def _array(kind: pa.DataType, rows: int, whole: pa.Buffer, output: Sequence[int]) -> pa.Array:
    _, form, are_lists, _, nulls, bitmap, data, strings, end, cells, list_bitmap, offsets = output
    buffers = [whole[bitmap:data] if nulls else None, whole.slice(data, strings - data)]
    if form >= loop.TEXT:
        buffers.append(whole.slice(strings, end - strings))
    if not are_lists:
        return pa.Array.from_buffers(kind, rows, buffers)
    elements = pa.Array.from_buffers(kind.value_type, cells, buffers)
    own = [whole[list_bitmap:offsets] if nulls else None, whole[offsets:bitmap]]
    return pa.Array.from_buffers(kind, rows, own, children=[elements])
