"""Changes the sources of a collection, and stores what was found in them."""

import time
from collections.abc import Sequence

from alder.catalog.conventions import Conventions
from alder.catalog.model import (
    LOG_SOURCE,
    Collection,
    next_name,
)
from alder.catalog.verdicts import Verdict
from alder.common_errors import unsupported
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change
from controller.collections import (
    log_partitions,
    requests,
    sources,
    table_copies,
    verdicts,
)
from controller.collections.file_decisions import add_decisions
from controller.collections.handlers.base import Handlers
from controller.collections.partitions import registration


class IngestionHandlers(Handlers):
    """The requests of operators, tailers and aggregators about sources."""

    async def change_sources(
        self, request: catalog_pb2.ChangeSourcesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ChangeSourcesResponse:
        """Adds, removes, pauses, resumes or seeks sources; see :func:`sources.changed`."""
        self._catalog.check_open()

        def decide(state: CatalogState) -> Sequence[Change]:
            collection = self._collection(state, request.collection)
            requests.check_same(state.snapshot, request.collection, request.listed.collection_id)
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

    async def add_conventions(
        self, request: catalog_pb2.AddConventionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.Conventions:
        """Stores how files of a collection were read, and returns all its conventions."""
        self._catalog.check_open()
        name = request.collection

        def decide(state: CatalogState) -> Sequence[Change]:
            collection = self._collection(state, name)
            requests.check_same(state.snapshot, name, request.collection_id)
            return add_decisions(state.snapshot, collection, request.decisions)

        return Conventions.of(self._collection(await self._redefine(decide), name)).to_proto()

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
            requests.check_same(state.snapshot, request.collection, request.collection_id)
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

    async def _add_partitions(self, request: catalog_pb2.ChangeSourcesRequest) -> None:
        async with self.without_edits():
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
