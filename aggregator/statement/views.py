"""Replaces the names of views with their SELECTs, before names are bound.

The versions of all views are chosen once per query, from one catalog snapshot (:func:`pin_views`).
The text of the expanded statement includes these versions, so a cache keyed by that text never
confuses two versions.

A CTE of the enclosing statement must not shadow a table that a view reads. So a view becomes a
subquery in place only if it is read once and no CTE has the name of a table that it reads.
Otherwise the view becomes one of the statement's first CTEs, where no CTE of the user is visible. A
view that is a security barrier always becomes such a CTE, because its names must not resolve to
columns of the reader's query either.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from aggregator.functions.allowed import OF_READER
from aggregator.statement import barriers, named_snapshots, published, tables_read
from aggregator.statement.barriers import Barrier
from aggregator.statement.table_name import TableName
from aggregator.statement.totals import Groups
from alder.catalog.definitions import Definition, Version, no_version
from alder.catalog.model import Snapshot
from alder.common_errors import over_limit, unsupported
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, Cte, DerivedTable, Query, Select, Star, TableRef
from alder_common.syntax.parsing import NODES_MAX, Statement


class StoredGroups(NamedTuple):
    """The collection with a view's groups, its retention, and the version that defines them."""

    collection: str
    retain_us: int
    version: Version


@dataclass(frozen=True, slots=True)
class Pinned:
    """The version of a view that a query uses. ``name`` is spelled as in the catalog.

    ``barrier``: the view hides data from this reader; see :mod:`aggregator.statement.barriers`.
    ``stored``: the view keeps totals; see :mod:`aggregator.statement.totals`.
    """

    name: str
    version: Version
    accelerate: bool = False
    barrier: bool = False
    stored: StoredGroups | None = None

    @property
    def texts(self) -> list[str]:
        """The statements that its expansion needs."""
        return [self.version.sql, *([self.stored.version.sql] if self.stored else [])]


Views = Mapping[str, Pinned]
"""The views of a query, keyed by :func:`bare` of their name in FROM."""


def pin_views(names: Iterable[str], snapshot: Snapshot) -> dict[str, Pinned]:
    """Selects the versions of the views among these table names, and of all views that they read.

    Raises AlderError(UNKNOWN_COLLECTION) for a name that is neither a collection nor a view.
    """
    found: dict[str, Pinned] = {}
    waiting = [TableName.decode(name) for name in names if name not in snapshot.collections]
    while waiting:
        table = waiting.pop()
        view = view_of(table.name, snapshot) if bare(table) not in found else None
        if view is not None:
            number = table.version
            if table.snapshot and number is None:
                number = named_snapshots.version_in(view, table.snapshot)
            version = _version(view, number)
            stored = _stored(view, version, snapshot, table.snapshot)
            found[bare(table)] = Pinned(view.name, version, view.accelerate, stored=stored)
            waiting += (inside(table, TableName.decode(name)) for name in version.reads)
    return found


def inside(view: TableName, table: TableName) -> TableName:
    """A table that a view reads, at the snapshot at which the view is read."""
    return replace(table, as_of=view.as_of) if view.snapshot and not table.as_of else table


def _stored(view: Definition, version: Version, snapshot: Snapshot, at: str) -> StoredGroups | None:
    if view.totals is None:
        return None
    collection = snapshot.collections[view.totals.collection]
    if at and version.number < view.totals.version:
        return None  # It began to keep totals after the snapshot.
    kept = named_snapshots.pin_of(collection, at) if at else collection.settings
    return StoredGroups(collection.name, kept.retain_us, _version(view, view.totals.version))


