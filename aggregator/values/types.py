"""The types that Alder gives to the expressions of a statement.

DuckDB has a type for most values. Two kinds are Alder's own: objects and mixed values are
*dynamic*, which means that DuckDB holds them as JSON or VARIANT and would compare, sort and add
them wrongly. So they are coerced before they reach such an operation.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import cache, lru_cache, reduce
from typing import Final

from duckdb.sqltypes import DuckDBPyType

from aggregator.statement.member_schema import MemberSchema
from alder.catalog import sql_types
from alder.catalog.paths import matching
from alder.catalog.sql_types import SqlType
from alder.catalog.table_copy import REAL, TableColumn
from alder.common_errors import over_limit
from alder_common.catalog import members
from alder_common.sql.inner_strings import JSON_SCALARS
from alder_common.sql.text_times import ANY, Spellings, has_times


class Kind(Enum):
    """A group of SQL types whose values can be compared with each other."""

    NUMBER = "number"
    TEXT = "string"
    TIME = "time"
    TIME_OF_DAY = "time of day"
    INTERVAL = "interval"
    BOOLEAN = "boolean"
    LIST = "list"
    STRUCT = "struct"
    OTHER = "value"
    NULL = "null"
    OBJECT = "object"
    """A JSON object whose members and their types are known."""
    MIXED = "mixed value"
    """A value whose type can differ from row to row."""


Origin = tuple[str, str] | Spellings
"""Where strings come from: a collection and a path, or else the spellings that they may have."""
UNKNOWN_ORIGIN: Final[frozenset[Origin]] = frozenset({ANY})


def _no_fields() -> Mapping[str, Type]:
    return {}


@dataclass(frozen=True, slots=True, eq=False)
class Type:
    """The type of an expression.

    ``sql``: its type in DuckDB; "" if only the kind is known. ``element``: the type of a list's
    elements. It is also set for a mixed value that was only ever sent as a list. ``fields``: the
    members of a struct or object, computed on demand; those of a tuple are named by position. A map
    or union also has fields, for the types that it contains.

    ``origins``: strings with an origin are times if they parse as times. Strings that a function
    computed have no origin, and are plain text. ``made``: JSON that the statement made with a cast
    or a JSON function, whose subscripts are DuckDB's. ``explicit``: such JSON from ``->`` or a
    subscript, whose text and equality are also those of the JSON text. ``members``: the number of
    types inside a struct.

    ``integers``: the keys under which leaves report on all integers among the values; None if there
    are others, and empty if all are below 2^53 anyway. ``numeric``: mixed values that are all
    numbers. ``decimals``: mixed values that include decimals with more digits than a DOUBLE has.

    Values in stored lists are mixed values, because results have them as JSON. ``schema``: what is
    known about them and their members. ``scalar``: the SQL type that all of them have, if any.
    ``wide``: they include integers that a DOUBLE would round. ``alternatives``: the types that
    were converted to these mixed values, as in ``coalesce(items, [])``, if no schema has them all.

    ``stored``: the types of the values, if they are the mixed values of a field; else empty.
    ``has_integers``: a DOUBLE that stands for values of which some were sent as integers.
    ``is_instant``: timestamps in UTC that come from a column declared with a time zone.
    ``is_real``: a DOUBLE from a column declared as REAL.
    ``is_from_real``: a number that is computed from a ``real`` of a database table.

    ``column``: the column of a database table whose own rules compare these values.
    ``is_stated_text``: the statement has cast the values to VARCHAR, so it means them as strings.
    ``text_origins``: replaces ``origins`` for a table's text column, whose strings compare as text.
    ``is_varchar``: strings that PostgreSQL would have as ``varchar``, and not as ``text``.
    ``has_infinity``: the statement has put the literal for an infinite time among the values.
    ``shifted_array``: the name of a table's column, if these arrays come from it and may not begin
    at index 1 there.
    """

    kind: Kind
    sql: SqlType = sql_types.UNKNOWN
    element: Type | None = None
    fields: Callable[[], Mapping[str, Type]] = _no_fields
    origins: frozenset[Origin] = frozenset()
    stored: frozenset[SqlType] = frozenset()
    has_integers: bool = False
    is_instant: bool = False
    is_real: bool = False
    is_from_real: bool = False
    made: bool = False
    explicit: bool = False
    members: int = 0
    schema: MemberSchema | None = None
    scalar: SqlType = sql_types.UNKNOWN
    wide: bool = False
    alternatives: tuple[Type, ...] = ()
    integers: frozenset[tuple[str, str]] | None = None
    numeric: bool = False
    decimals: bool = False
    column: TableColumn | None = None
    is_stated_text: bool = False
    text_origins: frozenset[Origin] = frozenset()
    is_varchar: bool = False
    has_infinity: bool = False
    shifted_array: str = ""

    @property
    def is_dynamic(self) -> bool:
        """True if DuckDB holds the values as JSON or VARIANT."""
        return self.kind is Kind.MIXED or self.kind is Kind.OBJECT

    def may_hold(self, kind: Kind) -> bool:
        """True if mixed values may include values that were sent as this kind."""
        return not self.stored or any(named_type(one).kind is kind for one in self.stored)

    @property
    def has_dynamic(self) -> bool:
        """True if the values are dynamic, or contain dynamic values."""
        return self.is_dynamic or any(one.has_dynamic for one in self._inner())

    @property
    def has_members(self) -> bool:
        """True if the values come from stored lists, or contain such values."""
        if self.is_dynamic:
            return self.schema is not None
        return any(one.has_members for one in self._inner())

    @property
    def has_schema(self) -> bool:
        """Like ``has_members``, but looks only into lists, not into structs and maps."""
        return self.innermost.is_dynamic and self.has_members

    @property
    def innermost(self) -> Type:
        """The type of the values inside all levels of lists."""
        return self.element.innermost if self.kind is Kind.LIST and self.element else self

    @property
    def may_hold_times(self) -> bool:
        """True if the values, or values inside them, may be strings that count as times."""
        return any(isinstance(one, tuple) or has_times(one) for one in self.origins) or any(
            one.may_hold_times for one in self._inner()
        )

    @property
    def is_plain(self) -> bool:
        """True if DuckDB's own order and equality are right for these values."""
        return not (self.has_dynamic or self.may_hold_times or self.has_column)

    @property
    def has_column(self) -> bool:
        """True if the values, or values inside them, are strings with the rules of a column."""
        is_own = self.column is not None and self.kind is Kind.TEXT
        return is_own or any(one.has_column for one in self._inner())

    @property
    def is_table_real(self) -> bool:
        """True for a DOUBLE that holds a ``real`` of a database table."""
        return self.column is not None and self.column.source_type == REAL

    @property
    def is_text_column(self) -> bool:
        """True if the strings compare as text, even with a literal that is a time."""
        return bool(self.text_origins and not self.origins)

    @property
    def string_origins(self) -> frozenset[Origin]:
        """The origins of the strings among the values, once these are converted to JSON."""
        if self.kind in {Kind.NUMBER, Kind.BOOLEAN, Kind.NULL, Kind.LIST, Kind.STRUCT, Kind.OBJECT}:
            return frozenset({frozenset()})
        return self.origins or UNKNOWN_ORIGIN

    @property
    def typed(self) -> Type:
        """The type that ``scalar`` names, or else this type."""
        if self.scalar == sql_types.VARCHAR:
            return TEXT.with_origins(self.origins)
        if self.scalar == sql_types.BIGINT and not self.wide and self.tags == {"int"}:
            return _NARROW_BIGINT
        return named_type(self.scalar) if self.scalar else self

    @property
    def ordered(self) -> Type:
        """Like ``typed``, except that a member whose strings are all numerals sorts as numbers."""
        schema = self.schema if self.scalar == sql_types.VARCHAR and not self.is_absent else None
        return self if schema and not schema.has(members.WORDS) else self.typed

    @property
    def tags(self) -> frozenset[str]:
        """The tags in stored lists (:mod:`alder_common.catalog.members`); empty if unknown."""
        if not (self.schema and self.alternatives):
            return (self.schema and self.schema.tags()) or frozenset()
        each = [{members.LIST} if one.kind is Kind.LIST else one.tags for one in self.alternatives]
        return frozenset[str]().union(*each) if all(each) else frozenset()

    @property
    def is_list(self) -> bool:
        """True for lists, and for mixed values that have only ever been lists."""
        return self.element is not None or self.tags == {members.LIST}

    @property
    def is_absent(self) -> bool:
        """True for a member that has had no value so far."""
        return self.schema is not None and self.schema.tags() == frozenset()

    @property
    def extracted(self) -> Type:
        """The type of the elements of the lists among these values."""
        if self.alternatives:
            return common_json(one.extracted for one in self.alternatives)
        if not self.is_dynamic:
            return self.element or self._unknown_inside()
        return member_type(self.schema.elements()) if self.schema else self.element or JSON

    def member(self, key: str) -> Type:
        """The type of a member that is extracted from the JSON of these values."""
        if self.alternatives:
            return common_json(one.member(key) for one in self.alternatives)
        if self.schema:
            return member_type(self.schema.member(key)[1])
        if self.kind is Kind.STRUCT and not any(map(position_of, self.fields())):
            return self.fields().get(key, NULL)
        return self._unknown_inside()

    def _unknown_inside(self) -> Type:
        return NULL if self.kind in {Kind.NUMBER, Kind.TEXT, Kind.BOOLEAN, Kind.NULL} else JSON

    def made_from(self, arguments: Iterable[Type]) -> Type:
        """The type of a function's result, whose strings may be those of its arguments."""
        given = list(arguments)
        found = self._as_stored() if any(one._has_stored() for one in given) else self
        found = found.holding(None)
        inherits = any(one.may_hold_times for one in given)
        return found.with_origins(UNKNOWN_ORIGIN) if inherits else found

    def _has_stored(self) -> bool:
        return not self.made if self.is_dynamic else any(one._has_stored() for one in self._inner())

    def _as_stored(self) -> Type:
        if self.is_dynamic and (self.schema or self.scalar or self.alternatives):
            return replace(JSON, sql=self.sql, schema=self.schema and self.schema.incomplete())
        return replace(self, made=False) if self.is_dynamic else self._mapped(Type._as_stored)

    def _mapped(self, change: Callable[[Type], Type]) -> Type:
        fields = {name: change(one) for name, one in self.fields().items()}
        return replace(self, element=self.element and change(self.element), fields=lambda: fields)

    def _inner(self) -> Iterable[Type]:
        if self.is_dynamic:
            return ()
        return self.fields().values() if self.element is None else (self.element,)

    def holding(self, integers: frozenset[tuple[str, str]] | None) -> Type:
        """The type in which the integers, also those in lists, are those under these keys."""
        if self.kind is Kind.LIST and self.element:
            return replace(self, element=self.element.holding(integers))
        return self if integers == self.integers else replace(self, integers=integers)

    def with_origins(self, origins: frozenset[Origin]) -> Type:
        """The type in which all strings have these origins."""
        if self.kind is Kind.TEXT:
            return replace(self, origins=origins)
        if self.kind is Kind.MIXED and origins == UNKNOWN_ORIGIN:
            return replace(self, origins=origins)
        return self if self.is_dynamic else self._mapped(lambda one: one.with_origins(origins))


