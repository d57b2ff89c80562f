"""``DROP COLLECTION | TABLE | VIEW | QUERY [IF EXISTS] NAME [CASCADE]``."""

from collections.abc import Sequence
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from typing import ClassVar

from aggregator.commands.definitions import KINDS, wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.execution.model import Run
from alder.auth.model import Right
from alder.catalog.definitions import unpinned
from alder.catalog.model import Snapshot
from alder.common_errors import conflict, forbidden
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import DropCollectionRequest, UndefineRequest


@dataclass(frozen=True, slots=True)
class Drop:
    """Drops a collection, or all versions of a view or saved query.

    If views read it, they are dropped first with ``cascade``, and stay with ``keep_readers``.
    Otherwise the command fails.
    """

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    what: str
    name: str
    if_exists: bool = False
    cascade: bool = False
    keep_readers: bool = False

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the dropped name."""
        snapshot = server.follower.snapshot
        known = {"VIEW": snapshot.definitions, "TABLE": snapshot.collections}.get(self.what, ())
        readers = _readers(self.name, snapshot) if self.cascade and self.name in known else []
        if not all(run.rights.may(Right.DEFINE, one) for one in readers):
            raise forbidden(f"{run.rights.user} may not drop all views that read {self.name}")
        for view in readers:
            await Drop("VIEW", view, if_exists=True).run(run, server)
        await wait_for_revision(
            server, run, await self._dropped(server, server.queries.left_s(run))
        )
        return Answer.of_rows(self.result, [(self.name,)])

    async def _dropped(self, server: Server, timeout_s: float) -> int:
        """Returns the revision of the catalog that lacks the name."""
        if self.what in KINDS:
            request = UndefineRequest(
                name=self.name,
                kind=KINDS[self.what],
                if_exists=self.if_exists,
                keep_readers=self.keep_readers,
            )
            return (await server.catalog.undefine(request, timeout_s=timeout_s)).revision
        try:
            drop = DropCollectionRequest(name=self.name, keep_readers=self.keep_readers)
            return (await server.catalog.drop_collection(drop, timeout_s=timeout_s)).revision
        except AlderError as error:
            is_absent = self.name not in server.follower.snapshot.definitions
            if error.reason is Reason.UNKNOWN_COLLECTION and self.if_exists and is_absent:
                return 0
            raise


def _readers(name: str, snapshot: Snapshot) -> list[str]:
    """The views that read a name, directly or not. Each comes before those that it reads."""
    found: dict[str, list[str]] = {}
    waiting = {name}
    while waiting:
        read = waiting.pop()
        found[read] = [
            one.name
            for one in snapshot.definitions.values()
            if one.is_view and one.name != read
            if any(unpinned(table)[0] == read for table in one.newest.reads)
        ]
        waiting.update(found[read] - found.keys())
    try:
        return [one for one in TopologicalSorter(found).static_order() if one != name]
    except CycleError:
        raise conflict(f"views of {name} read each other's versions; replace one first") from None


def parse(sql: str, first: Sequence[Token]) -> Drop | None:
    """Parses DROP; returns None for other statements."""
    match [token.word for token in first]:
        case ["DROP", "VIEW" | "QUERY" | "TABLE" | "COLLECTION" as what, *_] | [
            "DROP",
            "MATERIALIZED",
            "VIEW" as what,
            *_,
        ]:
            reader = reader_after(sql, "DROP", f"DROP {what} [IF EXISTS] NAME [CASCADE]")
            reader.accept("MATERIALIZED")
            reader.expect(what)
            if_exists = reader.accept_all("IF", "EXISTS")
            name, cascade = plain_name(reader), reader.accept("CASCADE", "RESTRICT") == "CASCADE"
            reader.end()
            return Drop(what if what in KINDS else "TABLE", name, if_exists, cascade)
    return None
