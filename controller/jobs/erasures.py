"""Runs the erasures in the catalog until they have a receipt.

An erasure's record is appended to the log, from which every replica learns of it and purges itself.
Meanwhile the log rewrites its own blocks. Every step can be repeated, so any controller can resume.

Only locations are stored: in the log for restored replicas, and in the catalog for tailers. Shards
hide the rows (:mod:`leaf.shard.erasing`), and they and the log then purge their files
(:mod:`alder_common.store.purging`). An UPDATE that has read the rows conflicts with the erasure.
What other rows took from an erased record stays: the retention clock, a partition's highest log
time, an inherited version, or an unsent value that a later change event inherited first.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import PurePath
from typing import Final

from alder.catalog.erasures import Erasure
from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.shards import ReplicaState
from alder.conversion import log_records
from alder.errors import AlderError
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.records.erasures import ERASURE, ERASURES_PARTITION, Offsets, RecordSet
from alder_common.tasks.supervisor import Supervisor
from controller.alerts import edits as alerts
from controller.catalog import Catalog
from controller.changes import CatalogState, Change
from controller.collections import erasures
from controller.jobs.storage import Storage
from controller.jobs.survey import Survey
from controller.placement.reports import Reports

logger = logging.getLogger(__name__)
EraseLog = Callable[[str, Mapping[int, Offsets]], Awaitable[None]]
"""Removes records, given by partition, from the files of the log's topic with this id."""
_Step = Callable[[Collection, Sequence[Erasure]], Awaitable[None]]
_POLL_S: Final = 0.2
_RETRY_S: Final = 2.0
_APPEND_S_MAX: Final = 30.0
_QUIET_US: Final = 3_000_000
"""An erasure reports what it waits for only after this time, because that changes the catalog."""


@dataclass(eq=False, repr=False)
class ErasureJobs:
    """Use it between :meth:`start` and :meth:`close`. A log in Kafka has no ``erase_log``."""

    catalog: Catalog
    survey: Survey
    log: LogClient
    erase_log: EraseLog | None
    storage: Storage | None = None
    _loops: Supervisor = field(default_factory=Supervisor)
    _erased: set[tuple[str, int]] = field(default_factory=set)
    """The topic and number of the running erasures whose records are gone from the log."""

    async def start(self) -> None:
        """Starts two tasks, so that a long rewrite does not delay the hiding of other rows."""
        self._loops.supervise("erasure announcement", lambda: self._repeat(self._announce, False))
        self._loops.supervise("erasure removal", lambda: self._repeat(self._remove, True))

    async def close(self) -> None:
        """Stops the tasks. Erasures stay in their current state."""
        await self._loops.close()

    async def _repeat(self, step: _Step, is_announced: bool) -> None:
        while True:
            pause_s = 0.0
            for collection in self.catalog.state.snapshot.collections.values():
                running = (one for one in collection.erasures if not one.finished_us)
                due = [one for one in running if bool(one.log_ends) == is_announced]
                if due and not collection.topic:
                    pause_s = max(pause_s, await self._try(step, collection, due))
            await (asyncio.sleep(pause_s) if pause_s else self.catalog.changed())

    async def _try(self, step: _Step, collection: Collection, due: Sequence[Erasure]) -> float:
        """Runs a step, and returns the time until the next one."""
        try:
            await step(collection, due)
        except AlderError as error:
            logger.warning("an erasure in %s has to wait: %s", collection.name, error)
            with suppress(AlderError):
                await self._put(collection, due[0], replace(due[0], waits_for=error.message))
            return _RETRY_S
        return _POLL_S if _now_us() - due[-1].started_us < 10 * _QUIET_US else _RETRY_S

    async def _announce(self, collection: Collection, due: Sequence[Erasure]) -> None:
        for erasure in due:
            own = RecordSet.decode(erasure.records).of_log
            ends = {number: int(offsets[-1]) + 1 for number, offsets in own.items()}
            # A key's later records must not reach a replica before the erasure does, or they could
            # inherit erased values or versions. Only their own partition guarantees that order.
            for number in sorted({0, *(own if collection.keyed else ())}, reverse=True):
                if not erasures.is_current(self.catalog.state.snapshot, collection, erasure):
                    return  # The name may now belong to another collection.
                ends[number] = await self._append(collection, number, ERASURE + erasure.records)
            log_ends = tuple(ends.get(number, 0) for number in range(max(ends) + 1))
            await self._put(collection, erasure, replace(erasure, log_ends=log_ends, waits_for=""))

    async def _append(self, collection: Collection, partition: int, value: bytes) -> int:
        async def requests() -> AsyncIterator[log_pb2.AppendRequest]:
            records = log_records.encode([value])
            yield log_pb2.AppendRequest(
                topic=collection.name,
                topic_id=collection.topic_id,
                partition=partition,
                records=records,
            )

        return (await self.log.append(requests(), _APPEND_S_MAX)).token.positions[0].next_offset

    async def _remove(self, collection: Collection, due: Sequence[Erasure]) -> None:
        topic_id = collection.source(LOG_SOURCE).topic_id
        if self.erase_log and (
            new := [one for one in due if (topic_id, one.number) not in self._erased]
        ):
            records = RecordSet.union(RecordSet.decode(one.records) for one in new)
            await self.erase_log(topic_id, records.of_log)
            if self.storage:
                await self.storage.erase(topic_id, records.of_log)
            self._erased.update((topic_id, one.number) for one in new)
        snapshot = self.catalog.state.snapshot
        if not (readers := erasures.readers_of(snapshot, collection)):
            return
        only = readers[0].collection_id if len(readers) == 1 else 0
        reports = await self.survey.reports(snapshot, leaf_pb2.ReplicasRequest(collection_id=only))
        for erasure in due:
            if _was_missed(readers, reports, erasure.log_ends[0]):
                await self._put(collection, erasure, replace(erasure, log_ends=()))
            elif waits_for := next(_unpurged(readers, reports, erasure.log_ends[0]), ""):
                if _now_us() - erasure.started_us > _QUIET_US:
                    await self._put(collection, erasure, replace(erasure, waits_for=waits_for))
            else:
                others = list(_out_of_reach(snapshot, collection, reports))
                if self.storage:
                    others += await self.storage.purge(collection, erasure.log_ends[0])
                others = list(dict.fromkeys(others))
                if not self.erase_log and RecordSet.decode(erasure.records).of_log:
                    others.append(f"the Kafka topic of the log of {collection.name}")
                await self._put(
                    collection, erasure, erasures.finished(readers[0], erasure, others, _now_us())
                )
                self._erased.discard((topic_id, erasure.number))

    async def _put(self, collection: Collection, old: Erasure, new: Erasure) -> None:
        def decide(now: CatalogState) -> Sequence[Change]:
            changes = erasures.updated(now.snapshot, collection, old, new)
            return changes and [*changes, *alerts.erased(now, collection.name)]

        await self.catalog.change(decide)


