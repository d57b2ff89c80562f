"""Periodically uploads checkpoints of this leaf's shards to the checkpoint store, one at a time.

A shard's checkpoint is uploaded by the first live leaf in the shard's list of leaves. Always using
the same leaf keeps uploads small, because most of that leaf's files are already in the store. If
the stored checkpoint stays outdated, the next leaf in the shard's list takes over.

One leaf of the cluster prunes the store. If two leaves upload or prune at the same time, work is
wasted, but nothing breaks.
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from alder.catalog.positions import PositionVector
from alder.catalog.shards import ReplicaState
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1 import catalog_pb2, common_pb2
from alder_common.backup.pruning import Pruner
from alder_common.backup.shard_checkpoints import ShardCheckpoints, ShardName
from alder_common.interfaces.checkpoints import CheckpointClient
from alder_common.interfaces.health import problem_of
from leaf.calls.checkpoint import CheckpointCalls
from leaf.node.placement import ShardKey
from leaf.settings import LeafSettings

logger = logging.getLogger(__name__)
TICK_S: Final = 1.0
LAST_UPLOADS_S: Final = 30.0
"""How long a stop may take for its checkpoints."""
TURNS_PER_RANK: Final = 3
"""How long a leaf leaves a shard's upload to the live leaves before it in the shard's list.

