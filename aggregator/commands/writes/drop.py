"""``DROP COLLECTION | TABLE | VIEW | QUERY [IF EXISTS] NAME [CASCADE]``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from aggregator.commands.definitions import KINDS, wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.execution.model import Run
from aggregator.statement.privileges import resolved
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import DropCollectionRequest, UndefineRequest


@dataclass(frozen=True, slots=True)
class Drop:
    """Drops a collection, or all versions of a view or saved query.

    If views read it, they are dropped too with ``cascade``, and stay with ``keep_readers``.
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
        known = resolved(self.name, server.follower.snapshot)
        if self.if_exists and known != self.name and run.rights.sees(known):
            raise invalid(f"{known} exists; to drop it, write its name in the exact letter case")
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
                cascade=self.cascade,
            )
            return (await server.catalog.undefine(request, timeout_s=timeout_s)).revision
        try:
            drop = DropCollectionRequest(
                name=self.name, keep_readers=self.keep_readers, cascade=self.cascade
            )
            return (await server.catalog.drop_collection(drop, timeout_s=timeout_s)).revision
        except AlderError as error:
            is_absent = self.name not in server.follower.snapshot.definitions
            if error.reason is Reason.UNKNOWN_COLLECTION and self.if_exists and is_absent:
                return 0
            raise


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
