"""The row filter: narrows a batch to the rows that meet a fragment's conditions.

Each condition is evaluated in the cheapest way that the batch allows:

1. Comparisons with constants, and join keys, are checked directly (:mod:`leaf.scan.checks`).
   So are patterns, and conditions on words (:mod:`leaf.scan.word_conditions`).
2. Any other condition on a dictionary-encoded column is evaluated once for each term.
3. The rest are evaluated by DuckDB in one call, if that saves reading other columns.

A condition may fail on a value that another condition excludes. So one that fails here counts as
undecided. The fragment's SQL then evaluates it, and raises the error if it is a real one (I3).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa

from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import true_mask
from leaf.engine.projection import Projection, reads_lists
from leaf.scan.batches import Batch, row_bytes
from leaf.scan.checks import Check, Comparison, Mask, TermChecks, TermMatches, mask_by_terms
from leaf.scan.conditions import Condition, conditions
from leaf.scan.list_reads import record_batch
from leaf.scan.row_values import RowValue, ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.scan.word_conditions import WordCondition, of_terms
from leaf.snapshot.selection import ColumnNeeds

_NARROWED_SHARE_MAX: Final = 0.5
"""If more rows of a batch match, removing the others costs more than it saves."""
_WORD_ROWS_MIN: Final = 256
"""Fewer rows are not searched for words first, because the fragment's SQL tests them anyway."""
_SAVED_BYTES_MIN: Final = 1 << 20
_SAVED_ROW_BYTES_MIN: Final = 32
"""DuckDB checks a batch only if its other columns have this many bytes, in all and in each row."""


@dataclass(frozen=True, slots=True)
class RowCondition:
    """A condition, and the checks and the index terms that are equivalent to it, if any."""

    value: RowValue
    checks: Sequence[Check]
    terms: Sequence[Condition] = ()
    words: WordCondition | None = None

    @classmethod
    def of(
        cls,
        message: leaf_pb2.RowCondition,
        bindings: Mapping[str, leaf_pb2.ColumnBinding],
        zone: str,
        keyed: bool,
    ) -> RowCondition:
        """Prepares a condition of a fragment. Raises AlderError(INVALID_ARGUMENT)."""
        names = message.value.columns
        if not names or not set(names) <= set(bindings):
            raise invalid("a condition of the fragment reads a column that the fragment lacks")
        value = RowValue(tuple(bindings[name] for name in names), message.value.sql, zone)
        if search := of_terms(message.terms, value.bindings, keyed):
            if isinstance(search, WordCondition) and search.has_phrase:
                return cls(value, (), words=search)
            return cls(value, [search])
        terms = conditions(leaf_pb2.Fragment(columns=value.bindings, terms=message.terms))
        if len(terms) < len(message.terms) or any(map(reads_lists, value.bindings)):
            return cls(value, ())
        return cls(value, TermChecks(value.bindings, keyed).of(terms) or (), terms)

    def cost(self) -> tuple[bool, ...]:
        """A sort key that puts the cheapest conditions first."""
        is_plain = all(isinstance(one, Comparison) for one in self.checks)
        is_string = self.value.bindings[0].sql_type == "VARCHAR"
        return bool(self.words), not self.checks, not is_plain, is_string

    def mask(self, batch: Batch, reader: ValueReader) -> Mask | None:
        """True for the rows that match; None if DuckDB would have to evaluate each row."""
        if self.words and reader.finds_words:
            return self.words.mask(batch, reader)
        value = self.value
        masks = [mask for check in self.checks if (mask := check.mask(batch)) is not None]
        if masks and len(masks) == len(self.checks):
            return reduce(np.logical_and, masks)

        def decide(terms: pa.Array) -> TermMatches | None:
            try:
                results = reader.of_terms(value, terms)
            except Unsupported:
                return None
            if results.type != pa.bool_():
                return None
            truth = true_mask(results)
            return TermMatches(truth[1:], null_matches=bool(truth[0]))

        return mask_by_terms(batch, value.stored, value.key, decide) if value.stored else None


