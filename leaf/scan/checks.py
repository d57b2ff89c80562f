"""Checks simple conditions and join keys on batches, without DuckDB.

A check is exact: it gives the rows for which SQL finds the condition true, or no result at all.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import EMPTY_LIST, column_name
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import list_offsets, numbers_of, single_array, true_mask, validity
from alder_common.catalog import members
from leaf.compiled import loops
from leaf.format.pages import is_integral
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import is_id, parse_ids
from leaf.scan.batches import Batch
from leaf.scan.conditions import (
    EQUAL_OR_IN,
    NULL_TESTS,
    Condition,
    Scalar,
    stored_values,
    values_for,
)
from leaf.scan.lookup_values import BoundColumn
from leaf.scan.row_values import plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.columns import SPAN_ROWS_MAX
from leaf.snapshot.selection import list_paths, row_ids_of

Mask = NDArray[np.bool_]
TAGS: Final = {
    pa.string(): "string",
    pa.int32(): "int",
    pa.int64(): "int",
    pa.float64(): "float",
    pa.timestamp("us"): "timestamp",
    pa.date32(): "date",
}
"""The types that Arrow and numpy put in the same order as SQL does, apart from NaN."""
_STRING_TESTS: Final = {
    "=": pc.equal,
    "<>": pc.not_equal,
    "<": pc.less,
    "<=": pc.less_equal,
    ">": pc.greater,
    ">=": pc.greater_equal,
}
_OF_ELEMENTS: Final = frozenset({"has", "has any"})
_STRING_LIST: Final = "list<string>"
_ELEMENTS_MAX: Final = 1 << 18
_TERMS_PER_ROW_MAX: Final = 4
"""With more dictionary terms for each scanned row, a condition is checked on the rows."""
_KEY_SLOTS_MAX: Final = 1 << 24
_SLOTS_PER_KEY: Final = 32
_MIXER: Final = 0x1E3779B97F4A7C15
_COMPARISONS_MAX: Final = 6
"""Comparing a column with this many values or ranges is faster than a lookup for each row."""
_STRINGS_FEW: Final = 16
"""Python compares this many strings before Arrow has chosen its function."""
_SEARCHED_ROWS_MAX: Final = 4096
_STRING_KEYS_MAX: Final = 1024
"""Arrow hashes the keys again for every batch of strings, so it gets no more than these."""


class Check(Protocol):
    """Decides which rows of a batch meet a condition."""

    def mask(self, batch: Batch) -> Mask | None:
        """True for the rows that match; None if this check can't tell for the batch."""


@dataclass(frozen=True)
class Comparison:
    """Compares a stored column with constants, as SQL does: NaN is the largest number."""

    column: str
    operator: str
    values: tuple[Scalar, ...]

    def mask(self, batch: Batch) -> Mask:
        """True for the rows that match."""
        if self.operator in NULL_TESTS or batch.part.dictionary(self.column) is None:
            return self.of(batch.compact(self.column))
        found = mask_by_terms(batch, self.column, self, lambda terms: TermMatches(self.of(terms)))
        return self.of(batch.column(self.column, pa.string())) if found is None else found

    def of(self, column: pa.Array) -> Mask:
        """True for the values that match."""
        if self.operator in NULL_TESTS:
            return ~validity(column) if self.operator == "null" else validity(column)
        if isinstance(first := self.values[0], str):
            if self.operator == "prefix":
                return true_mask(pc.starts_with(column, first))
            if self.operator in EQUAL_OR_IN and len(column) * len(self.values) <= _STRINGS_FEW:
                return np.asarray([one in self.values for one in column.to_pylist()], np.bool_)
            if self.operator == "in":
                return true_mask(pc.is_in(column, self._strings))
            return true_mask(_STRING_TESTS[self.operator](column, self._strings[0]))
        numbers = true_mask(column) if column.type == pa.bool_() else numbers_of(column)
        is_float = numbers.dtype.kind == "f"
        match self.operator:
            case "<":
                met = numbers < first
            case "<=":
                met = numbers <= first
            case ">":
                met = ~(numbers <= first) if is_float else numbers > first
            case ">=":
                met = ~(numbers < first) if is_float else numbers >= first
            case "<>":
                met = numbers != first
            case _ if len(self.values) <= _COMPARISONS_MAX:
                met = reduce(np.logical_or, (numbers == one for one in self.values))
            case _:
                met = np.isin(numbers, np.asarray(self.values))
        return _without_nulls(met, column)

    @cached_property
    def _strings(self) -> pa.Array:
        return pa.array(self.values, pa.string())


