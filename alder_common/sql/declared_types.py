"""Converts stored values to the declared type of their column, when they are read.

A number is rounded to the scale of a decimal, as by INSERT. Any other conversion must lose nothing,
or else it gives NULL. Nothing is converted when it is stored, so a declaration covers every source
and all history, and can be changed.

Leaves report whether any value of a column fails to convert, and check that like spellings
(:mod:`alder_common.sql.spellings`), under a key that no path can have.
"""

import re
from collections.abc import Set
from typing import Final

from alder.catalog import sql_types
from alder.catalog.field_types import EMPTY_LIST, declared_tags, single_sql_type
from alder.catalog.sql_types import SqlType
from alder_common.sql import lookalikes, text_times
from alder_common.sql.integer_widths import WIDE_MIN
from alder_common.sql.spellings import ANY, NUMERAL, Spellings, layout_of

MISFIT: Final = "misfit"
"""Some value can't be converted."""
LOOKALIKE: Final = "lookalike"
"""Some such value looks like the type, and so may stand for one of its values, as "042" does."""
LONG_FLOAT: Final = "long float"
"""Some number has more digits in the declared decimal than its stored float can tell."""
CONVERTED: Final = "converted"
"""Some value of another type converts, or some UUID is not written in its canonical form."""
INTEGER_ENDINGS: Final = ("", ".0", ".00")
"""An integer has only these few spellings, so that the index of strings can find it."""

_KEY: Final = "\\!"
_ARGUMENT: Final = re.compile(r"\ba0\b")
_OF_JSON: Final = "CASE WHEN json_type(a0) = 'VARCHAR' THEN a0 ->> '$' ELSE a0::VARCHAR END"
_OF_TEXT: Final = {
    sql_types.VARCHAR: "a0",
    sql_types.UUID: "try_cast(a0 AS UUID)::VARCHAR",
    sql_types.BIGINT: "CASE WHEN regexp_full_match(a0, '(0|-?[1-9][0-9]*)([.]00?)?') "
    "THEN try_cast(split_part(a0, '.', 1) AS BIGINT) END",
    sql_types.DOUBLE: "CASE WHEN regexp_full_match(a0, '-?[0-9]{16,}') "
    "AND try_cast(try_cast(a0 AS DOUBLE) AS BIGNUM)::VARCHAR <> a0 THEN NULL "
    "WHEN NOT contains(a0, '_') THEN try_cast(a0 AS DOUBLE) END",
    sql_types.BLOB: "CASE WHEN regexp_full_match(a0, '\\\\x([0-9a-fA-F]{2})*') THEN unhex(a0[3:]) "
    "ELSE TRY(from_base64(a0)) END",
    sql_types.TIME: "CASE WHEN regexp_full_match(a0, '[0-9]+:[0-9:.]+') "
    "THEN try_cast(a0 AS TIME) END",
}
_OF_NUMBER: Final = (
    "CASE WHEN try_cast(try_cast(a0 AS {1}) AS {0}) = a0 THEN try_cast(a0 AS {1}) END"
)
_DECIMAL_OF_FLOAT: Final = (
    "CASE WHEN abs(try_cast(a0 AS {0})::DOUBLE - a0) <= abs(a0) * 1e-15 "
    "THEN try_cast(a0 AS {0}) ELSE try_cast(a0::VARCHAR AS {0}) END"
)
"""A float is rounded by its digits, which is slower: in binary, 2.675 is just below the half."""


def target_of(declared: str, tags: Set[str]) -> SqlType:
    """The type to convert values with these stored types to; unknown if they need no conversion."""
    sql, own = SqlType(declared), declared_tags(declared)
    if not own:
        return sql_types.UNKNOWN
    if sql.innermost == sql_types.UUID:
        return sql
    if sql.bits > 64 or sql == "UBIGINT":
        is_whole = tags <= {"int", sql_types.LONG_INTEGER.lower()}
        return sql_types.UNKNOWN if is_whole else sql_types.LONG_INTEGER
    is_own = tags <= own or (sql.is_list and own < tags <= own | {EMPTY_LIST})
    return sql_types.UNKNOWN if is_own else single_sql_type(min(own))


def result_of(target: SqlType) -> SqlType:
    """The type of converted values. UUIDs are strings."""
    is_uuid = target.innermost == sql_types.UUID
    return target.with_innermost(sql_types.VARCHAR) if is_uuid else target