It waits this many checkpoint intervals for each of those leaves.
"""


@dataclass(slots=True)
class _Turn:
    """The state of one periodic task: uploading a shard's checkpoint, or pruning the store.

    ``at_s`` is when the task last ran, and ``stored_s`` when its last successful run began.
    ``stored_id`` identifies the stored checkpoint. The counter ``missed`` says how many runs have
    found that checkpoint outdated. ``purged_until`` tells which erasures no stored checkpoint
    predates.
    """

    at_s: float = -math.inf
    stored_s: float = -math.inf
    stored_id: str = ""
    missed: int = 0
    purged_until: int = 0
    failure: AlderError | None = None


class Uploads:
    """Uploads and prunes the regular checkpoints of one leaf. Runs on the event loop."""

    def __init__(
        self,
        node_id: str,
        calls: CheckpointCalls,
        node: CheckpointClient,
        store: ShardCheckpoints,
        settings: LeafSettings,
        check_store: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """``check_store`` raises AlderError if the store has been replaced by another one."""
        self._check_store = check_store
        self._node_id = node_id
        self._calls = calls
        self._shards = calls.shards
        self._node = node
        self._store = store
        self._settings = settings
        self._pruner = Pruner(store.store)
        self._turns: dict[ShardKey, _Turn] = {}
        self._pruning = _Turn(time.monotonic())

    async def run_forever(self) -> None:
        """Uploads and prunes checkpoints as they become due, until cancelled."""
        self._pruner.stopping.clear()  # A failure of this loop has set it.
        try:
            while True:
                await self._shards.pause(min(TICK_S, self._settings.checkpoint_interval_s))
                serving = filter(self._shards.placement.serves, self._shards.owned())
                self._turns = {key: self._turns.get(key) or _Turn() for key in serving}
                for key, turn in self._turns.items():
                    # Redrives are not in the log, so only a checkpoint preserves them.
                    redriven = 0 < self._calls.since_redrive_s < time.monotonic() - turn.at_s
                    if (redriven or self._is_due(turn)) and self._is_worth_storing(key):
                        await self._take(turn, partial(self._upload, key, turn))
                if self._erased() and (not self._pruning.failure or self._is_due(self._pruning)):
                    await self._take(self._pruning, self._replace_erased)
                if self._is_due(self._pruning):
                    await self._take(self._pruning, self._prune)
        finally:
            self._pruner.stopping.set()

    async def upload_last(self) -> None:
        """Uploads what a restore could not replay from the log. Call it after the loop has ended.

        Those are the rows of files and Kafka topics, and redrives. Raises AlderError(UNAVAILABLE),
        which names the shards that are not saved.
        """
        unsaved, cause = {}, f"it took more than {LAST_UPLOADS_S:g} s"
        for key, collection in self._shards.owned().items():
            turn = self._turns.setdefault(key, _Turn())
            is_redriven = 0 < self._calls.since_redrive_s < time.monotonic() - turn.stored_s
            if (collection.has_external_sources or is_redriven) and self._is_worth_storing(key):
                unsaved[key] = f"{collection.name}/{key[1]}"
        with suppress(TimeoutError):
            async with asyncio.timeout(LAST_UPLOADS_S):
                for key, turn in [(key, self._turns[key]) for key in unsaved]:
                    await self._take(turn, partial(self._upload, key, turn))
                    if turn.failure:
                        cause = turn.failure.message
                    else:
                        del unsaved[key]
        if unsaved:
            raise unavailable(
                f"{self._node_id} has stopped, but {self._store.store.url} may lack rows "
                f"of the shards {', '.join(unsaved.values())}: {cause}. Keep the leaf's directory, "
                "and start it again to save them"
            )

    def purged_until(self, key: ShardKey) -> int:
        """The offset after the last erasure record whose data no checkpoint of a shard has."""
        return self._turns[key].purged_until if key in self._turns else 0

    def problems(self) -> list[common_pb2.Problem]:
        """The current failures of checkpoint uploads and pruning."""
        found = [
            problem_of(collection.name, f"checkpoint of shard {key[1]} on {self._node_id}", error)
            for key, turn in self._turns.items()
            if (error := turn.failure) and (collection := self._shards.collection(key))
        ]
        if error := self._pruning.failure:
            found.append(problem_of("checkpoints", f"pruning on {self._node_id}", error))
        return found

    def _is_due(self, turn: _Turn) -> bool:
        interval_s = self._settings.checkpoint_interval_s
        return time.monotonic() - turn.at_s >= (interval_s / 10 if turn.failure else interval_s)

    def _is_worth_storing(self, key: ShardKey) -> bool:
        shard = self._shards.get(key) if self._shards.placement.serves(key) else None
        return shard is not None and not shard.missing and bool(shard.view.positions.offsets)

    async def _take(self, turn: _Turn, work: Callable[[], Awaitable[object]]) -> None:
        turn.at_s = time.monotonic()
        try:
            if self._check_store:
                await self._check_store()
            await work()
        except AlderError as error:
            if turn.failure is None:
                logger.warning("checkpoints: %s", error.message)
            turn.failure = error
        else:
            turn.failure, turn.stored_s = None, turn.at_s

    async def _upload(self, key: ShardKey, turn: _Turn) -> ShardName:
        if not self._is_worth_storing(key):
            raise unavailable(f"shard {key[1]} has stopped serving")
        placement, view = self._shards.placement, self._shards.all()[key].view
        entry = next(one for one in placement.fed[key].shards if one.shard == key[1])
        name = ShardName.of(placement.snapshot, placement.fed[key], entry)
        content = f"{view.counters.digest:x}/{view.counters.quarantined}"
        stored, purged_until = await self._store.newest(name), view.erasures.purged_until
        has_erased = stored is not None and stored.purged_until < purged_until
        rank = sum(map(placement.is_live, entry.leaves[: entry.leaves.index(self._node_id)]))
        if stored is not None and not has_erased:
            at = PositionVector.from_proto(stored.parts[0].positions)
            is_behind = not view.positions.reaches(at)
            # An outdated list would keep the objects of expired rows. Replicas have different ones.
            objects = {one.blocks.location.name for one in view.segments if one.blocks.location}
            is_listed = rank or objects == {one.sha256 for one in stored.parts[0].objects}
            if at.reaches(view.positions) and (
                is_behind or (stored.content == content and is_listed)
            ):
                return name
            if stored.backup_id != turn.stored_id:
                turn.stored_id, turn.missed = stored.backup_id, 0
        turn.missed += 1
        if has_erased or turn.missed > TURNS_PER_RANK * rank:
            revision, server = placement.snapshot.revision, placement.snapshot.identity.name
            await self._store.upload(self._node, name, revision, content, purged_until, server)
        return name

    def _erased(self) -> dict[ShardKey, int]:
        """The shards whose checkpoints may have erased rows, and how far each shard is purged."""
        return {
            key: until
            for key, turn in self._turns.items()
            if (shard := self._shards.get(key))
            and (until := shard.view.erasures.purged_until) > turn.purged_until
            and self._is_worth_storing(key)
            # The checkpoints of a shard that was split or merged stay until it has drained.
            and all(
                one.state is not ReplicaState.DRAINING
                for one in self._shards.owned()[key].in_transit
            )
        }

    async def _replace_erased(self) -> None:
        replaced = {}
        for key, until in self._erased().items():
            if self._is_worth_storing(key):
                await self._store.delete_unpurged(await self._upload(key, self._turns[key]), until)
                replaced[key] = until
        await self._store.run(partial(self._pruner.prune, self._shards.placement.snapshot))
        await self._store.run(partial(self._pruner.delete_all_unused, logger.debug))
        for key, until in replaced.items():
            self._turns[key].purged_until = until

    async def _prune(self) -> None:
        snapshot = self._shards.placement.snapshot
        live = (one.node_id for one in snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF))
        if min(live, default="") == self._node_id:
            await self._store.run(partial(self._pruner.prune, snapshot))
