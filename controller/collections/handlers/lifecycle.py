"""Creates, replaces and drops collections.

These requests change both the catalog and the topics of the log. The two changes are ordered so
that a crash between them leaves a consistent state.
"""

from collections.abc import Sequence
from contextlib import nullcontext
from typing import Final

from alder.catalog.model import (
    Collection,
    CollectionSettings,
    Snapshot,
)
from alder.catalog.postgres_url import TableUrl
from alder.common_errors import unsupported
from alder.v1 import catalog_pb2, log_pb2
from alder_common.interfaces.log_validator import TopicReplacements
from alder_common.rpc.caller import IDENTITY
from controller.changes import RemoveCollection
from controller.collections import (
    connectors,
    definitions,
    mirrors,
    rebuild,
    requests,
)
from controller.collections.creation import all_created, replacement
from controller.collections.handlers.base import Handlers
from controller.collections.transformations import checked_ordinal_bits

_STAGED_S: Final = 60.0
"""How long the log keeps the empty topic of a replacement that nobody has reserved."""


class LifecycleHandlers(Handlers):
    """The requests that begin or end a collection, together with its topic."""

    async def create_collection(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.CreateCollectionResponse:
        """Creates a collection and its log topic, and assigns the shards to leaves.

        Waits if no leaf is live. With ``or_replace``, one commit replaces the old collection.

        If the topic exists but the collection does not, an earlier attempt failed halfway. The
        existing topic is then reused, because records may have been appended to it.

        Raises AlderError(INVALID_ARGUMENT, LIMIT, ALREADY_EXISTS, UNAVAILABLE), and the errors of
        :class:`alder_common.sql.transformation.Transformation`.
        """
        self._catalog.check_open()
        connectors.complete_request(request)
        requests.check_create(request, self._settings)
        if request.name in self.snapshot.collections and not (request.or_replace or request.stage):
            raise requests.already_exists(request.name)
        definitions.check_unused(self.snapshot, request.name)
        bits = await checked_ordinal_bits(request.settings.transform_sql)
        request.settings.ordinal_bits = bits
        requests.check_transformed(CollectionSettings.from_proto(request.settings))
        await self._wait_for_leaf(timeout_s)
        if request.colocate_with:  # Otherwise a refusal would leave a topic behind.
            replacement(self._catalog.state, request, self._settings, "", (0,))
        if request.stage:
            topic_id = await self._catalog.uninterrupted(self._stage(request, 0.0))
            return catalog_pb2.CreateCollectionResponse(staged_topic_id=topic_id)
        old = self.snapshot.collections.get(request.name)
        if request.or_replace and (old or request.staged_topic_id):
            topic_id = request.staged_topic_id or await self._catalog.uninterrupted(
                self._stage(request, _STAGED_S)
            )
            async with (
                self._released(old, [one.name for one in old.sources]) if old else nullcontext()
            ):
                made = await self._catalog.uninterrupted(self._replace(request, topic_id))
        else:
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
        collection = self._droppable(request)
        async with self._released(collection, [one.name for one in collection.sources]):
            revision = await self._catalog.uninterrupted(self._drop(request, timeout_s))
        return catalog_pb2.DropCollectionResponse(revision=revision)

    async def _create(
        self, creations: Sequence[catalog_pb2.CreateCollectionRequest], timeout_s: float | None
    ) -> Snapshot:
        async with self._defining:
            names, topics = {one.log_topic for one in self.snapshot.collections.values()}, []
            for request in creations:
                if request.name in self.snapshot.collections:
                    raise requests.already_exists(request.name)
                definitions.check_unused(self.snapshot, request.name)
                IDENTITY.get().check_count("collections", names)
                names.add(request.name)
                topics.append((request, await self._create_topic(request, timeout_s)))
            state = await self._catalog.change(lambda now: all_created(now, topics, self._settings))
        return state.snapshot

    async def _create_topic(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None
    ) -> log_pb2.CreateTopicResponse:
        partitions = requests.log_partitions(request, self._settings)
        topic = log_pb2.CreateTopicRequest(topic=request.name, partitions=partitions)
        return await self._log.create_topic(topic, timeout_s)

    @property
    def _replacements(self) -> TopicReplacements:
        if self._guard is None:
            raise unsupported("this controller does not keep the log, so it can't replace a table")
        return self._guard.replacements

    async def _stage(self, request: catalog_pb2.CreateCollectionRequest, keep_s: float) -> str:
        partitions = requests.log_partitions(request, self._settings)
        replacement(self._catalog.state, request, self._settings, "", (0,))  # Only for its errors.
        return await self._replacements.stage(request.name, partitions, keep_s)

    async def _replace(
        self, request: catalog_pb2.CreateCollectionRequest, topic_id: str
    ) -> Snapshot:
        async with self._defining, self._replacements.committing(request.name, topic_id) as ends:
            definitions.check_unused(self.snapshot, request.name)
            state = await self._catalog.change(
                lambda now: replacement(now, request, self._settings, topic_id, ends)
            )
        return state.snapshot

    async def _drop(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None
    ) -> int:
        name = request.name
        async with self._defining:
            self._droppable(request)
            await self._log.delete_topic(log_pb2.DeleteTopicRequest(topic=name), timeout_s)
            state = await self._catalog.change(
                lambda state: (
                    *definitions.drop_readers(state.snapshot, request),
                    *rebuild.aborted(state, self._collection(state, name)),
                    RemoveCollection(name),
                )
            )
        return state.snapshot.revision

    def _droppable(self, request: catalog_pb2.DropCollectionRequest) -> Collection:
        collection = self._collection(self._catalog.state, request.name)
        rebuild.check_serves(collection)
        definitions.drop_readers(self.snapshot, request)  # Its errors.
        return collection
