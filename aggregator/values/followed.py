"""The rules for columns of a followed database table: defaults, enums and literals."""

import json
import operator as operators
import re
import uuid
from contextlib import suppress
from dataclasses import replace
from typing import Final

from aggregator.statement import placeholders, templates
from aggregator.values import coercions, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog.table_copy import BYTES, LOCAL_TIME, PADDED, UUID, TableColumn
from alder.common_errors import invalid
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression

_HOLDS: Final = {"<": operators.lt, "<=": operators.le, ">": operators.gt, ">=": operators.ge}
_SPELLINGS: Final = {
    PADDED: "rtrim(a0, ' ')",
    UUID: "coalesce(try_cast(a0 AS UUID)::VARCHAR, a0)",
}
_ZONE: Final = re.compile(r"(:\d\d(?:\.\d+)?) ?(?:[+-][\d:]+|Z|UTC)$")
"""PostgreSQL ignores the zone in the literal for a local time."""


def typed(value: Value, column: TableColumn) -> Value:
    """A stored field with the column's rules for comparisons, if it has any."""

    def with_rules(known: Type) -> Type:
        if known.kind is Kind.LIST and known.element:
            return replace(known, element=with_rules(known.element))
        if known.kind is not Kind.TEXT and known.sql not in {"BLOB", "TIMESTAMP"}:
            return known
        # Labels are never times, whatever they look like.
        return replace(
            known, column=column, origins=frozenset() if column.labels else known.origins
        )

    has_rules = column.labels or column.source_type or column.comparison_warning
    return replace(value, type=with_rules(value.type)) if has_rules else value


def with_default(value: Value, column: TableColumn, offset: Expression) -> Value:
    """A field that has the column's default in the rows that are older than the column."""
    text = json.loads(column.default) if column.default.startswith('"') else column.default
    default = templates.cast(templates.cast(tree.string(text), column.sql_type), value.type.sql)
    template = f"CASE WHEN a0 < {column.added_at} THEN a1 ELSE a2 END"
    known = value.type.holding(None)
    if known.origins:
        known = replace(known, origins=known.origins | {text_times.spellings_of_text(text)})
    return Value(templates.fill_template(template, offset, default, value.node), known)


def has_order(context: Context, column: TableColumn) -> bool:
    """True for an enum. Warns if the database orders the values in a way that Alder does not."""
    if column.comparison_warning:
        context.warn(column.comparison_warning)
    return bool(column.labels)


def rank(context: Context, value: Value, column: TableColumn) -> Value | None:
    """The sort key of an enum's value; None for other columns."""
    if not has_order(context, column):
        return None
    labels = tree.function("list_value", *map(tree.string, column.labels))
    position = tree.function("list_position", labels, coercions.text(value))
    # DuckDB would also search the list for NULL.
    return Value(tree.when(tree.operation("IS NOT NULL", value.node), position), types.NUMBER)


def literal(context: Context, value: Value, column: TableColumn, equality: bool) -> Value:
    """An operand as the column compares it. Raises AlderError if it is invalid for the type."""
    if column.source_type == UUID and value.type.sql == "UUID":
        text = tree.string_value(value.node.child) if isinstance(value.node, Cast) else None
        value = Value(tree.cast(value.node, "VARCHAR"), types.TEXT, literal=text or None)
    if not value.is_string_literal:
        return value
    if not (column.source_type or (has_order(context, column) and not equality)):
        return value
    if (text := value.literal) is None:
        raise placeholders.ValuesNeeded(value.node)
    if column.source_type == BYTES:
        is_hex = re.fullmatch(r"\\x([0-9a-fA-F]{2})*", text)
        if "\\" in text and not is_hex:
            raise invalid(f"write the bytes for {column.name} in hexadecimal, as in '\\x00ff'")
        digits = tree.string(text[2:] if is_hex else text.encode().hex())
        return Value(tree.function("unhex", digits), types.named_type("BLOB"))
    if column.source_type == PADDED:
        text = text.rstrip(" ")
    elif column.source_type == UUID:
        with suppress(ValueError):
            text = str(uuid.UUID(text))
    elif column.source_type == LOCAL_TIME and text_times.key_of(text):
        text = _ZONE.sub(r"\1", text)
    return replace(value, node=tree.string(text), literal=text)


def operand(context: Context, value: Value, column: TableColumn) -> Value:
    """Like :func:`literal`, for any string that is compared with the column."""
    template = _SPELLINGS.get(column.source_type)
    if not template or value.kind is not Kind.TEXT or value.type.column:
        return value
    if value.is_string_literal:
        return literal(context, value, column, True)
    return Value(templates.fill_template(template, value.node), types.TEXT)


def compare_label(operator: str, value: Value, label: Value, column: TableColumn) -> Expression:
    """Orders an enum against a literal, as a list of labels that indexes can find."""
    if label.literal not in column.labels:
        raise invalid(f"{label.literal!r} is not a value of the enum {column.name}")
    bound = column.labels.index(label.literal)
    chosen = [
        tree.string(one) for at, one in enumerate(column.labels) if _HOLDS[operator](at, bound)
    ]
    return (
        tree.one_of(value.node, chosen)
        if chosen
        else tree.comparison("<", value.node, tree.string(""))
    )
