"""Finds the conditions of a fragment that are ranges of a time or an integer.

Fragments that differ only in the bounds of their ranges have the same name. They give the same
partial for rows that lie within the ranges of both.
"""

import copy
import math
import re
from collections.abc import Iterable, Mapping, MutableSequence, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.fragments.derived_columns import derived_column
from alder_common.fragments.merged_paths import merged_path
from alder_common.syntax import nodes, tree
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql
from leaf.engine.projection import TABLE, is_stored, reads_lists
from leaf.scan.checks import Comparison
from leaf.scan.conditions import EXACT_INT_MAX
from leaf.scan.row_filter import RowCondition
from leaf.scan.row_values import RowValue, ValueReader
from leaf.snapshot.partial_cache import fingerprint
from leaf.windows import text_times

ENDLESS: Final = 1 << 64
_MIRRORED: Final = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}
_INTEGRAL: Final = "int:", "timestamp:", "date:", "_time", "_log_time"
_STRING_FUNCTIONS: Final = frozenset({"strftime", "replace", "||"})
_NAIVE: Final = "TIMESTAMP"
_ZONED: Final = "TIMESTAMP WITH TIME ZONE"
_HAS_TIME: Final = re.compile(r"TIMESTAMP| \d{10}")
"""Other conditions are not worth parsing. A large number may be seconds since 1970."""
_PARSED_CHARACTERS_MAX: Final = 1 << 12


class Span(NamedTuple):
    """The integers from ``low`` up to, but not including, ``high``. No span contains NULL."""

    low: int = -ENDLESS
    high: int = ENDLESS

    @property
    def is_empty(self) -> bool:
        """True if it contains no integer."""
        return self.low >= self.high

    def within(self, other: Span) -> Span:
        """The intersection."""
        return Span(max(self.low, other.low), min(self.high, other.high))

    def clipped(self, extent: Span) -> Span:
        """The same without the bounds that all values in ``extent`` meet."""
        return Span(
            -ENDLESS if self.low <= extent.low else self.low,
            ENDLESS if self.high >= extent.high else self.high,
        )


def hull(spans: Iterable[Span]) -> Span:
    """The shortest span that contains all these."""
    filled = [one for one in spans if not one.is_empty]
    return Span(min(filled).low, max(one.high for one in filled)) if filled else Span(0, 0)


@dataclass(frozen=True, slots=True)
class Range:
    """What some conditions, whose SQL is ``texts``, together demand of one value.

    Strings have numbers (:mod:`leaf.windows.text_times`), and floats are rounded down. Such values
    must also pass the ``checks`` if they have the first or last number of the span.
    """

    value: RowValue
    span: Span
    texts: tuple[str, ...]
    checks: tuple[Comparison, ...] = ()

    def needs_checks(self, span: Span) -> bool:
        """True if a part of its span may have values that don't meet the conditions."""
        ends = zip(span, self.span, strict=True)
        return bool(self.checks) and any(one == own and abs(own) < ENDLESS for one, own in ends)


@dataclass(frozen=True, slots=True)
class Ranges:
    """The ranges of a fragment, and its fingerprint without their bounds."""

    name: bytes
    ranges: Sequence[Range]


def conditions_of(fragment: leaf_pb2.Fragment) -> MutableSequence[leaf_pb2.RowCondition]:
    """The conditions that a fragment lists one by one."""
    return (
        fragment.aggregation.conditions if fragment.HasField("aggregation") else fragment.conditions
    )


def find_ranges(fragment: leaf_pb2.Fragment, reader: ValueReader) -> Ranges | None:
    """The ranges of a fragment; None if it has none. Raises AlderError."""
    bindings = {one.name: one for one in fragment.columns}
    found: dict[object, Range] = {}
    for message in conditions_of(fragment):
        text = message.value.sql
        if not any(f" {operator} " in text for operator in (*_MIRRORED, "BETWEEN")):
            continue
        # The name must not confuse the condition with an equal text elsewhere in the statement.
        own = _range_of(message, bindings, fragment, reader) if fragment.sql.count(text) == 1 else 0
        if isinstance(own, Range):
            if other := found.get(own.value.key):
                span, checks = own.span.within(other.span), other.checks + own.checks
                own = Range(own.value, span, (*other.texts, text), checks)
            found[own.value.key] = own
    if not found:
        return None
    return Ranges(_name(fragment, [*found.values()], reader.keyed), [*found.values()])


def is_stored_number(value: RowValue) -> bool:
    """True if segments store the value as integers, and know their bounds."""
    return stored_name(value).startswith(_INTEGRAL)


def stored_name(value: RowValue) -> str:
    """The column in which segments store a value as it is; "" if there is none."""
    binding = value.bindings[0]
    if value.sql or _is_computed(binding.path):
        return ""
    is_log_time = binding.path == "_log_time" and not is_stored(binding)
    return binding.path if is_log_time else value.stored or ""


@lru_cache(1 << 10)
def _is_computed(path: str) -> bool:
    return bool(derived_column(path) or merged_path(path))


def _name(fragment: leaf_pb2.Fragment, ranges: Sequence[Range], keyed: bool) -> bytes:
    base = copy.deepcopy(fragment)
    base.ClearField("terms")  # They follow from the conditions.
    marks = {text: f"\0{one.value.expression}\0" for one in ranges for text in one.texts}
    for message in conditions_of(base):
        if mark := marks.get(message.value.sql):
            base.sql = base.sql.replace(message.value.sql, mark)
            message.value.sql = mark
            message.ClearField("terms")
    return fingerprint(base, keyed)


