"""Scopes: the tables, aliases and lambda parameters that a name can refer to.

If a name is both a column and an alias in the select list, DuckDB's rules apply: the name normally
means the column. It means the alias if it is a whole ORDER BY term, or if it is in HAVING and the
column is not a group key.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress

from aggregator.statement.names import did_you_mean, nearest_of
from aggregator.values.subtrees import Subtree
from aggregator.values.value import Value
from alder.catalog.paths import key_sequences, matching
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cte, Expression


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a table or query. ``is_field``: its name is a key in the documents."""

    name: str
    value: Value
    is_field: bool = False


class BoundColumn(Expression, frozen=True):
    """A column that is bound already, for use inside an expression that is not."""

    column: Column


def bound_node(column: Column) -> Expression:
    """The node for a bound column."""
    return BoundColumn(column)


Found = tuple[Column, Sequence[str]]
"""The column that a dotted name begins with, and the keys of the members that follow."""


@dataclass(eq=False)
class Table:
    """A table in a FROM clause. ``unlisted``: columns that can be named, but are not in `*`.

    ``is_scan``: it is a subquery that only selects and filters. Released programs rely on the
    result columns over such a table being spelled as the query spells them.
    ``log_order``: returns the sort keys of a row's log position; none if rows have no position.
    ``omitted``: resolves a name to a field that `*` leaves out only because it has no column.
    """

    alias: str
    listed: Sequence[Column] = ()
    unlisted: Sequence[Column] = ()
    is_scan: bool = False
    log_order: Callable[[], list[Expression]] = list
    omitted: Callable[[Sequence[str]], Found | None] = lambda _: None

    def columns(self) -> Sequence[Column]:
        """The columns of `*`."""
        return self.listed

    def searched(self) -> Sequence[Column]:
        """The columns in which `search` looks for a term without a field."""
        return self.columns()

    def all_fields(self) -> Subtree | None:
        """One subtree for all of :meth:`searched`, if the table is a collection."""
        return None

    def find(self, parts: Sequence[str]) -> Found | None:
        """Resolves a dotted name; None if the table has no such column."""
        for columns in (self.listed, self.unlisted):
            name = matching(parts[0], [one.name for one in columns])
            if name is not None:
                return next(one for one in columns if one.name == name), parts[1:]
        # A whole path in quotes, as DESCRIBE prints it.
        found = self.find(parts[0].split(".")) if len(parts) == 1 and "." in parts[0] else None
        return found if found and found[0].value.type.fields() else None

    def paths_named(self, words: Sequence[str]) -> Iterator[tuple[str, ...]]:
        """The keys of each field of the documents whose path has these words between its dots."""
        fields = {one.name: one.value.type for one in self.listed if one.is_field}
        return key_sequences(words, fields, lambda known: known.fields())

    def at(self, keys: Sequence[str]) -> Found:
        """The field for one result of :meth:`paths_named`."""
        return next(one for one in self.listed if one.name == keys[0]), keys[1:]

    def assume(self, parts: Sequence[str]) -> Found | None:
        """Resolves a name that nothing else has, if the table may have such a column anyway."""
        return None

    @property
    def is_open(self) -> bool:
        """True for a collection without fields, in which any name may be a future field."""
        return False

    def unknown(self, parts: Sequence[str]) -> tuple[str, list[str], bool]:
        """For an error: the table's name, similar names, and whether a view hides new fields."""
        return self.alias, nearest_of(parts[0], (one.name for one in self.listed)), False


@dataclass(frozen=True, slots=True, eq=False)
class Joined:
    """A column of USING, which stands for the columns of that name in several tables."""

    column: Column
    tables: frozenset[Table]


