"""Decides which records a collection keeps, and notes where they have copies."""

import time
from dataclasses import replace

from alder.common_errors import unsupported
from alder.v1 import catalog_pb2, erasure_pb2, log_pb2
from alder_common.rpc.caller import IDENTITY
from controller.changes import PutCollection
from controller.collections import (
    deletions,
    erasures,
    log_trimming,
    rebuild,
)
from controller.collections.handlers.base import Handlers


class RecordHandlers(Handlers):
    """The requests about deletions, erasures, the log and backups."""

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
        async with self.without_edits():
            collection = self._collection(self._catalog.state, request.collection)
            rebuild.check_serves(collection)
            await self._guard.new_generation(collection)
        return catalog_pb2.NewGenerationResponse(revision=self.snapshot.revision)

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
