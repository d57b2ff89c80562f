"""The methods of a connection that create, change, list and drop collections."""

from collections.abc import Iterable, Sequence
from typing import Final

from alder import dbapi_errors as errors
from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import Collection, CollectionSettings, Snapshot
from alder.client.calls import Calls, checked_count
from alder.client.model import (
    CollectionDescription,
)
from alder.errors import Reason
from alder.v1 import catalog_pb2, query_pb2

CATALOG_TIMEOUT_S: Final = 30.0
MIRROR_TIMEOUT_S: Final = 300.0


class CollectionCalls(Calls):
    """The collection methods of :class:`alder.client.Connection`."""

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
        colocate_with: str = "",
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Creates a collection.

        A path is the name of a field; names of nested fields are joined by dots.

        ``key_path`` is the path of the primary key: a new document replaces the earlier one with
        the same key. ``time_path`` is the path of the event time, or ``"auto"`` to find the time in
        each document; ``settings.time_zone`` is the zone of times that have none. Documents with
        the same value at ``shard_by_path`` are stored in the same shard. ``source_urls`` lists
        files (``file://``, with wildcards) or Kafka topics (``kafka://host:port/topic``) to read
        documents from.

        ``shards``, ``replicas`` and ``log_partitions`` are the numbers of shards, of replicas per
        shard and of partitions of the log; None selects the server's default. ``settings`` controls
        how documents are stored. ``colocate_with`` names a collection whose shards and leaves the
        new one shares from now on, so that a join on their shard keys moves no rows.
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
            colocate_with=colocate_with,
        )
        response = self._open_channel().unary("Catalog.create_collection", request, timeout_s)
        return Collection.from_proto(response.collection)

    def rebuild(
        self,
        name: str,
        step: catalog_pb2.RebuildStep,
        *,
        transform_sql: str | None = None,
        retain_us: int | None = None,
        history_us: int | None = None,
        time_path: str | None = None,
        time_zone: str | None = None,
        indexes: Sequence[IndexSetting] = (),
        remove_sources: Sequence[str] = (),
        from_earliest: bool = False,
        shard_by_path: str | None = None,
        shards: int | None = None,
        colocate_with: str | None = None,
        collection_id: int = 0,
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Runs one step of a rebuild, which fills a new copy of a collection from the log.

        Queries use the old copy until the rebuild is finished. ``step`` selects the action: begin,
        finish (the new copy replaces the old copy) or abort (the new copy is deleted).

        When beginning, ``transform_sql``, ``retain_us``, ``history_us``, ``time_path``,
        ``time_zone``, ``shard_by_path``, ``shards`` and ``colocate_with`` set these settings of the
        new copy: None keeps a setting, and "" or 0 removes it. ``indexes`` replace the index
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
            time_path=time_path,
            time_zone=time_zone,
            indexes=[catalog_pb2.IndexSetting(path=one.path, kind=one.kind) for one in indexes],
            remove_sources=remove_sources,
            from_earliest=from_earliest,
            shard_by_path=shard_by_path,
            shards=checked_count("shards", shards),
            colocate_with=colocate_with,
            collection_id=collection_id,
        )
        response = self._open_channel().unary("Catalog.rebuild", request, timeout_s)
        return Collection.from_proto(response.collection)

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
        copy_again: bool = False,
        log_partitions: int | None = None,
        removed: str = "",
        timeout_s: float = CATALOG_TIMEOUT_S,
    ) -> Collection:
        """Adds, removes, pauses, resumes or seeks sources, and returns the collection.

        ``sources`` holds the names of the sources to change; an empty list means all sources.
        ``paused`` is True to pause, False to resume, or None to do neither. ``add_urls`` lists new
        sources to read. ``remove_sources`` names sources in which no file or partition was found
        yet; :meth:`rebuild` removes the others. With ``keep_slots``, a PostgreSQL source is removed
        without dropping its replication slot. With ``copy_again``, its table gets a new snapshot.
        ``log_partitions`` gives the collection's log that many partitions, if it has fewer.
        ``removed`` is ``"keep"`` or ``"delete"``, for the rows that leave the files of a source.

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
            copy_again=copy_again,
            removed=removed,
            log_partitions=checked_count("log_partitions", log_partitions),
            remove_sources=remove_sources,
        )
        response = self._open_channel().unary("Catalog.change_sources", request, timeout_s)
        return Collection.from_proto(response.collection)

    def mirror(
        self,
        url: str,
        *,
        schemas: Sequence[str] = (),
        tables: Sequence[str] = (),
        excluded: Sequence[str] = (),
        prefix: str = "",
        shards: int | None = None,
        replicas: int | None = None,
        history_us: int = 0,
        timeout_s: float = MIRROR_TIMEOUT_S,
    ) -> list[catalog_pb2.MirroredTable]:
        """Follows tables of the database ``postgres://user@host/database`` through one slot.

        Without ``schemas`` and ``tables``, all tables are selected. ``excluded`` has columns to
        leave out, as ``table.column``. Each table that is not followed yet gets a collection, whose
        name starts with ``prefix``. Returns each table's ``name``, ``collection`` and ``problem``.
        """
        request = catalog_pb2.MirrorRequest(
            tables=catalog_pb2.TableSelection(
                url=url, schemas=schemas, tables=tables, excluded=excluded
            ),
            prefix=prefix,
            shards=checked_count("shards", shards),
            replicas=checked_count("replicas", replicas),
            history_us=history_us,
        )
        return list(self._open_channel().unary("Catalog.mirror", request, timeout_s).tables)

    def drop_collection(self, name: str, timeout_s: float = CATALOG_TIMEOUT_S) -> None:
        """Drops a collection with all its documents."""
        request = catalog_pb2.DropCollectionRequest(name=name)
        self._open_channel().unary("Catalog.drop_collection", request, timeout_s)

    def collections(self, timeout_s: float = CATALOG_TIMEOUT_S) -> list[Collection]:
        """Returns all collections, sorted by name."""
        request = catalog_pb2.WatchRequest()
        snapshots = self._open_channel().stream("Catalog.watch", request, timeout_s)
        try:
            snapshot = Snapshot.from_proto(next(snapshots)).without_private()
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
