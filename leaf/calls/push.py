"""Handles pushes, the requests in which tailers send rows to the shards of a leaf.

A push waits until the leaf has received the shard map of the push's epoch, and has opened the
target shards. It also waits while the live tails are too large. One push can carry rows for several
shards. Each shard accepts or rejects its own rows independently, so one push may have several
outcomes.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import FirstSeen, first_seen_of
from alder_common.messages.push import PushFields, ShardRows, content_of
from alder_common.telemetry.latency import LATENCIES, Timed
from leaf.calls.activity import Activity
from leaf.calls.readiness import Readiness
from leaf.node.maintenance import Maintenance
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.repair import Repair
from leaf.node.threads import uninterrupted
from leaf.rows.push_acceptance import Decision, PushHeader
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard


@dataclass(eq=False, repr=False)
class PushCalls:
    """Applies the pushes from tailers to the shards of a leaf.

    ``threads`` is the pool on which pushes are applied.
    """

    node_id: str
    shards: Shards
    readiness: Readiness
    maintenance: Maintenance
    repair: Repair
    threads: Executor
    activity: Activity
    settings: LeafSettings
    _epochs_in_use: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    """The epochs of the pushes that are being applied, by collection."""

    async def apply(self, request: PushFields) -> leaf_pb2.ApplyResponse:
        """Applies a push to its shards, and returns the outcome for each shard.

        Raises AlderError(UNAVAILABLE) if the disk or the live tails are full or the catalog is too
        old, and the errors of :meth:`Shard.apply`.
        """
        keys = [(request.collection_id, part.shard) for part in request.shards]
        self.readiness.check_open()
        self.maintenance.check_disk_space()
        await self.readiness.wait_for(
            lambda: self.readiness.knows_epoch(request) and not any(map(self._is_opening, keys)),
            self.settings.follow_wait_s,
        )
        await self.readiness.wait_for_commit_flag(request)
        with LATENCIES.timing(Timed.PUSH_WAIT):
            await self._wait_for_tail_space(keys)
        with LATENCIES.timing(Timed.PUSH_APPLY):
            response = await self._apply(request, keys)
        self.readiness.changed()
        for key in keys:
            self.maintenance.seal_if_due(key)
        return response

    def oldest_epoch_in_use(self, collection_id: int, epoch: int) -> int:
        """Returns the minimum of ``epoch`` and the epochs of all pushes that are being applied."""
        return min([epoch, *self._epochs_in_use[collection_id]])

    def _is_opening(self, key: ShardKey) -> bool:
        """True if the shard is about to open, so that a push should wait for it.

        False while the shard is being built, repaired or dropped, because waiting for that would
        also delay the push's rows for other shards.
        """
        shards = self.shards
        was_followed = shards.revision == shards.placement.snapshot.revision
        return not (shards.get(key) or (was_followed and key in shards.placement.replicas))

    async def _apply(self, request: PushFields, keys: list[ShardKey]) -> leaf_pb2.ApplyResponse:
        collection = self.readiness.collection(request.collection_id)
        with self.shards.using(keys) as shards:
            if collection is None:
                shards = {}
            epoch = 0 if collection is None else collection.epoch
            assignment = self.readiness.assignment
            epochs = self._epochs_in_use[request.collection_id]
            epochs.append(epoch)

            def apply() -> leaf_pb2.ApplyResponse:
                with self.activity.working_on(shards):
                    return apply_all(request, shards, epoch, assignment)

            try:
                return await uninterrupted(self.threads, apply)
            except AlderError as error:
                raise self.repair.on_error(error, keys) from error
            finally:
                epochs.remove(epoch)

    async def _wait_for_tail_space(self, keys: Sequence[ShardKey]) -> None:
        """Applies backpressure: delays a push while live tails grow faster than they are sealed."""
        if not await self.readiness.wait_for(
            lambda: self.maintenance.has_tail_space(keys), self.settings.room_wait_s
        ):
            raise unavailable(
                f"{self.node_id} can't seal rows as fast as they arrive; push again later"
            )


def apply_all(
    request: PushFields, shards: Mapping[ShardKey, Shard], epoch: int, assignment: int
) -> leaf_pb2.ApplyResponse:
    """Applies a push to each of its shards. A shard that is not open here returns NOT_OWNER.

    ``epoch`` is the newest epoch that this leaf has received. ``assignment`` identifies the newest
    assignment of partitions to tailers that this leaf has received.

    Raises the errors of :meth:`Shard.apply`. Shards that have applied the push before the error are
    not rolled back.
    """
    response = leaf_pb2.ApplyResponse()
    first_seen = first_seen_of(request.fields)
    for part in request.shards:
        shard = shards.get((request.collection_id, part.shard))
        decision = Decision(leaf_pb2.APPLY_STATUS_NOT_OWNER, 0)
        if shard is not None:
            push = header_of(request, part, first_seen)
            decision = shard.apply(
                push, epoch, content_of(part), part.quarantine, request.overflow, assignment
            )
        response.shards.add(
            shard=part.shard, status=decision.status, next_offset=decision.next_offset
        )
    return response


def header_of(
    request: PushFields,
    part: ShardRows | leaf_pb2.ShardRows,
    first_seen: Mapping[str, FirstSeen] | None = None,
) -> PushHeader:
    """The metadata of one shard's part of a push."""
    return PushHeader(
        request.collection_id,
        request.epoch,
        request.source,
        request.partition,
        request.source_identity,
        part.from_offset,
        part.to_offset,
        request.leader_epoch,
        request.assignment,
        first_seen or {},
        part.empty_offsets,
    )
