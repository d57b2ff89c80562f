"""Times under a connection's time zone. Nothing here is used if the zone is UTC.

The zone is written into the SQL, and every engine stays in UTC. So leaves and caches need not know
about it. A timestamp is an *instant*, held in UTC, unless its type says that it is a *wall time*:
what a clock shows, as in ``TIMESTAMP '2026-03-01 08:00'``. Dates are wall times too. The two behave
like DuckDB's TIMESTAMPTZ and TIMESTAMP.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.statement import templates, tree
from aggregator.statement.parameters import timestamp_literal
from aggregator.statement.security import CLOCK
from aggregator.statement.templates import filled
from aggregator.values import coercions, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.sql import text_times

WALL: Final = replace(types.TIMESTAMP, wall=True)
_OFFSET: Final = re.compile(r"(:\d\d|T\d{4})[\d.,]*\s*([+-]\d|[A-Za-z])")
_DATES: Final = text_times.spellings_of_text("2026-03-01")
_QUICK: Final = re.compile(r"|[-+*]|to_[a-z]+s|trunc|date_?trunc|timezone")
_CONSTANT_CLASSES: Final = {None, "CONSTANT", "CAST", "TYPE", "FUNCTION", templates.TEMPLATE}


def local_sql(context: Context, instant: str) -> str:
    """The SQL for the wall time at an instant."""
    return f"timezone('{context.zone}', timezone('UTC', CAST({instant} AS TIMESTAMP)))"


def utc_sql(context: Context, wall: str) -> str:
    """The SQL for the instant of a wall time."""
    return f"timezone('UTC', timezone('{context.zone}', CAST({wall} AS TIMESTAMP)))"


def offset_sql(context: Context) -> str:
    """The SQL for the zone's offset in seconds at the instant ``a0``."""
    return f"((epoch_us({local_sql(context, 'a0')}) - epoch_us(a0)) // 1000000)"


def local(context: Context, value: Value) -> Value:
    """The wall time at an instant; any other value as it is."""
    if not value.type.is_instant:
        return value
    return Value(folded(context, filled(local_sql(context, "a0"), value.node)), WALL)


def text(context: Context, value: Value) -> Value:
    """An instant as local text with its offset; any other value as it is."""
    if not (context.zone and value.type.is_instant):
        return value
    offset = offset_sql(context)
    sql = (
        f"CASE WHEN isfinite(a0) THEN CAST({local_sql(context, 'a0')} AS VARCHAR) || "
        f"regexp_replace(printf('%s%02d:%02d', CASE WHEN {offset} < 0 THEN '-' ELSE '+' END, "
        f"abs({offset}) // 3600, abs({offset}) // 60 % 60), ':00$', '') "
        "ELSE CAST(a0 AS VARCHAR) END"
    )
    return Value(filled(sql, value.node), types.TEXT)


def folded(context: Context, node: tree.Node) -> tree.Node:
    """A timestamp as a literal, which indexes can serve, if it is a constant and quick to find."""
    if not all(
        part.get("class") in _CONSTANT_CLASSES and _QUICK.fullmatch(tree.function_name(part) or "")
        for part in tree.walk(node)
    ):
        return node
    try:
        found = context.parser.constant_text(tree.cast(node, "TIMESTAMP"))
    except AlderError:
        return node  # The query fails only if it evaluates the expression.
    return node if found is None else tree.cast(tree.constant("STRING", found), "TIMESTAMP")


def clock(context: Context, name: str) -> Value:
    """The value of now(), today() or a similar function."""
    now = Value(timestamp_literal(context.now_us, "TIMESTAMP"), types.TIMESTAMP)
    if CLOCK[name] != "TIMESTAMP":
        return Value(
            tree.cast(local(context, now).node, CLOCK[name]), types.named_type(CLOCK[name])
        )
    return local(context, now) if "local" in name else now


