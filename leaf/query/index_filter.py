"""The index filter: which rows of a segment can meet the simple conditions of a fragment.

It may leave in rows that don't match, but never leaves out one that does (I3). So a condition is
used only if comparing stored values means the same as in SQL, and the fragment's WHERE runs over
the rows that are left, unless the indexes are exact.

Zone maps come first, because they need no read. Then each index tells how many rows it leaves,
which costs little. Its rows are read, the fewest first, only if scanning would cost more.
"""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial, reduce
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.field_types import column_name
from alder.catalog.index_settings import ACCESS_KINDS
from alder_common.arrays.buffers import single_array, validity
from alder_common.catalog import members
from alder_common.fragments.merged_paths import field_path, merged_path
from alder_common.sql import text_search
from leaf.engine.duckdb_pool import Cancellation
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import Index
from leaf.indexes import terms, zones
from leaf.indexes.base import Candidates, ColumnIndex
from leaf.indexes.row_sets import RowSet, all_rows, no_rows, of_numbers, of_ranges, union
from leaf.indexes.search_values import SearchValues
from leaf.query.search import ROWS_MAX, Search, SearchPlan
from leaf.query.search_inputs import segments_to_search
from leaf.rows.row_ids import Streams, is_id, parse_ids
from leaf.scan.checks import Comparison
from leaf.scan.conditions import (
    EQUAL_OR_IN,
    NULL_TESTS,
    Condition,
    Scalar,
    stored_values,
    values_for,
)
from leaf.scan.unsupported import Unsupported
from leaf.segment.members import Members
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import rows_with_ids
from leaf.segment.segment_list import Segments

ABSENT: Final = "absence"
"""The access path where no row of the segment has the field, or such a value."""
BIRTHS: Final = "births"
"""The access path for conditions on ``_id``, which are converted to row ids."""
WHOLE_SHARE: Final = 0.5
"""If indexes leave more than this share of a segment's rows, all rows are read."""
ENTRIES_FEW: Final = 1 << 13
"""Up to this many entries of an index are always read."""
_ROWS_PER_ENTRY: Final = 16
"""Reading and sorting one index entry costs as much as checking this many rows in a scan."""
_LIST_COST: Final = 32
"""Decoding and searching a list costs as much as checking this many numbers."""
_LISTED_MAX: Final = 1 << 10
"""For more values, whole pages of a term index are decoded."""
_STORED_INDEXES: Final = frozenset(ACCESS_KINDS) - {zones.KIND}


@dataclass(frozen=True)
class IndexScope:
    """A shard's types by path, whether its rows have keys, and its log partitions.

    ``excluded_indexes`` are kinds of index that are not used, by their names in
    `alder.catalog.index_settings.ACCESS_KINDS`.
    """

    fields: Mapping[str, Iterable[str]]
    keyed: bool
    streams: Streams
    excluded_indexes: Container[str] = ()
    _row_ids: dict[Condition, NDArray[np.int64] | None] = field(default_factory=dict, compare=False)

    @cached_property
    def zones_only(self) -> IndexScope:
        """This scope without the indexes that would have to be read."""
        excluded = {kind for kind in ACCESS_KINDS if kind in self.excluded_indexes}
        return replace(self, excluded_indexes=excluded | _STORED_INDEXES)

    def row_ids_of(self, condition: Condition) -> NDArray[np.int64] | None:
        """The row ids that a condition on ``_id`` names, ascending; None if it names none."""
        by_id = condition.path == "_id" and not self.keyed and condition.operator in {"=", "in"}
        if not by_id or BIRTHS in self.excluded_indexes:
            return None
        if condition not in self._row_ids:
            self._row_ids[condition] = _row_ids(condition.values, self.streams)
        return self._row_ids[condition]


@dataclass(frozen=True)
class CandidateRows:
    """The rows of a segment that can meet all conditions, and the access paths that were used.

    At most ``count`` rows meet them. If ``exact``, precisely so many do, and nothing need be read
    to count them. ``rows`` may have more than ``count`` rows, if a scan is cheaper than the index.
    """

    paths: tuple[str, ...]
    count: int
    exact: bool
    _found: Callable[[], RowSet] | None = None

    @cached_property
    def rows(self) -> NDArray[np.int64] | None:
        """The ascending numbers of the candidates; None for all rows. Raises CORRUPT."""
        return None if self.row_set is None else self.row_set.rows()

    @cached_property
    def row_set(self) -> RowSet | None:
        """The same rows as a set."""
        return None if self._found is None else self._found()


