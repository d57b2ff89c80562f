"""Builds the SQL that converts a shard's stored columns to a fragment's input table ``rows``.

A fragment describes each column of ``rows`` with a ColumnBinding message. The message has the
column's name, its document path, and the types that the aggregator knew for that path. The
fragment's SQL uses only these column names, never the user's field names.

A shard may store values of a type that the aggregator did not know for a path. The columns of such
types are read too, and are called watched columns. A value in a watched column means that the query
plan is out of date, and makes the aggregator plan the query again.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from alder.catalog.field_types import (
    NULL_TYPE,
    column_name,
    quote,
    single_sql_type,
    value_expression,
)
from alder.catalog.paths import CAUSES, SYSTEM_FIELDS, json_pointer, split
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.catalog import members
from alder_common.fragments.derived_columns import derived_column
from alder_common.fragments.flat_rows import ORDINALITY, UNNEST
from alder_common.sql import long_fractions
from alder_common.sql.integer_ranges import with_range
from leaf.snapshot.selection import ORDINAL, ColumnNeeds, MemberColumn, list_paths

TABLE = "physical"
"""The name under which the stored columns are registered with DuckDB."""


@dataclass(frozen=True, slots=True)
class Projection:
    """The SQL that computes a fragment's input table ``rows``, and the columns that the SQL reads.

    In DuckDB, the columns of ``needs.schema()`` get generated names (:func:`engine_names`), because
    DuckDB treats names that differ only in case as equal. ``watched`` lists the stored columns that
    the query needs, but that the aggregator did not know when it planned the query.
    """

    sql: str
    needs: ColumnNeeds
    watched: tuple[str, ...]
    select_list: str


def engine_names(count: int) -> list[str]:
    """The names (``p0``, ``p1``, ...) that ``count`` stored columns have in DuckDB."""
    return [f"p{number}" for number in range(count)]


def is_stored(binding: leaf_pb2.ColumnBinding) -> bool:
    """True if an input column of a fragment comes from the stored columns of a document field.

    The result is also True for a field that had no values when the query was planned. It is False
    for system fields, and for values that are only extracted from the document text.
    """
    return bool(binding.types) or binding.sql_type == NULL_TYPE


def reads_lists(binding: leaf_pb2.ColumnBinding) -> bool:
    """True for an input column that is made from member columns."""
    return members.is_member(binding.path) or binding.types in ([members.LIST], [UNNEST])


def unnested_path(columns: Iterable[leaf_pb2.ColumnBinding]) -> str:
    """The path of the lists whose elements are a fragment's rows; "" if these are documents."""
    return next((one.path for one in columns if UNNEST in one.types), "")


def with_members(columns: Iterable[leaf_pb2.ColumnBinding]) -> list[leaf_pb2.ColumnBinding]:
    """The input columns, and the fields of their structs at any depth."""
    found = list(columns)
    for binding in found:
        found += binding.members
    return found


def watched_columns(
    columns: Sequence[leaf_pb2.ColumnBinding], fields: Mapping[str, Iterable[str]]
) -> tuple[str, ...]:
    """Returns the stored columns that a fragment needs, but that its query plan does not cover.

    A shard stores one column for each path and type. The aggregator may not have known all types of
    a path when it planned the query. A value in a column of such a type shows that the plan is
    outdated.
    """
    return tuple(
        column_name(tag, path)
        for binding in columns
        if is_stored(binding)
        for path in [members.field_path(binding.path) if binding.other_types else binding.path]
        for tag in sorted(set(fields.get(path, ())) - {*binding.types, *binding.other_types})
    )


