"""Decides whether a caller may read the tables of a statement.

A reader who may query everything that a view reads uses their own privileges. For other readers,
the view *lends* the current privileges of its publisher. Privileges are lent only for the view's
newest version and for current rows, because earlier versions and rows may show data that has since
been hidden from readers.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from aggregator.statement import views
from aggregator.statement.table_name import TableName
from alder.auth.model import Identity, Right
from alder.catalog.definitions import Definition, Version, unpinned
from alder.catalog.model import Snapshot
from alder.common_errors import forbidden
from alder.errors import AlderError


def resolved(name: str, snapshot: Snapshot) -> str:
    """Returns the name of a collection, view or saved query in the letter case of the catalog.

    Names in SQL ignore case, but grants are matched against the catalog's spelling. An unknown name
    is returned unchanged.
    """
    if name in snapshot.collections or name in snapshot.definitions:
        return name
    known = (*snapshot.collections, *snapshot.definitions)
    return next((one for one in known if one.lower() == name.lower()), name)


def require(who: Identity, right: Right, name: str, snapshot: Snapshot) -> None:
    """Raises AlderError(FORBIDDEN) if the user lacks a privilege on a name.

    The error does not reveal whether the name exists.
    """
    if not who.may(right, resolved(name, snapshot)):
        Identity(who.user).require(right, name)  # Fails, with the name as it was written.


def require_any(who: Identity, name: str, snapshot: Snapshot) -> None:
    """Like :func:`require`, but any privilege on the name is enough."""
    if not who.sees(resolved(name, snapshot)):
        require(who, Right.QUERY, name, snapshot)


def may_query(who: Identity, tables: Iterable[TableName], snapshot: Snapshot) -> bool:
    """True if the user has the `query` privilege on all of these tables."""
    return all(who.may(Right.QUERY, resolved(one.name, snapshot)) for one in tables)


def may_see_text(who: Identity, name: str, version: Version) -> bool:
    """True if the user may see the SQL of a view or saved query, which can reveal hidden data.

    The `define` privilege on the view or saved query is enough. Otherwise the user needs the
    `query` privilege on the view or saved query and on all of its tables.
    """
    reads = (name, *(unpinned(one)[0] for one in version.reads))
    return who.may(Right.DEFINE, name) or all(who.may(Right.QUERY, one) for one in reads)


def lender(
    known: Definition, version: Version, tables: Sequence[TableName], snapshot: Snapshot
) -> Identity:
    """Returns the publisher of a view or saved query, whose privileges are used to read ``tables``.

    Raises AlderError(FORBIDDEN) if ``version`` is not the newest version, or if the publisher may
    not query the tables.
    """
    if version != known.newest:
        raise needs_own_privileges("an earlier version", known.name)
    return publisher_of(known.name, version, tables, snapshot)


def publisher_of(
    name: str, version: Version, tables: Sequence[TableName], snapshot: Snapshot
) -> Identity:
    """Returns a definition's publisher. Raises AlderError unless it may query the tables."""
    publisher = version.publisher and snapshot.access.privileges_of(version.publisher)
    if not publisher or not may_query(publisher, tables, snapshot):
        raise forbidden(
            f"{name} reads data that both you and its publisher lack privileges for; a user who "
            f"may query all of that data must publish {name} again with CREATE OR REPLACE"
        )
    return publisher


def needs_own_privileges(what: str, name: str) -> AlderError:
    """Builds the error that refuses a feature, such as EXPLAIN, to a user with borrowed privileges.

    The user reads the view or saved query ``name`` with its publisher's privileges, and the feature
    ``what`` would reveal data that is hidden from the user.
    """
    return forbidden(
        f"{what} needs the query privilege on everything that {name} reads; ask an operator to "
        "grant you that privilege"
    )


@dataclass(slots=True)
class Check:
    """Checks the privileges of a statement through all of its views, using one catalog snapshot.

    ``reads``: the tables in the SQL of each view, by the view's key in ``pinned``. The check has
    two outputs. ``collections``: the collections that the statement may read. ``lending``: the keys
    of the views that are read with their publisher's privileges.
    """

    caller: Identity
    snapshot: Snapshot
    pinned: views.Views
    reads: Mapping[str, Sequence[TableName]]
    collections: set[str] = field(default_factory=set)
    lending: set[str] = field(default_factory=set)
    _seen: set[tuple[Identity, str, bool]] = field(default_factory=set)

    def follow(self, who: Identity, tables: Iterable[TableName], past: bool = False) -> None:
        """Checks that the user ``who`` may read these tables. Views are checked recursively.

        ``past``: the tables are inside a view that is read with AS OF. Raises
        AlderError(FORBIDDEN).
        """
        for table in tables:
            key = views.bare(table)
            view = self.pinned.get(key)
            name = resolved(table.name, self.snapshot) if view is None else view.name
            who.require(Right.QUERY, name)
            if view is None:
                self.collections.add(name)
            elif (visit := (who, key, past or table.as_of is not None)) not in self._seen:
                self._seen.add(visit)
                self._enter(*visit)

    def _enter(self, who: Identity, key: str, past: bool) -> None:
        view, tables = self.pinned[key], self.reads[key]
        if view.stored:
            self.collections.add(view.stored.collection)
        if not may_query(who, tables, self.snapshot):
            if past:
                raise needs_own_privileges("AS OF", view.name)
            who = lender(self.snapshot.definitions[view.name], view.version, tables, self.snapshot)
            self.lending.add(key)
        elif who != self.caller and view.version.publisher is not None:
            # Check the inner view's publisher too. Otherwise anyone who may replace an inner view
            # would get the privileges that the outer view lends. The outer publisher is still
            # checked, because it may have only borrowed access to the tables further in.
            self.follow(publisher_of(view.name, view.version, tables, self.snapshot), tables, past)
        self.follow(who, tables, past)