MEMBERS_MAX: Final = 20_000
_ALTERNATIVES_MAX: Final = 64
"""Each subquery of a short statement could double their number."""
JSON: Final = Type(Kind.MIXED, sql_types.JSON, origins=UNKNOWN_ORIGIN)
VARIANT: Final = replace(JSON, sql=sql_types.VARIANT)
_MADE_JSON: Final = replace(JSON, made=True)
WIDE_NUMBERS: Final = replace(JSON, origins=frozenset({frozenset()}), wide=True, numeric=True)
EXPLICIT_JSON: Final = replace(_MADE_JSON, explicit=True)
NULL: Final = Type(Kind.NULL)
NUMBER: Final = Type(Kind.NUMBER)
BIGINT: Final = Type(Kind.NUMBER, sql_types.BIGINT)
_NARROW_BIGINT: Final = replace(BIGINT, integers=frozenset())
HUGEINT: Final = Type(Kind.NUMBER, sql_types.HUGEINT)
DOUBLE: Final = Type(Kind.NUMBER, sql_types.DOUBLE)
TEXT: Final = Type(Kind.TEXT, sql_types.VARCHAR)
TIMESTAMP: Final = Type(Kind.TIME, sql_types.TIMESTAMP)
TIMESTAMPTZ: Final = Type(Kind.TIME, sql_types.TIMESTAMPTZ)
BOOLEAN: Final = Type(Kind.BOOLEAN, sql_types.BOOLEAN)
OTHER: Final = Type(Kind.OTHER)

