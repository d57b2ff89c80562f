"""Finds the rows of a part of a shard that meet all conditions. Unlike indexes, this is exact.

Each condition is decided in the cheapest way:

- On a column of few distinct values, once per value. Rows are then looked up by their codes.
- New rows of a live tail are compared with strings as they are, since codes would be used once.
- A comparison with numbers is done on the column as numbers.
- Any other is evaluated by DuckDB, once per row.

The condition that fewest rows meet comes first, and later ones look only at the rows that are left.
Where rows are in the order of a column's codes, a condition on it becomes a range of rows, and the
other conditions look only at the rows in it.

A condition that needs an index leaves the fragment to the engine, which reads only the rows that
the index finds.
"""

import functools
import itertools
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from operator import ge, gt, le, lt, ne
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.v1 import leaf_pb2
from leaf.format.segment_meta import Index
from leaf.kernels.column_codes import FLAGS, NUMBERS, ColumnCodes
from leaf.kernels.global_dictionaries import has_codes
from leaf.kernels.grouping import Codes, Unsupported
from leaf.kernels.row_values import ReadContext, RowValue, ShardPart
from leaf.kernels.states import Values
from leaf.rows.pushed_rows import column_type
from leaf.segment.reader import Segment

Rows = NDArray[np.intp]
Mask = NDArray[np.bool_]
_SHARE_PICKED_MAX: Final = 0.02
"""Share of rows up to which the first condition picks rows for the next ones to look at."""
_SHARE_MASKED_MIN: Final = 0.4
_SHARE_RANGED_MAX: Final = 0.5
"""Share of rows up to which rows that are neighbours are looked at alone."""
_RANGED_ROWS_MIN: Final = 1 << 14
"""Rows of a holder from which on that saves more than it costs to know."""
_COMPARE: Final = {"<>": ne, "<": lt, "<=": le, ">": gt, ">=": ge}
_EDGES_MAX: Final = 12
"""Changes between true and false in the order of codes up to which runs of codes are compared."""
_NUMBERS: Final = frozenset({"BIGINT", "DOUBLE", "TIMESTAMP", "DATE"})


@dataclass(frozen=True)
class RowCondition:
    """A condition; ``terms`` say exactly the same, if there are any."""

    value: RowValue
    terms: tuple[leaf_pb2.Term, ...]

    @functools.cached_property
    def strings(self) -> pa.Array | None:
        """The strings of which alone it is true; None where it says something else."""
        if len(self.terms) != 1 or self.terms[0].operator not in {"=", "in"}:
            return None
        constants = [orjson.loads(value) for value in self.terms[0].values_json]
        plain = self.value.bindings[0].sql_type == "VARCHAR"
        if not plain or not all(isinstance(constant, str) for constant in constants):
            return None
        return pa.array(constants, pa.string())


@dataclass(frozen=True, slots=True)
class MatchingRows:
    """The rows that match: ``rows`` has their numbers, or ``mask`` marks them; else all do."""

    count: int
    rows: Rows | None = None
    mask: Mask | None = None


@dataclass(frozen=True, slots=True)
class CodeFilter:
    """The conditions on one column, decided for each of its codes.

    ``truth`` has the answer by code, and ``share`` the share of rows that match. Codes are read
    only when needed. ``ascends`` tells whether the rows are in the order of their codes.
    """

    read: Callable[[], Codes]
    ascends: Callable[[], bool]
    truth: Mask
    share: float

    def mask_of(self, rows: Rows | slice | None) -> Mask:
        """Which of the rows (None: all) meet the conditions."""
        codes = self.read() if rows is None else self.read()[rows]
        truth = self._truth_within(codes)
        edges = np.flatnonzero(truth[1:] != truth[:-1]) + 1
        if len(edges) > _EDGES_MAX:
            return _looked_up(truth, codes)
        runs = list(itertools.pairwise([0, *edges.tolist(), len(truth)]))
        mask = np.zeros(len(codes), dtype=bool)
        for begin, end in runs[1::2]:
            mask |= _in_run(codes, begin, end, len(truth))
        return ~mask if truth[0] else mask

    def row_range(self) -> slice | None:
        """The range of rows that meet the conditions, if the order of rows makes it one."""
        if self.share > _SHARE_RANGED_MAX or not self.ascends():
            return None
        codes = self.read()
        edges = np.flatnonzero(np.diff(self._truth_within(codes), prepend=False, append=False))
        if len(edges) != 2:
            return None
        first, last = np.asarray([edges[0], edges[1] - 1], dtype=codes.dtype)
        begin, end = np.searchsorted(codes, first), np.searchsorted(codes, last, side="right")
        return slice(int(begin), int(end))

    def _truth_within(self, codes: Codes) -> Mask:
        return self.truth[: int(np.iinfo(codes.dtype).max) + 1]


