"""Decides whether a replica may skip records that its log or topic no longer has.

A replica that is refilled or rebuilt starts to serve queries when its positions reach a target. If
it skipped records on the way, it would reach the target without rows that queries have already
seen, which violates invariant I8. So such a replica stops before the lost records. Its position is
stored with its rows. The replica therefore stays incomplete after a restart, and so does any copy
or backup of the replica. It does not matter when the loss is first noticed.

Ranges that the catalog lists as skipped (``seek``, ``accept-loss``) are never read, and are not
checked here.
"""

from alder.catalog.model import Collection
from alder.errors import AlderError, Reason
from tailer.partition.events import Offsets, Push, ReplicaId
from tailer.partition.grouping import maybe_behind
from tailer.partition.leaf_calls import PositionCalls


async def check_may_skip(
    push: Push, collection: Collection, positions: Offsets, calls: PositionCalls
) -> None:
    """Checks that ``push`` may skip records that the source no longer has.

    Raises AlderError if an earlier query may have seen those records.
    """
    lost = f"the source no longer has offsets {push.range.begin} to {push.range.end - 1}"
    if collection.topic:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{lost}, so the rebuild can't finish; run `alder rebuild {collection.topic} --abort`",
        )
    replicas = frozenset(ReplicaId(piece.shard, push.leaf) for piece in push.slices)
    if behind := replicas & maybe_behind(collection, positions):
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"a replica of shard {min(behind).shard} needs records that the source no longer has; "
            "Alder waits, because another replica may still have them; see `alder shards`",
        )
    # Request the positions again: an earlier response may predate the leaf's loss of rows.
    response = await calls.ask(collection, push.leaf, replicas, patient=True)
    if error := response.errors.get(push.leaf):
        raise AlderError(error.reason, error.message)
    if incomplete := replicas - response.complete:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{lost}, so shard {min(incomplete).shard} can't be refilled from it; unless a copy "
            "replaces that shard, `alder status` lists it with the commands that recover it",
        )
