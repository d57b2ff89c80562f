"""The rules for columns of a followed database table: defaults, enums, JSON and literals."""

import json
import operator as operators
import re
import uuid
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from aggregator.statement import placeholders, templates
from aggregator.values import coercions, followed_arrays, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import paths, sql_types
from alder.catalog.table_copy import (
    BYTES,
    CITEXT,
    LOCAL_TIME,
    PADDED,
    REAL,
    UUID,
    VARYING,
    TableColumn,
)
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
_HIDE_FRACTIONS: Final = (
    r"CASE WHEN regexp_matches(a0, '(\.\d+0|\d[eE][-+\d]+)([\s,\]}]|$)|[\d.]{17}|\.0{6}') THEN "
    r"""replace(replace(replace(regexp_replace(a0, '("(?:[^"\\]|\\.)*")|(-?\d+[.eE][-+\deE]*)', """
    r"'\1' || chr(1) || '\2' || chr(2), 'g'), "
    r"""chr(1) || chr(2), ''), chr(1), '"\u0000'), chr(2), '"')::JSON ELSE a0 END"""
)
"""Turns ``1.50`` into a string that starts with NUL, which no string of PostgreSQL contains.

The replacement is slow, so it is skipped if a DOUBLE would print all the numbers as they are.
"""
_SHOW_FRACTIONS: Final = r"""regexp_replace(a0, '"\\u0000([-+.\deE]+)"', '\1', 'g')::JSON"""
_EXACT: Final = "\0exact"
"""The member of a JSON column's value that stands for its whole JSON, with all digits."""
_WITH_FRACTIONS: Final = frozenset({"float", "list<float>", "json"})
_LIKE: Final = frozenset({"~~", "!~~", "like_escape", "not_like_escape"})
_CITEXT_SEARCHES: Final = re.compile(
    r"regexp_.*|!?~|~~any|~~all|similar_to|replace|split_part|strpos|instr|translate"
    r"|str(ing)?_split_regex|@>|<@|&&"
)
"""PostgreSQL's functions and operators that ignore the letter case of a citext, besides LIKE."""
_JSON_KINDS: Final = frozenset({Kind.OBJECT, Kind.LIST, Kind.MIXED})


def typed(value: Value, column: TableColumn) -> Value:
    """A stored field with the column's rules for comparisons, if it has any."""

    def with_rules(known: Type) -> Type:
        if known.kind is Kind.LIST and known.element:
            return replace(known, element=with_rules(known.element))
        if column.source_type == REAL and known.kind is Kind.NUMBER:
            return replace(known, is_real=True, column=column)
        if known.kind is not Kind.TEXT and known.sql not in {"BLOB", "DATE", "TIMESTAMP"}:
            return known
        if is_text:  # The database compares strings as text, even if they look like times.
            origins = known.origins or types.UNKNOWN_ORIGIN
            known = replace(known, origins=frozenset(), text_origins=origins, is_stated_text=True)
        if column.source_type == VARYING:
            return replace(known, is_varchar=True)
        return replace(known, column=column) if has_rules else known

    if column.has_shifted_arrays:
        value = replace(value, type=replace(value.type, shifted_array=column.name))
    is_text = sql_types.SqlType(column.sql_type).innermost == sql_types.VARCHAR
    has_rules = column.labels or column.source_type or column.comparison_warning
    return replace(value, type=with_rules(value.type)) if has_rules or is_text else value


def is_json(value: Value) -> bool:
    """True for a JSON column of a table, and for JSON that PostgreSQL's operators took from it."""
    return value.type.column is not None and not value.type.column.sql_type


def as_json_column(
    value: Value, column: TableColumn, tags: Iterable[str], document: Callable[[], Expression]
) -> Value:
    """A stored field of a JSON column. ``tags`` are the stored types at and below its path.

    Stored columns and DuckDB's parser round fractions, so these are cut out of the ``document``.
    """
    if value.kind not in _JSON_KINDS:
        return value
    value = replace(value, type=replace(value.type, column=column))
    has_fractions = not _WITH_FRACTIONS.isdisjoint(tags)

    def exact() -> Value:
        node = coercions.json(value)
        if has_fractions:
            pointer = tree.string(paths.json_pointer([column.name]))
            found = tree.function("json_extract", hide_fractions(document()), pointer)
            node = show_fractions(templates.fill_template("nullif(a0, 'null')", found))
        return Value(node, replace(types.EXPLICIT_JSON, column=column))

    if value.type.sql == sql_types.JSON:
        return replace(value, node=exact().node)
    member = value.member or (lambda _: None)
    return replace(value, member=lambda key: exact() if key == _EXACT else member(key))


def exact_json(value: Value) -> Value:
    """The JSON of a value for which :func:`is_json` holds."""
    if value.type.sql == sql_types.JSON:
        return value
    found = value.member(_EXACT) if value.member else None
    return found or Value(coercions.json(value), types.EXPLICIT_JSON)


def exact_member(value: Value, path: Value) -> Value:
    """A part of a value for which :func:`is_json` holds."""
    found = tree.function("json_extract", hide_fractions(exact_json(value).node), path.node)
    return Value(show_fractions(found), replace(types.EXPLICIT_JSON, column=value.type.column))


def hide_fractions(node: Expression) -> Expression:
    """JSON in which DuckDB's functions can't round numbers. :func:`show_fractions` reverts it."""
    if isinstance(node, templates.Template) and node.sql == _SHOW_FRACTIONS:
        return node.arguments[0]
    return templates.fill_template(_HIDE_FRACTIONS, node)


def show_fractions(node: Expression) -> Expression:
    """Reverts :func:`hide_fractions`, also for a part of its result."""
    return templates.fill_template(_SHOW_FRACTIONS, node)


