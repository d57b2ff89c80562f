"""Connections: run queries, append documents and manage collections.

Servers keep no session state. So several threads may share a connection, and a connection keeps
working after a server restart or a failover to another address.
"""

import os
import secrets
import threading
from collections.abc import Iterable, Sequence
from typing import Final

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import LOG_SOURCE, Collection, CollectionSettings, Snapshot
from alder.catalog.positions import PositionVector
from alder.client import errors
from alder.client.access import Access
from alder.client.appends import Appends
from alder.client.calls import checked_count
from alder.client.channel import Channel, resolve_target
from alder.client.cluster.calls import Cluster
from alder.client.conversion.tables import Table
from alder.client.credentials import Given
from alder.client.cursor import Cursor, request_of
from alder.client.documents import Document, Target
from alder.client.model import (
    ClusterStatus,
    CollectionDescription,
    QuarantinedRecord,
    RecordPosition,
    Redriven,
    RunningQuery,
)
from alder.client.parameters import Parameters
from alder.client.producers import Producer
from alder.client.quarantine import QuarantineCalls
from alder.client.results import ResultStream
from alder.client.settings import Change, Settings
from alder.client.subscriptions import Subscription
from alder.client.token import Token
from alder.contract.subscriptions import subscription_of
from alder.errors import AlderError, Reason
from alder.runtime.traces import client_span
from alder.v1 import catalog_pb2, log_pb2, query_pb2

# Programs may also import the result types of the inherited methods from this module.
__all__ = ["Connection", "QuarantinedRecord", "RecordPosition", "Redriven", "connect"]

QUERY_TIMEOUT_S: Final = 300.0
CATALOG_TIMEOUT_S: Final = 30.0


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


