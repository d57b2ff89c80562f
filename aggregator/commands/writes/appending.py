"""Appends the records of a statement to a collection's log, after a tailer has tried them."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import pyarrow as pa

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.writes import documents
from aggregator.commands.writes.outdated_rows import count_current_rows, describe_outdated
from aggregator.execution.log_snapshot import LogEnd
from aggregator.execution.model import Run
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import invalid
from alder.conversion.documents import Batch, Target, message, small_message
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2, query_pb2, tailer_pb2
from alder_common.catalog.sharding import Sharding
from alder_common.rpc.uploads import as_stream

WRITTEN: Final[Columns] = [("rows", "BIGINT"), ("position", "VARCHAR")]
ROWS_STORED: Final = "rows_stored"
"""The key in an error's metadata that tells clients not to repeat the statement."""
_WAIT_SHARE: Final = 0.8
"""How much of its remaining time a statement waits for its rows to become visible."""
UNAWAITED_ROWS: Final = 20_000
"""One INSERT in so many records of a partition waits, so that inserts can't outrun indexing."""
_NOT_VISIBLE: Final = "the rows are stored, but queries may not see them yet"
_MAY_BE_OUTDATED: Final = (
    f"{_NOT_VISIBLE}; those with a lower version than their key will be ignored"
)
_NO_RESULT: Final = pa.table({})
_RELEASE_S_MAX: Final = 5.0
RENEW_S: Final = 15.0
"""How often a reservation is renewed, which the log keeps for at most a minute."""
_KEPT_BYTES_MAX: Final = 64 << 20
"""The parts of a larger statement are made twice, instead of staying in memory."""


class Part(NamedTuple):
    """One message for the log, and how many rows it writes or deletes.

    Without a partition, it follows the previous part, so that the rows stay in order.
    """

    partition: int | None
    records: bytes
    rows: int


@dataclass(eq=False, repr=False)
class Records:
    """The records of a statement. ``make`` yields them, and runs on another thread."""

    make: Callable[[], Iterator[Part]]
    warnings: list[str] = field(default_factory=list)
    are_valid: bool = False
    """No tailer needs to try them."""
    truncates: bool = False
    """They delete all rows of the collection."""
    are_documents: bool = False
    """Each is a new document, which its version may keep from becoming a row."""
    rows: list[int] = field(default_factory=list)
    """After :meth:`check`, the number of rows of each part."""
    keys: list[bytes] = field(default_factory=list)
    versions: bytearray = field(default_factory=bytearray)
    _kept: list[Part] = field(default_factory=list)

    @classmethod
    def of_rows(
        cls, collection: Collection, rows: pa.Table, warnings: Sequence[str] = ()
    ) -> Records:
        """A document for each row."""
        documents.check_required(collection, rows)
        target = Target(collection.name, None)

        def make() -> Iterator[Part]:
            for batch in documents.batches(rows):
                yield Part(None, message(target, batch).records, len(batch.values))

        return cls(make, [*warnings], are_documents=True)

    async def check(
        self, run: Run, server: Server, collection: Collection, with_keys: bool = False
    ) -> None:
        """Makes all parts. Raises AlderError if one of their records would go to quarantine."""
        request = tailer_pb2.CheckRecordsRequest(
            collection=collection.to_proto(), with_keys=with_keys
        )
        # A tailer needs only the rules, and a collection may list thousands of files.
        request.collection.ClearField("sources")
        request.collection.ClearField("erasures")
        size_bytes, asks = 0, not self.are_valid
        async for part in _on_thread(self.make()):
            self.rows.append(part.rows)
            if (size_bytes := size_bytes + len(part.records)) <= _KEPT_BYTES_MAX:
                self._kept.append(part)
            # A message keeps every value that was ever assigned to it, so each part gets its own.
            own = tailer_pb2.CheckRecordsRequest(records=part.records)
            own.MergeFrom(request)
            outcome = await _tried(run, server, own) if asks else None
            if outcome is None:
                asks = False
            elif outcome.refusal:
                raise invalid(
                    f"nothing was written, because {collection.name} would put a row into "
                    f"quarantine: {outcome.refusal}"
                )
            elif with_keys:
                self.keys.append(outcome.keys)
                self.versions += outcome.versions
        if not (asks or self.are_valid):
            self.warnings.append("no tailer could check the rows, so they may go to quarantine")

    async def parts(self) -> AsyncIterator[Part]:
        """Yields the parts that were checked."""
        if len(self._kept) < len(self.rows):
            async for part in _on_thread(self.make()):
                yield part
        else:
            for part in self._kept:
                yield part


async def _on_thread(parts: Iterator[Part]) -> AsyncIterator[Part]:
    while part := await asyncio.to_thread(next, parts, None):
        yield part