def has_instants(context: Context, value: Value) -> bool:
    """True for an instant, and for strings among which are times other than plain dates."""
    if not coercions.is_flexible(value):
        return value.type.is_instant
    if any(sql != "DATE" for sql in coercions.parts_of(value, Kind.TIME)):
        return True
    if value.kind is Kind.OBJECT or (value.parts and "VARCHAR" not in value.parts):
        return False
    return text_times.has_times(context.spellings(value.type.string_origins) - _DATES)


def aligned(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """Values that meet, as in a comparison. If one has instants, wall times become instants."""
    if not context.zone or not any(one.kind is Kind.TIME or _moment(one) for one in values):
        return values
    instants = [one for one in values if has_instants(context, one)]
    if not instants:
        return values
    is_time = any(one.kind is Kind.TIME for one in instants)
    return [instant(context, one) if is_time or _is_time(one) else one for one in values]


def check_alike(context: Context, met: Sequence[Type]) -> None:
    """Raises AlderError(UNSUPPORTED) if instants meet wall times where they can't be aligned."""
    if not context.zone:
        return
    if any(one.has_wall for one in met) and any(map(holds_instants, met)):
        raise unsupported(
            f"in the time zone {context.zone}, a DATE or TIMESTAMP can't be combined with a stored "
            "time in this place; cast it to TIMESTAMPTZ"
        )


def holds_instants(found: Type) -> bool:
    """True if the values are or contain instants, and no wall times."""
    inner = [found.element] if found.element else found.fields().values()
    if found.is_dynamic or found.has_wall:
        return False
    return found.is_instant or any(map(holds_instants, inner))


def _moment(value: Value) -> str | None:
    return text_times.key_of(value.literal) if value.literal else None


def _is_time(value: Value) -> bool:
    return value.kind is Kind.TIME or _moment(value) is not None


def instant(context: Context, value: Value) -> Value:
    """The instant of a wall time, or of a literal without an offset; else the value as it is."""
    template = utc_sql(context, "a0")
    if value.literal is not None:
        if _OFFSET.search(value.literal):
            return value
        written = (_moment(value) or value.literal).removesuffix("Z")
        wall = tree.cast(tree.constant("STRING", written), "TIMESTAMP", attempt=True)
        found = context.parser.constant_text(filled(template, wall))
        if found is None or text_times.key_of(found) is None:
            return value
        found = found.replace(" ", "T") + "Z"
        origins = frozenset({text_times.spellings_of_text(found)})
        return Value(
            tree.constant("STRING", found), types.TEXT.with_origins(origins), literal=found
        )
    is_dates = value.kind is Kind.TEXT and not has_instants(context, value)
    if is_dates and text_times.has_times(context.spellings(value.type.string_origins)):
        value = Value(coercions.time(context, value), WALL)
    if value.kind is not Kind.TIME or value.type.is_instant:
        return value
    return Value(folded(context, filled(template, value.node)), types.TIMESTAMP)


def cast(context: Context, value: Value, target: Type, attempt: bool) -> Value | None:
    """A CAST whose result depends on the zone; None for any other."""
    if target.kind is Kind.TEXT and value.type.is_instant:
        return text(context, value)
    if target.kind not in {Kind.TIME, Kind.TIME_OF_DAY}:
        return None
    if target.sql in types.WITH_ZONE:
        moment = instant(context, value)
        if moment is value and value.literal is None:
            return None
        node = folded(context, tree.cast(moment.node, "TIMESTAMPTZ", attempt))
        return Value(
            node, types.TIMESTAMP if node["type_expr"]["type_name"] == "TIMESTAMP" else target
        )
    if value.literal is not None and target.is_instant and _OFFSET.search(value.literal):
        return cast(context, value, types.named_type("TIMESTAMP WITH TIME ZONE"), attempt)
    if value.type.is_instant:
        node = templates.cast(local(context, value).node, target.sql, attempt)
        return Value(node, target.as_wall())
    if target.is_instant or not has_instants(context, value):
        return None
    found = local(context, Value(coercions.time(context, value), types.TIMESTAMP)).node
    plain = templates.cast(coercions.text(value), target.sql, attempt)
    return Value(tree.first_of([templates.cast(found, target.sql, attempt), plain]), target)
