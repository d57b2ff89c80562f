"""The maintenance loop of a leaf: syncs the WALs of shards, seals live tails, merges segments.

Each shard can have one seal, and further ones while they would keep the seal workers busy. One
merge runs per leaf. Pushes and queries continue meanwhile. A failed seal or merge changes nothing
and is retried, in smaller pieces if it keeps failing. While the disk has too little free space,
pushes are rejected and nothing is sealed or merged, but queries are still served.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from itertools import chain, islice
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.processes.memory_allocator import give_back_memory
from alder_common.tasks.supervisor import report_failure
from alder_common.telemetry.latency import LATENCIES, Timed
from leaf.node.open_shards import IDLE_SHARDS_PER_ROUND, Follower, ShardKey, Shards
from leaf.node.worker_processes import WorkerProcesses, on_build_failure
from leaf.segment.builder import SealedSegment
from leaf.settings import LeafSettings
from leaf.shard.seal_plan import SealPlan
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
GIVE_BACK_S: Final = 2.0
"""The minimum interval at which free memory is returned to the operating system after seals."""
MERGE_RETRY_S: Final = 60.0
"""Time after which a merge that failed is tried again."""
SHARED_MERGE_ROWS_MIN: Final = 1 << 18
"""A smaller merge gains less from more worker processes than it takes to start them."""
BULK_SEALS: Final = 3
"""In a bulk load, the leaf seals this many times ``seal_bytes`` within ``merge_rest_s``."""
TURNS_PER_ROUND: Final = IDLE_SHARDS_PER_ROUND
"""How many idle shards one maintenance round visits."""
SUSPENDS_PER_ROUND: Final = 20
"""How many idle stores one round closes. More would delay the next syncs."""


class Maintenance:
    """Background work on the open shards. Everything here runs on the event loop."""

    def __init__(
        self,
        shards: Shards,
        follower: Follower,
        workers: WorkerProcesses,
        threads: Executor,
        settings: LeafSettings,
        disk_free_bytes: Callable[[], int],
        changed: Callable[[], None],
        suspect: Callable[[ShardKey], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """The callback ``changed`` runs after each seal and each merge.

        The callback ``suspect`` is called with the key of a shard that seems damaged. ``clock``
        returns the time in seconds.
        """
        self._shards = shards
        self._follower = follower
        self._workers = workers
        self._threads = threads
        self._merge_thread = ThreadPoolExecutor(1, "leaf-merge")
        self._settings = settings
        self._disk_free_bytes = disk_free_bytes
        self._changed = changed
        self._suspect = suspect
        self._clock = clock
        self._disk_problem = ""
        self._seals: dict[ShardKey, list[asyncio.Task[bool]]] = {}
        """The tasks of the shards that are being sealed, oldest first."""
        self._merge: asyncio.Task[None] | None = None
        self._merge_from_s: dict[ShardKey, float] = {}
        self._reopened_s = clock()
        self._tails: dict[ShardKey, int] = {}
        """The last measured size of each live tail. A push measures only its own shards."""
        self._tail_bytes = 0
        self._turns: list[ShardKey] = []
        self._opened: set[ShardKey] = set()
        """The shards whose files were open in the last round."""
        self._sealed = False
        self._recent_seals: list[tuple[float, int]] = []
        """When each has begun, and the size of its rows. The merge thread reads it too."""
        self._draining = False
        self._gave_back_s = clock()

    async def run_forever(self) -> None:
        """Syncs shards, and starts seals and merges when they are due. Runs until cancelled."""
        loop = asyncio.get_running_loop()
        self._count_tails()
        while True:
            await self.measure_free_disk()
            await asyncio.sleep(self._settings.sync_interval_s)
            keys = self._next_round()
            await self._maintain_shards(keys)
            await self._suspend_idle_stores(keys)
            if self._merge is None:
                self._workers.end_merging()
            if self._sealed and self._clock() - self._gave_back_s >= GIVE_BACK_S:
                self._sealed, self._gave_back_s = False, self._clock()
                if not self._seals:
                    self._workers.give_back_memory()
                await loop.run_in_executor(self._threads, give_back_memory)
            if self._clock() - self._reopened_s >= self._settings.retry_s:
                self._reopened_s = self._clock()
                await self._reopen()

    async def measure_free_disk(self) -> None:
        """Checks whether the disk has enough free space for pushes."""
        loop = asyncio.get_running_loop()
        problem = await loop.run_in_executor(self._threads, self._look_at_disk)
        if problem != self._disk_problem:
            logger.warning("%s", problem or "the leaf's disk has free space again; accepting rows")
        self._disk_problem = problem

    def check_disk_space(self) -> None:
        """Raises AlderError(UNAVAILABLE) while the disk has too little free space for pushes."""
        if self._disk_problem:
            raise unavailable(self._disk_problem)

    def _look_at_disk(self) -> str:
        try:
            if self._disk_free_bytes() >= self._settings.disk_free_bytes_min:
                return ""
        except OSError as error:
            return (
                f"the leaf accepts no rows: its directory can't be used ({error}); is it mounted?"
            )
        return (
            f"less than {self._settings.disk_free_bytes_min >> 20} MiB are free on the leaf's "
            "disk, so the leaf accepts no rows but still serves queries; free up space, and "
            "ingestion resumes automatically"
        )

    def has_tail_space(self, keys: Iterable[ShardKey]) -> bool:
        """False while a push to these shards must wait until live tails are sealed.

        All live tails of a leaf share one size limit. Once the limit is reached, a shard accepts
        pushes only if its live tail is smaller than the limit divided by the number of shards. This
        keeps a bulk load from delaying other collections. The combined size of these small tails is
        at most the limit. So all live tails together never exceed twice the limit, plus the pushes
        in flight.
        """
        bytes_max = self._settings.tail_bytes_max
        if self._tail_bytes >= bytes_max:
            self._count_tails()
        return not any(self._is_crowded(key, bytes_max) for key in keys)

    def seal_if_due(self, key: ShardKey) -> None:
        """Starts sealing a shard's live tail if it is large enough.

        All live tails of a leaf share one size limit. When their total size reaches half of that
        limit, smaller live tails are sealed too. The threshold is then half of the limit, divided
        by the number of shards. Without this rule, many small tails could reach the limit without
        any of them being sealed.
        """
        if shard := self._shards.get(key):
            self._count_tail(key)
            self._seal_if_due(key, shard)

    def start_due_work(self, key: ShardKey) -> None:
        """Starts a seal or merge of a shard without waiting for the next round."""
        if shard := self._shards.get(key):
            self._seal_if_due(key, shard)
            self._merge_if_due(key, shard)

    def _seal_if_due(self, key: ShardKey, shard: Shard) -> None:
        if self._disk_problem or self._draining:
            return
        if earlier := tuple(self._seals.get(key, ())):
            # The numbers differ while a task is planning its seal, or that seal was abandoned.
            are_planned = len(earlier) == shard.sealing.running
            # With one more seal than workers, no worker is idle while a segment is published.
            has_slot = sum(map(len, self._seals.values())) <= self._settings.seal_workers
            is_due = are_planned and has_slot and shard.sealing.is_due
        else:
            is_crowded = self._is_crowded(key, self._settings.tail_bytes_max // 2)
            is_due = is_crowded or shard.sealing.is_due
        if is_due:
            task = asyncio.create_task(self._seal(key, earlier), name=f"leaf-seal-{key}")
            self._seals.setdefault(key, []).append(task)
            task.add_done_callback(partial(self._seal_ended, key))

    async def drain(self) -> None:
        """Aborts any running merge, and waits until no seal or merge runs."""
        self._draining = True
        self._workers.stop()
        while running := [*chain(*self._seals.values()), *([self._merge] if self._merge else [])]:
            await asyncio.wait(running)
        self._merge_thread.shutdown()

    async def _maintain_shards(self, keys: Iterable[ShardKey]) -> None:
        for key in keys:
            shard = self._shards.get(key)
            if shard is None:
                continue
            self._seal_if_due(key, shard)
            self._merge_if_due(key, shard)
            # Other loops do this work, and visit only active shards.
            if shard.missing or shard.view.erasures.needs_purge or shard.needs_reopening:
                self._shards.note_use(key)
            if shard.needs_maintenance or shard.failing:
                with self._shards.using([key]):
                    await self._sync(key, shard.maintain)

    async def _suspend_idle_stores(self, keys: Iterable[ShardKey]) -> None:
        if self._disk_problem:  # Reopening a store needs disk space.
            return
        idle_s = self._settings.store_idle_s
        self._opened.update(keys)
        found = ((key, self._shards.get(key)) for key in self._opened)
        opened = [(key, one) for key, one in found if one and not one.store.is_suspended]
        self._opened = {key for key, _ in opened}
        excess = max(0, len(opened) - self._settings.open_stores)
        idle = (key for key, shard in opened if shard.store.is_idle(idle_s))
        for key in islice(idle, min(excess, SUSPENDS_PER_ROUND)):
            with self._shards.using([key]) as shards:
                for shard in shards.values():
                    await self._sync(key, partial(shard.rest, idle_s))

    def _next_round(self) -> list[ShardKey]:
        """Chooses the shards that the next maintenance round visits.

        These are the recently used shards, plus the next few shards in rotation. If the total
        size of the live tails has reached half of its limit, the round includes all shards that are
        left in the rotation.
        """
        if not self._turns:
            self._count_tails()
            self._turns = list(self._tails)
        is_full = self._tail_bytes >= self._settings.tail_bytes_max // 2
        count = len(self._turns) if is_full else TURNS_PER_ROUND
        keys = {*self._shards.active_keys(), *self._turns[:count]}
        del self._turns[:count]
        return sorted(keys)

    def _is_crowded(self, key: ShardKey, size_bytes: int) -> bool:
        """True if all live tails together reach ``size_bytes``, and this shard's tail is large.

        A tail is large if its size is at least ``size_bytes`` divided by the number of shards.
        """
        return (
            self._tail_bytes >= size_bytes
            and self._tails.get(key, 0) * len(self._tails) >= size_bytes
        )

    def _count_tails(self) -> None:
        self._tails = {key: self._memory_of(shard) for key, shard in self._shards.all().items()}
        self._tail_bytes = sum(self._tails.values())

    def _count_tail(self, key: ShardKey) -> None:
        if shard := self._shards.get(key):
            size_bytes = self._memory_of(shard)
            self._tail_bytes += size_bytes - self._tails.get(key, 0)
            self._tails[key] = size_bytes

    def _memory_of(self, shard: Shard) -> int:
        """The size of a live tail in all processes together."""
        copies = self._settings.tail_copies
        return sum(chunk.size_bytes * (1 if chunk.file else copies) for chunk in shard.view.tail)

    def _seal_ended(self, key: ShardKey, task: asyncio.Task[bool]) -> None:
        self._seals[key].remove(task)
        if not self._seals[key]:
            del self._seals[key]
        self._count_tail(key)
        self._sealed = True
        self._changed()
        # Pushes may be waiting for space. After a failure, the next round retries.
        if _result("seal", task, of=f"shard {key}") and (shard := self._shards.get(key)):
            self._seal_if_due(key, shard)

    def _merge_if_due(self, key: ShardKey, shard: Shard) -> None:
        if self._merge is not None or self._disk_problem:
            return
        if self._follower.is_cut_off:
            shard.compaction.note_catalog_lost()
        if shard.compaction.due and self._clock() >= self._merge_from_s.get(key, 0.0):
            self._merge = asyncio.create_task(self._merge_segments(key), name=f"leaf-merge-{key}")
            self._merge.add_done_callback(self._merge_ended)

    def _merge_ended(self, task: asyncio.Task[None]) -> None:
        self._merge = None
        _result("segment merge", task)
        self._changed()

    async def _merge_segments(self, key: ShardKey) -> None:
        with self._shards.using([key]) as shards:
            for shard in shards.values():
                call = partial(self._merge_on_thread, key, shard)
                try:
                    await asyncio.get_running_loop().run_in_executor(self._merge_thread, call)
                except AlderError as error:
                    is_aborted = self._draining and error.reason is Reason.UNAVAILABLE
                    if is_aborted or self._shards.get(key) is not shard:
                        return
                    logger.error("segments of shard %s could not be merged: %s", key, error)
                    self._merge_from_s[key] = self._clock() + MERGE_RETRY_S
                    if error.reason is Reason.CORRUPT:
                        self._suspect(key)
                except Exception:
                    self._merge_from_s[key] = self._clock() + self._settings.retry_s
                    raise

    def _merge_on_thread(self, key: ShardKey, shard: Shard) -> None:
        shard.compaction.purge()
        shard.compaction.archive_if_due()
        plan = shard.compaction.begin()
        if plan is None:
            return
        rows = sum(one.rows for one in shard.view.segments if one.number in plan.inputs)

        def is_urgent() -> bool:
            sealed_bytes = sum(size_bytes for _, size_bytes in self._seals_within_rest())
            in_bulk_load = sealed_bytes >= BULK_SEALS * self._settings.seal_bytes
            return shard.compaction.is_urgent(plan, in_bulk_load)

        # Merges of old segments are not urgent, and each of their workers needs more memory.
        is_large = SHARED_MERGE_ROWS_MIN <= rows <= self._settings.segment_rows_max
        is_shared = is_large and not self._seals and not is_urgent()
        workers = self._settings.merge_workers if is_shared else 1
        try:
            with (
                LATENCIES.timing(Timed.SEGMENT_MERGE),
                on_build_failure(partial(shard.compaction.note_failure, plan)),
                self._workers.merging(
                    lambda: self._shards.get(key) is shard, workers, is_urgent
                ) as compute,
            ):
                shard.compaction.merge(plan, compute, workers)
        finally:
            shard.compaction.end(plan)

    def _seals_within_rest(self) -> list[tuple[float, int]]:
        since_s = self._clock() - self._settings.merge_rest_s
        return [one for one in self._recent_seals if one[0] > since_s]

    async def _sync(self, key: ShardKey, write: Callable[[], object]) -> None:
        tending = asyncio.get_running_loop().run_in_executor(self._threads, write)
        try:
            await asyncio.shield(tending)
        except AlderError as error:
            logger.error("shard %s can't be synced: %s", key, error)
            if error.reason is Reason.CORRUPT:
                self._suspect(key)
        except Exception as error:  # noqa: BLE001 - the other shards must still be synced
            report_failure("leaf maintenance", error, of=f"shard {key}")
        finally:
            await asyncio.wait({tending})

    async def _reopen(self) -> None:
        """Retries shards that failed to open, and reopens shards that can't be written.

        After a failed write, RocksDB rejects all writes until the store is reopened. The opening is
        shielded from cancellation, because otherwise a leaf that stops meanwhile would never close
        the store.
        """
        await self.measure_free_disk()
        if self._disk_problem:
            return
        for key, shard in self._shards.active().items():
            if shard.needs_reopening:
                logger.info("reopening shard %s, because it can't be written", key)
                await asyncio.shield(self._shards.reopen(key))
                self._merge_from_s.pop(key, None)
        await asyncio.shield(self._shards.open_missing())
        self._changed()

    async def _seal(self, key: ShardKey, earlier: Sequence[asyncio.Task[bool]]) -> bool:
        """Returns True if a segment was published, which waits for the ``earlier`` seals."""
        loop = asyncio.get_running_loop()
        with self._shards.using([key]) as shards:
            for shard in shards.values():
                plan = await loop.run_in_executor(self._threads, shard.sealing.begin)
                if plan is None:
                    break
                size_bytes = sum(chunk.size_bytes for chunk in plan.tail)
                self._recent_seals = [*self._seals_within_rest(), (self._clock(), size_bytes)]
                if plan.plain:
                    logger.warning("sealing rows of shard %s without indexes, after failures", key)
                try:
                    self._seal_if_due(key, shard)
                    with on_build_failure(partial(shard.sealing.note_failure, plan)):
                        sealed = await self._build_segment(plan, earlier)
                    publish = partial(shard.sealing.publish, plan, sealed)
                    return await loop.run_in_executor(self._threads, publish)
                except AlderError as error:
                    logger.error("shard %s could not be sealed, retrying: %s", key, error)
                    if error.reason is Reason.CORRUPT:
                        self._suspect(key)
                finally:
                    shard.sealing.end(plan)
        return False

    async def _build_segment(
        self, plan: SealPlan, earlier: Sequence[asyncio.Task[bool]]
    ) -> SealedSegment:
        """Builds a segment. Returns or raises only after the ``earlier`` seals have ended."""
        try:
            with LATENCIES.timing(Timed.SEGMENT_SEAL):
                return await self._workers.seal(
                    plan.tail, plan.cluster_by, plan.indexes, self._threads, plan.plain
                )
        finally:
            if earlier:
                await asyncio.wait(earlier)


def _result[T](what: str, task: asyncio.Task[T], of: str = "") -> T | None:
    """The result of a finished task; None if it was cancelled or failed, which is reported."""
    if task.cancelled():
        return None
    if (error := task.exception()) is not None:
        report_failure(what, error, of)
        return None
    return task.result()
