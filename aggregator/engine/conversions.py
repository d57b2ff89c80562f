"""Converts result columns to types that Arrow supports and that clients can read."""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

_REPLACEMENTS: Final = {
    "BIT": "VARCHAR",
    "BIGNUM": "VARCHAR",
    "TYPE": "VARCHAR",
    "TIME WITH TIME ZONE": "VARCHAR",
    "GEOMETRY": "BLOB",
    # The cast fails from 2^127 on. Without it, such a value would arrive as a negative number.
    "UHUGEINT": "HUGEINT",
    # pyarrow aborts the process in many operations on a map whose keys have the type NULL.
    'MAP("NULL"': "MAP(INTEGER",
}
_TYPE_NAMES: Final = re.compile(
    r"""(MAP\("NULL"|\b(?:BIT|BIGNUM|TYPE|TIME WITH TIME ZONE|GEOMETRY|UHUGEINT|VARIANT|ENUM|"""
    r"""INTERVAL))(?:\((?:'[^']*'|, )*\))?(?=[,)\[]|$)|"[^"]*"|'[^']*'"""
)
"""Matches the types that need a conversion, even inside a nested type.

The pattern also matches quoted names, so that these names can be skipped.
"""
_FIXED_ARRAY: Final = re.compile(r"\[\d+\]")
_LONG_INTERVAL: Final = (
    "if(abs(hour({0})) < 2562047, {0}, "
    "{0} - to_hours(hour({0}) // 24 * 24) + to_days(hour({0}) // 24))"
)
"""SQL that converts the hours of a long interval to days.

Arrow stores the hours of an interval as nanoseconds, which could otherwise overflow.
"""
_CHECK_NESTED_INTERVALS: Final = (
    r"if(list_max(regexp_extract_all({0}::VARCHAR, '(\d{{7,}}):\d\d:\d\d', 1)::DOUBLE[]) "
    ">= 2562047, error('an interval inside a list, struct or map has too many hours for Arrow; "
    "use days, or cast the column to VARCHAR'), {0})"
)
"""SQL that refuses such an interval at any depth of a nested value, by looking at its text."""


@lru_cache(256)
def result_type(sql_type: str) -> str:
    """The SQL type that the result reports for a column: JSON if it contains a VARIANT."""
    return "JSON" if "VARIANT" in _TYPE_NAMES.findall(sql_type) else sql_type


def converted(sql: str, types: Sequence[str]) -> str | None:
    """Wraps a statement in a SELECT that converts its columns to types that clients can read.

    ``types`` are the SQL types of the columns. Returns None if no column needs a conversion. The
    statement's columns are renamed by position, because several of them may have the same name.
    """
    columns = [f"r{position}" for position in range(len(types))]
    items = list(map(_converted, columns, types, strict=True))
    if items == columns:
        return None
    return f"SELECT {', '.join(items)} FROM ({sql}) AS result({', '.join(columns)})"


def _converted(column: str, sql_type: str) -> str:
    if sql_type == "TIME WITH TIME ZONE":
        return f"timezone(INTERVAL 0 HOUR, {column})"  # Arrow would drop the offset.
    if sql_type == "INTERVAL":
        return _LONG_INTERVAL.format(column)
    replacements = _REPLACEMENTS
    if _FIXED_ARRAY.search(sql_type):
        # DuckDB, which also formats results, reads an Arrow enum in such an array as its number.
        replacements = replacements | {"ENUM": "VARCHAR"}
    sent = _TYPE_NAMES.sub(lambda name: replacements.get(name[1], name[0]), result_type(sql_type))
    value = column if sent == sql_type else f"CAST({column} AS {sent})"
    if "INTERVAL" in _TYPE_NAMES.findall(sent):
        return _CHECK_NESTED_INTERVALS.format(value)
    return value
