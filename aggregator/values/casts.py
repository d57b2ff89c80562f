"""Casts that the user wrote. Unlike a coercion, a CAST fails for a value that does not fit."""

from dataclasses import replace

from aggregator.statement import templates
from aggregator.values import coercions, exact_numbers, nested, time_zones, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression, TypeName


def type_of(context: Context, written: TypeName) -> Type:
    """The type that a CAST names."""
    known = types.named_type(written.name.upper())
    is_complete = not written.parameters and known.sql != sql_types.DECIMAL
    if is_complete and known.kind not in {Kind.OTHER, Kind.STRUCT}:
        return known
    return context.engine_type(Cast(tree.NULL, written))


def stated_text(known: Type, written: TypeName) -> Type:
    """The type of strings after a cast to a string type."""
    return replace(known, is_stated_text=True, is_varchar=written.name.lower() != "text")


def cast(context: Context, value: Value, target: Type, attempt: bool) -> Expression:
    """``CAST(value AS target)``, or TRY_CAST if ``attempt`` is true. ``target.sql`` must be set."""
    if target.kind is Kind.NUMBER:
        value = coercions.days_of(value)
    if value.kind is Kind.NUMBER and target.sql == sql_types.JSON:
        return coercions.json(value)
    if value.literal is not None or target.is_dynamic:
        return templates.cast(value.node, target.sql, attempt)
    is_scalar = target.element is None and not target.fields()
    if value.parts and is_scalar:
        parts = [
            Value(one, types.named_type(sql).with_origins(value.type.origins))
            for sql, one in value.parts.items()
        ]
        if context.zone:
            parts = [
                time_zones.castable(context, time_zones.from_utc(one), target) for one in parts
            ]
        each = [cast(context, one, target, attempt) for one in parts]
        if target.kind is Kind.TEXT:
            return coercions.merge_parts(value, each, target.sql)
        return tree.first_of(each)
    if coercions.has_hidden_forms(value) and not target.sql.is_float:
        return exact_numbers.per_form(value, lambda one: cast(context, one, target, attempt))
    if value.kind is Kind.LIST and value.type.has_dynamic and (inner := target.element):
        value = context.mapped(value, lambda one: Value(cast(context, one, inner, attempt), inner))
    elif value.kind is Kind.STRUCT is target.kind and value.type.has_dynamic:
        value = nested.with_members(
            context,
            value,
            target.fields(),
            lambda one, to: Value(cast(context, one, to, attempt), to),
        )
    elif value.type.is_dynamic:
        # DuckDB casts JSON well to containers and integers, but keeps the quotes in other casts.
        is_json = target.sql.is_integer or not is_scalar or value.type.explicit
        is_json = is_json or (value.type.made and target.kind is Kind.TEXT)
        node = coercions.json(value) if is_json else coercions.text(value)
        if target.kind is Kind.TEXT and not is_json:
            return node
        value = Value(node, types.TEXT.with_origins(frozenset() if is_json else value.type.origins))
    plain = templates.cast(value.node, target.sql, attempt)
    if target.kind not in {Kind.TIME, Kind.TIME_OF_DAY} or value.kind is not Kind.TEXT:
        return plain
    origins = value.type.origins or value.type.text_origins or types.UNKNOWN_ORIGIN
    if not text_times.has_times(context.spellings(origins)):
        return plain
    # DuckDB's cast ignores an offset, and knows fewer formats.
    with context.unchecked():
        time = coercions.time(context, value, exact=target.sql.has_nanoseconds)
    time = time_zones.castable(context, time, target)
    return tree.first_of([templates.cast(time.node, target.sql, attempt), plain])
