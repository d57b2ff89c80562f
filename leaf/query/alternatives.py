"""Narrows the candidate rows of a segment by conditions with several branches, such as a word that
may be in any field.

Each branch uses the indexes of its own field. A single field without an index for words, such as a
request id, would leave all rows, so that one column is read and tested here.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import EMPTY_LIST, column_name
from alder.sql import text_search
from leaf.format.segment_meta import Index
from leaf.indexes.row_sets import RowSet, all_rows, no_rows, of_numbers, of_unordered, union
from leaf.indexes.words import may_hold
from leaf.query.index_filter import (
    WHOLE_SHARE,
    CandidateRows,
    IndexScope,
    filter_by_indexes,
    match_column,
)
from leaf.scan.conditions import Condition
from leaf.segment.reader import Segment

COLUMN_SCAN: Final = "word scan"
_ROWS_FEW: Final = 64
"""Checking so many rows costs less than a lookup for each branch."""
_BATCH_ROWS: Final = 1 << 14
_WITH_STRINGS: Final = frozenset({"string", "list<string>", "json"})
_WITHOUT_STRINGS: Final = frozenset(
    {"int", "float", "bool", "list<int>", "list<float>", "list<bool>", EMPTY_LIST}
)


def candidate_rows(
    segment: Segment, wanted: Sequence[Condition], scope: IndexScope, check: Callable[[], None]
) -> CandidateRows:
    """The rows that can meet all conditions. Raises CORRUPT, and the errors of ``check``."""
    found = filter_by_indexes(segment, wanted, scope)
    with_branches = [one for one in wanted if one.branches]
    if not with_branches or found.count <= _ROWS_FEW:
        return found
    search = _Search(segment, scope, check)
    rows = search.of_all(with_branches, search.rows_of(found))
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
        rows = found.rows
        return all_rows(self.segment.rows) if rows is None else of_numbers(rows.astype(np.uint32))

    def of_all(self, conditions: Sequence[Condition], within: RowSet) -> RowSet:
        simple = [one for one in conditions if one.operator != text_search.OPERATOR]
        if any(not one.branches for one in simple):
            found = filter_by_indexes(self.segment, simple, self.scope)
            within = within.intersected(self.rows_of(found))
        for one in conditions:
            self.check()
            if one.branches:
                within = self._of_any(one.branches, within)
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
        if tag not in _WITH_STRINGS:
            return within
        indexes = self.segment.indexes(name)
        if found := match_column(indexes, condition.operator, condition.values, self.scope):
            self.paths[f"{found.path}({condition.path})"] = None
            return within.intersected(found.rows())
        if Index.TEXT in self.scope.excluded_indexes:
            return within
        self.paths[f"{COLUMN_SCAN}({condition.path})"] = None
        rows, kept = within.rows(), no_rows()
        for begin in range(0, len(rows), _BATCH_ROWS):
            self.check()
            if kept.count > WHOLE_SHARE * begin:
                return within
            own = rows[begin : begin + _BATCH_ROWS]
            first, end = int(own[0]), int(own[-1]) + 1
            read = self.segment.column(name, range(first, end) if end - first == len(own) else own)
            for chunk in read.chunks:
                kept = kept.united(
                    of_unordered(own[_matching(chunk, condition, tag)].astype(np.uint32))
                )
                own = own[len(chunk) :]
        return kept


def _matching(values: pa.Array, condition: Condition, tag: str) -> NDArray[np.int64]:
    if not pa.types.is_list(values.type):
        return may_hold(values, condition.values, tag == "json")
    lengths = np.asarray(pc.list_value_length(values).fill_null(0))
    return np.arange(len(values)).repeat(lengths)[may_hold(values.flatten(), condition.values)]
