"""Saves the catalog and the log to object storage in rounds, and ends grace periods.

If the store fails, the server goes on, and the log stays on the disk. If another copy of the data
directory has taken the store, the process stops.
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1 import common_pb2
from alder_common.backup import points
from alder_common.backup.claims import DELETIONS
from alder_common.backup.manifest import LOG
from alder_common.backup.ownership import NotOwner, servers_in
from alder_common.backup.pins import delete_restored_pin
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import MARKER
from alder_common.interfaces.health import problem_of
from alder_common.records.erasures import Offsets
from alder_common.tasks.supervisor import Supervisor
from alder_log import EmbeddedLog
from alder_log.archive.archiver import Archiver
from alder_log.archive.reader import ArchiveReader
from alder_log.topics import Topic
from alder_server.saving import contents
from alder_server.saving.drops import Drops
from alder_server.saving.newest_checkpoints import NewestCheckpoints
from alder_server.saving.owner import ServerOwner
from alder_server.saving.point_writer import PointWriter, Saved
from alder_server.saving.turns import Turns
from controller.service import Controller

logger = logging.getLogger(__name__)
TRIMS_PER_ROUND: Final = 3
"""A round takes so many times ``trim_interval_s``."""
PATIENCE_S: Final = 10.0
"""How long a start or a DROP waits for the store, and a stop for its first response."""
LAST_ROUND_S: Final = 60.0
"""How long a stop may take to save, if the store responds."""
_LAST_ATTEMPTS: Final = 3
_TICKS_PER_ROUND: Final = 30
_CHECK_S: Final = 3_600.0
_STORE: Final = ""
"""Stands for the whole store among the names of collections."""


class Saver:
    """Implements :class:`controller.jobs.storage.Storage`, on the controller's event loop.

    ``stop`` ends the process with an error.
    """

    def __init__(
        self,
        reader: ArchiveReader,
        data: Path,
        controller: Controller,
        log: EmbeddedLog,
        grace_s: float,
        stop: Callable[[Exception], None],
    ) -> None:
        self._reader, self._data, self._controller, self._log = reader, data, controller, log
        self._store, self._grace_s, self._stop = reader.store, grace_s, stop
        self._round_s = TRIMS_PER_ROUND * log.settings.trim_interval_s
        self._owner = ServerOwner(reader, data, controller, log)
        self._pruner = Pruner(reader.store)
        self._lock = asyncio.Lock()
        """Held while points are listed or deleted."""
        self._turns = Turns()
        self._loops = Supervisor()
        self._failures: dict[str, AlderError] = {}
        self._lost: dict[str, AlderError] = {}
        self._others: list[str] = []
        self._complete_s = time.monotonic()
        """The store has all that was acknowledged before this time."""
        self._saved_s: dict[str, float] = {}
        """When the last successful save of each topic began."""
        self._seen = 0, -math.inf
        """The catalog's revision and the last drop, when definitions were last saved."""
        self._edited_us: dict[str, int] = {}
        self._checked_s = -math.inf
        self._has_lost_store = False
        """Another copy of the directory has taken the store."""

    async def start(self) -> None:
        """Raises NotOwner if the store says at once that this directory must not use it."""
        owner, reader = self._owner, self._reader
        await owner.choose_name()
        self._archiver = Archiver(self._log, reader, owner.name, owner.check)
        checkpoints = NewestCheckpoints(self._store, self._round_s / 4)
        self._points = PointWriter(
            reader, owner, self._controller, self._log, self._archiver, checkpoints
        )
        self._drops = Drops(self._points, self._turns, self._grace_s)
        await self._briefly(self._connect)
        if isinstance(error := self._failures.get(_STORE), NotOwner):
            raise error
        self._log.before_delete = self._save_last
        self._loops.supervise("restore points", self._save_forever)

    async def close(self) -> None:
        """Stops, after a last round. If that leaves anything unsaved, ends with an error."""
        await self._loops.close()
        self._pruner.stopping.set()
        self._owner.is_running = False
        if not self._has_lost_store:
            await self._briefly(self._last_round, LAST_ROUND_S)
        await self._turns.close()
        if not self._has_lost_store and (self._failures or self._unsaved_records()):
            self._stop(self._incomplete())

    def problems(self) -> list[common_pb2.Problem]:
        """The current failures."""
        found = *self._failures.items(), *self._lost.items()
        return [problem_of(name, "saving to object storage", error) for name, error in found]

    def describe(self) -> common_pb2.SavedState:
        """What the loss of all disks would cost now."""
        records = sum(self._unsaved_records().values())
        is_behind = records or self._failures or points.OF_CATALOG not in self._points.stored
        return common_pb2.SavedState(
            url=self._store.url,
            server=self._owner.name,
            unsaved_records=records,
            unsaved_s=time.monotonic() - self._complete_s if is_behind else 0,
            other_servers=self._others,
            positions={
                entries[0].name: saved.positions.to_proto()
                for topic_id, entries in self._points.entries.items()
                if entries[0].has_external_sources and (saved := self._points.saved.get(topic_id))
            },
        )

    async def erase(self, topic_id: str, records: Mapping[int, Offsets]) -> None:
        """Replaces the log's objects with these records, once the disk no longer has them."""
        async with self._turns.of(topic_id):
            if topic := self._topics().get(topic_id):
                await self._archiver.erase(topic, records)

    async def purge(self, collection: Collection, until: int) -> list[str]:
        """See :meth:`controller.jobs.storage.Storage.purge`."""
        topic_id, writer = contents.topic_id_of(collection), self._points
        async with self._turns.of(topic_id):
            await self._connect()
            await self._archiver.find_pins(topic_id)
            await writer.save(topic_id, self._topics().get(topic_id), until)
            async with self._lock:
                await writer.delete(writer.stored.get(topic_id, [])[:-1])
                forerunners = await self._drops.forerunners(collection)
        await self._reader.run(partial(delete_restored_pin, self._store, self._data / LOG))
        await self._wait_for_pruners()
        await self._reader.run(partial(self._pruner.delete_all_unused, logger.debug))
        await self._owner.check()
        url = self._store.url
        return [
            *(f"earlier versions of the objects in {url}",) * self._store.objects.keeps_versions,
            *(f"what the server {one} keeps in {url}" for one in self._others),
            *forerunners,
        ]

    async def lost_records(self, collection: Collection, gives_up: bool) -> int:
        """See :meth:`controller.jobs.storage.Storage.lost_records`."""
        await self._owner.check()
        async with self._turns.of(topic_id := contents.topic_id_of(collection)):
            topic = self._topics().get(topic_id)
            lost = await self._archiver.lost([topic] if topic else [])
            if gives_up:
                for partition, one in lost:
                    await self._archiver.give_up(partition, one)
                self._lost.pop(collection.name, None)
        return sum(one.end - one.begin for _, one in lost)

    async def _save_forever(self) -> None:
        due_s = 0.0
        while True:
            if (begun_s := time.monotonic()) >= due_s:
                await self._try(_STORE, self._round)
                due_s = begun_s + self._round_s / (5 if _STORE in self._failures else 1)
            elif _STORE not in self._failures:
                await self._try(_STORE, self._save_definitions)
            await asyncio.sleep(self._round_s / _TICKS_PER_ROUND)

    async def _briefly(self, work: Callable[[], Awaitable[None]], timeout_s: float = 0.0) -> None:
        try:
            async with asyncio.timeout(timeout_s or PATIENCE_S):
                await self._try(_STORE, work)
        except TimeoutError:
            self._failures[_STORE] = unavailable(f"{self._store.location} is slow to respond")

    async def _try(self, name: str, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except AlderError as error:
            if isinstance(error, NotOwner):
                self._has_lost_store = True
                self._stop(error)
            elif name not in self._failures:
                logger.warning("%s is not saved: %s", name or "the server", error.message)
            self._failures[name] = error.with_traceback(None)
        else:
            self._failures.pop(name, None)

    async def _connect(self) -> None:
        await self._owner.advance({})
        async with self._lock:
            await self._points.load()  # A write that has failed may have stored a point.
        await self._list_others()

    async def _list_others(self) -> None:
        servers = await self._reader.run(partial(servers_in, self._store))
        self._others = sorted(servers.keys() - {self._owner.name})

    async def _round(self, is_last: bool = False) -> None:
        begun_s, writer = time.monotonic(), self._points
        if self._failures or not self._owner.is_confirmed:
            await self._connect()
        writer.checkpoints.refresh()
        entries, topics = writer.entries, self._topics()
        names = {_STORE, *(one[0].name for one in entries.values())}
        self._failures = {name: one for name, one in self._failures.items() if name in names}
        for topic_id, (one, *_) in entries.items():
            self._start_saving(one, topics.get(topic_id), tidies=not is_last)
        await self._turns.wait(None if is_last else self._round_s / 3)
        self._saved_s = {one: self._saved_s.get(one, self._complete_s) for one in entries}
        complete_s = min([begun_s, *self._saved_s.values()])
        await self._save_catalog()
        await self._advance()
        if points.OF_CATALOG in writer.stored:
            self._complete_s = complete_s
        if not is_last:
            await self._tidy()

    async def _last_round(self) -> None:
        # Only a store that responds at all gets the time for large uploads.
        with suppress(AlderError):
            async with asyncio.timeout(PATIENCE_S):
                await self._reader.run(partial(self._store.objects.size, MARKER))
        for _ in range(_LAST_ATTEMPTS - 1):
            await self._try(_STORE, partial(self._round, is_last=True))
            if not self._failures:
                return
            if isinstance(error := self._failures.get(_STORE), NotOwner):
                raise error
            await asyncio.sleep(self._round_s / _TICKS_PER_ROUND)
        await self._round(is_last=True)

    def _unsaved_records(self) -> dict[str, int]:
        """How many records of each topic the store lacks, if any."""
        unsaved = {}
        for topic_id, topic in self._topics().items():
            saved = self._points.saved.get(topic_id)
            # Until the store has been listed, the log's own list of objects is all that is known.
            may_be_stored = topic_id in self._points.stored or not self._owner.is_confirmed
            earlier = topic.partitions if may_be_stored else ()
            ends = saved.ends if saved else [one.saved_end for one in earlier]
            records = sum(one.bounds.end for one in topic.partitions) - sum(ends)
            if records and topic_id in self._points.entries:
                unsaved[topic.spec.name] = records
        return unsaved

    def _incomplete(self) -> AlderError:
        """The error of a stop that has not saved everything."""
        records = self._unsaved_records()
        missing = [f"{count:,} records of {name}" for name, count in sorted(records.items())]
        missing += [
            f"any recent changes of {name or 'the catalog'}"
            for name in sorted(self._failures.keys() - records.keys())
        ]
        causes = (one.message for one in self._failures.values())
        return unavailable(
            f"the server has stopped, but {self._store.url} lacks {', '.join(missing)}: "
            f"{next(causes, 'the log has not been compared with the shards yet')}. Everything is "
            f"still in {self._data}; keep it, and start the server again to save the rest"
        )

    def _start_saving(self, collection: Collection, topic: Topic | None, tidies: bool) -> None:
        save = partial(self._try, collection.name, partial(self._save, collection, topic, tidies))
        self._turns.start(contents.topic_id_of(collection), tidies, save)

    async def _save(self, collection: Collection, topic: Topic | None, tidies: bool) -> None:
        begun_s, topic_id = time.monotonic(), contents.topic_id_of(collection)
        if refusal := self._log.topics.rolled_back.get(collection.name):
            raise unavailable(refusal.message)
        # A log that may be an older copy has yet to be compared with the shards.
        is_gone = self._log.starts and (topic is None or topic.deleted)
        if not (is_gone or collection.name in self._log.topics.held):
            await self._points.save(topic_id, topic)
            self._saved_s[topic_id] = begun_s
            if tidies and topic and not topic.deleted and collection.name not in self._lost:
                await self._archiver.tidy(topic)

    async def _save_definitions(self) -> None:
        """Saves at once what users have defined or dropped, so that a restore to a time has it."""
        writer, seen = self._points, (self._controller.snapshot.revision, self._drops.latest_s)
        if seen != self._seen:
            topics, has_dropped, self._seen = self._topics(), seen[1] != self._seen[1], seen
            writer.checkpoints.refresh()
            edited_us, self._edited_us = self._edited_us, writer.edited_us()
            for topic_id, entries in writer.entries.items():
                known, defined = writer.saved.get(topic_id, Saved()).entries, contents.definition_of
                is_redefined = known != entries and defined(known) != defined(entries)
                is_edited = self._edited_us.get(topic_id) != edited_us.get(topic_id)
                if has_dropped or is_redefined or is_edited:
                    self._start_saving(entries[0], topics.get(topic_id), tidies=False)
        await self._turns.wait(self._round_s / _TICKS_PER_ROUND)
        await self._save_catalog()

    async def _save_catalog(self) -> None:
        await self._points.save_catalog()
        await self._drops.record(self._topics(), self._saved_s)

    async def _save_last(self, topic: Topic) -> None:
        """Saves a topic that is about to be deleted, so that a restore has all its records."""
        topic_id, writer = str(topic.spec.topic_id), self._points

        async def save() -> None:
            async with self._turns.of(topic_id):
                await writer.save(topic_id, topic if self._log.starts else None)
                await writer.save_catalog()
                await self._owner.advance({topic_id: None})
                writer.saved.pop(topic_id, None)

        if topic_id in writer.stored or topic_id in writer.entries:
            self._drops.begin(topic_id)
            if _STORE not in self._failures:
                await self._briefly(save)

    async def _advance(self) -> None:
        saved: dict[str, int | None] = dict.fromkeys(self._points.stored.keys() - {*self._topics()})
        saved |= {topic_id: sum(one.ends) for topic_id, one in self._points.saved.items()}
        await self._owner.advance(saved)

    async def _tidy(self) -> None:
        writer = self._points
        async with self._lock:
            since_s = self._owner.store_time_s() - self._grace_s
            await writer.delete(
                [one for own in writer.stored.values() for one in points.outdated(own, since_s)]
            )
        if writer.entries.keys() <= writer.saved.keys():
            await self._reader.run(partial(delete_restored_pin, self._store, self._data / LOG))
        if self._lost or time.monotonic() - self._checked_s >= _CHECK_S:
            await self._check_objects()
        await self._list_others()

    async def _check_objects(self) -> None:
        self._lost = {
            partition.topic.spec.name: self._reader.failure(one, "the store has no such object")
            for partition, one in await self._archiver.lost(self._topics().values())
        }
        self._checked_s = time.monotonic()

    async def _wait_for_pruners(self) -> None:
        """A pruner that began earlier may still move an erased segment to ``deleted/``."""
        listing = partial(self._store.objects.listing, DELETIONS)
        running = {*await self._reader.run(listing)}
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while running:
                    await asyncio.sleep(0.1)
                    running.intersection_update(await self._reader.run(listing))
        if running:
            raise unavailable(f"{self._store.location} is being pruned")

    def _topics(self) -> dict[str, Topic]:
        topics = self._log.topics.by_name.values() if self._log.starts else ()
        return {str(one.spec.topic_id): one for one in topics}
