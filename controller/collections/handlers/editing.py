"""Commits the edits of transactions, and drops the private collections that nobody keeps.

:mod:`alder_log.topic_names` explains how the log follows a commit. If a transaction has records
too, the log stores an *intent* with them: the edits, and a fingerprint of what they will change.
No other edit runs until the log has removed the intent. So after a crash, the catalog lacks the
edits exactly if it still has that fingerprint.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from alder.auth.edit_privileges import authorize_edit
from alder.auth.model import UNRESTRICTED, Right
from alder.catalog.model import Collection
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder.v1.catalog_pb2 import CatalogEdit
from alder_common.interfaces.catalog_editor import CheckedEdits
from alder_common.rpc.caller import IDENTITY
from controller.changes import CatalogState
from controller.collections import connectors
from controller.collections.edits import EditOutcome, apply_edits, fingerprint
from controller.collections.handlers.base import Handlers

logger = logging.getLogger(__name__)
RECONCILE_S: Final = 2.0
_FINGERPRINT_BYTES: Final = 32


class EditHandlers(Handlers):
    """Implements :class:`alder_common.interfaces.catalog_editor.CatalogEditor` too."""

    async def edit_catalog(
        self, request: catalog_pb2.EditCatalogRequest, timeout_s: float | None = None
    ) -> catalog_pb2.EditCatalogResponse:
        """Makes several changes in one revision. Raises the errors of the single requests."""
        self._catalog.check_open()
        edits = [authorize_edit(IDENTITY.get(), edit) for edit in request.edits]
        if request.preview:
            return self._check(edits).preview()
        revision = await self._catalog.uninterrupted(self._commit_edits(edits))
        return catalog_pb2.EditCatalogResponse(revision=revision)

    async def keep_private(
        self, request: catalog_pb2.KeepPrivateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.KeepPrivateResponse:
        """Renews the leases of private collections, or drops them. Raises AlderError."""
        self._catalog.check_open()
        for name in (*request.kept, *request.dropped):
            IDENTITY.get().require(Right.DEFINE, name)
        self._private_leases.renew(filter(self._is_private, request.kept))
        if any(map(self._is_private, request.dropped)):
            await self._catalog.uninterrupted(self._drop_private(request.dropped))
        return catalog_pb2.KeepPrivateResponse()

    @asynccontextmanager
    async def editing(self, edits: Sequence[CatalogEdit]) -> AsyncIterator[CheckedEdits]:
        """Checks edits and the caller's privileges, and keeps other edits away during the block."""
        self._catalog.check_open()
        edits = [authorize_edit(IDENTITY.get(), edit) for edit in edits]
        for collection in self._check(edits).dropped():
            # The log may still refuse the commit, and a slot can't be brought back.
            if not collection.is_private and any(
                one.kind.is_database for one in collection.sources
            ):
                raise unsupported(
                    f"dropping {collection.name} may drop its replication slot, which can't be "
                    "undone; do it in a transaction that neither writes nor depends on any rows"
                )
        async with self._prepared(edits):
            message = catalog_pb2.EditCatalogRequest(edits=edits).SerializeToString()
            intent = fingerprint(self.snapshot, edits) + message
            yield CheckedEdits(intent, lambda: self._catalog.uninterrupted(self._apply(edits)))

    async def redo(self, intent: bytes) -> int:
        """Applies the edits of a commit that was interrupted, unless the catalog has them."""
        await self._catalog.uninterrupted(self._redo(intent))
        return self.snapshot.revision

    async def reconcile(self) -> None:
        """Drops expired private collections, and retries what the log could not do."""
        if self._guard is None:
            return
        is_due = self._is_commit_in_doubt or self._topics.is_behind or self._topics.has_leftovers
        if not is_due and not self._private_leases.expired(self.snapshot):
            return
        async with self.without_edits():
            if expired := self._private_leases.expired(self.snapshot):
                await self._apply(self._drops_of(expired))
            elif self._topics.has_leftovers:
                await self._topics.follow_catalog()

    async def _reconcile_forever(self) -> None:
        while True:
            await asyncio.sleep(RECONCILE_S)
            try:
                await self._catalog.uninterrupted(self.reconcile())
            except AlderError as error:
                logger.warning("renames and drops have to wait: %s", error)

    async def _edit(self, edit: CatalogEdit) -> int:
        """Commits a single request whose changes reach further than its own name."""
        return await self._catalog.uninterrupted(self._commit_edits([edit]))

    async def _commit_edits(self, edits: Sequence[CatalogEdit]) -> int:
        async with self._prepared(edits):
            return await self._apply(edits)

    async def _drop_private(self, names: Sequence[str]) -> None:
        async with self.without_edits():
            await self._apply(self._drops_of(names))

    def _drops_of(self, names: Sequence[str]) -> list[CatalogEdit]:
        return [
            CatalogEdit(drop=catalog_pb2.DropCollectionRequest(name=name))
            for name in dict.fromkeys(names)
            if self._is_private(name)
        ]

    def _is_private(self, name: str) -> bool:
        collection = self.snapshot.collections.get(name)
        return collection is not None and collection.is_private and not collection.topic

    def _check(self, edits: Sequence[CatalogEdit]) -> EditOutcome:
        outcome = apply_edits(self._catalog.state, edits, self._settings)
        for old, _ in outcome.renamed():
            self._topics.check_renamable(old)
        return outcome

    @asynccontextmanager
    async def _prepared(self, edits: Sequence[CatalogEdit]) -> AsyncIterator[None]:
        """In the block, the edits can fail only if the catalog or the log can't be written."""
        async with self._slots_released(self._check(edits).dropped()), self.without_edits():
            outcome = self._check(edits)
            self._catalog.check_size(outcome.after)
            names = outcome.affected_names()
            async with self._topics.pausing(names) if names else nullcontext():
                try:
                    for collection in outcome.dropped():
                        await self._topics.prepare_drop(collection)
                    yield
                finally:
                    with suppress(AlderError):  # The reconciler tries again.
                        await self._catalog.uninterrupted(self._finish_edits())

    @asynccontextmanager
    async def _slots_released(self, dropped: Sequence[Collection]) -> AsyncIterator[None]:
        """Like :meth:`_released`, for all sources of several collections."""
        if not any(source.kind.is_database for entry in dropped for source in entry.sources):
            yield
            return
        async with self._releasing:
            remaining = dict(self.snapshot.collections)
            for collection in dropped:
                snapshot = replace(self.snapshot, collections=remaining)
                names = [source.name for source in collection.sources]
                await connectors.release(self._reach, snapshot, collection, names)
                remaining = {
                    name: other
                    for name, other in remaining.items()
                    if other.log_topic != collection.name
                }
            yield

    async def _redo(self, intent: bytes) -> None:
        edits = catalog_pb2.EditCatalogRequest.FromString(intent[_FINGERPRINT_BYTES:]).edits
        async with self._editing:
            await self._resolve_doubt()
            if fingerprint(self.snapshot, edits) == intent[:_FINGERPRINT_BYTES]:
                await self._apply(edits)
            elif self._topics.is_behind:
                await self._topics.follow_catalog()

    async def _apply(self, edits: Sequence[CatalogEdit]) -> int:
        """Commits checked edits, and makes the log follow. Run it in a task of its own."""
        IDENTITY.set(UNRESTRICTED)  # A quota or a revoked privilege must not stop half a commit.
        outcome_of = partial(apply_edits, edits=edits, settings=self._settings)
        outcome = outcome_of(self._catalog.state)
        if not (names := outcome.affected_names()):
            return (await self._commit_outcome(outcome_of)).snapshot.revision
        topics = self._topics
        topics.refuse_appends(names)
        for collection in outcome.dropped():
            await topics.mark_dropped(collection)
        state = await self._commit_outcome(partial(outcome_of, end_offsets=topics.end_offsets))
        try:
            await topics.follow_catalog()
        except AlderError as error:  # The commit stands, and the reconciler tries again.
            logger.warning("the log has to rename or delete topics later: %s", error)
        return state.snapshot.revision

    async def _commit_outcome(
        self, outcome_of: Callable[[CatalogState], EditOutcome]
    ) -> CatalogState:
        try:
            return await self._catalog.change(lambda now: outcome_of(now).changes())
        except AlderError as error:
            self._is_commit_in_doubt |= error.reason is Reason.UNAVAILABLE
            raise
