"""The index filter: which rows of a segment can meet the simple conditions of a fragment.

It may leave in rows that don't match, but never leaves out one that does (I3). So a condition is
used only if comparing stored values means the same as in SQL, and the fragment's WHERE runs over
the rows that are left, unless the indexes are exact.

Zone maps come first, because they need no read. Then each index tells how many rows it leaves,
which costs little. Its rows are read, the fewest first, only if scanning would cost more.
"""

import re
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial, reduce
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog import members
from alder.catalog.field_types import EMPTY_LIST, arrow_type, column_name
from alder.catalog.index_settings import ACCESS_KINDS
from alder.common_errors import invalid
from alder.contract.flat_rows import ORDINALITY
from alder.sql import geo_points, text_search
from alder.v1 import leaf_pb2
from leaf.engine.projection import with_members
from leaf.format.pages import PAGE_ROWS
from leaf.indexes import ngrams, zones
from leaf.indexes.base import Candidates, ColumnIndex
from leaf.indexes.row_sets import RowSet, all_rows, no_rows, of_numbers, of_ranges, union
from leaf.indexes.search_values import SearchValues
from leaf.rows.row_ids import Streams, is_id, parse_ids
from leaf.segment.members import Members
from leaf.segment.reader import Segment

Scalar = str | int | float | bool
EXACT_INT_MAX: Final = 1 << 53
"""Beyond it an integer compared as DOUBLE may equal its neighbours."""
_SEVERAL: Final = frozenset(
    {"in", "has any", text_search.OPERATOR, geo_points.OPERATOR, ngrams.OPERATOR}
)
_WITHOUT_VALUE: Final = frozenset({"null", "not null"})
_ELEMENTS: Final = frozenset({"has", "has any"})
_EQUALITY: Final = frozenset({"=", "in", "<>"})
"""Operators that need no order of values."""
_OPERATORS: Final = _EQUALITY | {"<", "<=", ">", ">=", "prefix"} | _ELEMENTS | _SEVERAL
_COMPARED_WITH: Final[Mapping[type, tuple[str, ...]]] = {
    str: ("string",),
    bool: ("bool", members.OBJECT),
    int: ("int", "float", ORDINALITY),
    float: ("int", "float"),
}
_DAY_US: Final = 86_400_000_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d([ T]\d\d:\d\d:\d\d(\.\d{1,6})?)?\Z")


ABSENT: Final = "absence"
"""The access path where no row of the segment has the field, or such a value."""
BIRTHS: Final = "births"
"""The access path of identities, which row ids are in other words."""
WHOLE_SHARE: Final = 0.5
"""Share of the rows of a segment from which on all of them are read."""
ENTRIES_FEW: Final = 1 << 13
"""Up to this many entries of an index are always read."""
_ROWS_PER_ENTRY: Final = 16
"""Reading and sorting one index entry costs as much as checking this many rows in a scan."""
_IN: Final = frozenset({"=", "in"})
_STORED_INDEXES: Final = frozenset(ACCESS_KINDS) - {zones.KIND}


@dataclass(frozen=True, slots=True)
class Condition:
    """One of the conditions that all rows of the answer meet; values hold no null.

    On a member path, some element must meet it, in a column of one of the types ``tags``.
    """

    path: str
    operator: str
    values: tuple[Scalar, ...]
    tags: tuple[str, ...] = ()


@dataclass(frozen=True)
class IndexScope:
    """What the index filter knows of a shard: types by path, whether rows have keys, partitions.

    ``excluded_indexes`` are kinds of index that are not used, by their names in
    `alder.catalog.index_settings.ACCESS_KINDS`.
    """

    fields: Mapping[str, Iterable[str]]
    keyed: bool
    streams: Streams
    excluded_indexes: Container[str] = ()
    _row_ids: dict[Condition, NDArray[np.int64] | None] = field(default_factory=dict, compare=False)

    @cached_property
    def zones_only(self) -> "IndexScope":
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