class TermMatches:
    """The result of a condition for each term of a dictionary, and for NULL."""

    def __init__(self, truth: Mask, null_matches: bool = False) -> None:
        self._truth = truth
        self._null_matches = null_matches
        padded = np.concatenate([[False], truth, [False]])
        edges = np.flatnonzero(padded[1:] != padded[:-1])
        self._ranges = edges.reshape(-1, 2).tolist() if len(edges) <= 2 * _COMPARISONS_MAX else None

    def mask(self, codes: pa.Array) -> Mask:
        """True for the codes whose terms match."""
        numbers = numbers_of(codes)
        if self._ranges is None:
            met = self._truth.take(numbers, mode="clip")
        else:
            masks = [
                numbers == begin if end == begin + 1 else (numbers >= begin) & (numbers < end)
                for begin, end in self._ranges
            ]
            met = reduce(np.logical_or, masks) if masks else np.zeros(len(numbers), dtype=bool)
        if self._null_matches and codes.null_count:
            return met | ~validity(codes)
        return _without_nulls(met, codes)


def joined_masks(masks: Sequence[Mask | None]) -> Mask | None:
    """The mask of several batches together; None if a check can't tell for one of them."""
    known = [one for one in masks if one is not None]
    return np.concatenate(known) if len(known) == len(masks) else None


