"""The row filter: narrows a batch to the rows that meet a fragment's conditions.

Each condition is checked in the cheapest way that the batch allows:

1. Comparisons of numbers and times, and join keys, are checked with numpy.
2. A condition on a dictionary-encoded column is evaluated once for each term.
3. All others are evaluated by DuckDB in one call, if that saves reading other columns.

Like an index, the filter only removes rows that surely don't match, and the fragment's SQL decides
about the rest (I3). So a condition that fails here, perhaps on a value that another condition
excludes, is simply not checked.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial, reduce
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import members
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Engine
from leaf.engine.projection import Projection, engine_names, projection
from leaf.format.buffers import numbers_of, single_array, validity
from leaf.format.pages import is_integral
from leaf.kernels.grouping import Unsupported
from leaf.kernels.row_values import ReadContext, RowValue, ValueReader
from leaf.query.batches import Batch, Part, row_bytes
from leaf.query.conditions import conditions, stored_values
from leaf.query.list_reads import record_batch
from leaf.rows.pushed_rows import column_type
from leaf.segment.builder import tag_of
from leaf.segment.columns import SPAN_ROWS_MAX
from leaf.snapshot.selection import ColumnNeeds

Mask = NDArray[np.bool_]
_COMPARISONS: Final = frozenset({"=", "in", "<>", "<", "<=", ">", ">="})
_NARROWED_SHARE_MAX: Final = 0.5
"""If more rows of a batch match, removing the others costs more than it saves."""
_SAVED_BYTES_MIN: Final = 1 << 20
_SAVED_ROW_BYTES_MIN: Final = 32
"""DuckDB checks a batch only if its other columns have this many bytes, in all and in each row."""
_TERMS_PER_ROW_MAX: Final = 4
"""With more terms for each row that is scanned, a condition is evaluated on the rows."""
_KEY_SLOTS_MAX: Final = 1 << 24
_SLOTS_PER_KEY: Final = 32
_MIXER: Final = np.uint64(0x9E3779B97F4A7C15)
_CODE_RANGES_MAX: Final = 4
"""Comparing codes with this many ranges is faster than looking each of them up."""
_STRING_KEYS_MAX: Final = 1024
"""Arrow hashes the keys again for every batch of strings, so it gets no more than these."""


class Check(Protocol):
    """Decides which rows of a batch meet a condition."""

    def mask(self, batch: Batch) -> Mask | None:
        """True for the rows that match; None if this check can't tell for the batch."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """Compares a column of numbers or times with constants, as SQL does: NaN is the largest."""

    column: str
    operator: str
    values: Sequence[str | int | float]

    def mask(self, batch: Batch) -> Mask:
        """True for the rows that match."""
        column = batch.compact(self.column)
        numbers = numbers_of(column)
        match self.operator, self.values[0]:
            case "<", value:
                met = numbers < value
            case "<=", value:
                met = numbers <= value
            case ">", value:
                met = ~(numbers <= value)
            case ">=", value:
                met = ~(numbers < value)
            case "<>", value:
                met = numbers != value
            case _, value if len(self.values) == 1:
                met = numbers == value
            case _:
                met = np.isin(numbers, np.asarray(self.values))
        return _without_nulls(met, column)