def _range_of(
    message: leaf_pb2.RowCondition,
    bindings: Mapping[str, leaf_pb2.ColumnBinding],
    fragment: leaf_pb2.Fragment,
    reader: ValueReader,
) -> Range | None:
    condition = RowCondition.of(message, bindings, fragment.time_zone, reader.keyed)
    text, column = message.value.sql, condition.value.column
    if any(map(reads_lists, column.bindings)):
        return None
    if found := _range_of_checks(condition, column):
        return found
    if not _HAS_TIME.search(text) or len(text) > _PARSED_CHARACTERS_MAX:
        return None
    try:
        return _range_of_computed_time(condition.value, reader)
    except RecursionError, duckdb.Error:
        return None
    except AlderError as error:
        if error.reason is Reason.DEADLINE:
            raise
        return None  # If the condition is at fault, the fragment's SQL reports that.


def _range_of_checks(condition: RowCondition, column: RowValue) -> Range | None:
    """The range of comparisons between a stored column and constants."""
    span, inexact, is_string = Span(), [], stored_name(column).startswith("string:")
    for check in condition.checks:
        if not isinstance(check, Comparison) or check.column != column.stored:
            return None
        if (operator := check.operator) not in _MIRRORED:
            return None
        (bound,) = check.values
        if isinstance(bound, str) and is_string and text_times.is_like_time(bound):
            span = span.within(span_of(operator[0] + "=", text_times.number_of(bound)))
            inexact.append(check)
        elif isinstance(bound, int) and is_stored_number(column):
            span = span.within(span_of(operator, bound))
        else:
            return None
    return Range(column, span, (condition.value.sql,), (*inexact,)) if condition.checks else None


def _range_of_computed_time(condition: RowValue, reader: ValueReader) -> Range | None:
    """The range of a comparison between any expression for a time and constant ones."""
    query = parse_statement(f"SELECT {condition.sql}", verbatim=True).node
    match query:
        case nodes.Select([nodes.Comparison(operator, time, bound)]) if operator in _MIRRORED:
            if not tree.last_names(time):
                operator, time, bound = _MIRRORED[operator], bound, time
            bounds = {operator: bound}
        case nodes.Select([nodes.Operator("COALESCE", tests)]):
            return _range_of_sort_key(condition, tests)
        case nodes.Select([nodes.Between(time, low, high)]):
            bounds = {">=": low, "<=": high}
        case _:
            return None
    if tree.last_names(*bounds.values()):
        return None
    time_sql, texts = to_sql(time), [*map(to_sql, bounds.values())]
    nulls = ", ".join(f"NULL::{one.sql_type} AS {quote(one.name)}" for one in condition.bindings)
    typed = ", ".join(f"typeof({one})" for one in (time_sql, *texts))
    sql = f"SELECT [{typed}], {', '.join(texts)} FROM (SELECT {nulls})"
    nothing, zone = pa.table({"nothing": [0]}), condition.zone
    kinds, *found = reader.engine.run(
        nothing, f"FROM {TABLE}", sql, reader.cancellation, zone=zone
    ).columns
    value = RowValue(
        condition.bindings, "" if isinstance(time, nodes.ColumnRef) else time_sql, zone
    )
    kinds, span, checks = kinds[0].as_py(), Span(), []
    if any(one.null_count for one in found):
        return None
    # Only in UTC does a time without a zone compare with an instant by their microseconds.
    are_times = {*kinds} <= {_NAIVE, _ZONED} and not (zone and len({*kinds}) > 1)
    for operator, one in zip(bounds, found, strict=True):
        if are_times or (kinds[0] == "BIGINT" and pa.types.is_signed_integer(one.type)):
            span = span.within(span_of(operator, one.cast(pa.int64())[0].as_py()))
        elif kinds[0] == "DOUBLE" and type(number := one[0].as_py()) in {int, float}:
            if not abs(number) < EXACT_INT_MAX:
                return None
            span = span.within(span_of(operator[0] + "=", math.floor(number)))
            checks.append(Comparison("", operator, (float(number),)))
        else:
            return None
    return Range(value, span, (condition.sql,), (*checks,))


def _range_of_sort_key(condition: RowValue, tests: Sequence[nodes.Expression]) -> Range | None:
    """The range of a string that is compared by its time if it has one, and else as a string.

    The value fails for a string that is no time, because the other comparison would decide.
    """
    match tests:
        case [
            nodes.Comparison(operator, key, nodes.Constant("STRING", bound)),
            nodes.Comparison("<" | "<=" | ">" | ">=", nodes.ColumnRef() as text, _),
        ]:
            if operator not in _MIRRORED or not text_times.is_like_time(bound):
                return None
        case _:
            return None
    if not isinstance(key, nodes.Function) or key.name not in _STRING_FUNCTIONS:
        return None
    if "COLLATE" in condition.sql:
        return None
    column = to_sql(text)
    sql = f"coalesce({to_sql(key)}, CASE WHEN {column} IS NOT NULL THEN error('no time') END)"
    span = span_of(operator[0] + "=", text_times.number_of(bound))
    value = RowValue(condition.bindings, sql, condition.zone)
    return Range(value, span, (condition.sql,), (Comparison("", operator, (bound,)),))


def span_of(operator: str, bound: int) -> Span:
    """The integers that meet a comparison."""
    if operator[0] == "<":
        return Span(high=bound + (operator == "<="))
    return Span(low=bound + (operator == ">"))
