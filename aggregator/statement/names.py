"""Resolves a name in SQL to a field of a collection's documents.

The fields of a collection form a tree of keys. A name is resolved key by key: a key that matches
exactly is preferred; otherwise a key that differs only in case is used, if there is just one. If a
dotted name could be one field or a member of another, the longest known path wins. A path with
other paths below it is an object and is read as JSON. A path is also read as JSON if it has no
column because the collection has too many fields.
"""

import difflib
from collections.abc import Container, Iterable, Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog import paths, sql_types
from alder.catalog.definitions import BoundTable
from alder.catalog.field_types import (
    EMPTY_LIST,
    NULL_TYPE,
    declared_tags,
    single_sql_type,
    sql_type,
)
from alder.catalog.sql_types import SqlType
from alder.errors import AlderError, Reason
from alder_common.catalog.schema import Schema
from alder_common.sql import declared_types
from alder_common.sql.integer_widths import LONG
from alder_common.sql.spellings import Spellings

SYSTEM_TYPES: Final = {
    "_id": "VARCHAR",
    "_time": "TIMESTAMP",
    "_log_time": "TIMESTAMP",
    "_source": "VARCHAR",
    "_partition": "INTEGER",
    "_offset": "BIGINT",
    "_doc": "JSON",
}
ANY_KEY: Final = "\\*"
"""A wildcard that matches every key, if it is the last key of a reserved path.

It can't collide with a real key, because no real key is escaped in this way.
"""
STORED_AS: Final = "\\stored"
"""Followed by a type and a path, it names that one stored column of a field, for UPDATE."""
SYSTEM: Final = "\\system"
"""Before the name of a system column, it states that no field of the documents is meant."""
_RESERVED: Final = frozenset((*paths.SYSTEM_FIELDS, *paths.RECORD_FIELDS))
_NEAREST_MAX: Final = 3
_UNROUNDED: Final = {"DOUBLE": "VARIANT", "DOUBLE[]": "JSON"}
Keys = tuple[str, ...]
"""A path, split into its keys."""


@dataclass(frozen=True, slots=True)
class Field:
    """A field that a statement reads: its path, its SQL type, and the types in which it is stored.

    If ``types`` is empty, the field has no stored column and is read from the whole document,
    ``_doc``. ``overflow``: some rows have the value only in the document, not in a column.
    ``others``: further stored types of the path, whose values this field leaves out.
    ``members``: for lists that are read as lists of structs, the name and the member column of each
    field of the structs (:mod:`alder_common.catalog.members`). ``is_as_sent``: a declared column
    is read without its declared type, as in ``_doc.amount``. ``is_narrowed``: it stands for the
    whole field in a coercion that none of the ``others`` would pass.
    """

    path: str
    sql_type: str
    types: tuple[str, ...] = ()
    overflow: bool = False
    others: tuple[str, ...] = ()
    members: tuple[tuple[str, Field], ...] = ()
    is_as_sent: bool = False
    is_narrowed: bool = False

    @property
    def sql(self) -> SqlType:
        """The SQL type as a structured value."""
        return SqlType(self.sql_type)

    @property
    def may_round(self) -> bool:
        """True if the SQL type would round some integers that the stored types can hold."""
        is_double = self.sql_type in _UNROUNDED and len({*self.types} - {EMPTY_LIST}) > 1
        return is_double or (self.sql == sql_types.VARIANT and "json" in self.types)

    @property
    def common_decimal(self) -> SqlType:
        """For decimals of several types that a float can't print: one type for all digits."""
        own = [*map(single_sql_type, self.types)] if self.sql == sql_types.VARIANT else []
        if not (all(one.is_exact for one in own) and any(one.is_long_fraction for one in own)):
            return sql_types.UNKNOWN
        return sql_types.decimal(sql_types.DIGITS_MAX, max(one.scale for one in own))

    def unrounded(self, widths: Spellings | None) -> Field:
        """A field that :attr:`may_round`, in a type that keeps the digits of these integers."""
        if self.sql == sql_types.VARIANT:
            return Field(self.path, "JSON") if widths and widths >= LONG else self
        return replace(self, sql_type=_UNROUNDED[self.sql_type]) if widths else self