class _IntegerKeys:
    """Keeps the rows whose integer or time is a join key, and a few others.

    Keys that lie close together have one flag each. Others share flags, by their hashes.
    """

    def __init__(self, column: str, keys: pa.Array) -> None:
        self._column = column
        numbers = numbers_of(keys).astype(np.int64)
        self._low = int(numbers.min()) - 1 if len(numbers) else 0
        spread = int(numbers.max(initial=self._low + 1)) - self._low
        bits = min(len(numbers) * _SLOTS_PER_KEY + (1 << 20), _KEY_SLOTS_MAX).bit_length() - 1
        is_close = spread <= 1 << bits and self._low >= np.iinfo(np.int64).min
        self._shift = None if is_close else np.uint64(64 - bits)
        # The first and the last flag stay false, for all numbers outside the keys' range.
        self._flags = np.zeros(2 + (spread if is_close else 1 << bits), dtype=bool)
        self._flags[self._slots(numbers)] = True

    def mask(self, batch: Batch) -> Mask:
        column = batch.compact(self._column)
        slots = self._slots(numbers_of(column))
        return _without_nulls(self._flags.take(slots, mode="clip"), column)

    def _slots(self, numbers: NDArray[np.integer]) -> NDArray[np.int64]:
        slots = numbers.astype(np.int64)
        if self._shift is None:
            slots -= self._low
        else:
            hashes = slots.view(np.uint64)
            hashes *= _MIXER
            hashes >>= self._shift
        return slots


class _Codes:
    """The codes of those terms of a dictionary that match. ``truth`` has each term's result."""

    def __init__(self, truth: Mask, null_matches: bool = False) -> None:
        self._truth = truth
        self._null_matches = null_matches
        self._edges = np.flatnonzero(np.diff(truth, prepend=False, append=False))

    def mask(self, codes: pa.Array) -> Mask:
        numbers = numbers_of(codes)
        if len(self._edges) > 2 * _CODE_RANGES_MAX:
            met = self._truth.take(numbers, mode="clip")
        else:
            met = np.zeros(len(numbers), dtype=bool)
            for begin, end in self._edges.reshape(-1, 2).tolist():
                met |= (numbers >= begin) & (numbers < end)
        if self._null_matches and codes.null_count:
            return met | ~validity(codes)
        return _without_nulls(met, codes)


@dataclass(frozen=True, eq=False)
class _AmongStrings:
    """Keeps the rows whose string is one of some values."""

    column: str
    values: pa.Array

    def mask(self, batch: Batch) -> Mask | None:
        terms = batch.part.dictionary(self.column)
        if terms is None and len(self.values) > _STRING_KEYS_MAX:
            return None
        column = batch.compact(self.column)
        if terms is None:
            return self._among(column)
        return batch.part.once(self, lambda: _Codes(self._among(terms))).mask(column)

    def _among(self, strings: pa.Array) -> Mask:
        one = len(self.values) == 1
        return _true(pc.equal(strings, self.values[0]) if one else pc.is_in(strings, self.values))


@dataclass(frozen=True, eq=False)
class _OnTerms:
    """Evaluates any condition on one column of strings once for each term of its dictionary."""

    column: str
    value: RowValue
    reader: ValueReader
    context: ReadContext

    def mask(self, batch: Batch) -> Mask | None:
        part = batch.part
        terms = part.dictionary(self.column)
        if terms is None or len(terms) > _TERMS_PER_ROW_MAX * len(batch) * _batches_of(part):
            return None
        codes = part.once(self, partial(self._codes, terms))
        return None if codes is None else codes.mask(batch.compact(self.column))

    def _codes(self, terms: pa.Array) -> _Codes | None:
        values = pa.chunked_array([terms, pa.nulls(1, terms.type)])
        try:
            results = self.reader.evaluated(self.value, values, self.context)
        except Unsupported:
            return None
        if results.type != pa.bool_():
            return None
        truth = _true(results)
        return _Codes(truth[:-1], null_matches=bool(truth[-1]))


@dataclass(frozen=True, slots=True)
class _Condition:
    """A condition, and the checks that are together equivalent to it, if there are any."""

    value: RowValue
    checks: Sequence[Check]


