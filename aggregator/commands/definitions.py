"""Code shared by views and saved queries: parsing CREATE, and updating the catalog.

A command that changes the catalog returns only after this aggregator has received the new catalog
revision, so the client sees the change in its next statement.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from aggregator.commands.model import Answer, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.execution.model import Run
from alder.catalog.definitions import Version
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token, statements
from alder.v1 import catalog_pb2
from alder_common.sql.token_reader import TokenReader

DEFINED: Final = [("name", "VARCHAR"), ("version", "INTEGER")]
KINDS: Final[Mapping[str, catalog_pb2.DefinitionKind]] = {
    "VIEW": catalog_pb2.DEFINITION_KIND_VIEW,
    "QUERY": catalog_pb2.DEFINITION_KIND_QUERY,
}


@dataclass(frozen=True, slots=True)
class Creation:
    """The start of a CREATE statement: ``CREATE [OR REPLACE] VIEW|QUERY [IF NOT EXISTS] NAME``."""

    kind: catalog_pb2.DefinitionKind
    name: str
    or_replace: bool
    if_not_exists: bool

    @classmethod
    def parse(
        cls, sql: str, first: Sequence[Token], what: str, form: str
    ) -> tuple[Creation, TokenReader] | None:
        """Parses the start of a CREATE for ``what``, which is VIEW, MATERIALIZED VIEW or QUERY.

        Returns the Creation and a token reader that is positioned after the name. Returns None for
        other statements.
        """
        begin = [token.word for token in first]
        words = what.split()
        starts = ["CREATE", *words], ["CREATE", "OR", "REPLACE", *words]
        if not any(begin[: len(one)] == one for one in starts):
            return None
        reader = reader_after(sql, "CREATE", form)
        or_replace = reader.accept_all("OR", "REPLACE")
        reader.expect_all(*words)
        if_not_exists = not or_replace and reader.accept_all("IF", "NOT", "EXISTS")
        return cls(KINDS[words[-1]], plain_name(reader), or_replace, if_not_exists), reader

    async def define(self, run: Run, server: Server, version: Version) -> Answer:
        """Stores a new version of the view or saved query in the catalog. Raises AlderError.

        Returns one row with the name and the version number.
        """
        response = await server.catalog.define(self.request(version), server.queries.left_s(run))
        await wait_for_revision(server, run, response.revision)
        return Answer.of_rows(DEFINED, [(self.name, response.version)])

    def request(self, version: Version) -> catalog_pb2.DefineRequest:
        """The request that stores a new version."""
        return catalog_pb2.DefineRequest(
            name=self.name,
            kind=self.kind,
            definition=version.to_proto(),
            or_replace=self.or_replace,
            if_not_exists=self.if_not_exists,
        )


def select_text(reader: TokenReader, what: str = "a view or saved query") -> str:
    """Consumes the keyword ``AS`` and returns the text of the SELECT that follows it.

    Raises AlderError unless exactly one statement follows.
    """
    reader.expect("AS")
    found = statements(reader.rest())
    if len(found) != 1:
        raise unsupported(f"{what} must be one SELECT, not {len(found)} statements")
    return found[0]


async def wait_for_revision(server: Server, run: Run, revision: int) -> None:
    """Waits until this aggregator has received a catalog revision. Raises AlderError(DEADLINE)."""
    left_s = server.queries.left_s(run)
    if not await server.follower.wait_until(lambda known: known.revision >= revision, left_s):
        raise AlderError(
            Reason.DEADLINE,
            "the change was stored, but this server has not received the new catalog yet; wait a "
            "moment before you run a query that depends on the change",
        )
