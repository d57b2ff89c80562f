"""Writes the restore points of one server, and deletes those that are no longer needed."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from alder.catalog import model
from alder.catalog.positions import PositionVector, cut
from alder.common_errors import unavailable
from alder.v1.storage_pb2 import RestorePoint
from alder_common.backup import points
from alder_common.backup.points import DROPPED, OF_CATALOG, Point
from alder_log import EmbeddedLog
from alder_log.archive.archiver import Archiver
from alder_log.archive.reader import ArchiveReader
from alder_log.topics import Topic
from alder_server.saving import contents
from alder_server.saving.newest_checkpoints import NewestCheckpoints
from alder_server.saving.owner import ServerOwner
from controller.service import Controller

_ATTEMPTS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class Saved:
    """What the newest point of a collection has. It needs another one when this would change."""

    entries: Sequence[model.Collection] = ()
    checkpoints: Collection[tuple[str, str]] = ()
    """The folder and id of each."""
    objects: Sequence[object] = ()
    ends: Sequence[int] = ()
    positions: PositionVector = field(default_factory=PositionVector, compare=False)
    """How far the checkpoints of all shards have read the sources."""


@dataclass(eq=False, repr=False)
class PointWriter:
    """Use it on the controller's event loop. Methods raise AlderError.

    Calls for one topic must take turns, and so must :meth:`load` and :meth:`delete`.
    """

    reader: ArchiveReader
    owner: ServerOwner
    controller: Controller
    log: EmbeddedLog
    archiver: Archiver
    checkpoints: NewestCheckpoints
    saved: dict[str, Saved] = field(default_factory=dict)
    """By topic id, for the points since the start."""
    stored: dict[str, list[Point]] = field(default_factory=dict)
    """All points, by subject."""
    _catalog_of: tuple[object, ...] = ()
    _catalog_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _entries_of: model.Snapshot | None = None
    _by_topic: Mapping[str, list[model.Collection]] = field(default_factory=dict)

    @property
    def entries(self) -> Mapping[str, list[model.Collection]]:
        """The catalog's entries by topic id."""
        if self._entries_of is not (snapshot := self.controller.snapshot):
            self._entries_of, self._by_topic = snapshot, contents.entries_by_topic(snapshot)
        return self._by_topic

    async def load(self) -> None:
        """Lists the stored points. Call it first, and again after a failure."""
        before = {one for own in self.stored.values() for one in own}
        listed = await self.reader.run(
            partial(points.listed_points, self.reader.store, self.owner.name)
        )
        since = (one for own in self.stored.values() for one in own if one not in before)
        every = {one.key: one for one in (*since, *listed)}
        self.stored = dict(points.by_subject(sorted(every.values())))

    async def save_catalog(self) -> None:
        """Writes a point of the catalog if it has changed. The first waits for all collections."""
        async with self._catalog_lock:
            state, every = self.controller.state, self.entries.keys()
            topic_ids = every & self.stored.keys()
            is_ready = OF_CATALOG in self.stored or topic_ids == every
            edited_us = self.edited_us()
            if not is_ready or self._catalog_of == (state.snapshot.revision, topic_ids, edited_us):
                return
            point = contents.catalog_point(state, topic_ids)
            point.edited_us.update(edited_us)
            listed = *point.topic_ids, "", *map(" ".join, sorted(point.unsaved.items()))
            listed += tuple(map(str, sorted(edited_us.values())))
            definition = contents.hash_of([point.catalog, *map(str.encode, listed)])
            if definition not in (one.definition for one in self.stored.get(OF_CATALOG, ())[-1:]):
                await self._write(OF_CATALOG, definition, point, self.log.now_us())
            self._catalog_of = state.snapshot.revision, topic_ids, edited_us

    def edited_us(self) -> dict[str, int]:
        """By topic id, when the last commit ended that had records there and catalog edits."""
        topics = self.log.topics.by_name.values()
        return {str(one.spec.topic_id): one.edited_at[0] for one in topics if one.edited_at[0]}

    async def save(self, topic_id: str, topic: Topic | None, purged_until: int = 0) -> None:
        """Writes a point of a collection if it has changed, after uploading its new records.

        With ``purged_until``, it always does, and only with checkpoints from after that erasure.
        """
        for _ in range(_ATTEMPTS_MAX):
            if await self._try(topic_id, topic, purged_until):
                return
            self.checkpoints.refresh()
        raise unavailable("the checkpoints of its shards are outdated, or were being replaced")

    async def note_dropped(self, topic_id: str, at_us: int) -> None:
        """Begins the grace period of a collection."""
        self.saved.pop(topic_id, None)
        if topic_id in self.stored and not points.is_dropped(self.stored[topic_id]):
            await self._write(topic_id, DROPPED, RestorePoint(), at_us)

    async def delete(self, old: Sequence[Point]) -> None:
        """Deletes points, oldest first."""

        async def delete_in_order(own: Sequence[Point]) -> None:
            for one in own:
                await self.reader.run(partial(self.reader.store.objects.delete, one.key))
                self.stored[one.subject].remove(one)
                if not self.stored[one.subject]:
                    del self.stored[one.subject]

        if old:
            await self.owner.check()
        deletions = map(delete_in_order, points.by_subject(old).values())
        for outcome in await asyncio.gather(*deletions, return_exceptions=True):
            if outcome is not None:
                raise outcome

    async def _try(self, topic_id: str, topic: Topic | None, purged_until: int) -> bool:
        before = self.saved.get(topic_id, Saved())
        folders = self._folders(self._entries(topic_id))
        found = await self.reader.run(partial(self.checkpoints.of, folders))
        # The entries and the log are read after the checkpoints, so that neither is behind them.
        entries, revision = self._entries(topic_id), self.controller.snapshot.revision
        if folders != self._folders(entries):
            return False
        ids = {(folder, one.backup_id) for folder, one in found.items()}
        now = Saved(entries, ids, _objects(topic), _ends(topic))
        if not entries or (now == before and not purged_until):
            return True
        if any(one.purged_until < purged_until for one in found.values()):
            return False
        point = RestorePoint(
            revision=revision, collections=[one.to_proto() for one in entries], checkpoints=found
        )
        # Uploads renew the pin too, but only as they need it.
        if ids != before.checkpoints or now.ends == before.ends or purged_until:
            await self.archiver.protect(topic_id, topic, list(points.names_in(point)))
        for folder, _ in ids.difference(before.checkpoints):
            if not await self.reader.run(partial(self.checkpoints.exists, folder, found[folder])):
                self.saved[topic_id] = Saved(before.entries, ends=before.ends)
                return False
        if topic:
            point.log.CopyFrom(await self.archiver.save(topic))
        if OF_CATALOG in self.stored:
            # It has the origins and nodes that the entries refer to, and the edits of the commits.
            await self.save_catalog()
        parts = contents.definition_of(entries), *sorted(found)
        definition = contents.hash_of(map(str.encode, parts))
        await self._write(topic_id, definition, point, point.log.time_us or self.log.now_us())
        ends = [one.end for one in point.log.partitions]
        positions = cut(
            PositionVector.from_proto(found[one].parts[0].positions)
            if one in found
            else PositionVector()
            for one in self._folders(entries[:1])
        )
        self.saved[topic_id] = Saved(entries, ids, _objects(topic), ends, positions)
        return True

    def _entries(self, topic_id: str) -> Sequence[model.Collection]:
        """A replaced topic has left the catalog before it gets its last point."""
        return self.entries.get(topic_id) or self.saved.get(topic_id, Saved()).entries

    def _folders(self, entries: Sequence[model.Collection]) -> list[str]:
        return [name for name, _ in contents.shard_folders(self.controller.snapshot, entries)]

    async def _write(
        self, subject: str, definition: str, content: RestorePoint, at_us: int
    ) -> None:
        number = self.stored[subject][-1].number + 1 if subject in self.stored else 1
        written_s = self.owner.store_time_s()
        point = Point(self.owner.name, subject, number, at_us, definition, written_s)
        await self.owner.check()
        await self.reader.run(partial(points.write_point, self.reader.store, point, content))
        if point.key not in (one.key for one in self.stored.setdefault(subject, [])[-1:]):
            self.stored[subject].append(point)


def _objects(topic: Topic | None) -> list[object]:
    return [(one.bounds.begin, one.objects) for one in topic.partitions] if topic else []


def _ends(topic: Topic | None) -> list[int]:
    return [one.bounds.end for one in topic.partitions] if topic else []