class RowFilter:
    """The conditions and key filters of one fragment. Thread-safe.

    ``complete`` says that they are the fragment's whole WHERE. Methods raise AlderError: CORRUPT,
    DEADLINE.
    """

    def __init__(
        self,
        fragment: leaf_pb2.Fragment,
        keys: Sequence[pa.ChunkedArray],
        context: ReadContext,
        engine: Engine,
    ) -> None:
        """``keys`` are the values of the fragment's key filters."""
        self._context = context
        self._engine = engine
        self._zone = fragment.time_zone
        self._bindings = {binding.name: binding for binding in fragment.columns}
        aggregates = fragment.HasField("aggregation")
        described = fragment.aggregation.conditions if aggregates else fragment.conditions
        # The filter drops whole documents, so the columns of elements are left to DuckDB.
        flat = {one.name for one in fragment.columns if members.is_member(one.path)}
        self.complete: Final = (aggregates or fragment.conditions_complete) and not (keys or flat)
        own = (one for one in described if flat.isdisjoint(one.value.columns))
        found = sorted(map(self._condition, own), key=_cost)
        self._conditions: Final = found
        filters = zip(fragment.key_filters, keys, strict=True)
        made = (
            self._key_check(one.column, single_array(values))
            for one, values in filters
            if one.column not in flat
        )
        self._key_checks: Final = [check for check in made if check is not None]
        self._rows_evaluated = self._rows_passed = 0
        self._engine_failed = False

    @property
    def needs(self) -> ColumnNeeds:
        """The columns that the conditions read."""
        return self._plan(self._conditions).needs

    def narrowed(self, batch: Batch, columns: Sequence[str]) -> Batch | None:
        """The batch without rows that can't match, where that pays; None if no row is left.

        ``columns`` are those that will be read for the rows that are left.
        """
        left, unchecked = _checked(batch, self._key_checks, self._conditions, exactly=False)
        if left is None or not unchecked:
            return left
        read = {name for one in unchecked for name in self._plan([one]).needs.stored}
        saved = row_bytes([name for name in columns if name not in read], batch.part.data)
        selective = self._rows_passed <= _NARROWED_SHARE_MAX * self._rows_evaluated
        if saved < max(_SAVED_ROW_BYTES_MIN, _SAVED_BYTES_MIN / len(left)) or not selective:
            return left
        mask = self._evaluated(left, unchecked)
        return left if mask is None else _narrowed(left, mask, exactly=False)

    def matching(
        self, batch: Batch, first: Sequence[Check], known: bool
    ) -> tuple[Batch | None, bool]:
        """The rows that pass ``first`` and may match, and whether all of them surely do.

        ``known``: all rows of the batch are known to meet the conditions.
        """
        left, unchecked = _checked(batch, first, () if known else self._conditions, exactly=True)
        if left is None or not unchecked:
            return left, known or self.complete
        mask = self._evaluated(left, unchecked)
        return (left, False) if mask is None else (_narrowed(left, mask, True), self.complete)

    def _evaluated(self, batch: Batch, unchecked: Sequence[_Condition]) -> Mask | None:
        """Which rows meet the conditions according to DuckDB; None if it fails on them."""
        if self._engine_failed:
            return None
        plan = self._plan(unchecked)
        schema = plan.needs.schema()
        named = pa.schema(zip(engine_names(len(schema)), schema.types, strict=True))
        table = pa.Table.from_batches([record_batch(batch, plan.needs, named)])
        # Only in a WHEN does DuckDB skip the later conditions for a row that fails an earlier one.
        test = " AND ".join(f"({one.value.expression})" for one in unchecked)
        sql = f"SELECT CASE WHEN {test} THEN true ELSE false END FROM rows"
        try:
            result = self._engine.run(
                table, plan.sql, sql, self._context.cancellation, zone=self._zone
            )
        except AlderError as error:
            if error.reason is Reason.DEADLINE:
                raise
            self._engine_failed = True
            return None
        mask = _true(single_array(result.column(0)))
        self._rows_evaluated += len(mask)
        self._rows_passed += int(np.count_nonzero(mask))
        return mask

    def _plan(self, some: Sequence[_Condition]) -> Projection:
        bindings = {binding.name: binding for one in some for binding in one.value.bindings}
        return projection([*bindings.values()], self._context.fields, self._context.keyed)

    def _condition(self, message: leaf_pb2.RowCondition) -> _Condition:
        names = message.value.columns
        if not names or not set(names) <= set(self._bindings):
            raise invalid("a condition of the fragment reads a column that the fragment lacks")
        value = RowValue(
            tuple(self._bindings[name] for name in names), message.value.sql, self._zone
        )
        column = plain_column(value)
        if column is None:
            return _Condition(value, ())
        terms = conditions(leaf_pb2.Fragment(columns=value.bindings, terms=message.terms))
        terms = terms if len(terms) == len(message.terms) else ()
        kind, tag = column_type(column), tag_of(column)
        if kind == pa.string():
            if len(terms) == 1 and terms[0].operator in {"=", "in"}:
                strings = stored_values(terms[0], tag, mixed=False)
                if strings:
                    return _Condition(value, [_AmongStrings(column, pa.array(strings, kind))])
            on_terms = _OnTerms(column, value, ValueReader(self._engine), self._context)
            return _Condition(value, [on_terms])
        checks = [
            Comparison(column, term.operator, constants)
            for term in terms
            if term.operator in _COMPARISONS and (is_integral(kind) or kind == pa.float64())
            if (constants := stored_values(term, tag, mixed=False))
        ]
        return _Condition(value, checks if len(checks) == len(terms) else ())

    def _key_check(self, name: str, keys: pa.Array) -> Check | None:
        binding = self._bindings.get(name)
        column = None if binding is None else plain_column(RowValue((binding,), ""))
        if column is None or keys.type != column_type(column) or keys.null_count:
            return None
        if keys.type == pa.string():
            return _AmongStrings(column, keys)
        return _IntegerKeys(column, keys) if is_integral(keys.type) else None


