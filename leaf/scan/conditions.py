"""The simple conditions of a fragment, and their constants in the types of stored columns.

A constant is converted only if comparing it with stored values means the same as in SQL.
"""

import re
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final

import orjson

from alder.catalog import sql_types
from alder.catalog.field_types import EMPTY_LIST
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.catalog import members
from alder_common.fragments.derived_columns import derived_column
from alder_common.fragments.flat_rows import ORDINALITY
from alder_common.fragments.merged_paths import merged_path
from alder_common.sql import alternatives, geo_points, text_search
from leaf.engine.projection import reads_lists, with_members
from leaf.indexes import ngrams
from leaf.indexes.search_values import SearchValues
from leaf.scan.merged_values import as_lookups, convert_values

Scalar = str | int | float | bool
EXACT_INT_MAX: Final = 1 << 53
"""Beyond it an integer compared as DOUBLE may equal its neighbours."""
_SEVERAL: Final = frozenset(
    {"in", "has any", text_search.OPERATOR, geo_points.OPERATOR, ngrams.OPERATOR}
)
NULL_TESTS: Final = frozenset({"null", "not null"})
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
EQUAL_OR_IN: Final = frozenset({"=", "in"})


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition that all rows of the result meet. None of its values is NULL.

    On a member path, some element must meet it, in a column of one of the types ``tags``. A
    condition with ``branches`` has no path; rows meet all conditions of at least one branch.
    ``skipped``: stored types of the path whose values the fragment reads as NULL.
    """

    path: str
    operator: str
    values: tuple[Scalar, ...]
    tags: tuple[str, ...] = ()
    branches: tuple[tuple[Condition, ...], ...] = ()
    skipped: tuple[str, ...] = ()

    def with_values(self, values: tuple[Scalar, ...]) -> Condition:
        """The same condition with other values."""
        return Condition(self.path, self.operator, values, self.tags, (), self.skipped)


def conditions(
    fragment: leaf_pb2.Fragment, comparable: Set[str] | None = None
) -> tuple[Condition, ...]:
    """The conditions of a fragment that indexes can use. See :func:`comparable_paths`.

    Raises AlderError(INVALID_ARGUMENT) for values that are not JSON.
    """
    comparable = comparable_paths(fragment.columns) if comparable is None else comparable
    return _conditions(fragment, fragment.terms, comparable, comparable)


def comparable_paths(bindings: Sequence[leaf_pb2.ColumnBinding]) -> Set[str]:
    """The paths of those columns whose stored values compare as they do in SQL."""
    return {
        binding.path
        for binding in bindings
        if binding.path in {"_id", "_time"} or binding.types or derived_column(binding.path)
    } - {
        binding.path
        for binding in bindings
        if binding.sql_type in {"VARIANT", "JSON"} or members.LIST in binding.types
    }


def _conditions(
    fragment: leaf_pb2.Fragment,
    terms: Iterable[leaf_pb2.Term],
    comparable: Set[str],
    searchable: Set[str],
) -> tuple[Condition, ...]:
    """Words can be looked up at the paths ``searchable``, other values at ``comparable``."""
    found = []
    for term in terms:
        if term.operator == alternatives.OPERATOR:
            found.append(_with_branches(fragment, term, comparable))
            continue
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
            fits = term.operator in NULL_TESTS and not values
        if merged := merged_path(term.path):
            lookups = (
                as_lookups(merged, term.operator, values) if fits and scalars and values else ()
            )
            found += [Condition(term.path, sign, SearchValues(own)) for sign, own in lookups]
            continue
        is_member = members.is_member(term.path)
        tags = _member_tags(fragment, term, values) if is_member else ()
        usable = searchable if term.operator == text_search.OPERATOR else comparable
        if (tags if is_member else term.path in usable) and fits and scalars:
            own = [one for one in fragment.columns if one.path == term.path]
            is_narrowed = len(own) == 1 and not reads_lists(own[0])
            skipped = tuple(own[0].other_types) if is_narrowed else ()
            found.append(
                Condition(term.path, term.operator, SearchValues(values), tags, (), skipped)
            )
    return tuple(found)


def _with_branches(
    fragment: leaf_pb2.Fragment, term: leaf_pb2.Term, comparable: Set[str]
) -> Condition:
    try:
        branches = alternatives.branches(term)
    except (ValueError, TypeError) as error:
        raise invalid("a condition has a branch that is not a list of terms") from error
    stored = {binding.path for binding in fragment.columns if binding.types}
    found = tuple(_conditions(fragment, one, comparable, stored) for one in branches)
    return Condition("", term.operator, (), branches=found)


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


def values_for(condition: Condition, tag: str, mixed: bool) -> SearchValues | None:
    """A condition's values as a column of this type stores them. They are converted only once."""
    given = SearchValues.of(condition.values)
    if condition.path == "_time":
        return given.converted("_time", partial(microseconds, given))
    convert = partial(stored_values, condition, tag, mixed)
    if merged := merged_path(condition.path):
        own = partial(stored_values, condition, tag, merged.sql_type == sql_types.DOUBLE)
        convert = partial(convert_values, merged, condition.operator, condition.values, tag, own)
    return given.converted((tag, mixed), convert)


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
    if tag == "string":
        return values if kinds == {str} else None
    tested = {min(values), max(values)} if len(kinds) == 1 else values
    if not all(_comparable(value, tag, mixed) for value in tested):
        return None
    if tag == "bool" and condition.operator not in _EQUALITY:
        return None
    if tag == "bool":
        return tuple(int(value) for value in condition.values)
    if tag != "int" or condition.operator not in EQUAL_OR_IN or kinds == {int}:
        return values
    return tuple(int(value) for value in condition.values if int(value) == value)


def _times(condition: Condition, tag: str) -> tuple[int, ...] | None:
    """The values as microseconds or, for a column of dates, as days since 1970."""
    micros = microseconds(condition.values)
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


def microseconds(values: Sequence[Scalar]) -> list[int] | None:
    """Times as microseconds since 1970; None if any value is not a time."""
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