def view_of(name: str, snapshot: Snapshot) -> Definition | None:
    """The view with this name; None if the name is a collection.

    An exact match is preferred; otherwise a name that differs only in case is used, if there is
    just one. Raises AlderError(UNKNOWN_COLLECTION) if the name is neither a view nor a collection.
    """
    if name in snapshot.collections:
        return None
    known = snapshot.definitions.get(name)
    if known is None:
        lower = name.lower()
        alike = [entry for entry in snapshot.collections if entry.lower() == lower]
        known = next(
            (entry for entry in snapshot.definitions.values() if entry.name.lower() == lower), None
        )
        if len(alike) == 1:
            return None
    if known is None:
        views = [entry.name for entry in snapshot.definitions.values() if entry.is_view]
        raise tables_read.unknown_collection(name, [*snapshot.collections, *views])
    if not known.is_view:
        raise unsupported(
            f"{known.name} is a saved query and can't be used as a table; write EXECUTE "
            f"{known.name}(...)"
        )
    return known


def reads(names: Iterable[str], snapshot: Snapshot) -> list[str]:
    """Lists the distinct tables among ``names``, spelled as in the catalog and without AS OF.

    A view's name keeps its version, as in ``v@2``, if one is given.
    """
    found: dict[str, None] = {}
    for name in names:
        table = TableName.decode(name)
        view = view_of(table.name, snapshot)
        if view is None:
            known = tables_read.collections_of([name], snapshot.collections)[name].name
        else:
            _version(view, table.version)
            known = view.name
        found[replace(table, name=known, as_of=None).encode()] = None
    return list(found)


def tables_of(version: Version, names: Iterable[str]) -> list[TableName]:
    """Decodes the table names in the SQL of a view or saved query.

    Each name gets the spelling that it had in the catalog when ``version`` was published.
    """
    return [replace(one, name=version.spelled(one.name)) for one in map(TableName.decode, names)]


def expand_views(statement: Statement, views: Views, parsed: Mapping[str, Query]) -> Statement:
    """The statement in which each view is replaced by its SELECT.

    ``parsed`` has the tree for the text of each view. Raises AlderError(LIMIT) if the statement
    becomes too large.
    """
    expansion = _Expansion(views, parsed)
    expansion.add(statement.node, None)
    if any(view.barrier for view in views.values()):
        queries = [statement.node, *(part.node for part in expansion.parts)]
        barriers.check_names(queries)
        barriers.check_functions(queries)
    texts = [statement.sql, *map(_text, expansion.parts)]
    sql = "\0".join(texts)
    node = expansion.expand_query(statement.node, _prefix(sql))
    if len(tree.walk(node)) > NODES_MAX:
        raise over_limit(
            f"the statement and its views have more than {NODES_MAX} syntax nodes; use fewer views"
        )
    return replace(statement, sql=sql, node=node)


@dataclass(frozen=True, slots=True)
class _Part:
    """One view to expand: its version, the AS OF that it is read with, and its SELECT."""

    pinned: Pinned
    node: Query


