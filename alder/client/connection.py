"""Connections: run queries, append documents and manage collections.

Servers keep state only for a transaction, which belongs to the thread or task that began it. So
several threads may share a connection, and a connection keeps working after a server restart or a
failover to another address.
"""

import os
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Final

from alder import dbapi_errors as errors
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.client.access import Access
from alder.client.appends import Appends
from alder.client.channel import Channel, outside_transaction, resolve_target
from alder.client.cluster.calls import Cluster
from alder.client.cluster.status import ClusterStatus
from alder.client.collection_calls import CATALOG_TIMEOUT_S, CollectionCalls
from alder.client.credentials import Given
from alder.client.cursor import Cursor, request_of
from alder.client.model import (
    RunningQuery,
)
from alder.client.parts import Part, plan_parts
from alder.client.producers import Producer
from alder.client.quarantine import QuarantineCalls
from alder.client.results import ResultStream
from alder.client.settings import Change, Settings
from alder.client.subscriptions import Subscription
from alder.client.token import Token, merged
from alder.client.transactions import Transaction
from alder.client.write_buffer import BUFFER_BYTES, TIMEOUT_S, WriteBuffer, close_buffers
from alder.client.writer import Writer
from alder.conversion.documents import Document, Target
from alder.conversion.parameters import Parameters
from alder.conversion.tables import Table
from alder.errors import AlderError, Reason
from alder.rpc.subscriptions import subscription_of
from alder.rpc.traces import client_span
from alder.v1 import catalog_pb2, log_pb2, query_pb2

QUERY_TIMEOUT_S: Final = 300.0


def connect(
    target: str | None = None,
    *,
    timeout_s: float = QUERY_TIMEOUT_S,
    token: str | None = None,
    tls_ca: Given = None,
    tls_cert: Given = None,
    tls_key: Given = None,
) -> "Connection":
    """Returns a connection to ``host:port`` or ``alder://host:port``.

    To use several aggregators of one cluster, list their addresses: ``a:7700,b:7700``. Calls then
    go to an aggregator that is reachable.

    Without a target, the address is taken from the environment variable ALDER_SERVER, and defaults
    to 127.0.0.1:7700. Nothing is sent to the server before the first call. ``timeout_s`` is the
    default time limit of queries.

    ``token`` is the access token. Setting ``tls_ca`` enables TLS. Its value is the path of the CA
    certificate that verifies the server, or ``"system"`` to trust the public CAs. ``tls_cert`` and
    ``tls_key`` are the files of a client certificate and its key. Missing arguments are read from
    ALDER_TOKEN, ALDER_TLS_CA and so on, or else from the credentials file.

    Raises ProgrammingError for a malformed target, or credentials that can't be used.
    """
    address = resolve_target(target)
    channel = Channel(address, token=token, tls_ca=tls_ca, tls_cert=tls_cert, tls_key=tls_key)
    return Connection(channel, timeout_s)


