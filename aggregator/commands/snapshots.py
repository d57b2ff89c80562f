"""``CREATE SNAPSHOT``, ``DROP SNAPSHOT`` and ``SHOW SNAPSHOTS`` (:mod:`alder.catalog.pins`)."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final, NamedTuple

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.totals import ask_leaves
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from aggregator.gather.schemas import pinned_columns
from aggregator.statement import privileges, tables_read, views
from aggregator.statement.table_name import TableName
from alder.auth.model import Identity, Right
from alder.catalog.model import Collection, Snapshot, check_collection_name
from alder.catalog.pins import Pin, pin_named
from alder.catalog.positions import vectors_text
from alder.common_errors import conflict, invalid
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import CatalogEdit, EditCatalogRequest, PinRequest
from alder.v1.query_pb2 import ExecuteRequest

_CREATE_FORM: Final = "CREATE SNAPSHOT [IF NOT EXISTS] NAME [OF COLLECTION_OR_VIEW, ...]"
_DROP_FORM: Final = "DROP SNAPSHOT [IF EXISTS] NAME"
_COLUMNS: Final[Columns] = [
    ("name", "VARCHAR"),
    ("created", "TIMESTAMP"),
    ("collections", "VARCHAR[]"),
    ("views", "VARCHAR[]"),
    ("positions", "VARCHAR"),
]
_POLL_S: Final = 0.02


class _Parts(NamedTuple):
    """The pins of a snapshot's collections and the versions of its views, by their names."""

    pins: dict[str, Pin]
    versions: dict[str, int]

    @classmethod
    def of(cls, catalog: Snapshot, name: str) -> _Parts:
        pins = {key: pin_named(one.settings.pins, name) for key, one in catalog.collections.items()}
        versions = {key: one.snapshots.get(name) for key, one in catalog.definitions.items()}
        return cls(
            {key: pin for key, pin in sorted(pins.items()) if pin},
            {key: number for key, number in sorted(versions.items()) if number},
        )

    def rows(self, name: str, who: Identity) -> list[Sequence[object]]:
        """Describes the parts that a user may see; empty if there are none."""
        cuts = {key: pin.at for key, pin in self.pins.items() if who.sees(key)}
        seen = [f"{key}@{number}" for key, number in self.versions.items() if who.sees(key)]
        created_us = max((pin.created_us for pin in self.pins.values()), default=None)
        positions = vectors_text({key: at for key, at in cuts.items() if who.may(Right.QUERY, key)})
        return [(name, created_us, [*cuts], seen, positions)] if cuts or seen else []


@dataclass(frozen=True, slots=True)
class CreateSnapshot:
    """Pins ``tables`` and all that they read; without any, all that the user may define."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = _COLUMNS
    name: str
    tables: Sequence[str]
    if_not_exists: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns the row of SHOW SNAPSHOTS. The cut has all writes that were acknowledged."""
        check_collection_name(self.name, "snapshot")
        if not any(parts := _Parts.of(server.follower.snapshot, self.name)):
            parts = await self._create(run, server)
        elif not self.if_not_exists:
            raise conflict(f"the snapshot {self.name} exists already; choose another name")
        return Answer.of_rows(_COLUMNS, parts.rows(self.name, run.rights))

    async def _create(self, run: Run, server: Server) -> _Parts:
        names, versions = await self._contents(run.rights, server)
        log = LogSnapshot()
        own = replace(run, request=ExecuteRequest(), snapshot=log)
        at = await server.queries.cut_of(own, names)
        parts = _Parts({}, versions)
        pin = Pin(self.name, log.time_us or server.queries.wall_clock_us())
        for name, collection in at.collections.items():
            cut = at.positions[name]
            reports = await ask_leaves(server, collection, cut, server.queries.left_s(run))
            parts.pins[name] = replace(
                pin,
                at=cut,
                oldest_us=max(report.oldest_us for report in reports),
                clock_us=max(report.time_us for report in reports),
                retain_us=collection.settings.retain_us,
                columns=pinned_columns(at.tables.states[name].schema, collection),
            )
        edits = [
            CatalogEdit(
                collection_id=at.collections[name].collection_id,
                pin=PinRequest(name=name, pin=one.to_proto()),
            )
            for name, one in parts.pins.items()
        ]
        edits += (
            CatalogEdit(pin=PinRequest(name=name, pin=pin.to_proto(), version=number))
            for name, number in versions.items()
        )
        await _edit(run, server, edits)
        try:
            for name, collection in at.collections.items():
                await _wait_for_leaves(run, server, collection, parts.pins[name])
        except AlderError as error:
            if error.reason is Reason.OUT_OF_RANGE:
                await _drop(run, server, self.name, parts)
            raise
        return parts

    async def _contents(self, who: Identity, server: Server) -> tuple[list[str], dict[str, int]]:
        """The names of the collections, and the newest version of each view."""
        tables = self.tables or _all_tables(who, server.follower.snapshot)
        pinned = (await server.queries.views(tables)).values()
        catalog = server.follower.snapshot
        reads = [*tables, *(name for view in pinned for name in view.version.reads)]
        reads += (view.stored.collection for view in pinned if view.stored)
        plain = [one for one in reads if not views.view_of(TableName.decode(one).name, catalog)]
        found = tables_read.collections_of(plain, catalog.collections).values()
        names = sorted({collection.name for collection in found})
        versions = {one.name: catalog.definitions[one.name].newest.number for one in pinned}
        for name in (*names, *versions):
            privileges.require(who, Right.DEFINE, name, catalog)
        if not names or any(collection.is_private for collection in found):
            raise invalid(
                "a snapshot needs a collection on which you have the define privilege, and can't "
                "have temporary tables"
            )
        return names, dict(sorted(versions.items()))