def with_default(value: Value, column: TableColumn, offset: Expression) -> Value:
    """A field that has the column's default in the rows that are older than the column."""
    text = json.loads(column.default) if column.default.startswith('"') else column.default
    default = templates.cast(templates.cast(tree.string(text), column.sql_type), value.type.sql)
    template = f"CASE WHEN a0 < {column.added_at} THEN a1 ELSE a2 END"
    known = value.type.holding(None)
    if origins := known.text_origins:
        known = replace(known, text_origins=origins | {text_times.spellings_of_text(text)})
    if known.origins:
        known = replace(known, origins=known.origins | {text_times.spellings_of_text(text)})
    return Value(templates.fill_template(template, offset, default, value.node), known)


def has_order(context: Context, column: TableColumn) -> bool:
    """True for an enum. Refuses values that the database compares in a way that Alder does not."""
    if _is_only_text(column):
        context.refuse(f"{column.comparison_warning}; write CAST({column.name} AS VARCHAR)")
    return bool(column.labels)


def ruling_column(left: Type, right: Type) -> TableColumn | None:
    """The column whose rules apply when strings of two types are compared."""
    columns = [one.column for one in (left, right) if one.column]
    strict = [one for one in columns if one.source_type == CITEXT or _is_only_text(one)]
    return next(iter(strict or columns), None)


def _is_only_text(column: TableColumn) -> bool:
    """True for a type such as inet, of which Alder has the text but not the rules."""
    return bool(column.comparison_warning) and column.sql_type.startswith(sql_types.VARCHAR)


def is_citext(value: Value) -> bool:
    """True for a string that PostgreSQL compares without its letter case."""
    column = value.type.column
    return value.kind is Kind.TEXT and column is not None and column.source_type == CITEXT


def lower_case(value: Value) -> Value:
    """The key by which a citext is compared."""
    node = tree.function("lower", coercions.text(value))
    return Value(node, replace(types.TEXT, is_stated_text=True))


def citext_operand(context: Context, value: Value, column: TableColumn) -> Value:
    """The key of a value that is compared with a citext.

    Beside another type, PostgreSQL may or may not ignore the case, depending on how it was written.
    """
    if not (is_citext(value) or value.is_string_literal or value.kind is Kind.NULL):
        context.refuse(
            f"the citext {column.name} is compared with a value of another type; write "
            f"lower({column.name}) = lower(…) to ignore the letter case, or "
            f"CAST({column.name} AS VARCHAR) to respect it"
        )
    return lower_case(value)


def search_arguments(context: Context, function: str, values: Sequence[Value]) -> Sequence[Value]:
    """The arguments with which LIKE ignores the case of a citext. Refuses other such searches."""
    column = values[0].type.innermost.column if values else None
    if not column or column.source_type != CITEXT or len(values) < 2:
        return values
    text, pattern, *others = values
    if function in _LIKE:
        return [lower_case(text), citext_operand(context, pattern, column), *others]
    has_no_case = pattern.literal is not None and pattern.literal.lower() == pattern.literal.upper()
    if _CITEXT_SEARCHES.fullmatch(function) and not has_no_case:
        _refuse_case(context, column, "this search")
    return values


def check_grouping(context: Context, known: Type) -> None:
    """Refuses to group by values that PostgreSQL would group differently, such as a citext."""
    followed_arrays.check_bounds(context, "the groups", known)
    if known.column and known.column.source_type == CITEXT:
        _refuse_case(context, known.column, "grouping")
    elif known.has_column:
        for inner in filter(None, (known.element, *known.fields().values())):
            check_grouping(context, inner)


def _refuse_case(context: Context, column: TableColumn, operation: str) -> None:
    context.refuse(
        f"{operation} would respect the letter case of the citext {column.name}, unlike in "
        f"PostgreSQL; write lower({column.name}), or CAST({column.name} AS VARCHAR)"
    )


def rank(context: Context, value: Value, column: TableColumn) -> Value | None:
    """The sort key of an enum or a citext; None for other columns."""
    if column.source_type == CITEXT:
        return lower_case(value)
    if not has_order(context, column):
        return None
    labels = tree.function("list_value", *map(tree.string, column.labels))
    position = tree.function("list_position", labels, coercions.text(value))
    # DuckDB would also search the list for NULL.
    return Value(tree.when(tree.operation("IS NOT NULL", value.node), position), types.NUMBER)


def literal(context: Context, value: Value, column: TableColumn, equality: bool) -> Value:
    """An operand as the column compares it. Raises AlderError if it is invalid for the type."""
    if column.source_type == UUID and value.type.sql == sql_types.UUID:
        text = tree.string_value(value.node.child) if isinstance(value.node, Cast) else None
        value = Value(tree.cast(value.node, "VARCHAR"), types.TEXT, literal=text or None)
    if not value.is_string_literal:
        return value
    needs_label = has_order(context, column) and not equality
    if not (needs_label or column.source_type in {BYTES, PADDED, UUID, LOCAL_TIME}):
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
    if column.source_type == CITEXT:
        return citext_operand(context, value, column)
    if not (value.type.column and value.type.column.source_type == column.source_type):
        has_order(context, column)  # Values of one type are equal if their texts are.
    template = _SPELLINGS.get(column.source_type)
    if not template or value.kind is not Kind.TEXT or value.type.column:
        return value
    if value.is_string_literal:
        return literal(context, value, column, True)
    # PostgreSQL ignores the trailing spaces of a varchar beside a char(n), but not those of a text.
    # Strings with origins have no such type: they are in a list of literals, or in another source.
    if column.source_type == PADDED and not (value.type.is_varchar or value.type.origins):
        return value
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
