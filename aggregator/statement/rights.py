"""Decides whether a caller may read what a statement names.

Whoever may query all that a view reads needs nothing from it. To other readers the view *lends* the
present rights of its publisher. It lends them for its newest version and the present rows only:
earlier ones may show what has been taken from readers since.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from aggregator.statement import views
from aggregator.statement.table_name import TableName
from alder.auth.model import Identity, Right
from alder.catalog.definitions import Definition, Version, unpinned
from alder.catalog.model import Snapshot
from alder.errors import AlderError, Reason


def resolved(name: str, snapshot: Snapshot) -> str:
    """A name as the catalog spells it, which is what grants go by; as written if it is unknown."""
    if name in snapshot.collections or name in snapshot.definitions:
        return name
    known = (*snapshot.collections, *snapshot.definitions)
    return next((one for one in known if one.lower() == name.lower()), name)


def require(who: Identity, right: Right, name: str, snapshot: Snapshot) -> None:
    """Raises AlderError(FORBIDDEN), the same whether something of that name exists or not."""
    if not who.may(right, resolved(name, snapshot)):
        Identity(who.user).require(right, name)  # Fails, with the name as it was written.


def require_any(who: Identity, name: str, snapshot: Snapshot) -> None:
    """As :func:`require`, where any right will do."""
    if not who.sees(resolved(name, snapshot)):
        require(who, Right.QUERY, name, snapshot)


def may_query(who: Identity, tables: Iterable[TableName], snapshot: Snapshot) -> bool:
    """True if all of these may be queried."""
    return all(who.may(Right.QUERY, resolved(one.name, snapshot)) for one in tables)


def may_see_text(who: Identity, name: str, version: Version) -> bool:
    """The text of a definition tells what it hides, so it is not for those who only borrow."""
    reads = (name, *(unpinned(one)[0] for one in version.reads))
    return who.may(Right.DEFINE, name) or all(who.may(Right.QUERY, one) for one in reads)


def lender(
    known: Definition, version: Version, tables: Sequence[TableName], snapshot: Snapshot
) -> Identity:
    """The publisher of a version that reads these tables. Raises AlderError(FORBIDDEN)."""
    if version != known.newest:
        raise not_lent("an earlier version", known.name)
    return _publisher(known.name, version, tables, snapshot)


def _publisher(
    name: str, version: Version, tables: Sequence[TableName], snapshot: Snapshot
) -> Identity:
    publisher = version.publisher and snapshot.access.rights_of(version.publisher)
    if not publisher or not may_query(publisher, tables, snapshot):
        raise AlderError(
            Reason.FORBIDDEN,
            f"neither you nor the publisher of {name} may query all that it reads; "
            "ask someone who may to publish it again with CREATE OR REPLACE",
        )
    return publisher


def not_lent(what: str, name: str) -> AlderError:
    """The error for something that would show more than a view or saved query does."""
    return AlderError(
        Reason.FORBIDDEN,
        f"{what} needs the right query on all that {name} reads; ask an operator to grant it",
    )


@dataclass(slots=True)
class Check:
    """Follows a statement through its views, all from one snapshot.

    ``reads``: the tables in the text of each view, by its key in ``pinned``. It finds the
    ``collections`` that may be read, and the keys of the views that lend rights.
    """

    caller: Identity
    snapshot: Snapshot
    pinned: views.Views
    reads: Mapping[str, Sequence[TableName]]
    collections: set[str] = field(default_factory=set)
    lending: set[str] = field(default_factory=set)
    _seen: set[tuple[Identity, str, bool]] = field(default_factory=set)

    def follow(self, who: Identity, tables: Iterable[TableName], past: bool = False) -> None:
        """``past``: an AS OF further out holds for them. Raises AlderError(FORBIDDEN)."""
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
        if not may_query(who, tables, self.snapshot):
            if past:
                raise not_lent("AS OF", view.name)
            who = lender(self.snapshot.definitions[view.name], view.version, tables, self.snapshot)
            self.lending.add(key)
        elif who != self.caller and view.version.publisher is not None:
            # Or whoever may replace an inner view would get the rights that the outer one lends.
            # The outer publisher is followed too, since it may only borrow what lies further in.
            self.follow(_publisher(view.name, view.version, tables, self.snapshot), tables, past)
        self.follow(who, tables, past)
