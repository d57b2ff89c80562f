"""Types of fields: how the values of a path are stored, and which type they have in SQL.

A path has one stored column for each type of its values, named ``tag:path`` (``int:size``,
``string:actor.login``, ``list<string>:tags``). The tag is the name of the type. A value's tag
depends only on that value, never on other values in the batch, so that batch boundaries cannot
change a query's result (invariant I1).

Tags from JSON: ``bool``, ``int`` (fits 64 bits signed), ``decimal(38,0)`` (a longer integer of up
to 38 digits), ``float``, ``string``, ``json`` (text of an empty object, of a list of objects or
mixed values, or of a number beyond every numeric type), ``list<T>`` with T one of ``bool int float
string``, and ``list<null>`` (an empty list or one of nulls only; kept as JSON text). Typed sources
add ``timestamp``, ``timestamp_ns``, ``date``, ``time``, ``decimal(p,s)``, ``binary`` and lists of
these. ``interval`` and its list come only from a declaration (:mod:`alder.conversion.sent_types`).
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

import pyarrow as pa

from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType

_SCALARS: Final[dict[str, tuple[pa.DataType, str]]] = {
    "bool": (pa.bool_(), "BOOLEAN"),
    "int": (pa.int64(), "BIGINT"),
    "float": (pa.float64(), "DOUBLE"),
    "string": (pa.string(), "VARCHAR"),
    "json": (pa.string(), "JSON"),
    "timestamp": (pa.timestamp("us"), "TIMESTAMP"),
    "timestamp_ns": (pa.timestamp("ns"), "TIMESTAMP_NS"),
    "date": (pa.date32(), "DATE"),
    "time": (pa.time64("us"), "TIME"),
    "interval": (pa.month_day_nano_interval(), "INTERVAL"),
    "binary": (pa.binary(), "BLOB"),
}
_STORED_AS: Final = {
    **dict.fromkeys(("TINYINT", "SMALLINT", "INTEGER", "HUGEINT", "UHUGEINT"), "BIGINT"),
    **dict.fromkeys(("UTINYINT", "USMALLINT", "UINTEGER", "UBIGINT"), "BIGINT"),
    **dict.fromkeys(("TIMESTAMP WITH TIME ZONE", "TIMESTAMP_S", "TIMESTAMP_MS"), "TIMESTAMP"),
    "FLOAT": "DOUBLE",
    "UUID": "VARCHAR",
}
_LIST = re.compile(r"list<(.+)>\Z")
EMPTY_LIST: Final = "list<null>"
NULL_TYPE: Final = '"NULL"'
"""The SQL type of a field whose values have all been null so far."""
ROW_COLUMN: Final = "__row"
"""A column that is always true, for queries that need rows but none of their fields."""


def column_name(tag: str, path: str) -> str:
    """Returns the name of the stored column for values of type ``tag`` at ``path``."""
    return f"{tag}:{path}"


def split_column_name(name: str) -> tuple[str, str]:
    """The inverse of :func:`column_name`: ``(tag, path)``. Only the path may contain colons."""
    tag, _, path = name.partition(":")
    return tag, path


def arrow_type(tag: str) -> pa.DataType:
    """The Arrow type of a physical column. Raises ValueError for an unknown tag."""
    if tag in _SCALARS:
        return _SCALARS[tag][0]
    if tag == EMPTY_LIST:
        return pa.string()
    if own := _decimal_of(tag):
        return pa.decimal128(own.precision, own.scale)
    if match := _LIST.match(tag):
        return pa.list_(arrow_type(match[1]))
    raise ValueError(f"unknown field type {tag!r}")


@lru_cache(1024)
def _decimal_of(tag: str) -> SqlType | None:
    """The decimal type that a tag names, if any."""
    own = SqlType(tag.upper())
    is_tag = tag == sql_types.decimal(own.precision, own.scale).lower()
    return own if own.precision and is_tag else None


def single_sql_type(tag: str) -> SqlType:
    """The DuckDB type of a field whose values all have the stored type ``tag``."""
    if tag in _SCALARS:
        return SqlType(_SCALARS[tag][1])
    if tag == EMPTY_LIST:
        return SqlType("VARCHAR[]")
    if own := _decimal_of(tag):
        return own
    if match := _LIST.match(tag):
        return SqlType(f"{single_sql_type(match[1])}[]")
    raise ValueError(f"unknown field type {tag!r}")


def sql_type(tags: Iterable[str]) -> str:
    """The DuckDB type of a field whose values have the given stored types (tags).

    - A single stored type maps to its own DuckDB type.
    - Integers mixed with floats become DOUBLE.
    - Empty lists take the type of the other lists.
    - Lists of scalars mixed with lists of objects become JSON.
    - Every other mix becomes VARIANT.
    """
    kinds = set(tags)
    if not kinds:
        raise ValueError("a path without a type has no column")
    if len(kinds) > 1:
        if all(_LIST.match(kind) for kind in kinds):
            kinds.discard(EMPTY_LIST)
        if kinds == {"list<int>", "list<float>"}:
            return "DOUBLE[]"
        if kinds == {"int", "float"}:
            return "DOUBLE"
        if kinds == {"int", "decimal(38,0)"}:
            return "DECIMAL(38,0)"
        if kinds == {"int", "float", "decimal(38,0)"} or kinds == {"float", "decimal(38,0)"}:
            return "DOUBLE"
        if "json" in kinds and all(kind == "json" or _LIST.match(kind) for kind in kinds):
            return "JSON"
    return single_sql_type(kinds.pop()) if len(kinds) == 1 else "VARIANT"


def declared_tags(sql: str) -> frozenset[str]:
    """The stored type that values of a declared SQL type get; none if it depends on the values."""
    name = sql.removesuffix("[]")
    tags = {own: tag for tag, (_, own) in _SCALARS.items() if tag != "json"}
    tag = name.lower() if _decimal_of(name.lower()) else tags.get(_STORED_AS.get(name, name))
    return frozenset([tag if name == sql else f"list<{tag}>"] if tag else [])


def quote(identifier: str) -> str:
    """A DuckDB identifier in double quotes."""
    return '"' + identifier.replace('"', '""') + '"'


def value_expression(columns: Mapping[str, str], target: str) -> str:
    """Builds the SQL that combines a field's stored columns into one value of type ``target``.

    A field has one stored column per type of value. ``columns`` maps each type tag in the input to
    the SQL of its column. ``target`` must be the :func:`sql_type` of all tags that the field has in
    the whole collection, so that every shard returns the same type.
    """
    terms = [_one_value(tag, columns[tag], target) for tag in sorted(columns)]
    if not terms:
        return f"NULL::{target}"
    return terms[0] if len(terms) == 1 else f"coalesce({', '.join(terms)})"


def _one_value(tag: str, column: str, target: str) -> str:
    if tag == EMPTY_LIST:
        as_list = f"{column}::JSON::{target if target != 'VARIANT' else 'VARCHAR[]'}"
        return f"{as_list}::VARIANT" if target == "VARIANT" else as_list
    typed = f"{column}::JSON" if tag == "json" else column
    return typed if single_sql_type(tag) == target else f"{typed}::{target}"