def matching_rows(
    shard_part: ShardPart,
    rows: Rows | None,
    conditions: Sequence[RowCondition],
    columns: ColumnCodes,
    context: ReadContext,
) -> MatchingRows:
    """The rows among ``rows`` (None: all) that meet every condition.

    Raises Unsupported for a condition that needs an index or that the engine can't evaluate,
    CORRUPT, DEADLINE.
    """
    by_column: dict[Hashable, list[RowCondition]] = {}
    by_row: list[RowCondition] = []
    for condition in conditions:
        if _is_decided_by_code(shard_part, condition):
            by_column.setdefault(condition.value.column.key, []).append(condition)
        else:
            by_row.append(condition)
    code_filters: list[CodeFilter] = []
    for same_column in by_column.values():
        code_filter = _code_filter(shard_part, same_column, columns, context)
        if code_filter.share == 0:
            return MatchingRows(0, rows=np.empty(0, dtype=np.intp))
        if code_filter.share < 1:
            code_filters.append(code_filter)
    code_filters.sort(key=lambda entry: entry.share)
    if rows is None and shard_part.data.rows >= _RANGED_ROWS_MIN:
        for code_filter in code_filters:
            row_range = code_filter.row_range()
            if row_range is not None:
                others = [one for one in code_filters if one is not code_filter]
                rows, code_filters = _rows_in_range(row_range, others), []
                break
    mask: Mask | None = None
    for code_filter in code_filters:
        found = code_filter.mask_of(rows)
        if rows is not None:
            rows = rows[found]
            continue
        mask = found if mask is None else mask & found
        if code_filter.share <= _SHARE_PICKED_MAX:
            rows, mask = np.flatnonzero(mask), None
    for condition in by_row:
        if mask is not None:
            rows, mask = np.flatnonzero(mask), None
        found = mask_of(shard_part, rows, condition, columns, context)
        rows = np.flatnonzero(found) if rows is None else rows[found]
    return _rows_or_mask(shard_part, rows, mask)


def mask_of(
    shard_part: ShardPart,
    rows: Rows | None,
    condition: RowCondition,
    columns: ColumnCodes,
    context: ReadContext,
) -> Mask:
    """Which of the rows (None: all) meet a condition.

    Raises Unsupported for a condition that needs an index or that the engine can't evaluate,
    CORRUPT, DEADLINE.
    """
    value = condition.value
    if _is_decided_by_code(shard_part, condition):
        return _code_filter(shard_part, [condition], columns, context).mask_of(rows)
    if _compares_strings(shard_part, condition):
        column = columns.values.column(shard_part, value.column, context)
        met: Mask = pc.is_in(column, condition.strings).to_numpy(zero_copy_only=False)
        return met if rows is None else met[rows]
    if _compares_numbers(condition):
        numbers = columns.numbers(shard_part, value.column, context)
        numbers = numbers if rows is None else numbers.taken(rows)
        masks = [_term_mask(numbers, term) for term in condition.terms]
        return functools.reduce(np.logical_and, masks)
    equal = any(term.operator in {"=", "in"} for term in condition.terms)
    if equal and _is_hashed(shard_part, value.stored):
        raise Unsupported
    flags = columns.flags(shard_part, value, context)
    return flags if rows is None else flags[rows]


def input_of(
    shard_part: ShardPart, condition: RowCondition, columns: ColumnCodes
) -> tuple[RowValue, int | str]:
    """The cached input that :func:`mask_of` reads for a segment; see :meth:`ColumnCodes.has`."""
    value = condition.value
    if _is_decided_by_code(shard_part, condition):
        return value.column, columns.dictionary(value.column, column_type(str(value.stored))).scope
    return (value.column, NUMBERS) if _compares_numbers(condition) else (value, FLAGS)


