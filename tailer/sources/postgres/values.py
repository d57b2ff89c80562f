"""Converts values in PostgreSQL's text format to JSON, and declares their types. Does no I/O."""

import re
from base64 import b64encode
from collections.abc import Container
from dataclasses import replace
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import single_sql_type
from alder.catalog.table_copy import (
    BYTES,
    CITEXT,
    INFINITE_TIMES,
    NUMERIC,
    SPECIAL_TYPES,
    TableColumn,
)
from tailer.sources.postgres.decimals import DIGITS_MAX, UNSENT_TEXT, fits, is_unbounded
from tailer.sources.postgres.tables import Column

INTEGERS: Final = frozenset({"int2", "int4", "int8", "oid"})
JSONS: Final = frozenset({"json", "jsonb"})
_FLOATS: Final = frozenset({"float4", "float8"})
_DATES: Final = {"date": "date", "timestamp": "timestamp", "timestamptz": "timestamp"}
_DECIMALS: Final = frozenset({"numeric", "money"})
_JSON_NUMBER: Final = "number"
_TAGS: Final = {
    **_DATES,
    **dict.fromkeys(INTEGERS, "int"),
    **dict.fromkeys(_FLOATS, "float"),
    **dict.fromkeys(JSONS, ""),
    BYTES: "binary",
    **{name: name for name in ("bool", "time", "interval")},
}
_ORDERED_AS_TEXT: Final = frozenset({"text", "varchar", "name", "char"})
_DOUBLE_DIGITS: Final = 15
_ELEMENT: Final = re.compile(r'("(?:[^"\\]++|\\.)*+"|[^{},]+)', re.DOTALL)
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_BRACKETS: Final = str.maketrans("{}", "[]")


def untyped(column: Column) -> Column:
    """The column as an earlier release stored it, without types that JSON lacks."""
    if column.value_type == "numeric" and column.is_array:
        return replace(column, value_type=_JSON_NUMBER)
    is_text = column.value_type in {"interval", "money", "bpchar", BYTES}
    return replace(column, value_type="") if is_text else column


def tag_of(column: Column) -> str:
    """The type in which a column is stored; empty for JSON."""
    tag = _TAGS.get(column.value_type, "string")
    if column.value_type in _DECIMALS:
        tag = f"decimal({DIGITS_MAX},{column.scale})"
    return f"list<{tag}>" if tag and column.is_array else tag


def declared(
    column: Column, table: str, near_infinity: Container[str], shifted_arrays: Container[str]
) -> TableColumn:
    """What queries need to know about a column. The last two are as in the table's state."""
    tag, name = tag_of(column), f"{table}.{column.name}"
    kind = CITEXT if column.value_type.endswith(f".{CITEXT}") else column.value_type
    defaults = pa.array([column.default], pa.string())
    source_type, comparison_warning = kind if kind in SPECIAL_TYPES else "", ""
    if column.name in near_infinity or has_times_near_infinity(column, defaults):
        comparison_warning = f"{name} may have finite times that Alder can't tell from infinity"
    elif is_unbounded(column):
        source_type = NUMERIC
    elif "string" in tag and not (column.labels or source_type or kind in _ORDERED_AS_TEXT):
        source_type = kind
        comparison_warning = f"{name} is compared as text, unlike PostgreSQL's {column.value_type}"
    return TableColumn(
        column.name,
        tag and single_sql_type(tag),
        column.labels,
        source_type,
        "" if column.default is None else to_json(column, defaults)[0].as_py(),
        column.added_at,
        comparison_warning,
        has_shifted_arrays=column.name in shifted_arrays,
    )


def has_shifted_arrays(column: Column, texts: pa.Array) -> bool:
    """True if an array does not begin at index 1. Only then does PostgreSQL print its bounds."""
    return column.is_array and bool(pc.starts_with(texts, "[").true_count)


def has_times_near_infinity(column: Column, texts: pa.Array) -> bool:
    """True if a finite time among these equals what is stored for an infinity, or is beyond it."""
    if not (limits := INFINITE_TIMES.get(column.value_type)):
        return False
    pattern = "|".join([*map(re.escape, limits.values()), r"\d{5}-\d\d-", " BC"])
    return bool(pc.match_substring_regex(texts, pattern).true_count)


def can_be_default(column: Column, text: str) -> bool:
    """True if queries can put this value in the place of one that a row lacks."""
    if column.is_array or column.value_type in {*JSONS, BYTES}:
        return False
    if column.value_type == "numeric":
        return bool(fits(column, pa.array([text])).true_count)
    return not (column.value_type == "interval" and "infinity" in text)


