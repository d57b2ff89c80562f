"""What a connection's time zone means for stored timestamps, and for times in strings.

The engines run in that zone, so DuckDB decides what every function and cast returns. Alder decides
only which values are instants: stored timestamps, and strings with an offset. Stored strings
without an offset are in UTC. Dates, literals and computed strings without an offset are local.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.statement import instants
from aggregator.statement.instants import Instant
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.templates import fill_template
from aggregator.values import types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Origin, Type, named_type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.table_copy import INSTANT
from alder_common.sql import text_times
from alder_common.sql.spellings import layout_of
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

_DATE_LENGTH: Final = len("2026-03-01")
_SECONDS_LENGTH: Final = len("2026-03-01T08:00:00")
_DATES: Final = text_times.spellings_of_text("2026-03-01")
_IN_MICROSECONDS: Final = frozenset({"DATE", "TIMESTAMP", types.TIMESTAMPTZ.sql})
_WITHOUT_ZONE: Final = frozenset(
    {"DATE", "TIME", "TIMESTAMP", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS"}
)
_LOCAL_TYPES: Final = {
    **dict.fromkeys(("TIME", "TIMESTAMP_S", "TIMESTAMP_MS"), "TIMESTAMP"),
    "TIME_NS": "TIMESTAMP_NS",
}
"""Types that DuckDB can't reliably cast an instant to, and the local time to cast it to first."""
_UTC_TEXTS: Final = (
    "array_to_string(list_transform(string_split(a0, ','), lambda __lz: coalesce(strftime("
    "timezone('UTC', try_cast(__lz AS TIMESTAMPTZ)), '%Y-%m-%dT%H:%M:%S'), __lz)), ',')"
)


def zoned_type(stored: Type) -> Type:
    """The type that stored values of this type have under a time zone."""
    if stored.kind is Kind.LIST and stored.element and stored.element.sql in instants.TYPES:
        return types.list_of(zoned_type(stored.element))
    if stored.sql not in instants.TYPES:
        return stored
    column = stored.column if stored.column and stored.column.source_type == INSTANT else None
    return replace(named_type(instants.TYPES[stored.sql]), column=column)


def stored_type(zoned: Type) -> Type:
    """The inverse of :func:`zoned_type`."""
    for stored, sql in instants.TYPES.items():
        if (zoned.sql.element or zoned.sql) == sql:
            return named_type(zoned.sql.with_innermost(stored))
    return zoned


def from_utc(value: Value) -> Value:
    """Timestamps in UTC as TIMESTAMPTZ; any other value as it is."""
    zoned = zoned_type(value.type)
    if zoned is value.type:
        return value
    return Value(instants.from_utc(value.node, value.type.sql), zoned)


def strip_conversion(value: Value) -> Value:
    """The timestamp in UTC that a value was converted from; any other value as it is."""
    if not isinstance(value.node, Instant):
        return value
    return Value(instants.strip_conversion(value.node), stored_type(value.type))


def in_utc(local: Expression) -> Expression:
    """The TIMESTAMP in UTC for a date, a local time or an instant."""
    if isinstance(local, Placeholder) and local.is_time:  # Then the zone is UTC.
        return local
    return tree.function("timezone", tree.string("UTC"), tree.cast(local, "TIMESTAMPTZ"))


def operands(context: Context, left: Value, right: Value) -> tuple[Expression, Expression]:
    """The sides of a comparison. Where possible both are in UTC, so that indexes can serve it."""
    if not context.zone or Kind.TIME not in (left.kind, right.kind):
        return left.node, right.node
    if all(isinstance(one.node, Instant) for one in (left, right)):
        return instants.strip_conversion(left.node), instants.strip_conversion(right.node)
    if _is_bound_of(context, right, left):
        return instants.strip_conversion(left.node), in_utc(right.node)
    if _is_bound_of(context, left, right):
        return in_utc(left.node), instants.strip_conversion(right.node)
    left, right = _beside_nanoseconds(context, [left, right])
    return left.node, right.node


def _is_bound_of(context: Context, bound: Value, value: Value) -> bool:
    """True if a constant time is compared with converted timestamps."""
    return (
        isinstance(value.node, Instant)
        and value.type.sql == types.TIMESTAMPTZ.sql
        and tree.last_names(bound.node) <= CLOCK_COLUMNS
        and context.sql_type(bound) in _IN_MICROSECONDS
    )


def has_nanoseconds(context: Context, value: Value) -> bool:
    """True for a TIMESTAMPTZ_NS in a statement that reads stored nanoseconds under a time zone.

    DuckDB 2.0 lacks many functions for that type, and ignores the zone in some of its casts.
    """
    is_possible = context.zone and value.kind is Kind.TIME and context.reads_nanoseconds()
    return bool(is_possible) and context.sql_type(value) == sql_types.TIMESTAMPTZ_NS


def as_timestamptz(value: Value) -> Value:
    """A date, a local time or an instant as a TIMESTAMPTZ."""
    return Value(tree.cast(value.node, "TIMESTAMPTZ"), types.TIMESTAMPTZ)


def castable(context: Context, value: Value, target: Type) -> Value:
    """The value in a type from which DuckDB casts it to ``target`` in the time zone."""
    if not context.zone or value.kind is not Kind.TIME:
        return value
    if target.sql in _LOCAL_TYPES and context.sql_type(value).has_zone:
        local = _LOCAL_TYPES[target.sql]
        return Value(tree.cast(value.node, local), named_type(local))
    is_timetz = target.sql == sql_types.TIMETZ
    return as_timestamptz(value) if is_timetz and has_nanoseconds(context, value) else value