def _all_tables(who: Identity, catalog: Snapshot) -> list[str]:
    names = [name for name, one in catalog.collections.items() if not (one.topic or one.is_private)]
    names += (name for name, one in catalog.definitions.items() if one.is_view)
    return [name for name in names if who.may(Right.DEFINE, name)]


async def _wait_for_leaves(run: Run, server: Server, collection: Collection, pin: Pin) -> None:
    """Raises AlderError(OUT_OF_RANGE) if the cut has left the history before a leaf had the pin."""
    while True:
        reports = await ask_leaves(server, collection, pin.at, server.queries.left_s(run))
        if all([*one.pins].count(pin.created_us) == one.shards for one in reports):
            return
        await asyncio.sleep(_POLL_S)


@dataclass(frozen=True, slots=True)
class DropSnapshot:
    """Removes a snapshot, so that its rows can expire."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str
    if_exists: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns its name; no row if IF EXISTS finds none."""
        parts = _Parts.of(server.follower.snapshot, self.name)
        if parts.rows(self.name, run.rights):
            await self._check_unread(run.rights, server)
            await _drop(run, server, self.name, parts)
            return Answer.of_rows(self.result, [(self.name,)])
        if self.if_exists:
            return Answer.of_rows(self.result, [])
        raise AlderError(
            Reason.UNKNOWN_COLLECTION, f"there is no snapshot {self.name}; see SHOW SNAPSHOTS"
        )

    async def _check_unread(self, who: Identity, server: Server) -> None:
        """Looks at the newest versions of views and saved queries, and those in other snapshots."""
        for view in server.follower.snapshot.definitions.values():
            pinned = (number for name, number in view.snapshots.items() if name != self.name)
            for number in {view.newest.number, *pinned}:
                sql = view.versions[number - 1].sql
                tables = (
                    (await server.queries.statement(sql)).tables if self.name in sql.lower() else ()
                )
                if any(TableName.decode(table).snapshot == self.name for table in tables):
                    reader = (
                        f"{view.name}@{number}" if who.sees(view.name) else "another user's view"
                    )
                    raise conflict(f"{reader} reads the snapshot {self.name}; drop that first")


async def _drop(run: Run, server: Server, name: str, parts: _Parts) -> None:
    pin = Pin(name, 0).to_proto()
    removals = (
        PinRequest(name=one, pin=pin, remove=True) for one in (*parts.pins, *parts.versions)
    )
    await _edit(run, server, [CatalogEdit(pin=removal) for removal in removals])


async def _edit(run: Run, server: Server, edits: Iterable[CatalogEdit]) -> None:
    request = EditCatalogRequest(edits=edits)
    edited = await server.catalog.edit_catalog(request, server.queries.left_s(run))
    await wait_for_revision(server, run, edited.revision)


@dataclass(frozen=True, slots=True)
class ShowSnapshots:
    """Lists the snapshots, with the parts that the user may see."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = _COLUMNS

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row for each snapshot, by name."""
        catalog = server.follower.snapshot
        names = {pin.snapshot for one in catalog.collections.values() for pin in one.settings.pins}
        names.update(name for one in catalog.definitions.values() for name in one.snapshots)
        found = (_Parts.of(catalog, name).rows(name, run.rights) for name in sorted(names))
        return Answer.of_rows(_COLUMNS, [row for rows in found for row in rows])


def parse(sql: str, first: Sequence[Token]) -> CreateSnapshot | DropSnapshot | ShowSnapshots | None:
    """Parses the statements about snapshots; returns None for others."""
    match [token.word for token in first[:2]]:
        case ["SHOW", "SNAPSHOTS"]:
            reader_after(sql, "SHOW SNAPSHOTS").end()
            return ShowSnapshots()
        case ["DROP", "SNAPSHOT"]:
            reader = reader_after(sql, "DROP SNAPSHOT", _DROP_FORM)
            if_exists = reader.accept_all("IF", "EXISTS")
            name = reader.name().lower()
            reader.end()
            return DropSnapshot(name, if_exists)
        case ["CREATE", "SNAPSHOT"]:
            reader = reader_after(sql, "CREATE SNAPSHOT", _CREATE_FORM)
            if_not_exists = reader.accept_all("IF", "NOT", "EXISTS")
            name, tables = reader.name().lower(), list[str]()
            while reader.accept("," if tables else "OF"):
                tables.append(plain_name(reader))
            reader.end()
            return CreateSnapshot(name, tables, if_not_exists)
    return None
