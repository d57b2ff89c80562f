"""Runs the compiled search (:mod:`leaf.compiled.search_source`), and loads the blocks it misses.

With all blocks in the cache, a search is one call for each shard, however many segments that has.
"""

import math
import struct
from array import array
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import Any, Final, TypeGuard, cast

import numpy as np

from leaf.compiled import index_source, value_source
from leaf.compiled import search_source as loop
from leaf.compiled.library import LIBRARY
from leaf.compiled.page_loops import integers, zeros
from leaf.compiled.search_source import CHECK_WORDS, EQUAL, FIRST_CHECK, GREATER, LESS, NULL
from leaf.compiled.value_source import KEY_MAX, MISS_WORDS, MISSED, MISSES_MAX
from leaf.engine.duckdb_pool import Cancellation
from leaf.indexes import hashes, sorted_values, terms, zones
from leaf.query import search_inputs
from leaf.query.search_inputs import (
    JSON_MARK,
    SEARCHED_MARK,
    Order,
    Part,
    Parts,
    name_of,
    number_of,
)
from leaf.remote.requests import AT_ONCE
from leaf.scan.checks import AnyString, Comparison, ValueCheck
from leaf.scan.conditions import EQUAL_OR_IN, Scalar
from leaf.scan.unsupported import Unsupported
from leaf.segment import raw_blocks
from leaf.segment.page_cache import ENTRY_BYTES, PageCache
from leaf.segment.page_reader import Positions
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import raw_columns
from leaf.snapshot.selection import SelectedRows

VALUES_MAX: Final = 64
"""A longer IN list is looked up in each segment's whole dictionary."""
ROWS_MAX: Final = 1 << 15
_NO_LIMIT: Final = 1 << 62
_FIRST_WAVE: Final = 8
_WAVE_MAX: Final = 256
"""So many segments are tried at once, which bounds memory and lets a LIMIT stop early."""
_OPENING_BLOCKS: Final = 4
"""Opening a column of a segment costs as much as reading this many blocks."""
_SIGNS: Final = {
    **dict.fromkeys(("=", "in", "prefix"), EQUAL),
    "<>": LESS | GREATER,
    "<": LESS,
    "<=": LESS | EQUAL,
    ">": GREATER,
    ">=": GREATER | EQUAL,
    "null": NULL,
    "not null": LESS | EQUAL | GREATER,
}
_PATHS: Final = {
    index_source.TERMS: terms.PATH,
    index_source.HASHES: hashes.PATH,
    index_source.SORTED: sorted_values.PATH,
    0: zones.PATH,
}
_INDEXED: Final = "string:", "int:", "bool:", "_key", "_birth"
_TEXTS: Final = "string:", "list<string>:", "_key"
_FLOAT, _WORD = struct.Struct("d"), struct.Struct("q")
_MISSES_AT: Final = loop.BUFFERS_COUNT * ROWS_MAX
_FREE: Final[list[array[int]]] = []
"""Buffers of earlier searches. There are as many as have run at once."""
_NO_CACHE: Final = PageCache(0)


class TooMany(Unsupported):
    """More rows would have to be read than a search may."""


class Unreadable(Unsupported):
    """The loops can't read a column in some part. Readers in Python can, or report its damage."""

    def __init__(self, column: str) -> None:
        super().__init__("a column is not stored in plain pages")
        self.column: Final = column


def is_equality(check: ValueCheck) -> TypeGuard[Comparison]:
    """True for a comparison that an index may find."""
    if not isinstance(check, Comparison):
        return False
    is_listed = check.operator in EQUAL_OR_IN and len(check.values) <= VALUES_MAX
    return is_listed and check.column.startswith(_INDEXED)


def is_compiled(check: ValueCheck) -> bool:
    """False for a check with so many values that Arrow compares them faster."""
    return len(comparison_of(check).values) <= VALUES_MAX


def comparison_of(check: ValueCheck) -> Comparison:
    """What a check compares each value with."""
    return check.comparison if isinstance(check, AnyString) else check


