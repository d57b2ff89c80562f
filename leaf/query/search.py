"""Runs the compiled search (:mod:`leaf.compiled.search_source`), and loads the blocks it misses.

With all blocks in the cache, a search is one call for each shard, however many segments that has.
"""

import math
import mmap
import struct
from array import array
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import Any, Final, TypeGuard, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.compiled.interpreter import key_of
from leaf.compiled import group_source, index_source, value_source
from leaf.compiled import search_source as loop
from leaf.compiled.library import LIBRARY
from leaf.compiled.page_loops import integers, zeros
from leaf.compiled.search_source import CHECK_WORDS, EQUAL, FIRST_CHECK, GREATER, LESS, NULL
from leaf.compiled.value_source import KEY_MAX, MISSED
from leaf.engine.duckdb_pool import Cancellation
from leaf.indexes import hashes, sorted_values, terms, zones
from leaf.kernels.aggregation import OmittedGroups
from leaf.query.search_groups import SearchGroups
from leaf.query.search_inputs import Order
from leaf.remote.requests import AT_ONCE
from leaf.rows.row_ids import Streams
from leaf.scan.checks import AnyString, Comparison, ValueCheck
from leaf.scan.conditions import EQUAL_OR_IN, Scalar
from leaf.scan.found_rows import FoundRows
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import SEARCHED_MARK, Parts, number_of
from leaf.segment.page_reader import PageReader, Positions, Unreadable
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.visibility import Visibility

VALUES_MAX: Final = 64
"""A longer IN list is looked up in each segment's whole dictionary."""
ROWS_MAX: Final = 1 << 15
GROUPED_ROWS_MAX: Final = 1 << 20
"""More candidates are aggregated faster by the kernels, on all cores and with cached partials."""
_BRIEF_GROUPED_ROWS: Final = 1 << 19
_BUFFER_WORDS: Final = loop.BUFFERS_COUNT * GROUPED_ROWS_MAX
_NO_LIMIT: Final = 1 << 62
_FIRST_WAVE: Final = 8
_WAVE_MAX: Final = 256
"""So many segments are tried at once, which bounds memory and lets a LIMIT stop early."""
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
_FREE: Final[list[tuple[NDArray[np.int64], int]]] = []
"""The memory of earlier searches, with its address. Only the pages that they used are resident."""


class TooMany(Unsupported):
    """More rows would have to be read than a search may."""


