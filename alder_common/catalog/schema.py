"""The schema of a shard or a collection: its paths, their stored types, and a version.

A schema only grows, so merging schemas is a union, and a higher version means more fields.

Fields are sorted by where they first occur in the log (:class:`FirstSeen`). So the order does not
depend on which shard, partition or tailer happened to process a field first.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from alder.catalog import paths
from alder.catalog.field_types import declared_tags, split_column_name
from alder.catalog.table_copy import TableColumn
from alder.v1 import common_pb2


class FirstSeen(NamedTuple):
    """The first occurrence of a field in the log. Fields are sorted by this tuple.

    ``place`` is the field's index among the fields of the document in which it first occurs.
    """

    log_time_us: int
    source: str
    partition: int
    offset: int
    place: int


@dataclass(frozen=True, slots=True)
class Schema:
    """The fields of a shard or collection, each with the types of its values.

    ``fields`` maps each path to a set of type tags, which is empty if all values so far are null.
    ``first_seen`` has the first occurrence of each field in the log, which determines the order of
    fields. Fields that an older release stored have no such entry. They keep their existing order,
    and come before all other fields.

    ``declared`` has the types of the declared columns that have no value yet. Those that
    documents have in another letter case are not among the ``fields``. ``only_declared``: there
    are no other fields, and no row has had even these. ``followed`` has the columns of a database
    table, by path. ``column_types`` has the SQL type of each column of CREATE TABLE, by path.
    """

    version: int = 0
    fields: Mapping[str, frozenset[str]] = field(default_factory=dict)
    overflow: bool = False
    first_seen: Mapping[str, FirstSeen] = field(default_factory=dict)
    declared: Mapping[str, frozenset[str]] = field(default_factory=dict)
    only_declared: bool = False
    followed: Mapping[str, TableColumn] = field(default_factory=dict)
    column_types: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        """True if no row has had a field yet."""
        return (self.only_declared or not self.fields) and not self.overflow

    @classmethod
    def from_proto(cls, message: common_pb2.Schema) -> Schema:
        """Converts a protobuf message to a schema."""
        fields = {entry.path: frozenset(entry.types) for entry in message.fields}
        return cls(message.version, fields, message.overflow, first_seen_of(message.fields))

    def to_proto(self) -> common_pb2.Schema:
        """The schema as a protobuf message."""
        return common_pb2.Schema(
            version=self.version,
            fields=[
                common_pb2.SchemaField(
                    path=path, types=sorted(types), first_seen=_message(self.first_seen.get(path))
                )
                for path, types in self.fields.items()
            ],
            overflow=self.overflow,
        )

    def in_order(self) -> list[str]:
        """Returns the fields' paths, in the order of their first occurrence in the log."""
        earlier = [path for path in self.fields if path not in self.first_seen]
        return earlier + sorted(self.first_seen, key=lambda path: (self.first_seen[path], path))

    def has_column(self, column: str) -> bool:
        """True if the stored column of this name is known."""
        tag, path = split_column_name(column)
        return tag in self.fields.get(path, ())

    def with_columns(self, columns: Iterable[str], overflow: bool = False) -> Schema:
        """Returns the schema with these stored columns added, or ``self`` if no column is new."""
        fields = dict(self.fields)
        for column in columns:
            tag, path = split_column_name(column)
            known = fields.get(path, frozenset())
            if tag not in known:
                fields[path] = known | {tag}
        if fields == self.fields and (self.overflow or not overflow):
            return self
        return Schema(self.version + 1, fields, self.overflow or overflow, self.first_seen)

    def with_first_seen(self, found: Mapping[str, FirstSeen]) -> Schema:
        """Returns a schema that also stores the first occurrence in the log of each given field.

        An unknown field is added without types. For a known field, the earlier of the two
        occurrences is kept. Returns ``self`` if nothing changes.
        """
        new = {
            path: place
            for path, place in found.items()
            if path not in self.fields or place < self.first_seen.get(path, place)
        }
        if not new:
            return self
        fields = {**self.fields, **{path: self.fields.get(path, frozenset()) for path in new}}
        return Schema(self.version + 1, fields, self.overflow, {**self.first_seen, **new})

    def with_declared(self, columns: Mapping[str, str]) -> Schema:
        """Returns the schema as queries see it, given the names and SQL types of CREATE TABLE.

        Declared columns come first, in their order. One that documents have only in another letter
        case means that field.
        """
        below: dict[str, list[str]] = {}
        for path in self.in_order():
            below.setdefault(paths.split(path)[0], []).append(path)
        undeclared = below.keys() - columns
        fields: dict[str, frozenset[str]] = {}
        declared, column_types = {}, {}
        for name, sql_type in columns.items():
            own = paths.join([name])
            stored = below.get(name) or below.get(paths.matching(name, undeclared) or "", [])
            fields |= {path: self.fields.get(path, frozenset()) for path in stored or [own]}
            column_types[paths.join(paths.split(stored[0])[:1]) if stored else own] = sql_type
            # Beyond the field limit, a field without a column may still have values.
            if not (self.overflow or self.fields.get(own) or set(below.get(name, ())) - {own}):
                declared[own] = declared_tags(sql_type)
        first_seen = {path: one for path, one in self.first_seen.items() if path not in fields}
        return replace(
            self,
            fields=fields | dict(self.fields),
            first_seen=first_seen,
            declared=declared,
            only_declared=not self.fields,
            column_types=column_types,
        )

    def with_followed(self, columns: Sequence[TableColumn], dropped: Sequence[str] = ()) -> Schema:
        """Returns the schema as queries see it, given the columns of a database table."""
        fields = {at: tags for at, tags in self.fields.items() if paths.split(at)[0] not in dropped}
        first_seen = {path: one for path, one in self.first_seen.items() if path in fields}
        kept = replace(self, fields=fields, first_seen=first_seen)
        found = kept.with_declared({one.name: one.sql_type for one in columns})
        followed = {paths.join([one.name]): one for one in columns}
        return replace(found, followed=followed, column_types={})

    def merged(self, other: Schema) -> Schema:
        """Returns the union of two schemas.

        The union's version is the sum of the two versions, so it increases whenever one of the two
        schemas changes.
        """
        fields = dict(self.fields)
        for path, types in other.fields.items():
            fields[path] = fields.get(path, frozenset()) | types
        first_seen = dict(self.first_seen)
        for path, place in other.first_seen.items():
            if path not in self.fields or place < first_seen.get(path, place):
                first_seen[path] = place
        if len(other.first_seen) < len(other.fields):
            for path in other.fields.keys() - other.first_seen.keys():
                first_seen.pop(path, None)
        return Schema(
            self.version + other.version, fields, self.overflow or other.overflow, first_seen
        )


def first_seen_of(fields: Iterable[common_pb2.SchemaField]) -> dict[str, FirstSeen]:
    """Returns the first occurrence of each field in the log, taken from protobuf messages.

    The result is keyed by path. Fields without that information are left out.
    """
    return {
        entry.path: FirstSeen(
            entry.first_seen.log_time_us,
            entry.first_seen.source,
            entry.first_seen.partition,
            entry.first_seen.offset,
            entry.first_seen.place,
        )
        for entry in fields
        if entry.HasField("first_seen")
    }


def first_seen_fields(found: Mapping[str, FirstSeen]) -> list[common_pb2.SchemaField]:
    """Converts the first occurrence of each path in the log to protobuf schema fields."""
    return [
        common_pb2.SchemaField(path=path, first_seen=_message(place))
        for path, place in found.items()
    ]


def _message(place: FirstSeen | None) -> common_pb2.FirstSeen | None:
    return None if place is None else common_pb2.FirstSeen(**place._asdict())