async def _tried(
    run: Run, server: Server, request: tailer_pb2.CheckRecordsRequest
) -> tailer_pb2.CheckRecordsResponse | None:
    """The response of the first tailer that works; None if the statement goes on without one."""
    failure = AlderError(Reason.UNAVAILABLE, "no tailer is running; start one")
    for node in server.follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER):
        try:
            tailer = server.directory.tailer(node.node_id)
            return await tailer.check_records(request, server.queries.left_s(run))
        except AlderError as error:
            if error.reason is not Reason.UNAVAILABLE:
                raise
            failure = error
    if read_end(run) is None:
        return None
    raise AlderError(failure.reason, f"nothing was written: {failure.message}")


def read_end(run: Run) -> LogEnd | None:
    """The end of its own collection's log, if the statement has read the collection up to there."""
    return run.prepared.at.log_end if run.prepared else None


async def allow_deletions(run: Run, server: Server, collection: Collection) -> None:
    """Prepares a collection for its first deletion record."""
    if not collection.has_deletions:
        request = catalog_pb2.AllowDeletionsRequest(collection=collection.name)
        await server.catalog.allow_deletions(request, timeout_s=server.queries.left_s(run))


class Stored(NamedTuple):
    """What a statement has appended."""

    rows: int
    position: PositionVector
    warnings: Sequence[str] = ()
    may_be_outdated: bool = False
    """The rows are new documents with versions, so the result must say which took effect."""


@dataclass(eq=False, repr=False)
class Reservation:
    """Keeps other writes away from a name. :func:`commit` needs its ``number``."""

    run: Run
    server: Server
    name: str
    number: int = field(default_factory=lambda: 1 + secrets.randbits(62))

    async def renew(self) -> None:
        """Raises AlderError(CONFLICT) if the collection has changed since the statement read it."""
        await self._reserve(self.server.queries.left_s(self.run))

    @asynccontextmanager
    async def held(self) -> AsyncIterator[Reservation]:
        """Reserves the name, and releases it afterwards."""
        renewing = asyncio.create_task(self._keep_renewing())
        try:
            await self.renew()
            yield self
        finally:
            renewing.cancel()
            await self._reserve(0)

    async def _keep_renewing(self) -> None:
        while True:
            await asyncio.sleep(RENEW_S)
            with suppress(AlderError):
                await self.renew()

    async def _reserve(self, seconds: float) -> None:
        statement = _as_read(read_end(self.run))
        statement.reservation, statement.reserve_s = self.number, seconds
        request = log_pb2.AppendRequest(topic=self.name, partition=-1, statement=statement)
        try:
            await self.server.guarded_log.append(as_stream(request), seconds or _RELEASE_S_MAX)
        except AlderError:
            if seconds:  # A reservation that can't be released expires by itself.
                raise


def _as_read(read: LogEnd | None) -> log_pb2.StatementPart:
    if read is None:
        return log_pb2.StatementPart()
    return log_pb2.StatementPart(read_to=read.positions.to_proto())


async def commit(
    run: Run, server: Server, collection: Collection, records: Records, reservation: int = 0
) -> Stored:
    """Appends checked records, unless another write has changed what the statement read.

    An error has :data:`ROWS_STORED` in its metadata unless it is certain that nothing was stored.
    """
    read, total = read_end(run), sum(records.rows)
    if not (total or read):
        return Stored(0, PositionVector(), records.warnings)
    header = log_pb2.AppendRequest(
        topic=collection.name,
        partition=-1,
        topic_id=collection.source(LOG_SOURCE).topic_id,
        statement=_as_read(read),
    )
    header.statement.reservation = reservation
    header.statement.truncates = records.truncates
    if read is None:
        records.keys.clear()
    elif not collection.settings.converts_records:
        header.statement.key_path = collection.key_path
        header.statement.key_type = Sharding.of(collection).types.key
    try:
        response = await server.guarded_log.append(
            _messages(header, records), timeout_s=server.queries.left_s(run)
        )
    except AlderError as error:
        _raise_if_partly_stored(error, records.rows)
        raise
    may_be_outdated = records.are_documents and bool(collection.settings.version_path)
    position = PositionVector.from_proto(response.token)
    return Stored(total, position, records.warnings, may_be_outdated)


async def commit_batch(
    run: Run, server: Server, collection: Collection, batch: Batch
) -> PositionVector:
    """Like :func:`commit`, for one message of a statement that has read nothing."""
    request = small_message(Target(collection.name, None), batch)
    request.topic_id = collection.source(LOG_SOURCE).topic_id
    request.statement.last = True
    try:
        response = await server.guarded_log.append(
            as_stream(request), timeout_s=server.queries.left_s(run)
        )
    except AlderError as error:
        _raise_if_partly_stored(error, [len(batch.values)])
        raise
    return PositionVector.from_proto(response.token)


def _raise_if_partly_stored(error: AlderError, rows: Sequence[int]) -> None:
    """Explains a failed append that may have stored rows. ``rows`` counts those of each part."""
    stored = sum(rows[: int(error.metadata.get("parts_stored", 0))])
    # Only the log can say how far a statement of several messages has come.
    is_known = "parts_stored" in error.metadata or len(rows) <= 1
    if stored or not is_known or error.reason in {Reason.UNAVAILABLE, Reason.DEADLINE}:
        raise AlderError(
            error.reason,
            f"{error.message}; at least {stored} of {sum(rows)} rows were written, so check "
            "before you repeat the statement",
            rows_stored=str(stored),
        ) from error