@dataclass(slots=True)
class _Key:
    """A node of the tree: the types of the values at this path, and the keys below it."""

    types: frozenset[str] = frozenset()
    inside: dict[str, _Key] = field(default_factory=dict)
    folded: dict[str, list[str]] = field(default_factory=dict)

    def child(self, name: str) -> _Key:
        if name not in self.inside:
            self.inside[name] = _Key()
            self.folded.setdefault(name.lower(), []).append(name)
        return self.inside[name]

    def find(self, name: str) -> str | None:
        if name in self.inside:
            return name
        alike = self.folded.get(name.lower(), [])
        return alike[0] if len(alike) == 1 else None


class Names:
    """The fields of one collection, for one version of its schema.

    ``are_open``: the collection has stored no field yet, so any name may be a future field.
    ``changes``: the collection is read by DIFF, and so has the extra column
    :data:`alder.catalog.paths.CAUSES`. ``derived``: the system columns that are read from the field
    of the same name, as under ``--key _id``. ``shadowed``: the other system columns whose names
    the documents also use. ``has_whole_maps``: its older rows may store a map as one JSON value.
    """

    def __init__(
        self,
        schema: Schema,
        changes: bool = False,
        derived: Container[str] = (),
        has_whole_maps: bool = False,
        is_keyed: bool = False,
    ) -> None:
        self.is_keyed = is_keyed
        self._has_whole_maps = has_whole_maps
        self.overflow = schema.overflow
        self.are_open = schema.is_empty
        self.hides_fields = False
        self.followed = schema.followed
        self.column_types = schema.column_types
        self.respelled = {
            paths.split(one)[0] for one in schema.declared if one not in schema.fields
        }
        self._schema = schema
        self._restricted: dict[BoundTable, Names] = {}
        self._changes = changes
        self._aliases: dict[str, str] = {}
        self._root = _Key()
        self._paths = schema.in_order()
        self.has_dotted_keys = any("\\." in path for path in self._paths)
        for path in self._paths:
            key = self._root
            for name in _tree_keys(path):
                key = key.child(name)
            key.types = key.types | schema.declared.get(path, schema.fields[path])
        self._derived = derived
        self._bound: BoundTable | None = None
        # In a followed table, the table's columns win over the system columns.
        self._own = {
            _user_key(key).lower(): key
            for key in self._root.inside
            if _user_key(key).lower() in _RESERVED and paths.join([_user_key(key)]) in self.followed
            if key not in paths.RECORD_FIELDS
        }
        self.shadowed = {
            name
            for name in SYSTEM_TYPES.keys() - self._own
            if name not in derived and self._root.folded.keys() & {name, f"\\{name}"}
        }

    def all_keys(self) -> list[Keys]:
        """Returns every path of the collection as a tuple of keys, in order of first appearance."""
        return [tuple(_tree_keys(path)) for path in self._paths]

    def restricted(self, bound: BoundTable) -> Names:
        """Returns the fields that a view or saved query sees, given its stored name bindings.

        The fields that existed at publication keep their order and come first. A newer field is
        hidden if its name is in ``bound.reserved``, or if its name differs only in case from an
        earlier field. Raises AlderError(UNKNOWN_COLUMN) if all fields are hidden.
        """
        if bound not in self._restricted:
            order = {path: index for index, path in enumerate(bound.paths)}
            spellings = {path.lower(): path for path in bound.paths}
            reserved = frozenset(bound.reserved)
            ranks: dict[str, list[int]] = {}
            for path, keys in zip(self._paths, self.all_keys(), strict=True):
                prefixes = {path_of(keys[:end]): keys[:end] for end in range(1, len(keys) + 1)}
                if not any(
                    is_reserved(prefix, reserved)
                    or spellings.setdefault(name.lower(), name) != name
                    for name, prefix in prefixes.items()
                    if name not in order
                ):
                    ranks[path] = [order.get(name, len(order)) for name in prefixes]
            for path in order.keys() & self._schema.declared.keys():
                ranks.setdefault(path, [order[path]])  # Another spelling must not displace it.
            if self._paths and not ranks:
                raise needs_publishing(bound.name)
            fields = {
                path: self._schema.fields.get(path, frozenset())
                for path in sorted(ranks, key=ranks.__getitem__)
            }
            schema = Schema(fields=fields, overflow=self.overflow, declared=self._schema.declared)
            schema = replace(schema, followed=self.followed, column_types=self.column_types)
            names = Names(schema, self._changes, self._derived, self._has_whole_maps)
            names._bound = bound
            names.hides_fields = len(fields) < len(self._paths)
            self._restricted[bound] = names
        return self._restricted[bound]

    def renamed(self, table: str, aliases: Sequence[str]) -> Names:
        """Returns the table's fields with column aliases applied, as in ``FROM t AS x(a, b)``.

        The aliases replace the names of the first fields. Raises AlderError(WRONG_TYPE) if there
        are more aliases than fields.
        """
        if self.are_open and len(aliases) > len(self._root.inside):
            fields = {paths.join([alias]): frozenset[str]() for alias in aliases}
            other = Names(Schema(fields=fields))
            other.are_open = True
            return other
        keys = list(self._root.inside)
        if len(aliases) > len(keys):
            raise AlderError(
                Reason.WRONG_TYPE,
                f"{table} has {len(keys)} columns, but {len(aliases)} column aliases are given",
            )
        other = copy(self)
        other._aliases = dict(zip(keys, aliases, strict=False))
        return other

    def top_level(self) -> list[tuple[str, Field]]:
        """The top-level fields with their column names, in the order first seen."""
        return [
            (self._aliases.get(name, _user_name(name)), self.at([name]))
            for name in self._root.inside
            if name not in paths.RECORD_FIELDS
        ]

    def spelled(self, entry: Field) -> str:
        """The column name of a top-level field: its alias, or else its key in the documents."""
        keys = _tree_keys(entry.path)
        return self._aliases.get(keys[0], _user_name(keys[0]))

    def members(self, entry: Field) -> tuple[list[str], frozenset[str]]:
        """The keys of the objects at a field's path, and the stored types of its other values."""
        key = self._key_of(entry)
        return ([], frozenset()) if key is None else (list(key.inside), key.types)

    def possible_maps(self, entry: Field) -> list[str]:
        """The paths above a field at which maps may hold values that its columns lack."""
        keys = _tree_keys(entry.path) if self._has_whole_maps and self._key_of(entry) else []
        outer = (keys[:end] for end in range(1, len(keys)))
        return [_path(one) for one in outer if "json" in self._key(one).types]

    def stored_tags(self, entry: Field | None) -> list[tuple[frozenset[str], bool]]:
        """For each path at or below a field: its stored types, and whether it has members too.

        None stands for all top-level fields.
        """
        if entry is None:
            found = [
                one for name, one in self._root.inside.items() if name not in paths.RECORD_FIELDS
            ]
        else:
            found = list(filter(None, [self._key_of(entry)]))
        for key in found:
            found += key.inside.values()
        return [(key.types, bool(key.inside)) for key in found]

    def member(self, entry: Field, key: str) -> Field:
        """The field for a member of an object. One without a column is read from the document."""
        if entry.path == "_doc":
            return self._system([entry.path, key]) or entry
        keys = [*_tree_keys(entry.path), key]
        return self._known(keys) or Field(_path(keys), "JSON")

    def by_path(self) -> list[tuple[str, Field]]:
        """Every path that has values or nulls, in the order first seen.

        An object that is null in some documents is not listed itself; only its members are.
        """
        found = [(path, _tree_keys(path)) for path in self._paths]
        return [
            (path, self.at(keys))
            for path, keys in found
            if (key := self._key(keys)).types or not key.inside
        ]

    def resolve(self, parts: Sequence[str]) -> Field | None:
        """Resolves the parts of a dotted name to a field; None if there is none."""
        keys = self._unaliased(parts)
        if keys is None:
            return None
        if keys[0] is not parts[0]:
            return self._known(keys)
        if own := self._own.get(parts[0].lower()):
            return self._known([own, *parts[1:]])
        system = self._system(parts)
        if system is not None:
            return system
        found = self._known(parts)
        if found is not None:
            return found
        if len(parts) == 1:
            return self._dotted(parts[0])
        return None

    def own_id(self) -> Field:
        """The documents' own field `_id`, which must be among ``shadowed``."""
        found = self._root.folded.get("\\_id") or self._root.folded["_id"]
        return self.at(found[:1])

    def case_twins(self, name: str) -> list[str]:
        """The top-level keys that are this name in any letter case, if there are several."""
        alike = self._root.folded.get(name.lower(), [])
        return alike if len(alike) > 1 else []

    def may_be_one_field(self, twins: Sequence[str]) -> bool:
        """True unless these keys have members, or a declaration or an alias tells them apart."""
        return twins[0].lower() not in _RESERVED and not any(
            self._root.inside[key].inside or key in self._aliases or _path([key]) in self.followed
            for key in twins
        )

    def paths_named(self, words: Sequence[str]) -> Iterator[Keys]:
        """The keys of each path that has these words between its dots, unless it is renamed."""
        found = paths.key_sequences(words, self._root.inside, lambda key: key.inside)
        return (keys for keys in found if keys[0] not in self._aliases)

    def resolve_overflow(self, parts: Sequence[str]) -> Field | None:
        """Resolves a name to a JSON field that is read from the whole document instead of a column.

        This applies only if the collection has so many fields that some have no column. Otherwise
        the method returns None.
        """
        if not self.overflow:
            return None
        return Field(paths.join(list(parts)), "JSON")

    def may_be_omitted(self, key: str) -> bool:
        """True if a top-level key has no column, and a view's `*` would show it if it had one."""
        if self._bound and is_reserved([key], self._bound.reserved):
            return False
        return key.lower() not in self._root.folded and key.lower() not in _RESERVED

    def assumed(self, parts: Sequence[str]) -> Field | None:
        """Resolves any name to an always-NULL field if the collection has no fields yet.

        Returns None if the collection has fields.
        """
        return Field(paths.join(list(parts)), NULL_TYPE) if self.are_open else None

    def nearest(self, parts: Sequence[str]) -> list[str]:
        """Known field names with a similar spelling, as suggestions for an error message."""
        fields = [path for path in self._paths if _tree_keys(path)[0] not in self._aliases]
        known = [*self._aliases.values(), *fields, *paths.SYSTEM_FIELDS]
        return nearest_of(".".join(parts), known)

    def _unaliased(self, parts: Sequence[str]) -> list[str] | None:
        """Replaces a column alias at the start of a dotted name with the field's real key.

        Returns None if the name starts with the original key of a field that has an alias.
        """
        first, *others = parts
        for key, alias in self._aliases.items():
            if alias.lower() == first.lower():
                return [key, *others]
        if self._aliases and self._root.find(first) in self._aliases:
            return None
        return [first, *others]

    def _system(self, parts: Sequence[str]) -> Field | None:
        name = parts[0].lower()
        if self._changes and name == paths.CAUSES:
            return Field(name, "VARCHAR[]")
        if name == SYSTEM and len(parts) > 1:
            return self._system(parts[1:])
        if name == STORED_AS and len(parts) == 3:
            _, tag, path = parts
            tags = self._schema.fields.get(path, frozenset())
            return self._as_sent(stored_column(path, tag, tags)) if tag in tags else None
        if name not in SYSTEM_TYPES:
            return None
        if len(parts) == 1:
            return Field(name, SYSTEM_TYPES[name])
        if name == "_doc":
            known = None if parts[1] in paths.RECORD_FIELDS else self._known(parts[1:])
            return self._as_sent(known or Field(paths.join(list(parts[1:])), "JSON"))
        return None

    def _as_sent(self, entry: Field) -> Field:
        return replace(entry, is_as_sent=True) if entry.path in self.column_types else entry

    def conversion(self, entry: Field) -> SqlType:
        """The type to convert a field's values to; unknown unless a declaration demands it."""
        if entry.is_as_sent or not (declared := self.column_types.get(entry.path)):
            return sql_types.UNKNOWN
        members, tags = self.members(entry)
        is_in_documents = members or (self.overflow and not tags)
        return declared_types.target_of(declared, tags | {"json"} if is_in_documents else tags)

    def _known(self, parts: Sequence[str]) -> Field | None:
        key = self._root
        keys: list[str] = []
        for index, part in enumerate(parts):
            name = key.find(part)
            if name is None:
                if not keys or key.inside:
                    return None
                inner = _path([*keys, *parts[index:]])
                if not (key.types or self.overflow):
                    return Field(inner, NULL_TYPE)
                holds_json = "json" in key.types or any(tag.startswith("list") for tag in key.types)
                return Field(inner, "JSON") if holds_json else None
            keys.append(name)
            key = key.inside[name]
        return self.at(keys)

    def _dotted(self, name: str) -> Field | None:
        """Resolves a whole path written as one quoted name, which is how DESCRIBE prints it."""
        if "." not in name and "\\" not in name:
            return None
        try:
            keys = _tree_keys(name)
        except ValueError:
            return None
        return self._known(keys)

    def _key_of(self, entry: Field) -> _Key | None:
        if entry.path in SYSTEM_TYPES or entry.path == paths.CAUSES:
            return None
        key: _Key | None = self._root
        for name in _tree_keys(entry.path):
            key = key and key.inside.get(name)
        return key

    def _key(self, keys: Sequence[str]) -> _Key:
        key = self._root
        for name in keys:
            key = key.inside[name]
        return key

    def at(self, keys: Sequence[str]) -> Field:
        """The field with exactly these keys, which must exist."""
        key = self._key(keys)
        path = _path(keys)
        if not (key.inside or key.types or self.overflow):
            return Field(path, NULL_TYPE)
        if key.inside or not key.types:
            return Field(path, "JSON")
        overflow = self.overflow and path not in paths.RECORD_FIELDS
        column = None if overflow else self.followed.get(path)
        if column and column.sql_type.startswith("DECIMAL"):
            own = declared_tags(column.sql_type)
            return Field(path, column.sql_type, tuple(own), others=tuple(sorted(key.types - own)))
        return Field(path, sql_type(key.types), tuple(sorted(key.types)), overflow)


