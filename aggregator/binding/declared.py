"""Reads a field as its declared type, although some of its values were sent as other types."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

import orjson

from aggregator.statement.merged_columns import MergedColumns
from aggregator.statement.names import Field, stored_column
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, followed, types
from aggregator.values.types import named_type
from aggregator.values.value import Value
from alder.catalog import paths, sql_types
from alder.catalog.field_types import EMPTY_LIST
from alder.catalog.sql_types import SqlType
from alder.catalog.table_copy import UUID, TableColumn
from alder_common.sql import declared_types
from alder_common.sql.spellings import Spellings
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression

_NUMBER: Final = r"\s*:\s*(-?[0-9][-+.0-9eE]*)"
_SENT_DIGITS: Final = (
    "list_filter(regexp_extract_all(a1::VARCHAR, {}, 1), "
    "lambda __ld: try_cast(__ld AS DOUBLE) = a0)[1]"
)
"""The text in the document ``a1`` that the float ``a0`` was parsed from.

DuckDB's JSON functions would round it.
"""


def stored_columns(path: str, tags: frozenset[str]) -> dict[SqlType, Field]:
    """The columns of a field, by their types. An empty list is converted like any other JSON."""
    as_json = tuple(sorted(tags & {EMPTY_LIST, "json"}))
    columns = [stored_column(path, tag, tags) for tag in sorted(tags.difference(as_json))]
    if as_json:
        columns.append(Field(path, "JSON", as_json, others=tuple(sorted(tags.difference(as_json)))))
    return {one.sql: one for one in columns}


def merge_converted(
    columns: Mapping[SqlType, Expression], target: SqlType, spellings: Callable[[], Spellings]
) -> MergedColumns:
    """The stored columns of a field, by their types, as one value of the type ``target``."""

    def convert(source: SqlType) -> Expression:
        has_times = source == sql_types.VARCHAR and named_type(target).kind is types.Kind.TIME
        template = declared_types.conversion(source, target, *[spellings()] if has_times else ())
        return columns[source] if template == "a0" else fill_template(template, columns[source])

    nodes = map(convert, sorted(columns, key=lambda one: (one != target, one == sql_types.JSON)))
    return MergedColumns("COALESCE", tuple(nodes), sql_type=str(target), is_declared=True)


def with_long_floats(
    merged: MergedColumns, floats: Expression, document: Expression, path: str
) -> MergedColumns:
    """Reads the decimals that have more digits than a float from the document instead."""
    target = SqlType(merged.sql_type)
    key = re.escape(orjson.dumps(paths.split(path)[0]).decode())
    # The second search finds a key that was sent with escapes.
    texts = ", ".join(_SENT_DIGITS.format(pattern) for pattern in ("a2", "a3"))
    template = (
        f"CASE WHEN abs(a0) >= {declared_types.certain_below(target)} "
        f"THEN try_cast(coalesce({texts}) AS {target}) END"
    )
    patterns = tree.string(key + _NUMBER), tree.string(_NUMBER)
    exact = fill_template(template, floats, document, *patterns)
    return merged.replace(operands=(exact, *merged.operands))


def misfit(converted: Expression, sent: Value, name: str, declared: str) -> Expression:
    """The message for the rows whose value can't be converted to the declared type."""
    advice = (
        f" in {name} does not fit its declared type {declared}; read it as _doc.{name}, skip such "
        f"values with try({name}), or find them by try({name}) IS NULL AND _doc.{name} IS NOT NULL"
    )
    shown = fill_template(
        f"nullif({coercions.SHOWN}, 'null') || a1", coercions.json(sent), tree.string(advice)
    )
    is_sent = tree.operation("IS NOT NULL", coercions.presence(sent))
    return tree.when(And((tree.operation("IS NULL", converted), is_sent)), shown)


def with_rules(value: Value, declared: SqlType, name: str) -> Value:
    """A column with what its declared type says beyond the stored one: a zone, a width or UUIDs."""
    if declared.is_timestamp and declared.has_zone:
        return replace(value, type=replace(value.type, is_instant=True))
    if declared == "FLOAT":
        return replace(value, type=replace(value.type, is_real=True))
    if declared.innermost == sql_types.UUID:
        return followed.typed(value, TableColumn(name, source_type=UUID))
    return value