@dataclass(eq=False)
class RowFilter:
    """The conditions and key filters of one run of a fragment. Thread-safe.

    ``complete`` says that a row is in the fragment's input if it passes all of them. Methods raise
    AlderError: CORRUPT, DEADLINE.
    """

    checks: Sequence[Check]
    conditions: Sequence[RowCondition]
    complete: bool
    reader: ValueReader
    _rows_evaluated: int = 0
    _rows_passed: int = 0
    _engine_failed: bool = False

    @property
    def needs(self) -> ColumnNeeds:
        """The columns that the conditions read."""
        return self._plan(self.conditions).needs

    def narrowed(self, batch: Batch, columns: Sequence[str]) -> Batch | None:
        """The batch without rows that can't match, where that pays; None if no row is left.

        ``columns`` are those that will be read for the rows that are left. Rows that fail a key
        filter are always removed.
        """
        useful = (one for one in self.conditions if not one.words or len(batch) >= _WORD_ROWS_MIN)
        left, undecided = self.checked(batch, [*self.checks, *useful], bool(self.checks))
        others = [one for one in undecided if isinstance(one, RowCondition)]
        if left is None or not others:
            return left
        read = self._plan(others).needs.stored
        saved = row_bytes([name for name in columns if name not in read], batch.part.data)
        selective = self._rows_passed <= _NARROWED_SHARE_MAX * self._rows_evaluated
        if saved < max(_SAVED_ROW_BYTES_MIN, _SAVED_BYTES_MIN / len(left)) or not selective:
            return left
        mask = self._evaluated(left, others)
        return left if mask is None else _narrowed(left, mask, exactly=False)

    def matching(
        self, batch: Batch, first: Sequence[Check], known: bool
    ) -> tuple[Batch | None, bool]:
        """The rows that pass ``first`` and may match, and whether all of them surely do.

        ``known``: all rows of the batch are known to pass the filter.
        """
        steps: Sequence[Check | RowCondition] = (
            first if known else [*first, *self.checks, *self.conditions]
        )
        left, undecided = self.checked(batch, steps)
        others = [one for one in undecided if isinstance(one, RowCondition)]
        is_exact = (known or self.complete) and len(others) == len(undecided)
        if left is None or not others:
            return left, is_exact
        mask = self._evaluated(left, others)
        return (left, False) if mask is None else (_narrowed(left, mask, True), is_exact)

    def checked(
        self, batch: Batch, steps: Sequence[Check | RowCondition], exactly: bool = True
    ) -> tuple[Batch | None, list[Check | RowCondition]]:
        """The rows that pass those steps that need no DuckDB for each row, and the other steps."""
        undecided = []
        met: Mask | None = None
        for step in steps:
            if isinstance(step, RowCondition):
                mask = step.mask(batch, self.reader)
            else:
                mask = step.mask(batch)
            if mask is None:
                undecided.append(step)
                continue
            met = mask if met is None else met & mask
            # Comparing a whole column again is cheaper than picking from it, unless few are left.
            if (count := np.count_nonzero(met)) * 8 <= len(batch):
                if not count:
                    return None, []
                batch, met = batch.narrowed(met), None
        return batch if met is None else _narrowed(batch, met, exactly), undecided

    def values(self, batch: Batch, value: RowValue) -> pa.Array:
        """Evaluates an expression for each row with DuckDB. Raises Unsupported if that fails."""
        plan = self.reader.projection(value.bindings)
        rows = record_batch(batch, plan.needs, plan.needs.schema())
        return self.reader.run(pa.Table.from_batches([rows]), plan.sql, value)

    def _evaluated(self, batch: Batch, some: Sequence[RowCondition]) -> Mask | None:
        """Which rows meet the conditions according to DuckDB; None if it fails on them."""
        if self._engine_failed:
            return None
        try:
            mask = true_mask(self.values(batch, all_of(some)))
        except Unsupported:
            self._engine_failed = True
            return None
        self._rows_evaluated += len(mask)
        self._rows_passed += int(np.count_nonzero(mask))
        return mask

    def _plan(self, some: Sequence[RowCondition]) -> Projection:
        return self.reader.projection(_bindings(some))


def all_of(some: Sequence[RowCondition]) -> RowValue:
    """A value that is true where all conditions are, and false elsewhere."""
    # Only in a WHEN does DuckDB skip the later conditions for a row that fails an earlier one.
    test = " AND ".join(f"({one.value.expression})" for one in some)
    zone = max(one.value.zone for one in some)
    return RowValue(_bindings(some), f"CASE WHEN {test} THEN true ELSE false END", zone)


def _bindings(some: Sequence[RowCondition]) -> tuple[leaf_pb2.ColumnBinding, ...]:
    return tuple({binding.name: binding for one in some for binding in one.value.bindings}.values())


def _narrowed(batch: Batch, mask: Mask, exactly: bool) -> Batch | None:
    count = int(np.count_nonzero(mask))
    if not count:
        return None
    whole = count == len(batch) or (not exactly and count > _NARROWED_SHARE_MAX * len(batch))
    return batch if whole else batch.narrowed(mask)