_KINDS: Final = {
    Kind.NUMBER: ("BIGNUM", "DECIMAL", "FLOAT", "DOUBLE"),
    Kind.TEXT: ("VARCHAR",),
    Kind.TIME: (
        "DATE", "TIMESTAMP", "TIMESTAMP WITH TIME ZONE", "TIMESTAMP_S", "TIMESTAMP_MS",
        "TIMESTAMP_NS", "TIMESTAMPTZ_NS",
    ),
    Kind.TIME_OF_DAY: ("TIME", "TIME WITH TIME ZONE", "TIME_NS"),
    Kind.INTERVAL: ("INTERVAL",),
    Kind.BOOLEAN: ("BOOLEAN",),
    Kind.STRUCT: ("STRUCT", "TUPLE"),
    Kind.NULL: (sql_types.NULL,),
}  # fmt: skip
_KIND_OF: Final = {name: kind for kind, names in _KINDS.items() for name in names}


@lru_cache(1024)
def named_type(name: str) -> Type:
    """The type with this name in DuckDB. The fields of a struct or map are left out."""
    sql = SqlType(name)
    if sql.element is not None:
        return Type(Kind.LIST, sql, named_type(sql.element))
    if sql in {sql_types.JSON, sql_types.VARIANT}:
        return _MADE_JSON if sql == sql_types.JSON else VARIANT
    return Type(Kind.NUMBER if sql.is_integer else _KIND_OF.get(sql.base, Kind.OTHER), sql)