class Connection(CollectionCalls, QuarantineCalls):
    """A DB-API 2.0 connection that can also append documents and manage collections.

    Every method that fails raises a subclass of Error.
    """

    Warning = errors.Warning
    Error = errors.Error
    InterfaceError = errors.InterfaceError
    DatabaseError = errors.DatabaseError
    DataError = errors.DataError
    OperationalError = errors.OperationalError
    IntegrityError = errors.IntegrityError
    InternalError = errors.InternalError
    ProgrammingError = errors.ProgrammingError
    NotSupportedError = errors.NotSupportedError

    def __init__(self, channel: Channel, timeout_s: float = QUERY_TIMEOUT_S) -> None:
        super().__init__(channel, timeout_s)
        self._appends = Appends(channel)
        self._settings = Settings()
        self._settings_lock = threading.Lock()
        self.open_transaction: ContextVar[Transaction | None] = ContextVar("open", default=None)
        """The transaction of the current thread or task."""
        current = self.open_transaction.get  # Not a method of self, which would make a cycle.
        channel.is_in_transaction = lambda: current() is not None

    @property
    def settings(self) -> Settings:
        """The settings for this connection's queries. The statements SET and RESET change them.

        An argument passed to :meth:`execute` overrides the setting of the same name for that query.
        """
        return self._settings

    @property
    def cluster(self) -> Cluster:
        """The methods that show replica placement, and that move, split and merge shards."""
        return Cluster(self._open_channel)

    @property
    def access(self) -> Access:
        """Manages access tokens, roles and users."""
        return Access(self._open_channel)

    def change(self, changes: Iterable[Change]) -> None:
        """Changes the settings. Cursors call this method for SET and RESET."""
        self._open_channel()
        with self._settings_lock:
            for change in changes:
                self._settings = change(self._settings)

    def cursor(self) -> Cursor:
        """Returns a new cursor on this connection."""
        self._open_channel()
        return Cursor(self)

    def execute(
        self,
        sql: str,
        params: Parameters = None,
        *,
        min_positions: Token | Iterable[Token] | None = None,
        as_of: Token | str | None = None,
        timeout_s: float | None = None,
        consistency: str | None = None,
        plan_class: str | None = None,
        policy: str | None = None,
        min_lsn: str | None = None,
    ) -> Cursor:
        """Runs one statement in a new cursor; see :meth:`Cursor.execute`."""
        return self.cursor().execute(
            sql,
            params,
            min_positions=min_positions,
            as_of=as_of,
            timeout_s=timeout_s,
            consistency=consistency,
            plan_class=plan_class,
            policy=policy,
            min_lsn=min_lsn,
        )

    def run(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> ResultStream:
        """Starts a query. Cursors call this method; programs use :meth:`execute`."""
        deadline_s = self._timeout_s if timeout_s is None else timeout_s
        request.query_id = request.query_id or os.urandom(16).hex()
        request.plain_rows = True
        with client_span(request):
            if transaction := self.open_transaction.get():
                return ResultStream(transaction.execute(request, deadline_s))
            return ResultStream(self._open_channel().query(request, deadline_s))

    @contextmanager
    def transaction(
        self, isolation: str = "read committed", *, read_only: bool = False
    ) -> Iterator[Transaction]:
        """Makes the statements and appends of a ``with`` block one transaction.

        It commits at the end of the block, and an exception undoes it. It includes only the calls
        of this thread, and no writer or producer. ``isolation`` may also be ``"repeatable read"``
        or ``"serializable"``. A nested block is a savepoint, and keeps the outer block's arguments.

        A conflict raises OperationalError with the reason CONFLICT; repeat the block then.
        """
        transaction, end = self.enter_transaction(isolation, read_only)
        has_failed = True
        token = self.open_transaction.set(transaction)
        try:
            yield transaction
            has_failed = False
        finally:
            self.open_transaction.reset(token)
            end(has_failed)

    def enter_transaction(
        self, isolation: str, read_only: bool
    ) -> tuple[Transaction, Callable[[bool], None]]:
        """Begins a block, and returns how to end it. Programs use :meth:`transaction`."""
        if outer := self.open_transaction.get():
            return outer, partial(outer.end_savepoint, outer.add_savepoint())
        transaction = Transaction(self._open_channel(), isolation, read_only)
        return transaction, transaction.end

    def parts(
        self,
        sql: str,
        params: Parameters = None,
        *,
        count: int | None = None,
        cut: str | None = None,
        min_positions: Token | Iterable[Token] | None = None,
        as_of: Token | str | None = None,
        min_lsn: str | None = None,
        timeout_s: float | None = None,
    ) -> list[Part]:
        """Divides the result of a SELECT into disjoint parts, which :meth:`read_part` reads.

        All parts read one cut, and a part has the same rows whenever and wherever it is read.
        ``count`` is the largest number of parts; by default each has about 500,000 rows before any
        WHERE. A statement that groups, sorts or limits its rows has only one part. ``cut`` is a
        result of :meth:`cut`. The other arguments are those of :meth:`execute`.
        """
        if count is not None and not 0 < count < 1 << 31:
            raise errors.invalid_argument(f"the number of parts must be positive, not {count}")
        request = request_of(self._settings, params, as_of=as_of, min_lsn=min_lsn)
        request.min_positions.extend(merged(min_positions).to_proto())
        request.parts.CopyFrom(query_pb2.PartsRequest(sql=sql, cut=cut, count=count))
        limit_s = self._settings.timeout_s if timeout_s is None else timeout_s
        return plan_parts(self.run, request, limit_s)

    def cut(
        self,
        *tables: str,
        min_positions: Token | Iterable[Token] | None = None,
        as_of: Token | str | None = None,
        min_lsn: str | None = None,
    ) -> str:
        """Takes one cut of these collections and views, for several calls of :meth:`parts`."""
        if not tables:
            raise errors.invalid_argument("a cut needs the name of at least one collection or view")
        sql = " UNION ALL ".join(f"SELECT 1 FROM {quote(name)}" for name in tables)
        parts = self.parts(sql, count=1, min_positions=min_positions, as_of=as_of, min_lsn=min_lsn)
        return parts[0].cut

    def read_part(self, part: Part, timeout_s: float | None = None) -> Cursor:
        """Reads one of :meth:`parts` in a new cursor; see :meth:`Cursor.read_part`."""
        return self.cursor().read_part(part, timeout_s)

    def subscribe(
        self,
        sql: str,
        params: Parameters = None,
        *,
        position: Token | str | None = None,
        snapshot: bool = True,
    ) -> Subscription:
        """Follows a SELECT. Returns an iterator over its result, and then over its changes.

        ``position``: continue after the batch or query result that had this position. If
        ``snapshot`` is false, only changes are sent. After a lost connection or a restart, the
        subscription resumes by itself, unless the outage exceeds the connection's timeout.
        """
        try:
            request = subscription_of(request_of(self._settings, params))
        except AlderError as error:
            raise errors.as_client_error(error) from None
        request.sql, request.position = sql, str(position or "")
        request.without_snapshot = not snapshot
        return Subscription(self._open_channel, request, self._timeout_s)

    def append(
        self,
        collection: str,
        docs: Iterable[Document] | Table,
        partition: int | None = None,
        timeout_s: float | None = None,
    ) -> Token:
        """Appends documents to a collection and returns once they are on the server's disk.

        A document is a dict, a dataclass instance, or JSON text as str or bytes; JSON text is sent
        unchanged. A document longer than 16 MiB goes to quarantine. ``docs`` may be a generator.
        Documents are sent as the generator yields them, so memory use stays low for any number of
        documents.

        ``docs`` may also be a data frame of pandas or Polars, an Arrow table, or anything else with
        ``__arrow_c_stream__``, such as a cursor. Each row becomes a document. The index of a pandas
        frame is not stored, and NaN and missing times become null.

        Documents with the same ``partition`` keep their order. If ``partition`` is None, the server
        chooses the partitions. To make a query see all these documents, pass the returned position
        token to the query as ``min_positions``.

        A document that can't be indexed, such as one without its key, raises no error. The token's
        ``quarantined`` and ``rejections`` say which ones go to quarantine, and a warning is logged.

        If the connection breaks or the log is unavailable, the append is retried until
        ``timeout_s`` expires, or for 30 seconds without a timeout. Retries store no duplicates. If
        this method raises an error, some documents may have been appended.

        If several threads append to this connection at the same time, small appends are sent
        together.

        In a :meth:`transaction`, the documents are stored by its commit. They all go to one
        partition, and the token is empty.
        """
        if (transaction := self.open_transaction.get()) is None:
            return self._append_now(collection, docs, partition, timeout_s)
        if partition is not None:
            raise outside_transaction("an append to a given partition")
        transaction.append(collection, docs)
        return Token()

    def _append_now(
        self,
        collection: str,
        docs: Iterable[Document] | Table,
        partition: int | None = None,
        timeout_s: float | None = None,
    ) -> Token:
        channel = self._open_channel()
        if self._appends.pid != os.getpid():
            # A forked child needs new producers, or the log would skip its documents as duplicates.
            self._appends = Appends(channel)
        return self._appends.append(Target(collection, partition), docs, timeout_s)

    def writer(
        self,
        collection: str,
        partition: int | None = None,
        *,
        buffer_bytes: int = BUFFER_BYTES,
        timeout_s: float = TIMEOUT_S,
    ) -> Writer:
        """Returns a writer, which buffers single documents and appends them in the background.

        All its documents go to one partition, in order. If ``partition`` is None, the server
        chooses it. ``buffer_bytes`` limits the memory for unacknowledged documents. ``timeout_s``
        limits how long a send is retried, and how long ``write`` waits while the buffer is full.
        """
        self._check_no_transaction("a writer")
        target = Target(collection, partition)
        return Writer(WriteBuffer(self._append_now, target, buffer_bytes, timeout_s))

    def producer(self, collection: str, name: str | None = None) -> Producer:
        """Returns a producer, which appends documents with sequence numbers.

        The log skips a document if it has already stored the same sequence number from a producer
        of this name. So a program can resume after a restart without storing duplicates. ``name``
        has up to 128 characters; None generates a random name.
        """
        self._check_no_transaction("a producer")
        return Producer(self._open_channel(), collection, name)

    def log_end(self, collection: str, timeout_s: float = CATALOG_TIMEOUT_S) -> Token:
        """Returns a position token that covers everything appended to a collection so far.

        Pass the token to a query as ``min_positions`` to make the query see all these documents.
        """
        request = log_pb2.OffsetsRequest(topic=collection)
        response = self._open_channel().unary("Log.offsets", request, timeout_s)
        ends = {(LOG_SOURCE, one.partition): one.end_offset for one in response.partitions}
        return Token({collection: PositionVector(ends)})

    def add_conventions(self, request: catalog_pb2.AddConventionsRequest) -> None:
        """Stores how ``alder ingest`` has read a file, for the collection's later files."""
        self._unary("Catalog.add_conventions", request, CATALOG_TIMEOUT_S)

    def status(self, timeout_s: float | None = None) -> ClusterStatus:
        """Returns the state of the cluster: nodes, shards, row counts and lag."""
        response = self._unary("Query.status", query_pb2.StatusRequest(), timeout_s)
        return ClusterStatus.from_proto(response)

    def queries(self, timeout_s: float | None = None, *, query_id: str = "") -> list[RunningQuery]:
        """Lists the running and queued queries of the server, the oldest first.

        If ``query_id`` is given, only that query is listed, and its ``lag_s`` is filled in.
        """
        request = query_pb2.ListQueriesRequest(query_id=query_id)
        response = self._unary("Query.list_queries", request, timeout_s)
        return [RunningQuery.from_proto(query) for query in response.queries]

    def cancel(self, query_id: str, timeout_s: float | None = None) -> None:
        """Cancels a query on the server, no matter which client started it.

        The query fails with the reason CANCELLED. Raises ProgrammingError if the server has no
        query with this id.
        """
        request = query_pb2.CancelQueryRequest(query_id=query_id)
        self._unary("Query.cancel_query", request, timeout_s)

    def commit(self) -> None:
        """Does nothing: outside :meth:`transaction`, each call commits by itself."""
        self._check_no_transaction("commit()")

    def rollback(self) -> None:
        """Raises NotSupportedError. To undo a :meth:`transaction`, raise an exception in it."""
        raise errors.NotSupportedError(
            Reason.UNSUPPORTED,
            "rollback() undoes nothing; use `with connection.transaction():`, and raise an "
            "exception in the block",
        )

    def _check_no_transaction(self, what: str) -> None:
        if self._open_channel().is_in_transaction():
            raise outside_transaction(what)

    def close(self) -> None:
        """Flushes and closes the writers, cancels running calls, and closes the connection.

        If a writer has failed and has not raised its error yet, this method raises it.
        """
        try:
            close_buffers(self._append_now)
        finally:
            channel, self._channel = self._channel, None
            if channel is not None:
                channel.close()

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
