"""The type of a field in a statement, as far as it follows from its stored types."""

from dataclasses import replace
from functools import lru_cache
from typing import Final

from aggregator.statement.names import (
    Field,
)
from aggregator.values import types, wide_numbers
from aggregator.values.types import Kind, Type, named_type
from alder.catalog import sql_types
from alder.catalog.field_types import EMPTY_LIST, single_sql_type
from alder.catalog.sql_types import SqlType
from alder_common.sql.inner_strings import inner_key
from alder_common.sql.integer_widths import numbers_key, strings_key
from alder_common.sql.spellings import (
    ISO,
    spellings_of_text,
)

_FROM_JSON: Final = frozenset(
    {EMPTY_LIST, "list<string>", "list<int>", "list<float>", "list<bool>"}
)
"""Stored types in which every string inside a value has known spellings."""
_SPELLINGS: Final = {
    "date": spellings_of_text("2026-03-01"),
    "time": spellings_of_text("08:00:00"),
    **dict.fromkeys(("timestamp", "timestamp_ns"), frozenset({ISO})),
}
_TYPES_MAX: Final = 4096
_INTEGERS: Final = frozenset({"BIGINT", "BIGINT[]", "DECIMAL(38,0)"})


def list_types(tags: frozenset[str]) -> frozenset[SqlType]:
    """The stored types of a field that is read as JSON, if it has typed lists and no scalars."""
    own = frozenset(map(single_sql_type, tags - {EMPTY_LIST}))
    has_only_lists = all(one.is_list or one == sql_types.JSON for one in own)
    return own if has_only_lists and own - {sql_types.JSON} else frozenset()


@lru_cache(_TYPES_MAX)
def column_type(collection: str, entry: Field) -> Type:
    """The type of a field that is not read as JSON. It is the same in every statement."""
    return _with_numbers(collection, _stored_type(collection, entry), entry)


def _with_numbers(collection: str, known: Type, entry: Field) -> Type:
    """Adds what the stored types say about a field's numbers, and where to ask for more."""
    stored = [named_type(single_sql_type(tag)) for tag in entry.types]
    if known.sql == sql_types.VARIANT:
        numeric = all(one.kind is Kind.NUMBER for one in stored)
        are_long = any(one.sql.is_long_fraction for one in stored)
        known = replace(known, numeric=numeric, decimals=are_long)
        known = known if entry.overflow else replace(known, stored=frozenset(o.sql for o in stored))
    names = {one.sql for one in stored}
    if known.sql == sql_types.DOUBLE and any(one.is_exact and not one.scale for one in names):
        known = replace(known, has_integers=True)
    elif known.sql.element == sql_types.DOUBLE and "list<int>" in entry.types:
        known = types.list_of(replace(types.DOUBLE, has_integers=True))
    large = {one.sql for one in stored if not wide_numbers.is_short(one)}
    has_decimals = any(one.is_decimal for one in large - _INTEGERS)
    is_known = known.sql in {*_INTEGERS, sql_types.VARCHAR, sql_types.VARIANT} and stored
    if not is_known or has_decimals or entry.overflow:
        return known
    keys = [numbers_key(entry.path)] * bool(names & _INTEGERS)
    keys += [strings_key(entry.path)] * ("VARCHAR" in names)
    return known.holding(frozenset((collection, key) for key in keys))


def _stored_type(collection: str, entry: Field) -> Type:
    known = named_type(entry.sql_type)
    if not entry.types:
        return known
    if known.kind is Kind.LIST:
        return known.with_origins(_inner_origins(collection, entry))
    if entry.overflow:
        return known.with_origins(types.UNKNOWN_ORIGIN)
    origins: set[types.Origin] = {(collection, entry.path)} if "string" in entry.types else set()
    if known.kind is Kind.MIXED:
        # Stored times may be read as their text.
        origins |= {_SPELLINGS[tag] for tag in entry.types if tag in _SPELLINGS}
    if origins:
        return replace(known, origins=frozenset(origins))
    return replace(known, origins=known.origins and types.NUMBER.string_origins)


def _inner_origins(collection: str, entry: Field) -> frozenset[types.Origin]:
    if entry.overflow or not _FROM_JSON.issuperset(entry.types):
        return types.UNKNOWN_ORIGIN
    return frozenset({(collection, inner_key(entry.path))})
