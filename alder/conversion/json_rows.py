"""Builds SQL expressions that format rows as JSON or CSV.

DuckDB evaluates the expressions over whole batches, which is much faster than Python code for each
row. Numbers keep all their digits, and JSON columns their layout. Times are written in ISO 8601
(UTC) and bytes in base64. JSON has no NaN and no infinities, so they are the strings ``"NaN"``,
``"Infinity"`` and ``"-Infinity"``, as in PostgreSQL's and Protobuf's JSON.
"""

import json
from collections.abc import Iterable
from typing import Final

import pyarrow as pa

from alder.catalog.field_types import quote
from alder.conversion.json_type import is_json
from alder.conversion.values import plain_type, unique_names

_NUMBERS: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal)
_LISTS: Final = (
    pa.types.is_list,
    pa.types.is_large_list,
    pa.types.is_list_view,
    pa.types.is_large_list_view,
    pa.types.is_fixed_size_list,
)
_BYTES: Final = (
    pa.types.is_binary,
    pa.types.is_large_binary,
    pa.types.is_binary_view,
    pa.types.is_fixed_size_binary,
)
_CSV_SPECIAL: Final = '[",\\r\\n]'
_STRING_OR_NAN: Final = r'("(?:[^"\\]|\\.)*")|-?(NaN)|(-?Infinity)'
_WITH_COMMAS: Final = ", ',', "


def json_object(schema: pa.Schema, columns: Iterable[str], stored: bool = False) -> str:
    """Returns an SQL expression that formats a row as a JSON object.

    ``columns`` holds the SQL expression of each column. Set the flag ``stored`` if the JSON will be
    appended as a document; maps and unions are then formatted by DuckDB's ``to_json``, and NaN,
    which data frames use for a missing value, is null.
    """
    keys = [json.dumps(name, ensure_ascii=False) for name in unique_names(schema.names)]
    members = [
        f"{_literal(key + ':')}, coalesce({json_text(kind, column, stored)}, 'null')"
        for key, kind, column in zip(keys, schema.types, columns, strict=True)
    ]
    return f"concat('{{', {_WITH_COMMAS.join(members)}, '}}')" if members else "'{}'"


def json_text(data_type: pa.DataType, column: str, stored: bool = False) -> str:
    """Returns an SQL expression that formats a column's values as JSON text. NULL stays NULL."""
    if is_json(data_type):
        # jsonl needs one document per line. In JSON, line breaks are only whitespace.
        text = f"{column}::VARCHAR" if stored else _with_quoted_words(f"{column}::VARCHAR")
        return f"translate({text}, chr(10) || chr(13), '  ')"
    if getattr(data_type, "extension_name", None) == "arrow.uuid":
        return f"to_json({column})::VARCHAR"
    data_type = plain_type(data_type)
    if pa.types.is_floating(data_type):
        # to_json widens a FLOAT to DOUBLE, which adds digits that the value doesn't have.
        text = column if pa.types.is_float32(data_type) else f"to_json({column})"
        nan = "NULL" if stored else """'"NaN"'"""
        return (
            f"CASE WHEN isfinite({column}) THEN {text}::VARCHAR WHEN isnan({column}) THEN {nan} "
            f"""WHEN {column} > 0 THEN '"Infinity"' WHEN {column} < 0 THEN '"-Infinity"' END"""
        )
    if pa.types.is_decimal(data_type) and data_type.scale == data_type.precision:
        # DuckDB omits the zero before the decimal point, but JSON requires it.
        return f"replace({column}::VARCHAR, '.', '0.')"
    if is_number(data_type) or pa.types.is_boolean(data_type):
        return f"{column}::VARCHAR"
    if pa.types.is_nested(data_type):
        return _nested_text(data_type, column, stored)
    return f"to_json({scalar_text(data_type, column)})::VARCHAR"


def _with_quoted_words(text: str) -> str:
    """DuckDB's JSON functions write NaN and the infinities as bare words, which parsers refuse."""
    # Marks enclose each word, and enclose nothing after a string. No valid JSON contains one.
    marks = r"'\1' || chr(1) || '\2\3' || chr(1)"
    marked = f"regexp_replace({text}, '{_STRING_OR_NAN}', {marks}, 'g')"
    repaired = f"""replace(replace({marked}, chr(1) || chr(1), ''), chr(1), '"')"""
    has_words = f"contains({text}, 'NaN') OR contains({text}, 'Infinity')"
    return f"CASE WHEN {has_words} THEN {repaired} ELSE {text} END"