def apply_offset(context: Context, value: Value, target: Type) -> Value:
    """A literal with an offset as the time that it means, for a cast to a type without a zone.

    DuckDB would drop the offset, and so give another time than for the same text in a field.
    """
    text = value.literal
    if text is None or target.sql not in _WITHOUT_ZONE or not text_times.has_offset(text):
        return value
    if not (moment := text_times.key_of(text)):
        return value
    if context.zone:
        return instant_literal(text, moment)
    in_utc = text_times.without_offset(text)
    return replace(value, node=tree.string(in_utc), literal=in_utc)


def _beside_nanoseconds(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """Where nanoseconds are involved, DuckDB does not turn local times into instants by itself."""
    has_local = bool(context.zone) and any(one.type.sql == sql_types.TIMESTAMP_NS for one in values)
    if not any(
        has_nanoseconds(context, one) or (has_local and _is_instant(context, one)) for one in values
    ):
        return values

    def zoned(value: Value) -> Value:
        sql = context.sql_type(value) if value.kind is Kind.TIME else None
        if sql == sql_types.TIMESTAMP_NS:
            return Value(tree.cast(value.node, "TIMESTAMPTZ_NS"), named_type("TIMESTAMPTZ_NS"))
        return value if sql is None or sql.has_zone else as_timestamptz(value)

    return [zoned(one) for one in values]


def _is_instant(context: Context, value: Value) -> bool:
    if value.kind is Kind.TIME:
        return context.sql_type(value).has_zone
    return value.literal is None and has_instants(context, value)


def instant_literal(text: str, moment: str) -> Value:
    """The TIMESTAMPTZ for a string whose canonical form is ``moment``."""
    sql = "TIMESTAMPTZ" if moment.endswith("000Z") else "TIMESTAMPTZ_NS"
    written = tree.string(moment if text_times.has_offset(text) else moment[:-1])
    return Value(tree.cast(written, sql), named_type(sql) if "NS" in sql else types.TIMESTAMPTZ)


def local_condition(context: Context, origins: frozenset[Origin]) -> str:
    """The template for "this string is a local time"; "" if no string with these origins is."""
    if not context.zone:
        return ""
    if not _are_stored(origins):
        return f"NOT regexp_matches(a0, '{text_times.OFFSET}')"
    if len(layout_of(context.spellings(origins))) > _DATE_LENGTH:
        return ""
    return f"strlen(trim(a0)) <= {_DATE_LENGTH}"


def _are_stored(origins: frozenset[Origin]) -> bool:
    return any(isinstance(one, tuple) or one == text_times.ANY for one in origins)


def has_instants(context: Context, value: Value) -> bool:
    """True if a string or mixed value may be a time other than a date."""
    if value.parts.keys() & instants.TYPES.keys():
        return True
    if value.kind not in {Kind.TEXT, Kind.MIXED} or (
        value.parts and sql_types.VARCHAR not in value.parts
    ):
        return False
    return text_times.has_times(context.spellings(value.type.string_origins) - _DATES)


def literals_for(context: Context, value: Value, texts: Sequence[str]) -> Sequence[str]:
    """The literals to compare a string or mixed value with: local times are rewritten in UTC."""
    if not context.zone or value.kind not in {Kind.TEXT, Kind.MIXED} or value.type.is_text_column:
        return texts
    times = [one for one in texts if text_times.key_of(one)]
    if not times:
        return texts
    literals = frozenset(map(text_times.spellings_of_text, times))
    spellings = context.spellings(value.type.string_origins)
    if not text_times.has_times(spellings) or (spellings == _DATES and literals == {_DATES}):
        return texts
    return _in_utc(context, texts)


def in_one_column(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """Values that become one column. Beside stored strings, a local time gets an offset."""
    values = _beside_nanoseconds(context, values)
    if not context.zone or not any(
        _are_stored(one.type.origins) and has_instants(context, one) for one in values
    ):
        return values

    def with_offset(value: Value) -> Value:
        if value.type.sql == sql_types.TIMESTAMP:
            return as_timestamptz(value)
        if value.literal is None or len(value.literal) <= _DATE_LENGTH:
            return value
        [text] = _in_utc(context, [value.literal])
        origins = frozenset({text_times.spellings_of_text(text)})
        known = replace(value.type, origins=origins)
        return Value(tree.string(text), known, literal=text)

    return [with_offset(one) for one in values]


def _in_utc(context: Context, texts: Sequence[str]) -> list[str]:
    """The strings, in which each local time is replaced by its ISO form in UTC."""
    keys = {one: text_times.key_of(one) for one in texts if not text_times.has_offset(one)}
    local = {one: key for one, key in keys.items() if key}
    if not local:
        return list(texts)
    # One call for all, because a list may have thousands of times.
    joined = tree.string(",".join(key[:_SECONDS_LENGTH] for key in local.values()))
    seconds = str(context.evaluator.constant_text(fill_template(_UTC_TEXTS, joined))).split(",")
    found = {
        text: f"{utc}{key[_SECONDS_LENGTH:-1].rstrip('0').rstrip('.')}Z"
        for (text, key), utc in zip(local.items(), seconds, strict=True)
    }
    return [found.get(one, one) for one in texts]