class SearchPlan:
    """All of a search that does not depend on the values. Thread-safe.

    One of the checks must be an equality. ``counts``: only the number of rows is needed.
    """

    def __init__(self, checks: Sequence[ValueCheck], order: Order | None, counts: bool) -> None:
        self.checks: Final = [*map(comparison_of, checks)]
        self.order: Final = order
        self.words: Final = zeros(FIRST_CHECK + len(checks) * CHECK_WORDS)
        words = self.words
        words[loop.CHECKS], words[loop.COUNTS_ONLY] = len(checks), counts
        words[loop.ROOM], words[loop.WORST] = ROWS_MAX, KEY_MAX
        if order:
            words[loop.ORDER] = number_of(order.column)
            words[loop.DESCENDING], words[loop.IS_ONLY_ORDER] = order.descending, order.is_only
        for at, check in zip(range(FIRST_CHECK, len(words), CHECK_WORDS), checks, strict=True):
            operator, is_list = comparison_of(check).operator, isinstance(check, AnyString)
            is_indexed = operator in EQUAL_OR_IN and check.column.startswith(_INDEXED)
            words[at + loop.CHECKED] = number_of(SEARCHED_MARK * is_indexed + check.column)
            words[at + loop.SIGNS] = _SIGNS[operator]
            words[at + loop.IS_EQUALITY], words[at + loop.IN_LIST] = is_indexed, is_list
            words[at + loop.IS_PREFIX] = operator == "prefix"
        self._paths: dict[tuple[int, ...], list[str]] = {}

    def paths(self, run: array[int]) -> list[str]:
        """The access paths that a run has used."""
        used = (*run[FIRST_CHECK + loop.PATHS :: CHECK_WORDS],)
        if (found := self._paths.get(used)) is None:
            found = [
                f"{path}({_path_of(check.column)})"
                for bit, path in _PATHS.items()
                for check, bits in zip(self.checks, used, strict=True)
                if bits >> bit & 1
            ]
            found += [f"order({_path_of(self.order.column)})"] if self.order else ()
            self._paths[used] = found = [*dict.fromkeys(found)]
        return found