def conditions(fragment: leaf_pb2.Fragment) -> tuple[Condition, ...]:
    """The conditions of a fragment that indexes can use.

    Raises AlderError(INVALID_ARGUMENT) for values that are no JSON.
    """
    comparable = {
        binding.path
        for binding in fragment.columns
        if binding.path in {"_id", "_time"} or binding.types
    }
    comparable -= {
        binding.path
        for binding in fragment.columns
        if binding.sql_type in {"VARIANT", "JSON"} or members.LIST in binding.types
    }
    found = []
    for term in fragment.terms:
        try:
            values = tuple(map(orjson.loads, term.values_json))
        except orjson.JSONDecodeError as error:
            raise invalid(f"a condition on {term.path!r} has a value that is no JSON") from error
        if term.operator in _SEVERAL and None in values:
            values = tuple(value for value in values if value is not None)
        scalars = set(map(type, values)) <= {str, int, float, bool}
        if term.operator in _OPERATORS:
            fits = values and (term.operator in _SEVERAL or len(values) == 1)
        else:
            fits = term.operator in _WITHOUT_VALUE and not values
        is_member = members.is_member(term.path)
        tags = _member_tags(fragment, term, values) if is_member else ()
        if (tags if is_member else term.path in comparable) and fits and scalars:
            found.append(Condition(term.path, term.operator, values, tags))
    return tuple(found)


def _member_tags(
    fragment: leaf_pb2.Fragment, term: leaf_pb2.Term, values: Sequence[Scalar]
) -> tuple[str, ...]:
    """The types of the member columns that a term may be about; none if some have no index."""
    columns = (one for one in with_members(fragment.columns) if one.path == term.path)
    read = {tag for one in columns for tag in one.types}
    if values:
        kinds = set(map(type, values))
        read &= {tag for kind, tags in _COMPARED_WITH.items() if kind in kinds for tag in tags}
    return tuple(sorted(read)) if read <= members.SCALARS.keys() and term.operator != "null" else ()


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
        return None if self._found is None else self._found().rows()


