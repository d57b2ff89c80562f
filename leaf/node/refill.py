"""Decides when a replica that lost rows may serve queries again.

The replica is refilled from its sources, and must reach the positions that it last served
(invariant I8). But those positions were lost together with the rows. So the replica's target is the
end offsets of its sources, as fetched at some time after the replica was opened. That is far
enough, because no earlier query can have seen rows beyond these offsets.

If the log was trimmed, the replica skips the records whose rows had all expired.

The end offset of a file is known only after the file has been read.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.errors import AlderError
from alder_common.cluster.source_history import History, target_of
from leaf.node.copying.copier import Copier
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.replica_directory import beyond_repair
from leaf.node.threads import uninterrupted
from leaf.rows.push_acceptance import PushHeader
from leaf.shard.shard import Shard

FIRST_PAUSE_S: Final = 0.05


@dataclass(eq=False, repr=False)
class Refills:
    """Finds the target positions of shards that are being refilled. Runs on the event loop."""

    shards: Shards
    copier: Copier
    history: History
    threads: Executor
    interval_s: float
    changed: Callable[[], None]
    _woken: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self) -> None:
        """Makes :meth:`run_forever` check the shards at once. Called after a replica was built."""
        self._woken.set()

    async def run_forever(self) -> None:
        """Finds catch-up targets for shards that are being refilled. Runs until cancelled."""
        # At a start, the log often refuses the first attempt, until it has heard from the leaves.
        pause_s = min(FIRST_PAUSE_S, self.interval_s)
        while True:
            self._woken.clear()
            lost = {key: shard for key, shard in self.shards.active().items() if shard.missing}
            for key in lost:
                self.shards.note_use(key)
            await asyncio.gather(*(self._update(key, shard) for key, shard in lost.items()))
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s if lost else self.interval_s):
                    await self._woken.wait()
            pause_s = min(2 * pause_s, self.interval_s)

    async def _update(self, key: ShardKey, shard: Shard) -> None:
        complete, collection = shard.completeness, self.shards.collection(key)
        if collection is None or complete.being_replaced:
            return
        # Tailers skip nothing for an incomplete replica, so it needs only the records after its
        # position. A replica that began empty also needs every file, however far it has come.
        since = complete.refill_since
        at = since if since is not None and not since.offsets else shard.view.positions
        try:
            missing = await self.history.missing(collection, at)
            is_stuck = missing and not self.copier.may_replace(key)
            gap = beyond_repair(shard.path, self.shards.node_id, missing) if is_stuck else ""
            if gap != complete.gap:
                complete.gap = gap
                self.changed()
            if missing:
                complete.refill_problem = "its sources lack records, so it waits for a copy"
            expired = await self.history.expired(collection)
            if missing or (since is None and shard.view.positions.reaches(expired)):
                return
            target, unknown = target_of(collection, await self.history.ends(collection))
            if unknown:
                complete.refill_problem = (
                    f"the end of {unknown} is not known yet; see alder status for why that source "
                    "is not being read"
                )
                return
            skips = _skips(collection, shard, expired, self.shards.placement.snapshot.assignment)
            with self.shards.using([key]) as held:
                if held.get(key) is shard:
                    await uninterrupted(self.threads, lambda: _resume(shard, target, skips))
        except AlderError as error:
            complete.refill_problem = f"the end of the sources is not known: {error.message}"


def _skips(
    collection: Collection, shard: Shard, expired: PositionVector, assignment: int
) -> list[PushHeader]:
    """Pushes without rows that take a shard past the records that were trimmed as expired."""
    shard_map, at = (collection.collection_id, collection.epoch), shard.view.positions
    return [
        PushHeader(
            *shard_map, *key, collection.source(key[0]).topic_id, at[key], end, -1, assignment
        )
        for key, end in expired.offsets.items()
        if at[key] < end
    ]


def _resume(shard: Shard, target: PositionVector, skips: list[PushHeader]) -> None:
    # The target comes first. At an earlier cut, the skipped rows had not expired yet.
    shard.completeness.rebuild_to(target.merged(shard.completeness.owed or target))
    for push in skips:
        shard.apply(push, push.epoch, b"", b"", False)
