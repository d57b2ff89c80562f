"""``ALTER TABLE NAME SET (...)``, which changes the retention, history and indexes in place."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.totals import newest_cut
from aggregator.commands.writes.add_columns import table_to_alter
from aggregator.commands.writes.appending import Stored, written
from aggregator.commands.writes.create import OPTIONS, read_index
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from alder.catalog.model import LOG_SOURCE
from alder.catalog.periods import parse_period
from alder.catalog.positions import PositionVector
from alder.common_errors import invalid, unsupported
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import AlterCollectionRequest
from alder_common.sql.token_reader import TokenReader

_FORM: Final = (
    "ALTER TABLE [IF EXISTS] NAME SET (retain = 'PERIOD', history = 'PERIOD', index = 'PATH=KIND')"
)
_PERIODS: Final = ("RETAIN", "HISTORY")


@dataclass(frozen=True, slots=True)
class SetOptions:
    """Changes options of a collection, either all of them or none."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str
    if_exists: bool
    request: AlterCollectionRequest

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the table's name; none if IF EXISTS finds no table.

        Afterwards, no query on this server sees a row that is older than a new retention.
        """
        collection = await table_to_alter(server, self.name, self.if_exists, "ALTER VIEW")
        if collection is None:
            return Answer.of_rows(self.result, [])
        name = collection.name
        request = AlterCollectionRequest(collection=name)
        request.MergeFrom(self.request)
        if request.HasField("retain_us"):
            # A paused log is refused by the controller, and would make this wait.
            log = None if collection.source(LOG_SOURCE).paused else LogSnapshot()
            at = await newest_cut(replace(run, snapshot=log), server, collection)
            request.at.CopyFrom(at.to_proto())
        altered = await server.catalog.alter_collection(request, server.queries.left_s(run))
        await wait_for_revision(server, run, altered.revision)
        clock_record = Stored(1, PositionVector.from_proto(altered.position))
        warnings = (await written(run, server, name, clock_record)).warnings
        return replace(Answer.of_rows(self.result, [(name,)]), warnings=warnings)


def parse(sql: str, first: Sequence[Token]) -> SetOptions | None:
    """Parses ALTER TABLE ... SET (...) and RESET (...); returns None for other statements."""
    words = [token.word for token in first[:2]]
    if words not in (["ALTER", "TABLE"], ["ALTER", "COLLECTION"]):
        return None
    reader = reader_after(sql, " ".join(words), _FORM)
    if_exists = reader.accept_all("IF", "EXISTS")
    name = plain_name(reader)
    verb = reader.accept("SET", "RESET")
    if not (verb and reader.accept("(")):
        return None
    request, more = AlterCollectionRequest(), ","
    while more == ",":
        _read_option(reader, request, resets=verb == "RESET")
        more = reader.expect(",", ")")
    reader.end()
    return SetOptions(name, if_exists, request)


def _read_option(reader: TokenReader, request: AlterCollectionRequest, resets: bool) -> None:
    option = reader.accept(*OPTIONS) or reader.expect(*_PERIODS, "INDEX")
    if option == "INDEX":
        if resets:
            raise invalid("an index is reset by its path, as in SET (index = 'PATH=auto')")
        reader.expect("=")
        request.indexes.append(read_index(reader))
        return
    if option not in _PERIODS:
        raise unsupported(
            f"the option {option.lower()} can't be changed in place, unlike retain, history and "
            "index; see `alder rebuild --help`, or use CREATE OR REPLACE TABLE"
        )
    field = "retain_us" if option == "RETAIN" else "history_us"
    if request.HasField(field):
        raise invalid(f"the option {option.lower()} is given twice; give it once")
    setattr(request, field, 0 if resets else _read_period(reader, option))


def _read_period(reader: TokenReader, option: str) -> int:
    reader.expect("=")
    try:
        period_us = parse_period(reader.text())
    except ValueError as error:
        raise invalid(
            f"the option {option.lower()} is invalid: {error}; RESET ({option.lower()}) removes it"
        ) from None
    if not period_us:
        raise invalid(f"{option.lower()} can't be 0; RESET ({option.lower()}) removes the option")
    return period_us