def _checked(
    batch: Batch, first: Sequence[Check], others: Sequence[_Condition], exactly: bool
) -> tuple[Batch | None, list[_Condition]]:
    """Applies all checks. Also returns the conditions that none of them could decide."""
    unchecked: list[_Condition] = []
    steps = [([one], None) for one in first] + [(one.checks, one) for one in others]
    met: Mask | None = None
    for checks, condition in steps:
        masks = [mask for check in checks if (mask := check.mask(batch)) is not None]
        if condition is not None and (not masks or len(masks) < len(checks)):
            unchecked.append(condition)
        if masks:
            met = reduce(np.logical_and, masks if met is None else [met, *masks])
            # Comparing a whole column again is cheaper than picking from it, unless few are left.
            if np.count_nonzero(met) * 8 <= len(batch):
                left, met = _narrowed(batch, met, exactly=True), None
                if left is None:
                    return None, []
                batch = left
    return batch if met is None else _narrowed(batch, met, exactly), unchecked


def plain_column(value: RowValue) -> str | None:
    """The stored column that holds the only input of a value, without any conversion."""
    return "_time" if [one.path for one in value.bindings] == ["_time"] else value.stored


def _cost(condition: _Condition) -> int:
    """Orders conditions so that the cheapest checks come first."""
    kinds = (Comparison, _AmongStrings, _OnTerms)
    return kinds.index(type(condition.checks[0])) if condition.checks else len(kinds)


def _batches_of(part: Part) -> int:
    return -(-part.data.rows // SPAN_ROWS_MAX)


def _narrowed(batch: Batch, mask: Mask, exactly: bool) -> Batch | None:
    count = int(np.count_nonzero(mask))
    if not count:
        return None
    whole = count == len(batch) or (not exactly and count > _NARROWED_SHARE_MAX * len(batch))
    return batch if whole else batch.narrowed(mask)


def _without_nulls(mask: Mask, column: pa.Array) -> Mask:
    return mask & validity(column) if column.null_count else mask


def _true(results: pa.Array) -> Mask:
    mask: Mask = results.fill_null(False).to_numpy(zero_copy_only=False)
    return mask