@dataclass(frozen=True, slots=True)
class _ConditionMatch:
    """What indexes say of one condition.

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
    pairs = sorted(zip(wanted, in_zones, strict=True), key=lambda one: one[0].operator not in _IN)
    exact = True
    indexed: list[_ConditionMatch] = []
    # Equality comes first: where it leaves nothing, no other index is read.
    for condition, zoned in pairs:
        one = zoned if zoned and zoned.exact else _match_condition(segment, condition, scope)
        if one is not None and not one.count:
            return CandidateRows(one.paths, 0, True, no_rows)
        exact = exact and one is not None and one.exact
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


def stored_equality(condition: Condition, scope: IndexScope) -> tuple[str, pa.Array] | None:
    """The column and values of an equality on a path with only strings, integers or booleans."""
    columns = _columns(condition.path, scope)
    if condition.operator not in {"=", "in"} or condition.path == "_time" or len(columns) != 1:
        return None
    ((name, tag),) = columns.items()
    values = stored_values(condition, tag, False) if tag in {"string", "int", "bool"} else None
    if values is None:
        return None
    return name, pa.array(condition.values if tag == "bool" else values, arrow_type(tag))


def _match_condition(
    segment: Segment, condition: Condition, scope: IndexScope
) -> _ConditionMatch | None:
    path, given = condition.path, SearchValues.of(condition.values)
    if condition.tags:
        return _match_member(segment, condition, scope)
    if path == "_time":
        if condition.operator in _WITHOUT_VALUE:
            return None
        micros = given.converted("_time", partial(_micros, given))
        if micros is None:
            return None
        return _match_any_column(
            path,
            [_match_column(segment.indexes("_time"), condition.operator, micros, scope)],
            scope,
        )
    if path == "_id" and not scope.keyed:
        row_ids = scope.row_ids_of(condition)
        if row_ids is None:
            return None
        rows = segment.rows_with_ids(row_ids)
        return _ConditionMatch((f"{BIRTHS}({path})",), rows.count, True, 0, lambda: rows)
    columns = _columns(path, scope)
    if not columns:
        return None
    if condition.operator in _WITHOUT_VALUE:
        return _match_null(segment, condition, columns, scope)
    found, mixed = [], len(columns) > 1
    for name, tag in columns.items():
        values = given.converted((tag, mixed), partial(stored_values, condition, tag, mixed))
        if values is None:
            return None
        if values and segment.has(name):
            one = _match_column(segment.indexes(name), condition.operator, values, scope)
            if one is None:
                return None
            found.append(one)
    return _match_any_column(path, found, scope)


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
        values = given.converted((tag, mixed), partial(stored_values, condition, tag, mixed))
        indexes = lists.indexes(name)
        if values is None or not indexes:
            return None
        if values or not given:
            usable = indexes if given else indexes[-1:]
            found.append(_match_column(usable, condition.operator, values, scope))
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


def _columns(path: str, scope: IndexScope) -> dict[str, str]:
    if path == "_id":
        return {"_key": "string"} if scope.keyed else {}
    return {column_name(tag, path): tag for tag in scope.fields.get(path, ())}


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


def _match_column(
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
    for index in indexes:
        found = None if index.kind in scope.excluded_indexes else index.find(operator, values)
        if found is not None:
            return found
    return in_zones


def stored_values(
    condition: Condition, tag: str, mixed: bool
) -> tuple[str | int | float, ...] | None:
    """The values in the type of a stored column; None if they can't be compared with it.

    For an equality, values that the column can't have are left out.
    """
    if condition.operator in _ELEMENTS:
        return _elements(condition.values, tag)
    if condition.operator == geo_points.OPERATOR:
        return _box(condition.values, tag)
    if tag in {"timestamp", "date"}:
        return None if mixed else _times(condition, tag)
    # A join may send thousands of keys. Of values of one type, the extremes stand for all.
    values = condition.values
    kinds = set(map(type, values))
    tested = (min(values), max(values)) if len(kinds) == 1 else values
    if not all(_comparable(value, tag, mixed) for value in tested):
        return None
    if tag == "bool" and condition.operator not in _EQUALITY:
        return None
    if tag == "bool":
        return tuple(int(value) for value in condition.values)
    if tag != "int" or condition.operator not in _IN or kinds == {int}:
        return values
    return tuple(int(value) for value in condition.values if int(value) == value)


def _times(condition: Condition, tag: str) -> tuple[int, ...] | None:
    """The values as microseconds or, for a column of dates, as days since 1970."""
    micros = _micros(condition.values)
    unit = _DAY_US if tag == "date" else 1
    if micros is None or any(one % unit for one in micros):
        return None
    return tuple(one // unit for one in micros)


def _elements(values: Sequence[Scalar], tag: str) -> tuple[str | int | float, ...] | None:
    """The values in the type of a list's elements; empty for a list type without elements."""
    if tag == EMPTY_LIST:
        return ()
    element = tag.removeprefix("list<").removesuffix(">")
    if element not in {"string", "int", "bool"}:
        return None
    if not all(_comparable(value, element, False) for value in values):
        return None
    return tuple(int(value) if isinstance(value, bool) else value for value in values)


def _box(values: Sequence[Scalar], tag: str) -> tuple[str | int | float, ...] | None:
    """The bounds of a box, for columns of points; empty for a list type without elements."""
    if tag == EMPTY_LIST:
        return ()
    numbers = [value for value in values if not isinstance(value, (str, bool))]
    fits = len(numbers) == len(values) and tag in {"list<float>", "list<int>"}
    return tuple(numbers) if fits else None


def _comparable(value: Scalar, tag: str, mixed: bool) -> bool:
    if tag == "string":
        return isinstance(value, str)
    if tag == "bool":
        return isinstance(value, bool)
    if isinstance(value, (bool, str)) or tag not in {"int", "float"}:
        return False
    if isinstance(value, int) and tag == "int" and not mixed:
        return abs(value) < 1 << 63
    return abs(value) < EXACT_INT_MAX


def _row_ids(values: Sequence[Scalar], streams: Streams) -> NDArray[np.int64] | None:
    ids = [value for value in values if isinstance(value, str) and is_id(value)]
    return parse_ids(ids, streams) if len(ids) == len(values) else None


def _micros(values: Sequence[Scalar]) -> list[int] | None:
    """Times as microseconds since 1970; None where one is no time."""
    found = []
    for value in values:
        if not isinstance(value, str) or not _TIME.match(value):
            return None
        try:
            moment = datetime.fromisoformat(value).replace(tzinfo=UTC)
        except ValueError:
            return None
        found.append((moment - _EPOCH) // timedelta(microseconds=1))
    return found