async def _messages(
    header: log_pb2.AppendRequest, records: Records
) -> AsyncIterator[log_pb2.AppendRequest]:
    """All keys go ahead of the records, so that a conflict is found before any is stored."""

    def new_message(keys: bytes, is_last: bool) -> log_pb2.AppendRequest:
        request = log_pb2.AppendRequest()
        request.CopyFrom(header)
        request.statement.keys, request.statement.last = keys, is_last
        return request

    for keys in records.keys[:-1]:
        yield new_message(keys, False)
    keys, left = b"".join(records.keys[-1:]), len(records.rows)
    if not left:
        yield new_message(b"", True)
    async for part in records.parts():
        left -= 1
        request, keys = new_message(keys, not left), b""
        request.records = part.records
        if part.partition is not None:
            request.partition = part.partition
        yield request


async def written(run: Run, server: Server, name: str, stored: Stored) -> Answer:
    """The result of a write, once the next query on this server is sure to see its rows.

    While the log is paused, waiting would be in vain, so the result has a warning instead.
    """
    rows, at, warnings, may_be_outdated = stored
    answer = Answer.of_rows(WRITTEN, [(rows, vectors_text({name: at}) if rows else None)])
    collection = server.follower.snapshot.collections.get(name)
    if rows and collection and collection.source(LOG_SOURCE).paused:
        return replace(answer, warnings=[*warnings, _paused_warning(name, may_be_outdated)])
    if may_be_outdated and rows:
        return await _with_current_rows(run, server, name, stored, sets=1)
    if not rows or run.request.return_when_stored:
        return replace(answer, warnings=warnings)
    request = query_pb2.ExecuteRequest(sql=f"SELECT 1 FROM {quote(name)}")
    request.min_positions.add(collection=name, positions=at.to_proto())
    deadline_s = time.monotonic() + server.queries.left_s(run) * _WAIT_SHARE
    try:
        probe = Run(run.query_id, request, request.sql, deadline_s, rights=UNRESTRICTED)
        await server.queries.prepare(probe)
    except AlderError:
        # An error would make the client repeat a statement that has succeeded.
        warnings = [*warnings, _NOT_VISIBLE]
    return replace(answer, warnings=warnings)


def _paused_warning(name: str, has_versions: bool) -> str:
    warning = (
        f"the change is committed, but the log of {name} is paused, so queries may not see it "
        f"until you run `alder source {name} resume`"
    )
    if has_versions:
        warning += "; rows with a lower version than their key will be ignored"
    return warning


async def _with_current_rows(
    run: Run, server: Server, name: str, stored: Stored, sets: int
) -> Answer:
    """The result of an INSERT with versions, which counts only the rows that queries see."""
    rows, at, warnings, _ = stored
    try:
        counts = await count_current_rows(run, server, name, at, rows, sets)
    except AlderError:
        # An error would make the client repeat a statement that has succeeded.
        counts, warnings = [rows // sets] * sets, [*warnings, _MAY_BE_OUTDATED]
    if missing := rows - sum(counts):
        warnings = [*warnings, describe_outdated(name, missing, rows)]
    position = vectors_text({name: at})
    answer = Answer.of_rows(WRITTEN, [(count, position) for count in counts])
    return replace(answer, warnings=warnings)


async def inserted(
    run: Run,
    server: Server,
    collection: Collection,
    stored: Stored,
    adds_fields: bool,
    sets: int = 1,
) -> Answer:
    """The result of INSERT ... VALUES, with a row for each set of parameters.

    Later queries wait for the stored rows, so the statement usually does not have to.
    """
    rows, at, warnings, _ = stored
    if not rows:
        return await written(run, server, collection.name, stored)
    position = vectors_text({collection.name: at})
    is_recorded = server.queries.inserts.record(collection, at, adds_fields)
    is_paused = collection.source(LOG_SOURCE).paused
    if collection.settings.version_path and not is_paused:
        return await _with_current_rows(run, server, collection.name, stored, sets)
    must_wait = not is_paused and any(end % UNAWAITED_ROWS < rows for end in at.offsets.values())
    if must_wait or not is_recorded:
        warnings = (await written(run, server, collection.name, Stored(*stored[:3]))).warnings
    else:
        if is_paused:
            has_versions = bool(collection.settings.version_path)
            warnings = [*warnings, _paused_warning(collection.name, has_versions)]
        run.inserted = query_pb2.Inserted(rows=rows // sets, position=position, sets=sets)
        if run.request.inserted_replaces_result:
            return Answer(_NO_RESULT, warnings=warnings)
    return replace(Answer.of_rows(WRITTEN, [(rows // sets, position)] * sets), warnings=warnings)