class Unsearchable(Unsupported):
    """The loops can't read a column in some part. A scan can, or reports its damage."""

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

    ``counts``: only the number of rows is needed. Unless the rows are aggregated to ``groups``, one
    of the checks must be an equality.
    """

    def __init__(
        self,
        checks: Sequence[ValueCheck],
        order: Order | None,
        counts: bool,
        groups: SearchGroups | None = None,
    ) -> None:
        self.groups: Final = groups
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
        self._checks_end = len(words)
        if groups:
            words[loop.GROUPING], words[loop.ROOM] = len(words), GROUPED_ROWS_MAX
            words.extend(groups.words)
        self._paths: dict[tuple[int, ...], list[str]] = {}

    def paths(self, run: array[int]) -> list[str]:
        """The access paths that a run has used."""
        used = (*run[FIRST_CHECK + loop.PATHS : self._checks_end : CHECK_WORDS],)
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


class Search(PageReader):
    """One run of a plan, which finds up to ``limit`` rows. Use it in a ``with`` block.

    Methods raise TooMany, Unsearchable, NeedsThread, and AlderError: CORRUPT, DEADLINE.
    """

    def __init__(
        self,
        plan: SearchPlan,
        values: Iterable[Sequence[Scalar]],
        limit: int | None,
        cancellation: Cancellation,
    ) -> None:
        """``values``: those of each check, in the type of its column."""
        super().__init__(cancellation, plan.words)
        self._plan, run = plan, self.run
        self._sought: list[object] = []
        self._buffers, run[loop.BUFFERS] = _FREE.pop() if _FREE else _allocate()
        if plan.groups:
            run[run[loop.GROUPING] + group_source.MEMORY] = run[loop.BUFFERS] + 8 * _BUFFER_WORDS
            used = (
                group_source.STRING_OFFSETS
                if plan.groups.has_strings
                else group_source.STRING_SLOTS
            )
            self._buffers[_BUFFER_WORDS : _BUFFER_WORDS + used] = 0
        run[loop.LIMIT] = _NO_LIMIT if limit is None else min(limit, _NO_LIMIT)
        self.seek(values)

    def __enter__(self) -> Search:
        return self

    def __exit__(self, *_: object) -> None:
        _FREE.append((self._buffers, self.run[loop.BUFFERS]))
        self.cache.count_hits(self.run[value_source.HITS])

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

    def add(self, parts: Parts, rows_max: int, at: Visibility | None) -> None:
        """Searches the parts of one shard, and reads up to ``rows_max`` rows of its segments.

        ``at`` is needed if any part hides rows.
        """
        run, first = self.run, len(self.parts)
        if not self.extend(parts):
            raise Unsupported("the shards have separate caches")
        run[loop.END] = len(self.parts)
        run[loop.HIDDEN_ROWS], run[loop.ROWS_LEFT] = id(at.derived if at else self.held), rows_max
        if self._plan.groups:  # A refusal, or the move to a thread, must not waste much work.
            run[loop.ESTIMATES] = 1
            self._search_parts(at)
            run[loop.ESTIMATES], run[loop.NEXT], run[loop.TRIED] = 0, first, 0
            if run[loop.COUNTED] > rows_max:
                raise TooMany(f"indexes and zone maps leave {run[loop.COUNTED]} rows")
            if run[loop.COUNTED] > _BRIEF_GROUPED_ROWS:
                self.work.may_take_long()
        self._search_parts(at)

    def _search_parts(self, at: Visibility | None) -> None:
        run, search = self.run, LIBRARY.functions[loop.search,]
        run[loop.CANDIDATES] = run[loop.SCANNED] = run[loop.PARTS_WITH_ROWS] = 0
        run[loop.WAVE] = _FIRST_WAVE if run[loop.LIMIT] < _NO_LIMIT else _WAVE_MAX
        while True:
            tried = run[loop.TRIED]
            if search(run[value_source.ADDRESS]) == loop.TOO_MANY:
                raise TooMany(f"the most selective index has at least {run[loop.ESTIMATE]} rows")
            if run[loop.NEXT] == run[loop.END]:
                return
            self.work.check()
            if not (run[MISSED] or run[loop.GROUPING]) or run[loop.NEXT] > _WAVE_MAX:
                self.work.may_take_long()
            if 0 < tried <= run[loop.NEXT]:
                self.held.clear()
                run[loop.WAVE] = min(2 * run[loop.WAVE], _WAVE_MAX)
            try:
                hiding = self.load_missed()
            except Unreadable as error:
                raise Unsearchable(error.column) from None
            for part, _, _ in hiding:
                _supply_hidden(
                    cast(Visibility, at), cast("Segment | MemtableChunk", self.parts[part])
                )
            if self.has_remote:  # A round of requests takes longer than many searches.
                run[loop.WAVE] = max(run[loop.WAVE], AT_ONCE)

    def positions(self) -> Positions:
        """The found rows. Each is the index of one of the ``parts``, shifted, plus a row."""
        return self._buffers[: self.run[loop.FOUND]].copy()

    def keep(self, indexes: Positions) -> None:
        """Reorders the found rows, and drops the others."""
        kept = self.positions()[indexes]
        self._buffers[: len(kept)], self.run[loop.FOUND] = kept, len(kept)

    def found(self, streams: Sequence[Streams], reader: Callable[[], ValueReader]) -> FoundRows:
        """The found rows, for a fetch. ``streams``: those of each part's shard."""
        return FoundRows(self, self.positions(), streams, reader)

    def groups(self, first: int | None) -> tuple[pa.Table, OmittedGroups | None]:
        """The result of an aggregation; see :meth:`SearchGroups.table`."""
        head, memory = self.run[self.run[loop.GROUPING] :], self._buffers[_BUFFER_WORDS:]
        return cast(SearchGroups, self._plan.groups).table(head, memory, first)


def _supply_hidden(at: Visibility, part: Segment | MemtableChunk) -> None:
    number = part.scope << 1 if isinstance(part, Segment) else part.number << 1 | 1
    for layer, bitmap in enumerate(at.hidden_in(part)):
        at.derived[key_of(-1 - layer, number)] = (bitmap,)


def _allocate() -> tuple[NDArray[np.int64], int]:
    """numpy would ask for huge pages, which make memory resident that no search has used."""
    size_bytes = 8 * (_BUFFER_WORDS + group_source.MEMORY_WORDS)
    words = np.frombuffer(mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE), np.int64)
    return words, words.ctypes.data


def _float_key(value: float) -> int:
    bits = cast(int, _WORD.unpack(_FLOAT.pack(value))[0])
    return -(bits & KEY_MAX) if bits < 0 else bits


def _path_of(column: str) -> str:
    return "_id" if column in ("_key", "_birth") else column.partition(":")[2] or column
