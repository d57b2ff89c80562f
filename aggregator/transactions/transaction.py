"""One transaction: what it has staged and read, its savepoints, and its commit."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from aggregator.execution.log_snapshot import LogEnd, LogSnapshot
from aggregator.execution.model import AggregatorSettings
from aggregator.execution.queries import Queries
from aggregator.transactions import committing
from aggregator.transactions.pending_catalog import PendingCatalog, TemporaryTable
from aggregator.transactions.private_tables import PrivateTables
from aggregator.transactions.staging import IN_MEMORY_BYTES, StagedCollection, Staging
from alder.auth.edit_privileges import edited_name
from alder.catalog.model import PRIVATE, Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict, over_limit, transaction_error
from alder.conversion.rejections import Rejections
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, query_pb2
from alder.v1.catalog_pb2 import CatalogEdit, EditCatalogRequest
from alder.v1.log_pb2 import AppendRequest, AppendResponse
from alder_common.catalog.sharding import Sharding
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import CatalogClient, LogClient
from alder_common.rpc.caller import note_action

SAVEPOINTS_MAX: Final = 10_000
EDITS_MAX: Final = 1_000
"""Each edit previews all earlier ones again."""
_ON_LOOP_BYTES_MAX: Final = 256 << 10
_ACTIONS: Final[Mapping[str | None, str]] = {
    "drop": "Catalog.DropCollection",
    "rename": "Catalog.Rename",
    "define": "Catalog.Define",
    "undefine": "Catalog.Undefine",
    "accelerate": "Catalog.Accelerate",
    "add_columns": "Catalog.AddColumns",
}
"""What the audit log calls each kind of edit."""
_MOVES: Final = "drop", "rename"
_SERIALIZABLE: Final = query_pb2.ISOLATION_SERIALIZABLE
_OVERTAKEN: Final = frozenset(
    {Reason.IDENTITY_CHANGED, Reason.UNKNOWN_COLLECTION, Reason.ALREADY_EXISTS}
)
"""At a commit, these mean that someone has created, dropped or renamed a table meanwhile."""


@dataclass(frozen=True, slots=True)
class Services:
    """What transactions use. ``log`` and ``catalog`` check the caller's privileges.

    ``follower`` has the committed catalog.
    """

    queries: Queries
    follower: CatalogFollower
    log: LogClient
    catalog: CatalogClient
    settings: AggregatorSettings


class Committed(NamedTuple):
    """The collections that a commit has written to, each with its new position and records."""

    written: list[tuple[Collection, PositionVector, int]]
    revision: int
    warnings: list[str]


class _Savepoint(NamedTuple):
    name: str
    staged_bytes: int
    catalog: PendingCatalog
    new_tables: int
    is_read_only: bool


@dataclass(eq=False, repr=False)
class Transaction:
    """Call one method at a time. After an error, only a rollback may follow."""

    services: Services
    staging: Staging
    private_tables: PrivateTables
    catalog: PendingCatalog
    isolation: query_pb2.Isolation = query_pb2.ISOLATION_READ_COMMITTED
    is_read_only: bool = False
    is_implicit: bool = False
    """It has one statement, which was sent without BEGIN."""
    failure: AlderError | None = None
    """The error that has made it unusable."""
    begun_us: int = 0
    """The value of now() in its statements."""
    has_started: bool = False
    snapshot: LogSnapshot = field(default_factory=LogSnapshot)
    filled: dict[int, PositionVector] = field(default_factory=dict)
    """By id, how far its new tables have records in their own logs, which its queries must see."""
    _new_tables: list[int] = field(default_factory=list)
    _savepoints: list[_Savepoint] = field(default_factory=list)
    _conditions: list[AppendRequest] = field(default_factory=list)
    _rejections: Rejections = field(default_factory=Rejections)
    _records_sent: int = 0

    @property
    def has_one_cut(self) -> bool:
        """True if all statements read at :attr:`snapshot`."""
        return self.isolation != query_pb2.ISOLATION_READ_COMMITTED

    @property
    def holds_changes(self) -> bool:
        """True if it takes up disk space."""
        return bool(self.staging.size_bytes or self._new_tables or self.catalog.edits)

    def view(self, snapshot: Snapshot) -> Snapshot:
        """The catalog as this transaction sees it."""
        return self.catalog.apply_to(snapshot) if self.catalog else snapshot

    def check_writable(self) -> None:
        """Raises AlderError in a read-only transaction."""
        if self.is_read_only:
            raise transaction_error("read only", "a read-only transaction can't change anything")

    def check_staged(self) -> None:
        """Raises AlderError(CONFLICT) if staged records were made for what is no longer there."""
        snapshot = self.services.follower.snapshot
        for key, staged in self.staging.by_id.items():
            then = staged.collection
            now = snapshot.collection_of_id(key, then.log_topic)
            if now is None or (
                now is not then and Sharding.of(now).types != Sharding.of(then).types
            ):
                raise conflict(
                    f"{then.name} was dropped, replaced or rebuilt, or its key has another type, "
                    "since this transaction wrote to it; repeat the transaction"
                )

    async def stage(self, collection: Collection, message: AppendRequest, records: int) -> None:
        """Holds a message for the log until the commit. Raises AlderError(LIMIT, UNAVAILABLE)."""
        begin, data = self.staging.reserve(collection, message, records)
        if len(data) <= _ON_LOOP_BYTES_MAX:
            self.staging.write(begin, data)
        else:
            await asyncio.to_thread(self.staging.write, begin, data)

    def require_unchanged(self, collection: Collection, read: LogEnd) -> None:
        """Makes the commit fail if a collection has got any record since it was read."""
        self._conditions.append(_without_later_records(collection, read))

    async def edit(self, edit: CatalogEdit, timeout_s: float | None) -> None:
        """Adds a change of the catalog, if the controller would accept it now."""
        if len(self.catalog.edits) == EDITS_MAX:
            raise over_limit(f"a transaction may make at most {EDITS_MAX:,} changes of the catalog")
        note_action(_ACTIONS[edit.WhichOneof("change")], edited_name(edit).partition(PRIVATE)[0])
        edits = *self.catalog.edits, edit
        request = EditCatalogRequest(edits=edits, preview=True)
        preview = await self.services.catalog.edit_catalog(request, timeout_s)
        await self._await_revision(preview.revision, timeout_s)
        self.catalog = self.catalog.with_edits(edits, preview)

    async def create_private(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float
    ) -> Collection:
        """Creates a collection under a hidden name. It goes away unless it gets a name."""
        private = catalog_pb2.CreateCollectionRequest()
        private.CopyFrom(request)
        private.is_private = True
        response = await self.services.catalog.create_collection(private, timeout_s)
        collection = Collection.from_proto(response.collection)
        self.private_tables.add(collection.name)
        self._new_tables.append(collection.collection_id)
        await self._await_revision(response.revision, timeout_s)
        return collection

    def name_temporary(self, name: str, table: TemporaryTable | None) -> None:
        """Gives a name to a temporary table, or frees the name."""
        others = {key: known for key, known in self.catalog.temporary.items() if key != name}
        self.catalog = replace(self.catalog, temporary=others | ({name: table} if table else {}))

    async def fill(
        self, collection: Collection, messages: AsyncIterator[AppendRequest], timeout_s: float
    ) -> PositionVector:
        """Stores records in a new table's own log. Undoing them then means dropping the table."""
        try:
            response = await committing.send_commit(self.services.log, messages, timeout_s)
        except AlderError as error:
            # Nobody else sees the table, so the outcome does not matter.
            cause = error.__cause__ if "outcome" in error.metadata else None
            raise cause if isinstance(cause, AlderError) else error from None
        self._note_rejections(response)
        key, at = collection.collection_id, committing.committed_position(response, collection)
        self.filled[key] = self.filled.get(key, at).merged(at)
        self.services.queries.inserts.record(collection, at, adds_fields=True)
        self.snapshot.forget(key)
        return at

    async def fill_new_tables(self, timeout_s: float) -> None:
        """Moves staged records to the new tables that no savepoint can return to.

        Queries then read them from shards, so their size has no limit.
        """
        first = self._savepoints[-1].new_tables if self._savepoints else 0
        for key in self._new_tables[first:]:
            if staged := self.staging.by_id.pop(key, None):
                await self.fill(staged.collection, _messages_of(staged), timeout_s)

    def add_savepoint(self, name: str) -> None:
        """Marks the present state. An earlier savepoint of that name is hidden until a release."""
        if len(self._savepoints) == SAVEPOINTS_MAX:
            raise over_limit(f"a transaction may have {SAVEPOINTS_MAX:,} savepoints; release some")
        self._savepoints.append(
            _Savepoint(
                name,
                self.staging.size_bytes,
                self.catalog,
                len(self._new_tables),
                self.is_read_only,
            )
        )

    def release(self, name: str) -> None:
        """Removes a savepoint and the later ones."""
        del self._savepoints[self._find_savepoint(name) :]

    def roll_back_to(self, name: str) -> None:
        """Undoes what followed a savepoint, also a failure."""
        del self._savepoints[self._find_savepoint(name) + 1 :]
        _, staged_bytes, self.catalog, new_tables, self.is_read_only = self._savepoints[-1]
        self.staging.cut_off(staged_bytes)
        del self._new_tables[new_tables:]
        self.failure = None

    def abandon(self, failure: AlderError) -> None:
        """Frees the disk space, and makes everything but a full rollback fail."""
        self.failure = failure
        self._savepoints.clear()
        self._new_tables.clear()
        self.catalog = PendingCatalog()
        self.staging.close()

    async def commit(self, timeout_s: float) -> Committed:
        """Stores all changes, or none. Raises AlderError(CONFLICT) if the transaction has lost."""
        self._savepoints.clear()
        # A rebuild may end at any time, so the ids are looked up before the commit.
        seen = self.view(self.services.follower.snapshot).collections.values()
        for key in _dropped_ids(self.catalog, self.staging.by_id):
            del self.staging.by_id[key]
        try:
            self.check_staged()
            await self.fill_new_tables(timeout_s)
            revision, positions = await self._send(timeout_s)
        except AlderError as error:
            if self.is_implicit or error.reason not in {*_OVERTAKEN, Reason.CONFLICT}:
                raise
            cause = error.message.partition("; ")[0]  # Its advice is for a single statement.
            raise conflict(
                f"the transaction was rolled back, because {cause}; you can repeat it"
            ) from error
        positions |= self.filled
        records = {key: staged.records for key, staged in self.staging.by_id.items()}
        written = [
            (collection, positions[key], records.get(key, 0))
            for collection in seen
            if (key := collection.collection_id) in positions
            and (collection.topic or not collection.is_private)
            and positions[key].offsets
        ]
        warnings = []
        if count := self._rejections.count:
            reasons = "; ".join(self._rejections.explain("row"))
            warnings.append(f"{count:,} of {self._records_sent:,} rows go to quarantine: {reasons}")
        return Committed(written, revision, warnings)

    async def _send(self, timeout_s: float) -> tuple[int, dict[int, PositionVector]]:
        """Returns the revision with the edits, and by id the positions after the records."""
        staged, edits = list(self.staging.by_id.values()), self.catalog.edits
        if not staged and not edits:
            return 0, {}  # Its reads were at one moment, which is its place in the serial order.
        conditions = [*self._conditions, *self._read_conditions()]
        if not staged and not conditions:
            return await committing.send_edits(self.services.catalog, edits, timeout_s), {}

        async def messages() -> AsyncIterator[AppendRequest]:
            for condition in conditions:
                yield condition
            for collection in staged:
                async for message in _messages_of(collection):
                    # Serializable transactions are ordered by their commits, whatever they read.
                    message.commit.has_read |= self.isolation == _SERIALIZABLE
                    yield message
            if edits:
                last = AppendRequest(partition=-1)
                last.commit.edits.extend(edits)
                yield last

        response = await committing.send_commit(self.services.log, messages(), timeout_s)
        self._note_rejections(response)
        return response.revision, {
            one.collection.collection_id: committing.committed_position(response, one.collection)
            for one in staged
        }

    def _read_conditions(self) -> Iterator[AppendRequest]:
        """Writes that have read nothing count as later, unless this commit would undo them."""
        edits, is_serializable = self.catalog.edits, self.isolation == _SERIALIZABLE
        moved = {edit.collection_id for edit in edits if edit.WhichOneof("change") in _MOVES}
        for key, collection in self.snapshot.collections.items():
            staged = self.staging.by_id.get(key)
            replaces_keys = collection.keyed and staged and staged.has_inserts
            if key in moved or (is_serializable and replaces_keys):
                yield _without_later_records(collection, self.snapshot.ends[key])
            elif is_serializable:
                message = committing.addressed(AppendRequest(partition=-1), collection)
                message.commit.unchanged_since_us = self.snapshot.time_us
                yield message

    def _note_rejections(self, response: AppendResponse) -> None:
        self._rejections.add_response(self._records_sent, response)
        self._records_sent += response.records

    def _find_savepoint(self, name: str) -> int:
        for index in reversed(range(len(self._savepoints))):
            if self._savepoints[index].name == name:
                return index
        raise transaction_error("no savepoint", f'savepoint "{name[:80]}" does not exist')

    async def _await_revision(self, revision: int, timeout_s: float | None) -> None:
        wait_s = timeout_s or self.services.settings.timeout_s_default
        if not await self.services.follower.wait_until(
            lambda now: now.revision >= revision, wait_s
        ):
            raise AlderError(Reason.DEADLINE, "this server has not received the newest catalog")


TRANSACTION: Final[ContextVar[Transaction | None]] = ContextVar("transaction", default=None)
"""The transaction of the current statement."""


def _without_later_records(collection: Collection, read: LogEnd) -> AppendRequest:
    message = committing.addressed(AppendRequest(partition=-1), collection)
    message.commit.read_to.CopyFrom(read.positions.to_proto())
    message.commit.has_no_later_records = True
    return message


def _dropped_ids(catalog: PendingCatalog, staged: Mapping[int, StagedCollection]) -> list[int]:
    """The staged collections that the transaction itself has dropped, which need no records."""
    dropped = {edit.collection_id for edit in catalog.edits if edit.HasField("drop")}
    published = {edit.rename.name for edit in catalog.edits}
    kept = published | {table.hidden_name for table in catalog.after_commit().temporary.values()}
    return [
        key
        for key, one in staged.items()
        if key in dropped or (one.collection.is_private and one.collection.log_topic not in kept)
    ]


async def _messages_of(staged: StagedCollection) -> AsyncIterator[AppendRequest]:
    read = committing.on_thread if staged.size_bytes > IN_MEMORY_BYTES else committing.from_memory
    async for message in read(staged.messages()):
        yield committing.addressed(message, staged.collection)