def engine_type(found: DuckDBPyType) -> Type:
    """Converts one of DuckDB's types, with all the types inside it."""
    named = named_type(str(found))
    if found.id not in {"list", "array", "struct", "tuple", "map", "union"}:
        return named
    inner = [
        (name, engine_type(one)) for name, one in found.children if isinstance(one, DuckDBPyType)
    ]
    if named.kind is Kind.LIST:
        return replace(named, element=inner[0][1])
    if found.id == "tuple":
        return replace(tuple_of([one for _, one in inner]), sql=named.sql)
    return replace(named, fields=dict(inner).copy)


def list_of(element: Type) -> Type:
    """The type of a list."""
    return Type(Kind.LIST, element.sql and SqlType(f"{element.sql}[]"), element)


def struct_of(fields: Mapping[str, Type]) -> Type:
    """The type of a struct. Raises AlderError(LIMIT) if it is too large."""
    members = sum(1 + _members_in(one) for one in fields.values())
    if members > MEMBERS_MAX:
        raise over_limit(f"a struct would have more than {MEMBERS_MAX} nested members; use fewer")
    return Type(Kind.STRUCT, fields=lambda: fields, members=members)


def _members_in(known: Type) -> int:
    return known.members if known.element is None else _members_in(known.element)


def tuple_of(members: Iterable[Type]) -> Type:
    """The type of a struct whose members have no names."""
    return struct_of({f"\0{position}": one for position, one in enumerate(members, 1)})


def position_of(name: str) -> int | None:
    """The position, from 1, of a tuple's member with this name; None for a real name."""
    return int(name[1:]) if name.startswith("\0") else None


def member_type(schema: MemberSchema) -> Type:
    """The type of the elements of stored lists, or of one of their members."""
    tags = schema.tags()
    if tags is None:
        return replace(JSON, schema=schema)
    # A member that is always NULL counts as a string, which can be coerced to any type.
    wide, tags = schema.has(members.WIDE), tags or frozenset({"string"})
    origins: set[Origin] = set(schema.sources) if "string" in tags else set()
    if tags != {"string"}:
        origins.add(ANY if members.OTHER in tags else JSON_SCALARS)

    @cache
    def fields() -> Mapping[str, Type]:
        return {key: member_type(schema.member(key)[1]) for key in schema.names()}

    return replace(
        JSON,
        fields=fields if members.OBJECT in tags and members.LIST not in tags else _no_fields,
        origins=frozenset(origins),
        schema=schema,
        scalar=_common_scalar({members.SCALARS.get(tag, "") for tag in tags}, wide),
        wide=wide,
        numeric=tags <= {"int", "float", *([members.OTHER] if schema.has_long_numbers() else [])},
    )


def _common_scalar(names: set[str], wide: bool) -> SqlType:
    if names == {"BIGINT", "DOUBLE"} and not wide:
        return sql_types.DOUBLE
    return SqlType(next((one for one in members.SCALARS.values() if names == {one}), ""))


def _common_mixed(known: list[Type]) -> Type:
    """The type of mixed values, with what is known about those from stored lists."""
    schemas = [one.schema for one in known if one.schema]
    wide = any(one.wide for one in known)
    scalar = _common_scalar({one.scalar or one.sql for one in known}, wide)
    numeric = all(one.numeric or one.kind is Kind.NUMBER for one in known)
    found = replace(JSON, scalar=scalar, wide=wide, numeric=numeric)
    found = replace(found, integers=_integers(known), decimals=any(one.decimals for one in known))
    alternatives = dict.fromkeys(inner for one in known for inner in one.alternatives or [one])
    if len(alternatives) <= _ALTERNATIVES_MAX:
        found = replace(found, alternatives=tuple(alternatives))
    if not schemas:
        return found
    schema = reduce(MemberSchema.merged, schemas)
    if len(schemas) < len(known) or not schema.is_complete:
        return replace(found, schema=schema.incomplete())
    return (
        member_type(schema) if schema.is_member else replace(found, schema=schema, alternatives=())
    )