@dataclass(slots=True)
class Scope:
    """The names that one SELECT can use.

    ``aliases``: the aliases and expressions of the select list. ``keys``: the group keys that
    replace dynamic values, by the identity of such a value. ``groups``: set in HAVING, to the
    identities of all group keys. ``searches``: the calls of `match` in the WHERE.
    """

    parent: Scope | None = None
    ctes: Mapping[str, ScopedCte] = field(default_factory=dict)
    tables: list[Table] = field(default_factory=list)
    joined: list[Joined] = field(default_factory=list)
    aliases: Sequence[tuple[str, Expression]] = ()
    variables: Mapping[str, Value] = field(default_factory=dict)
    keys: Mapping[Expression, Value] = field(default_factory=dict)
    groups: frozenset[Expression] | None = None
    searches: Sequence[Expression] = ()

    def chain(self) -> list[Scope]:
        """This scope and those around it, the innermost first."""
        return [self] if self.parent is None else [self, *self.parent.chain()]

    def named(self, alias: str) -> list[Table]:
        """The tables of this scope that have an alias."""
        return [table for table in self.tables if table.alias.lower() == alias.lower()]

    def alias_position(self, name: str) -> int | None:
        """The position in the select list of the last item with this alias."""
        positions = [at for at, one in enumerate(self.aliases) if one[0].lower() == name.lower()]
        return positions[-1] if positions else None

    def find(self, parts: Sequence[str]) -> Found | None:
        """Resolves a name to a column of this scope's tables. Raises AlderError if ambiguous."""
        if len(parts) > 1:
            qualified = find_in(self.named(parts[0]), (), parts[1:])
            if qualified is not None:
                return qualified
        return find_in(self.tables, self.joined, parts)

    def assume_read_by_item(self, parts: Sequence[str], position: int) -> Found | None:
        """Resolves ``n`` beside ``sum(n) AS n`` to the field that an empty collection will get."""
        if len(self.tables) != 1 or not self.tables[0].is_open:
            return None
        names = (names[0].lower() for names in tree.column_names(self.aliases[position][1]))
        return self.tables[0].assume(parts) if parts[0].lower() in names else None

    def star(self) -> list[tuple[Table, Column]]:
        """The columns of `*`, in which a column of USING occurs once."""
        found = self.occurrences()
        first = first_occurrences(joined for _, _, joined in found)
        return [(table, column) for table, column, _ in compress(found, first)]

    def occurrences(self) -> list[tuple[Table, Column, Joined | None]]:
        """The columns of all tables. A column of USING occurs in each table that it joins."""
        found = []
        for table in self.tables:
            shared = {one.column.name.lower(): one for one in self.joined if table in one.tables}
            for column in table.columns():
                joined = shared.pop(column.name.lower(), None)
                found.append((table, column if joined is None else joined.column, joined))
        return found


def first_occurrences(columns: Iterable[Joined | None]) -> Iterator[bool]:
    """For each column, False if it repeats a column of USING. None stands for any other column."""
    seen: set[Joined | None] = set()
    for joined in columns:
        yield joined is None or joined not in seen
        seen.add(joined)


def find_in(
    tables: Sequence[Table], joined: Sequence[Joined], parts: Sequence[str]
) -> Found | None:
    """Resolves an unqualified name among tables. Raises AlderError(UNKNOWN_COLUMN) if ambiguous."""
    found = {table: one for table in tables if (one := table.find(parts)) is not None}
    for using in reversed(joined):
        is_among = using.tables.issubset(tables) and using.tables.issuperset(found)
        if is_among and using.column.name.lower() == parts[0].lower():
            return using.column, parts[1:]
    if len(found) > 1:
        name = ".".join(parts)
        candidates = " or ".join(f"{table.alias}.{name}" for table in found)
        raise AlderError(Reason.UNKNOWN_COLUMN, f"{name} is ambiguous; write {candidates}")
    return next(iter(found.values()), None)


def unknown_column(tables: Sequence[Table], parts: Sequence[str]) -> AlderError:
    """Builds the error for an unknown name, with suggestions of similar names."""
    qualified = [one for one in tables if len(parts) > 1 and one.alias.lower() == parts[0].lower()]
    described = [one.unknown(parts[bool(qualified) :]) for one in qualified or tables]
    where = " or ".join(sorted({name for name, _, _ in described}))
    hint = did_you_mean(list(dict.fromkeys(one for _, near, _ in described for one in near))[:3])
    if any(hides for _, _, hides in described):
        hint = (
            "; if the column is newer than the view or saved query, run CREATE OR REPLACE on the "
            "view or saved query to publish it again"
        )
    message = f"there is no column {'.'.join(parts)}{where and f' in {where}'}{hint}"
    return AlderError(Reason.UNKNOWN_COLUMN, message)


@dataclass(eq=False)
class ScopedCte:
    """A CTE and the names that it can see.

    ``depth``: the length of the chain of CTEs that are written out here, or 0 if this one is
    shared. ``read`` is set for a shared one: it returns the columns under a table alias.
    ``log_order`` and ``omitted`` do the same for those attributes of :class:`Table`.
    """

    entry: Cte
    parent: Scope | None
    ctes: Mapping[str, ScopedCte]
    depth: int = 0
    is_simple: bool = False
    table: str = ""
    read: Callable[[str], list[Column]] | None = None
    log_order: Callable[[str], list[Expression]] = lambda _: []
    omitted: Callable[[str, Sequence[str]], Found | None] = lambda *_: None
    is_used: bool = False
