"""Finds the JSON columns of a typed table, and writes its rows with that JSON embedded.

A JSON column has Arrow's extension type ``arrow.json``, which is how Arrow reads Parquet's logical
type JSON. A query result of Alder may show it only by the SQL type in the column's metadata.

These columns count as JSON in a table whose metadata says so, which :func:`with_json_columns` adds.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from json.encoder import encode_basestring
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.arrow_types import has_maps, is_json, is_list, map_entries, plain
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from tailer.decode.engine import Engine, one_array
from tailer.decode.typed.documents import documents, plain_throughout
from tailer.decode.typed.json_text import json_texts

_QUOTED: Final = re.compile(r"""(?:"[^"]*")+|(?:'[^']*')+""")
_PARAMETERS: Final = re.compile(r"\([\d, ]*\)")
_INNERMOST: Final = re.compile(r"\w+(?=[,)\[]|$)")
"""Finds the innermost types in a SQL type from which quoted names and parameters were removed."""
_VALID_OR_STRING: Final = "CASE WHEN json_valid(v) THEN v ELSE to_json(v)::VARCHAR END"
_PARSED: Final = {b"alder.json_columns": b"parsed"}


def with_json_columns(batch: pa.RecordBatch) -> pa.Table:
    """Returns the rows as a table whose JSON columns, if it has any, are decoded as JSON."""
    kinds = [_marked(field) for field in batch.schema]
    if not any(map(_has_json, kinds)):
        return pa.Table.from_batches([batch])
    columns = list(map(_retyped, batch.columns, kinds, strict=True))
    return pa.Table.from_arrays(columns, batch.schema.names, metadata=_PARSED)


def has_json_columns(table: pa.Table) -> bool:
    """True if :func:`with_json_columns` found JSON in the table."""
    return bool(table.schema.metadata == _PARSED)


def json_documents(table: pa.Table, engine: Engine, writes_maps: bool = False) -> pa.Array:
    """The JSON text of each row. A value of a JSON column that is not valid stays a string.

    With ``writes_maps``, all maps are written a column at a time. Otherwise those without JSON are
    written value by value, which gives a few keys and values another text.
    """
    parses_json = has_json_columns(table) or not writes_maps
    writer = _Writer(engine, parses_json, writes_maps)
    return writer.objects(table.column_names, list(map(one_array, table.columns)))