def conversion(source: SqlType, target: SqlType, spellings: Spellings = ANY) -> str:
    """The SQL that converts ``a0``. If that is a column of strings, it has these ``spellings``."""
    if source == target:
        return "a0"
    if target.element is not None:
        listed = "try_cast(to_json(a0) AS JSON[])"
        each = _apply(conversion(sql_types.JSON, target.element), "__ld")
        made = f"list_transform({listed}, lambda __ld: {each})"
        return f"CASE WHEN list_count({made}) = list_count({listed}) THEN {made} END"
    if source == sql_types.VARCHAR:
        return _of_text(target, spellings)
    if source.is_float and target.is_decimal:
        return _DECIMAL_OF_FLOAT.format(target)
    if source.is_exact and target.is_decimal:
        return f"try_cast(a0 AS {target})"
    if source.is_float and target.is_integer:
        # From there on, the float may have lost digits that were sent.
        return f"CASE WHEN abs(a0) < {WIDE_MIN} THEN {_OF_NUMBER.format(source, target)} END"
    if (source.is_exact or source.is_float) and (target.is_exact or target.is_float):
        is_approximate = source.scale and target.is_float
        return "a0::DOUBLE" if is_approximate else _OF_NUMBER.format(source, target)
    text = _OF_JSON if source == sql_types.JSON else "a0::VARCHAR"
    return _apply(_of_text(target, ANY), "to_json(a0)::VARCHAR" if source.is_list else text)


def _apply(template: str, argument: str) -> str:
    return _ARGUMENT.sub(lambda _: f"({argument})", template)


def _of_text(target: SqlType, spellings: Spellings) -> str:
    if target.is_decimal:
        return f"CASE WHEN regexp_full_match(a0, '{NUMERAL}') THEN try_cast(a0 AS {target}) END"
    if not is_time(target):
        return _OF_TEXT.get(target, f"try_cast(a0 AS {target})")
    if not text_times.has_times(spellings):
        # The column must be read even so, so that leaves check its spellings.
        return f"CASE WHEN a0 IS NULL THEN NULL::{target} END"
    if target.has_nanoseconds:
        return f"try_cast(rtrim({text_times.key_sql('a0', spellings)}, 'Z') AS {target})"
    time = text_times.timestamp_sql("a0", spellings)
    if target.is_timestamp:
        return time
    if len(layout_of(spellings)) == len("2026-03-01"):
        return f"({time})::DATE"
    return f"CASE WHEN ({time})::TIME = TIME '00:00' THEN ({time})::DATE END"


def certain_below(target: SqlType) -> str:
    """The magnitude below which a float tells all digits of this decimal type."""
    return f"1e{sql_types.DOUBLE_DIGITS - target.scale}"


def is_time(target: SqlType) -> bool:
    """True if the conversion of strings to this type depends on their spellings."""
    return target.is_timestamp or target == sql_types.DATE


def flags_sql(source: SqlType, target: SqlType, column: str, spellings: Spellings) -> str:
    """The aggregate that lists the flags of a stored column, whose strings have ``spellings``."""
    converted = conversion(source, target, spellings)
    tests = {MISFIT: f"a0 IS NOT NULL AND ({converted}) IS NULL"}
    if is_time(target) or (source == sql_types.VARCHAR and (target.is_exact or target.is_float)):
        like = lookalikes.TIME_LIKE if is_time(target) else lookalikes.NUMBER_LIKE
        pattern = like.replace("'", "''")
        tests[LOOKALIKE] = f"{tests[MISFIT]} AND regexp_full_match(a0::VARCHAR, '{pattern}')"
    changes = (
        f"({converted}) <> a0" if result_of(target) == source else f"({converted}) IS NOT NULL"
    )
    tests[CONVERTED] = changes
    if source.is_float and target.is_decimal:
        tests[LONG_FLOAT] = f"abs(a0) >= {certain_below(target)} AND ({converted}) IS NOT NULL"
    flags = (f"CASE WHEN bool_or({test}) THEN '{flag}' END" for flag, test in tests.items())
    return _apply(f"[{', '.join(flags)}]", f"{column}::{source}")


def key_of(path: str, target: SqlType) -> str:
    """The key for the flags of a field that is converted to this type."""
    return f"{_KEY}{target}:{path}"


def is_key(key: str) -> bool:
    """True for a result of :func:`key_of`."""
    return key.startswith(_KEY)


def split_key(key: str) -> tuple[str, SqlType]:
    """The inverse of :func:`key_of`. The type is rebuilt, because it goes into SQL."""
    name, _, path = key.removeprefix(_KEY).partition(":")
    return path, target_of(name, {""})
