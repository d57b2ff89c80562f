"""Converts the result columns whose types Arrow lacks, or whose Arrow form clients can't read."""

import re
from collections.abc import Sequence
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
    r"""(MAP\("NULL"|\b(?:BIT|BIGNUM|TYPE|TIME WITH TIME ZONE|GEOMETRY|UHUGEINT|VARIANT|ENUM))"""
    r"""(?:\((?:'[^']*'|, )*\))?(?=[,)\[]|$)|"[^"]*"|'[^']*'"""
)
"""Finds these types inside a nested type. It also matches quoted names, in order to skip them."""
_FIXED_ARRAY: Final = re.compile(r"\[\d+\]")
_LONG_INTERVAL: Final = (
    "if(abs(hour({0})) < 2562047, {0}, "
    "{0} - to_hours(hour({0}) // 24 * 24) + to_days(hour({0}) // 24))"
)
"""Moves hours into days where they would overflow the nanoseconds of Arrow's intervals."""


def result_type(sql_type: str) -> str:
    """The SQL type that the result reports for a column: JSON if it contains a VARIANT."""
    return "JSON" if "VARIANT" in _TYPE_NAMES.findall(sql_type) else sql_type


def converted(sql: str, types: Sequence[str]) -> str | None:
    """Wraps a statement in a SELECT that converts its columns to types that clients can read.

    ``types`` are the SQL types of the columns. Returns None if no column needs a conversion. The
    statement's columns are renamed by position, because several of them may have the same name.
    """
    columns = [f"r{position}" for position in range(len(types))]
    items = list(map(_converted, columns, types))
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
    return column if sent == sql_type else f"CAST({column} AS {sent})"