def split_json(table: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Returns the table with nulls in place of its JSON columns, and those columns alone.

    Both tables keep the structs around the columns, and so their paths.
    """
    rows = pa.StructArray.from_arrays(list(map(one_array, table.columns)), table.column_names)
    typed, untyped = map(pa.Table.from_struct_array, _split(rows))
    return typed, untyped


def _split(column: pa.Array) -> tuple[pa.Array, pa.Array]:
    values = plain(column)
    if not pa.types.is_struct(values.type):
        return pa.nulls(len(column)), column
    names, typed = values.type.names, values.flatten()
    untyped = {}
    for index, member in enumerate(typed):
        if _has_json(member.type):
            typed[index], untyped[names[index]] = _split(member)
    return (
        pa.StructArray.from_arrays(typed, names),
        pa.StructArray.from_arrays(list(untyped.values()), list(untyped)),
    )


def _marked(field: pa.Field) -> pa.DataType:
    """The type of a column, with ``arrow.json`` wherever its SQL type has JSON."""
    sql_type = (field.metadata or {}).get(SQL_TYPE_KEY, b"").decode(errors="replace")
    if "JSON" not in sql_type:
        return field.type
    names = _INNERMOST.findall(_PARAMETERS.sub("", _QUOTED.sub("0", sql_type)))
    if len(names) != len(list(_innermost(field.type))):
        return field.type
    return _with_json(field.type, iter(names))


def _with_json(kind: pa.DataType, sql_types: Iterator[str]) -> pa.DataType:
    if pa.types.is_struct(kind):
        return pa.struct([one.with_type(_with_json(one.type, sql_types)) for one in kind])
    if pa.types.is_map(kind):
        return pa.map_(_with_json(kind.key_type, sql_types), _with_json(kind.item_type, sql_types))
    if pa.types.is_list(kind) or pa.types.is_fixed_size_list(kind):
        return pa.list_(_with_json(kind.value_type, sql_types), getattr(kind, "list_size", -1))
    names = [next(sql_types) for _ in _innermost(kind)]
    return pa.json_() if names == ["JSON"] and pa.types.is_string(kind) else kind


def _retyped(column: pa.Array, kind: pa.DataType) -> pa.Array:
    """The same data under a type with the same layout. ``view`` breaks nested all-null columns."""
    if column.type == kind:
        return column
    if is_json(kind):
        return pa.ExtensionArray.from_storage(kind, column)
    if pa.types.is_struct(kind):
        members = [_retyped(column.field(index), one.type) for index, one in enumerate(kind)]
        absent = column.is_null() if column.null_count else None
        return pa.StructArray.from_arrays(members, fields=list(kind), mask=absent)
    items = _retyped(column.values, kind.field(0).type)
    buffers = column.buffers()[: kind.num_buffers]
    return pa.Array.from_buffers(kind, len(column), buffers, -1, column.offset, [items])


def _innermost(kind: pa.DataType) -> Iterator[pa.DataType]:
    if pa.types.is_dictionary(kind):
        yield from _innermost(kind.value_type)
    elif pa.types.is_nested(kind):
        for index in range(kind.num_fields):
            yield from _innermost(kind.field(index).type)
    else:
        yield kind


def _has_json(kind: pa.DataType) -> bool:
    return any(map(is_json, _innermost(kind)))


@dataclass(frozen=True, slots=True)
class _Writer:
    """Writes the values that DuckDB can't write whole, by joining the texts of their parts."""

    engine: Engine
    parses_json: bool
    writes_maps: bool

    def objects(self, names: list[str], columns: list[pa.Array]) -> pa.Array:
        """Writes objects. Adjacent plain columns are written together, which is much faster."""
        pieces: list[str | pa.Array] = []
        named = zip(names, columns, strict=True)
        for is_joined, group in groupby(named, lambda one: self._is_joined(one[1].type)):
            if is_joined:
                for name, column in group:
                    pieces += [",", encode_basestring(name) + ":", self._texts(column)]
            else:
                keys, values = zip(*group, strict=True)
                texts = one_array(documents(pa.Table.from_arrays(values, keys), self.engine))
                pieces += [",", pc.binary_slice(texts.view(pa.binary()), 1, -1).view(pa.string())]
        return pc.binary_join_element_wise("{", *pieces[1:], "}", "")

    def _is_joined(self, kind: pa.DataType) -> bool:
        return (self.parses_json and _has_json(kind)) or (self.writes_maps and has_maps(kind))

    def _texts(self, column: pa.Array) -> pa.Array:
        """The JSON text of each value. JSON is copied, so its numbers keep all their digits."""
        kind, engine = column.type, self.engine
        if not self._is_joined(kind):
            texts = json_texts(plain_throughout(column), engine)
        elif is_json(kind):
            texts = engine.map(_VALID_OR_STRING, column.storage).cast(pa.string())
        elif pa.types.is_dictionary(kind):
            texts = take_rows(self._texts(column.dictionary), column.indices)
        elif pa.types.is_struct(kind):
            texts = pc.if_else(column.is_valid(), self.objects(kind.names, column.flatten()), None)
        elif pa.types.is_map(kind):
            entries = map_entries(column)
            keys, values = map(self._texts, entries.flatten().flatten())
            names = pc.if_else(pc.starts_with(keys, '"'), keys, json_texts(keys, engine))
            texts = _enclosed("{", entries, pc.binary_join_element_wise(names, values, ":"), "}")
        elif is_list(kind):
            texts = _enclosed("[", column, self._texts(column.flatten()), "]")
        else:
            texts = json_texts(plain(column), engine)
        return texts.fill_null("null")


def _enclosed(opening: str, lists: pa.Array, items: pa.Array, closing: str) -> pa.Array:
    """Joins the items of each list by commas. ``items`` has the texts of the flattened lists."""
    lengths = pc.list_value_length(lists).fill_null(0).to_numpy()
    offsets = pa.array(np.concatenate([[0], np.cumsum(lengths)]), pa.int32())
    grouped = pa.ListArray.from_arrays(offsets, items, mask=lists.is_null())
    return pc.binary_join_element_wise(opening, pc.binary_join(grouped, ","), closing, "")