@dataclass(frozen=True, slots=True)
class _ConditionMatch:
    """The result of the index lookups for one condition.

    ``unread`` is the number of rows whose index entries must still be read to get ``rows``.
    """

    paths: tuple[str, ...]
    count: int
    exact: bool
    unread: int
    rows: Callable[[], RowSet]


def filter_by_indexes(
    segment: Segment, wanted: Sequence[Condition], scope: IndexScope
) -> CandidateRows:
    """The rows that can meet all conditions. Raises CORRUPT."""
    if len(wanted) == 1:
        return _of_one_condition(segment, wanted[0], scope)
    in_zones = []
    for condition in wanted:
        in_zones.append(zoned := _match_condition(segment, condition, scope.zones_only))
        if zoned is not None and not zoned.count:
            return CandidateRows(zoned.paths, 0, True, no_rows)
    found = [one for one in in_zones if one is not None and one.count < segment.rows]
    # None stands for all rows, which most segments of a selective query never need as a set.
    rows = reduce(RowSet.intersected, (one.rows() for one in found)) if found else None
    if rows is not None and not rows.count:
        return CandidateRows(_paths(found), 0, True, no_rows)
    pairs = sorted(
        zip(wanted, in_zones, strict=True), key=lambda one: one[0].operator not in EQUAL_OR_IN
    )
    exact = True
    indexed: list[_ConditionMatch] = []
    # Equality comes first: where it leaves nothing, no other index is read.
    for condition, zoned in pairs:
        one = zoned if zoned and zoned.exact else _match_condition(segment, condition, scope)
        if one is not None and not one.count:
            return CandidateRows(one.paths, 0, True, no_rows)
        exact = exact and one is not None and one.exact
        if one is not None and condition.operator == "has":
            one = replace(one, unread=one.unread // _LIST_COST)
        indexed += [] if one is None else [one]
    for one in sorted(indexed, key=lambda one: one.count):
        rows_left = segment.rows if rows is None else rows.count
        if one.count >= segment.rows or not rows_left:
            continue
        if _is_worth_reading(one, rows_left):
            rows = one.rows() if rows is None else rows.intersected(one.rows())
        else:
            exact = False
    left = rows or all_rows(segment.rows)
    return _candidate_rows(
        segment, _paths(indexed), left.count, exact or not left.count, lambda: left
    )


def _paths(matches: Sequence[_ConditionMatch]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(path for one in matches for path in one.paths))


def _of_one_condition(segment: Segment, condition: Condition, scope: IndexScope) -> CandidateRows:
    """Counts the rows that can meet a condition. The rows themselves are read only on demand."""
    one = _match_condition(segment, condition, scope)
    if one is None:
        return CandidateRows((), segment.rows, False)
    if one.count >= segment.rows or _is_worth_reading(one, segment.rows):
        return _candidate_rows(segment, one.paths, one.count, one.exact, one.rows)
    zoned = _match_condition(segment, condition, scope.zones_only)
    rows = None if zoned is None or zoned.count >= segment.rows else zoned.rows
    return CandidateRows(one.paths, one.count, one.exact, rows)


def _is_worth_reading(match: _ConditionMatch, rows_left: int) -> bool:
    """True if reading an index's entries is cheaper than checking the rows that are left."""
    return match.unread <= max(ENTRIES_FEW, rows_left // _ROWS_PER_ENTRY)


def _candidate_rows(
    segment: Segment, paths: tuple[str, ...], count: int, exact: bool, rows: Callable[[], RowSet]
) -> CandidateRows:
    """Where most rows are left, reading all of them is cheaper than picking them."""
    whole = count > WHOLE_SHARE * segment.rows
    return CandidateRows(paths, count, exact, None if whole else rows)


def stored_equality(condition: Condition, scope: IndexScope) -> Comparison | None:
    """The check for an equality on a path with only strings, integers or booleans."""
    columns = columns_of(condition, scope)
    is_plain = len(columns) == 1 and condition.path != "_time" and not merged_path(condition.path)
    if condition.operator not in {"=", "in"} or not is_plain:
        return None
    ((name, tag),) = columns.items()
    values = stored_values(condition, tag, False) if tag in {"string", "int", "bool"} else None
    return Comparison(name, "in" if len(values) > 1 else "=", values) if values else None


def _match_condition(
    segment: Segment, condition: Condition, scope: IndexScope
) -> _ConditionMatch | None:
    path = condition.path
    if condition.tags:
        return _match_member(segment, condition, scope)
    if path == "_time":
        if condition.operator in NULL_TESTS:
            return None
        micros = values_for(condition, "timestamp", False)
        if micros is None:
            return None
        return _match_any_column(
            path,
            [match_column(segment.indexes("_time"), condition.operator, micros, scope)],
            scope,
        )
    if path == "_id" and not scope.keyed:
        row_ids = scope.row_ids_of(condition)
        if row_ids is None:
            return None
        rows = rows_with_ids(segment, row_ids)
        return _ConditionMatch((f"{BIRTHS}({path})",), rows.count, True, 0, lambda: rows)
    columns = columns_of(condition, scope)
    if not columns:
        return None
    if condition.operator in NULL_TESTS:
        return _match_null(segment, condition, columns, scope)
    found, mixed, merged = [], len(columns) > 1, merged_path(path)
    for name, tag in columns.items():
        values, operator = values_for(condition, tag, mixed), condition.operator
        if values is None and not merged:
            return None
        if (values is None or values) and segment.has(name):
            indexes = segment.indexes(name)
            one = _of_several(segment, name, values, scope) if values and operator == "in" else None
            one = one or (match_column(indexes, operator, values, scope) if values else None)
            if merged and (one is None or one.count > segment.rows - segment.bounds(name).nulls):
                one = _with_values(segment, name, scope, one)
            if one is None:
                return None
            found.append(one)
    match = _match_any_column(field_path(path), found, scope)
    return replace(match, exact=False) if match and merged else match


def _with_values(
    segment: Segment, name: str, scope: IndexScope, pages: Candidates | None
) -> Candidates | None:
    """The rows that have a value in a column. A few odd values need not cost their whole pages."""
    pages = pages or match_column(segment.indexes(name)[-1:], "not null", (), scope)
    count = segment.rows - segment.bounds(name).nulls
    if pages is None or pages.exact or count > _LISTED_MAX:
        return pages

    def rows() -> RowSet:
        within = pages.rows().rows()
        is_valid = validity(single_array(segment.column(name, within)))
        return of_numbers(within[is_valid].astype(np.uint32))

    return Candidates(pages.path, count, True, count, rows)


def _of_several(
    segment: Segment, name: str, values: SearchValues, scope: IndexScope
) -> Candidates | None:
    """Looks up values in a term index by compiled loops, which decode no whole page."""
    is_listed = 1 < len(values) <= _LISTED_MAX and name.startswith(("string:", "int:"))
    if not is_listed or scope.excluded_indexes:
        return None
    column = segment.raw_column(name)
    if column.index is not Index.TERMS or column.meta is None:
        return None
    if zones.outcome(column.meta.bounds, None, "in", values) is False:
        return None
    plan = SearchPlan([Comparison(name, "in", values)], None, counts=False)
    parts = segments_to_search(Segments([segment]), [0], frozenset(), None)
    try:
        with Search(plan, [values], None, Cancellation()) as search:
            search.add(parts, ROWS_MAX, None)
            rows = search.positions().astype(np.uint32)
    except Unsupported:
        return None
    return Candidates(terms.PATH, len(rows), True, len(rows), partial(of_numbers, rows))


def _match_member(
    segment: Segment, condition: Condition, scope: IndexScope
) -> _ConditionMatch | None:
    """The rows with an element that may match. Indexes count elements, so this is never exact."""
    path, given = condition.path, SearchValues.of(condition.values)
    lists, mixed = segment.members(members.field_path(path)), len(condition.tags) > 1
    found = []
    for tag in condition.tags:
        if not lists.may_have(name := column_name(tag, path)):
            continue
        values = values_for(condition, tag, mixed)
        indexes = lists.indexes(name)
        if values is None or not indexes:
            return None
        if values or not given:
            usable = indexes if given else indexes[-1:]
            found.append(match_column(usable, condition.operator, values, scope))
    elements = _match_any_column(members.shown(path), found, scope)
    if elements is None or not elements.count:
        return elements and replace(elements, exact=True)
    rows = partial(_documents, lists, path, elements.rows)
    if elements.unread > ENTRIES_FEW or elements.rows().bits is not None:
        return replace(elements, count=min(elements.count, segment.rows), exact=False, rows=rows)
    known = rows()  # Many elements may lie in a few documents.
    return _ConditionMatch(elements.paths, known.count, False, 0, lambda: known)


def _documents(lists: Members, path: str, elements: Callable[[], RowSet]) -> RowSet:
    """The rows of a segment that have some elements. Ranges stay ranges."""
    found = elements()
    if not len(found.begins):
        return of_numbers(lists.rows_of(path, found.rows()).astype(np.uint32))
    begins, ends = found.begins, found.ends
    while path := members.list_path(path):
        offsets = lists.offsets(path)
        begins, ends = offsets.searchsorted(begins, "right") - 1, offsets.searchsorted(ends)
    begins[1:] = np.maximum(begins[1:], ends[:-1])
    return of_ranges(begins[begins < ends], ends[begins < ends])


def _match_null(
    segment: Segment, condition: Condition, columns: Iterable[str], scope: IndexScope
) -> _ConditionMatch | None:
    """Rows with or without a value at a path. The path has one if any of its columns has."""
    if zones.KIND in scope.excluded_indexes:
        return None
    stored = [name for name in columns if segment.has(name)]
    if condition.operator == "null" and not stored:
        whole = all_rows(segment.rows)
        return _ConditionMatch(
            (f"{ABSENT}({condition.path})",), whole.count, True, 0, lambda: whole
        )
    if condition.operator == "null" and len(stored) > 1:
        return None
    found = [segment.indexes(name)[-1].find(condition.operator, []) for name in stored]
    return _match_any_column(condition.path, found, scope)


def columns_of(condition: Condition, scope: IndexScope) -> dict[str, str]:
    """The stored columns in a shard that a condition is about, each with its type."""
    path = field_path(condition.path)
    if path == "_id":
        return {"_key": "string"} if scope.keyed else {}
    tags = scope.fields.get(path, ())
    return {column_name(tag, path): tag for tag in tags if tag not in condition.skipped}


def _match_any_column(
    path: str, found: Sequence[Candidates | None], scope: IndexScope
) -> _ConditionMatch | None:
    """The rows that match in any column of a path. Each row has a value in at most one of them."""
    if len(found) == 1 and (only := found[0]) is not None:
        paths = (f"{only.path}({path})",)
        return _ConditionMatch(paths, only.count, only.exact, only.unread, only.rows)
    known = [one for one in found if one is not None]
    if len(known) < len(found) or (not found and zones.KIND in scope.excluded_indexes):
        return None
    names = dict.fromkeys([one.path for one in known] or [ABSENT])
    return _ConditionMatch(
        tuple(f"{name}({path})" for name in names),
        sum(one.count for one in known),
        all(one.exact for one in known),
        sum(one.unread for one in known),
        lambda: union([one.rows() for one in known]),
    )


def match_column(
    available: Sequence[ColumnIndex],
    operator: str,
    values: Sequence[str | int | float],
    scope: IndexScope,
) -> Candidates | None:
    """The rows of one column that can meet a comparison; None where nothing can tell."""
    *indexes, zone_map = available
    in_zones = None if zones.KIND in scope.excluded_indexes else zone_map.find(operator, values)
    if in_zones is not None:
        # An index finds the few rows of an equality faster than a scan of even one page.
        enough = operator not in {"=", "in"} and (in_zones.exact or in_zones.count <= PAGE_ROWS)
        if enough or not in_zones.count:
            return in_zones
    # A text index follows the default one, and finds words faster.
    for index in reversed(indexes) if operator == text_search.OPERATOR else indexes:
        found = None if index.kind in scope.excluded_indexes else index.find(operator, values)
        if found is not None:
            return found
    return in_zones


def _row_ids(values: Sequence[Scalar], streams: Streams) -> NDArray[np.int64] | None:
    ids = [value for value in values if isinstance(value, str) and is_id(value)]
    return parse_ids(ids, streams) if len(ids) == len(values) else None
