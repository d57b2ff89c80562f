"""Views and saved queries: statements that the catalog stores under a name, with all versions.

The text of a version never changes, so its parsed form can be cached for ever. A plain ``name``
refers to the newest version; ``name@2`` means version 2.
"""

import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Final

from alder.auth.model import Publisher
from alder.catalog.proto_fields import from_message, to_message
from alder.catalog.totals import Totals
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2

_PINNED: Final = re.compile(r"(.+)@([1-9][0-9]{0,8})\Z", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of a saved query.

    ``default_sql`` is its default value as an SQL literal, or None if the parameter is required.
    """

    name: str
    default_sql: str | None = None


@dataclass(frozen=True, slots=True)
class BoundTable:
    """How one version of a view or saved query resolves column names in a table that it reads.

    The catalog stores this so that fields added to the table later can't change what the statement
    means. The table is a collection or another view.

    - ``paths``: the existing fields that the statement uses.
    - ``reserved``: paths in lower case. A field that is added later under one of these paths is
      invisible to the statement.
    - ``by_position``: True if the statement refers to columns by position.
    """

    name: str
    paths: tuple[str, ...] = ()
    reserved: tuple[str, ...] = ()
    by_position: bool = False


@dataclass(frozen=True, slots=True)
class Version:
    """One version of a view or a saved query.

    - ``columns``: new names for the first columns of a view.
    - ``parameters``: the parameters of a saved query.
    - ``reads``: the collections and views that the statement reads, such as ``v`` or ``v@2``.
    - ``publisher``: the user with whose privileges the statement runs. None if the version was
      published without authentication; users then gain no privileges by querying it.
    - ``tables``: how column names were resolved in the tables of ``reads``. A table has no entry
      until its column names are resolved.
    - ``strict``: until then, the statement fails if a table's first rows make a name ambiguous.
    """

    number: int
    sql: str
    columns: tuple[str, ...] = ()
    parameters: tuple[Parameter, ...] = ()
    reads: tuple[str, ...] = ()
    publisher: Publisher | None = None
    tables: tuple[BoundTable, ...] = ()
    strict: bool = False

    @classmethod
    def from_proto(cls, message: catalog_pb2.DefinitionVersion) -> "Version":
        """Converts a protobuf message to a version of a view or saved query."""
        by = message.publisher
        return cls(
            message.version,
            message.sql,
            tuple(message.columns),
            tuple(
                Parameter(entry.name, entry.default_sql if entry.HasField("default_sql") else None)
                for entry in message.parameters
            ),
            tuple(message.reads),
            Publisher(by.user, tuple(by.claimed_roles)) if by.user else None,
            tuple(
                BoundTable(one.name, tuple(one.paths), tuple(one.reserved), one.by_position)
                for one in message.tables
            ),
            message.strict,
        )

    def to_proto(self) -> catalog_pb2.DefinitionVersion:
        """The version as a protobuf message."""
        return catalog_pb2.DefinitionVersion(
            version=self.number,
            sql=self.sql,
            columns=self.columns,
            parameters=[
                catalog_pb2.QueryParameter(name=entry.name, default_sql=entry.default_sql)
                for entry in self.parameters
            ],
            reads=self.reads,
            publisher=asdict(self.publisher) if self.publisher else None,
            tables=[asdict(one) for one in self.tables],
            strict=self.strict,
        )

    @property
    def is_bound(self) -> bool:
        """True if column names have been resolved for every table that this version reads."""
        return {one.name for one in self.tables}.issuperset(self.reads)

    def spelled(self, name: str) -> str:
        """Returns a table name with the capitalization it had when this version was published.

        ``name`` is the table name as it is written in the version's SQL.
        """
        known = [unpinned(entry)[0] for entry in self.reads]
        alike = [entry for entry in known if entry.lower() == name.lower()]
        return alike[0] if alike and name not in known else name


@dataclass(frozen=True, slots=True)
class Definition:
    """A view or a saved query with all its versions, which are numbered from 1.

    ``totals`` is set if the view keeps its groups when the rows expire. ``snapshots`` has its
    version in each named snapshot.
    """

    name: str
    kind: catalog_pb2.DefinitionKind
    versions: tuple[Version, ...]
    accelerate: bool = False
    totals: Totals | None = None
    snapshots: Mapping[str, int] = field(default_factory=dict, hash=False)

    @classmethod
    def from_proto(cls, message: catalog_pb2.Definition) -> "Definition":
        """Converts a protobuf message to a view or saved query."""
        return from_message(
            cls,
            message,
            versions=tuple(Version.from_proto(entry) for entry in message.versions),
            totals=Totals.from_proto(message.totals) if message.HasField("totals") else None,
            snapshots=dict(message.snapshots),
        )

    def to_proto(self) -> catalog_pb2.Definition:
        """The definition as a protobuf message."""
        return to_message(
            catalog_pb2.Definition,
            self,
            versions=[entry.to_proto() for entry in self.versions],
            totals=self.totals and self.totals.to_proto(),
        )

    @property
    def is_view(self) -> bool:
        """True for a view, False for a saved query."""
        return self.kind == catalog_pb2.DEFINITION_KIND_VIEW

    @property
    def newest(self) -> Version:
        """The newest version, which a name without ``@number`` refers to."""
        return self.versions[-1]

    def version(self, number: int | None) -> Version | None:
        """Returns the version with this number, or None if there is no such version.

        If ``number`` is None, returns the newest version.
        """
        if number is None:
            return self.newest
        return self.versions[number - 1] if 1 <= number <= len(self.versions) else None


def unpinned(name: str) -> tuple[str, int | None]:
    """Splits ``name@2`` into the name and the version; the version is None for a name alone."""
    match = _PINNED.match(name)
    return (match[1], int(match[2])) if match else (name, None)


def no_version(known: Definition, number: int | None) -> AlderError:
    """The error for a version number that a view or saved query does not have."""
    return AlderError(
        Reason.UNKNOWN_COLLECTION,
        f"{known.name} has no version {number}; its newest is {known.newest.number}",
    )
