"""Scopes: resolves the names in a statement to columns.

Each collection in a FROM clause becomes a `Reference`. A `Reference` has the columns that the
statement uses, under generated names that don't occur in the statement, so later steps need not
handle case, dots or keywords. The names of CTEs, subqueries and table functions are kept, and
output columns keep the names that DuckDB would give them.

If a name is both a column and an alias in the select list, DuckDB's rules apply: the name normally
means the column. It means the alias if it is a whole ORDER BY term, or if it is in HAVING and the
column is not a group key.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from aggregator.functions.text_statistics import Statistic, Statistics
from aggregator.statement import tree
from aggregator.statement.assumptions import Assumptions
from aggregator.statement.names import Field, Names, did_you_mean
from aggregator.statement.table_name import TableName, is_default_schema
from alder.errors import AlderError, Reason
from alder.sql.spellings import Spellings

Ctes = Mapping[str, list[str] | None]
"""Maps the lowercase name of each visible CTE to its columns.

The columns are None if only DuckDB can derive them.
"""
CLOCK_COLUMNS: Final = frozenset(
    {"current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"}
)


@dataclass(slots=True)
class Reference:
    """One occurrence of a collection in a statement, with the columns that are read from it."""

    collection: str
    table: str
    alias: str
    columns: dict[Field, str] = field(default_factory=dict)

    @property
    def name(self) -> TableName:
        """The collection's name and its AS OF."""
        return TableName.decode(self.collection)


@dataclass(slots=True)
class Source:
    """A table that is visible in a scope.

    ``columns`` is None if only DuckDB can derive the columns. In that case ``using`` contains the
    columns that occur in a USING clause. ``reference`` is set if the table is a collection.
    """

    alias: str
    columns: list[str] | None = None
    reference: Reference | None = None
    names: Names | None = None
    hidden: bool = False
    node: tree.Node = field(default_factory=dict)
    using: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Scope:
    """The names that one SELECT can use. ``searches``: the calls of `match` in its WHERE."""

    parent: "Scope | None" = None
    ctes: Ctes = field(default_factory=dict)
    sources: list[Source] = field(default_factory=list)
    aliases: frozenset[str] = frozenset()
    using: dict[str, str] = field(default_factory=dict)
    lambdas: frozenset[str] = frozenset()
    searches: list[tree.Node] = field(default_factory=list)

    def chain(self) -> "list[Scope]":
        """This scope and those around it, the innermost first."""
        return [self] if self.parent is None else [self, *self.parent.chain()]


class Bindings:
    """Collects the references of one statement, and generates unique names for their columns.

    ``missing_statistics``: the text statistics that the SQL function `score` needs, but that are
    not in ``statistics``.
    """

    def __init__(
        self,
        sql: str,
        collections: Mapping[str, Names],
        statistics: Statistics,
        assumptions: Assumptions | None = None,
    ) -> None:
        self.assumptions = assumptions or Assumptions()
        self.statistics = statistics
        self.missing_statistics: list[Statistic] = []
        self.references: list[Reference] = []
        self.collections = collections
        self.prefix = "__c"
        while self.prefix in sql.lower():
            self.prefix += "_"
        self._fields: dict[str, Field] = {}
        # DESCRIBE removes its references, but their names stay in the tree.
        self._numbers = itertools.count()

    def add(self, collection: str) -> Reference:
        """Adds a reference to a collection."""
        number = next(self._numbers)
        stem = self.prefix.removeprefix("__c")
        reference = Reference(collection, f"__g{stem}{number}", f"__t{stem}{number}")
        self.references.append(reference)
        return reference

    def column(self, reference: Reference, wanted: Field) -> str:
        """The generated column name for a field of a reference. The first call adds the column."""
        if wanted not in reference.columns:
            name = f"{self.prefix}{len(self._fields)}"
            self._fields[name] = wanted
            reference.columns[wanted] = name
        return reference.columns[wanted]

    def spellings(self, collection: str, path: str) -> Spellings:
        """The spellings of the strings at a path, which leaves then check for the plan.

        ``collection`` is that of a Reference. Strings inside lists and JSON values don't count.
        """
        return self.assumptions.spellings(collection, path)

    def field_of(self, name: str) -> Field | None:
        """The field that a generated column name stands for; None for any other name."""
        return self._fields.get(name)

    def field_at(self, node: tree.Node) -> tuple[Reference, Field] | None:
        """Returns the table reference and field of a resolved column; None for other nodes."""
        if node.get("type") != "COLUMN_REF" or len(node["column_names"]) != 2:
            return None
        alias, name = node["column_names"]
        for reference in self.references:
            if reference.alias == alias and name in self._fields:
                return reference, self._fields[name]
        return None

    def user_names(self) -> dict[str, str]:
        """Maps generated column names to the user's field paths, for messages."""
        return {name: entry.path for name, entry in self._fields.items()}


def resolve(
    scope: Scope, bindings: Bindings, parts: Sequence[str]
) -> tuple[tree.Node, Field] | None:
    """Resolves a name to a column and its field; None if DuckDB must resolve it.

    Raises AlderError(UNKNOWN_COLUMN) if the name is unknown or ambiguous.
    """
    chain = scope.chain()
    if any(parts[0].lower() in level.lambdas for level in chain):
        return None
    parts = _without_schema(chain, parts)
    for level in chain:
        found = _in_scope(level, bindings, parts)
        if found is not None:
            return found if isinstance(found, tuple) else None
        if parts[0].lower() in level.aliases:
            return None
        assumed = _assumed_column(level, bindings, parts)
        if assumed is not None:
            return assumed
    return _overflow_column(chain, bindings, parts)


