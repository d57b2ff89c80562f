"""``ERASE FROM NAME WHERE ...`` and ``SHOW ERASURES``."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.erasure.search import Search
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.commands.writes.appending import WRITTEN, Stored, written
from aggregator.commands.writes.attempts import turn_of
from aggregator.commands.writes.delete import selection, table_of
from aggregator.execution.model import Run
from alder.auth.model import Right
from alder.catalog.erasures import Erasure
from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import vectors_text
from alder.common_errors import conflict
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1 import erasure_pb2
from alder_common.records.erasures import RecordSet, log_positions

_RECEIPT: Final[Columns] = [
    *WRITTEN,
    ("collection", "VARCHAR"),
    ("erasure", "BIGINT"),
    ("state", "VARCHAR"),
    ("user", "VARCHAR"),
    ("started", "TIMESTAMP"),
    ("finished", "TIMESTAMP"),
    ("waits_for", "VARCHAR"),
    ("remaining", "VARCHAR[]"),
    ("snapshots", "VARCHAR[]"),
]
_WAIT_SHARE: Final = 0.8
"""How much of its remaining time the statement waits for a step of the job."""
_ROUNDS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class Erase:
    """Erases the rows that ``sql`` selects."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = _RECEIPT
    name: str
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns the receipt, or the state of the job if it outlasts the timeout."""
        run.sql = f"ERASE FROM {self.name} WHERE ..."  # Logs must not get the erased values.
        collection = await server.queries.collection(self.name)
        name = collection.name
        async with turn_of(server, name):
            jobs = await self._hide_all(Search(run, server, collection))
        jobs = [
            await _awaited(run, server, name, one.number, lambda now: now.finished_us)
            for one in jobs
        ]
        warnings = []
        if not jobs[-1].finished_us:
            warnings.append(
                "the rows are hidden, but their bytes are still being removed; see SHOW ERASURES"
            )
        if jobs[0].remaining:
            warnings.append("the data may remain in other places; SHOW ERASURES lists them")
        return replace(
            Answer.of_rows(_RECEIPT, [_row(name, one) for one in jobs]), warnings=warnings
        )

    async def _hide_all(self, search: Search) -> list[Erasure]:
        """Also erases the rows to which an UPDATE or a patch has copied the values in between."""
        jobs: list[Erasure] = []
        erased, request = RecordSet(), await search.matching(self.sql)
        while len(jobs) < _ROUNDS_MAX:
            jobs.append(await _hidden(search.run, search.server, request))
            erased = RecordSet.union([erased, RecordSet.from_proto(request.records)])
            was_alone = await search.was_alone()
            if search.collection.builds_on_earlier:
                more = await search.newer_versions(log_positions(jobs[-1].log_ends))
            elif was_alone or not erased:
                more = None
            elif search.is_repeatable:
                more = await search.matching(self.sql)
            else:
                break
            if more is None or not RecordSet.from_proto(more.records) - erased:
                return jobs
            request = more
        raise AlderError(
            Reason.CONFLICT,
            "the rows were erased, but other writes may have copied their values meanwhile; stop "
            "the writers of these rows, and erase any copies",
            rows_stored=str(jobs[0].count),
        )

    async def count(self, run: Run, server: Server, collection: Collection) -> int:
        """The number of records that the statement would erase."""
        run.sql = f"EXPLAIN ERASE FROM {self.name} WHERE ..."
        request = await Search(run, server, collection).matching(self.sql)
        return len(RecordSet.from_proto(request.records))


@dataclass(frozen=True, slots=True)
class ShowErasures:
    """Lists the erasures of the collections that the caller operates."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = _RECEIPT

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row for each erasure."""
        rows = (
            _row(name, erasure)
            for name, one in sorted(server.follower.snapshot.collections.items())
            if not one.topic and run.rights.may(Right.OPERATE, name)
            for erasure in one.erasures
        )
        return Answer.of_rows(_RECEIPT, rows)


async def _hidden(run: Run, server: Server, request: erasure_pb2.EraseRequest) -> Erasure:
    """Starts an erasure, and waits until queries on this server no longer see its rows."""
    name = request.collection
    response = await server.catalog.erase(request, timeout_s=server.queries.left_s(run))
    await wait_for_revision(server, run, response.revision)
    erasure = await _awaited(run, server, name, response.number, lambda now: now.log_ends)
    at = log_positions(erasure.log_ends)
    if not erasure.log_ends or (await written(run, server, name, Stored(1, at))).warnings:
        raise AlderError(
            Reason.DEADLINE,
            f"erasure {erasure.number} of {name} will go on, but queries may still see its rows; "
            "see SHOW ERASURES",
        )
    return erasure


async def _awaited(
    run: Run, server: Server, name: str, number: int, is_ready: Callable[[Erasure], object]
) -> Erasure:
    def found(snapshot: Snapshot) -> Erasure:
        for one in snapshot.collections[name].erasures if name in snapshot.collections else ():
            if one.number == number:
                return one
        raise conflict(f"{name} was dropped during the erasure")

    wait_s = server.queries.left_s(run) * _WAIT_SHARE
    await server.follower.wait_until(lambda now: bool(is_ready(found(now))), wait_s)
    return found(server.follower.snapshot)


def _row(name: str, one: Erasure) -> Sequence[object]:
    position = vectors_text({name: log_positions(one.log_ends)}) if one.log_ends else None
    state = "finished" if one.finished_us else "running"
    progress = one.started_us, one.finished_us or None, one.waits_for or None
    places = one.remaining, one.snapshots
    return one.count, position, name, one.number, state, one.user, *progress, *places


def parse(sql: str, first: Sequence[Token]) -> Erase | ShowErasures | None:
    """Parses ERASE and SHOW ERASURES; returns None for other statements."""
    match [token.word for token in first]:
        case ["SHOW", "ERASURES", *_]:
            reader_after(sql, "SHOW ERASURES").end()
            return ShowErasures()
        case ["ERASE", *_]:
            reader = reader_after(sql, "ERASE FROM", "ERASE FROM NAME [ALIAS] WHERE ...")
            name, table = table_of(reader)
            if reader.next is None or reader.next.word != "WHERE":
                raise reader.unexpected("WHERE")
            return Erase(name, selection(reader, table))
    return None