def projection(
    columns: Sequence[leaf_pb2.ColumnBinding],
    fields: Mapping[str, Iterable[str]],
    keyed: bool,
    bounds: Mapping[str, Sequence[object]] | None = None,
) -> Projection:
    """Builds the SQL that computes a fragment's input table ``rows`` from stored columns.

    ``columns`` describes each column of ``rows``: its name, its path and its types. ``fields`` maps
    each path to the types that the shard stores for it. ``bounds`` has the minima and maxima of
    stored integer columns. Raises AlderError(INVALID_ARGUMENT) if a column description is invalid.
    """
    present = [sorted(set(fields.get(one.path, ())) & set(one.types)) for one in columns]
    watched = watched_columns(columns, fields)
    reads = list(zip(columns, present, strict=True))
    needed = dict.fromkeys(
        name for binding, tags in reads for name in _needed(binding, tags, keyed)
    )
    stored = [name for name in needed if name not in _FROM_ROW_IDS]
    unnested = unnested_path(columns)
    listed = [one for one in columns if reads_lists(one) and UNNEST not in one.types]
    needs = ColumnNeeds(
        tuple(dict.fromkeys([*stored, *watched])),
        source="_source" in needed,
        partition="_partition" in needed,
        offset="_offset" in needed,
        ordinal=ORDINAL in needed,
        causes=CAUSES in needed,
        members=tuple(_member_column(one, ["", *list_paths(unnested)]) for one in listed),
        unnested=unnested,
    )
    names = needs.schema().names
    names[len(names) - len(listed) :] = [one.name for one in listed]
    known_as = dict(zip(names, engine_names(len(names)), strict=True))
    for name, own in (bounds or {}).items():
        known_as[name] = with_range(known_as[name], own)
    terms = [
        f"{_expression(binding, tags, keyed, known_as, fields)} AS {quote(binding.name)}"
        for binding, tags in reads
    ]
    select_list = ", ".join(terms) or "1 AS one"
    return Projection(f"SELECT {select_list} FROM {TABLE}", needs, watched, select_list)


def _member_column(binding: leaf_pb2.ColumnBinding, lists: Sequence[str]) -> MemberColumn:
    """``lists`` are the paths of the lists in whose elements the column may lie."""
    known = len(binding.types) == 1 and binding.types[0] in _MEMBER_TAGS
    if not known or members.list_path(binding.path) not in lists:
        raise invalid(f"the fragment can't read {members.shown(binding.path)!r} in this place")
    fields = tuple((one.name, _member_column(one, [binding.path])) for one in binding.members)
    return MemberColumn(binding.types[0], binding.path, fields)


def _needed(binding: leaf_pb2.ColumnBinding, present: Sequence[str], keyed: bool) -> list[str]:
    """Lists the shard columns that are needed to compute one column of a fragment's input.

    The list may include columns that are derived from the row id, such as ``_offset``.
    """
    if is_stored(binding):
        names = [column_name(tag, binding.path) for tag in present]
        return [*names, "_doc"] if binding.overflow else names
    if binding.path == CAUSES:
        return [CAUSES]
    if derived := derived_column(binding.path):
        return [derived.name]
    if binding.path not in SYSTEM_FIELDS:
        return ["_doc"]
    if binding.path == "_id":
        return ["_key"] if keyed else [*_ID]
    return [binding.path]


def _expression(
    binding: leaf_pb2.ColumnBinding,
    present: Sequence[str],
    keyed: bool,
    known_as: Mapping[str, str],
    fields: Mapping[str, Iterable[str]],
) -> str:
    if reads_lists(binding):
        value = known_as.get(binding.name, "true")
        return f"{value}::{binding.sql_type}" if "JSON" in binding.sql_type else value
    if is_stored(binding):
        columns = {tag: known_as[column_name(tag, binding.path)] for tag in present}
        value = value_expression(columns, binding.sql_type)
        if not binding.overflow:
            return value
        return f"coalesce({value}, {_overflowed(binding, known_as['_doc'])})"
    if binding.path == CAUSES:
        return known_as[CAUSES]
    if derived := derived_column(binding.path):
        return f"{known_as[derived.name]}::{single_sql_type(derived.tag)}"
    if binding.path not in SYSTEM_FIELDS:
        value = _document_value(binding.path, known_as["_doc"])
        if _may_have_fractions(binding.path, fields):
            value = long_fractions.extract(known_as["_doc"], pointer_literal(binding.path))
        value = f"nullif({value}, 'null'::JSON)"
        return value if binding.sql_type == "JSON" else f"{value}::{binding.sql_type}"
    if binding.path == "_id" and not keyed:
        # ``concat_ws`` omits the ordinal, which is NULL if the record has only one document.
        return f"concat_ws('/', {', '.join(known_as[name] for name in _ID)})"
    if binding.path == "_doc":
        return f"{known_as['_doc']}::JSON"
    return known_as["_key" if binding.path == "_id" else binding.path]