def _nested_text(data_type: pa.DataType, column: str, stored: bool) -> str:
    if any(test(data_type) for test in _LISTS):
        item = f"coalesce({json_text(data_type.value_type, 'x', stored)}, 'null')"
        items = f"array_to_string(list_transform({column}, lambda x: {item}), ',')"
        return f"'[' || {items} || ']'"
    if pa.types.is_struct(data_type):
        fields = [f"{column}.{quote(field.name)}" for field in data_type]
        row = json_object(pa.schema(list(data_type)), fields, stored)
        return f"CASE WHEN {column} IS NOT NULL THEN {row} END"
    if pa.types.is_map(data_type) and not stored:
        value = f"coalesce({json_text(data_type.item_type, 'x.value')}, 'null')"
        member = f"to_json(x.key::VARCHAR)::VARCHAR || ':' || {value}"
        members = f"array_to_string(list_transform(map_entries({column}), lambda x: {member}), ',')"
        return f"'{{' || {members} || '}}'"
    if pa.types.is_union(data_type) and not stored:
        cases = [
            f"WHEN {_literal(one.name)} THEN "
            + json_object(pa.schema([one]), [f"union_extract({column}, {_literal(one.name)})"])
            for one in data_type
        ]
        return f"CASE union_tag({column}) {' '.join(cases)} END"
    return f"to_json({column})::VARCHAR"


def plain_text(data_type: pa.DataType, column: str) -> str:
    """Returns an SQL expression that formats a column for CSV or a table. NULL stays NULL."""
    if is_json(data_type):
        text = f"{column}::VARCHAR"
        return f"CASE WHEN starts_with({text}, '\"') THEN {column}::JSON ->> '$' ELSE {text} END"
    data_type = plain_type(data_type)
    if pa.types.is_nested(data_type):
        return json_text(data_type, column)
    return f"({scalar_text(data_type, column)})::VARCHAR"


def csv_row(schema: pa.Schema, columns: Iterable[str]) -> str:
    """Returns an SQL expression that formats a row as a CSV line, without the line break.

    An empty string is written as ``""``, and NULL as an empty field.
    """

    def quoted(text: str) -> str:
        return (
            f"CASE WHEN {text} = '' OR regexp_matches({text}, '{_CSV_SPECIAL}') "
            f"THEN '\"' || replace({text}, '\"', '\"\"') || '\"' ELSE coalesce({text}, '') END"
        )

    fields = zip(schema.types, columns, strict=True)
    row = _WITH_COMMAS.join(quoted(plain_text(kind, column)) for kind, column in fields)
    return f"concat({row})"


def csv_header(names: Iterable[str]) -> str:
    """The CSV header line, without the line break."""
    return ",".join(map(_csv_field, names))


def _csv_field(text: str) -> str:
    if text and not any(character in text for character in '",\r\n'):
        return text
    return '"' + text.replace('"', '""') + '"'


def column_names(schema: pa.Schema) -> list[str]:
    """Returns the placeholder column names c0, c1, ..., which are unique and need no quoting."""
    return [f"c{index}" for index in range(len(schema))]


def scalar_text(data_type: pa.DataType, column: str) -> str:
    """Returns an SQL expression that formats a timestamp or binary column as text.

    A column of any other type is returned unchanged.
    """
    if pa.types.is_timestamp(data_type):
        if data_type.tz is not None and data_type.unit == "ns":
            return f"replace(replace({column}::VARCHAR, ' ', 'T'), '+00', 'Z')"
        if data_type.tz is not None:
            zone = f"if(isfinite({column}), 'Z', '')"
            return f"replace({column}::TIMESTAMP::VARCHAR, ' ', 'T') || {zone}"
        return f"replace({column}::VARCHAR, ' ', 'T')"
    if any(test(data_type) for test in _BYTES):
        return f"base64({column})"
    return column


def is_number(data_type: pa.DataType) -> bool:
    """True for integers, decimals and floats."""
    return any(test(plain_type(data_type)) for test in _NUMBERS)


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
