"""Changes how collections and views are defined."""

from collections.abc import Sequence

from alder.catalog.model import (
    next_name,
)
from alder.common_errors import invalid
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change, PutCollection
from controller.collections import (
    columns,
    definitions,
    index_claims,
    rebuild,
    totals,
)
from controller.collections.handlers.editing import EditHandlers
from controller.collections.rebuild_start import checked_copy, checked_key_change
from controller.collections.redefinition import altered


class SchemaHandlers(EditHandlers):
    """The requests about columns, settings, views, saved queries and rebuilds."""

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

    async def alter_collection(
        self, request: catalog_pb2.AlterCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AlterCollectionResponse:
        """Changes the periods and indexes in place; see :func:`altered`."""
        self._catalog.check_open()
        name, clock = request.collection, self.retention_clock
        before = self._collection(self._catalog.state, name)
        rebuild.check_serves(before)
        now_us = await clock.now_us(before, timeout_s)
        state = await self._redefine(
            lambda now: [
                PutCollection(altered(now.snapshot, self._collection(now, name), request, now_us))
            ]
        )
        after = self._collection(state, name)
        response = catalog_pb2.AlterCollectionResponse(revision=state.snapshot.revision)
        if after.settings.retain_us != before.settings.retain_us:
            response.position.CopyFrom((await clock.tick(state.snapshot, after)).to_proto())
        return response

    async def define(
        self, request: catalog_pb2.DefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DefineResponse:
        """Creates a view or saved query, or adds a version to it.

        A lock prevents collections from being dropped during this call, so the new version never
        refers to a dropped collection. Raises the errors of :func:`definitions.defined`.
        """
        self._catalog.check_open()
        if request.HasField("totals"):
            raise invalid("a view that keeps totals must be created with EditCatalog")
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
        if totals.are_affected(self.snapshot, "", definitions.undefined(self.snapshot, request)):
            revision = await self._edit(catalog_pb2.CatalogEdit(undefine=request))
            return catalog_pb2.UndefineResponse(revision=revision)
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
