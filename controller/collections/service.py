"""The requests that change collections, sources and views.

Some requests change both the catalog and the topics of the log. The two changes are ordered so that
a crash between them leaves a consistent state.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Container, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from typing import Final

from alder.catalog.conventions import Conventions
from alder.catalog.model import (
    LOG_SOURCE,
    Collection,
    CollectionSettings,
    Snapshot,
    next_name,
)
from alder.catalog.postgres_url import TableUrl
from alder.catalog.verdicts import Verdict
from alder.common_errors import invalid, unsupported
from alder.v1 import catalog_pb2, common_pb2, erasure_pb2, log_pb2
from alder_common.interfaces.log_validator import LogValidator, TopicReplacements
from alder_common.interfaces.tiers import LogClient, SourceReach
from alder_common.rpc.caller import IDENTITY
from controller.catalog import Catalog, Decision
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections import (
    columns,
    connectors,
    definitions,
    deletions,
    erasures,
    gone_files,
    index_claims,
    log_partitions,
    log_trimming,
    mirrors,
    rebuild,
    requests,
    sources,
    table_copies,
    verdicts,
)
from controller.collections.creation import all_created, replacement
from controller.collections.file_decisions import add_decisions
from controller.collections.partitions import registration
from controller.collections.rebuild_start import checked_copy, checked_key_change
from controller.collections.transformations import checked_ordinal_bits
from controller.placement.new_shards import check_open_leaf
from controller.settings import ControllerSettings

_ANSWER_MARGIN_S: Final = 0.1
_STAGED_S: Final = 60.0
"""How long the log keeps the empty topic of a replacement that nobody has reserved."""
_LEAF_WAIT_S: Final = 10.0
"""How long creating a collection waits for a live leaf, if the request has no deadline."""


class CollectionRequests:
    """The part of :class:`controller.service.Controller` that knows nothing of nodes and leases."""

    def __init__(self, catalog: Catalog, log: LogClient, settings: ControllerSettings) -> None:
        self._catalog = catalog
        self._log = log
        self._settings = settings
        self._settling = gone_files.Settling()
        self._defining = asyncio.Lock()
        self._releasing = asyncio.Lock()
        self._reach: SourceReach | None = None
        self._guard: LogValidator | None = None

    async def change(self, decide: Decision) -> CatalogState:
        """Commits the changes that ``decide`` computes; see :meth:`Catalog.change`."""
        return await self._catalog.change(decide)

    async def note_backup(self, store: str) -> None:
        """Remembers where a backup goes, for the receipts of erasures. Raises AlderError."""
        await self._catalog.change(lambda now: erasures.with_backup_store(now.snapshot, store))

    async def record_backup(
        self, request: catalog_pb2.RecordBackupRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RecordBackupResponse:
        """Stores the time of a complete backup, for monitoring."""
        self._catalog.check_open()
        ids, now_us = set(request.collection_ids), time.time_ns() // 1_000
        await self._catalog.change(
            lambda now: [
                PutCollection(replace(one, backed_up_us=now_us))
                for one in now.snapshot.collections.values()
                if one.collection_id in ids
            ]
        )
        return catalog_pb2.RecordBackupResponse()

    def collection_problems(self) -> list[common_pb2.Problem]:
        """The erasures that don't finish, and the gone files that need a decision."""
        now_us = time.time_ns() // 1_000
        return [*erasures.problems(self.snapshot, now_us), *gone_files.problems(self.snapshot)]

    @property
    def snapshot(self) -> Snapshot:
        """The newest snapshot."""
        return self._catalog.state.snapshot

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

    async def declare_table(
        self, request: catalog_pb2.DeclareTableRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DeclareTableResponse:
        """Stores what a connector knows about its table; see :func:`table_copies.declared`."""
        self._catalog.check_open()
        name = request.collection
        state = await self._redefine(
            lambda now: table_copies.declared(now, self._collection(now, name), request)
        )
        serving = self._collection(state, name)
        is_served = serving.copy_begin == request.table.begin or request.table.is_outdated
        reader = serving if is_served else self._collection(state, next_name(name))
        return catalog_pb2.DeclareTableResponse(collection=reader.to_proto())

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

    async def add_columns(
        self, request: catalog_pb2.AddColumnsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AddColumnsResponse:
        """Declares further columns of a collection; see :func:`columns.added`."""
        self._catalog.check_open()
        serving = self._collection(self._catalog.state, request.collection)
        if not columns.changes_key_types(serving, columns.with_columns(serving, request)):
            state = await self._redefine(
                lambda now: columns.added(
                    now.snapshot, self._collection(now, request.collection), request
                )
            )
            return catalog_pb2.AddColumnsResponse(revision=state.snapshot.revision)
        wanted = await checked_key_change(serving, request, self._log, self._reach, timeout_s)
        await self._wait_for_leaf(timeout_s)
        state = await self._redefine(
            lambda now: rebuild.begun(now, wanted(self._collection(now, serving.name)))
        )
        built = self._collection(state, next_name(serving.name))
        return catalog_pb2.AddColumnsResponse(
            revision=state.snapshot.revision, rebuild_id=built.collection_id
        )

    async def define(
        self, request: catalog_pb2.DefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DefineResponse:
        """Creates a view or saved query, or adds a version to it.

        A lock prevents collections from being dropped during this call, so the new version never
        refers to a dropped collection. Raises the errors of :func:`definitions.defined`.
        """
        self._catalog.check_open()
        state = await self._redefine(
            lambda state: definitions.defined(state.snapshot, request, self._settings)
        )
        known = state.snapshot.definitions[request.name]
        return catalog_pb2.DefineResponse(
            version=known.newest.number, revision=state.snapshot.revision
        )

    async def undefine(
        self, request: catalog_pb2.UndefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.UndefineResponse:
        """Drops a view or saved query. Fails if another view depends on it."""
        self._catalog.check_open()
        state = await self._redefine(lambda state: definitions.undefined(state.snapshot, request))
        return catalog_pb2.UndefineResponse(revision=state.snapshot.revision)

    async def accelerate(
        self, request: catalog_pb2.AccelerateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AccelerateResponse:
        """Turns a view's acceleration on or off. Leaves keep the results of an accelerated view.

        Raises AlderError(UNKNOWN_COLLECTION).
        """
        self._catalog.check_open()
        state = await self._redefine(lambda state: definitions.accelerated(state.snapshot, request))
        return catalog_pb2.AccelerateResponse(revision=state.snapshot.revision)

    async def rebuild(
        self, request: catalog_pb2.RebuildRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RebuildResponse:
        """Begins, finishes or aborts the rebuild of a collection. The call is idempotent.

        Raises AlderError(UNKNOWN_COLLECTION, OUT_OF_RANGE, CONFLICT, UNAVAILABLE), and the errors
        of :class:`alder_common.sql.transformation.Transformation`.
        """
        self._catalog.check_open()
        serving = self._collection(self._catalog.state, request.name)
        rebuild.check_serves(serving)
        match request.step:
            case catalog_pb2.REBUILD_STEP_BEGIN:
                wanted = await checked_copy(serving, request, self._log, self._reach, timeout_s)
                await self._wait_for_leaf(timeout_s)

                def decide(state: CatalogState) -> Sequence[Change]:
                    copy = wanted(self._collection(state, request.name))
                    other = request.colocate_with if request.HasField("colocate_with") else None
                    return rebuild.begun(state, copy, request.shards, other)

            case catalog_pb2.REBUILD_STEP_FINISH:

                def decide(state: CatalogState) -> Sequence[Change]:
                    now = self._collection(state, request.name)
                    rebuild.check_no_table_copy(
                        now, state.snapshot.collections.get(next_name(now.name))
                    )
                    return rebuild.finished(state, now, request.collection_id)

            case catalog_pb2.REBUILD_STEP_ABORT:

                def decide(state: CatalogState) -> Sequence[Change]:
                    return rebuild.aborted(state, self._collection(state, request.name))

            case _:
                raise invalid("a rebuild request must have a step: begin, finish or abort")
        state = await self._redefine(decide)
        begins = request.step == catalog_pb2.REBUILD_STEP_BEGIN
        name = next_name(request.name) if begins else request.name
        return catalog_pb2.RebuildResponse(
            collection=self._collection(state, name).to_proto(), revision=state.snapshot.revision
        )

    async def new_generation(
        self, request: catalog_pb2.NewGenerationRequest, timeout_s: float | None = None
    ) -> catalog_pb2.NewGenerationResponse:
        """Starts a new log generation after a rollback, so that the log accepts appends again.

        Raises the errors of :meth:`LogValidator.new_generation`.
        """
        self._catalog.check_open()
        if self._guard is None:
            raise unsupported(
                "this controller does not keep the log, so it can't start a new log generation"
            )
        async with self._defining:
            collection = self._collection(self._catalog.state, request.collection)
            rebuild.check_serves(collection)
            await self._guard.new_generation(collection)
        return catalog_pb2.NewGenerationResponse(revision=self.snapshot.revision)

    async def allow_deletions(
        self, request: catalog_pb2.AllowDeletionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AllowDeletionsResponse:
        """Notes that a log may have deletion records; see :func:`deletions.allowed`."""
        self._catalog.check_open()
        state = await self._redefine(
            lambda state: deletions.allowed(
                state.snapshot, self._collection(state, request.collection), request.truncations
            )
        )
        return catalog_pb2.AllowDeletionsResponse(revision=state.snapshot.revision)

    async def erase(
        self, request: erasure_pb2.EraseRequest, timeout_s: float | None = None
    ) -> erasure_pb2.EraseResponse:
        """Starts the job that erases records; see :func:`erasures.begun`."""
        self._catalog.check_open()
        name = request.collection
        log = await self._log.offsets(log_pb2.OffsetsRequest(topic=name), timeout_s)
        collection, now_us = self._collection(self._catalog.state, name), time.time_ns() // 1_000
        new = erasures.requested(collection, request, log, IDENTITY.get().user, now_us)
        state = await self._redefine(
            lambda now: erasures.begun(
                now.snapshot, self._collection(now, name), request.collection_id, new
            )
        )
        number = self._collection(state, name).erasures[-1].number
        return erasure_pb2.EraseResponse(number=number, revision=state.snapshot.revision)

    async def set_log_trimming(
        self, request: catalog_pb2.SetLogTrimmingRequest, timeout_s: float | None = None
    ) -> catalog_pb2.SetLogTrimmingResponse:
        """Sets which old records the embedded log removes from the topic of a collection.

        Raises AlderError(UNKNOWN_COLLECTION, INVALID_ARGUMENT).
        """
        self._catalog.check_open()
        state = await self._redefine(
            lambda state: log_trimming.chosen(
                state.snapshot, self._collection(state, request.collection), request.trimming
            )
        )
        return catalog_pb2.SetLogTrimmingResponse(revision=state.snapshot.revision)

    async def claim_index(
        self, request: catalog_pb2.ClaimIndexRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ClaimIndexResponse:
        """Records the first index that writes to a collection; see :func:`index_claims.claim`."""
        self._catalog.check_open()
        name = request.collection
        state = await self._redefine(
            lambda now: index_claims.claim(now.snapshot, self._collection(now, name), request)
        )
        owner = self._collection(state, name).settings.index_name
        return catalog_pb2.ClaimIndexResponse(index_name=owner)

    async def add_conventions(
        self, request: catalog_pb2.AddConventionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.Conventions:
        """Stores how files of a collection were read, and returns all its conventions."""
        self._catalog.check_open()
        name, decisions = request.collection, request.decisions
        state = await self._redefine(
            lambda now: add_decisions(now.snapshot, self._collection(now, name), decisions)
        )
        return Conventions.of(self._collection(state, name)).to_proto()

    async def register_partitions(
        self, request: catalog_pb2.RegisterPartitionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RegisterPartitionsResponse:
        """Registers the files or Kafka partitions that a tailer found in a source. Idempotent.

        The controller assigns a partition number to each new file. Kafka partitions keep their
        Kafka numbers.

        Raises AlderError(UNKNOWN_COLLECTION, INVALID_ARGUMENT, IDENTITY_CHANGED, LIMIT).
        """
        self._catalog.check_open()

        def decide(state: CatalogState) -> Sequence[Change]:
            collection = self._collection(state, request.collection)
            return registration(state.snapshot, collection, request, self._settings)

        state = await self._catalog.change(decide)
        collection = self._collection(state, request.collection)
        source = requests.found_source(collection, request.source)
        return catalog_pb2.RegisterPartitionsResponse(source=source.to_proto())

    async def settle_files(
        self, request: catalog_pb2.SettleFilesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RegisterPartitionsResponse:
        """Takes one step for the gone files of a source; see :class:`gone_files.Settling`."""
        self._catalog.check_open()
        name, now_us = request.collection, time.time_ns() // 1_000
        state = await self._catalog.change(
            lambda now: self._settling.step(
                now.snapshot, self._collection(now, name), request, now_us
            )
        )
        source = requests.found_source(self._collection(state, name), request.source)
        return catalog_pb2.RegisterPartitionsResponse(source=source.to_proto())

    async def store_verdict(
        self, request: catalog_pb2.StoreVerdictRequest, timeout_s: float | None = None
    ) -> catalog_pb2.StoreVerdictResponse:
        """Returns the first verdict proposed for a record; see :func:`verdicts.stored`."""
        self._catalog.check_open()
        proposed = Verdict.from_proto(request.verdict)

        def collection(state: CatalogState) -> Collection:
            return verdicts.collection_by_id(state.snapshot, request.collection_id)

        state = await self._catalog.change(lambda now: verdicts.stored(collection(now), proposed))
        first = proposed.stored_in(collection(state).verdicts) or proposed
        return catalog_pb2.StoreVerdictResponse(verdict=first.to_proto())

    async def change_sources(
        self, request: catalog_pb2.ChangeSourcesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ChangeSourcesResponse:
        """Adds, removes, pauses, resumes or seeks sources; see :func:`sources.changed`."""
        self._catalog.check_open()

        def decide(state: CatalogState) -> Sequence[Change]:
            collection = self._collection(state, request.collection)
            return sources.changed(state, collection, request, self._settings)

        if request.log_partitions:
            await self._catalog.uninterrupted(self._add_partitions(request))
        # A request that will be refused must not drop a slot.
        drops = request.remove_sources and not request.keep_slots and decide(self._catalog.state)
        collection = self._collection(self._catalog.state, request.collection)
        async with self._released(collection, request.remove_sources if drops else ()):
            state = await self._redefine(decide)
        return catalog_pb2.ChangeSourcesResponse(
            collection=self._collection(state, request.collection).to_proto(),
            revision=state.snapshot.revision,
        )

    async def _add_partitions(self, request: catalog_pb2.ChangeSourcesRequest) -> None:
        async with self._defining:
            collection = self._collection(self._catalog.state, request.collection)
            sources.changed(self._catalog.state, collection, request, self._settings)  # Its errors.
            log_partitions.check_growth(collection, request.log_partitions)
            await self._grow_log(collection, request.log_partitions)

    async def _grow_log(self, collection: Collection, partitions: int) -> None:
        if self._guard is None:
            raise unsupported("this controller does not keep the log, so it can't add partitions")
        async with self._guard.growing(collection, partitions) as count:
            if count > len(collection.source(LOG_SOURCE).partitions):
                await self._catalog.change(
                    lambda now: log_partitions.with_partitions(now.snapshot, collection.name, count)
                )

    @asynccontextmanager
    async def _released(self, collection: Collection, names: Container[str]) -> AsyncIterator[None]:
        """Drops the slots of sources that the block removes.

        The lock makes sure that one of several removals knows that it is the last user of a slot.
        """
        if not any(one.kind.is_database for one in collection.with_found(names)):
            yield
            return
        async with self._releasing:
            await connectors.release(self._reach, self.snapshot, collection, names)
            yield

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

    async def _redefine(self, decide: Decision) -> CatalogState:
        async def work() -> CatalogState:
            async with self._defining:
                return await self._catalog.change(decide)

        return await self._catalog.uninterrupted(work())

    def _collection(self, state: CatalogState, name: str) -> Collection:
        collection = state.snapshot.collections.get(name)
        if collection is None:
            raise requests.unknown_collection(name, state.snapshot.collections)
        return collection

    async def _wait_for_leaf(self, timeout_s: float | None) -> None:
        wait_s = _LEAF_WAIT_S
        if timeout_s is not None:
            wait_s = timeout_s - _ANSWER_MARGIN_S
        try:
            async with asyncio.timeout(max(wait_s, 0)):
                while not self.snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF):
                    self._catalog.check_open()
                    await self._catalog.changed()
        except TimeoutError:
            check_open_leaf(self.snapshot)