def stored_column(path: str, tag: str, tags: Iterable[str]) -> Field:
    """The column with the type ``tag`` of a field that has the stored types ``tags``."""
    return Field(path, sql_type([tag]), (tag,), others=tuple(sorted({*tags} - {tag})))


def path_of(keys: Sequence[str]) -> str:
    """Joins keys into one path string, in the form in which a :class:`BoundTable` stores paths."""
    return ".".join(map(paths.escape, keys))


def folded(keys: Sequence[str]) -> str:
    """Joins keys into a case-folded path, so that paths that differ only in case are equal."""
    return path_of([key.removeprefix("\\").lower() for key in keys])


def is_reserved(keys: Sequence[str], reserved: Container[str]) -> bool:
    """True if a new field at this path is hidden from a view or saved query.

    The argument ``reserved`` contains the paths whose names already had another meaning when the
    view or saved query was published.
    """
    parent = folded(keys[:-1])
    return folded(keys) in reserved or (f"{parent}.{ANY_KEY}" if parent else ANY_KEY) in reserved


def needs_publishing(table: str) -> AlderError:
    """Builds the error for a table that lost all columns that a view or saved query uses."""
    return AlderError(
        Reason.UNKNOWN_COLUMN,
        f"{table} no longer has the columns that it had when the view or saved query was "
        "published; run CREATE OR REPLACE on the view or saved query to publish it again",
    )


