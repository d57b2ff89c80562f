"""Handles the requests to list, redrive and drop the quarantined records of a leaf's shards."""

from collections.abc import AsyncIterator
from concurrent.futures import Executor
from functools import partial
from typing import Final

from alder.common_errors import over_limit, unavailable
from alder.v1 import common_pb2, quarantine_pb2
from alder_common.interfaces.tiers import QUARANTINE_RECORDS_MAX
from leaf.calls.readiness import Readiness
from leaf.node.open_shards import Shards
from leaf.node.repair import check_complete
from leaf.node.threads import uninterrupted
from leaf.rows.push_acceptance import PushHeader
from leaf.shard.quarantine import Page, Position, position_of
from leaf.shard.shard import Shard

LISTED_BYTES_MAX: Final = 4 << 10
"""A listing truncates each record to this size. A single requested record is returned whole."""


class QuarantineCalls:
    """Serves requests to list, redrive and drop quarantined records.

    The requests run on the thread pool for pushes, because most of them write to a shard.
    """

    def __init__(self, shards: Shards, readiness: Readiness, threads: Executor) -> None:
        self._shards = shards
        self._readiness = readiness
        self._threads = threads

    async def list(
        self, request: quarantine_pb2.ShardQuarantineRequest
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]:
        """Yields one page of quarantined records from each requested shard in turn."""
        page = Page.of(request.page, QUARANTINE_RECORDS_MAX, LISTED_BYTES_MAX)
        keys = await self._readiness.wait_for_shards(request.collection_id, request.shards)
        with self._shards.using(keys) as shards:
            if len(shards) < len(keys):
                raise self._readiness.refusal(request.page.collection, keys)
            for shard in shards.values():
                call = partial(shard.quarantine.page, page)
                for record in await uninterrupted(self._threads, call):
                    yield record

    async def redrive(
        self, request: quarantine_pb2.LeafRedriveRequest
    ) -> quarantine_pb2.LeafRedriveResponse:
        """Applies redriven records. Raises NOT_OWNER, and the errors of the shards."""
        keys = [(request.collection_id, part.shard) for part in request.shards]
        await self._readiness.wait_for_shards(request.collection_id, [number for _, number in keys])
        collection = self._readiness.collection(request.collection_id)
        assignment = self._readiness.assignment
        with self._shards.using(keys) as shards:
            if collection is None or len(shards) < len(keys):
                raise self._readiness.refusal(request.collection, keys)
            check_complete(shards)

            def apply() -> dict[int, str]:
                refused: dict[int, str] = {}
                for key, part in zip(keys, request.shards, strict=True):
                    refused |= _redrive(request, part, shards[key], collection.epoch, assignment)
                return refused

            refused = await uninterrupted(self._threads, apply)
        self._readiness.changed()
        return quarantine_pb2.LeafRedriveResponse(
            refused=[
                quarantine_pb2.RefusedRow(offset=offset, reason=reason)
                for offset, reason in sorted(refused.items())
            ]
        )

    async def drop(
        self, request: quarantine_pb2.LeafDropRequest
    ) -> quarantine_pb2.LeafDropResponse:
        """Drops the given quarantined records from the collection's shards on this leaf.

        Raises AlderError: LIMIT if the request contains too many records, UNAVAILABLE or NOT_OWNER.
        """
        limit = QUARANTINE_RECORDS_MAX
        if len(request.records) > limit:
            raise over_limit(f"a request may drop at most {limit} records; send fewer at once")
        wanted = list(map(position_of, request.records))
        # Include replicas that do not serve yet, or the records would reappear after a move.
        numbers = [key[1] for key in self._shards.owned() if key[0] == request.collection_id]
        keys = await self._readiness.wait_for_shards(request.collection_id, numbers)
        with self._shards.using(keys) as shards:
            if len(shards) < len(keys):
                raise self._shards.refusal(keys) or unavailable(
                    "a shard of the collection is being copied; drop the records again once "
                    "`alder jobs list` shows that the copy is done"
                )
            check_complete(shards)
            dropped: set[Position] = set()
            for shard in shards.values():
                call = partial(shard.drop_quarantined, wanted)
                dropped.update(await uninterrupted(self._threads, call))
        return quarantine_pb2.LeafDropResponse(
            records=[
                quarantine_pb2.RecordPosition(source=source, partition=partition, offset=offset)
                for source, partition, offset in sorted(dropped)
            ]
        )


def _redrive(
    request: quarantine_pb2.LeafRedriveRequest,
    part: quarantine_pb2.ShardRedrive,
    shard: Shard,
    epoch: int,
    assignment: int,
) -> dict[int, str]:
    push = PushHeader(
        request.collection_id,
        request.epoch,
        request.source,
        request.partition,
        request.source_identity,
        request.from_offset,
        request.to_offset,
        assignment=request.assignment,
    )
    settled = list(part.settled_offsets)
    return shard.redrive(
        push, epoch, part.rows, settled, part.quarantine, request.overflow, assignment
    )
