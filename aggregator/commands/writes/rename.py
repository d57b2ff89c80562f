"""``ALTER TABLE | VIEW NAME RENAME TO NAME``, with which tools such as dbt swap in a new table."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.writes.appending import WRITTEN
from aggregator.execution.model import Run
from aggregator.transactions.catalog_client import rename
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token


@dataclass(frozen=True, slots=True)
class Rename:
    """Renames a table or a view. Views that read it keep the old name, as in DuckDB."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = WRITTEN
    name: str
    new_name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row, which says that no rows were written."""
        await server.queries.views([self.name])  # Waits if this server does not know the name yet.
        snapshot, warnings = server.follower.snapshot, list[str]()
        if self.name not in snapshot.definitions and self.name not in snapshot.collections:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION, f"write {self.name} in its exact letter case"
            )
        async with server.sessions.atomic(run.deadline_s, warnings) as transaction:
            await rename(transaction, self.name, self.new_name, server.queries.left_s(run))
        return replace(Answer.of_rows(WRITTEN, [(0, None)]), warnings=warnings)


def parse(sql: str, first: Sequence[Token]) -> Rename | None:
    """Parses ALTER ... RENAME; returns None for other statements."""
    match [token.word for token in first]:
        case ["ALTER", "TABLE" | "COLLECTION" | "VIEW" as what, _, *rest] if "RENAME" in rest:
            reader = reader_after(sql, f"ALTER {what}", f"ALTER {what} NAME RENAME TO NAME")
            name = plain_name(reader)
            reader.expect_all("RENAME", "TO")
            new_name = reader.name()
            reader.end()
            return Rename(name, new_name)
    return None
