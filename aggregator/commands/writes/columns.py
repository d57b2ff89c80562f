"""Decides which fields the columns of a statement go to, and how their values are converted."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Final, NamedTuple

import pyarrow as pa

from aggregator.statement.names import SYSTEM_TYPES, Names
from alder.catalog import paths, sql_types
from alder.catalog.field_types import arrow_type, declared_tags
from alder.catalog.sql_types import SqlType
from alder.common_errors import invalid
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder_common.catalog.schema import Schema
from alder_common.engine.spill_files import is_in_file
from alder_common.syntax.nodes import Expression, Parameter, Query, Select, Values

_PLAIN_TYPE: Final = re.compile(r"[A-Z_]+( WITH TIME ZONE|\(\d+,\d+\))?(\[\])?")
_COARSE_TIMESTAMPS: Final = ("TIMESTAMP_S", "TIMESTAMP_MS")
_ELEMENTS: Final = (
    r"""list_transform(regexp_extract_all(a0, '(?s)"(?:[^"\\]|\\.)*"|[^\s,{}][^,{}]*'), """
    r"""lambda e: CASE WHEN e[1] = '"' THEN regexp_replace(e[2:-2], '(?s)\\(.)', '\1', 'g') """
    "WHEN upper(rtrim(e)) <> 'NULL' THEN rtrim(e) END)"
)
"""The elements of one of PostgreSQL's array literals."""
_BYTES: Final = (
    r"CASE WHEN regexp_full_match(a0, '\\x[[:xdigit:]]*') THEN unhex(a0[3:]) ELSE a0::BLOB END"
)
_JSON_TEXT: Final = "CASE WHEN regexp_matches(a0, '^[-0-9]') THEN a0::VARCHAR ELSE a0 ->> '$' END"
"""The operator would round a long number."""
_PLAIN_NUMBER: Final = (
    "CASE WHEN a0 = trunc(a0) THEN to_json(a0::HUGEINT) "
    r"ELSE regexp_replace(rtrim(a0::VARCHAR, '0'), '^(-?)\.', '\10.')::JSON END"
)
"""A decimal as a JSON number. DuckDB omits the zero before the point in some types."""


class Target(NamedTuple):
    """The type of the field that gets a column. Only a declared type converts values."""

    sql_type: str = ""
    is_declared: bool = False
    gets_literals: bool = False

    @property
    def sql(self) -> SqlType:
        """The type as a structured value."""
        return SqlType(self.sql_type)


AS_JSON: Final = Target("JSON", is_declared=True)
VALID_JSON: Final = Target("JSON text")
"""The strings of the column are JSON already, so they need no conversion."""


@dataclass(frozen=True)
class Fields:
    """The declared columns of a collection with their types, and the fields that it has seen."""

    declared: Mapping[str, str]
    schema: Schema

    @cached_property
    def _names(self) -> Names:
        return Names(self.schema)

    @cached_property
    def _top_level(self) -> list[str]:
        return list(dict.fromkeys([*self.declared, *(one for one, _ in self._names.top_level())]))

    def at(self, path: str) -> Target:
        """The target for the values of a path."""
        key, *inside = paths.split(path)
        if (declared := self.declared.get(key)) and not inside:
            if self.schema.fields.get(path, frozenset()) & {"string", "list<string>"}:
                declared = declared.replace("INTERVAL", "VARCHAR")  # Earlier releases stored text.
            return Target(declared, is_declared=True)
        field = self._names.resolve(["_doc", key, *inside])
        if field is None or not any(self._names.members(field)):
            return Target()
        return Target(plain_type(field.sql_type))

    def of_keys(self, keys: Sequence[str]) -> list[Target]:
        """The target for each top-level key. The name ``_doc`` stands for whole documents."""
        return [AS_JSON if key == "_doc" else self.at(paths.join([key])) for key in keys]

    def keys_of(self, listed: Sequence[str], count: int) -> list[str]:
        """The key for each of ``count`` columns of INSERT. Raises AlderError(INVALID_ARGUMENT)."""
        keys = list(map(self._key_of, listed or self._top_level[:count]))
        if len(keys) != count:
            raise invalid(
                f"INSERT has {count} values in each row, but knows {len(keys)} columns; list the "
                "columns, as in INSERT INTO t (a, b)"
            )
        check_distinct(keys)
        return keys

    def _key_of(self, name: str) -> str:
        if name == paths.escape("") and name not in self.declared:
            return ""
        if known := paths.matching(name, self._top_level):
            return known
        field = self._names.resolve([name]) if "\\" in name else None
        keys = paths.split(field.path) if field else []
        return keys[0] if len(keys) == 1 else name

    def other_spellings(self, path: str) -> list[str]:
        """The other paths that a query reads under the name of a nested path."""
        keys = paths.split(path)
        found = self._names.paths_named(keys) if len(keys) > 1 else ()
        return [paths.join(one) for one in found if len(one) < len(keys)]

    def path_of(self, parts: Sequence[str], alias: str) -> str:
        """The path that a dotted name after SET means: the same as in a query, or a new one."""
        if len(parts) > 1 and parts[0].lower() == alias.lower():
            parts = parts if self._names.resolve(parts[:1]) else parts[1:]
        if (first := parts[0].lower()) in SYSTEM_TYPES:
            return first
        path = paths.join([paths.matching(parts[0], self.declared) or parts[0], *parts[1:]])
        for end in range(len(parts), 0, -1):
            if field := self._names.resolve(parts[:end]):
                path = ".".join([field.path, *map(paths.escape, parts[end:])])
                break
        if path not in self.schema.fields:
            alike = [one for one in self.schema.fields if one.lower() == path.lower()]
            if len(alike) > 1:
                raise invalid(
                    f"nothing was changed, because {path} is ambiguous; write {' or '.join(alike)}"
                )
        key, *inside = paths.split(path)
        if inside and self.declared.get(key, "") not in {"", "JSON"}:
            raise invalid(f"UPDATE can't set {path}, as {key} is declared as {self.declared[key]}")
        return path


def sql_type(field: pa.Field) -> str:
    """The SQL type of a result column."""
    return str(field.metadata[SQL_TYPE_KEY].decode())


@lru_cache(maxsize=256)
def plain_type(name: str) -> str:
    """A type that is safe inside SQL. A nested one becomes JSON, and any other "", for any type."""
    if name.startswith(("STRUCT", "MAP")) or name.endswith("[][]"):
        return "JSON"
    return name if _PLAIN_TYPE.fullmatch(name) and name != "VARIANT" else ""


def check_distinct(names: Sequence[str]) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a name is repeated."""
    if len(set(names)) < len(names):
        twice = next(one for at, one in enumerate(names) if one in names[:at])
        raise invalid(f"two columns are named {twice}; give them different names")


def rows_of(query: Query) -> list[Sequence[Expression]]:
    """The expressions of a VALUES list; none for any other query."""
    source = query.source if isinstance(query, Select) else None
    return [row.values for row in source.rows] if isinstance(source, Values) else []


def parameter_types(
    rows: Sequence[Sequence[Expression]], targets: Sequence[Target]
) -> dict[str, str]:
    """The type of the field for each of these values that is a parameter.

    A driver converts its value to that type, so undeclared numbers are requested as decimals.
    """
    return {
        node.name: sql_type if is_declared else sql_type.replace("BIGINT", "DECIMAL")
        for row in rows
        for node, (sql_type, is_declared, _) in zip(row, targets, strict=True)
        if isinstance(node, Parameter) and sql_type
    }


def as_seen_decimals(values: pa.ChunkedArray, source: str, target: Target) -> pa.ChunkedArray:
    """Gives exact numbers the type of a field's other decimals, if that changes none of them."""
    element = SqlType(source).innermost
    if element.is_exact and target.sql.innermost.is_decimal and not target.is_declared:
        if is_in_file(values):
            return values  # The cast would copy them into memory.
        [tag] = declared_tags(target.sql_type)
        wide = pa.decimal256(76, 38)
        with suppress(pa.ArrowInvalid, pa.ArrowNotImplementedError):
            return values.cast(wide if element == source else pa.list_(wide)).cast(arrow_type(tag))
    return values


def lacks_offset(source: str, field: Target) -> str:
    """SQL that is true if ``a0`` may be a stored time in UTC that its conversion takes as local."""
    is_time = field.is_declared and field.sql.is_timestamp and not field.sql.is_list
    if not is_time or field.gets_literals or source not in {"VARCHAR", "VARIANT", "JSON"}:
        return ""
    return r"regexp_full_match(a0::VARCHAR, '[^:]*:[^-+Z]*')"


def conversion(source: str, field: Target) -> str:
    """SQL that converts the column ``a0``, whose type is ``source``, for a field."""
    target = field.sql if field.is_declared else sql_types.UNKNOWN
    is_decimal = SqlType(source).is_decimal or SqlType(source).bits == 128
    if is_decimal and not target and field.sql in {sql_types.BIGINT, sql_types.DOUBLE}:
        return _PLAIN_NUMBER  # The same number, in a form that keeps the field's type.
    # A stored timestamp is an instant, so a local time is read in the connection's zone.
    target = SqlType(target or plain_type(source))
    if target.innermost in _COARSE_TIMESTAMPS:
        exact = Target(target.with_innermost(sql_types.TIMESTAMPTZ), is_declared=True)
        instants = conversion(source, exact)
        rounded = f"timezone('UTC', timezone('UTC', {{}})::{target.innermost}::TIMESTAMP)"
        if target.is_list:
            return f"list_transform({instants}, lambda t: {rounded.format('t')})"
        return rounded.format(instants)
    if target.innermost == sql_types.TIMESTAMP_NS and field.is_declared:
        target = target.with_innermost(sql_types.TIMESTAMPTZ_NS)
    if target.innermost == sql_types.TIMESTAMP:
        target = target.with_innermost(sql_types.TIMESTAMPTZ)
    if target in {"", source} or (target == "JSON" and source != "VARCHAR"):
        return "a0"
    if source == "JSON" and not target.is_list:
        return f"({_JSON_TEXT})::{target}"
    if source == "VARCHAR" and target.is_list:
        return f"(CASE WHEN a0 LIKE '{{%}}' THEN {_ELEMENTS} ELSE a0::VARCHAR[] END)::{target}"
    return _BYTES if (source, target) == ("VARCHAR", "BLOB") else f"a0::{target}"
