"""Commits the records of a statement, or stages them in its transaction, after a tailer's check."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import pyarrow as pa

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.writes import documents
from aggregator.commands.writes.outdated_rows import current_rows
from aggregator.execution.log_snapshot import LogEnd
from aggregator.execution.model import Run
from aggregator.transactions import committing
from aggregator.transactions.transaction import TRANSACTION
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import invalid
from alder.conversion import arrow_ipc
from alder.conversion.documents import Batch, Target, message, small_message
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2, query_pb2, tailer_pb2
from alder_common.catalog.sharding import Sharding

WRITTEN: Final[Columns] = [("rows", "BIGINT"), ("position", "VARCHAR")]
_NO_RESULT: Final = pa.table({})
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
    """With ``removed``: what no other write may have changed since the statement read it."""
    removed: list[log_pb2.RowLocations] = field(default_factory=list)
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
        async for part in committing.on_thread(self.make()):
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
            async for part in committing.on_thread(self.make()):
                yield part
        else:
            for part in self._kept:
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
        request = catalog_pb2.AllowDeletionsRequest(collection=collection.log_topic)
        await server.catalog.allow_deletions(request, timeout_s=server.queries.left_s(run))


class Stored(NamedTuple):
    """What a statement has written. Inside a transaction, it has no position yet."""

    rows: int
    position: PositionVector
    warnings: Sequence[str] = ()
    may_be_outdated: bool = False
    """The rows are new documents with versions, so the result must say which took effect."""


async def commit(run: Run, server: Server, collection: Collection, records: Records) -> Stored:
    """Stores checked records, unless another write has changed what the statement read.

    Inside a transaction, it only stages them, and the conflict shows at the commit.
    """
    total, messages = sum(records.rows), log_messages(collection, records, read_end(run))
    if not records.rows:
        return Stored(0, PositionVector(), records.warnings)
    may_be_outdated = records.are_documents and bool(collection.settings.version_path)
    if transaction := TRANSACTION.get():
        async for request in messages:
            count = arrow_ipc.from_bytes(request.records).num_rows if request.records else 0
            await transaction.stage(collection, request, count)
        return Stored(total, PositionVector(), records.warnings, may_be_outdated)
    response = await committing.send_commit(
        server.guarded_log, messages, server.queries.left_s(run)
    )
    position = committing.committed_position(response, collection)
    return Stored(total, position, records.warnings, may_be_outdated)


async def commit_batch(
    run: Run, server: Server, collection: Collection, batch: Batch
) -> PositionVector:
    """Like :func:`commit`, for one message of a statement that has read nothing."""
    request = small_message(Target(collection.name, None), batch)
    if transaction := TRANSACTION.get():
        await transaction.stage(collection, request, len(batch.values))
        return PositionVector()
    committing.addressed(request, collection)
    response = await committing.send_only(server.guarded_log, request, server.queries.left_s(run))
    return PositionVector.from_proto(response.token)


async def log_messages(
    collection: Collection, records: Records, read: LogEnd | None = None
) -> AsyncIterator[log_pb2.AppendRequest]:
    """The messages of a statement. If it has ``read`` its collection, they have its conditions.

    A statement on its own behaves as if no other ran beside it, because it can be repeated unseen.
    In a transaction, only a write to the same rows is a conflict.
    """
    header = committing.addressed(log_pb2.AppendRequest(partition=-1), collection)
    header.commit.truncates = records.truncates
    keys, removed = (records.keys[:], records.removed[:]) if read else ([], [])
    if read is not None:
        header.commit.has_read = True
        header.commit.read_to.CopyFrom(read.positions.to_proto())
        if TRANSACTION.get() is None:
            header.commit.unchanged_since_us = read.time_us
        if not collection.settings.converts_records:
            header.commit.key_path = collection.key_path
            header.commit.key_type = Sharding.of(collection).types.key

    def next_message() -> log_pb2.AppendRequest:
        request = log_pb2.AppendRequest()
        request.CopyFrom(header)
        if keys:
            request.commit.keys = keys.pop()
        if removed:
            request.commit.rows.append(removed.pop())
        return request

    async for part in records.parts():
        request = next_message()
        request.records = part.records
        if part.partition is not None:
            request.partition = part.partition
        yield request
    while keys or removed:
        yield next_message()


async def written(run: Run, server: Server, name: str, stored: Stored) -> Answer:
    """The result of a write, once the next query on this server is sure to see its rows.

    While the log is paused, waiting would be in vain, so the result has a warning instead.
    """
    rows, at, warnings, may_be_outdated = stored
    if rows and may_be_outdated and not at.offsets:
        return await _with_current_rows(run, server, name, stored, sets=1)
    if not (rows and at.offsets):
        return replace(Answer.of_rows(WRITTEN, [(rows, None)]), warnings=warnings)
    answer = Answer.of_rows(WRITTEN, [(rows, vectors_text({name: at}))])
    if collection := server.follower.snapshot.collections.get(name):
        server.queries.inserts.record(collection, at, adds_fields=True)
        if collection.source(LOG_SOURCE).paused:
            return replace(answer, warnings=[*warnings, committing.paused_warning(collection)])
    if may_be_outdated:
        return await _with_current_rows(run, server, name, stored, sets=1)
    late = await committing.await_visible(
        server.queries, run.query_id, {name: at}, server.queries.left_s(run)
    )
    return replace(answer, warnings=[*warnings, *late])


async def _with_current_rows(
    run: Run, server: Server, name: str, stored: Stored, sets: int
) -> Answer:
    """The result of an INSERT with versions, which counts only the rows that queries see."""
    position = vectors_text({name: stored.position}) if stored.position.offsets else None
    counts, warnings = await current_rows(run, server, name, stored.position, stored.rows, sets)
    answer = Answer.of_rows(WRITTEN, [(count, position) for count in counts])
    return replace(answer, warnings=[*stored.warnings, *warnings])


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
    position = vectors_text({collection.name: at}) if at.offsets else None
    if at.offsets:
        is_recorded = server.queries.inserts.record(collection, at, adds_fields)
        if collection.source(LOG_SOURCE).paused:
            warnings = [*warnings, committing.paused_warning(collection)]
        elif collection.settings.version_path:
            return await _with_current_rows(run, server, collection.name, stored, sets)
        elif committing.is_due_to_wait(at, rows) or not is_recorded:
            warnings = (await written(run, server, collection.name, Stored(*stored[:3]))).warnings
    elif collection.settings.version_path:
        return await _with_current_rows(run, server, collection.name, stored, sets)
    run.inserted = query_pb2.Inserted(rows=rows // sets, position=position, sets=sets)
    if run.request.inserted_replaces_result:
        return Answer(_NO_RESULT, warnings=warnings)
    return replace(Answer.of_rows(WRITTEN, [(rows // sets, position)] * sets), warnings=warnings)