@dataclass(slots=True)
class _Expansion:
    """Collects the views that a statement reads, directly or not, with inner views first."""

    views: Views
    parsed: Mapping[str, Query]
    _parts: dict[str, _Part] = field(default_factory=dict)
    _uses: Counter[str] = field(default_factory=Counter)

    @property
    def parts(self) -> Iterable[_Part]:
        return self._parts.values()

    def add(self, query: Query, within: Pinned | None) -> None:
        """Adds the views that a query reads."""

        def note(table: BaseTable) -> TableRef:
            view, name = self._meant(table, within)
            if view is not None:
                key = _key(view, name)
                self._uses[key] += 1
                if key not in self._parts:
                    node = self._query_of(view)
                    node = node.replace(is_postgres=bool(node.is_postgres), is_view=True)
                    if not view.version.is_bound and tree.calls(node, OF_READER):
                        node = node.replace(is_strict=True)
                    node = node if name.as_of is None else tables_read.read_at(node, name.as_of)
                    self.add(node, view)
                    self._parts[key] = _Part(view, node)
            return table

        tables_read.map_tables(query, note)

    def _query_of(self, view: Pinned) -> Query:
        node = published.attach_bindings(self.parsed[view.version.sql], view.version)
        if view.stored is None:
            return node
        collection, retain_us, version = view.stored
        groups = Groups.of(published.attach_bindings(self.parsed[version.sql], version))
        return groups.rewrite(node, collection, retain_us)

    def expand_query(self, query: Query, prefix: str) -> Query:
        """Replaces the views in the query with subqueries or CTEs."""
        hidden = _ctes([query, *(part.node for part in self.parts)])
        own = {
            TableName.decode(name).name.lower()
            for part in self.parts
            for name in tables_read.tables(part.node)
        }
        names = {
            key: f"{prefix}{number}"
            for number, key in enumerate(self._parts)
            if self._uses[key] > 1 or hidden & own or self._parts[key].pinned.barrier
        }
        made: dict[str, Query] = {}
        for key, part in self._parts.items():
            made[key] = self._place_views(part.node, part.pinned, names, made)
        entries = [_cte(name, self._parts[key], made[key]) for key, name in names.items()]
        node = self._place_views(query, None, names, made)
        return node.replace(ctes=(*entries, *node.ctes))

    def _place_views(
        self,
        query: Query,
        within: Pinned | None,
        names: Mapping[str, str],
        made: Mapping[str, Query],
    ) -> Query:
        def place(table: BaseTable) -> TableRef:
            view, name = self._meant(table, within)
            if view is None:
                return table.replace(name=name.encode())
            key, alias, aliases = _key(view, name), table.alias or name.name, table.column_aliases
            if table.binding and aliases:
                # The aliases apply after the binding has put the view's columns in order.
                rows = Select([Star()], place(table.replace(column_aliases=())))
                return DerivedTable(rows, alias=alias, column_aliases=aliases)
            if key in names:
                return table.replace(name=names[key], qualifier=(), alias=alias)
            return DerivedTable(
                made[key],
                alias=alias,
                column_aliases=(*aliases, *view.version.columns[len(aliases) :]),
                sample=table.sample,
                binding=table.binding,
            )

        return tables_read.map_tables(query, place)

    def _meant(self, table: BaseTable, within: Pinned | None) -> tuple[Pinned | None, TableName]:
        """Returns the view that a table node refers to (None for a collection), and the table name.

        ``within`` is the view that contains the node, if any. The table name then gets the spelling
        that it had in the catalog when that view was published.
        """
        name = TableName.decode(table.name)
        if within is not None:
            name = replace(name, name=within.version.spelled(name.name))
        return self.views.get(bare(name)), name


def _key(view: Pinned, name: TableName) -> str:
    return TableName(view.name, view.version.number, name.as_of).encode()


def bare(name: TableName) -> str:
    """A table name with only what decides a view's version: its number, or a snapshot."""
    return (name if name.snapshot else replace(name, as_of=None)).encode()


def _version(view: Definition, number: int | None) -> Version:
    version = view.version(number)
    if version is None:
        raise no_version(view, number)
    return version


def _text(part: _Part) -> str:
    """Returns a cache key that identifies a view and its version."""
    version = part.pinned.version
    texts = [part.pinned.name, str(version.number), *version.columns, *version.reads, version.sql]
    if stored := part.pinned.stored:
        texts += stored.collection, str(stored.retain_us), stored.version.sql
    return "\0".join(texts)


def _prefix(text: str) -> str:
    """Returns a prefix for generated CTE names that does not occur in the statement's text."""
    prefix = "__v"
    while prefix in text.lower():
        prefix += "_"
    return prefix


def _ctes(queries: Iterable[Query]) -> set[str]:
    """The names of all CTEs in these queries, in lower case."""
    return {cte.name.lower() for cte in tree.find_all(Cte, *queries)}


def _cte(name: str, part: _Part, query: Query) -> Cte:
    """An entry of a WITH."""
    view = part.pinned
    return Cte(name, Barrier(query) if view.barrier else query, tuple(view.version.columns))
