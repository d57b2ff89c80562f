"""Narrows the candidate rows of a segment by conditions with several branches, such as a word that
may be in any field.

Each branch uses the indexes of its own field. A single field without an index for words would
leave all rows, so that one column is read and tested here. So are the blocks that a word filter
leaves. A derived column is searched in the indexes of the columns that it is made from.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import numpy as np

from alder.catalog.field_types import EMPTY_LIST, column_name
from alder_common.fragments.derived_columns import Derivation, DerivedColumn, derived_column
from alder_common.sql import text_search
from leaf.indexes import word_filter
from leaf.indexes.row_sets import RowSet, all_rows, no_rows, of_numbers, of_unordered, union
from leaf.query.index_filter import (
    WHOLE_SHARE,
    CandidateRows,
    IndexScope,
    filter_by_indexes,
    match_column,
)
from leaf.scan.checks import Comparison
from leaf.scan.conditions import Condition, stored_values
from leaf.scan.word_conditions import INDEX_KINDS
from leaf.segment.reader import Segment
from leaf.snapshot.derived_values import WITH_STRINGS, ordinary_columns, sparse_values, with_words
from leaf.snapshot.phrase_rows import FILTERED_SHARE, Mask, PhraseRows, Rows, picked

_ROWS_FEW: Final = 64
"""Checking so many rows costs less than a lookup for each branch."""
_SAMPLE_ROWS: Final = 1 << 14
"""If most of this many first rows match, the search would not narrow the rows enough to pay."""
_WITHOUT_STRINGS: Final = frozenset(
    {"int", "float", "bool", "list<int>", "list<float>", "list<bool>", EMPTY_LIST}
)


def candidate_rows(
    segment: Segment, wanted: Sequence[Condition], scope: IndexScope, check: Callable[[], None]
) -> CandidateRows:
    """The rows that can meet all conditions. Raises CORRUPT, and the errors of ``check``."""
    found = filter_by_indexes(segment, wanted, scope)
    searches = [one for one in wanted if one.branches or derived_column(one.path)]
    is_filtered = any(path.startswith(word_filter.PATH) for path in found.paths)
    if is_filtered and found.count * FILTERED_SHARE <= segment.rows:
        searches += [one for one in wanted if one.operator == text_search.OPERATOR]
    if not searches or found.count <= _ROWS_FEW:
        return found
    search = _Search(segment, scope, check)
    rows = search.of_all(searches, search.rows_of(found))
    is_whole = rows.count > WHOLE_SHARE * segment.rows
    if is_whole or rows.count >= found.count:
        return found
    return CandidateRows(tuple(search.paths), rows.count, not rows.count, lambda: rows)


@dataclass(frozen=True)
class _Search:
    """Each method returns those of the rows ``within`` that may match."""

    segment: Segment
    scope: IndexScope
    check: Callable[[], None]
    paths: dict[str, None] = field(default_factory=dict)

    def rows_of(self, found: CandidateRows) -> RowSet:
        self.paths.update(dict.fromkeys(found.paths))
        return found.row_set or all_rows(self.segment.rows)

    def of_all(self, conditions: Sequence[Condition], within: RowSet) -> RowSet:
        simple = [one for one in conditions if one.operator != text_search.OPERATOR]
        if any(not one.branches for one in simple):
            found = filter_by_indexes(self.segment, simple, self.scope)
            within = within.intersected(self.rows_of(found))
        for one in conditions:
            self.check()
            if one.branches:
                within = self._of_any(one.branches, within)
            elif derived := derived_column(one.path):
                within = self._with_derived(one, derived, within)
            elif one.operator == text_search.OPERATOR and not one.tags:
                tags = sorted({*self.scope.fields.get(one.path, ())} - _WITHOUT_STRINGS)
                within = union([self._with_words(one, tag, within) for tag in tags])
        return within

    def _of_any(self, branches: Sequence[Sequence[Condition]], within: RowSet) -> RowSet:
        found = no_rows()
        for branch in branches:
            if found.count >= WHOLE_SHARE * within.count:
                return within
            found = found.united(self.of_all(branch, within))
        return found

    def _with_words(self, condition: Condition, tag: str, within: RowSet) -> RowSet:
        name = column_name(tag, condition.path)
        if not self.segment.has(name):
            return no_rows()
        if tag not in WITH_STRINGS or not within.count:
            return within
        if self._finds_words:
            each = (PhraseRows(self.segment, name, str(p), self.check) for p in condition.values)
            return union([self._with_phrase(one, condition.path, within) for one in each])
        indexes = self.segment.indexes(name)
        if found := match_column(indexes, condition.operator, condition.values, self.scope):
            self.paths[f"{found.path}({condition.path})"] = None
            return within.intersected(found.rows())
        return within

    def _with_phrase(self, search: PhraseRows, path: str, within: RowSet) -> RowSet:
        self.paths[f"{search.lookup.path}({path})"] = None
        indexed, has_blocks = search.lookup.rows, search.lookup.path == word_filter.PATH
        if indexed is not None and (search.lookup.exact or not has_blocks):
            return within.intersected(indexed) if indexed.count else indexed
        return _matching(search.mask, within)

    def _with_derived(self, condition: Condition, column: DerivedColumn, within: RowSet) -> RowSet:
        if not (within.count and self._finds_words):
            return within
        if (column.kind, condition.operator) == (Derivation.WORDS, "not null"):
            self.paths[str(column)] = None
            return _matching(partial(with_words, self.segment, column), within)
        if (column.kind, condition.operator) != (Derivation.VALUES, "has"):
            return within
        equal, found = replace(condition, operator="="), []
        if not (values := stored_values(equal, column.argument, mixed=False)):
            return within
        for name in ordinary_columns(self.segment, column):
            operator = "has" if name.startswith("list<") else "="
            own = match_column(self.segment.indexes(name), operator, values, self.scope)
            if own is None or own.count > WHOLE_SHARE * within.count:
                return within
            found.append(own.rows())
        for sparse in sparse_values(self.segment, column):
            entries, rows = sparse.within(range(self.segment.rows))
            if sparse.tag == column.argument:
                rows = rows[Comparison("", "=", values).of(sparse.read(entries))]
            found.append(of_unordered(rows.astype(np.uint32)))
        self.paths[str(column)] = None
        return within.intersected(union(found))

    @property
    def _finds_words(self) -> bool:
        return not any(kind in self.scope.excluded_indexes for kind in INDEX_KINDS)


def _matching(mask: Callable[[Rows | range], Mask], within: RowSet) -> RowSet:
    """Tests rows, unless so many of the first ones match that this would not pay."""
    rows = within.range_or_rows()
    if len(rows) > _SAMPLE_ROWS and mask(rows[:_SAMPLE_ROWS]).mean() > WHOLE_SHARE:
        return within
    return of_numbers(picked(rows, mask(rows)).astype(np.uint32))