class Search:
    """One run of a plan, which finds up to ``limit`` rows. Use it in a ``with`` block.

    Methods raise TooMany, Unreadable, NeedsThread, and AlderError: CORRUPT, DEADLINE.
    """

    def __init__(
        self,
        plan: SearchPlan,
        values: Iterable[Sequence[Scalar]],
        limit: int | None,
        cancellation: Cancellation,
    ) -> None:
        """``values``: those of each check, in the type of its column."""
        self._plan = plan
        self.cancellation: Final = cancellation
        self.run = run = plan.words[:]
        self.parts: list[Part] = []
        self.held: dict[int, tuple[bytes]] = {}
        self._facts, self._cache = zeros(0), _NO_CACHE
        self._sought: list[object] = []
        self._buffers = _FREE.pop() if _FREE else zeros(_MISSES_AT + MISSES_MAX * MISS_WORDS)
        run[value_source.ADDRESS], run[value_source.HELD] = run.buffer_info()[0], id(self.held)
        run[value_source.CACHE] = id(_NO_CACHE.entries)
        run[loop.BUFFERS] = address = self._buffers.buffer_info()[0]
        run[value_source.MISSES] = address + 8 * _MISSES_AT
        run[loop.LIMIT] = _NO_LIMIT if limit is None else min(limit, _NO_LIMIT)
        self.seek(values)

    def __enter__(self) -> Search:
        return self

    def __exit__(self, *_: object) -> None:
        _FREE.append(self._buffers)
        self._cache.count_hits(self.run[value_source.HITS])

    def seek(self, values: Iterable[Sequence[Scalar]]) -> None:
        """Sets the values of all checks for the next shards."""
        for at, (check, own) in enumerate(zip(self._plan.checks, values, strict=True)):
            self._seek(FIRST_CHECK + at * CHECK_WORDS, check.column, own)

    def _seek(self, check: int, column: str, values: Sequence[Any]) -> None:
        run, text = self.run, None
        values = [*{*values}] if len(values) > 1 else values
        if column.startswith(_TEXTS):
            encoded = [*map(str.encode, values)] or [b""]
            text = array("B", b"".join(encoded) * 2 + b"\0")
            sought = integers([len(text) // 2, *accumulate(map(len, encoded))])
            run[check + loop.SOUGHT_TEXT] = text.buffer_info()[0]
        elif column.startswith("float:"):
            sought = integers([-1, *map(_float_key, values or [0])])
        elif values and type(values[0]) is float:
            # Among integers, a fraction is the next smaller one that nothing can equal.
            signs, sought = run[check + loop.SIGNS], integers([-1, math.floor(values[0])])
            if sought[1] != values[0]:
                run[check + loop.SIGNS] = signs & ~EQUAL | EQUAL * bool(signs & LESS)
        else:
            sought = integers([-1, *(values or [0])])
        run[check + loop.SOUGHT] = sought.buffer_info()[0]
        run[check + loop.SOUGHT_COUNT] = len(sought) - 1
        self._sought += sought, text

    def add(
        self,
        parts: Parts,
        rows_max: int,
        visible: Callable[[Part], SelectedRows],
        hidden: dict[Any, Any],
    ) -> None:
        """Searches the parts of one shard, and reads up to ``rows_max`` rows of its segments.

        ``visible`` selects the rows of a part that may be found. ``hidden`` keeps the others.
        """
        run, search = self.run, LIBRARY.functions[loop.search,]
        self.parts += parts.parts
        self._facts.frombytes(parts.facts)
        run[value_source.PARTS], run[loop.END] = self._facts.buffer_info()[0], len(self.parts)
        run[loop.HIDDEN_ROWS], run[loop.ROWS_LEFT] = id(hidden), rows_max
        run[loop.CANDIDATES] = run[loop.SCANNED] = run[loop.PARTS_WITH_ROWS] = 0
        run[loop.WAVE] = _FIRST_WAVE if run[loop.LIMIT] < _NO_LIMIT else _WAVE_MAX
        if parts.cache is not None and parts.cache is not self._cache:
            if self._cache is not _NO_CACHE:
                raise Unsupported("the shards have separate caches")
            self._cache, run[value_source.CACHE] = parts.cache, id(parts.cache.entries)
        while True:
            tried = run[loop.TRIED]
            if search(run[value_source.ADDRESS]) == loop.TOO_MANY:
                raise TooMany(f"the most selective index has at least {run[loop.ESTIMATE]} rows")
            if run[loop.NEXT] == run[loop.END]:
                return
            self.cancellation.check()
            if not run[MISSED] or run[loop.NEXT] > _WAVE_MAX:
                self.cancellation.may_take_long()
            if 0 < tried <= run[loop.NEXT]:
                self.held.clear()
                run[loop.WAVE] = min(2 * run[loop.WAVE], _WAVE_MAX)
            for part, _, _ in self.load_missed():
                key, bitmap = search_inputs.hidden_rows(visible(self.parts[part]))
                hidden[key] = (bitmap,)

    def positions(self) -> Positions:
        """The found rows. Each is the index of one of the ``parts``, shifted, plus a row."""
        return np.frombuffer(self._buffers, np.int64, self.run[loop.FOUND]).copy()

    def keep(self, indexes: Positions) -> None:
        """Reorders the found rows, and drops the others."""
        kept = self.positions()[indexes]
        self._buffers[: len(kept)], self.run[loop.FOUND] = integers(kept.tobytes()), len(kept)

    def load_missed(self, paths: Sequence[int] = ()) -> list[tuple[int, int, int]]:
        """Loads what the last call has missed.

        Returns the misses that are left to the caller: hidden rows, and rows' JSON at ``paths``.
        """
        words = iter(self._buffers[_MISSES_AT : _MISSES_AT + MISS_WORDS * self.run[MISSED]])
        left, unopened = [], dict[int, list[Segment]]()
        blocks: dict[int, raw_blocks.RawColumn] = {}
        for miss in dict.fromkeys(zip(words, words, words, strict=True)):
            part, number, what = self.parts[miss[0]], miss[1], miss[2]
            if what == value_source.FAILED:
                raise Unreadable(name_of(number).removeprefix(SEARCHED_MARK))
            if what == value_source.HIDDEN or (what >= 0 and number in paths):
                left.append(miss)
            elif not isinstance(part, Segment):
                key = search_inputs.description_key(part, number, what)
                part.described[key] = search_inputs.describe_in_memory(part, name_of(number))
            elif what >= 0:
                name = name_of(number).removeprefix(SEARCHED_MARK)
                column = part.raw_columns.get(name) or part.raw_column(name)
                blocks[column.key ^ what] = column
            elif what == value_source.COLUMN:
                unopened.setdefault(number, []).append(part)
            else:
                self.cancellation.will_read(1)
                path = name_of(number).removeprefix(JSON_MARK)
                code = value_source.FIRST_TEMPLATE - what
                self._keep(part, number, what, search_inputs.describe_template(part, path, code))
        for number, segments in unopened.items():
            self._open(segments, number)
        if blocks:
            self.cancellation.will_read(len(blocks))
            loaded = raw_blocks.load(blocks.values(), blocks)
            self.held.update(zip(loaded, zip(loaded.values()), strict=True))
        return left

    def _open(self, segments: Sequence[Segment], number: int) -> None:
        if any(one.blocks.location for one in segments):
            # A round of requests takes longer than many searches.
            self.run[loop.WAVE] = max(self.run[loop.WAVE], AT_ONCE)
        self.cancellation.will_read(_OPENING_BLOCKS * len(segments))
        columns = raw_columns(segments, [name_of(number).removeprefix(SEARCHED_MARK)])
        for segment, column in zip(segments, columns, strict=True):
            self._keep(segment, number, value_source.COLUMN, search_inputs.describe_stored(column))

    def _keep(self, segment: Segment, number: int, what: int, description: bytes) -> None:
        key = search_inputs.description_key(segment, number, what)
        self.held[key] = (description,)
        size_bytes = len(description) + ENTRY_BYTES // 8
        segment.blocks.cache.put(key, description, size_bytes, owner=segment.blocks)


def _float_key(value: float) -> int:
    bits = cast(int, _WORD.unpack(_FLOAT.pack(value))[0])
    return -(bits & KEY_MAX) if bits < 0 else bits


def _path_of(column: str) -> str:
    return "_id" if column in ("_key", "_birth") else column.partition(":")[2] or column