def mask_by_terms(
    batch: Batch, column: str, key: Hashable, decide: Callable[[pa.Array], TermMatches | None]
) -> Mask | None:
    """Decides the condition ``key`` once per dictionary term; None if that would not save work."""
    part = batch.part
    extent = max(SPAN_ROWS_MAX, int(batch.rows[-1] - batch.rows[0]) + 1)
    terms, batches = part.dictionary(column), -(-part.data.rows // extent)
    if terms is None or len(terms) > _TERMS_PER_ROW_MAX * len(batch) * batches:
        return None
    matches = part.derived(key, lambda: decide(terms), len(terms))
    return None if matches is None else matches.mask(batch.compact(column))


@dataclass(frozen=True, slots=True)
class _ComputedColumn:
    """Compares a column that is not stored as such: a system field, or numbers of mixed types."""

    comparison: Comparison
    values: BoundColumn

    def mask(self, batch: Batch) -> Mask:
        column = self.values.of(batch.selected(), batch.part.streams)
        return self.comparison.of(single_array(column))


@dataclass(frozen=True, slots=True)
class Exclusion:
    """Keeps the rows that another check rejects, including those for which it is NULL."""

    check: Check

    def mask(self, batch: Batch) -> Mask | None:
        """True for the rows that are kept; None if the other check can't tell."""
        found = self.check.mask(batch)
        return None if found is None else ~found


@dataclass(frozen=True, slots=True)
class AnyString:
    """Keeps the rows whose list of strings has an element that matches."""

    comparison: Comparison

    @property
    def column(self) -> str:
        """The stored column of lists."""
        return self.comparison.column

    def mask(self, batch: Batch) -> Mask:
        """True for the rows that match."""
        return self.of(batch.compact(self.column))

    def of(self, lists: pa.Array) -> Mask:
        """True for the lists that match."""
        found, ends = np.zeros(len(lists), dtype=bool), list_offsets(lists)
        elements = self.comparison.of(lists.values.slice(ends[0], ends[-1] - ends[0]))
        found[ends.searchsorted(np.flatnonzero(elements) + ends[0], "right") - 1] = True
        return _without_nulls(found, lists)


ValueCheck = Comparison | AnyString
"""A check that needs only the values of one stored column."""


@dataclass(frozen=True, slots=True)
class AnyElement:
    """Keeps the documents in which the member at ``path`` matches for some element."""

    comparison: Comparison
    path: str

    def mask(self, batch: Batch) -> Mask | None:
        """True for the documents that match; None if they have too many elements."""
        found, owners = np.zeros(len(batch), dtype=bool), np.arange(len(batch))
        for path in list_paths(members.list_path(self.path)):
            batch, counts = batch.elements(path)
            if len(batch) > _ELEMENTS_MAX:
                return None
            owners = owners.repeat(counts)
        if len(batch):
            found[owners[self.comparison.mask(batch)]] = True
        return found


@dataclass(frozen=True, slots=True)
class IdCheck:
    """Compares the ids of rows without a key, which are their positions in the log."""

    condition: Condition

    def mask(self, batch: Batch) -> Mask:
        """True for the rows with one of the ids."""
        ids = (one for one in self.condition.values if isinstance(one, str) and is_id(one))
        wanted = batch.part.once(self, lambda: parse_ids(ids, batch.part.streams))
        return np.isin(row_ids_of(batch.selected()), wanted)


class IntegerKeys:
    """Keeps the rows whose integer or time is a join key.

    Keys that lie close together have one flag each. Others share flags by their hashes, and the
    rows that pass these are then searched among the keys.
    """

    def __init__(self, column: str, keys: pa.Array) -> None:
        self._column = column
        self._keys = np.sort(numbers_of(keys)).astype(np.int64, copy=False)
        low, high = self._keys[[0, -1]].tolist() if len(keys) else (0, 0)
        bits = min(len(keys) * _SLOTS_PER_KEY + (1 << 20), _KEY_SLOTS_MAX).bit_length() - 1
        self._is_close = high - low < 1 << bits
        self._slots = (low, 1, 0) if self._is_close else (0, _MIXER, 64 - bits)
        # The last flag stays false, for all numbers outside the keys' range.
        self._size = 1 + (high - low + 1 if self._is_close else 1 << bits)

    def mask(self, batch: Batch) -> Mask:
        """True for the rows that have one of the keys."""
        column = batch.compact(self._column)
        numbers = numbers_of(column)
        if len(numbers) <= _SEARCHED_ROWS_MAX and len(self._keys):
            return _without_nulls(self._searched(numbers), column)
        met = loops.look_up_flags(self._flags, numbers, *self._slots)
        if not self._is_close:
            passed = np.flatnonzero(met)
            met[passed] = self._searched(numbers[passed])
        return _without_nulls(met, column)

    @cached_property
    def _flags(self) -> Mask:
        flags = np.zeros(self._size, dtype=bool)
        flags[loops.flag_slots(self._keys, *self._slots)] = True
        return flags

    def _searched(self, numbers: NDArray[np.integer]) -> Mask:
        found: Mask = self._keys.take(self._keys.searchsorted(numbers), mode="clip") == numbers
        return found


@dataclass(frozen=True, eq=False)
class _StringKeys:
    """Keeps the rows whose string is a join key."""

    column: str
    keys: pa.Array

    def mask(self, batch: Batch) -> Mask | None:
        found = mask_by_terms(batch, self.column, self, lambda terms: TermMatches(self._of(terms)))
        if found is None and len(self.keys) <= _STRING_KEYS_MAX:
            return self._of(batch.column(self.column, pa.string()))
        return found

    def _of(self, strings: pa.Array) -> Mask:
        return true_mask(pc.is_in(strings, self.keys))


def key_check(binding: leaf_pb2.ColumnBinding, keys: pa.Array) -> Check | None:
    """The check of a semi-join filter on a column; None if DuckDB must apply the filter."""
    column = None if members.is_member(binding.path) else plain_column(binding)
    if column is None or keys.type != column_type(column) or keys.null_count:
        return None
    if keys.type == pa.string():
        return _StringKeys(column, keys)
    return IntegerKeys(column, keys) if is_integral(keys.type) else None


class TermChecks:
    """Makes the checks of terms on some columns."""

    def __init__(self, bindings: Sequence[leaf_pb2.ColumnBinding], keyed: bool) -> None:
        self._keyed = keyed
        # Beside the columns of its single types, a term is about the whole field.
        self._bindings = {
            (one.path, tuple(one.types) * members.is_member(one.path)): one
            for one in sorted(bindings, key=lambda one: not one.other_types)
        }
        self._plain: dict[tuple[str, tuple[str, ...]], tuple[str, str | None]] = {}
        """The stored column and its tag, where values are compared as they are stored."""
        for (path, tags), binding in self._bindings.items():
            if not tags and (
                column := "_key" if path == "_id" and keyed else plain_column(binding)
            ):
                self._plain[path, tags] = column, _tag_of(column_type(column))

    def of(self, terms: Sequence[Condition]) -> list[Check] | None:
        """One check for each term; None if any term needs DuckDB."""
        try:
            return [*map(self.one, terms)]
        except Unsupported:
            return None

    def one(self, term: Condition) -> Check:
        """The check of a term. Raises Unsupported if it needs DuckDB."""
        key = term.path, term.tags
        if key not in self._bindings:
            raise Unsupported
        if term.path == "_id" and not self._keyed and term.operator in EQUAL_OR_IN:
            return IdCheck(term)
        if key in self._plain and term.operator not in _OF_ELEMENTS:
            return _comparison(term, *self._plain[key])
        return _other_check(term, self._bindings[key], self._keyed)


def _other_check(term: Condition, binding: leaf_pb2.ColumnBinding, keyed: bool) -> Check:
    if term.operator in _OF_ELEMENTS:
        strings = stored_values(term, _STRING_LIST, mixed=False)
        if not strings or binding.overflow or {*binding.types} - {EMPTY_LIST} != {_STRING_LIST}:
            raise Unsupported
        return AnyString(Comparison(column_name(_STRING_LIST, term.path), "in", strings))
    values = BoundColumn(binding, binding.types, keyed)
    if not term.tags:
        return _ComputedColumn(_comparison(term, "", _tag_of(values.kind)), values)
    if len(term.tags) > 1:
        raise Unsupported
    column = column_name(term.tags[0], term.path)
    return AnyElement(_comparison(term, column, _tag_of(values.kind)), term.path)


def _tag_of(kind: pa.DataType) -> str | None:
    return "bool" if kind == pa.bool_() else TAGS.get(kind)


def _comparison(term: Condition, column: str, tag: str | None) -> Comparison:
    operator = term.operator
    if tag and operator in NULL_TESTS:
        return Comparison(column, operator, ())
    is_known = (
        operator in _STRING_TESTS or operator == "in" or (operator, tag) == ("prefix", "string")
    )
    values = values_for(term, tag, False) if tag and is_known else None
    if not values:
        raise Unsupported
    return Comparison(column, operator, values)


def _without_nulls(mask: Mask, column: pa.Array) -> Mask:
    return mask & validity(column) if column.null_count else mask