def whole_row(scope: Scope, bindings: Bindings, name: str) -> Source | None:
    """Returns the collection if ``name`` is a table alias that stands for the whole row.

    Returns None if the name is a column or a select-list alias.
    """
    for level in scope.chain():
        if name.lower() in level.lambdas | level.aliases:
            return None
        if _in_scope(level, bindings, [name]) is not None:
            return None
        for source in level.sources:
            if not source.hidden and source.alias.lower() == name.lower():
                return source if source.names is not None else None
    return None


def _in_scope(
    level: Scope, bindings: Bindings, parts: Sequence[str]
) -> tuple[tree.Node, Field] | bool | None:
    """Resolves a name in one scope, without looking at the enclosing scopes.

    Normally returns the column and its field. Returns True if the name exists but DuckDB must
    resolve it. Returns None if the name is not in the scope.
    """
    if len(parts) > 1:
        for source in level.sources:
            if source.alias.lower() == parts[0].lower() and not source.hidden:
                if source.names is None:
                    return True
                wanted = source.names.resolve(parts[1:])
                if wanted is not None:
                    return _column(source, bindings, wanted)
    elif parts[0].lower() in level.using:
        return True
    found: list[tuple[Source, Field | None]] = []
    for source in level.sources:
        if source.hidden:
            continue
        if source.names is not None:
            wanted = source.names.resolve(parts)
            if wanted is not None:
                found.append((source, wanted))
        elif source.columns and parts[0].lower() in (name.lower() for name in source.columns):
            found.append((source, None))
    if len(found) > 1:
        candidates = " or ".join(f"{source.alias}.{'.'.join(parts)}" for source, _ in found)
        raise AlderError(
            Reason.UNKNOWN_COLUMN, f"{'.'.join(parts)} is ambiguous; write {candidates}"
        )
    for source, entry in found:
        return _column(source, bindings, entry) if entry is not None else True
    return None


def _without_schema(chain: Sequence[Scope], parts: Sequence[str]) -> Sequence[str]:
    """Removes the schema from a name such as ``main.events.kind``."""
    tables = {source.alias.lower() for level in chain for source in level.sources}
    for end in range(1, min(len(parts) - 1, 3)):
        if is_default_schema(parts[:end]) and parts[end].lower() in tables:
            return parts[end:]
    return parts


def _assumed_column(
    level: Scope, bindings: Bindings, parts: Sequence[str]
) -> tuple[tree.Node, Field] | None:
    """Resolves a name to an always-NULL column if the scope has a collection without fields.

    Such a collection may get a field of that name later. Returns None if the name can't be resolved
    in this way.
    """
    first = parts[0].lower()
    visible = [source for source in level.sources if not source.hidden]
    named = [source for source in visible if source.alias.lower() == first]
    if (
        (named and len(parts) == 1)
        or (len(parts) == 1 and first in CLOCK_COLUMNS)
        or any(source.names is None and source.columns is None for source in visible)
    ):
        return None
    for source in named or visible:
        wanted = source.names.assumed(parts[bool(named) :]) if source.names else None
        if wanted is not None:
            return _column(source, bindings, wanted)
    return None


def _overflow_column(
    chain: list[Scope], bindings: Bindings, parts: Sequence[str]
) -> tuple[tree.Node, Field] | None:
    sources = [source for level in chain for source in level.sources if not source.hidden]
    known = [source for source in sources if source.names is not None]
    if not known or any(source.columns is None and source.names is None for source in sources):
        return None
    if len(parts) == 1 and parts[0].lower() in CLOCK_COLUMNS:
        return None
    if len(parts) == 1 and any(source.alias.lower() == parts[0].lower() for source in sources):
        return None
    for source in known:
        qualified = len(parts) > 1 and source.alias.lower() == parts[0].lower()
        if source.names is not None and (qualified or len(known) == 1):
            wanted = source.names.resolve_overflow(parts[1:] if qualified else parts)
            if wanted is not None:
                return _column(source, bindings, wanted)
    raise unknown_column(known, parts)


def unknown_column(known: Sequence[Source], parts: Sequence[str]) -> AlderError:
    """Builds the error for an unknown column name, with suggestions of similar names."""
    qualified = [s for s in known if len(parts) > 1 and s.alias.lower() == parts[0].lower()]
    near: list[str] = []
    for source in qualified or known:
        if source.names is not None:
            near += source.names.nearest(parts[1:] if qualified else parts)
    where = " or ".join(
        sorted({s.reference.name.name for s in qualified or known if s.reference is not None})
    )
    hint = did_you_mean(list(dict.fromkeys(near))[:3])
    if any(source.names and source.names.hides_fields for source in known):
        hint = (
            "; if the column is newer than the view or saved query, run CREATE OR REPLACE on the "
            "view or saved query to publish it again"
        )
    return AlderError(
        Reason.UNKNOWN_COLUMN, f"there is no column {'.'.join(parts)} in {where}{hint}"
    )


def _column(source: Source, bindings: Bindings, wanted: Field) -> tuple[tree.Node, Field]:
    if source.reference is None:
        raise AssertionError("only a collection has fields")
    name = bindings.column(source.reference, wanted)
    return tree.column(source.reference.alias, name), wanted
