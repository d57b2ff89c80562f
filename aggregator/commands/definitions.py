"""What views and saved queries share: the beginning of CREATE, changes of the catalog, and DROP.

A command that changes the catalog returns once this aggregator has the new version of the catalog,
so whoever asked for the change sees it in the next statement.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import reader_after
from aggregator.execution.model import Run
from alder.catalog.definitions import Version
from alder.errors import AlderError, Reason
from alder.sql.token_reader import TokenReader
from alder.sql.tokens import Token, statements
from alder.v1 import catalog_pb2

DEFINED: Final = [("name", "VARCHAR"), ("version", "INTEGER")]
_KINDS: Final[Mapping[str, catalog_pb2.DefinitionKind]] = {
    "VIEW": catalog_pb2.DEFINITION_KIND_VIEW,
    "QUERY": catalog_pb2.DEFINITION_KIND_QUERY,
}


@dataclass(frozen=True, slots=True)
class Creation:
    """``CREATE [OR REPLACE] VIEW|QUERY [IF NOT EXISTS] NAME``: what is to be created."""

    kind: catalog_pb2.DefinitionKind
    name: str
    or_replace: bool
    if_not_exists: bool

    @classmethod
    def parse(
        cls, sql: str, first: Sequence[Token], what: str, form: str
    ) -> "tuple[Creation, TokenReader] | None":
        """The creation of a ``what``, and the words after its name; None for other statements."""
        begin = [token.word for token in first]
        if begin[:2] != ["CREATE", what] and begin[:4] != ["CREATE", "OR", "REPLACE", what]:
            return None
        reader = reader_after(sql, "CREATE", form)
        or_replace = reader.accept_all("OR", "REPLACE")
        reader.expect(what)
        if_not_exists = not or_replace and reader.accept_all("IF", "NOT", "EXISTS")
        return cls(_KINDS[what], reader.name(), or_replace, if_not_exists), reader

    async def define(self, run: Run, server: Server, version: Version) -> Answer:
        """Stores a version of the definition. One row: name and version. Raises AlderError."""
        request = catalog_pb2.DefineRequest(
            name=self.name,
            kind=self.kind,
            definition=version.to_proto(),
            or_replace=self.or_replace,
            if_not_exists=self.if_not_exists,
        )
        response = await server.catalog.define(request, timeout_s=server.queries.left_s(run))
        await wait_for_revision(server, run, response.revision)
        return Answer.of_rows(DEFINED, [(self.name, response.version)])


@dataclass(frozen=True, slots=True)
class Drop:
    """``DROP VIEW|QUERY [IF EXISTS] NAME``: drops all versions, unless another view reads it."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    what: str
    name: str
    if_exists: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """One row: the name."""
        request = catalog_pb2.UndefineRequest(
            name=self.name, kind=_KINDS[self.what], if_exists=self.if_exists
        )
        response = await server.catalog.undefine(request, timeout_s=server.queries.left_s(run))
        await wait_for_revision(server, run, response.revision)
        return Answer.of_rows(self.result, [(self.name,)])


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """The DROP in a text; None for other statements."""
    match [token.word for token in first]:
        case ["DROP", "VIEW" | "QUERY" as what, *_]:
            reader = reader_after(sql, f"DROP {what}", f"DROP {what} [IF EXISTS] NAME")
            if_exists = reader.accept_all("IF", "EXISTS")
            name = reader.name()
            reader.end()
            return Drop(what, name, if_exists)
    return None


def select_text(reader: TokenReader) -> str:
    """The SELECT after AS, the last part of a CREATE. Raises AlderError for several statements."""
    reader.expect("AS")
    found = statements(reader.rest())
    if len(found) != 1:
        raise AlderError(
            Reason.UNSUPPORTED, f"a definition is one SELECT, not {len(found)} statements"
        )
    return found[0]


async def wait_for_revision(server: Server, run: Run, revision: int) -> None:
    """Waits until this aggregator has that version of the catalog. Raises AlderError(DEADLINE)."""
    left_s = server.queries.left_s(run)
    if not await server.follower.wait_until(lambda known: known.revision >= revision, left_s):
        raise AlderError(
            Reason.DEADLINE,
            "the change was made, but is not seen by this server yet; ask again in a moment",
        )