def _integers(known: list[Type]) -> frozenset[tuple[str, str]] | None:
    each = [one.integers for one in known if one.integers is not None]
    return frozenset[tuple[str, str]]().union(*each) if len(each) == len(known) else None


def common_json(types: Iterable[Type]) -> Type:
    """Like :func:`common_type` for values that become JSON: only members keep their types."""
    common = common_type(types)
    return (
        replace(common, sql=sql_types.JSON, made=False, explicit=False) if common.schema else JSON
    )


def common_type(types: Iterable[Type]) -> Type:
    """The type of a value that can come from any of these, such as the result of a CASE."""
    known = list(dict.fromkeys(one for one in types if one.kind is not Kind.NULL))
    if len(known) < 2:
        return known[0] if known else NULL
    if shifted := next((one.shifted_array for one in known if one.shifted_array), ""):
        common = common_type(replace(one, shifted_array="") for one in known)
        return replace(common, shifted_array=shifted)
    kinds = {one.kind for one in known}
    sql = known[0].sql if len({one.sql for one in known}) == 1 else sql_types.UNKNOWN
    origins = frozenset[Origin]().union(*(one.string_origins for one in known))
    json_column = next((c.column for c in known if c.column and c.sql == sql_types.JSON), None)
    if kinds == {Kind.OBJECT}:
        fields = cache(lambda: _common_members(known))
        return Type(Kind.OBJECT, sql, fields=fields, column=json_column)
    if any(one.is_dynamic for one in known):
        are_lists = all(one.element for one in known)
        dynamic = [one for one in known if one.is_dynamic]
        made, explicit = all(one.made for one in dynamic), all(one.explicit for one in dynamic)
        mixed = replace(_common_mixed(known), origins=origins, made=made, explicit=explicit)
        return replace(mixed, element=JSON if are_lists else mixed.element, column=json_column)
    if kinds == {Kind.LIST}:
        return Type(Kind.LIST, sql, common_type(one.element or NULL for one in known))
    if kinds == {Kind.STRUCT}:
        return replace(struct_of(paired_fields(known, common_type)), sql=sql)
    if len(kinds) == 1:
        origins = origins if all(one.origins for one in known) else frozenset()
        # What is known about the keys and values of one map does not hold for the others.
        first = known[0]._as_stored() if known[0].has_members else known[0]
        first = replace(first, column=next((c.column for c in known if c.column and sql), None))
        if first.is_table_real and not all(one.is_table_real for one in known):
            first = replace(first, column=None)  # The others must not be rounded to reals.
        first = replace(
            first,
            has_integers=any(one.has_integers for one in known),
            is_instant=any(one.is_instant for one in known),
            is_from_real=any(one.is_from_real or one.is_table_real for one in known),
        )
        return replace(first, sql=sql, origins=origins, integers=_integers(known))
    # DuckDB casts string literals to the other type, and booleans to numbers.
    others = [one for one in known if one.kind not in {Kind.TEXT, Kind.BOOLEAN}]
    return replace(others[0], sql=sql_types.UNKNOWN).made_from(others) if others else OTHER


def paired_fields(
    types: list[Type], combine: Callable[[list[Type]], Type], exact: bool = False
) -> dict[str, Type]:
    """Combines the fields of structs or objects: by name, or by position if one is a tuple.

    ``exact``: names that differ by case are different fields.
    """
    every = [one.fields() for one in types]
    if any(position_of(name) for fields in every for name in fields):
        every = [tuple_of(fields.values()).fields() for fields in every]
    found: dict[str, list[Type]] = {}
    for fields in every:
        for name, one in fields.items():
            known = None if exact else matching(name, found)
            found.setdefault(known or name, []).append(one)
    return {name: combine(members) for name, members in found.items()}


def _common_members(objects: list[Type]) -> dict[str, Type]:
    def combine(members: list[Type]) -> Type:
        common = common_type(members)
        return common if common.sql else JSON

    return paired_fields(objects, combine, exact=True)
