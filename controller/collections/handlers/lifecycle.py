"""Creates and drops collections.

These requests change both the catalog and the topics of the log. The two changes are ordered so
that a crash between them leaves a consistent state.
"""

from collections.abc import Sequence

from alder.catalog.model import CollectionSettings, Snapshot
from alder.catalog.postgres_url import TableUrl
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.v1 import catalog_pb2, log_pb2
from alder_common.rpc.caller import IDENTITY
from controller.collections import connectors, definitions, mirrors, requests, totals
from controller.collections.creation import all_created, counted_names, created, private_request
from controller.collections.edits import drop_changes
from controller.collections.handlers.editing import EditHandlers
from controller.collections.transformations import checked_ordinal_bits


class LifecycleHandlers(EditHandlers):
    """The requests that begin or end a collection, together with its topic."""

    async def create_collection(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.CreateCollectionResponse:
        """Creates a collection and its log topic, and assigns the shards to leaves.

        Waits if no leaf is live. A private collection gets a hidden name and a lease.

        If the topic exists but the collection does not, an earlier attempt failed halfway. The
        existing topic is then reused, because records may have been appended to it.

        Raises AlderError(INVALID_ARGUMENT, LIMIT, ALREADY_EXISTS, UNAVAILABLE), and the errors of
        :class:`alder_common.sql.transformation.Transformation`.
        """
        self._catalog.check_open()
        connectors.complete_request(request)
        requests.check_create(request, self._settings)
        if request.is_private:
            request = private_request(self.snapshot, request)
        elif request.name in self.snapshot.collections:
            raise requests.already_exists(request.name)
        definitions.check_unused(self.snapshot, request.name)
        bits = await checked_ordinal_bits(request.settings.transform_sql)
        request.settings.ordinal_bits = bits
        requests.check_transformed(CollectionSettings.from_proto(request.settings))
        await self._wait_for_leaf(timeout_s)
        if request.colocate_with:  # Otherwise a refusal would leave a topic behind.
            no_topic = log_pb2.CreateTopicResponse(partitions=1)
            created(self._catalog.state, request, no_topic, self._settings)
        made = await self._catalog.uninterrupted(self._create([request], timeout_s))
        return catalog_pb2.CreateCollectionResponse(
            collection=made.collections[request.name].to_proto(), revision=made.revision
        )

    async def mirror(
        self, request: catalog_pb2.MirrorRequest, timeout_s: float | None = None
    ) -> catalog_pb2.MirrorResponse:
        """Creates the collections for tables in one change, so that they get one snapshot.

        Raises the errors of :meth:`create_collection` and of the database.
        """
        self._catalog.check_open()
        database = TableUrl.parse_database(request.tables.url)
        if self._reach is None:
            raise unsupported("this controller can't reach sources")
        for name, source, _ in mirrors.followed_tables(self.snapshot, database):
            asked = log_pb2.ProducerRequest(topic=name, producer=source, connector=True)
            progress = await self._log.producer(asked, timeout_s)
            request.tables.states[name] = progress.connector_state
        listed = await self._reach.tables(request.tables, timeout_s)
        await self._wait_for_leaf(timeout_s)
        async with self._releasing:
            tables, creations = mirrors.planned(self.snapshot, request, listed.tables)
            for creation in creations:
                connectors.complete_request(creation)
                requests.check_create(creation, self._settings)
            await self._catalog.uninterrupted(self._create(creations, timeout_s))
        return catalog_pb2.MirrorResponse(tables=tables)

    async def drop_collection(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DropCollectionResponse:
        """Drops a collection and its log topic. The leaves then delete its shards.

        The topic is deleted first. In the opposite order, a crash could leave the topic behind, and
        a later collection with the same name would inherit its records.

        Raises AlderError(UNKNOWN_COLLECTION, CONFLICT, UNAVAILABLE).
        """
        self._catalog.check_open()
        changes = drop_changes(self._catalog.state, request)  # A refusal must not drop a slot.
        if totals.are_affected(self.snapshot, request.name, changes):
            revision = await self._edit(catalog_pb2.CatalogEdit(drop=request))
            return catalog_pb2.DropCollectionResponse(revision=revision)
        collection = self._collection(self._catalog.state, request.name)
        async with self._released(collection, [one.name for one in collection.sources]):
            revision = await self._catalog.uninterrupted(self._drop(request, timeout_s))
        return catalog_pb2.DropCollectionResponse(revision=revision)

    async def _create(
        self, creations: Sequence[catalog_pb2.CreateCollectionRequest], timeout_s: float | None
    ) -> Snapshot:
        async with self.without_edits():
            topics: list[tuple[catalog_pb2.CreateCollectionRequest, log_pb2.CreateTopicResponse]]
            topics = []
            try:
                for request in creations:
                    if request.name in self.snapshot.collections:
                        raise requests.already_exists(request.name)
                    definitions.check_unused(self.snapshot, request.name)
                    names = counted_names(self.snapshot, request.name)
                    names.update(earlier.name for earlier, _ in topics)
                    IDENTITY.get().check_count("collections", names)
                    topics.append((request, await self._create_topic(request, timeout_s)))
                state = await self._catalog.change(
                    lambda now: all_created(now, topics, self._settings, self._first_name)
                )
            except AlderError:
                if self._guard and any(request.is_private for request, _ in topics):
                    self._topics.has_leftovers = True
                raise
        self._private_leases.renew(request.name for request in creations if request.is_private)
        return state.snapshot

    def _first_name(self, name: str) -> str:
        return self._topics.first_name(name) if self._guard else ""

    async def _create_topic(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None
    ) -> log_pb2.CreateTopicResponse:
        partitions = requests.log_partitions(request, self._settings)
        topic = log_pb2.CreateTopicRequest(topic=request.name, partitions=partitions)
        return await self._log.create_topic(topic, timeout_s)

    async def _drop(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None
    ) -> int:
        async with self.without_edits():
            drop_changes(self._catalog.state, request)  # Its errors.
            await self._log.delete_topic(log_pb2.DeleteTopicRequest(topic=request.name), timeout_s)
            state = await self._catalog.change(lambda now: drop_changes(now, request))
        return state.snapshot.revision