def unknown_labels(column: Column, texts: pa.Array) -> set[str]:
    """The values of an enum column that are not among its labels."""
    found = set(texts.unique().drop_null().to_pylist()) - {UNSENT_TEXT}
    if column.is_array:
        found = {label for one in found for label in _elements(_split(one)) if label is not None}
    return found - {*column.labels}


def to_json(column: Column, texts: pa.Array) -> pa.Array:
    """The JSON of each value."""
    return _arrays(column, texts) if column.is_array else _scalars(column, texts)


def quoted(texts: pa.Array) -> pa.Array:
    """Each text as a JSON string."""
    found = joined('"', texts, '"')
    needs_escapes = pc.match_substring_regex(texts, r'["\\\x00-\x1f]').fill_null(False)
    if not needs_escapes.true_count:
        return found
    escaped = pa.array(map(orjson.dumps, texts.filter(needs_escapes).to_pylist()), pa.string())
    return pc.replace_with_mask(found, needs_escapes, escaped)


def joined(*parts: str | pa.Array) -> pa.Array:
    """Concatenates strings row by row."""
    return pc.binary_join_element_wise(*parts, "")


def _scalars(column: Column, texts: pa.Array) -> pa.Array:
    kind = column.value_type
    if kind in INTEGERS or kind in JSONS:
        return texts
    if kind == "bool":
        return pc.if_else(pc.equal(texts, "t"), "true", "false")
    if kind in _FLOATS or kind in _DECIMALS or kind == _JSON_NUMBER:
        return _numbers(column, _amounts(texts, column.scale) if kind == "money" else texts)
    if kind in _DATES:
        for infinite, stored in INFINITE_TIMES[kind].items():
            texts = pc.if_else(pc.equal(texts, infinite), stored, texts)
        if pc.ends_with(texts, "BC").true_count:
            texts = pc.replace_substring_regex(texts, r"^(\S+)(.*) BC$", r"\1 (BC)\2")
    elif kind == "interval":
        texts = pc.replace_substring(pc.replace_substring(texts, "mon", "month"), "+", "")
    elif kind == BYTES:
        encoded = [one and b64encode(bytes.fromhex(one[2:])) for one in texts.to_pylist()]
        texts = pa.array(encoded, pa.string())
    elif kind == "bpchar":
        texts = pc.ascii_rtrim(texts, " ")
    return quoted(texts)


def _numbers(column: Column, texts: pa.Array) -> pa.Array:
    is_text = pc.is_in(texts, pa.array(["NaN", "Infinity", "-Infinity"]))
    if column.value_type in _FLOATS:
        is_whole = pc.ascii_is_decimal(pc.ascii_ltrim(texts, "-"))
        texts = pc.if_else(is_whole, joined(texts, ".0"), texts)
    elif column.value_type in _DECIMALS:
        is_long = pc.greater(pc.binary_length(texts), _DOUBLE_DIGITS)
        # Parsing an envelope rounds its numbers, but a decimal can be read from a string.
        if is_long.true_count:
            is_text = pc.or_(is_text, pc.and_(is_long, fits(column, texts)))
    return pc.if_else(is_text, joined('"', texts, '"'), texts)


def _amounts(texts: pa.Array, scale: int) -> pa.Array:
    """Reads ``money`` in any locale, all of which write every digit after the point."""
    digits = pc.ascii_lpad(pc.replace_substring_regex(texts, r"[^0-9]", ""), scale + 1, "0")
    if scale:
        digits = pc.binary_replace_slice(digits, -scale, -scale, ".")
    return pc.if_else(pc.match_substring_regex(texts, r"[-(]"), joined("-", digits), digits)


def _arrays(column: Column, texts: pa.Array) -> pa.Array:
    """Converts array literals such as ``[0:1]={a,"b c"}``. Their lower bounds are dropped."""
    split = [one and _split(one) for one in texts.to_pylist()]
    elements = [one for parts in filter(None, split) for one in _elements(parts)]
    values = iter(_scalars(column, pa.array(elements, pa.string())).fill_null("null").to_pylist())
    for parts in filter(None, split):
        parts[:] = (next(values) if n % 2 else s.translate(_BRACKETS) for n, s in enumerate(parts))
    return pa.array([parts and "".join(parts) for parts in split], pa.string())


def _split(array: str) -> list[str]:
    """A list in which punctuation and elements alternate."""
    return _ELEMENT.split(array[array.index("{") :])


def _elements(parts: list[str]) -> list[str | None]:
    return [
        _ESCAPE.sub(r"\1", one[1:-1]) if one[0] == '"' else None if one == "NULL" else one
        for one in parts[1::2]
    ]
