"""Repairs replicas in which a query, a check or maintenance found damage.

First the whole shard is read to confirm the damage, so that a false alarm does not discard an
intact replica. A damaged replica is replaced with a copy (:mod:`leaf.node.copying`). If no copy is
available, the replica is wiped, and the tailers refill it from the start of its sources. A replica
is wiped only if the sources still have all their records, because otherwise rows would be lost for
good.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from alder.common_errors import corrupt
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import common_pb2
from alder_common.cluster.source_history import History
from alder_common.interfaces.health import problem_of
from alder_common.logs.lines import is_defect
from alder_common.tasks.supervisor import report_failure
from leaf.node.copying.copier import Copier
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.replica_directory import beyond_repair
from leaf.node.served import ServedShard
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
FAILED_RETRY_S: Final = 5.0


def check_complete(shards: Mapping[ShardKey, ServedShard]) -> None:
    """Raises AlderError(UNAVAILABLE) if a shard may lack rows that it has served before (I8)."""
    for (_, number), shard in shards.items():
        if shard.missing:
            raise _refilling(number, shard)


def _refilling(number: int, shard: ServedShard) -> AlderError:
    state = State.CANNOT_REFILL if shard.is_stuck else State.REFILLING
    return AlderError(Reason.UNAVAILABLE, f"shard {number} {shard.missing}", state=state)


@dataclass(eq=False, repr=False)
class Repair:
    """Checks shards that may be damaged, and repairs them. Runs on the event loop.

    A shard that was found intact or unrepairable is not checked again for ``retry_s`` seconds.
    """

    shards: Shards
    copier: Copier
    history: History
    threads: Executor
    retry_s: float
    changed: Callable[[], None]
    clock: Callable[[], float] = time.monotonic
    _tasks: dict[ShardKey, asyncio.Task[None]] = field(default_factory=dict)
    _again_from_s: dict[ShardKey, float] = field(default_factory=dict)
    _unrepairable: dict[ShardKey, str] = field(default_factory=dict)

    def suspect(self, key: ShardKey) -> None:
        """Starts a check for damage on a shard that could not be read."""
        if key not in self._tasks and self.clock() >= self._again_from_s.get(key, 0.0):
            self._tasks[key] = asyncio.create_task(self._repair(key), name=f"leaf-repair-{key}")
            self._tasks[key].add_done_callback(lambda task: self._ended(key, task))

    def forget(self, key: ShardKey) -> None:
        """Clears a replica's mark as unrepairable. Called when the replica is replaced."""
        self._unrepairable.pop(key, None)

    def on_error(self, error: AlderError, keys: Sequence[ShardKey]) -> AlderError:
        """Handles the error of a request that used the shards ``keys``; returns the error to raise.

        A CORRUPT error starts a check of these shards. If one of them is known to be unrepairable,
        the reason is appended to the error's message.
        """
        if error.reason is not Reason.CORRUPT:
            return error
        for key in keys:
            self.suspect(key)
        reasons = [self._unrepairable[key] for key in keys if key in self._unrepairable]
        message = "; ".join([error.message, *reasons[:1]])
        return AlderError(error.reason, message, **error.metadata)

    def problems(self, node_id: str) -> list[common_pb2.Problem]:
        """Returns the known problems of the shards that this leaf serves.

        Each problem includes the error with which queries on that shard fail.
        """
        return [
            problem_of(collection.name, f"shard {key[1]} on {node_id}", error)
            for key, collection in self.shards.owned().items()
            if self.shards.placement.serves(key) and (error := self.problem(key))
        ]

    async def drain(self) -> None:
        """Waits until nothing is being repaired."""
        while self._tasks:
            await asyncio.wait(self._tasks.values())

    def problem(self, key: ShardKey) -> AlderError | None:
        """The known problem of a replica, as an error; None if there is none."""
        shard = self.shards.get(key)
        if shard is None:
            return self.shards.refusal([key])
        if key in self._unrepairable:
            return corrupt(self._unrepairable[key])
        return _refilling(key[1], shard) if shard.missing else None

    def _ended(self, key: ShardKey, task: asyncio.Task[None]) -> None:
        del self._tasks[key]
        self._again_from_s[key] = self.clock() + self.retry_s
        if not task.cancelled() and (error := task.exception()) is not None:
            if is_defect(error):
                report_failure("repair", error, of=f"shard {key}")
            else:
                logger.error("shard %s could not be repaired: %s", key, error)
            # The check was inconclusive, so let a query that hits the damage restart it soon.
            self._again_from_s[key] = self.clock() + min(self.retry_s, FAILED_RETRY_S)
        self.changed()

    async def _repair(self, key: ShardKey) -> None:
        run = partial(asyncio.get_running_loop().run_in_executor, self.threads)
        with self.shards.using([key]) as held:
            if (shard := held.get(key)) is None:
                return
            damage = anywhere = await run(shard.damage)
            if not damage and self.copier.has_sources(key):
                anywhere = await run(lambda: next(shard.scrub().damages_everywhere(), ""))
        if anywhere and not await self._replace(key, shard, anywhere) and damage:
            await self._empty(key, shard, damage)

    async def _replace(self, key: ShardKey, shard: Shard, damage: str) -> bool:
        if not self.copier.has_sources(key):
            return False
        logger.error("shard %s is damaged, looking for a copy: %s", key, damage)
        shard.completeness.being_replaced = True
        self.shards.note_use(key)
        self.changed()
        try:
            return await self.copier.replace(key)
        finally:
            shard.completeness.being_replaced = False

    async def _empty(self, key: ShardKey, shard: Shard, damage: str) -> None:
        collection = self.shards.collection(key)
        if collection is None:
            return
        if missing := await self.history.missing(collection):
            because = beyond_repair(shard.path, self.shards.node_id, missing)
            why = f"the replica can't be built again, {because}"
            self._unrepairable[key] = why
            logger.error("shard %s is damaged (%s): %s", key, damage, why)
            return
        self.forget(key)
        logger.error("shard %s is damaged and is built again from the log: %s", key, damage)
        await self.shards.rebuild(key)