def pointer_literal(path: str) -> str:
    """Converts a path to a JSON pointer, quoted as an SQL string literal.

    Raises AlderError(INVALID_ARGUMENT) if the path is malformed.
    """
    try:
        pointer = json_pointer(split(path)).replace("'", "''")
    except ValueError as error:
        raise invalid(str(error)) from error
    return f"'{pointer}'"


def _may_have_fractions(path: str, fields: Mapping[str, Iterable[str]]) -> bool:
    """False if the columns at and below a path show that it has only integers and strings."""
    own = [tags for one, tags in fields.items() if f"{one}.".startswith(f"{path}.")]
    return not own or any(_FRACTIONS.search(tag) for tags in own for tag in tags)


def _document_value(path: str, document: str) -> str:
    return f"json_extract({document}, {pointer_literal(path)})"


def _overflowed(binding: leaf_pb2.ColumnBinding, document: str) -> str:
    """Builds SQL that reads a field from the document text, for values that have no stored column.

    Such values exist if the collection exceeds its field limit. The aggregator chose the field's
    SQL type without seeing them, so a value may not fit that type. The SQL then raises an error
    instead of silently returning NULL.
    """
    value = "__lv"
    fits, read = _OVERFLOWED.get(binding.sql_type, (None, "{value}::{type}"))
    if binding.sql_type.endswith("[]"):
        fits = "'ARRAY'"
    elif not fits and binding.sql_type not in {"JSON", "VARIANT"}:
        fits = "'VARCHAR', 'BIGINT', 'UBIGINT', 'DOUBLE', 'BOOLEAN'"
    condition = f"json_type({value}) IN ({fits})" if fits else "true"
    path = binding.path.replace("'", "''")
    message = (
        f"the field {path} has a value of another type in some documents; it has no column "
        "because the collection exceeds its field limit, so read it from _doc"
    )
    # The lambda parses the document once, and not for each mention of the value.
    return (
        f"list_transform([{_document_value(binding.path, document)}], lambda {value}: "
        f"CASE WHEN {value} IS NULL OR json_type({value}) = 'NULL' THEN NULL "
        f"WHEN {condition} THEN {read.format(value=value, type=binding.sql_type)} "
        f"ELSE error('{message}') END)[1]"
    )


_MEMBER_TAGS: Final = frozenset(
    {*members.SCALARS, members.LIST, members.OBJECT, members.TEXT, ORDINALITY}
)
_FRACTIONS: Final = re.compile("float|decimal|json")
_ID: Final = ("_source", "_partition", "_offset", ORDINAL)
_FROM_ROW_IDS: Final = frozenset({*_ID, CAUSES})
_OVERFLOWED: Final[Mapping[str, tuple[str | None, str]]] = {
    "VARCHAR": ("'VARCHAR'", "({value} ->> '$')"),
    "BIGINT": ("'BIGINT', 'UBIGINT'", "{value}::{type}"),
    "DOUBLE": ("'BIGINT', 'UBIGINT', 'DOUBLE'", "{value}::{type}"),
    "BOOLEAN": ("'BOOLEAN'", "{value}::{type}"),
}
"""For each SQL type: the JSON types that convert to it, and the SQL that converts them."""