def _rows_or_mask(shard_part: ShardPart, rows: Rows | None, mask: Mask | None) -> MatchingRows:
    """Few rows by their numbers, many by a mask."""
    if mask is None:
        return MatchingRows(shard_part.data.rows if rows is None else len(rows), rows=rows)
    count = int(np.count_nonzero(mask))
    if count == len(mask):
        return MatchingRows(count)
    if count < _SHARE_MASKED_MIN * len(mask):
        return MatchingRows(count, rows=np.flatnonzero(mask))
    return MatchingRows(count, mask=mask)


def _is_decided_by_code(shard_part: ShardPart, condition: RowCondition) -> bool:
    """True if it pays to decide the condition once per distinct value of its column."""
    stored, segment = condition.value.stored, shard_part.data
    if stored is None or not has_codes(column_type(stored)):
        return False
    if isinstance(segment, Segment) and segment.has(stored):
        few = segment.has_repeated_values(stored)
        return few or (pa.types.is_date32(column_type(stored)) and not _compares_numbers(condition))
    return not _compares_strings(shard_part, condition) and not _compares_numbers(condition)


def _compares_strings(shard_part: ShardPart, condition: RowCondition) -> bool:
    plain = condition.value.stored is not None and condition.strings is not None
    return shard_part.temporary and plain


def _compares_numbers(condition: RowCondition) -> bool:
    bindings = condition.value.bindings
    numeric = len(bindings) == 1 and bindings[0].sql_type in _NUMBERS
    return numeric and bool(condition.terms) and all(map(_is_numeric, condition.terms))


def _is_numeric(term: leaf_pb2.Term) -> bool:
    """True for a comparison with numbers."""
    texts = term.values_json
    return bool(texts) and not any(text.startswith('"') for text in texts)


def _is_hashed(shard_part: ShardPart, stored: str | None) -> bool:
    segment = shard_part.data
    there = stored is not None and isinstance(segment, Segment) and segment.has(stored)
    return there and isinstance(segment, Segment) and segment.has_index(str(stored), Index.HASHES)


def _in_run(codes: Codes, begin: int, end: int, codes_end: int) -> Mask:
    """Which codes are in ``[begin, end)``; all are below ``codes_end``."""
    mask: Mask = codes == begin if end - begin == 1 else codes >= begin
    return mask if end in {begin + 1, codes_end} else mask & (codes < end)


def _looked_up(truth: Mask, codes: Codes) -> Mask:
    """``truth[codes]`` without a copy of the codes in the width of an address."""
    found = pc.take(pa.array(truth.view(np.uint8)), pa.array(codes), boundscheck=False)
    return np.asarray(found).view(np.bool_)


def _rows_in_range(row_range: slice, code_filters: Sequence[CodeFilter]) -> Rows:
    """The rows of a range that meet all conditions."""
    masks = [code_filter.mask_of(row_range) for code_filter in code_filters]
    if not masks:
        return np.arange(row_range.start, row_range.stop, dtype=np.intp)
    rows: Rows = np.flatnonzero(functools.reduce(np.logical_and, masks))
    rows += row_range.start
    return rows


def _code_filter(
    shard_part: ShardPart,
    conditions: Sequence[RowCondition],
    columns: ColumnCodes,
    context: ReadContext,
) -> CodeFilter:
    """The filter by code for conditions that are all on one column."""
    column, stored = conditions[0].value.column, conditions[0].value.stored
    if stored is None:
        raise Unsupported
    dictionary = columns.dictionary(column, column_type(stored))
    counts = columns.counts(shard_part, column, dictionary, context)
    truths = [columns.truth(one.value, dictionary, context, one.strings) for one in conditions]
    size = min(map(len, truths))
    truth = functools.reduce(np.logical_and, [one[:size] for one in truths])
    share = float(counts[truth[: len(counts)]].sum()) / max(1, shard_part.data.rows)
    return CodeFilter(
        lambda: columns.all_codes(shard_part, column, dictionary, context),
        lambda: columns.ascends(shard_part, column, dictionary, context),
        truth,
        share,
    )


def _term_mask(values: Values, term: leaf_pb2.Term) -> Mask:
    constants = [orjson.loads(value) for value in term.values_json]
    numeric = all(isinstance(one, (int, float)) for one in constants)
    if not numeric or any(isinstance(one, bool) for one in constants) or not constants:
        raise Unsupported
    if term.operator in {"=", "in"}:
        mask: Mask = np.isin(values.numbers, np.asarray(constants))
    elif term.operator in _COMPARE:
        mask = _COMPARE[term.operator](values.numbers, constants[0])
    else:
        raise Unsupported
    return mask if values.valid is None else mask & values.valid
