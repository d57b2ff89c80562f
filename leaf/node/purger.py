"""Drives the purges of a leaf's shards after erasures (:mod:`leaf.shard.purging`)."""

import asyncio
import gc
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from alder.errors import AlderError, Reason
from alder_common.backup.checkpoints import held_in
from leaf.node.maintenance import Maintenance
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.replica_directory import LINKS, links_prefix
from leaf.node.served import ServedShard
from leaf.node.threads import uninterrupted
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
_POLL_S: Final = 0.05
_COLLECT_S: Final = 3.0
_COLLECT_RARELY_S: Final = 20.0
_PAUSED_SHARE_MAX: Final = 0.001
"""A collection pauses all threads, so without a purge it may take only this share of the time."""


@dataclass(slots=True)
class _Purge:
    steps: Iterator[bool] | None = None
    retry_at_s: float = 0.0


@dataclass(eq=False, repr=False)
class Purger:
    """Runs one step at a time. ``changed`` and ``suspect`` are as for :class:`Maintenance`."""

    shards: Shards
    maintenance: Maintenance
    threads: Executor
    settings: LeafSettings
    changed: Callable[[], None]
    suspect: Callable[[ShardKey], None]
    _running: dict[Shard, _Purge] = field(default_factory=dict)

    async def run_forever(self) -> None:
        """Purges shards until cancelled."""
        while True:
            await self._advance_all()
            await asyncio.sleep(_POLL_S if self._running else self.settings.sync_interval_s)

    async def _advance_all(self) -> None:
        active = self.shards.active().items()
        due = {key: one for key, one in active if one.view.erasures.needs_purge}
        self._running = {one: self._running.get(one) or _Purge() for one in due.values()}
        for key, shard in due.items():
            self.shards.note_use(key)
            purge = self._running[shard]
            try:
                if time.monotonic() >= purge.retry_at_s:
                    await self._advance(key, shard, purge)
            except (AlderError, OSError) as error:
                logger.warning(
                    "erased rows can't be removed from shard %s yet: %s", key, str(error)
                )
                self._running[shard] = _Purge(None, time.monotonic() + self.settings.retry_s)
                if isinstance(error, AlderError) and error.reason is Reason.CORRUPT:
                    self.suspect(key)

    async def _advance(self, key: ShardKey, shard: Shard, purge: _Purge) -> None:
        """Runs the steps of a purge until it has to wait, or ends."""
        steps = purge.steps or shard.purging.steps(partial(_links_to, shard.path))
        waits: bool | None = False
        while waits is False and self.shards.get(key) is shard:
            self.maintenance.check_disk_space()
            with self.shards.using([key]):
                waits = await uninterrupted(self.threads, lambda: next(steps, None))
        purge.steps = steps if waits else None
        self.maintenance.start_due_work(key)
        self.changed()


async def release_snapshots_forever(shards: Callable[[], Mapping[ShardKey, ServedShard]]) -> None:
    """Runs Python's garbage collector regularly, and often while a shard is being purged.

    The exception of a failed query can hold old segments in a reference cycle, and so their files
    and objects. A process whose memory does not grow would never collect it.
    """
    due_s = time.monotonic() + _COLLECT_RARELY_S
    while True:
        await asyncio.sleep(_COLLECT_S)
        is_due = time.monotonic() >= due_s
        if is_due or any(one.view.erasures.needs_purge for one in shards().values()):
            before_s = time.thread_time()
            gc.collect()
            rest_s = (time.thread_time() - before_s) / _PAUSED_SHARE_MAX
            due_s = time.monotonic() + max(rest_s, _COLLECT_RARELY_S)


def _links_to(replica: Path) -> list[Path]:
    leaf = replica.parents[1]
    return [*held_in(leaf), *leaf.glob(f"{LINKS}/*/{links_prefix(replica)}*")]