def nearest_of(name: str, known: Iterable[str]) -> list[str]:
    """The known names that are spelled similarly to ``name``, best match first."""
    by_lower = {entry.lower(): entry for entry in known}
    close = difflib.get_close_matches(name.lower(), by_lower, n=_NEAREST_MAX, cutoff=0.6)
    return [by_lower[entry] for entry in close]


def did_you_mean(names: Sequence[str]) -> str:
    """The suffix of an error message that suggests these names; "" if there are none."""
    if not names:
        return ""
    return f"; did you mean {' or '.join(names)}?"


def _user_name(key: str) -> str:
    """The column name for a key. An empty key is escaped, because SQL has no empty name."""
    return _user_key(key) or paths.escape(key)


def _user_key(key: str) -> str:
    return key[1:] if _is_escaped_system(key) else key


def _is_escaped_system(name: str) -> bool:
    return name.startswith("\\") and name.lstrip("\\") in _RESERVED


def _tree_keys(path: str) -> list[str]:
    """Splits a path into its keys, and escapes the first key if it is a system field's name.

    So a document's own `_id` stays distinct from the system field `_id`. A key that already looks
    like such an escaped name is escaped too, so that it stays distinct from both.
    """
    keys = paths.split(path)
    if keys[0] in paths.SYSTEM_FIELDS or path.startswith("\\_") or _is_escaped_system(keys[0]):
        keys[0] = "\\" + keys[0]
    return keys


def _path(keys: Sequence[str]) -> str:
    if keys[0] in paths.RECORD_FIELDS:
        return ".".join(map(paths.escape, keys))
    return paths.join([_user_key(keys[0]), *keys[1:]])