def _was_missed(readers: Sequence[Collection], reports: Reports, until: int) -> bool:
    """True if a replica has passed the erasure record without reading it, as after a seek."""
    return any(
        reports.of(one.collection_id, replica).erased_until
        < until
        <= reports.positions(one.collection_id, replica)[ERASURES_PARTITION]
        for one in readers
        for replica in one.fed_replicas()
    )


def _unpurged(readers: Sequence[Collection], reports: Reports, until: int) -> Iterator[str]:
    for one in readers:
        for replica in (*one.fed_replicas(), *one.in_transit):
            name = f"{one.name}/{replica.shard} on {replica.leaf}"
            report = reports.of(one.collection_id, replica)
            if replica.state is ReplicaState.DROPPED:
                if replica.leaf in reports.by_leaf and not reports.is_deleted(
                    one.collection_id, replica
                ):
                    yield f"{name} is being deleted"
            elif not report.open:
                yield f"{name} is down or being built; see `alder shards`"
            elif report.erased_until < until:
                yield f"{name} has not read the erasure yet; see `alder status`"
            elif report.purged_until < until:
                yield f"{name} is rewriting its files, or waits for a query or backup"


def _out_of_reach(snapshot: Snapshot, collection: Collection, reports: Reports) -> Iterator[str]:
    for name, node in snapshot.nodes.items():
        if name in reports.by_leaf:
            yield from reports.by_leaf[name].storage_copies
            for path in reports.by_leaf[name].unused_replicas:
                if PurePath(path).parent.name.partition("-")[2] in (
                    collection.name,
                    collection.storage_name,
                ):
                    yield f"the unused replica {path} on {name}"
        elif node.role == catalog_pb2.NODE_ROLE_LEAF:
            yield f"former replicas on {name}, which did not respond"


def _now_us() -> int:
    return time.time_ns() // 1_000