class Connection(QuarantineCalls):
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
        request.query_id = request.query_id or secrets.token_hex(16)
        with client_span(request):
            return ResultStream(self._open_channel().stream("Query.execute", request, deadline_s))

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

        If the connection breaks or the log is unavailable, the append is retried until
        ``timeout_s`` expires, or for 30 seconds without a timeout. Retries store no duplicates. If
        this method raises an error, some documents may have been appended.

        If several threads append to this connection at the same time, small appends are sent
        together.
        """
        channel = self._open_channel()
        if self._appends.pid != os.getpid():
            # A forked child needs new producers, or the log would skip its documents as duplicates.
            self._appends = Appends(channel)
        return self._appends.append(Target(collection, partition), docs, timeout_s)

    def producer(self, collection: str, name: str | None = None) -> Producer:
        """Returns a producer, which appends documents with sequence numbers.

        The log skips a document if it has already stored the same sequence number from a producer
        of this name. So a program can resume after a restart without storing duplicates. ``name``
        has up to 128 characters; None generates a random name.
        """
        return Producer(self._open_channel(), collection, name)

    def log_end(self, collection: str, timeout_s: float = CATALOG_TIMEOUT_S) -> Token:
        """Returns a position token that covers everything appended to a collection so far.

        Pass the token to a query as ``min_positions`` to make the query see all these documents.
        """
        request = log_pb2.OffsetsRequest(topic=collection)
        response = self._open_channel().unary("Log.offsets", request, timeout_s)
        ends = {(LOG_SOURCE, one.partition): one.end_offset for one in response.partitions}
        return Token({collection: PositionVector(ends)})

    def create_collection(
        self,
        name: str,
        *,
        key_path: str = "",
        time_path: str = "",
        shard_by_path: str = "",
        shards: int | None = None,
        replicas: int | None = None,
        source_urls: Sequence[str] = (),
        log_partitions: int | None = None,
        settings: CollectionSettings | None = None,
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Creates a collection.

        A path is the name of a field; names of nested fields are joined by dots.

        ``key_path`` is the path of the primary key: a new document replaces the earlier one with
        the same key. ``time_path`` is the path of the event time. Documents with the same value at
        ``shard_by_path`` are stored in the same shard. ``source_urls`` lists files (``file://``,
        with wildcards) or Kafka topics (``kafka://host:port/topic``) to read documents from.

        ``shards``, ``replicas`` and ``log_partitions`` are the numbers of shards, of replicas per
        shard and of partitions of the log; None selects the server's default. ``settings`` controls
        how documents are stored.
        """
        request = catalog_pb2.CreateCollectionRequest(
            name=name,
            key_path=key_path,
            time_path=time_path,
            shard_by_path=shard_by_path,
            shards=checked_count("shards", shards),
            replicas=checked_count("replicas", replicas),
            source_urls=source_urls,
            log_partitions=checked_count("log_partitions", log_partitions),
            settings=None if settings is None else settings.to_proto(),
        )
        response = self._open_channel().unary("Catalog.create_collection", request, timeout_s)
        if request.replicas > 1 and not response.collection.replicas:
            raise errors.NotSupportedError(
                Reason.UNSUPPORTED,
                f"{name} was created with only one replica, because the server is too old for "
                "replication; upgrade the server",
            )
        return Collection.from_proto(response.collection)

    def rebuild(
        self,
        name: str,
        step: catalog_pb2.RebuildStep,
        *,
        transform_sql: str | None = None,
        retain_us: int | None = None,
        history_us: int | None = None,
        indexes: Sequence[IndexSetting] = (),
        remove_sources: Sequence[str] = (),
        from_earliest: bool = False,
        collection_id: int = 0,
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Runs one step of a rebuild, which fills a new copy of a collection from the log.

        Queries use the old copy until the rebuild is finished. ``step`` selects the action: begin,
        finish (the new copy replaces the old copy) or abort (the new copy is deleted).

        When beginning, ``transform_sql``, ``retain_us`` and ``history_us`` set these settings of
        the new copy: None keeps a setting, and "" or 0 removes it. ``indexes`` replace the index
        settings of their paths. The new copy lacks the sources in ``remove_sources`` and their
        rows. With ``from_earliest``, it also lacks the oldest records of the log and of topics if
        those have removed them. When finishing, ``collection_id`` must be the id of the new copy.

        The first step returns the new copy. The other two steps return the copy that queries now
        use.
        """
        request = catalog_pb2.RebuildRequest(
            name=name,
            step=step,
            transform_sql=transform_sql,
            retain_us=retain_us,
            history_us=history_us,
            indexes=[catalog_pb2.IndexSetting(path=one.path, kind=one.kind) for one in indexes],
            remove_sources=remove_sources,
            from_earliest=from_earliest,
            collection_id=collection_id,
        )
        response = self._open_channel().unary("Catalog.rebuild", request, timeout_s)
        made = Collection.from_proto(response.collection)
        if step == catalog_pb2.REBUILD_STEP_BEGIN and not (
            retain_us in (None, made.settings.retain_us)
            and history_us in (None, made.settings.history_us)
            and set(indexes) <= set(made.settings.indexes)
            and not made.with_found(remove_sources)
        ):
            raise errors.NotSupportedError(
                Reason.UNSUPPORTED,
                f"the server is too old for this change, and is rebuilding {name} without it; run "
                f"`alder rebuild {name} --abort`, and upgrade the server",
            )
        return made

    def change_sources(
        self,
        collection: str,
        sources: Iterable[str] = (),
        *,
        paused: bool | None = None,
        seeks: Iterable[catalog_pb2.PartitionSeek] = (),
        epoch: int = 0,
        add_urls: Iterable[str] = (),
        keep_slots: bool = False,
        remove_sources: Sequence[str] = (),
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Adds, removes, pauses, resumes or seeks sources, and returns the collection.

        ``sources`` holds the names of the sources to change; an empty list means all sources.
        ``paused`` is True to pause, False to resume, or None to do neither. ``add_urls`` lists new
        sources to read. ``remove_sources`` names sources in which no file or partition was found
        yet; :meth:`rebuild` removes the others. With ``keep_slots``, a PostgreSQL source is removed
        without dropping its replication slot.

        ``seeks`` moves the read positions of a single paused source. A seek also needs the argument
        ``epoch``. Pass the collection's epoch from the time when the shards reported their current
        positions.
        """
        request = catalog_pb2.ChangeSourcesRequest(
            collection=collection,
            sources=sources,
            paused=paused,
            seeks=seeks,
            epoch=epoch,
            add_urls=add_urls,
            keep_slots=keep_slots,
            remove_sources=remove_sources,
        )
        response = self._open_channel().unary("Catalog.change_sources", request, timeout_s)
        changed = Collection.from_proto(response.collection)
        if changed.with_found(remove_sources):
            raise errors.NotSupportedError(
                Reason.UNSUPPORTED, "the server is too old to remove sources; upgrade it"
            )
        return changed

    def drop_collection(self, name: str, timeout_s: float = CATALOG_TIMEOUT_S) -> None:
        """Drops a collection with all its documents."""
        request = catalog_pb2.DropCollectionRequest(name=name)
        self._open_channel().unary("Catalog.drop_collection", request, timeout_s)

    def collections(self, timeout_s: float = CATALOG_TIMEOUT_S) -> list[Collection]:
        """Returns all collections, sorted by name."""
        request = catalog_pb2.WatchRequest()
        snapshots = self._open_channel().stream("Catalog.watch", request, timeout_s)
        try:
            snapshot = Snapshot.from_proto(next(snapshots))
        except StopIteration as error:
            raise errors.OperationalError(
                Reason.UNAVAILABLE, "the server stopped before it sent its catalog; retry"
            ) from error
        finally:
            snapshots.close()
        return sorted(snapshot.collections.values(), key=lambda collection: collection.name)

    def describe(self, name: str, timeout_s: float | None = None) -> CollectionDescription:
        """Returns a collection and its columns, with their SQL types."""
        request = query_pb2.DescribeCollectionRequest(name=name)
        response = self._unary("Query.describe_collection", request, timeout_s)
        return CollectionDescription.from_proto(response)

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
        """Does nothing: appended documents are on disk as soon as ``append`` returns."""
        self._open_channel()

    def rollback(self) -> None:
        """Raises NotSupportedError: appended documents can't be rolled back."""
        raise errors.NotSupportedError(
            Reason.UNSUPPORTED, "there is nothing to roll back: every append commits immediately"
        )

    def close(self) -> None:
        """Cancels running calls and closes the connection permanently."""
        if self._channel is not None:
            self._channel.close()
        self._channel = None

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
